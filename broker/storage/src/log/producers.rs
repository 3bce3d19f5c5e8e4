//! What a log knows of its producers: who may append what, which transactions are open, and from
//! which offset on `read_committed` consumers have to wait.
//!
//! The log's writer owns a [`ProducerStateManager`] and tells it of every appended batch. Fetches
//! share its [`UnstableTransactions`]. A leader verifies the first write of each transaction
//! ([`verification`]). On disk the state is in `.snapshot` files ([`snapshot`]) and, for aborted
//! transactions, in each segment's `.txnindex`.

pub(crate) mod entry;
pub mod marker;
pub(crate) mod snapshot;
mod snapshot_files;
mod state;
#[cfg(test)]
mod tests;
mod transactions;
pub mod verification;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::segments::segments_from;
use crate::error::{ProducerError, StorageError};
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError};
use entry::{BatchMetadata, ProducerEntry};
pub use snapshot_files::SnapshotFiles;
pub(crate) use state::Producers;
pub use state::{AppendChecks, ProducerBatch, ProducerState};
pub use transactions::UnstableTransactions;
use verification::{FirstWrite, PlannedWrite};

/// A producer as DescribeProducers shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerDescription {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// -1 if unknown.
    pub last_sequence: i32,
    /// The largest timestamp of the last batch, in milliseconds since 1970; -1 if unknown.
    pub last_timestamp: i64,
    /// The epoch of the transaction coordinator that wrote the last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    /// -1 if no transaction is open.
    pub current_txn_start_offset: i64,
}

impl ProducerDescription {
    fn of(producer_id: i64, entry: &ProducerEntry) -> Self {
        Self {
            producer_id,
            producer_epoch: entry.producer_epoch,
            last_sequence: entry.last_batch().map_or(-1, |batch| batch.last_sequence),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            current_txn_start_offset: entry.current_txn_first_offset.unwrap_or(-1),
        }
    }
}

/// The producers as of the log's end, and the snapshots of earlier offsets.
#[derive(Debug)]
pub(crate) struct ProducerStateManager {
    state: ProducerState,
    snapshots: SnapshotFiles,
}

impl ProducerStateManager {
    /// `state` is that of the log's end. Of its transactions, only the open ones count.
    pub(crate) fn new(state: ProducerState, snapshots: SnapshotFiles) -> Self {
        Self { state: ProducerState::new(state.into_producers()), snapshots }
    }

    pub(crate) fn transactions(&self) -> Arc<UnstableTransactions> {
        self.state.transactions().clone()
    }

    /// How many producers there are, kept up to date.
    pub(crate) fn count(&self) -> Arc<AtomicUsize> {
        self.state.count().clone()
    }

    /// After a start: finds the transactions whose marker is not below the high watermark. They
    /// hold back the last stable offset as they did before.
    pub(crate) fn find_unreplicated(
        &mut self,
        segments: &[Arc<Segment>],
        high_watermark: i64,
    ) -> Result<(), StorageError> {
        // The replay is expensive, so skip it if it can find nothing. Only markers set the
        // coordinator epoch, so a log without transactions is not even scanned.
        let has_markers = self.entries().any(|(_, entry)| entry.coordinator_epoch >= 0);
        if !has_markers || !has_marker_from(segments, high_watermark)? {
            return Ok(());
        }
        let replayed = self.snapshots.replay(segments, high_watermark)?;
        replayed.transactions().advance_high_watermark(high_watermark);
        self.state.transactions().adopt_unreplicated(replayed.transactions());
        Ok(())
    }

    /// See [`ProducerState::first_write`]. A transaction that has been open since before a restore
    /// is verified again: it may have ended and wait for its marker, while the producer began the
    /// next one in the topic that this log replaced.
    pub(crate) fn first_write(
        &mut self,
        write: &PlannedWrite,
        gaps_before_offset: Option<i64>,
    ) -> Result<FirstWrite, ProducerError> {
        Ok(match self.state.first_write(write)? {
            FirstWrite::Open if !self.knows(write.producer_id, gaps_before_offset) => {
                self.state.verify(write)
            }
            answer => answer,
        })
    }

    pub(crate) fn begin_leadership(&mut self, leader_epoch: i32) {
        self.state.begin_leadership(leader_epoch);
    }

    /// See [`ProducerState::check`].
    pub(crate) fn check<'a>(
        &self,
        batches: impl ExactSizeIterator<Item = ProducerBatch<'a>>,
        checks: AppendChecks,
    ) -> Result<Option<BatchMetadata>, ProducerError> {
        self.state.check(batches, checks)
    }

    /// Records an appended batch, before readers can see it. Returns the transaction that it
    /// aborts, for `.txnindex`.
    pub(crate) fn append(&mut self, batch: ProducerBatch<'_>) -> Option<AbortedEntry> {
        self.state.append(batch)
    }

    pub(crate) fn expire(&mut self, now_ms: i64, producer_id_expiration_ms: i64) {
        self.state.expire(now_ms, producer_id_expiration_ms);
    }

    pub(crate) fn knows(&self, producer_id: i64, gaps_before_offset: Option<i64>) -> bool {
        let entry = self.state.producers().entries().get(&producer_id);
        entry.is_some_and(|entry| !gaps_before_offset.is_some_and(|at| entry.wrote_only_before(at)))
    }

    /// Whether a producer that the log remembers has used transactions.
    pub(crate) fn has_transactions(&self) -> bool {
        // Only markers set the coordinator epoch.
        let mut entries = self.entries().map(|(_, entry)| entry);
        entries.any(|it| it.coordinator_epoch >= 0 || it.current_txn_first_offset.is_some())
    }

    pub(crate) fn describe(&self) -> Vec<ProducerDescription> {
        let entries = self.entries();
        entries.map(|(producer_id, entry)| ProducerDescription::of(producer_id, entry)).collect()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (i64, &ProducerEntry)> {
        self.state.producers().entries().iter().map(|(&producer_id, entry)| (producer_id, entry))
    }

    /// Writes a snapshot of the log's end, `offset`. Returns whether there is a new file.
    pub(crate) fn take_snapshot(&mut self, offset: i64) -> Result<bool, StorageError> {
        // Recovery starts without producers at offset 0 anyway.
        if offset == 0 || self.snapshots.contains(offset) {
            return Ok(false);
        }
        self.snapshots.write(offset, self.state.producers())?;
        Ok(true)
    }

    pub(crate) fn snapshots(&mut self) -> &mut SnapshotFiles {
        &mut self.snapshots
    }

    /// The producers as of the batches that end by `offset`.
    pub(crate) fn state_at(
        &mut self,
        offset: i64,
        segments: &[Arc<Segment>],
    ) -> Result<Producers, StorageError> {
        Ok(self.snapshots.replay_range(segments, offset..offset)?.into_producers())
    }

    /// Takes the producers of a log that ends at `offset` now.
    pub(crate) fn truncate(
        &mut self,
        offset: i64,
        producers: Producers,
    ) -> Result<(), StorageError> {
        self.snapshots.remove_if(|snapshot| snapshot > offset)?;
        self.state.replace(producers, offset);
        Ok(())
    }

    /// Removes all snapshots.
    pub(crate) fn remove_snapshots(&mut self) -> Result<(), StorageError> {
        self.snapshots.remove_if(|_| true)
    }

    /// Gives an empty log, which starts at `offset`, the producers of the records before it.
    pub(crate) fn seed(&mut self, offset: i64, producers: Producers) -> Result<(), StorageError> {
        self.snapshots.write(offset, &producers)?;
        self.state.replace(producers, 0);
        Ok(())
    }

    /// Forgets all producers.
    pub(crate) fn clear(&mut self) {
        self.state.replace(state::Producers::default(), 0);
    }
}

/// Whether a transaction marker is at `offset` or later.
fn has_marker_from(segments: &[Arc<Segment>], offset: i64) -> Result<bool, StorageError> {
    for segment in segments_from(segments, offset) {
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        let Some(first) = segment.find_batch(offset).map_err(invalid)? else { continue };
        let (position, size) = (first.position, segment.size());
        let mut scan = BatchScan::new(segment.file(), position, size, SEQUENTIAL_PIECE_BYTES);
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            if batch.header.is_control() && batch.header.has_producer_id() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
