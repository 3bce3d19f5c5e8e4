//! All producers of a log at one offset: what appends are checked against, and what recovery works
//! out again from the batches.
//!
//! A **guard** lets a producer append the first batch of a transaction once the transaction
//! coordinator has confirmed it (KIP-890, see `verification`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_common::verification::Verification;
use ottla_protocol::record_batch::BatchHeader;
use tracing::warn;

use super::entry::{BatchMetadata, ProducerEntry, RestoredProducer, TransactionBoundary};
use super::marker::{Marker, find_marker};
use super::transactions::UnstableTransactions;
use super::verification::{FirstWrite, PendingVerifications, PlannedWrite};
use crate::error::{ProducerError, StorageError};
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::batch_scan::{
    BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch, read_batch,
};

/// The producers by ID; what a snapshot file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Producers {
    entries: BTreeMap<i64, ProducerEntry>,
}

impl Producers {
    pub fn entries(&self) -> &BTreeMap<i64, ProducerEntry> {
        &self.entries
    }

    pub fn restore(&mut self, producer_id: i64, restored: RestoredProducer) {
        self.entries.entry(producer_id).or_default().restore(restored);
    }

    pub fn append(
        &mut self,
        header: &BatchHeader,
        marker: Option<&Marker>,
    ) -> Option<TransactionBoundary> {
        self.entries.entry(header.producer_id).or_default().append(header, marker)
    }

    /// Removes producers that have written nothing for this long and have no open transaction.
    pub fn expire(&mut self, now_ms: i64, producer_id_expiration_ms: i64) {
        self.entries.retain(|_, entry| {
            entry.current_txn_first_offset.is_some()
                || now_ms.saturating_sub(entry.last_timestamp) < producer_id_expiration_ms
        });
    }
}

/// A batch that is about to be appended.
#[derive(Clone, Copy, Debug)]
pub struct ProducerBatch<'a> {
    pub header: &'a BatchHeader,
    pub marker: Option<&'a Marker>,
    /// `transaction.version` of the marker's transaction; 0 if unknown.
    pub transaction_version: i16,
}

/// What a leader checks of batches besides epochs.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendChecks {
    /// For batches of clients only: those that the broker writes itself carry no sequence.
    pub sequence: bool,
    pub verification: Verification,
    /// See [`ProducerEntry::may_skip_to`].
    pub gaps_before_offset: Option<i64>,
    /// The batch is known to be no late copy, so it may open a transaction with sequence numbers
    /// of one that has ended.
    pub may_reuse_sequence: bool,
}

/// The producers, their unfinished transactions, and the guards of those that are about to begin.
/// They always change together.
#[derive(Debug, Default)]
pub struct ProducerState {
    producers: Producers,
    /// How many producers there are, for metrics.
    count: Arc<AtomicUsize>,
    transactions: Arc<UnstableTransactions>,
    verifications: PendingVerifications,
}

impl ProducerState {
    pub fn new(producers: Producers) -> Self {
        let mut state = Self::default();
        state.replace(producers, 0);
        state
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub(crate) fn into_producers(self) -> Producers {
        self.producers
    }

    pub fn transactions(&self) -> &Arc<UnstableTransactions> {
        &self.transactions
    }

    pub fn count(&self) -> &Arc<AtomicUsize> {
        &self.count
    }

    fn update_count(&self) {
        self.count.store(self.producers.entries.len(), Ordering::Relaxed);
    }

    /// Takes the producers of a log that was cut at `end`; 0 if it is another log.
    pub fn replace(&mut self, producers: Producers, end: i64) {
        self.transactions.reset(producers.entries(), end);
        self.producers = producers;
        self.verifications.clear();
        self.update_count();
    }

    pub fn expire(&mut self, now_ms: i64, producer_id_expiration_ms: i64) {
        self.producers.expire(now_ms, producer_id_expiration_ms);
        self.verifications.expire(now_ms, producer_id_expiration_ms);
        self.update_count();
    }

    /// Checks whether the producer's transaction is open here. If not, returns a guard, with
    /// which the write is appended once the transaction coordinator has confirmed it.
    pub fn first_write(&mut self, write: &PlannedWrite) -> Result<FirstWrite, ProducerError> {
        if let Some(entry) = self.producers.entries.get(&write.producer_id) {
            entry.check_producer_epoch(write.producer_id, write.producer_epoch)?;
            if entry.has_open_transaction(write.producer_epoch) {
                return Ok(FirstWrite::Open);
            }
        }
        Ok(self.verify(write))
    }

    pub(crate) fn verify(&mut self, write: &PlannedWrite) -> FirstWrite {
        FirstWrite::Verify(self.verifications.begin(write))
    }

    pub(crate) fn begin_leadership(&mut self, leader_epoch: i32) {
        self.verifications.begin_leadership(leader_epoch);
    }

    /// Whether all of `batches` may be appended, one after another. Returns the appended batch that
    /// one of them is a retry of.
    pub fn check<'a>(
        &self,
        mut batches: impl ExactSizeIterator<Item = ProducerBatch<'a>>,
        checks: AppendChecks,
    ) -> Result<Option<BatchMetadata>, ProducerError> {
        let unknown = ProducerEntry::default();
        let known = |producer_id| self.producers.entries.get(&producer_id).unwrap_or(&unknown);
        // The usual case, which needs no copy of the entry.
        if batches.len() == 1
            && let Some(batch) = batches.next()
        {
            return self.check_batch(known(batch.header.producer_id), batch, checks);
        }
        // Each batch is checked against the effect of those before it, on copies of the entries.
        let mut entries: BTreeMap<i64, ProducerEntry> = BTreeMap::new();
        for batch in batches {
            let producer_id = batch.header.producer_id;
            let entry = entries.entry(producer_id).or_insert_with(|| known(producer_id).clone());
            if let Some(duplicate) = self.check_batch(entry, batch, checks)? {
                return Ok(Some(duplicate));
            }
            entry.append(batch.header, batch.marker);
        }
        Ok(None)
    }

    fn check_batch(
        &self,
        entry: &ProducerEntry,
        batch: ProducerBatch<'_>,
        checks: AppendChecks,
    ) -> Result<Option<BatchMetadata>, ProducerError> {
        let header = batch.header;
        if !header.has_producer_id() {
            return Ok(None);
        }
        if checks.sequence
            && let Some(duplicate) = entry.find_duplicate(header)
        {
            return Ok(Some(*duplicate));
        }
        if let Some(marker) = batch.marker {
            entry.check_marker(header, marker, batch.transaction_version)?;
            return Ok(None);
        }
        let opens = header.is_transactional() && !entry.has_open_transaction(header.producer_epoch);
        if opens && !header.is_control() {
            // A producer that was fenced has to learn that first.
            entry.check_producer_epoch(header.producer_id, header.producer_epoch)?;
            self.verifications.check(header, checks.verification)?;
            if checks.sequence {
                self.verifications.check_sequence(header, entry.producer_epoch >= 0)?;
            }
        }
        let may_skip = checks.gaps_before_offset.is_some_and(|at| entry.may_skip_to(header, at));
        match entry.check(header, checks.sequence && !may_skip) {
            Err(ProducerError::ReusedSequence { .. }) if checks.may_reuse_sequence => Ok(None),
            checked => checked.map(|()| None),
        }
    }

    /// Records an appended batch. Returns the transaction that it aborts, for `.txnindex`.
    pub fn append(&mut self, batch: ProducerBatch<'_>) -> Option<AbortedEntry> {
        let header = batch.header;
        if !header.has_producer_id() {
            return None;
        }
        let (producer_id, producer_epoch) = (header.producer_id, header.producer_epoch);
        if let Some(marker) = batch.marker {
            self.report_outdated(header, marker);
            self.verifications.ended(producer_id, producer_epoch, batch.transaction_version);
        } else if header.is_transactional() {
            self.verifications.opened(producer_id, producer_epoch);
        }
        let change = self.producers.append(header, batch.marker);
        self.update_count();
        match change? {
            TransactionBoundary::Began { first_offset } => {
                self.transactions.begin(first_offset, header.max_timestamp);
                None
            }
            TransactionBoundary::Ended(completed) => {
                let last_stable_offset = self.transactions.complete(&completed);
                completed.aborted.then_some(AbortedEntry {
                    producer_id: completed.producer_id,
                    first_offset: completed.first_offset,
                    last_offset: completed.last_offset,
                    last_stable_offset,
                })
            }
        }
    }

    /// Followers and recovery apply each marker that a leader has appended: only the log decides.
    fn report_outdated(&self, header: &BatchHeader, marker: &Marker) {
        if let Some(entry) = self.producers.entries.get(&header.producer_id)
            && let Err(error) = entry.check_marker(header, marker, 0)
        {
            let offset = header.base_offset;
            warn!(offset, %error, "the log has a transaction marker that should have been refused");
        }
    }

    /// Records a batch that recovery found in a segment. Returns the transaction that it aborts.
    pub(crate) fn append_scanned(
        &mut self,
        segment: &Segment,
        batch: &ScannedBatch,
    ) -> Result<Option<AbortedEntry>, StorageError> {
        let header = &batch.header;
        if !header.has_producer_id() {
            return Ok(None);
        }
        let marker = match header.is_control() {
            true => {
                let bytes = read_batch(segment.file(), batch).map_err(segment.error("read"))?;
                find_marker(&bytes).map_err(|error| StorageError::Corrupt {
                    path: segment.file().path().to_owned(),
                    what: format!("{error}, in the control batch at byte {}", batch.position),
                })?
            }
            false => None,
        };
        let marker = marker.as_ref();
        Ok(self.append(ProducerBatch { header, marker, transaction_version: 0 }))
    }

    /// Records the batches of a segment that end within `offsets`. Fails if one may be damaged.
    pub fn replay(&mut self, segment: &Segment, offsets: Range<i64>) -> Result<(), StorageError> {
        if segment.base_offset() >= offsets.end {
            return Ok(());
        }
        let invalid = |error| segment.scan_failed(error);
        let end = segment.tail_from(offsets.end)?.map_or(u64::MAX, |tail| tail.positions.start);
        if let Some(known) = segment.damage().first().filter(|known| known.positions.start < end) {
            return Err(invalid(ScanError::damaged(known.positions.start, &known.offsets)));
        }
        let Some(first) = segment.tail_from(offsets.start)? else { return Ok(()) };
        let (position, end) = (first.positions.start, end.min(first.positions.end));
        let scan = BatchScan::new(segment.file(), position, end, SEQUENTIAL_PIECE_BYTES);
        let mut scan = scan.in_order(segment.extent().offsets);
        while let Some(batch) = scan.next_verified().map_err(invalid)? {
            self.append_scanned(segment, &batch).inspect_err(|_| segment.suspect())?;
        }
        Ok(())
    }
}
