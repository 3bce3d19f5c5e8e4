//! Limits the bandwidth of partition reassignments (KIP-73): one rate for what this broker sends as
//! a leader, and one for what it fetches as a follower.
//!
//! Kafka's throttles apply to the replicas in a topic's `leader.replication.throttled.replicas` or
//! `follower.replication.throttled.replicas`. The moves that the controller has planned have a rate
//! of their own, and need no configs. It limits only how fast a copy gains on its leader, so that a
//! partition that grows faster than the rate moves too.
//!
//! Replicas in sync are never throttled, since that would delay producers. Bytes are charged after
//! they were sent, so there is progress at any rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::types::BrokerId;
use ottla_metadata::image::Overrides;
use ottla_storage::cleaner::pace::Allowance;
use parking_lot::Mutex;

use super::log_dir_moves::RateSource;

/// The topic config that lists the replicas to throttle on their leaders.
pub(crate) const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";

/// The topic config that lists the replicas to throttle on the followers.
pub(crate) const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The longest wait before the rate is read again.
const WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Throttle {
    rate: RateSource,
    clock: Clock,
    /// The rate for which the allowance was created, and the allowance.
    allowance: Mutex<(u64, Allowance)>,
}

impl Throttle {
    /// Limits to `rate` bytes per second, which may change at any time.
    pub(crate) fn new(rate: RateSource, clock: Clock) -> Self {
        Self { rate, clock, allowance: Mutex::new((u64::MAX, Allowance::new(u64::MAX))) }
    }

    /// Charges this many bytes. Returns how long to wait before sending more; zero means no wait.
    pub(crate) fn count(&self, bytes: u64) -> Duration {
        let (mut allowance, rate) = (self.allowance.lock(), (self.rate)());
        if allowance.0 != rate {
            // Drops the debt from the old rate, which may have been far lower.
            *allowance = (rate, Allowance::new(rate));
        }
        let wait_micros = allowance.1.spend(bytes, self.clock.monotonic_micros());
        Duration::from_micros(wait_micros).min(WAIT_MAX)
    }
}

/// The progress of a planned move, as its leader or its new replica sees it.
#[derive(Clone, Copy, Debug, Default)]
struct MoveProgress {
    to: BrokerId,
    /// Whether the last records were charged for, and more are to come.
    is_gaining: bool,
    /// On the leader: the bytes appended since the move began, less those sent for free.
    credit: u64,
}

/// Records that a leader has sent, or a follower has received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopiedRecords {
    pub bytes: u64,
    pub has_more: bool,
}

#[derive(Debug, Default)]
struct ThrottledState {
    is_listed: bool,
    planned: Option<MoveProgress>,
}

/// Which throttles apply to a replica in one role.
#[derive(Debug, Default)]
pub(crate) struct Throttled {
    /// Spares the usual replica the lock.
    is_any: AtomicBool,
    state: Mutex<ThrottledState>,
}

impl Throttled {
    pub(crate) fn set(&self, is_listed: bool, moved_to: Option<BrokerId>) {
        let mut state = self.state.lock();
        let same = state.planned.filter(|progress| Some(progress.to) == moved_to);
        let new =
            moved_to.map(|to| MoveProgress { to, is_gaining: true, ..MoveProgress::default() });
        *state = ThrottledState { is_listed, planned: same.or(new) };
        self.is_any.store(is_listed || moved_to.is_some(), Ordering::Relaxed);
    }

    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Relaxed)
    }

    pub(crate) fn note_append(&self, bytes: u64) {
        if self.is_any()
            && let Some(moved) = &mut self.state.lock().planned
        {
            moved.credit += bytes;
        }
    }

    /// Whether a planned move has a backlog to copy.
    pub(crate) fn has_backlog(&self) -> bool {
        self.is_any() && self.state.lock().planned.is_some_and(|progress| progress.is_gaining)
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaThrottles {
    pub as_leader: Throttled,
    pub as_follower: Throttled,
}

impl ReplicaThrottles {
    /// `moved_to` is the new broker of a planned move of the partition.
    pub(crate) fn configure(
        &self,
        topic_configs: &Overrides,
        partition: i32,
        own_id: BrokerId,
        moved_to: Option<BrokerId>,
    ) {
        let is_listed = |key| names(topic_configs.get(key), partition, own_id);
        self.as_leader.set(is_listed(LEADER_REPLICAS), moved_to);
        self.as_follower.set(is_listed(FOLLOWER_REPLICAS), moved_to.filter(|to| *to == own_id));
    }
}

/// A broker's throttles in one direction.
pub(crate) struct Bandwidth {
    listed: Throttle,
    planned: Throttle,
}

impl Bandwidth {
    /// How long the next records for `follower` have to wait.
    pub(crate) fn wait(&self, replica: &Throttled, follower: BrokerId) -> Duration {
        let state = replica.state.lock();
        let planned = state.planned.filter(|moved| moved.to == follower && moved.is_gaining);
        let listed = state.is_listed.then(|| self.listed.count(0));
        listed.max(planned.map(|_| self.planned.count(0))).unwrap_or_default()
    }

    /// Returns what a planned move was charged, which its follower cannot work out.
    pub(crate) fn charge_sent(
        &self,
        replica: &Throttled,
        follower: BrokerId,
        sent: CopiedRecords,
    ) -> Option<CopiedRecords> {
        let mut state = replica.state.lock();
        if state.is_listed {
            self.listed.count(sent.bytes);
        }
        let moved = state.planned.as_mut().filter(|moved| moved.to == follower)?;
        let free = moved.credit.min(sent.bytes);
        moved.credit -= free;
        let gain = sent.bytes - free;
        moved.is_gaining = gain > 0 && sent.has_more;
        self.planned.count(gain);
        Some(CopiedRecords { bytes: gain, ..sent })
    }

    /// `gain` is what the leader has charged.
    pub(crate) fn charge_received(
        &self,
        replica: &Throttled,
        received: CopiedRecords,
        gain: Option<CopiedRecords>,
    ) {
        let mut state = replica.state.lock();
        // A replica that has reached the high watermark counts as in sync.
        if state.is_listed && received.has_more {
            self.listed.count(received.bytes);
        }
        if let Some(moved) = state.planned.as_mut().filter(|_| received.bytes > 0) {
            moved.is_gaining = gain.is_some_and(|gain| gain.bytes > 0 && gain.has_more);
            self.planned.count(gain.map_or(0, |gain| gain.bytes.min(received.bytes)));
        }
    }
}

pub struct Throttles {
    pub(crate) leader: Bandwidth,
    pub(crate) follower: Bandwidth,
}

impl Throttles {
    pub fn new(leader: RateSource, follower: RateSource, planned: &RateSource) -> Arc<Self> {
        let bandwidth = |listed| Bandwidth {
            listed: Throttle::new(listed, Clock::system()),
            planned: Throttle::new(planned.clone(), Clock::system()),
        };
        Arc::new(Self { leader: bandwidth(leader), follower: bandwidth(follower) })
    }

    /// No limits.
    pub fn none() -> Arc<Self> {
        let unlimited: RateSource = Arc::new(|| u64::MAX);
        Self::new(unlimited.clone(), unlimited.clone(), &unlimited)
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
    use std::sync::atomic::AtomicU64;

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
        assert!(throttle.count(0).is_zero());
        assert_eq!(throttle.count(500), Duration::from_millis(500));
        assert!(!throttle.count(0).is_zero());
        time.advance(500);
        assert!(throttle.count(0).is_zero());
        assert_eq!(throttle.count(1 << 40), WAIT_MAX, "the rate may change meanwhile");
        rate.store(u64::MAX, Ordering::Relaxed);
        assert!(throttle.count(0).is_zero());
    }

    #[test]
    fn a_planned_move_pays_for_its_backlog_and_not_for_new_records() {
        let clock = Clock::manual(Arc::new(ManualTime::new(1_000, 0)));
        let throttle = || Throttle::new(Arc::new(|| 1_000), clock.clone());
        let bandwidth = Bandwidth { listed: throttle(), planned: throttle() };
        let (replica, new, other) = (Throttled::default(), BrokerId(4), BrokerId(2));
        replica.set(false, Some(new));
        let wait_ms = |follower, has_more| {
            bandwidth.charge_sent(&replica, follower, CopiedRecords { bytes: 100, has_more });
            bandwidth.wait(&replica, follower).as_millis()
        };
        assert_eq!(wait_ms(new, true), 100);
        assert_eq!(wait_ms(other, true), 0, "a restarted follower is not part of the move");
        replica.note_append(150);
        assert_eq!([wait_ms(new, true), wait_ms(new, true)], [0, 150]);
        assert_eq!(wait_ms(new, false), 0, "it is about to join the ISR");
        replica.set(false, Some(other));
        assert_eq!(bandwidth.wait(&replica, other).as_millis(), 250, "the next move waits");
    }

    #[test]
    fn lists_name_replicas() {
        let list = |text: &str| names(Some(&text.to_owned()), 7, BrokerId(2));
        assert!(list("*") && list("7:2") && list("1:2, 7:2"));
        assert!(!list("") && !list("7:1") && !list("2:7,17:2"));
        assert!(!names(None, 7, BrokerId(2)));
    }
}
