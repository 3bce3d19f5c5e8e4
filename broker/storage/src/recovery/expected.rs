//! What the directory's inventory says about the log that is being opened. After a crash the
//! inventory is up to a checkpoint old, so a difference only means that files have to be read.
//! Records count as lost only where offsets are missing.

use std::collections::BTreeMap;

use ottla_common::types::TopicId;

use crate::dir::inventory::{KnownLog, KnownSegment};
use crate::dir::open_options::OpenOptions;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::segment::Segment;
use crate::segment::aborted_index::{AbortedEntry, checksum_before};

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

    pub(crate) fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Where the segment began that had this offset, or else the first one.
    pub(crate) fn base_at(&self, offset: i64) -> Option<i64> {
        let mut bases = self.log.segments.iter().map(|segment| segment.base_offset);
        bases.clone().rfind(|base| *base <= offset).or(bases.next())
    }

    /// The CRCs of the producer snapshots that no truncation has replaced, by offset.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (i64, u32)> {
        self.log.snapshots.range(..=self.unchanged_until).map(|(offset, crc)| (*offset, *crc))
    }

    /// The offset up to which the `found` entries, by segment, are all aborted transactions from
    /// `offset` on.
    pub(crate) fn aborted_known_until(
        &self,
        offset: i64,
        found: &BTreeMap<i64, Vec<AbortedEntry>>,
    ) -> i64 {
        let Some(checksums) = &self.log.aborted else { return 0 };
        let mut later = self.log.segments.iter().filter(|known| known.end_offset > offset);
        let changed = later.find(|KnownSegment { base_offset, .. }| {
            let entries = found.get(base_offset).map_or(&[][..], Vec::as_slice);
            checksum_before(entries, self.log.recovery_point) != checksums.get(base_offset).copied()
        });
        changed.map_or(i64::MAX, |known| known.base_offset).min(self.unchanged_until)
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
        let is_between =
            |it: &KnownSegment| it.size > 0 && (end_offset..next_base).contains(&it.base_offset);
        end_offset < next_base
            && (self.segment_at(segment.base_offset()).is_some_and(was_longer)
                || self.is_outdated(segment, end_offset, next_base)
                || self.log.segments.iter().any(is_between))
    }

    /// Whether a segment that was read is a copy from before a compaction. That is larger, and
    /// lacks the segments that were merged in. Compaction itself may add a few bytes.
    pub(crate) fn is_outdated(&self, segment: &Segment, end_offset: i64, next_base: i64) -> bool {
        self.segment_at(segment.base_offset()).is_some_and(|known| {
            known.fingerprint.is_some()
                && known.size < segment.size()
                && known.end_offset == next_base
                && (self.is_exact || end_offset < next_base)
        })
    }

    /// Whether a segment had its present size when it was last followed by this base offset.
    pub(crate) fn lists(&self, segment: &Segment, next_base: i64) -> bool {
        let known = self.segment_at(segment.base_offset()).filter(|known| known.size > 0);
        known.is_some_and(|known| (known.size, known.end_offset) == (segment.size(), next_base))
    }

    fn segment_at(&self, base_offset: i64) -> Option<&KnownSegment> {
        let segments = &self.log.segments;
        segments.get(segments.binary_search_by_key(&base_offset, |it| it.base_offset).ok()?)
    }
}
