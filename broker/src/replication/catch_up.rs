//! Paces the backlog that a leader sends to a follower, so that producers do not wait behind it.
//! Each [`follower_session`](super::follower_session) has one pace. It does no I/O and reads no
//! clock.
//!
//! A partition is *behind* if the follower's last read ended before the high watermark. Such a
//! replica is not in sync. A *step* lasts from a read of backlog until the follower reports that it
//! has the records. If the step held up new records on the same connection, or flushes on the
//! leader's disk, the backlog pauses in proportion.
//!
//! A partition takes part in a pause only while it is copied much faster than it grows, and can
//! commit without this replica. So pauses neither keep it from catching up nor prolong an outage.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_common::types::TopicId;
use ottla_storage::disk::client_delay::{GAIN_MIN, PAUSE_FACTOR};
use tokio::time::Instant;

pub(crate) type Key = (TopicId, i32);

/// Errors and changes of leaders wait for the end of a pause, too.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// One partition's records in a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentRecords {
    pub fetch_offset: i64,
    pub next_offset: i64,
    pub high_watermark: i64,
    pub read_began: Instant,
}

#[derive(Debug)]
struct Behind {
    /// The first read that ended before the high watermark.
    first: SentRecords,
    can_wait: bool,
}

#[derive(Debug)]
struct Step {
    began: Instant,
    /// The follower has the records when it fetches this partition from another offset.
    key: Key,
    fetch_offset: i64,
}

#[derive(Debug, Default)]
pub(crate) struct CatchUpPace {
    behind: BTreeMap<Key, Behind>,
    /// Partitions that are due, and take their turn after all others.
    waiting: VecDeque<Key>,
    step: Option<Step>,
    /// Since the last step, the connection has carried records that producers may wait for.
    has_sent_new: bool,
    /// What the leader's disks have asked for since the last step.
    disk_pause: Duration,
    /// The part of a step that is the network's latency, and holds up nothing.
    round_trip_min: Option<Duration>,
    paused_until: Option<Instant>,
}

impl SentRecords {
    pub(crate) fn is_backlog(&self) -> bool {
        self.next_offset < self.high_watermark
    }
}

impl CatchUpPace {
    pub(crate) fn note_round_trip(&mut self, took: Duration) {
        self.round_trip_min = Some(self.round_trip_min.map_or(took, |least| least.min(took)));
    }

    /// `disk_pause` is what the leader's disk asks for after this read.
    pub(crate) fn note_sent(&mut self, key: Key, sent: SentRecords, disk_pause: Duration) {
        if !sent.is_backlog() {
            self.has_sent_new |= sent.fetch_offset >= sent.high_watermark;
            self.behind.remove(&key);
            return;
        }
        let behind = self.behind.entry(key).or_insert(Behind { first: sent, can_wait: false });
        let copied = sent.next_offset.saturating_sub(behind.first.fetch_offset);
        let grown = sent.high_watermark.saturating_sub(behind.first.high_watermark);
        behind.can_wait = copied / i64::from(GAIN_MIN) >= grown;
        self.disk_pause += disk_pause;
        let (began, fetch_offset) = (sent.read_began, sent.fetch_offset);
        self.step.get_or_insert(Step { began, key, fetch_offset });
    }

    pub(crate) fn note_position(&mut self, key: Key, fetch_offset: i64, now: Instant) {
        let is_ended = |step: &mut Step| step.key == key && step.fetch_offset != fetch_offset;
        let Some(step) = self.step.take_if(is_ended) else { return };
        let mut pause = std::mem::take(&mut self.disk_pause);
        if std::mem::take(&mut self.has_sent_new) {
            let took = now.saturating_duration_since(step.began);
            let held_up = took.saturating_sub(self.round_trip_min.unwrap_or_default());
            pause = pause.max(held_up.saturating_mul(PAUSE_FACTOR));
        }
        // Partitions that cannot wait make steps during a pause. They must not prolong it for ever.
        self.paused_until.get_or_insert(now + pause.min(PAUSE_MAX));
    }

    /// The partition has left the session.
    pub(crate) fn forget(&mut self, key: Key) {
        self.behind.remove(&key);
        self.step.take_if(|step| step.key == key);
    }

    /// The partition's next read does not wait. Returns whether it was waiting: then the caller has
    /// it back from [`Self::defer`].
    pub(crate) fn hurry(&mut self, key: Key) -> bool {
        let behind = self.behind.get_mut(&key);
        behind.is_some_and(|behind| std::mem::take(&mut behind.can_wait))
            && (self.waiting.iter().position(|waiting| *waiting == key))
                .is_some_and(|at| self.waiting.remove(at).is_some())
    }

    /// Outside of a pause, each fetch has a turn for a waiting partition, as if one had just ended.
    pub(crate) fn note_fetch(&mut self, now: Instant) {
        if !self.waiting.is_empty() {
            self.paused_until.get_or_insert(now);
        }
    }

    /// Takes a partition that is due, if it can wait. [`Self::next`] returns it later.
    pub(crate) fn defer(&mut self, key: Key) -> bool {
        let can_wait = self.behind.get(&key).is_some_and(|behind| behind.can_wait);
        if can_wait {
            self.waiting.push_back(key);
        }
        can_wait
    }

    /// If a pause has ended, returns the partition that has waited longest. It goes first, since
    /// partitions that cannot wait may fill every response.
    pub(crate) fn resume_if_due(&mut self, now: Instant) -> Option<Key> {
        self.paused_until.take_if(|until| *until <= now)?;
        self.next()
    }

    pub(crate) fn next(&mut self) -> Option<Key> {
        if self.paused_until.is_some() { None } else { self.waiting.pop_front() }
    }

    /// The end of a pause for which partitions wait.
    pub(crate) fn resumes_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| !self.waiting.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Uuid;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const OLD: Key = (Uuid([1; 16]), 0);
    const NEW: Key = (Uuid([1; 16]), 1);

    struct Leader {
        pace: CatchUpPace,
        now: Instant,
        fetch_offset: i64,
        high_watermark: i64,
    }

    impl Leader {
        fn new() -> Self {
            let (pace, now) = (CatchUpPace::default(), Instant::now());
            Self { pace, now, fetch_offset: 0, high_watermark: 1_000_000 }
        }

        fn send_new(&mut self) {
            let read_began = self.now;
            let sent =
                SentRecords { fetch_offset: 7, next_offset: 8, high_watermark: 7, read_began };
            self.pace.note_sent(NEW, sent, Duration::ZERO);
        }

        /// Sends 100 records of backlog, which takes 10 ms. Returns the pause, and waits for it.
        fn step(&mut self, disk_pause: Duration) -> Duration {
            let Self { fetch_offset, high_watermark, now: read_began, .. } = *self;
            let next_offset = fetch_offset + 100;
            let sent = SentRecords { fetch_offset, next_offset, high_watermark, read_began };
            self.pace.note_sent(OLD, sent, disk_pause);
            // The report of a flush does not end the step.
            self.pace.note_position(OLD, fetch_offset, self.now + MS);
            (self.fetch_offset, self.now) = (next_offset, self.now + 10 * MS);
            self.pace.note_position(OLD, next_offset, self.now);
            assert_eq!(self.pace.resume_if_due(self.now), None);
            if !self.pace.defer(OLD) || self.pace.next().is_some() {
                return Duration::ZERO;
            }
            let paused_at = std::mem::replace(&mut self.now, self.pace.resumes_at().unwrap());
            assert!(!self.pace.defer(NEW));
            assert_eq!(self.pace.resume_if_due(self.now), Some(OLD));
            self.now - paused_at
        }
    }

    #[test]
    fn a_backlog_pauses_only_after_it_has_held_up_new_records_or_flushes() {
        let mut leader = Leader::new();
        assert_eq!(leader.step(Duration::ZERO), Duration::ZERO);
        leader.send_new();
        assert_eq!(leader.step(Duration::ZERO), 10 * MS * PAUSE_FACTOR);
        assert_eq!(leader.step(7 * MS), 7 * MS);
        assert_eq!(leader.step(Duration::from_secs(60)), PAUSE_MAX);
        assert_eq!(leader.step(Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn a_step_during_a_pause_neither_shortens_nor_prolongs_it() {
        for disk_pause in [MS, 200 * MS] {
            let mut leader = Leader::new();
            let until = leader.now + 100 * MS;
            leader.pace.paused_until = Some(until);
            leader.step(disk_pause);
            assert_eq!(leader.now, until);
        }
    }

    #[test]
    fn the_latency_of_the_network_is_no_reason_to_pause() {
        let mut leader = Leader::new();
        leader.pace.note_round_trip(9 * MS);
        leader.pace.note_round_trip(40 * MS);
        leader.send_new();
        assert_eq!(leader.step(Duration::ZERO), MS * PAUSE_FACTOR);
    }

    #[test]
    fn a_replica_gains_on_producers_that_are_half_as_fast_as_it_can_be() {
        let mut leader = Leader::new();
        let began = leader.now;
        for _ in 0..1000 {
            leader.send_new();
            leader.step(Duration::ZERO);
            let elapsed_ms = i64::try_from((leader.now - began).as_millis()).unwrap();
            leader.high_watermark = 1_000_000 + 5 * elapsed_ms;
        }
        let lag = leader.high_watermark - leader.fetch_offset;
        assert!(lag < 1_000_000 - 49_000, "{lag}");
    }

    #[test]
    fn a_partition_waits_no_more_once_it_is_hurried_or_it_has_left() {
        let hurry: fn(&mut CatchUpPace, Key) = |pace, key| assert!(!pace.hurry(key));
        for end in [hurry, CatchUpPace::forget] {
            let mut leader = Leader::new();
            assert_eq!(leader.step(MS), MS);
            end(&mut leader.pace, OLD);
            assert!(!leader.pace.defer(OLD));
        }
    }
}
