//! The one account of a disk's space, for the controller's moves, `ottla why` and the metrics.

use std::sync::Arc;

use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::disk::usage::VolumeUsage;

use super::RetentionWatch;
use crate::replication::partition::Partition;

/// The records, two indexes and a snapshot of the producers.
pub(crate) const FILES_PER_SEGMENT: u64 = 4;

/// The directory, and what it has besides segments.
pub(crate) const FILES_PER_LOG: u64 = 4;

/// Both kinds of bytes are among those that the volume shows as used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirSpace {
    pub volume: VolumeUsage,
    /// What goes without a loss when the disk needs room: deleted files, spare copies in the trash,
    /// and segments that the bucket has.
    pub reclaimable_bytes: u64,
    /// What goes only with a loss of history, because it is older than `retention.min.ms`.
    pub expendable_bytes: u64,
    /// Whether it has a topic with `retention.min.ms`.
    pub has_floor: bool,
}

impl RetentionWatch {
    /// `None` if the disk hangs or fails.
    pub(crate) fn space(&self, dir: &Arc<LogDir>) -> Option<DirSpace> {
        if dir.health().is_stalled() {
            return None;
        }
        let mut here = self.replicas.all();
        here.retain(|partition| is_in(partition, dir));
        // Before the volume, so that bytes that are freed meanwhile do not count as used.
        let reclaimable_bytes =
            evictable_bytes(&here) + self.replicas.logs().reclaimable_bytes(dir);
        // A disk that stays short evidently does not get them.
        let is_short = self.problems.lock().contains_key(dir.path());
        let expendable_bytes = self.figures.lock().expendable_bytes(dir.path());
        let volume = dir.volume_usage()?;
        Some(DirSpace {
            volume,
            reclaimable_bytes: reclaimable_bytes
                .min(volume.total_bytes.saturating_sub(volume.free_bytes)),
            expendable_bytes: if is_short { 0 } else { expendable_bytes },
            has_floor: here.iter().any(|it| it.log().retention().may_delete_early()),
        })
    }
}

pub(super) fn is_in(partition: &Partition, dir: &Arc<LogDir>) -> bool {
    Arc::ptr_eq(&partition.log().figures().dir, dir)
}

pub(super) fn evictable_bytes(all: &[Arc<Partition>]) -> u64 {
    all.iter().map(|partition| partition.log().retention().evictable_bytes()).sum()
}
