//! Decides whether a member is *stalled*: a majority has committed entries that this member does
//! not get applied, because its disk hangs or it cannot keep up. It then serves an old tree and
//! answers no write, although it still answers pings.
//!
//! A client needs a write to move its session. So a member counts as stalled only if it is much
//! slower than the ensemble: when all members are slow, moving would cost clients their sessions.

use std::collections::VecDeque;

use crate::limits::{STALL_AFTER_MS, STALL_COMMITS, STALL_ENDS_MS};

/// A longer gap between two observations means that the process did not run. That says nothing
/// about its disk.
const STEP_MAX_MS: u64 = 200;

/// How long the slowest commit is remembered, unless a quick one follows.
const COMMIT_MEMORY_MS: u64 = 30_000;

/// A commit within this time shows that the disks of a majority are fast again.
const QUICK_COMMIT_MS: u64 = 100;

/// The most indexes whose age is tracked: 20 s of ticks. Later ones are noted once there is room.
const MARKS_MAX: usize = 1_024;

/// How far the log has come on this member and in the ensemble.
#[derive(Clone, Copy, Debug)]
pub(super) struct Positions {
    pub last_index: u64,
    /// The highest commit index that a leader has announced.
    pub ensemble_commit_index: u64,
    pub applied_index: u64,
    pub is_leader: bool,
}

/// Indexes that wait for something, each with the time when it began to.
#[derive(Debug, Default)]
struct Marks(VecDeque<(u64, u64)>);

impl Marks {
    /// The indexes after `done` and up to `end` wait. Returns how long the oldest one has waited.
    fn advance(&mut self, done: u64, end: u64, now_ms: u64) -> u64 {
        // Beyond `end`, the log was truncated.
        self.0.retain(|(index, _)| (done + 1..=end).contains(index));
        if end > self.0.back().map_or(done, |(index, _)| *index) && self.0.len() < MARKS_MAX {
            self.0.push_back((end, now_ms));
        }
        self.0.front().map_or(0, |(_, since_ms)| now_ms - since_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct StallDetector {
    observed_ms: u64,
    /// The time during which this process ran. All other times are on this clock.
    running_ms: u64,
    uncommitted: Marks,
    unapplied: Marks,
    commit_index: u64,
    /// How long the oldest uncommitted entry had waited at the last observation.
    commit_ms: u64,
    slowest_commit_ms: u64,
    slowest_commit_at_ms: u64,
    is_stalled: bool,
}

impl StallDetector {
    /// Must be called every tick. Returns whether the member is stalled.
    pub(super) fn observe(&mut self, positions: Positions, now_ms: u64) -> bool {
        let step_ms = now_ms.saturating_sub(self.observed_ms).min(STEP_MAX_MS);
        self.running_ms += step_ms;
        self.observed_ms = now_ms;
        let (now_ms, committed) = (self.running_ms, positions.ensemble_commit_index);
        let commit_ms = self.uncommitted.advance(committed, positions.last_index, now_ms);
        // This member cannot tell how long the commit of an entry took that it has not received.
        let is_quick = (self.commit_index + 1..=positions.last_index).contains(&committed)
            && self.commit_ms + step_ms <= QUICK_COMMIT_MS;
        (self.commit_index, self.commit_ms) = (committed, commit_ms);
        if is_quick
            || commit_ms >= self.slowest_commit_ms
            || now_ms > self.slowest_commit_at_ms + COMMIT_MEMORY_MS
        {
            (self.slowest_commit_ms, self.slowest_commit_at_ms) = (commit_ms, now_ms);
        }
        let lag_ms = self.unapplied.advance(positions.applied_index, committed, now_ms);
        let lag_max_ms = match self.is_stalled {
            true => STALL_ENDS_MS + STALL_COMMITS / 2 * self.slowest_commit_ms,
            false => STALL_AFTER_MS + STALL_COMMITS * self.slowest_commit_ms,
        };
        // A leader with a bad disk hands over first. So one member always takes clients.
        self.is_stalled = !positions.is_leader && lag_ms > lag_max_ms;
        self.is_stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One entry arrives every 20 ms, and is committed and applied this much later.
    fn follower(now_ms: u64, commit_ms: u64, apply_ms: u64) -> Positions {
        Positions {
            last_index: now_ms / 20,
            ensemble_commit_index: now_ms.saturating_sub(commit_ms) / 20,
            applied_index: now_ms.saturating_sub(apply_ms) / 20,
            is_leader: false,
        }
    }

    fn stalls_within_a_minute(positions: impl Fn(u64) -> Positions) -> bool {
        let mut detector = StallDetector::default();
        (0..60_000).step_by(20).any(|now_ms| detector.observe(positions(now_ms), now_ms))
    }

    #[test]
    fn a_member_is_stalled_from_falling_behind_until_it_has_caught_up() {
        let mut detector = StallDetector::default();
        let mut hung = (0..60_000).step_by(20);
        let since_ms = hung.find(|at| detector.observe(follower(*at, 0, u64::MAX), *at)).unwrap();
        assert!((STALL_AFTER_MS..STALL_AFTER_MS + 100).contains(&since_ms), "{since_ms}");
        assert!(detector.observe(follower(since_ms + 20, 0, 2_000), since_ms + 20));
        assert!(!detector.observe(follower(since_ms + 40, 0, 20), since_ms + 40));
    }

    #[test]
    fn nobody_is_stalled_when_all_disks_are_slow_or_hang() {
        assert!(!stalls_within_a_minute(|now_ms| follower(now_ms, 1_000, 6_000)));
        assert!(!stalls_within_a_minute(|now_ms| follower(now_ms, u64::MAX, u64::MAX)));
        assert!(stalls_within_a_minute(|now_ms| follower(now_ms, 1_000, u64::MAX)));
    }

    #[test]
    fn a_slow_commit_is_forgotten_after_a_quick_one() {
        // Entry 1 takes 5 s. Entry 2 is committed as it arrives, and never applied here.
        let positions = |now_ms| Positions {
            last_index: 1 + u64::from(now_ms >= 6_000),
            ensemble_commit_index: u64::from(now_ms >= 5_000) + u64::from(now_ms >= 6_000),
            applied_index: u64::from(now_ms >= 5_000),
            is_leader: false,
        };
        let mut detector = StallDetector::default();
        let since_ms = (0..60_000).step_by(20).find(|at| detector.observe(positions(*at), *at));
        assert_eq!(since_ms, Some(6_000 + STALL_AFTER_MS + 20));
    }

    #[test]
    fn the_leader_keeps_its_clients() {
        let leader = |now_ms| Positions { is_leader: true, ..follower(now_ms, 0, u64::MAX) };
        assert!(!stalls_within_a_minute(leader));
    }

    #[test]
    fn a_suspension_of_the_process_is_no_stall() {
        let mut detector = StallDetector::default();
        assert!(!detector.observe(follower(100, 0, 40), 100));
        assert!(!detector.observe(follower(100, 0, 40), 60_000));
    }
}
