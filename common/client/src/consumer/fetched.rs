//! Fetched batches, without those that consumers must not see: control batches, and with
//! `ReadCommitted` also batches of aborted transactions.

use bytes::Bytes;
use ottla_common::types::TopicPartition;
use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::record_batch::{BatchError, RecordBatch, batches};
use ottla_protocol::records::{Record, RecordLimits};

/// Batches of one partition, in order.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub partition: TopicPartition,
    /// The position of the fetch. The first batch may begin with earlier records.
    pub start_offset: i64,
    /// The position of the next fetch: after all batches, including those that were left out.
    pub next_offset: i64,
    /// All in-sync replicas have the records before this offset.
    pub high_watermark: i64,
    /// No transaction is open before this offset.
    pub last_stable_offset: i64,
    /// The first existing offset.
    pub log_start_offset: i64,
    /// Whole batches, which share the memory of the response.
    pub batches: Vec<RecordBatch>,
}

impl FetchedPartition {
    /// Iterates over the records from `start_offset`, decompressing and decoding lazily.
    pub fn records(
        &self,
        limits: RecordLimits,
    ) -> impl Iterator<Item = Result<Record, BatchError>> {
        let start_offset = self.start_offset;
        let before = move |record: &Result<Record, BatchError>| {
            record.as_ref().is_ok_and(|record| record.offset < start_offset)
        };
        let records = self.batches.iter().flat_map(move |batch| batch.records(limits));
        records.filter(move |record| !before(record))
    }

    pub fn size_bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes.len()).sum()
    }

    /// The number of records according to the batches' headers, for callers that only count.
    /// Includes records before `start_offset` in the first batch.
    pub fn records_count(&self) -> i64 {
        self.batches.iter().map(|batch| i64::from(batch.header.records_count)).sum()
    }
}

/// The visible batches of a response.
pub struct Visible {
    pub batches: Vec<RecordBatch>,
    /// The offset after the last complete batch, or the old position if there was none.
    pub next_offset: i64,
}

/// Splits the records of a response into batches and removes those that must not be seen. `aborted`
/// has the producer id and first offset of each aborted transaction (only with `ReadCommitted`).
pub fn visible(
    records: Bytes,
    position: i64,
    aborted: &[(i64, i64)],
    check_crcs: bool,
) -> Result<Visible, BatchError> {
    let mut filter = AbortedFilter::new(aborted.to_vec());
    let mut visible = Visible { batches: Vec::new(), next_offset: position };
    for batch in batches(records) {
        let batch = batch?;
        if check_crcs {
            batch.validate()?;
        }
        // Before a batch is skipped: the filter has to see every marker.
        let is_hidden = filter.hides(&batch.header);
        // A response may begin with batches before the position, if they were appended together.
        if batch.header.last_offset() < position {
            continue;
        }
        visible.next_offset = batch.header.next_offset().max(visible.next_offset);
        if !is_hidden && batch.header.records_count > 0 {
            visible.batches.push(batch);
        }
    }
    Ok(visible)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::records::{BatchBuilder, BatchOptions, EndTransactionMarker};

    fn data(base_offset: i64, producer_id: i64, count: i64) -> Bytes {
        let transactional = producer_id >= 0;
        let options =
            BatchOptions { base_offset, producer_id, transactional, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for number in 0..count {
            builder.append(number, None, Some(b"value"), &[]).unwrap();
        }
        builder.build().unwrap()
    }

    fn marker(base_offset: i64, producer_id: i64, commit: bool) -> Bytes {
        let options = BatchOptions { base_offset, producer_id, ..BatchOptions::default() };
        EndTransactionMarker { commit, coordinator_epoch: 0 }.batch(options, 0).unwrap()
    }

    fn base_offsets(visible: &Visible) -> Vec<i64> {
        visible.batches.iter().map(|batch| batch.header.base_offset).collect()
    }

    #[test]
    fn aborted_transactions_are_skipped_up_to_their_marker() {
        let log = [
            data(0, 7, 2),
            data(2, 8, 1),
            data(3, -1, 1),
            marker(4, 7, false),
            data(5, 7, 1),
            marker(6, 8, true),
            marker(7, 7, true),
        ];
        let log = Bytes::from(log.concat());
        let seen = visible(log.clone(), 0, &[(7, 0)], true).unwrap();
        assert_eq!(base_offsets(&seen), [2, 3, 5], "the later transaction of 7 was committed");
        assert_eq!(seen.next_offset, 8, "markers are skipped");
        let seen = visible(log, 0, &[], true).unwrap();
        assert_eq!(base_offsets(&seen), [0, 2, 3, 5]);
    }

    #[test]
    fn a_producer_can_abort_several_transactions_within_a_fetch() {
        let log = [
            data(0, 7, 1),
            data(1, 8, 1),
            marker(2, 7, false),
            data(3, 7, 1),
            marker(4, 7, true),
            data(5, 7, 1),
            data(6, 8, 1),
            marker(7, 7, false),
            marker(8, 8, false),
            data(9, 8, 1),
            marker(10, 8, true),
        ];
        let log = Bytes::from(log.concat());
        // Brokers list them in the order of their markers, not of their first offsets.
        let seen = visible(log.clone(), 0, &[(7, 0), (7, 5), (8, 1)], true).unwrap();
        assert_eq!(base_offsets(&seen), [3, 9]);
        // A fetch that begins within a transaction also gets its first offset.
        let rest = log.slice(data(0, 7, 1).len()..);
        let seen = visible(rest, 1, &[(7, 0), (7, 5), (8, 1)], true).unwrap();
        assert_eq!(base_offsets(&seen), [3, 9]);
    }

    #[test]
    fn records_before_the_position_are_skipped() {
        let log = Bytes::from([data(0, -1, 5), data(5, -1, 5)].concat());
        let seen = visible(log, 7, &[], true).unwrap();
        assert_eq!(base_offsets(&seen), [5]);
        let fetched = FetchedPartition {
            partition: TopicPartition::new("t", 0),
            start_offset: 7,
            next_offset: seen.next_offset,
            high_watermark: 10,
            last_stable_offset: 10,
            log_start_offset: 0,
            batches: seen.batches,
        };
        let offsets: Vec<i64> =
            fetched.records(RecordLimits::default()).map(|record| record.unwrap().offset).collect();
        assert_eq!(offsets, [7, 8, 9]);
        assert_eq!((fetched.records_count(), fetched.next_offset), (5, 10));
    }

    #[test]
    fn a_truncated_batch_is_left_for_the_next_fetch() {
        let log = Bytes::from([data(0, -1, 5), data(5, -1, 5)].concat());
        let seen = visible(log.slice(..log.len() - 1), 0, &[], true).unwrap();
        assert_eq!((base_offsets(&seen), seen.next_offset), (vec![0], 5));
    }

    #[test]
    fn a_corrupt_batch_is_an_error_if_crcs_are_checked() {
        let mut log = data(0, -1, 5).to_vec();
        *log.last_mut().unwrap() ^= 1;
        assert!(visible(Bytes::from(log.clone()), 0, &[], true).is_err());
        assert!(visible(Bytes::from(log), 0, &[], false).is_ok());
    }
}
