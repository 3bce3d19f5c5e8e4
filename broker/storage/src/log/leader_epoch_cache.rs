//! The leader epochs of one log, with the file `leader-epoch-checkpoint`. The log's writer changes
//! them; fetches and OffsetsForLeaderEpoch read them meanwhile.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use crate::disk::files::{FileSystem, Syncing};
use crate::error::StorageError;
use crate::formats::checkpoints::write_epochs;
use crate::formats::leader_epochs::{EpochEnd, EpochEntry, LeaderEpochs};

#[derive(Debug)]
pub(crate) struct LeaderEpochCache {
    epochs: RwLock<LeaderEpochs>,
    /// The file lacks the latest change.
    is_dirty: AtomicBool,
}

impl LeaderEpochCache {
    pub(crate) fn new(epochs: LeaderEpochs, is_dirty: bool) -> Self {
        Self { epochs: RwLock::new(epochs), is_dirty: AtomicBool::new(is_dirty) }
    }

    /// All epochs at this moment.
    pub(crate) fn epochs(&self) -> LeaderEpochs {
        self.epochs.read().clone()
    }

    pub(crate) fn latest(&self) -> Option<i32> {
        self.epochs.read().latest().map(|entry| entry.leader_epoch)
    }

    pub(crate) fn latest_entry(&self) -> Option<EpochEntry> {
        self.epochs.read().latest()
    }

    pub(crate) fn epoch_for_offset(&self, offset: i64) -> Option<i32> {
        self.epochs.read().epoch_for_offset(offset)
    }

    /// See [`LeaderEpochs::end_offset_for`].
    pub(crate) fn end_offset_for(
        &self,
        leader_epoch: i32,
        log_end_offset: i64,
    ) -> Option<EpochEnd> {
        self.epochs.read().end_offset_for(leader_epoch, log_end_offset)
    }

    /// Records that an epoch starts at an offset, unless it is the latest one already.
    pub(crate) fn assign(&self, leader_epoch: i32, start_offset: i64) {
        // Most batches are of the latest epoch, so most calls need no write lock.
        if self.latest() != Some(leader_epoch) {
            self.change(|epochs| epochs.assign(leader_epoch, start_offset));
        }
    }

    pub(crate) fn truncate_from_end(&self, end_offset: i64) {
        self.change(|epochs| epochs.truncate_from_end(end_offset));
    }

    pub(crate) fn truncate_from_start(&self, start_offset: i64) {
        self.change(|epochs| epochs.truncate_from_start(start_offset));
    }

    pub(crate) fn replace(&self, epochs: LeaderEpochs) {
        self.change(|current| {
            *current = epochs;
            true
        });
    }

    /// `change` returns whether anything changed.
    fn change(&self, change: impl FnOnce(&mut LeaderEpochs) -> bool) {
        if change(&mut self.epochs.write()) {
            self.mark_dirty();
        }
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.is_dirty.load(Ordering::Acquire)
    }

    /// The file may not be on disk.
    pub(crate) fn mark_dirty(&self) {
        self.is_dirty.store(true, Ordering::Release);
    }

    pub(crate) fn write_if_dirty(
        &self,
        file_system: &FileSystem,
        folder: &Path,
        syncing: Syncing,
    ) -> Result<(), StorageError> {
        // Cleared before the epochs are copied, so that a concurrent change sets it again.
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        write_epochs(file_system, folder, &self.epochs(), syncing)
            .inspect_err(|_| self.mark_dirty())
    }
}
