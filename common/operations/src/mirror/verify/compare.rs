//! Compares the batches of a partition at the source with those of its copy. Pure.
//!
//! Batches with the same bytes are equal. Others are compared record by record, because each side
//! compacts on its own and because messages of formats 0 and 1 are converted when they are copied.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use ottla_protocol::record_batch::{BatchHeader, RecordBatch};
use ottla_protocol::records::{Record, RecordLimits};

use super::compaction::Unmatched;
use super::report::{Difference, Side, Tally};

pub(super) struct Comparison {
    /// The offsets that are still to be compared.
    left: Range<i64>,
    /// The batches that were read and end after the start of `left`.
    source: VecDeque<RecordBatch>,
    copy: VecDeque<RecordBatch>,
    /// `None` unless the topic is compacted.
    unmatched: Option<Unmatched>,
    tally: Tally,
}

impl Comparison {
    pub(super) fn new(offsets: Range<i64>, is_compacted: bool) -> Self {
        Self {
            left: offsets,
            source: VecDeque::new(),
            copy: VecDeque::new(),
            unmatched: is_compacted.then(Unmatched::default),
            tally: Tally::default(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    pub(super) fn position(&self) -> i64 {
        self.left.start
    }

    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    /// Whether the side must be read at [`Self::position`] before the comparison can advance.
    pub(super) fn needs(&self, side: Side) -> bool {
        match side {
            Side::Source => self.source.is_empty(),
            Side::Copy => self.copy.is_empty(),
        }
    }

    pub(super) fn add(&mut self, side: Side, batches: Vec<RecordBatch>) {
        match side {
            Side::Source => self.source.extend(batches),
            Side::Copy => self.copy.extend(batches),
        }
        self.move_to(self.left.start);
    }

    /// Leaves out the offsets that a side has deleted since the comparison began.
    pub(super) fn skip_to(&mut self, log_start: i64) {
        let offset = log_start.min(self.left.end).max(self.left.start);
        self.tally.deleted_offsets += offset.abs_diff(self.left.start);
        if let Some(unmatched) = &mut self.unmatched {
            // What replaced these records may be among the offsets that are left out.
            unmatched.clear();
        }
        self.move_to(offset);
    }

    fn move_to(&mut self, offset: i64) {
        self.left.start = offset;
        for queue in [&mut self.source, &mut self.copy] {
            while queue.front().is_some_and(|it| it.header.next_offset() <= offset) {
                queue.pop_front();
            }
        }
    }

    /// Compares as far as both sides were read.
    pub(super) fn advance(&mut self) -> Result<(), Difference> {
        while let (Some(source), Some(copy), false) =
            (self.source.front(), self.copy.front(), self.is_done())
        {
            let (mut source, copy) = (source.clone(), copy.clone());
            // A converted message has no leader epoch. The mirror gives it one.
            let is_converted = source.header.partition_leader_epoch < 0;
            if is_converted {
                source.header.partition_leader_epoch = copy.header.partition_leader_epoch;
            }
            let end = source.header.next_offset().min(copy.header.next_offset());
            let window = self.left.start..end.min(self.left.end);
            check(Side::Source, &source)?;
            if source.header == copy.header && source.payload() == copy.payload() {
                self.count_equal(&source, &window)?;
            } else {
                check(Side::Copy, &copy)?;
                self.compare_records(&source, &copy, &window)?;
                let offset = source.header.base_offset.min(copy.header.base_offset);
                if !is_converted && self.unmatched.is_none() && offset < window.end {
                    return Err(Difference::OtherBytes { offset });
                }
            }
            self.move_to(window.end);
        }
        Ok(())
    }

    fn count_equal(&mut self, batch: &RecordBatch, window: &Range<i64>) -> Result<(), Difference> {
        let header = &batch.header;
        if header.base_offset >= window.end {
            return Ok(());
        }
        self.tally.equal_batches += 1;
        self.tally.equal_bytes += batch.bytes.len() as u64;
        let is_whole = window.start <= header.base_offset && header.next_offset() <= window.end;
        let unmatched = self.unmatched.as_mut().filter(|it| !it.is_empty());
        if is_whole && unmatched.is_none() {
            self.tally.count_equal(header, header.records_count.unsigned_abs().into());
            return Ok(());
        }
        let records = records(Side::Source, batch, window)?;
        self.tally.count_equal(header, records.len() as u64);
        if let Some(unmatched) = unmatched {
            records.values().for_each(|record| unmatched.see(header, record));
        }
        Ok(())
    }

    fn compare_records(
        &mut self,
        source: &RecordBatch,
        copy: &RecordBatch,
        window: &Range<i64>,
    ) -> Result<(), Difference> {
        let at_source = records(Side::Source, source, window)?;
        let in_copy = records(Side::Copy, copy, window)?;
        let mut offsets: Vec<i64> = at_source.keys().chain(in_copy.keys()).copied().collect();
        offsets.sort_unstable();
        offsets.dedup();
        for offset in offsets {
            match (at_source.get(&offset), in_copy.get(&offset)) {
                (Some(one), Some(other)) => {
                    if one != other || !self.has_same_origin(&source.header, &copy.header) {
                        return Err(Difference::OtherRecord { offset });
                    }
                    self.tally.count_equal(&source.header, 1);
                    if let Some(unmatched) = &mut self.unmatched {
                        unmatched.see(&source.header, one);
                    }
                }
                (Some(record), None) => self.on_one_side(Side::Copy, &source.header, record)?,
                (None, Some(record)) => self.on_one_side(Side::Source, &copy.header, record)?,
                (None, None) => {}
            }
        }
        Ok(())
    }

    /// Redpanda's compaction turns the batches of committed transactions into plain ones.
    fn has_same_origin(&self, source: &BatchHeader, copy: &BatchHeader) -> bool {
        let may_be_plain = self.unmatched.is_some() && !source.is_transactional();
        origin(source) == origin(copy)
            && (may_be_plain || source.is_transactional() == copy.is_transactional())
    }

    fn on_one_side(
        &mut self,
        lacking: Side,
        header: &BatchHeader,
        record: &Record,
    ) -> Result<(), Difference> {
        let Some(unmatched) = &mut self.unmatched else {
            return Err(Difference::Missing { side: lacking, offset: record.offset });
        };
        self.tally.compacted_records += u64::from(!header.is_control());
        unmatched.add(lacking, header, record);
        Ok(())
    }

    /// The first record that a side lacks although nothing that was read explains it.
    pub(super) fn unexplained(&self) -> Option<Difference> {
        self.unmatched.as_ref()?.first()
    }

    /// Shows a batch that follows the compared offsets. It may have replaced earlier records.
    pub(super) fn see_later(&mut self, side: Side, batch: &RecordBatch) -> Result<(), Difference> {
        let Some(unmatched) = &mut self.unmatched else { return Ok(()) };
        let later = records(side, batch, &(self.left.end..i64::MAX))?;
        later.values().for_each(|record| unmatched.see(&batch.header, record));
        Ok(())
    }
}

/// What a record takes from its batch, besides offset, timestamp and transaction.
fn origin(header: &BatchHeader) -> impl PartialEq {
    let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
    (producer, header.partition_leader_epoch, header.is_control())
}

fn check(side: Side, batch: &RecordBatch) -> Result<(), Difference> {
    let offset = batch.header.base_offset;
    batch.validate().map_err(|error| Difference::Damaged {
        side,
        offset,
        reason: error.to_string(),
    })
}

/// The records of a batch that lie in the window, by offset.
fn records(
    side: Side,
    batch: &RecordBatch,
    window: &Range<i64>,
) -> Result<BTreeMap<i64, Record>, Difference> {
    let (mut found, offset) = (BTreeMap::new(), batch.header.base_offset);
    if offset >= window.end {
        return Ok(found);
    }
    for record in batch.records(RecordLimits::default()) {
        let record =
            record.map_err(|it| Difference::Damaged { side, offset, reason: it.to_string() })?;
        if window.contains(&record.offset) {
            found.insert(record.offset, record);
        }
    }
    Ok(found)
}
