//! The local log as `tiering` sees it: what may be uploaded and evicted, and records that come back
//! from the bucket. The decisions are in [`ottla_bucket::rules`].

use std::sync::atomic::Ordering;

use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::EpochStart;
use ottla_bucket::rules;
use ottla_bucket::rules::LocalLog;
use ottla_common::clock::wall_time_ms;
use ottla_retention::choice::RetentionLimits;
use ottla_storage::error::StorageError;
use ottla_storage::log::tier::{EarlierRecords, TombstoneHold};

use super::UnifiedLog;

#[derive(Clone, Copy)]
pub(crate) struct LocalTier<'a> {
    log: &'a UnifiedLog,
}

impl<'a> LocalTier<'a> {
    pub(super) fn of(log: &'a UnifiedLog) -> Self {
        Self { log }
    }

    /// The input of the rules, for a replica that knows these epochs.
    pub(in crate::replication) fn state(&self, leader_epoch: i32, unclean_epoch: i32) -> LocalLog {
        let log = self.log.local();
        let (last_stable_offset, offsets) = (log.last_stable_offset(), log.offsets());
        let uploaded =
            self.log.pointer().map_or(0, |pointer| pointer.end_offset).max(offsets.start);
        let mut missing = log.damage().missing_offsets();
        missing.retain(|range| range.first < range.next);
        // The empty batches that stand for lost records must not reach the bucket.
        let gap = missing.iter().find(|range| range.next > uploaded).map(|range| range.first);
        let cut = self.log.cut.lock().filter(|cut| cut.leader_epoch == leader_epoch);
        LocalLog {
            leader_epoch,
            unclean_epoch,
            start: offsets.start,
            whole_from: missing.iter().map(|range| range.next).fold(offsets.start, i64::max),
            stable_end: last_stable_offset.min(offsets.flushed).min(gap.unwrap_or(i64::MAX)),
            end: offsets.end,
            // A start that has moved because segments were lost is no deletion either.
            is_evicted: self.log.has_remote_part_before(&log, offsets.start)
                || missing.iter().any(|range| range.first < offsets.start),
            bytes: log.size_bytes(),
            cleaned: offsets.cleaned.max(offsets.expired),
            expired: offsets.expired,
            cut: cut.map(|cut| cut.offset),
        }
    }

    pub(crate) fn leader_epochs(&self) -> Vec<EpochStart> {
        let all = self.log.local().leader_epochs().into_iter();
        all.map(|entry| EpochStart { epoch: entry.leader_epoch, offset: entry.start_offset })
            .collect()
    }

    /// The first of the records that the log has lost, in a range that reaches beyond `offset`.
    pub(crate) fn first_lost_offset(&self, offset: i64) -> Option<i64> {
        let mut missing = self.log.local().damage().missing_offsets().into_iter();
        missing.find(|range| range.first.max(offset) < range.next).map(|range| range.first)
    }

    /// Where the last uploaded segment ends that cannot be repaired from other replicas.
    pub(crate) fn unrepaired_uploaded_end(&self) -> Option<i64> {
        self.log.local().damage().unrepaired_segments_end(self.log.pointer()?.end_offset)
    }

    pub(crate) fn take_requested_start(&self) -> Option<i64> {
        Some(self.log.requested_start.swap(0, Ordering::Relaxed)).filter(|offset| *offset > 0)
    }

    /// Asks for a flush if committed records wait for one before their upload.
    pub(crate) fn flush_committed(&self) -> bool {
        let offsets = self.log.local().offsets();
        let is_behind = offsets.flushed < offsets.high_watermark;
        if is_behind {
            self.log.request_flush();
        }
        is_behind
    }

    pub(crate) fn hold_tombstones_for_upload(&self) -> TombstoneHold {
        self.log.local().hold_tombstones()
    }

    /// Where the log would start within these limits. May wait for the disk.
    pub(crate) fn start_within(&self, limits: RetentionLimits) -> i64 {
        self.log.local().start_within(limits, wall_time_ms())
    }

    /// Too high by an index interval at most. Waits for the disk.
    pub(crate) fn local_bytes_from(&self, offset: i64) -> u64 {
        self.log.local().bytes_between(offset, i64::MAX)
    }

    pub(crate) fn active_base_offset(&self) -> i64 {
        self.log.local().active_base_offset()
    }

    /// Where the segments end that are beyond the limits and in the manifest. May block.
    pub(crate) fn evictable_end(
        &self,
        manifest: &Manifest,
        state: &LocalLog,
        limits: RetentionLimits,
    ) -> i64 {
        let log = self.log.local();
        let until = rules::evictable_until(manifest, state, &self.leader_epochs());
        until.map_or(state.start, |until| log.evictable_end(limits, until, wall_time_ms()))
    }

    /// Removes those segments, up to `end`. Waits for the disk.
    pub(crate) fn evict(
        &self,
        manifest: &Manifest,
        state: &LocalLog,
        limits: RetentionLimits,
        end: i64,
    ) -> Result<usize, StorageError> {
        let end = end.min(self.evictable_end(manifest, state, limits));
        self.log.local().evict(limits, end, wall_time_ms())
    }

    /// Closes the active segment if it has at least this size. Waits for the disk.
    pub(crate) fn close_segment_of(&self, bytes_min: u64) {
        // A full disk takes no more records, and a failed one has been reported.
        let _ = self.log.local().close_segment_of(bytes_min, wall_time_ms());
    }

    /// Waits for the disk.
    pub(crate) fn prepend(&self, records: EarlierRecords) -> Result<bool, StorageError> {
        self.log.local().prepend(records, wall_time_ms())
    }

    /// Whether the log is marked as evicted, but has all records again.
    pub(crate) fn has_become_whole(&self) -> bool {
        self.log.local().is_evicted() && !self.log.has_remote_part()
    }

    /// Whether the pointer starts behind the log, whose first records are thus deleted.
    pub(crate) fn has_deleted_records(&self) -> bool {
        self.log.log_start_offset() > self.log.local().local_start_offset()
    }

    /// Waits for the disk.
    pub(crate) fn drop_deleted_records(&self) -> Result<(), StorageError> {
        let start = self.log.log_start_offset();
        self.log.with_log(|log| log.move_start(start).and_then(|_| log.write_start()))
    }
}
