//! The one rule by which retention picks what to delete, on disks and in the bucket.

use crate::disk::DiskUsage;
use crate::limits::RISK_PERCENT;

/// A segment, or an extent in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub end_offset: i64,
    pub bytes: u64,
    /// Of its newest record.
    pub age_ms: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct LogBounds {
    pub start: i64,
    pub high_watermark: i64,
    pub bytes: u64,
}

/// What the oldest segments are judged by. The default deletes only those before the log's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetentionLimits {
    /// `None`: segments are not deleted by age.
    pub max_age_ms: Option<i64>,
    /// `None`: segments are not deleted by size.
    pub max_bytes: Option<u64>,
    /// The records stay in the bucket. So a segment is at least as old as its last write, and a
    /// timestamp in the future does not keep it, and all later ones, on the disk.
    pub is_local: bool,
    /// Named groups need the records from this offset on, so only their size can delete them.
    pub needed_from: Option<i64>,
    /// Older segments may go if they are `unwanted`. `None`: none goes early.
    pub min_age_ms: Option<i64>,
    pub unwanted: Option<Unwanted>,
}

/// The short disk of some replica has no room for the records before an offset.
#[derive(Clone, Copy, Debug)]
pub struct Unwanted {
    pub before: i64,
    pub disk: DiskUsage,
}

impl RetentionLimits {
    /// This share of the maximum age and size.
    #[must_use]
    pub fn percent(self, percent: u8) -> Self {
        Self {
            max_age_ms: self.max_age_ms.map(|ms| ms / 100 * i64::from(percent)),
            max_bytes: self.max_bytes.map(|bytes| bytes / 100 * u64::from(percent)),
            ..self
        }
    }

    /// As if no segment were kept for longer than this.
    #[must_use]
    pub fn with_age_at_most(self, age_ms: Option<i64>) -> Self {
        Self { max_age_ms: self.max_age_ms.into_iter().chain(age_ms).min(), ..self }
    }

    /// As if the named groups had read everything.
    #[must_use]
    pub fn without_groups(self) -> Self {
        Self { needed_from: None, ..self }
    }

    /// What can overtake a named group.
    #[must_use]
    pub fn size_only(self) -> Self {
        Self { max_bytes: self.max_bytes, ..Self::default() }
    }

    /// While these limits delete nothing, it does not matter where the named groups stand.
    #[must_use]
    pub fn concerning_groups(self) -> Self {
        let max_bytes = self.percent(RISK_PERCENT).max_bytes;
        Self { max_bytes, ..self }.with_age_at_most(self.min_age_ms).without_groups()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    BeforeStart,
    Age { retention_ms: i64 },
    Size { bytes_left: u64, retention_bytes: u64 },
    ShortDisk { min_ms: i64, disk: DiskUsage },
}

/// The spans that may go, and why. `spans` begin with the log's oldest.
pub fn deletable(
    spans: impl Iterator<Item = Span>,
    log: LogBounds,
    limits: RetentionLimits,
) -> impl Iterator<Item = (Span, Cause)> {
    let (mut bytes_left, mut start) = (log.bytes, log.start);
    spans.take_while(move |span| span.end_offset <= log.high_watermark).map_while(move |span| {
        let too_much = limits.max_bytes.filter(|max| bytes_left > *max);
        bytes_left = bytes_left.saturating_sub(span.bytes);
        let is_needed = limits.needed_from.is_some_and(|from| span.end_offset > from);
        let is_beyond = |age_ms: &i64| !is_needed && span.age_ms > *age_ms;
        let cause = if span.end_offset <= log.start {
            Cause::BeforeStart
        } else if let Some(retention_ms) = limits.max_age_ms.filter(is_beyond) {
            Cause::Age { retention_ms }
        } else if let Some(retention_bytes) = too_much.filter(|max| bytes_left >= *max) {
            Cause::Size { bytes_left, retention_bytes }
        } else {
            // Replicas roll at different offsets, so the last span may end after `before`.
            let is_asked = |asked: &Unwanted| start < asked.before && asked.disk.is_short();
            let disk = limits.unwanted.filter(is_asked)?.disk;
            Cause::ShortDisk { min_ms: limits.min_age_ms.filter(is_beyond)?, disk }
        };
        start = start.max(span.end_offset);
        Some((span, cause))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn causes(max_age_ms: Option<i64>, max_bytes: Option<u64>) -> Vec<Cause> {
        causes_with(RetentionLimits { max_age_ms, max_bytes, ..Default::default() })
    }

    /// Five segments of 10 offsets and 100 bytes. The third is young, and the last not committed.
    fn causes_with(limits: RetentionLimits) -> Vec<Cause> {
        let spans = [(10, 50), (20, 40), (30, 1), (40, 40), (50, 40)]
            .map(|(end_offset, age_ms)| Span { end_offset, bytes: 100, age_ms });
        let log = LogBounds { start: 15, high_watermark: 49, bytes: 500 };
        deletable(spans.into_iter(), log, limits).map(|(_, cause)| cause).collect()
    }

    #[test]
    fn a_young_segment_keeps_later_ones_until_size_deletes_it() {
        let (before, age) = (Cause::BeforeStart, Cause::Age { retention_ms: 39 });
        assert_eq!(causes(None, None), [before]);
        assert_eq!(causes(Some(40), None), [before]);
        assert_eq!(causes(Some(39), Some(201)), [before, age]);
        let size = Cause::Size { bytes_left: 200, retention_bytes: 200 };
        assert_eq!(causes(Some(39), Some(200)), [before, age, size, age]);
    }

    #[test]
    fn only_size_deletes_what_a_named_group_needs() {
        let count = |from, max_bytes| {
            let (max_age_ms, needed_from) = (Some(0), Some(from));
            causes_with(RetentionLimits {
                max_age_ms,
                max_bytes,
                needed_from,
                ..Default::default()
            })
            .len()
        };
        assert_eq!([count(0, None), count(29, None), count(30, None)], [1, 2, 3]);
        assert_eq!(count(0, Some(200)), 3);
    }

    #[test]
    fn a_short_disk_gets_what_it_asks_for_unless_that_is_young_or_needed() {
        let count = |before, free_bytes, min_age_ms, needed_from| {
            let disk = DiskUsage { broker: 1, total_bytes: 100, free_bytes };
            let unwanted = Some(Unwanted { before, disk });
            causes_with(RetentionLimits { needed_from, min_age_ms, unwanted, ..Default::default() })
                .len()
        };
        assert_eq!([15, 20, 21].map(|before| count(before, 15, Some(0), None)), [1, 2, 3]);
        assert_eq!(count(50, 15, Some(1), None), 2);
        assert_eq!(count(50, 15, Some(0), Some(25)), 2);
        assert_eq!(count(50, 15, None, None), 1);
        assert_eq!(count(50, 16, Some(0), None), 1);
    }

    #[test]
    fn no_limit_deletes_uncommitted_records() {
        assert_eq!(causes(Some(0), Some(0)).len(), 4);
    }
}
