//! The course of a number, such as a partition's end offset, in a few points: close together for
//! the last seconds, and further apart with age.

use crate::age_ms;
use crate::limits::{HISTORY_MS, POINTS_MAX};
use crate::report::Point;

/// Changes within this time share a point.
const RESOLUTION_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
struct Sample {
    at_ms: i64,
    value: i64,
}

/// The last point is when the current value was first seen.
#[derive(Clone, Debug, Default)]
pub struct Series {
    /// The oldest first.
    samples: Vec<Sample>,
    /// The time of the last call of `note`.
    noted_at_ms: i64,
}

impl Series {
    pub fn note(&mut self, at_ms: i64, value: i64) {
        let noted_at_ms = std::mem::replace(&mut self.noted_at_ms, at_ms);
        match self.samples.last().copied() {
            Some(last) if last.value == value => return,
            // Marks the end of a quiet time, so that the change is not spread over all of it.
            Some(last) if age_ms(last.at_ms, noted_at_ms) >= RESOLUTION_MS => {
                self.push(Sample { at_ms: noted_at_ms, value: last.value });
            }
            Some(_) => {
                if let [.., before, last] = self.samples.as_mut_slice()
                    && age_ms(before.at_ms, at_ms) < RESOLUTION_MS
                {
                    *last = Sample { at_ms, value };
                    return;
                }
            }
            None => self.samples.reserve_exact(1),
        }
        self.push(Sample { at_ms, value });
    }

    fn push(&mut self, sample: Sample) {
        let age = |of: &Sample| age_ms(of.at_ms, sample.at_ms);
        while self.samples.get(1).is_some_and(|second| age(second) > HISTORY_MS) {
            self.samples.remove(0);
        }
        if self.samples.len() >= POINTS_MAX {
            // Removes the point that leaves the smallest gap for its age.
            let gap = |three: &[Sample]| match three {
                [older, _, newer] => (age(older) + 1).saturating_mul(1000) / (age(newer) + 1),
                _ => u64::MAX,
            };
            let closest = self.samples.windows(3).map(gap).zip(1..).min();
            self.samples.remove(closest.map_or(0, |(_, index)| index));
        }
        self.samples.push(sample);
    }

    pub fn noted_at_ms(&self) -> i64 {
        self.noted_at_ms
    }

    /// The oldest first.
    pub fn points(&self, now_ms: i64) -> Vec<Point> {
        let point = |of: &Sample| Point { ago_ms: age_ms(of.at_ms, now_ms), value: of.value };
        self.samples.iter().map(point).collect()
    }
}

/// How much a value has grown, and in what time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Growth {
    pub amount: f64,
    pub span_ms: u64,
}

impl Growth {
    /// The growth in the last `window_ms`, or since the first point if that is younger.
    pub fn of(points: &[Point], window_ms: u64) -> Self {
        let (Some(first), Some(last)) = (points.first(), points.last()) else {
            return Self::default();
        };
        let span_ms = window_ms.min(first.ago_ms);
        let between = points.windows(2).find_map(|pair| match pair {
            [older, newer] if newer.ago_ms < span_ms => {
                let gap_ms = older.ago_ms.saturating_sub(newer.ago_ms).max(1);
                let share = older.ago_ms.saturating_sub(span_ms) as f64 / gap_ms as f64;
                Some(older.value as f64 + (newer.value as f64 - older.value as f64) * share)
            }
            _ => None,
        });
        Self { amount: between.map_or(0.0, |then| last.value as f64 - then), span_ms }
    }

    pub fn per_second(self) -> f64 {
        if self.span_ms == 0 { 0.0 } else { self.amount * 1000.0 / self.span_ms as f64 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_steady_growth_keeps_few_points_and_the_rate_of_every_window() {
        let mut series = Series::default();
        let end_ms = 86_400_000;
        (0..=end_ms).step_by(5000).for_each(|at_ms| series.note(at_ms, at_ms / 10));
        let points = series.points(end_ms);
        assert!(points.len() <= POINTS_MAX && points[0].ago_ms >= HISTORY_MS, "{points:?}");
        assert!(points.iter().any(|point| (40_000..=90_000).contains(&point.ago_ms)), "{points:?}");
        for window_ms in [10_000, 60_000, 600_000] {
            assert_eq!(Growth::of(&points, window_ms).per_second().round(), 100.0);
        }
    }

    #[test]
    fn a_burst_is_not_spread_over_the_quiet_time_before_it() {
        let mut series = Series::default();
        (0..=600).step_by(5).for_each(|second| series.note(second * 1000, 0));
        (605..=620).step_by(5).for_each(|second| series.note(second * 1000, 6000));
        let points = series.points(620_000);
        assert_eq!(points.last(), Some(&Point { ago_ms: 15_000, value: 6000 }));
        assert_eq!(Growth::of(&points, 60_000).per_second(), 100.0);
        assert_eq!(Growth::of(&points, 10_000).per_second(), 0.0);
    }

    #[test]
    fn frequent_changes_share_points() {
        let mut series = Series::default();
        (0..3000).for_each(|at_ms| series.note(at_ms, at_ms));
        let points = series.points(2999);
        assert!(points.len() <= 5, "{points:?}");
        assert_eq!(points.last(), Some(&Point { ago_ms: 0, value: 2999 }));
    }
}
