//! Keeps room on the disk of a log directory: empties its trash, and holds its reserve.

use std::sync::Arc;

use tracing::warn;

use super::log_dirs::LogDir;

/// Space is low below this fraction of the volume.
const LOW_SHARE: u64 = 20;
/// But never above this: it lasts for seconds at the speed of a disk, and is checked every second.
const LOW_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;

/// Spare replicas leave the trash while less than this fraction of the volume is free: before a
/// disk reaches the default limit for moves, or its alert.
const SPARE_SHARE: u64 = 4;
/// Unless they take less than this fraction of the volume, which would not help.
const NEGLIGIBLE_SHARE: u64 = 1000;

impl LogDir {
    /// The total and the free bytes. Fewer count as free if the inodes are scarcer.
    pub fn scarcest_bytes(&self) -> Option<(u64, u64)> {
        self.volume_usage().map(|usage| (usage.total_bytes, usage.scarcest_free_bytes()))
    }

    /// The bytes that have to be freed before space is no longer low.
    pub(crate) fn lacking_bytes(&self) -> u64 {
        let Some((total, free)) = self.scarcest_bytes() else { return 0 };
        (total / LOW_SHARE).min(LOW_BYTES_MAX).saturating_sub(free)
    }

    /// Empties the trash, spare replicas first, while space is low.
    pub(crate) fn free_trash(&self) {
        // A quota, or a large preallocation, fails on a volume that seems to have room.
        let refusal = u64::from(self.space().take_refusal());
        let removed_files = self.file_system().background();
        if refusal > 0 || self.lacking_bytes() > 0 || self.space().is_short() {
            removed_files.free_all();
        }
        let mut lacking = self.lacking_bytes().max(refusal);
        while lacking > 0
            && let Some(freed) = self.trash().free_oldest()
        {
            removed_files.free_all();
            // Some file systems report freed space late.
            lacking = lacking.saturating_sub(freed).min(self.lacking_bytes());
        }
    }

    /// Frees at least this much of the trash, if it has that. Returns how much it has freed.
    pub fn free_trash_bytes(&self, wanted: u64) -> u64 {
        let mut freed = 0;
        while freed < wanted
            && let Some(bytes) = self.trash().free_oldest()
        {
            freed += bytes;
        }
        self.file_system().background().free_all();
        freed
    }

    /// Whether new logs should rather go to another directory.
    pub(crate) fn is_filling(&self) -> bool {
        self.scarcest_bytes().is_some_and(|(total, free)| free < total / SPARE_SHARE)
    }

    pub(crate) fn free_spare_replicas(&self) {
        let spare = self.trash().spare_bytes();
        let Some(volume) = (spare > 0).then(|| self.volume_usage()).flatten() else { return };
        // Their sizes say nothing about their files, and the controller counts those as used.
        if volume.inodes.is_some_and(|inodes| inodes.free < inodes.total / 2) {
            while self.trash().free_spare().is_some() {}
            return;
        }
        let (total, free) = (volume.total_bytes, volume.free_bytes);
        let removed = self.file_system().background().removed_bytes();
        let mut lacking = (total / SPARE_SHARE).saturating_sub(free + removed);
        while lacking > 0
            && spare >= total / NEGLIGIBLE_SHARE
            && let Some(freed) = self.trash().free_spare()
        {
            lacking = lacking.saturating_sub(freed);
        }
    }

    /// Takes the reserve for this number of logs, and reports if there is no room for it.
    pub(crate) fn keep_reserve(self: &Arc<Self>, logs: usize) {
        self.reserve().keep(logs);
        if !self.reserve().is_released() {
            self.check_space();
        } else if !self.space().is_short() {
            self.fail_unless_shortage(&self.reserve().full());
        }
    }

    /// Drops the logs in the trash from the checkpoint files. No log may be discarded or brought
    /// back meanwhile.
    pub(crate) fn settle_trash(self: &Arc<Self>) {
        let folders: Vec<_> = self.trash().unsettled().into_iter().map(|(_, path)| path).collect();
        if let Err(error) = self.checkpoints().write_deletions(&folders) {
            return self.fail_unless_shortage(&error);
        }
        if let Err(error) = self.trash().settle() {
            warn!(folder = %self.trash().path().display(), %error, "cannot write to the trash");
        }
    }
}
