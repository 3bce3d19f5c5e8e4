//! The one rule by which retention picks what to delete, on disks and in the bucket.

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    BeforeStart,
    Age { retention_ms: i64 },
    Size { bytes_left: u64, retention_bytes: u64 },
}

/// The spans that may go, and why. `spans` begin with the log's oldest.
pub fn deletable(
    spans: impl Iterator<Item = Span>,
    log: LogBounds,
    limits: RetentionLimits,
) -> impl Iterator<Item = (Span, Cause)> {
    let mut bytes_left = log.bytes;
    spans.take_while(move |span| span.end_offset <= log.high_watermark).map_while(move |span| {
        let too_much = limits.max_bytes.filter(|max| bytes_left > *max);
        bytes_left = bytes_left.saturating_sub(span.bytes);
        let cause = if span.end_offset <= log.start {
            Cause::BeforeStart
        } else if let Some(retention_ms) = limits.max_age_ms.filter(|max| span.age_ms > *max) {
            Cause::Age { retention_ms }
        } else {
            Cause::Size { bytes_left, retention_bytes: too_much.filter(|max| bytes_left >= *max)? }
        };
        Some((span, cause))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Five segments of 10 offsets and 100 bytes. The third is young, and the last not committed.
    fn causes(max_age_ms: Option<i64>, max_bytes: Option<u64>) -> Vec<Cause> {
        let spans = [(10, 50), (20, 40), (30, 1), (40, 40), (50, 40)]
            .map(|(end_offset, age_ms)| Span { end_offset, bytes: 100, age_ms });
        let log = LogBounds { start: 15, high_watermark: 49, bytes: 500 };
        let limits = RetentionLimits { max_age_ms, max_bytes, ..Default::default() };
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
    fn no_limit_deletes_uncommitted_records() {
        assert_eq!(causes(Some(0), Some(0)).len(), 4);
    }
}
