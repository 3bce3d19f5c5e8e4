//! Histograms of durations for hot paths: an observation costs two atomic additions.

use std::sync::atomic::{AtomicU64, Ordering};

/// The upper bounds of a [`Histogram`]'s buckets, in microseconds. One more bucket holds everything
/// above.
pub(crate) const BOUNDS_MICROS: [u64; 19] = [
    10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000,
    500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000,
];

/// Counts durations in buckets.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_micros: AtomicU64,
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// The number of durations per bucket, not cumulative: bucket `i` holds those above bound `i -
    /// 1` and up to bound `i` of [`BOUNDS_MICROS`]; the last holds the rest.
    pub counts: [u64; BOUNDS_MICROS.len() + 1],
    /// The sum of all durations, in microseconds.
    pub sum_micros: u64,
}

impl Histogram {
    pub fn observe_micros(&self, micros: u64) {
        let bucket = BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        if let Some(count) = self.counts.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_micros.fetch_add(micros, Ordering::Relaxed);
    }

    pub fn get(&self) -> Durations {
        let mut durations = Durations::default();
        for (count, counted) in durations.counts.iter_mut().zip(&self.counts) {
            *count = counted.load(Ordering::Relaxed);
        }
        durations.sum_micros = self.sum_micros.load(Ordering::Relaxed);
        durations
    }
}

impl Durations {
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The quantile `share` (0 to 1) in microseconds, rounded up to the bound of its bucket. The
    /// last bucket has no bound: the highest one is returned.
    pub fn quantile_micros(&self, share: f64) -> u64 {
        let count = self.count();
        let rank = count as f64 * share;
        let mut seen = 0;
        for (count, bound) in self.counts.iter().zip(BOUNDS_MICROS) {
            seen += count;
            if seen > 0 && seen as f64 >= rank {
                return bound;
            }
        }
        if count == 0 { 0 } else { BOUNDS_MICROS.iter().copied().max().unwrap_or_default() }
    }
}

impl std::iter::Sum for Durations {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |mut sum, one| {
            for (count, more) in sum.counts.iter_mut().zip(one.counts) {
                *count += more;
            }
            sum.sum_micros += one.sum_micros;
            sum
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_fall_into_buckets_and_quantiles_are_bounds() {
        let histogram = Histogram::default();
        assert_eq!(histogram.get().quantile_micros(0.5), 0);
        for micros in [0, 10, 11, 20, 21, 900, 99_000_000] {
            histogram.observe_micros(micros);
        }
        let durations = histogram.get();
        assert_eq!(durations.counts[..4], [2, 2, 1, 0]);
        assert_eq!((durations.count(), durations.counts[19]), (7, 1));
        assert_eq!(durations.sum_micros, 99_000_962);
        assert_eq!(durations.quantile_micros(0.0), 10);
        assert_eq!(durations.quantile_micros(0.5), 20);
        assert_eq!(durations.quantile_micros(0.8), 1_000);
        assert_eq!(durations.quantile_micros(1.0), 10_000_000);
        let twice: Durations = [durations, durations].into_iter().sum();
        assert_eq!((twice.count(), twice.sum_micros), (14, 2 * durations.sum_micros));
        assert_eq!(twice.quantile_micros(0.5), 20);
    }
}
