//! What is known about a log before it is opened, which decides how much of it recovery reads.

use ottla_common::types::TopicPartition;

use super::dir_checkpoints::DirCheckpoints;
use crate::disk::files::Syncing;
use crate::formats::checkpoints::CheckpointOffsets;

/// What the start marks in a directory are worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartMarks {
    /// A program that does not keep them may have deleted segments since.
    Outdated,
    /// Those that exist are right.
    Optional,
    /// A log without one began at offset 0.
    Required,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenOptions {
    /// The directory was closed cleanly.
    pub was_clean: bool,
    /// Everything before it is on disk; 0 if nothing is known to be.
    pub recovery_point: i64,
    /// Where the log ended when all of it was on disk last; 0 if unknown.
    pub known_end: i64,
    /// The directory's journal has lost entries, or the log its last block. Either may have had
    /// this log's newest records.
    pub may_lack_end: bool,
    /// The machine has not restarted since, so the page cache has lost nothing.
    pub is_same_boot: bool,
    /// The file of recovery points is missing or damaged.
    pub recovery_point_is_lost: bool,
    /// An earlier attempt has found damage.
    pub is_distrusting: bool,
    pub start_marks: StartMarks,
    /// Kafka may have compacted the log.
    pub may_be_kafkas: bool,
    /// As checkpointed; 0 if not.
    pub log_start_offset: i64,
    /// As checkpointed; 0 if not.
    pub high_watermark: i64,
    /// Wall time.
    pub now_ms: i64,
    /// When the files that recovery finds or repairs are synced.
    pub syncing: Syncing,
}

impl OpenOptions {
    /// For a log that was not closed cleanly.
    pub(crate) fn new(
        checkpoints: &DirCheckpoints,
        topic_partition: &TopicPartition,
        now_ms: i64,
    ) -> Self {
        let get = |offsets: &CheckpointOffsets| offsets.get(topic_partition).copied().unwrap_or(0);
        Self {
            was_clean: false,
            recovery_point: get(&checkpoints.recovery_points),
            known_end: 0,
            may_lack_end: false,
            is_same_boot: false,
            recovery_point_is_lost: !checkpoints.has_recovery_points,
            is_distrusting: false,
            start_marks: StartMarks::Outdated,
            may_be_kafkas: false,
            log_start_offset: get(&checkpoints.log_start_offsets),
            high_watermark: get(&checkpoints.high_watermarks),
            now_ms,
            syncing: Syncing::Each,
        }
    }

    /// For a directory that has lost its inventory. Nothing else shows that a transaction index is
    /// whole, so all indexes are rebuilt.
    pub(crate) fn without_inventory(self) -> Self {
        Self {
            was_clean: false,
            recovery_point: 0,
            known_end: self.known_end.max(self.recovery_point),
            is_same_boot: self.is_same_boot || self.was_clean,
            ..self
        }
    }

    /// For another attempt after damage was found where everything was thought to be intact:
    /// nothing is used unread, and invalid bytes are damage, not an incomplete write.
    pub(crate) fn distrusting(self) -> Self {
        Self {
            was_clean: false,
            recovery_point: 0,
            recovery_point_is_lost: true,
            known_end: self.known_end.max(self.recovery_point),
            is_same_boot: true,
            is_distrusting: true,
            ..self
        }
    }
}
