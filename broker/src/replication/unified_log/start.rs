//! Where a log starts. The local log holds only its newest records if older ones were evicted; the
//! pointer in the tree then says where the whole begins. The decisions are in
//! [`ottla_bucket::rules`].

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_bucket::rules;
use ottla_common::cluster_tree::RemoteLog;
use ottla_metadata::config::topic::TieringConfig;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;

use super::{MirrorCut, UnifiedLog};
use crate::error::storage_error_code;
use crate::replication::fetch_fields::LocalStart;
use crate::replication::rules::divergence::LogEnd;

impl UnifiedLog {
    pub(in crate::replication) fn set_tiering(&self, config: TieringConfig) {
        *self.tiering.lock() = config;
    }

    pub(crate) fn tiering(&self) -> TieringConfig {
        *self.tiering.lock()
    }

    /// Returns whether the log start offset has changed.
    pub(in crate::replication) fn set_pointer(&self, pointer: &Arc<RemoteLog>) -> bool {
        let before = self.log_start_offset();
        self.pointer.store(Some(pointer.clone()));
        self.log_start_offset() != before
    }

    /// Without what a mirror has cut since the pointer was written.
    pub(crate) fn pointer(&self) -> Option<Arc<RemoteLog>> {
        let pointer = self.pointer.load_full()?;
        let cut = self.cut.lock().filter(|cut| pointer.leader_epoch < cut.leader_epoch);
        let Some(MirrorCut { offset: cut, .. }) = cut else {
            return Some(pointer);
        };
        let local_start = self.local().local_start_offset();
        let start_offset =
            if cut < local_start { local_start } else { pointer.start_offset.min(cut) };
        let end_offset = pointer.end_offset.min(cut).max(start_offset);
        Some(Arc::new(RemoteLog { start_offset, end_offset, ..RemoteLog::clone(&pointer) }))
    }

    /// The first offset that may be read, from the log or from the bucket. 0 while that is unknown.
    pub fn log_start_offset(&self) -> i64 {
        self.known_start().unwrap_or(0)
    }

    /// The first offset that may be read; `None` while that is unknown.
    pub(in crate::replication) fn known_start(&self) -> Option<i64> {
        let log = self.local();
        self.start_with(&log, log.local_start_offset())
    }

    /// Where the partition starts if its log starts at `local_start`; see [`rules::log_start`].
    pub(in crate::replication) fn start_with(&self, log: &Log, local_start: i64) -> Option<i64> {
        let pointer = self.pointer();
        let is_evicted =
            if pointer.is_some() { log.was_evicted_before(local_start) } else { log.is_evicted() };
        let start = rules::log_start(local_start, is_evicted, pointer.as_deref());
        if !is_evicted || self.leader_start.load(Ordering::Relaxed) < local_start {
            return start;
        }
        // A leader that has all records has deleted those before, and its pointer is behind.
        Some(start.map_or(local_start, |start| start.max(local_start)))
    }

    /// Whether some records are only in the bucket.
    pub(crate) fn has_remote_part(&self) -> bool {
        let log = self.local();
        self.has_remote_part_before(&log, log.local_start_offset())
    }

    pub(super) fn has_remote_part_before(&self, log: &Log, local_start: i64) -> bool {
        self.start_with(log, local_start).is_none_or(|start| start < local_start)
    }

    pub(in crate::replication) fn is_remote(&self, offset: i64) -> bool {
        offset < self.local().local_start_offset() && self.has_remote_part()
    }

    /// The offsets that are only in the bucket.
    pub(super) fn remote_offsets(&self) -> Range<i64> {
        self.log_start_offset()..self.local().local_start_offset()
    }

    /// Whether a deletion has to move the pointer before the log's start. Otherwise it could not be
    /// told from an eviction.
    pub(crate) fn starts_in_bucket(&self) -> bool {
        self.tiering().is_enabled
            || self.has_remote_part()
            || self.pointer.load().as_ref().is_some_and(|pointer| pointer.is_tiered)
    }

    pub(in crate::replication) fn request_start(&self, offset: i64) {
        self.requested_start.fetch_max(offset, Ordering::Relaxed);
    }

    pub(in crate::replication) fn note_leader_start(&self, offset: i64) {
        self.leader_start.store(offset, Ordering::Relaxed);
    }

    pub(in crate::replication) fn note_cut(&self, leader_epoch: i32, offset: i64) {
        *self.cut.lock() = Some(MirrorCut { leader_epoch, offset });
        self.note_leader_start(0);
    }

    /// Whether a follower has yet to bring its own start, or this one of its leader, to disk.
    pub(crate) fn lacks_start(&self, offset: i64) -> bool {
        let (log, offsets) = (self.local(), self.local().offsets());
        log.has_unwritten_start() || (offsets.start < offset && offset <= offsets.high_watermark)
    }

    /// Brings the log start offset to disk, with those of all logs in the same directory.
    pub(crate) fn write_start(&self) -> Result<(), ErrorCode> {
        self.with_log(|log| log.write_start()).map_err(|error| self.deletion_failed(&error))
    }

    pub(in crate::replication) fn deletion_failed(&self, error: &StorageError) -> ErrorCode {
        // A full disk is reported once for all partitions.
        if !error.is_disk_full() {
            tracing::error!(partition = %self.topic_partition, %error, "cannot delete records");
        }
        storage_error_code(error)
    }

    /// Whether a follower has to start over at the local start: it ends before that, or in an epoch
    /// that has left the log, so that nothing shows whether its records are the right ones.
    pub(in crate::replication) fn is_before_local(&self, end: LogEnd) -> bool {
        if !self.has_remote_part() {
            return false;
        }
        let log = self.local();
        let start = log.local_start_offset();
        let is_at_remote_end = self.pointer().is_some_and(|pointer| {
            (pointer.end_offset, pointer.last_epoch) == (end.offset, end.epoch)
        });
        let first_epoch = log.leader_epoch_for_offset(start).unwrap_or(-1);
        end.offset < start || ((0..first_epoch).contains(&end.epoch) && !is_at_remote_end)
    }

    /// What such a follower needs. Waits for the disk.
    pub(crate) fn local_start(&self) -> Option<LocalStart> {
        let log = self.local();
        let (offset, producers) = log.start_with_producers().ok()?;
        let leader_epoch = log.leader_epoch_for_offset(offset).unwrap_or(-1);
        Some(LocalStart { offset, leader_epoch, producers: producers.encode().into() })
    }
}
