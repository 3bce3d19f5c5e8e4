//! The records that a member has fetched and not yet written. They leave in small portions, so that
//! it can commit and give up partitions while a slow program reads its output.

use std::collections::VecDeque;
use std::io::{self, Write};

use ottla_client::consumer::FetchedPartition;
use ottla_common::types::TopicPartition;
use ottla_protocol::records::RecordLimits;

use super::Shown;

/// About what most programs read from a pipe at once.
pub(super) const PIECE_BYTES: usize = 4 << 10;

/// Consecutive records of a partition, formatted.
pub(super) struct Piece {
    pub partition: TopicPartition,
    pub next_offset: i64,
    pub records: u64,
    pub bytes: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// Each with the offset at which reading ends. Its start moves as its records are formatted,
    /// and its batches are in reverse.
    fetched: VecDeque<(FetchedPartition, i64)>,
    pieces: VecDeque<Piece>,
    /// Of the record after the pieces.
    failure: Option<anyhow::Error>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.fetched.is_empty() && self.pieces.is_empty() && self.failure.is_none()
    }

    pub(super) fn add(&mut self, mut fetched: FetchedPartition, end: Option<i64>) {
        fetched.batches.reverse();
        self.fetched.push_back((fetched, end.unwrap_or(i64::MAX)));
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&TopicPartition) -> bool) {
        self.fetched.retain(|(fetched, _)| keeps(&fetched.partition));
        self.pieces.retain(|piece| keeps(&piece.partition));
    }

    /// About `bytes_max`, and at most `left` records. Fails when the next record cannot be shown.
    pub(super) fn take(
        &mut self,
        bytes_max: usize,
        left: u64,
        write: &mut impl FnMut(&mut dyn Write, &Shown<'_>) -> io::Result<()>,
    ) -> anyhow::Result<Vec<Piece>> {
        let (mut taken, mut bytes, mut left) = (Vec::new(), 0, left);
        while bytes < bytes_max && left > 0 {
            if let Some(piece) = self.pieces.pop_front() {
                (bytes, left) = (bytes + piece.bytes.len(), left - piece.records);
                taken.push(piece);
            } else if self.fetched.is_empty() || self.failure.is_some() {
                break;
            } else {
                self.failure = self.format_batch(left, write).err();
            }
        }
        self.failure.take_if(|_| taken.is_empty()).map_or(Ok(taken), Err)
    }

    /// Formats up to `left` records of the first batch.
    fn format_batch(
        &mut self,
        mut left: u64,
        write: &mut impl FnMut(&mut dyn Write, &Shown<'_>) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let Some((fetched, end)) = self.fetched.front_mut() else { return Ok(()) };
        let FetchedPartition { partition, start_offset, batches, .. } = fetched;
        let piece = |next_offset| Piece {
            partition: partition.clone(),
            next_offset,
            records: 0,
            bytes: Vec::new(),
        };
        let Some(batch) = batches.last() else {
            // It passes the markers and aborted records after the last batch.
            self.pieces.push_back(piece(fetched.next_offset.min(*end)));
            self.fetched.pop_front();
            return Ok(());
        };
        for record in batch.record_buffer(RecordLimits::default())?.views() {
            let record = record?;
            if !(*start_offset..*end).contains(&record.offset) {
                continue;
            } else if left == 0 {
                return Ok(());
            }
            let last = self.pieces.pop_back();
            let mut last = last.unwrap_or_else(|| piece(*start_offset));
            if last.bytes.len() >= PIECE_BYTES {
                self.pieces.push_back(std::mem::replace(&mut last, piece(*start_offset)));
                last.bytes.reserve(2 * PIECE_BYTES);
            }
            let (length, next_offset) = (last.bytes.len(), record.offset + 1);
            let shown = Shown { partition, batch: &batch.header, record, delivery_count: None };
            let written = write(&mut last.bytes, &shown);
            if written.is_ok() {
                (last.next_offset, *start_offset) = (next_offset, next_offset);
                (last.records, left) = (last.records + 1, left - 1);
            } else {
                last.bytes.truncate(length);
            }
            self.pieces.push_back(last);
            written?;
        }
        batches.pop();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::record_batch::RecordBatch;
    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    /// Offsets 0 to 9 in one batch, and a marker. Reading starts at 2.
    fn fetched(topic: &str) -> FetchedPartition {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for _ in 0..10 {
            builder.append(0, None, Some(&[0; PIECE_BYTES / 2]), &[]).unwrap();
        }
        FetchedPartition {
            partition: TopicPartition::new(topic, 0),
            start_offset: 2,
            next_offset: 11,
            high_watermark: 11,
            last_stable_offset: 11,
            log_start_offset: 0,
            batches: vec![RecordBatch::parse_one(builder.build().unwrap()).unwrap()],
        }
    }

    #[test]
    fn portions_end_where_a_commit_skips_no_record() {
        let mut backlog = Backlog::default();
        backlog.add(fetched("a"), Some(9));
        backlog.add(fetched("b"), None);
        backlog.add(fetched("c"), None);
        let mut write = |to: &mut dyn Write, shown: &Shown<'_>| {
            to.write_all(shown.record.value.unwrap())?;
            let is_broken = &*shown.partition.topic == "c" && shown.record.offset == 3;
            if is_broken { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
        };
        let mut take = |backlog: &mut Backlog, bytes_max, left| {
            let pieces = backlog.take(bytes_max, left, &mut write).ok()?;
            assert!(
                pieces.iter().all(|it| it.bytes.len() == it.records as usize * PIECE_BYTES / 2)
            );
            let ends = pieces.iter().map(|it| format!("{}{}", it.partition.topic, it.next_offset));
            Some(ends.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(take(&mut backlog, usize::MAX, 3).unwrap(), "a4 a5");
        assert_eq!(take(&mut backlog, 1, 99).unwrap(), "a7");
        assert_eq!(take(&mut backlog, PIECE_BYTES + 1, 99).unwrap(), "a9 a9 b4");
        backlog.retain(|name| &*name.topic != "b");
        assert_eq!(take(&mut backlog, usize::MAX, 99).unwrap(), "c3");
        assert_eq!(take(&mut backlog, usize::MAX, 99), None);
    }
}
