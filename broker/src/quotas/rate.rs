//! The usage of one client: a rate over a sliding window, like Kafka's `Rate`, and a token bucket,
//! like its `TokenBucket`. Pure: times are parameters, in milliseconds.

use std::collections::VecDeque;

/// The sampling windows over which usage is averaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Windows {
    /// The number of windows, including the current one.
    pub count: u32,
    pub size_ms: u64,
}

impl Windows {
    fn span_ms(self) -> u64 {
        self.size_ms.saturating_mul(u64::from(self.count))
    }

    fn span_s(self) -> f64 {
        self.span_ms() as f64 / 1000.0
    }

    /// The usage that fits into all windows but the current one, which may just have begun. More
    /// than that at once always exceeds the quota.
    pub(crate) fn capacity(self, per_second: f64) -> f64 {
        per_second * f64::from(self.count.saturating_sub(1)) * (self.size_ms as f64 / 1000.0)
    }
}

#[derive(Clone, Copy, Debug)]
struct Window {
    began_ms: u64,
    sum: f64,
}

/// Usage in windows, each of which begins with the first usage in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SampledRate {
    /// Oldest first.
    windows: VecDeque<Window>,
}

impl SampledRate {
    /// Records usage. A negative value reverts earlier usage.
    pub(crate) fn record(&mut self, windows: Windows, value: f64, now_ms: u64) {
        self.forget(windows, now_ms);
        match self.windows.back_mut() {
            Some(last) if now_ms.saturating_sub(last.began_ms) < windows.size_ms => {
                last.sum += value;
            }
            _ => self.windows.push_back(Window { began_ms: now_ms, sum: value }),
        }
        while self.windows.len() > usize::try_from(windows.count).unwrap_or(usize::MAX) {
            self.windows.pop_front();
        }
    }

    /// The milliseconds until the rate falls to `per_second` if nothing more is used; 0 if it is
    /// not above that now. If O is the rate over the time W, this is the X for which O × W / (W +
    /// X) is the quota.
    pub(crate) fn throttle_ms(&mut self, windows: Windows, per_second: f64, now_ms: u64) -> u64 {
        self.forget(windows, now_ms);
        let elapsed_ms = self.elapsed_ms(windows, now_ms);
        if elapsed_ms == 0 {
            // A single window that has just begun: Kafka divides by zero here.
            return 0;
        }
        let used: f64 = self.windows.iter().map(|window| window.sum).sum();
        let rate = used / (elapsed_ms as f64 / 1000.0);
        if rate <= per_second {
            return 0;
        }
        whole((rate - per_second) / per_second * elapsed_ms as f64)
    }

    /// Whether nothing was used in any of the windows.
    pub(crate) fn is_at_rest(&mut self, windows: Windows, now_ms: u64) -> bool {
        self.forget(windows, now_ms);
        self.windows.iter().all(|window| window.sum <= 0.0)
    }

    /// The time to average over. Missing windows count as windows without usage; otherwise the
    /// first usage after a pause would give an infinite rate.
    fn elapsed_ms(&self, windows: Windows, now_ms: u64) -> u64 {
        let began_ms = self.windows.front().map_or(now_ms, |oldest| oldest.began_ms);
        let elapsed_ms = now_ms.saturating_sub(began_ms);
        let full = elapsed_ms / windows.size_ms.max(1);
        let missing = u64::from(windows.count.saturating_sub(1)).saturating_sub(full);
        elapsed_ms.saturating_add(missing.saturating_mul(windows.size_ms))
    }

    fn forget(&mut self, windows: Windows, now_ms: u64) {
        let is_old = |window: &Window| now_ms.saturating_sub(window.began_ms) >= windows.span_ms();
        while self.windows.front().is_some_and(is_old) {
            self.windows.pop_front();
        }
    }
}

/// A bucket that fills at a constant rate and holds what accumulates in all windows together
/// (KIP-599). A request may take more tokens than there are; then the next ones wait until the debt
/// is paid.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TokenBucket {
    tokens: f64,
    /// `None` if the bucket was never used: then it is full.
    filled_at_ms: Option<u64>,
}

impl TokenBucket {
    fn fill(&mut self, windows: Windows, per_second: f64, now_ms: u64) -> f64 {
        let burst = per_second * windows.span_s();
        let tokens = match self.filled_at_ms {
            Some(at_ms) => {
                self.tokens + per_second * (now_ms.saturating_sub(at_ms) as f64 / 1000.0)
            }
            None => burst,
        };
        self.tokens = tokens.min(burst);
        self.filled_at_ms = Some(now_ms);
        burst
    }

    /// Takes tokens, even if that leaves a debt.
    pub(crate) fn take(&mut self, windows: Windows, per_second: f64, count: f64, now_ms: u64) {
        let burst = self.fill(windows, per_second, now_ms);
        self.tokens = (self.tokens - count).min(burst);
    }

    /// The milliseconds until the debt is paid; 0 if there is none.
    pub(crate) fn throttle_ms(&mut self, windows: Windows, per_second: f64, now_ms: u64) -> u64 {
        self.fill(windows, per_second, now_ms);
        if self.tokens >= 0.0 { 0 } else { whole(-self.tokens / per_second * 1000.0) }
    }
}

/// Rounds to whole milliseconds.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn whole(ms: f64) -> u64 {
    // The conversion saturates.
    ms.round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOWS: Windows = Windows { count: 11, size_ms: 1000 };

    #[test]
    fn usage_that_fits_into_the_windows_is_not_throttled() {
        let mut rate = SampledRate::default();
        assert_eq!(WINDOWS.capacity(100.0), 1000.0);
        rate.record(WINDOWS, 1000.0, 50);
        assert_eq!(rate.throttle_ms(WINDOWS, 100.0, 50), 0);
        rate.record(WINDOWS, 500.0, 50);
        // 1500 in 10 s are 150 a second; after 5 s more they are 100.
        assert_eq!(rate.throttle_ms(WINDOWS, 100.0, 50), 5000);
        assert_eq!(rate.throttle_ms(WINDOWS, 100.0, 2050), 5000, "elapsed, but windows were due");
        rate.record(WINDOWS, -500.0, 50);
        assert_eq!(rate.throttle_ms(WINDOWS, 100.0, 50), 0);
    }

    #[test]
    fn usage_older_than_all_windows_is_forgotten() {
        let mut rate = SampledRate::default();
        rate.record(WINDOWS, 1_000_000.0, 0);
        assert!(rate.throttle_ms(WINDOWS, 1.0, 10_999) > 0);
        assert_eq!(rate.throttle_ms(WINDOWS, 1.0, 11_000), 0);
    }

    #[test]
    fn a_single_window_that_has_just_begun_is_not_throttled() {
        let windows = Windows { count: 1, size_ms: 1000 };
        let mut rate = SampledRate::default();
        rate.record(windows, 5.0, 7);
        assert_eq!(rate.throttle_ms(windows, 1.0, 7), 0);
        assert_eq!(rate.throttle_ms(windows, 1.0, 507), 4500);
    }

    #[test]
    fn a_token_bucket_allows_one_debt() {
        let mut bucket = TokenBucket::default();
        let windows = Windows { count: 5, size_ms: 1000 };
        assert_eq!(bucket.throttle_ms(windows, 2.0, 0), 0);
        bucket.take(windows, 2.0, 16.0, 0);
        assert_eq!(bucket.throttle_ms(windows, 2.0, 0), 3000, "10 there were, 6 are owed");
        assert_eq!(bucket.throttle_ms(windows, 2.0, 2000), 1000);
        assert_eq!(bucket.throttle_ms(windows, 2.0, 3000), 0);
        bucket.take(windows, 2.0, 1.0, 3_600_000);
        bucket.take(windows, 2.0, 10.0, 3_600_000);
        assert_eq!(bucket.throttle_ms(windows, 2.0, 3_600_000), 500, "no more than 10 are kept");
    }

    proptest! {
        /// A client that waits for the throttle time uses hardly more than its quota, except for
        /// usage that is forgotten while it waits. A client that uses the windows' capacity twice
        /// at once waits until exactly that is forgotten, and reaches 21/11 of its quota. Kafka
        /// behaves the same.
        #[test]
        fn a_client_that_obeys_throttling_stays_near_its_quota(
            sizes in prop::collection::vec(1_u32..20_000, 50..150),
            quota in 100_u32..50_000,
        ) {
            let mut rate = SampledRate::default();
            let (mut now_ms, mut used) = (0_u64, 0.0);
            let quota = f64::from(quota);
            for size in sizes {
                let size = f64::from(size);
                rate.record(WINDOWS, size, now_ms);
                used += size;
                now_ms += rate.throttle_ms(WINDOWS, quota, now_ms) + 1;
                let come = quota * (now_ms as f64 / 1000.0) * 21.0 / 11.0;
                let allowed = come + WINDOWS.capacity(quota) + 20_000.0;
                prop_assert!(used <= allowed, "{used} used, {allowed} allowed");
            }
        }

        #[test]
        fn a_client_that_obeys_throttling_stays_within_its_tokens(
            counts in prop::collection::vec(1_u32..50, 1..100),
            per_second in 1_u32..20,
        ) {
            let mut bucket = TokenBucket::default();
            let per_second = f64::from(per_second);
            let (mut now_ms, mut used) = (0_u64, 0.0);
            for count in counts {
                prop_assert_eq!(bucket.throttle_ms(WINDOWS, per_second, now_ms), 0);
                bucket.take(WINDOWS, per_second, f64::from(count), now_ms);
                used += f64::from(count);
                // Rounding may lose half a millisecond each time.
                now_ms += bucket.throttle_ms(WINDOWS, per_second, now_ms) + 1;
                let come = per_second * (now_ms as f64 / 1000.0 + 11.0);
                prop_assert!(used <= come + 1e-6, "{used} used, {come} came");
            }
        }
    }
}
