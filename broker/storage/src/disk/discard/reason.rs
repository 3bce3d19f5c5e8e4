//! Why records are discarded, with the evidence, and what each reason permits.

use std::ops::Range;
use std::path::PathBuf;

use ottla_common::types::{BrokerId, TopicId};
use ottla_retention::disk::DiskUsage;

use super::ClosedLog;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The newest record of a segment is older than `retention.ms`. `unneeded_before` is the high
    /// watermark, or the lower offset of a group in `retention.groups`.
    Age { age_ms: i64, retention_ms: i64, unneeded_before: i64 },
    /// It is older than `retention.min.ms`, and the disk of some replica is short.
    ShortDisk { age_ms: i64, min_ms: i64, disk: DiskUsage, unneeded_before: i64 },
    /// Without the segment, the log still has `retention.bytes`.
    Size { bytes_left: u64, retention_bytes: u64, high_watermark: i64 },
    /// The segment lies before the log's start, which DeleteRecords or the leader has moved.
    BeforeStart { log_start_offset: i64 },
    /// The bucket has the segment: a committed manifest, which this broker has read, ends there.
    Evicted { remote_end_offset: i64 },
    /// DeleteRecords, here or at the leader.
    DeleteRecords { high_watermark: i64 },
    /// A complete compacted segment takes the place of those that it was made of.
    Compaction { replacement: PathBuf },
    /// The leader has other records from `offset` on, or records that this log has lost.
    Truncation { offset: i64, log_start_offset: i64 },
    /// The log continues at `offset`, where its leader has records.
    StartOver { offset: i64 },
    /// Recovery or a scrub found the log to be intact up to `valid_until` only.
    Repair { valid_until: i64 },
    /// The cluster has a tombstone for the topic. `purge` skips the trash.
    TopicDeleted { topic_id: TopicId, purge: bool },
    /// A reassignment has ended. `holders` are the partition's replicas, its ISR and its ELR.
    ReplicaRemoved { broker_id: BrokerId, holders: Vec<BrokerId> },
    /// The log's name now belongs to another topic.
    Stray { owner: TopicId },
    /// The partition has another log, in the folder `served`, which was in use last.
    Duplicate { served: PathBuf },
    /// A copy in another directory of this broker has replaced the log.
    Moved { copy_end_offset: i64 },
    /// The log is the unfinished copy of one that stays.
    UnfinishedCopy,
    /// The log has no records.
    Empty,
}

impl Reason {
    /// Whether the evidence permits dropping these offsets of a log that stays.
    pub(super) fn permits_offsets(&self, offsets: &Range<i64>) -> bool {
        match *self {
            Self::Age { age_ms, retention_ms, unneeded_before } => {
                (0..age_ms).contains(&retention_ms) && offsets.end <= unneeded_before
            }
            Self::ShortDisk { age_ms, min_ms, disk, unneeded_before } => {
                disk.is_short() && (0..age_ms).contains(&min_ms) && offsets.end <= unneeded_before
            }
            Self::Size { bytes_left, retention_bytes, high_watermark } => {
                bytes_left >= retention_bytes && offsets.end <= high_watermark
            }
            Self::BeforeStart { log_start_offset } => offsets.end <= log_start_offset,
            Self::Evicted { remote_end_offset } => offsets.end <= remote_end_offset,
            Self::DeleteRecords { high_watermark } => offsets.end <= high_watermark,
            Self::Compaction { ref replacement } => replacement.is_file(),
            // The first batch may begin before the log's start, with records that are deleted.
            Self::Truncation { offset, log_start_offset } => {
                offsets.start >= offset || offset <= log_start_offset
            }
            Self::StartOver { offset } => offset >= 0,
            Self::Repair { valid_until } => offsets.start >= valid_until,
            Self::TopicDeleted { .. }
            | Self::ReplicaRemoved { .. }
            | Self::Stray { .. }
            | Self::Duplicate { .. }
            | Self::Moved { .. }
            | Self::UnfinishedCopy
            | Self::Empty => false,
        }
    }

    /// Whether the evidence permits dropping a whole log.
    pub(super) fn permits_log(&self, log: &ClosedLog) -> bool {
        match self {
            Self::TopicDeleted { topic_id, .. } => log.topic_id == Some(*topic_id),
            Self::ReplicaRemoved { broker_id, holders } => {
                !holders.is_empty() && !holders.contains(broker_id)
            }
            Self::Stray { owner } => log.topic_id.is_some_and(|id| id != *owner),
            Self::Duplicate { served } => *served != log.folder && served.is_dir(),
            Self::Moved { copy_end_offset } => *copy_end_offset >= log.kept.end_offset,
            Self::UnfinishedCopy => log.is_copy(),
            Self::Empty => !log.has_records,
            Self::Age { .. }
            | Self::ShortDisk { .. }
            | Self::Size { .. }
            | Self::BeforeStart { .. }
            | Self::Evicted { .. }
            | Self::DeleteRecords { .. }
            | Self::Compaction { .. }
            | Self::Truncation { .. }
            | Self::StartOver { .. }
            | Self::Repair { .. } => false,
        }
    }

    /// What the trash calls these records; `None` if they skip it, because somebody asked for their
    /// end or because they live on in another file.
    pub(crate) fn trash_label(&self) -> Option<&'static str> {
        match self {
            Self::Truncation { .. } | Self::StartOver { .. } => Some("truncated"),
            Self::Repair { .. } => Some("repaired"),
            Self::TopicDeleted { purge: false, .. } => Some("deleted"),
            Self::ReplicaRemoved { .. } => Some("reassigned"),
            Self::Stray { .. } => Some("stray"),
            Self::Duplicate { .. } => Some("duplicate"),
            Self::Age { .. }
            | Self::ShortDisk { .. }
            | Self::Size { .. }
            | Self::BeforeStart { .. }
            | Self::Evicted { .. }
            | Self::DeleteRecords { .. }
            | Self::Compaction { .. }
            | Self::TopicDeleted { purge: true, .. }
            | Self::Moved { .. }
            | Self::UnfinishedCopy
            | Self::Empty => None,
        }
    }

    /// Whether the copy in the trash goes unsynced, because producers wait: after a failover, an
    /// in-sync follower may have to truncate thousands of logs before it fetches.
    pub(super) fn is_urgent(&self) -> bool {
        matches!(self, Self::Truncation { .. })
    }

    /// Whether an accident lies behind it.
    pub(super) fn is_accident(&self) -> bool {
        matches!(self, Self::Repair { .. } | Self::Stray { .. } | Self::Duplicate { .. })
    }
}
