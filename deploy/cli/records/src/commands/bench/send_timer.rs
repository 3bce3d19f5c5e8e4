//! Says from when the latency of a request counts, in a load with a rate.
//!
//! It counts from when the request was due, so that a cluster that holds the sender back is charged
//! for that. But the runtime's timers fire up to 2 ms late, which is more than a broker needs.

use std::time::{Duration, Instant};

/// A sender that wakes later than this is charged to the cluster, which may have taken its core.
const LATENESS_MAX: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct SendTimer {
    /// The end of the last wait for the timer. Several requests may have become due during it.
    woke_at: Option<Instant>,
}

impl SendTimer {
    /// For a request that is sent `now`, by a sender that was free to send it from `ready_at` on.
    pub(super) fn start_of(&mut self, due: Instant, ready_at: Instant, now: Instant) -> Instant {
        if ready_at <= due {
            self.woke_at = Some(now);
        }
        self.woke_at.map_or(due, |woke_at| woke_at.clamp(due, due + LATENESS_MAX))
    }
}

/// A timer would round a time that has just passed up to the next millisecond.
pub(super) async fn sleep_until(due: Instant) {
    if Instant::now() < due {
        tokio::time::sleep_until(due.into()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_timers_lateness_is_left_out() {
        let (zero, mut timer) = (Instant::now(), SendTimer::default());
        let at = |micros| zero + Duration::from_micros(micros);
        let mut start_us = |due, ready_at, now| {
            (timer.start_of(at(due), at(ready_at), at(now)) - zero).as_micros()
        };
        assert_eq!(start_us(1000, 0, 2500), 2500, "the timer was late");
        assert_eq!(start_us(2000, 2600, 2600), 2500, "due during the same wait");
        assert_eq!(start_us(3000, 4000, 4000), 3000, "held back by the cluster");
        assert_eq!(start_us(5000, 4000, 50_000), 7000, "later than a timer is");
    }
}
