//! Limits the bandwidth of partition reassignments (KIP-73): one rate for what this broker sends as
//! a leader, and one for what it fetches as a follower.
//!
//! Only replicas listed in the topic's `leader.replication.throttled.replicas` or
//! `follower.replication.throttled.replicas` are throttled, and only while they are not in sync:
//! throttling a member of the ISR would delay producers. Bytes are charged after they were sent, so
//! there is progress at any rate.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::types::BrokerId;
use ottla_storage::cleaner::pace::Allowance;
use parking_lot::Mutex;

use super::log_dir_moves::RateSource;

/// The topic config that lists the replicas to throttle on their leaders.
pub(crate) const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";

/// The topic config that lists the replicas to throttle on the followers.
pub(crate) const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The longest wait before the rate is read again.
const WAIT_MAX: Duration = Duration::from_secs(1);

pub struct Throttle {
    rate: RateSource,
    clock: Clock,
    /// The rate for which the allowance was created, and the allowance.
    allowance: Mutex<(u64, Allowance)>,
}

impl Throttle {
    /// Limits to `rate` bytes per second, which may change at any time.
    pub fn new(rate: RateSource, clock: Clock) -> Self {
        Self { rate, clock, allowance: Mutex::new((u64::MAX, Allowance::new(u64::MAX))) }
    }

    /// Charges this many bytes. Returns how long to wait before sending more; zero means no wait.
    pub fn count(&self, bytes: u64) -> Duration {
        let (mut allowance, rate) = (self.allowance.lock(), (self.rate)());
        if allowance.0 != rate {
            // Drops the debt from the old rate, which may have been far lower.
            *allowance = (rate, Allowance::new(rate));
        }
        let wait_micros = allowance.1.spend(bytes, self.clock.monotonic_micros());
        Duration::from_micros(wait_micros).min(WAIT_MAX)
    }

    /// Whether earlier bytes are not paid for yet, so that nothing should be sent now.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.count(0) > Duration::ZERO
    }
}

pub struct Throttles {
    pub leader: Throttle,
    pub follower: Throttle,
}

impl Throttles {
    pub fn new(leader: RateSource, follower: RateSource) -> Arc<Self> {
        let clock = Clock::system();
        let follower = Throttle::new(follower, clock.clone());
        Arc::new(Self { leader: Throttle::new(leader, clock), follower })
    }

    /// No limits.
    pub fn none() -> Arc<Self> {
        Self::new(Arc::new(|| u64::MAX), Arc::new(|| u64::MAX))
    }
}

/// Whether a list of replicas (`partition:broker,…` or `*`) contains this one.
pub(crate) fn names(list: Option<&String>, partition: i32, broker_id: BrokerId) -> bool {
    let Some(list) = list.map(|list| list.trim()).filter(|list| !list.is_empty()) else {
        return false;
    };
    let own = format!("{partition}:{broker_id}");
    list == "*" || list.split(',').any(|replica| replica.trim() == own)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use ottla_common::clock::ManualTime;

    use super::*;

    #[test]
    fn what_was_sent_is_paid_for_and_another_rate_counts_at_once() {
        let rate = Arc::new(AtomicU64::new(1_000));
        let now = Arc::clone(&rate);
        let time = Arc::new(ManualTime::new(1_000, 0));
        let clock = Clock::manual(Arc::clone(&time));
        let source: RateSource = Arc::new(move || now.load(Ordering::Relaxed));
        let throttle = Throttle::new(source, clock);
        assert!(!throttle.is_exceeded());
        assert_eq!(throttle.count(500), Duration::from_millis(500));
        assert!(throttle.is_exceeded());
        time.advance(500);
        assert!(!throttle.is_exceeded());
        assert_eq!(throttle.count(1 << 40), WAIT_MAX, "the rate may change meanwhile");
        rate.store(u64::MAX, Ordering::Relaxed);
        assert!(!throttle.is_exceeded());
    }

    #[test]
    fn lists_name_replicas() {
        let list = |text: &str| names(Some(&text.to_owned()), 7, BrokerId(2));
        assert!(list("*") && list("7:2") && list("1:2, 7:2"));
        assert!(!list("") && !list("7:1") && !list("2:7,17:2"));
        assert!(!names(None, 7, BrokerId(2)));
    }
}
