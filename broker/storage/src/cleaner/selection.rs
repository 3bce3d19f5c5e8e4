//! Selects the part of a log to compact, and which log comes first. Pure.
//!
//! ```text
//! start          first dirty               first uncleanable        active segment
//!   |── clean ──────|── dirty, to be compacted ──|── too young, or not stable ──|
//! ```
//!
//! Only whole segments are compacted. A pass reads the keys of the dirty part, and then rewrites
//! both parts without the records that these keys replace.

use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentView {
    pub base_offset: i64,
    /// The offset after the last batch.
    pub end_offset: i64,
    /// In bytes, without the indexes.
    pub size: u64,
    /// The largest timestamp of the records or, if they have none, when the file was modified.
    pub newest_ms: i64,
    /// The largest timestamp of the first batch. `None` if it is unknown or `max.compaction.lag.ms`
    /// is not set.
    pub first_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogView {
    /// The last one is active.
    pub segments: Vec<SegmentView>,
    pub start_offset: i64,
    pub last_stable_offset: i64,
    /// How far the log is compacted, if it ever was.
    pub cleaned_offset: Option<i64>,
    /// When the clean part has tombstones to remove. `None` if `max.compaction.lag.ms` is not set:
    /// they wait for the next pass then.
    pub tombstones_due_ms: Option<i64>,
}

/// The topic configs that compaction depends on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct CompactionRules {
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`.
    pub min_dirty_ratio: f64,
}

/// The part of a log that a pass compacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cleanable {
    /// Everything before it has been compacted already.
    pub first_dirty_offset: i64,
    /// Nothing from here on is changed.
    pub first_uncleanable_offset: i64,
    /// Bytes before the dirty part.
    pub clean_bytes: u64,
    pub dirty_bytes: u64,
    /// A record has waited longer than `max.compaction.lag.ms`, or tombstones have expired.
    pub is_overdue: bool,
}

impl Cleanable {
    /// The dirty share of what a pass would rewrite.
    pub(crate) fn dirty_ratio(&self) -> f64 {
        let all = self.clean_bytes.saturating_add(self.dirty_bytes);
        if all == 0 { 0.0 } else { self.dirty_bytes as f64 / all as f64 }
    }
}

/// The end of the last pass. If truncation or retention has removed that offset since, the start of
/// the log.
pub(crate) fn first_dirty_offset(view: &LogView) -> i64 {
    let end = view.segments.last().map_or(view.start_offset, |active| active.end_offset);
    match view.cleaned_offset {
        Some(offset) if (view.start_offset..=end).contains(&offset) => offset,
        _ => view.start_offset,
    }
}

/// The part of a log that may be compacted, if there is any.
pub(crate) fn cleanable(view: &LogView, rules: &CompactionRules, now_ms: i64) -> Option<Cleanable> {
    let (_active, closed) = view.segments.split_last()?;
    let first_dirty_offset = first_dirty_offset(view);
    let newest_allowed_ms = now_ms.saturating_sub(rules.min_lag_ms);
    let is_too_young = |segment: &SegmentView| {
        // Without a minimum, even records with timestamps in the future are compacted.
        rules.min_lag_ms > 0
            && segment.end_offset > first_dirty_offset
            && segment.newest_ms > newest_allowed_ms
    };
    let count = closed
        .iter()
        .take_while(|s| s.end_offset <= view.last_stable_offset && !is_too_young(s))
        .count();
    let cleanable = closed.get(..count)?;
    let first_uncleanable_offset = cleanable.last()?.end_offset;
    let (clean, dirty) =
        cleanable.split_at(cleanable.partition_point(|s| s.end_offset <= first_dirty_offset));
    let bytes = |segments: &[SegmentView]| segments.iter().map(|s| s.size).sum();
    // Batches without a timestamp have -1.
    let oldest_ms = dirty.iter().filter_map(|s| s.first_ms).filter(|ms| *ms > 0).min();
    // Records cannot be overdue while the minimum still protects them.
    let max_lag_ms = rules.max_lag_ms.max(rules.min_lag_ms);
    let is_overdue = oldest_ms.is_some_and(|ms| now_ms.saturating_sub(ms) > max_lag_ms)
        || (!clean.is_empty() && view.tombstones_due_ms.is_some_and(|ms| ms <= now_ms));
    (is_overdue || !dirty.is_empty()).then_some(Cleanable {
        first_dirty_offset,
        first_uncleanable_offset,
        clean_bytes: bytes(clean),
        dirty_bytes: bytes(dirty),
        is_overdue,
    })
}

/// Whether enough is dirty, or has been for long enough, for a pass.
pub(crate) fn is_due(cleanable: &Cleanable, rules: &CompactionRules) -> bool {
    cleanable.is_overdue || cleanable.dirty_ratio() > rules.min_dirty_ratio
}

/// Overdue logs come first, then the dirtiest.
pub(crate) fn by_urgency(one: &Cleanable, other: &Cleanable) -> Ordering {
    other.is_overdue.cmp(&one.is_overdue).then(other.dirty_ratio().total_cmp(&one.dirty_ratio()))
}

/// The limits of a segment that is merged from several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MergeLimits {
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.index.bytes`.
    pub index_bytes: u64,
}

/// A segment that can be merged with its neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MergeCandidate {
    pub base_offset: i64,
    /// The offset after the last batch.
    pub end_offset: i64,
    /// In bytes, without the indexes.
    pub size: u64,
    /// The size of the larger of its two indexes, in bytes.
    pub index_size: u64,
}

/// How many segments to merge into each new one, in order: as many as fit even if no record is
/// removed.
pub(crate) fn merge_counts(segments: &[MergeCandidate], limits: MergeLimits) -> Vec<usize> {
    let mut counts = Vec::new();
    let mut rest = segments;
    while let Some((first, others)) = rest.split_first() {
        let (mut size, mut index_size, mut count) = (first.size, first.index_size, 1);
        for next in others {
            size = size.saturating_add(next.size);
            index_size = index_size.saturating_add(next.index_size);
            // Indexes hold offsets as 32 bits, relative to the segment's first.
            let span = next.end_offset.saturating_sub(1).saturating_sub(first.base_offset);
            let is_too_much = size > limits.segment_bytes
                || index_size > limits.index_bytes
                || span > i64::from(i32::MAX);
            if is_too_much {
                break;
            }
            count += 1;
        }
        counts.push(count);
        rest = rest.get(count..).unwrap_or_default();
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: CompactionRules =
        CompactionRules { min_lag_ms: 0, max_lag_ms: i64::MAX, min_dirty_ratio: 0.5 };

    /// Segments of ten offsets each, with the given sizes in bytes. The last one is active.
    fn view(sizes: &[u64], cleaned_offset: Option<i64>) -> LogView {
        let segment = |(number, &size): (i64, &u64)| SegmentView {
            base_offset: number * 10,
            end_offset: number * 10 + 10,
            size,
            newest_ms: number * 1000,
            first_ms: Some(number * 1000),
        };
        let segments: Vec<_> = (0..).zip(sizes).map(segment).collect();
        let end = segments.last().unwrap().end_offset;
        LogView {
            segments,
            start_offset: 0,
            last_stable_offset: end,
            cleaned_offset,
            tombstones_due_ms: None,
        }
    }

    #[test]
    fn the_active_segment_and_what_is_not_stable_are_left_alone() {
        let found = cleanable(&view(&[5, 5, 5], None), &RULES, 0).unwrap();
        assert_eq!((found.first_dirty_offset, found.first_uncleanable_offset), (0, 20));
        assert_eq!((found.clean_bytes, found.dirty_bytes), (0, 10));
        let mut unstable = view(&[5, 5, 5], None);
        unstable.last_stable_offset = 19;
        assert_eq!(cleanable(&unstable, &RULES, 0).unwrap().first_uncleanable_offset, 10);
        unstable.last_stable_offset = 9;
        assert_eq!(cleanable(&unstable, &RULES, 0), None);
        assert_eq!(cleanable(&view(&[5], None), &RULES, 0), None, "only an active segment");
    }

    #[test]
    fn a_log_is_due_when_enough_of_it_is_dirty() {
        for (cleaned, ratio, due) in
            [(None, 1.0, true), (Some(10), 0.75, true), (Some(30), 0.25, false)]
        {
            let found = cleanable(&view(&[5, 5, 5, 5, 5], cleaned), &RULES, 0).unwrap();
            assert_eq!((found.dirty_ratio(), is_due(&found, &RULES)), (ratio, due), "{cleaned:?}");
        }
        let exactly = cleanable(&view(&[5, 5, 5], Some(10)), &RULES, 0).unwrap();
        assert!(!is_due(&exactly, &RULES), "more than the ratio, as with Kafka");
        assert_eq!(cleanable(&view(&[5, 5, 5], Some(20)), &RULES, 0), None, "nothing is dirty");
    }

    #[test]
    fn a_cleaned_offset_outside_the_log_is_ignored() {
        for cleaned in [-1, 31, i64::MAX] {
            assert_eq!(first_dirty_offset(&view(&[5, 5, 5], Some(cleaned))), 0, "{cleaned}");
        }
        let mut deleted = view(&[5, 5, 5], Some(5));
        deleted.start_offset = 7;
        assert_eq!(first_dirty_offset(&deleted), 7);
    }

    #[test]
    fn young_records_wait_and_old_ones_do_not() {
        let rules = CompactionRules { min_lag_ms: 1500, ..RULES };
        let found = cleanable(&view(&[5, 5, 5, 5], None), &rules, 2500).unwrap();
        assert_eq!(found.first_uncleanable_offset, 20);
        let rules = CompactionRules { max_lag_ms: 1500, min_dirty_ratio: 1.0, ..RULES };
        let found = cleanable(&view(&[5, 5, 5, 5], Some(10)), &rules, 2500).unwrap();
        assert!(!found.is_overdue && !is_due(&found, &rules));
        let found = cleanable(&view(&[5, 5, 5, 5], Some(10)), &rules, 2501).unwrap();
        assert!(found.is_overdue && is_due(&found, &rules));
        let dirtier = cleanable(&view(&[5, 5, 5, 5], None), &RULES, 0).unwrap();
        assert!(by_urgency(&found, &dirtier).is_lt() && by_urgency(&dirtier, &found).is_gt());
    }

    #[test]
    fn small_segments_are_merged_up_to_the_limits() {
        let segment = |base_offset: i64, size: u64| MergeCandidate {
            base_offset,
            end_offset: base_offset + 10,
            size,
            index_size: 8,
        };
        let segments: Vec<_> = (0..6).map(|number| segment(number * 10, 30)).collect();
        let limits = MergeLimits { segment_bytes: 100, index_bytes: 1000 };
        assert_eq!(merge_counts(&segments, limits), [3, 3]);
        assert_eq!(merge_counts(&segments, MergeLimits { index_bytes: 16, ..limits }), [2, 2, 2]);
        assert_eq!(merge_counts(&segments, MergeLimits { segment_bytes: 1, ..limits }), [1; 6]);
        let far = [segment(0, 1), segment(i64::from(i32::MAX) - 9, 1), segment(1 << 40, 1)];
        assert_eq!(merge_counts(&far, limits), [2, 1]);
        assert_eq!(merge_counts(&[], limits), [0_usize; 0]);
    }
}
