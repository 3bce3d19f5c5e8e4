//! Decides whether this machine's clock may be used to delete data by its age, and supplies the
//! cluster's time for timestamps while it is wrong.
//!
//! One wrong clock must not delete what the rest of the cluster keeps. Records beyond
//! `retention.ms`, tombstones, producer IDs and group offsets are removed only while this machine's
//! clock
//! - agrees with most clocks, including its own, in two counts: of its coordinator and the brokers
//!   that are connected to that, and of its coordinator and the brokers that it asks itself. In the
//!   first, the coordinator weighs more against brokers that share a bad time service; and
//! - has not jumped. A jump shows against the monotonic clock at once, also if all processes share
//!   a machine and there is nothing to compare with. The clock is trusted again when it returns,
//!   when it was set back to what the others show, or when the new time has held for
//!   [`CLOCK_JUMP_HOLD_MS`]. A jump forward always waits: the others may only have jumped first.
//!
//! This does not detect a clock that was wrong when the broker started and that no other clock
//! contradicts, most clocks being wrong in the same way, or wrong timestamps from producers. When
//! all clocks of a cluster are corrected together, deletion by age pauses for
//! [`CLOCK_JUMP_HOLD_MS`] and then uses the new time. Operators who want to keep more have until
//! then to raise `retention.ms`.
//!
//! Deletion by size, DeleteRecords and the deletion of topics do not depend on clocks. When a
//! segment rolls does not matter either: at worst it rolls early, or is kept longer.

use std::sync::atomic::{AtomicI64, Ordering};

use ottla_common::clock::Clock;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::limits::{CLOCK_DIFFERENCE_MAX_MS, CLOCK_JUMP_HOLD_MS, CLOCK_WARNING_INTERVAL_MS};

const NO_MAJORITY: i64 = i64::MIN;

/// It takes a coordinator and two brokers to outvote a clock that has not jumped. A coordinator
/// and one broker may share a machine, and the brokers alone may share a time service.
const OUTVOTING_CLOCKS_MIN: usize = 3;

/// This machine's clock, and what others show. Shared by everything that deletes by age.
#[derive(Debug)]
pub struct TrustedClock {
    clock: Clock,
    state: Mutex<State>,
    /// [`State::majority_ms`] at the last comparison, so that appends need no lock.
    majority_ms: AtomicI64,
}

/// All times are wall time minus this machine's monotonic time. This difference is constant as long
/// as a clock runs correctly.
#[derive(Debug)]
struct State {
    /// This machine's clock when it was last trusted.
    own_ms: i64,
    /// The other clocks that this one is judged by: `heard_ms`, but not updated during a jump.
    others_ms: Vec<i64>,
    /// The clocks that the coordinator has relayed in the latest comparison.
    heard_ms: Vec<i64>,
    /// The coordinator's clock, and then those of as many brokers as are known.
    voters_ms: Vec<i64>,
    /// Nothing is deleted before the first comparison.
    awaits_comparison: bool,
    /// A jump of this machine's clock that is not accepted yet.
    jump: Option<Jump>,
    warned_at_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Jump {
    to_ms: i64,
    /// Monotonic time of the jump.
    at_ms: u64,
}

/// Why a clock is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    NotCompared,
    Jumped { ahead_ms: i64 },
    Disagrees { ahead_ms: i64, others: usize },
}

impl Default for TrustedClock {
    fn default() -> Self {
        Self::new(Clock::system())
    }
}

impl TrustedClock {
    /// A clock that is trusted until it jumps or is contradicted.
    pub fn new(clock: Clock) -> Self {
        let state = State {
            own_ms: difference(clock.wall_time_ms(), clock.monotonic_ms()),
            others_ms: Vec::new(),
            heard_ms: Vec::new(),
            voters_ms: Vec::new(),
            awaits_comparison: false,
            jump: None,
            warned_at_ms: None,
        };
        Self { clock, state: Mutex::new(state), majority_ms: AtomicI64::new(NO_MAJORITY) }
    }

    /// A clock that is not trusted before the first comparison.
    pub fn awaiting_comparison(clock: Clock) -> Self {
        let trusted = Self::new(clock);
        trusted.state.lock().awaits_comparison = true;
        trusted
    }

    /// Whether records may be deleted by their age now. Logs a warning if not.
    pub fn is_trusted(&self) -> bool {
        let mut state = self.state.lock();
        let now_ms = self.clock.monotonic_ms();
        let doubt = state.look(difference(self.clock.wall_time_ms(), now_ms), now_ms);
        state.report(doubt, now_ms);
        doubt.is_none()
    }

    /// Compares this clock with the wall times of others. `relayed_ms` has the coordinator's, and
    /// then those of its other brokers, which may be among the ones that were asked directly.
    pub fn compare(&self, relayed_ms: &[i64], asked_ms: &[i64]) {
        let mut state = self.state.lock();
        let now_ms = self.clock.monotonic_ms();
        // Look for a jump before the new times replace the old ones: other clocks of the same
        // machine have jumped too.
        state.look(difference(self.clock.wall_time_ms(), now_ms), now_ms);
        state.heard_ms = relayed_ms.iter().map(|wall| difference(*wall, now_ms)).collect();
        state.voters_ms = state.heard_ms.clone();
        if asked_ms.len() + 1 >= relayed_ms.len() {
            state.voters_ms.truncate(1);
            state.voters_ms.extend(asked_ms.iter().map(|wall| difference(*wall, now_ms)));
        }
        if state.jump.is_none() {
            state.others_ms = state.heard_ms.clone();
        }
        state.awaits_comparison = false;
        self.majority_ms.store(state.majority_ms().unwrap_or(NO_MAJORITY), Ordering::Relaxed);
    }

    /// The cluster's time, if this clock is known to be wrong.
    pub fn corrected_time_ms(&self) -> Option<i64> {
        let majority_ms = self.majority_ms.load(Ordering::Relaxed);
        let time_ms = majority_ms.saturating_add_unsigned(self.clock.monotonic_ms());
        let is_wrong = majority_ms != NO_MAJORITY && !agree(time_ms, self.clock.wall_time_ms());
        is_wrong.then_some(time_ms)
    }

    /// The time for the timestamps of records.
    pub fn time_ms(&self) -> i64 {
        self.corrected_time_ms().unwrap_or_else(|| self.clock.wall_time_ms())
    }

    /// While clocks disagree: the time that [`Self::time_ms`] does not show.
    pub fn disputed_time_ms(&self) -> Option<i64> {
        let own_ms = self.clock.wall_time_ms();
        let others_ms = || Some(own_ms.saturating_sub(self.disagreement_ms()?));
        self.corrected_time_ms().map(|_| own_ms).or_else(others_ms)
    }

    /// How far this clock is ahead of those that differ from it, unless most agree with it.
    pub fn disagreement_ms(&self) -> Option<i64> {
        let own_ms = difference(self.clock.wall_time_ms(), self.clock.monotonic_ms());
        let state = self.state.lock();
        let mut counts = [&state.voters_ms, &state.heard_ms].into_iter();
        Some(ahead_of(own_ms, counts.find(|others_ms| !is_majority(own_ms, others_ms))?))
    }
}

fn difference(wall_ms: i64, monotonic_ms: u64) -> i64 {
    wall_ms.saturating_sub(i64::try_from(monotonic_ms).unwrap_or(i64::MAX))
}

fn agree(one_ms: i64, other_ms: i64) -> bool {
    one_ms.saturating_sub(other_ms).unsigned_abs() <= CLOCK_DIFFERENCE_MAX_MS
}

impl State {
    /// Updates the state with this machine's current time. Returns why it is not trusted.
    fn look(&mut self, own_ms: i64, now_ms: u64) -> Option<Doubt> {
        if agree(own_ms, self.own_ms) {
            self.accept(own_ms);
        } else if own_ms < self.own_ms
            && !self.others_ms.is_empty()
            && is_majority(own_ms, &self.others_ms)
        {
            info!("this machine's clock was set to what the others in the cluster show");
            self.accept(own_ms);
        } else {
            let held = self.jump.filter(|jump| agree(jump.to_ms, own_ms));
            let jump = *self.jump.insert(held.unwrap_or(Jump { to_ms: own_ms, at_ms: now_ms }));
            if now_ms.saturating_sub(jump.at_ms) < CLOCK_JUMP_HOLD_MS {
                return Some(Doubt::Jumped { ahead_ms: own_ms.saturating_sub(self.own_ms) });
            }
            self.accept(own_ms);
        }
        if self.awaits_comparison {
            return Some(Doubt::NotCompared);
        }
        let mut counts = [&self.voters_ms, &self.others_ms].into_iter();
        let lost_ms = counts.find(|others_ms| !is_majority(own_ms, others_ms))?;
        Some(Doubt::Disagrees { ahead_ms: ahead_of(own_ms, lost_ms), others: lost_ms.len() })
    }

    /// What most clocks show. A clock that has jumped away from the others votes with its old time.
    fn majority_ms(&self) -> Option<i64> {
        let coordinator_ms = *self.voters_ms.first()?;
        let votes =
            self.voters_ms.iter().filter(|time_ms| agree(coordinator_ms, **time_ms)).count();
        let outvotes = votes >= OUTVOTING_CLOCKS_MIN && 2 * votes > self.voters_ms.len() + 1;
        let mut own = self.jump.map(|jump| jump.to_ms).into_iter().chain([self.own_ms]);
        let confirmed_ms = own.find(|own_ms| is_majority(*own_ms, &self.voters_ms));
        confirmed_ms.or(outvotes.then_some(coordinator_ms))
    }

    fn accept(&mut self, own_ms: i64) {
        self.own_ms = own_ms;
        if self.jump.take().is_some() {
            self.others_ms = self.heard_ms.clone();
        }
    }

    /// Warns when a doubt begins, and repeatedly while it lasts.
    fn report(&mut self, doubt: Option<Doubt>, now_ms: u64) {
        let Some(doubt) = doubt else {
            if self.warned_at_ms.take().is_some() {
                info!("this machine's clock is trusted again: records are deleted by their age");
            }
            return;
        };
        let is_due = self
            .warned_at_ms
            .is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= CLOCK_WARNING_INTERVAL_MS);
        if !is_due || doubt == Doubt::NotCompared {
            return;
        }
        self.warned_at_ms = Some(now_ms);
        match doubt {
            Doubt::NotCompared => {}
            Doubt::Jumped { ahead_ms } => warn!(
                jumped_by_seconds = ahead_ms / 1000,
                "this machine's clock has jumped: nothing is deleted by its age until the clock \
                 goes back or the new time has held for {} minutes; check its time service",
                CLOCK_JUMP_HOLD_MS / 60_000
            ),
            Doubt::Disagrees { ahead_ms, others } => warn!(
                ahead_by_seconds = ahead_ms / 1000,
                compared_with = others,
                "this machine's clock disagrees with the cluster's: nothing is deleted by its age \
                 until they agree; check the time services of brokers and coordinators"
            ),
        }
    }
}

/// Whether most clocks, including this one, agree with this one.
fn is_majority(own_ms: i64, others_ms: &[i64]) -> bool {
    let agreeing = others_ms.iter().filter(|other_ms| agree(own_ms, **other_ms)).count() + 1;
    2 * agreeing > others_ms.len() + 1
}

/// How far this clock is ahead of the median of those that differ; negative if it is behind.
fn ahead_of(own_ms: i64, others_ms: &[i64]) -> i64 {
    let mut sorted = others_ms.to_vec();
    sorted.retain(|other_ms| !agree(own_ms, *other_ms));
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).map_or(0, |median_ms| own_ms.saturating_sub(*median_ms))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_common::clock::ManualTime;

    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;
    const TEN_DAYS_MS: i64 = 10 * 24 * 60 * 60 * 1000;

    fn machine() -> (Arc<ManualTime>, TrustedClock) {
        let time = Arc::new(ManualTime::new(5_000, NOW_MS));
        let clock = TrustedClock::awaiting_comparison(Clock::manual(Arc::clone(&time)));
        (time, clock)
    }

    #[test]
    fn nothing_is_deleted_before_the_clock_was_compared() {
        let (_, clock) = machine();
        assert!(!clock.is_trusted());
        clock.compare(&[], &[]);
        assert!(clock.is_trusted());
    }

    #[test]
    fn a_clock_that_is_ahead_for_ten_seconds_deletes_nothing() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS, NOW_MS, NOW_MS], &[]);
        assert!(clock.is_trusted());
        time.set_wall_time_ms(NOW_MS + TEN_DAYS_MS);
        assert!(!clock.is_trusted());
        time.advance(10_000);
        clock.compare(&[NOW_MS + 10_000; 3], &[]);
        assert!(!clock.is_trusted());
        time.set_wall_time_ms(NOW_MS + 10_000);
        assert!(clock.is_trusted());
    }

    /// The coordinator's clock is the same one, and jumps with it.
    #[test]
    fn on_a_single_machine_a_jump_shows_against_the_monotonic_clock() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS], &[]);
        let ahead_ms = NOW_MS + TEN_DAYS_MS;
        time.set_wall_time_ms(ahead_ms);
        clock.compare(&[ahead_ms], &[]);
        assert!(!clock.is_trusted());
        time.advance(CLOCK_JUMP_HOLD_MS - 1);
        assert!(!clock.is_trusted());
        time.advance(1);
        assert!(clock.is_trusted(), "the new time has held: it was a correction");
    }

    #[test]
    fn a_wrong_clock_that_is_corrected_is_trusted_at_once() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS - TEN_DAYS_MS; 3], &[]);
        assert!(!clock.is_trusted(), "ahead since the start");
        time.set_wall_time_ms(NOW_MS - TEN_DAYS_MS);
        assert!(clock.is_trusted());
    }

    #[test]
    fn one_wrong_coordinator_stops_nothing_where_other_brokers_agree() {
        let (_, clock) = machine();
        clock.compare(&[NOW_MS + TEN_DAYS_MS, NOW_MS + 1_000, NOW_MS - 1_000], &[]);
        assert!(clock.is_trusted());
        // With two clocks, there is no telling which one is right.
        clock.compare(&[NOW_MS + TEN_DAYS_MS], &[]);
        assert!(!clock.is_trusted());
        clock.compare(&[NOW_MS], &[]);
        assert!(clock.is_trusted());
    }

    #[test]
    fn timestamps_follow_the_other_clocks_from_the_moment_of_a_jump() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS + 40], &[]);
        assert_eq!((clock.corrected_time_ms(), clock.disagreement_ms()), (None, None));
        time.set_wall_time_ms(NOW_MS + TEN_DAYS_MS);
        time.advance(1_000);
        assert_eq!(clock.time_ms(), NOW_MS + 1_000);
        clock.compare(&[NOW_MS + 1_000], &[]);
        assert_eq!((clock.time_ms(), clock.disagreement_ms()), (NOW_MS + 1_000, Some(TEN_DAYS_MS)));
        clock.compare(&[NOW_MS + TEN_DAYS_MS], &[]);
        assert_eq!((clock.corrected_time_ms(), clock.disagreement_ms()), (None, None));
    }

    #[test]
    fn only_a_coordinator_and_two_brokers_outvote_a_clock_that_has_not_jumped() {
        let (_, clock) = machine();
        let other_ms = NOW_MS + TEN_DAYS_MS;
        for heard in [&[other_ms][..], &[other_ms; 2], &[NOW_MS, other_ms, other_ms, other_ms]] {
            clock.compare(heard, &[]);
            assert_eq!((clock.time_ms(), clock.disputed_time_ms()), (NOW_MS, Some(other_ms)));
            assert!(!clock.is_trusted());
        }
        clock.compare(&[other_ms; 3], &[]);
        assert_eq!((clock.time_ms(), clock.disputed_time_ms()), (other_ms, Some(NOW_MS)));
    }

    #[test]
    fn two_brokers_of_three_that_jump_together_are_both_wrong() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS; 3], &[]);
        time.set_wall_time_ms(NOW_MS + TEN_DAYS_MS);
        clock.compare(&[NOW_MS, NOW_MS + TEN_DAYS_MS, NOW_MS], &[]);
        assert_eq!(clock.corrected_time_ms(), Some(NOW_MS));
    }

    #[test]
    fn the_last_clock_to_jump_forward_waits_like_the_first() {
        let (time, clock) = machine();
        let ahead_ms = NOW_MS + TEN_DAYS_MS;
        clock.compare(&[ahead_ms; 3], &[ahead_ms; 2]);
        time.set_wall_time_ms(ahead_ms);
        clock.compare(&[ahead_ms; 3], &[ahead_ms; 2]);
        assert_eq!((clock.is_trusted(), clock.time_ms()), (false, ahead_ms));
        time.advance(CLOCK_JUMP_HOLD_MS);
        assert!(clock.is_trusted());
    }

    #[test]
    fn deletion_needs_both_counts() {
        let (_, clock) = machine();
        let other_ms = NOW_MS - TEN_DAYS_MS;
        for (coordinator_ms, brokers_ms) in [(other_ms, NOW_MS), (NOW_MS, other_ms)] {
            clock.compare(&[coordinator_ms], &[brokers_ms; 2]);
            assert!(!clock.is_trusted());
            assert_eq!((clock.time_ms(), clock.disagreement_ms()), (NOW_MS, Some(TEN_DAYS_MS)));
        }
    }

    /// Both clocks run while a machine is suspended.
    #[test]
    fn a_machine_that_was_suspended_goes_on() {
        let (time, clock) = machine();
        clock.compare(&[NOW_MS; 3], &[]);
        time.advance(100_000_000);
        assert!(clock.is_trusted());
    }

    #[test]
    fn a_clock_that_is_adjusted_slowly_is_never_taken_for_one_that_jumped() {
        let (time, clock) = machine();
        clock.compare(&[], &[]);
        for step in 1..=100 {
            time.set_wall_time_ms(NOW_MS + step * 60_000);
            assert!(clock.is_trusted());
        }
    }
}
