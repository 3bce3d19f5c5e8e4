//! Hands out records: takes the ready spans in the order of their offsets, reads their batches, and
//! locks them for a member.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ottla_machine::Now;
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::RecordLimits;

use super::reading::{Chunk, ChunkBatch, ChunkReader, LogRange, RecordSource};
use super::spans::{Phase, Span};
use super::{SharePartition, length};
use crate::limits::{READ_GAP_MAX, SKIPPED_SIZE_MAX};
use crate::state::DeliveryState;

/// What a member asks of one partition.
#[derive(Clone, Debug)]
pub struct Demand {
    pub member_id: Arc<str>,
    pub max_records: i64,
    /// Whether `max_records` holds strictly (KIP-1206). Otherwise the last batch is acquired whole.
    pub is_record_limit: bool,
    /// Acquired ranges are split at the first border of batches after this many records.
    pub batch_size: i64,
    pub max_bytes: usize,
    /// Whether the first batch may exceed `max_bytes`.
    pub min_one_batch: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: RangeInclusive<i64>,
    pub delivery_count: i16,
}

#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// Whole batches in ascending order. They may hold records that were not acquired.
    pub records: Bytes,
    /// In ascending order.
    pub acquired: Vec<AcquiredRange>,
    /// Whether the search was cut short to let others run. Another call continues it.
    pub is_interrupted: bool,
}

impl Delivery {
    pub fn count(&self) -> i64 {
        self.acquired.iter().map(|range| length(&range.offsets)).sum()
    }
}

/// A delivery under construction.
struct Basket<'a> {
    demand: &'a Demand,
    /// How many more records to acquire.
    wanted: i64,
    /// Whether the records have failed often, and come in smaller portions.
    is_throttled: bool,
    /// By base offset.
    batches: BTreeMap<i64, (Rc<Chunk>, Range<usize>)>,
    size: usize,
    acquired: Vec<AcquiredRange>,
    /// The offsets that compaction has left in batches, by base offset. Each is decoded once.
    remaining: BTreeMap<i64, Vec<i64>>,
}

impl Basket<'_> {
    /// The first consecutive offsets from `from` on that have records in a batch. The range lies
    /// behind the batch if there are none.
    fn next_records(
        &mut self,
        chunk: &Chunk,
        batch: &ChunkBatch,
        from: i64,
    ) -> Result<RangeInclusive<i64>, ErrorCode> {
        let header = batch.header;
        if header.records_count > header.last_offset_delta {
            return Ok(from..=header.last_offset());
        }
        let offsets = match self.remaining.entry(header.base_offset) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let whole =
                    RecordBatch { header, bytes: chunk.bytes.slice(batch.position.clone()) };
                unknown.insert(offsets_in(&whole).map_err(|_| ErrorCode::CorruptMessage)?)
            }
        };
        let later = offsets.get(offsets.partition_point(|at| *at < from)..).unwrap_or_default();
        let first = later.first().copied().unwrap_or(header.next_offset());
        let run = later.iter().zip(first..).take_while(|(at, expected)| **at == *expected);
        Ok(first..=run.last().map_or(first, |(at, _)| *at))
    }

    /// Returns false if the batch does not fit.
    fn add_batch(&mut self, chunk: &Rc<Chunk>, batch: &ChunkBatch) -> bool {
        if self.batches.contains_key(&batch.header.base_offset) {
            return true;
        }
        let size = self.size + batch.position.len();
        if size > self.demand.max_bytes && !(self.batches.is_empty() && self.demand.min_one_batch) {
            return false;
        }
        self.size = size;
        self.batches.insert(batch.header.base_offset, (chunk.clone(), batch.position.clone()));
        true
    }

    fn add_range(&mut self, range: AcquiredRange, begins_batch: bool) {
        self.wanted -= length(&range.offsets);
        let Demand { is_record_limit, batch_size, .. } = *self.demand;
        let may_split = begins_batch && !is_record_limit && batch_size > 0;
        match self.acquired.last_mut() {
            Some(last)
                if last.offsets.end() + 1 == *range.offsets.start()
                    && last.delivery_count == range.delivery_count
                    && !(may_split && length(&last.offsets) >= batch_size) =>
            {
                last.offsets = *last.offsets.start()..=*range.offsets.end();
            }
            _ => self.acquired.push(range),
        }
    }

    fn bytes_left(&self) -> usize {
        self.demand.max_bytes.saturating_sub(self.size)
    }

    fn finish(mut self, is_interrupted: bool) -> Delivery {
        let mut runs: Vec<(Rc<Chunk>, Range<usize>)> = Vec::new();
        for (chunk, position) in self.batches.into_values() {
            match runs.last_mut() {
                Some((known, run)) if Rc::ptr_eq(known, &chunk) && run.end == position.start => {
                    run.end = position.end;
                }
                _ => runs.push((chunk, position)),
            }
        }
        let runs: Vec<Bytes> = runs.into_iter().map(|(it, run)| it.bytes.slice(run)).collect();
        let records = match runs.as_slice() {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        self.acquired.sort_unstable_by_key(|range| *range.offsets.start());
        Delivery { records, acquired: self.acquired, is_interrupted }
    }
}

fn offsets_in(batch: &RecordBatch) -> Result<Vec<i64>, BatchError> {
    let buffer = batch.record_buffer(RecordLimits::default())?;
    buffer.views().map(|record| Ok(record?.offset)).collect()
}

impl SharePartition {
    /// Acquires records for a member.
    ///
    /// # Errors
    /// If the log cannot be read, and nothing was acquired before that.
    pub fn acquire(
        &mut self,
        demand: &Demand,
        log: &dyn RecordSource,
        now: Now,
    ) -> Result<Delivery, ErrorCode> {
        self.advance(now, log.start_offset());
        let mut reader = ChunkReader::new(log);
        let mut basket = Basket {
            demand,
            wanted: demand.max_records.min(self.free_locks()),
            is_throttled: false,
            batches: BTreeMap::new(),
            size: 0,
            acquired: Vec::new(),
            remaining: BTreeMap::new(),
        };
        while basket.wanted > 0 {
            if reader.work.saturating_sub(2 * basket.size) > SKIPPED_SIZE_MAX {
                return Ok(basket.finish(true));
            }
            let stepped = match self.spans.first_ready() {
                Some((first, span)) => {
                    self.take(first, &span.clone(), &mut basket, &mut reader, now)
                }
                None if basket.is_throttled => break,
                None => self.take_in(basket.wanted, basket.bytes_left(), &mut reader, now),
            };
            match stepped {
                Ok(true) => {}
                Err(error) if basket.acquired.is_empty() => return Err(error),
                Ok(false) | Err(_) => break,
            }
        }
        Ok(basket.finish(false))
    }

    /// Acquires records from the beginning of a ready span. Returns false if no more can be added.
    fn take(
        &mut self,
        first: i64,
        span: &Span,
        basket: &mut Basket<'_>,
        reader: &mut ChunkReader<'_>,
        now: Now,
    ) -> Result<bool, ErrorCode> {
        match self.portion(first, span) {
            Some(portion) if basket.acquired.is_empty() => {
                (basket.wanted, basket.is_throttled) = (basket.wanted.min(portion), true);
            }
            Some(portion) if basket.is_throttled && portion > 1 => {}
            None if !basket.is_throttled => {}
            Some(_) | None => return Ok(false),
        }
        let Some(chunk) = self.chunk_of_ready(first, basket, reader)? else { return Ok(false) };
        let is_strict = basket.demand.is_record_limit || basket.is_throttled;
        let delivery_count = span.delivery_count.saturating_add(1);
        let mut next = first;
        for batch in chunk.batches_from(first) {
            let (base_offset, last_offset) = (batch.header.base_offset, batch.header.last_offset());
            let records = match batch.is_void {
                true => last_offset + 1..=last_offset + 1,
                // Some members never acknowledge an offset without a record. It would hold its key.
                false if span.key.is_some() && next <= span.last_offset => {
                    basket.next_records(&chunk, batch, next.max(base_offset))?
                }
                false => next.max(base_offset)..=last_offset,
            };
            if next == first && *records.start() > first {
                // Compaction removed the records while they were tracked.
                let last = records.start() - 1;
                let archived = Phase::Finished(DeliveryState::Archived);
                let gone = first..=last.min(span.last_offset);
                self.spans.update(gone, |_, span| span.phase = archived.clone());
                return Ok(true);
            }
            let is_next = *records.start() == next && !batch.is_void && next <= span.last_offset;
            if !is_next || basket.wanted <= 0 || !basket.add_batch(&chunk, batch) {
                break;
            }
            let most = if is_strict { next + basket.wanted - 1 } else { last_offset };
            let last = span.last_offset.min(*records.end()).min(most);
            let range = AcquiredRange { offsets: next..=last, delivery_count };
            basket.add_range(range, base_offset == next);
            next = last + 1;
        }
        if next > first {
            self.lock(first..=next - 1, &basket.demand.member_id, now);
        }
        Ok(next > first)
    }

    /// Reads the ready span at `first`, and with it those that follow closely.
    fn chunk_of_ready(
        &self,
        first_offset: i64,
        basket: &Basket<'_>,
        reader: &mut ChunkReader<'_>,
    ) -> Result<Option<Rc<Chunk>>, ErrorCode> {
        let is_read_committed = self.config.is_read_committed;
        if let Some(chunk) = reader.cached(first_offset, is_read_committed) {
            return Ok(Some(chunk));
        }
        let (mut end_offset, mut wanted) = (first_offset, basket.wanted);
        for (first, span) in self.spans.ready() {
            if wanted <= 0 || first - end_offset > READ_GAP_MAX {
                break;
            }
            let records = wanted.min(span.last_offset - first + 1);
            (end_offset, wanted) = (first + records, wanted - records);
        }
        let max_bytes = basket.bytes_left();
        reader.chunk(LogRange { first_offset, end_offset, max_bytes, is_read_committed })
    }

    /// The most records to deliver together with those of a span that has failed often. One bad
    /// record may fail all that come with it, so the portion is halved with each attempt, and the
    /// last attempt has one record.
    fn portion(&self, first: i64, span: &Span) -> Option<i64> {
        let (count, limit) = (i32::from(span.delivery_count), self.config.delivery_count_limit);
        let throttled_from = (limit / 2 + limit % 2).max(2);
        let size = span.first_delivery_size.max(span.last_offset - first + 1);
        (count >= throttled_from).then(|| match count + 1 >= limit {
            true => 1,
            false => (size >> (count - throttled_from + 1).min(62)).max(1),
        })
    }

    fn lock(&mut self, offsets: RangeInclusive<i64>, member_id: &Arc<str>, now: Now) {
        let deadline_ms = self.lock_deadline_ms(now);
        self.spans.update(offsets, |offsets, span| {
            self.counts.delivered += length(&offsets);
            match span.delivery_count {
                0 => span.first_delivery_size = length(&offsets),
                _ => self.counts.redelivered += length(&offsets),
            }
            span.delivery_count = span.delivery_count.saturating_add(1);
            span.phase = Phase::Acquired { member_id: member_id.clone(), deadline_ms };
        });
    }
}
