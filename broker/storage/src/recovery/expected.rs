//! What the directory's inventory says about the log that is being opened. After a crash the
//! inventory is up to a checkpoint old, so a difference only means that files have to be read.
//! Records count as lost only where offsets are missing.

use ottla_common::types::TopicId;

use crate::dir::inventory::{KnownLog, KnownSegment};
use crate::dir::open_options::OpenOptions;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::segment::Segment;

pub(super) struct Expected {
    log: KnownLog,
    /// The log cannot have changed since.
    is_exact: bool,
    /// Truncation lowers the recovery point, and leaves the inventory as it is.
    unchanged_until: i64,
}

impl Expected {
    /// `topic_id` is the one in the log's folder.
    pub(crate) fn new(
        log: KnownLog,
        is_exact: bool,
        topic_id: Option<TopicId>,
        options: &OpenOptions,
    ) -> Self {
        // A log that was created again or started over has no recovery point.
        let is_same_log = topic_id.is_none_or(|id| id == log.topic_id)
            && (is_exact || options.recovery_point > 0);
        let log = if is_same_log { log } else { KnownLog::default() };
        let unchanged_until = match is_exact {
            true => log.recovery_point,
            false => log.recovery_point.min(options.recovery_point),
        };
        Self { log, is_exact: is_exact && is_same_log, unchanged_until }
    }

    pub(crate) fn topic_id(&self) -> Option<TopicId> {
        Some(self.log.topic_id).filter(|id| !id.is_zero())
    }

    /// Nothing is known of the log from here on.
    pub(crate) fn end(&self) -> i64 {
        self.unchanged_until
    }

    /// Makes up for checkpoint files that are missing, damaged or older than the inventory.
    pub(crate) fn complete(&self, options: OpenOptions) -> OpenOptions {
        let KnownLog { log_start_offset, recovery_point, .. } = self.log;
        if self.is_exact {
            return OpenOptions { log_start_offset, recovery_point, ..options };
        }
        match self.unchanged_until == recovery_point {
            true => {
                let log_start_offset = log_start_offset.max(options.log_start_offset);
                OpenOptions { log_start_offset, ..options }
            }
            false => options,
        }
    }

    /// Where the first segment must begin, if retention cannot have deleted it.
    pub(crate) fn first_base_offset(&self) -> Option<i64> {
        self.log.segments.first().filter(|_| self.is_exact).map(|first| first.base_offset)
    }

    /// The offset up to which these epochs are known to be right; `None` if all are.
    pub(crate) fn vouches_until(&self, epochs: &LeaderEpochs) -> Option<i64> {
        match self.log.checksum_of(epochs.clone()) == self.log.epochs_checksum {
            true => (!self.is_exact).then_some(self.unchanged_until),
            false => Some(0),
        }
    }

    /// The offset at which the segment ends, if its files are unchanged.
    pub(crate) fn end_if_unchanged(&self, segment: &Segment) -> Option<i64> {
        let known = self.segment_at(segment.base_offset())?;
        (known.fingerprint? == segment.fingerprint()?).then_some(known.end_offset)
    }

    /// Whether the log had records between the end of a segment that was read, whose batches end at
    /// `end_offset`, and the next one.
    pub(crate) fn had_records_behind(
        &self,
        segment: &Segment,
        end_offset: i64,
        next_base: i64,
    ) -> bool {
        let was_longer = |it: &KnownSegment| it.size > segment.size() && it.end_offset > end_offset;
        // A copy from before a compaction is larger, and lacks the segments that were merged in.
        let was_merged = |it: &KnownSegment| it.size < segment.size() && it.end_offset == next_base;
        let is_between =
            |it: &KnownSegment| it.size > 0 && (end_offset..next_base).contains(&it.base_offset);
        end_offset < next_base
            && (self
                .segment_at(segment.base_offset())
                .is_some_and(|it| was_longer(it) || was_merged(it))
                || self.log.segments.iter().any(is_between))
    }

    fn segment_at(&self, base_offset: i64) -> Option<&KnownSegment> {
        let segments = &self.log.segments;
        segments.get(segments.binary_search_by_key(&base_offset, |it| it.base_offset).ok()?)
    }
}
