//! The timers of one shard. Each timer has a name and one deadline; a shard fires them in the order
//! of their deadlines.
//!
//! A shard is the state machine of one partition of an internal topic; a turn is one call of it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_machine::TimerChange;

#[derive(Debug)]
pub struct Timers<T> {
    deadlines: BTreeMap<T, u64>,
    /// The same entries as `deadlines`, earliest first.
    order: BTreeSet<(u64, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { deadlines: BTreeMap::new(), order: BTreeSet::new() }
    }
}

impl<T: Clone + Ord> Timers<T> {
    pub fn change(&mut self, change: TimerChange<T>) {
        match change {
            TimerChange::Set(timer, deadline_ms) => {
                if let Some(before) = self.deadlines.insert(timer.clone(), deadline_ms) {
                    self.order.remove(&(before, timer.clone()));
                }
                self.order.insert((deadline_ms, timer));
            }
            TimerChange::Cancel(timer) => {
                if let Some(before) = self.deadlines.remove(&timer) {
                    self.order.remove(&(before, timer));
                }
            }
        }
    }

    /// Carries out the changes of a turn. If the turn's records were not appended, cancelled timers
    /// stay: a member whose departure was not written must still expire when its heartbeats stop.
    /// Timers are set in any case: state that no record stands for relies on them, and a needless
    /// timer does no harm.
    pub fn carry_out(&mut self, changes: Vec<TimerChange<T>>, is_appended: bool) {
        let is_valid =
            |change: &TimerChange<T>| is_appended || matches!(change, TimerChange::Set(..));
        changes.into_iter().filter(is_valid).for_each(|change| self.change(change));
    }

    /// Moves all deadlines.
    pub(crate) fn postpone(&mut self, delay_ms: u64) {
        self.order.clear();
        for (timer, deadline_ms) in &mut self.deadlines {
            *deadline_ms = deadline_ms.saturating_add(delay_ms);
            self.order.insert((*deadline_ms, timer.clone()));
        }
    }

    /// The earliest deadline, in milliseconds of the monotonic clock.
    pub fn next_deadline(&self) -> Option<u64> {
        self.order.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Removes and returns the earliest timer, if it is due.
    pub fn take_due(&mut self, now_ms: u64) -> Option<T> {
        if self.next_deadline()? > now_ms {
            return None;
        }
        let (_, timer) = self.order.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }

    pub fn len(&self) -> usize {
        self.deadlines.len()
    }

    pub fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::TimerChange::{Cancel, Set};
    use super::*;

    #[test]
    fn a_timer_fires_once_at_its_last_deadline() {
        let mut timers = Timers::default();
        timers.change(Set("session", 10));
        timers.change(Set("rebalance", 20));
        timers.change(Set("session", 30));
        assert_eq!(timers.next_deadline(), Some(20));
        assert_eq!(timers.take_due(19), None);
        assert_eq!(timers.take_due(40), Some("rebalance"));
        assert_eq!(timers.take_due(40), Some("session"));
        assert_eq!(timers.take_due(40), None);
        assert!(timers.is_empty());
    }

    #[test]
    fn a_turn_that_is_not_appended_sets_timers_and_cancels_none() {
        let mut timers = Timers::default();
        timers.change(Set("session", 10));
        let changes = vec![Cancel("session"), Set("rebalance", 20)];
        timers.carry_out(changes.clone(), false);
        assert_eq!((timers.next_deadline(), timers.len()), (Some(10), 2));
        timers.carry_out(changes, true);
        assert_eq!((timers.next_deadline(), timers.len()), (Some(20), 1));
    }

    #[test]
    fn postponed_timers_keep_their_order() {
        let mut timers = Timers::default();
        timers.change(Set("later", 20));
        timers.change(Set("sooner", 10));
        timers.postpone(100);
        assert_eq!((timers.take_due(109), timers.take_due(110)), (None, Some("sooner")));
        timers.change(Cancel("later"));
        assert_eq!((timers.take_due(200), timers.len()), (None, 0));
    }

    #[test]
    fn a_cancelled_timer_does_not_fire() {
        let mut timers = Timers::default();
        timers.change(Set("session", 10));
        timers.change(Cancel("session"));
        timers.change(Cancel("never set"));
        assert_eq!((timers.take_due(99), timers.len()), (None, 0));
    }
}
