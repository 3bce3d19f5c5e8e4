//! One idempotent or transactional producer as a log remembers it, and the checks that its next
//! batch must pass (KIP-98, KIP-360).
//!
//! Pure. An entry changes only by the headers of appended batches, in log order, so the leader, its
//! followers and recovery arrive at the same state.

use ottla_protocol::record_batch::{BatchHeader, TimestampType, increment_sequence};

use super::marker::{EPOCH_BUMPS_FROM, Marker};
use crate::error::ProducerError;

/// As many batches as a client may have in flight, so that each retry finds its first offset.
const BATCHES_REMEMBERED: usize = 5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchMetadata {
    pub last_sequence: i32,
    pub last_offset: i64,
    /// The last offset minus the first.
    pub offset_delta: i32,
    /// The largest timestamp of the batch, in milliseconds since 1970.
    pub timestamp: i64,
}

impl BatchMetadata {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    pub fn first_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }

    pub fn first_sequence(&self) -> i32 {
        // `increment_sequence` drops the sign bit, so subtracting wraps from 0 to i32::MAX.
        increment_sequence(self.last_sequence, self.offset_delta.wrapping_neg())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The newest epoch; -1 before the first batch.
    pub producer_epoch: i16,
    /// The epoch of the transaction coordinator that wrote the last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    /// The largest timestamp of the last batch or marker, in milliseconds since 1970; -1 if none.
    pub last_timestamp: i64,
    /// The first offset of the open transaction.
    pub current_txn_first_offset: Option<i64>,
    /// The last batches of the newest epoch, oldest first.
    batches: Vec<BatchMetadata>,
}

impl Default for ProducerEntry {
    fn default() -> Self {
        Self {
            producer_epoch: -1,
            coordinator_epoch: -1,
            last_timestamp: -1,
            current_txn_first_offset: None,
            batches: Vec::new(),
        }
    }
}

/// The fields of [`ProducerEntry`] that a snapshot file holds.
#[derive(Clone, Copy, Debug)]
pub struct RestoredProducer {
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    pub current_txn_first_offset: Option<i64>,
    pub batch: Option<BatchMetadata>,
}

/// How a batch changed the producer's open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionBoundary {
    Began { first_offset: i64 },
    Ended(CompletedTransaction),
}

/// A transaction whose marker is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the marker.
    pub last_offset: i64,
    pub aborted: bool,
}

impl ProducerEntry {
    /// Applies an entry of a snapshot file, which has one for each remembered batch.
    pub fn restore(&mut self, restored: RestoredProducer) {
        self.set_epoch(restored.producer_epoch);
        self.coordinator_epoch = restored.coordinator_epoch;
        self.last_timestamp = restored.last_timestamp;
        self.current_txn_first_offset = restored.current_txn_first_offset;
        if let Some(batch) = restored.batch {
            self.remember(batch);
        }
    }

    /// Oldest first.
    pub(crate) fn batches(&self) -> &[BatchMetadata] {
        &self.batches
    }

    pub(crate) fn last_batch(&self) -> Option<&BatchMetadata> {
        self.batches.last()
    }

    /// Whether the producer has an open transaction that a batch of this epoch belongs to.
    pub(crate) fn has_open_transaction(&self, producer_epoch: i16) -> bool {
        self.current_txn_first_offset.is_some() && self.producer_epoch == producer_epoch
    }

    /// The appended batch that `header` is a retry of. Only a remembered batch counts: older
    /// sequence numbers may belong to new records, as after franz-go has purged a topic.
    ///
    /// Nobody waits for a batch of a transaction that has ended, and its sequence numbers may have
    /// been given to other records: librdkafka does so after it has aborted while a batch waited
    /// for its retry. To acknowledge those would let the next transaction commit without them.
    pub(crate) fn find_duplicate(&self, header: &BatchHeader) -> Option<&BatchMetadata> {
        if header.producer_epoch != self.producer_epoch {
            return None;
        }
        let from = if header.is_transactional() { self.current_txn_first_offset? } else { 0 };
        // KafkaJS gives a retry new timestamps, but has only one batch in flight.
        let may_be_retry = |batch: &BatchMetadata| {
            batch.timestamp == header.max_timestamp
                || header.timestamp_type() == TimestampType::LogAppendTime
                || self.last_batch() == Some(batch)
        };
        self.batches.iter().find(|batch| {
            batch.last_offset >= from
                && may_be_retry(batch)
                && batch.first_sequence() == header.base_sequence
                && batch.last_sequence == header.last_sequence()
        })
    }

    /// Whether a data batch may be appended. `check_sequence` is for batches of clients only: those
    /// that the broker writes itself carry no sequence.
    pub fn check(&self, header: &BatchHeader, check_sequence: bool) -> Result<(), ProducerError> {
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        self.check_producer_epoch(producer_id, producer_epoch)?;
        if check_sequence {
            self.check_sequence(header)?;
        }
        // A newer epoch is another transaction. Its records must not share the fate of this one,
        // whose marker was lost if the coordinator has let the producer continue.
        let joins = header.is_transactional() && self.has_open_transaction(producer_epoch);
        if self.current_txn_first_offset.is_some() && !joins {
            return Err(ProducerError::InvalidTransactionState { producer_id });
        }
        Ok(())
    }

    /// Whether a batch may leave out sequence numbers, because the producer has written nothing
    /// here since `offset`, where this log has replaced another. A transaction may not: it would
    /// commit without the records that went to the other log.
    pub(crate) fn may_skip_to(&self, header: &BatchHeader, offset: i64) -> bool {
        let is_ahead = |last: &BatchMetadata| {
            header.producer_epoch > self.producer_epoch
                || is_before(last.last_sequence, header.base_sequence)
        };
        !header.is_transactional()
            && self.wrote_only_before(offset)
            && self.last_batch().is_some_and(is_ahead)
    }

    pub(crate) fn wrote_only_before(&self, offset: i64) -> bool {
        self.last_batch().is_some_and(|last| last.last_offset < offset)
    }

    /// Whether a producer of this epoch may still write.
    pub(crate) fn check_producer_epoch(
        &self,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<(), ProducerError> {
        let current_epoch = self.producer_epoch;
        if producer_epoch >= current_epoch {
            return Ok(());
        }
        Err(ProducerError::InvalidProducerEpoch { producer_id, producer_epoch, current_epoch })
    }

    fn check_sequence(&self, header: &BatchHeader) -> Result<(), ProducerError> {
        let (producer_id, base_sequence) = (header.producer_id, header.base_sequence);
        let out_of_order = |expected| {
            Err(ProducerError::OutOfOrderSequence { producer_id, base_sequence, expected })
        };
        // KIP-360: a producer that the log does not know, or has expired, may start anywhere.
        if self.producer_epoch < 0 {
            return Ok(());
        }
        if header.producer_epoch != self.producer_epoch {
            return if base_sequence == 0 { Ok(()) } else { out_of_order(0) };
        }
        let Some(last) = self.batches.last() else {
            // This epoch has only written a marker.
            return if base_sequence == 0 { Ok(()) } else { out_of_order(0) };
        };
        let expected = increment_sequence(last.last_sequence, 1);
        if base_sequence == expected {
            return Ok(());
        }
        let has_ended = header.is_transactional() && self.current_txn_first_offset.is_none();
        if has_ended && is_before(base_sequence, expected) {
            return Err(ProducerError::ReusedSequence { producer_id, base_sequence });
        }
        out_of_order(expected)
    }

    /// Whether a marker may be appended. `transaction_version` is that of its transaction.
    ///
    /// With an epoch for each transaction, a marker's epoch is above that of the records that it
    /// ends. An equal one then comes from the coordinator's retry of an earlier marker. It must not
    /// end the transaction that the producer has begun since, and is written again if there is
    /// none, because the coordinator waits for it. A transaction in the largest epoch can only be
    /// ended by a marker of the same one.
    pub(crate) fn check_marker(
        &self,
        header: &BatchHeader,
        marker: &Marker,
        transaction_version: i16,
    ) -> Result<(), ProducerError> {
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        self.check_producer_epoch(producer_id, producer_epoch)?;
        if transaction_version >= EPOCH_BUMPS_FROM
            && producer_epoch < i16::MAX
            && self.has_open_transaction(producer_epoch)
        {
            return Err(ProducerError::OutdatedMarker { producer_id, producer_epoch });
        }
        let (coordinator_epoch, current_epoch) = (marker.coordinator_epoch, self.coordinator_epoch);
        if coordinator_epoch < current_epoch {
            return Err(ProducerError::TransactionCoordinatorFenced {
                coordinator_epoch,
                current_epoch,
            });
        }
        Ok(())
    }

    /// Records an appended batch: data, a marker, or a control batch without one, which changes
    /// nothing.
    pub fn append(
        &mut self,
        header: &BatchHeader,
        marker: Option<&Marker>,
    ) -> Option<TransactionBoundary> {
        match marker {
            Some(marker) => self.append_marker(header, marker),
            None if header.is_control() => None,
            None => self.append_data(header),
        }
    }

    fn append_data(&mut self, header: &BatchHeader) -> Option<TransactionBoundary> {
        self.set_epoch(header.producer_epoch);
        self.remember(BatchMetadata::of(header));
        self.last_timestamp = header.max_timestamp;
        if header.is_transactional() && self.current_txn_first_offset.is_none() {
            self.current_txn_first_offset = Some(header.base_offset);
            return Some(TransactionBoundary::Began { first_offset: header.base_offset });
        }
        None
    }

    fn append_marker(
        &mut self,
        header: &BatchHeader,
        marker: &Marker,
    ) -> Option<TransactionBoundary> {
        self.set_epoch(header.producer_epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.last_timestamp = header.max_timestamp;
        // A snapshot has one field for both. Nobody retries a batch whose transaction has ended.
        if let Some(last) = self.batches.last_mut() {
            last.timestamp = header.max_timestamp;
        }
        let first_offset = self.current_txn_first_offset.take()?;
        Some(TransactionBoundary::Ended(CompletedTransaction {
            producer_id: header.producer_id,
            first_offset,
            last_offset: header.base_offset,
            aborted: marker.aborted,
        }))
    }

    fn remember(&mut self, batch: BatchMetadata) {
        if self.batches.len() == BATCHES_REMEMBERED {
            self.batches.remove(0);
        }
        self.batches.push(batch);
    }

    fn set_epoch(&mut self, producer_epoch: i16) {
        if self.producer_epoch != producer_epoch {
            self.producer_epoch = producer_epoch;
            self.batches.clear();
        }
    }
}

/// Whether sequence number `a` comes before `b`. Sequence numbers wrap from i32::MAX to 0.
pub(super) fn is_before(a: i32, b: i32) -> bool {
    (1..=i32::MAX / 2).contains(&(b.wrapping_sub(a) & i32::MAX))
}
