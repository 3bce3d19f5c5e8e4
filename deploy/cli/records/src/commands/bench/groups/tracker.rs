//! Tracks the epoch and partitions of a group's members, to measure when a rebalance is complete.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::bail;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct GroupTracker {
    state: Mutex<State>,
    settled: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The epoch and the number of partitions of each member.
    members: HashMap<usize, (i32, usize)>,
    /// The number of members at each epoch.
    epochs: BTreeMap<i32, usize>,
    /// The partitions of all members.
    partitions: usize,
    members_expected: usize,
    partitions_expected: usize,
    /// The group has settled once all members are at the same epoch, later than this one.
    after_epoch: i32,
    settled_at: Option<Instant>,
}

impl State {
    fn set(&mut self, member: usize, now: Option<(i32, usize)>) {
        let before = match now {
            Some(now) => self.members.insert(member, now),
            None => self.members.remove(&member),
        };
        if let Some((epoch, partitions)) = before {
            self.partitions -= partitions;
            if let Some(count) = self.epochs.get_mut(&epoch) {
                *count -= 1;
                if *count == 0 {
                    self.epochs.remove(&epoch);
                }
            }
        }
        if let Some((epoch, partitions)) = now {
            self.partitions += partitions;
            *self.epochs.entry(epoch).or_default() += 1;
        }
    }

    fn is_settled(&self) -> bool {
        self.members.len() == self.members_expected
            && self.partitions == self.partitions_expected
            && self.epochs.len() == 1
            && self.epochs.keys().all(|epoch| *epoch > self.after_epoch)
    }

    fn expect(&mut self, members: usize) {
        self.members_expected = members;
        self.after_epoch = self.epochs.keys().next_back().copied().unwrap_or(-1);
        self.settled_at = None;
    }
}

impl GroupTracker {
    /// Starts to wait for a rebalance after which `members` share all partitions.
    pub(crate) fn expect(&self, members: usize, partitions: i32) {
        let mut state = self.state.lock();
        state.partitions_expected = usize::try_from(partitions).unwrap_or(0);
        state.expect(members);
    }

    /// Starts to wait for a rebalance with one more member.
    pub(crate) fn expect_more(&self) {
        let mut state = self.state.lock();
        let members = state.members_expected + 1;
        state.expect(members);
    }

    /// Starts to wait for a rebalance with one member less.
    pub(crate) fn expect_fewer(&self) {
        let mut state = self.state.lock();
        let members = state.members_expected.saturating_sub(1);
        if members == 0 {
            state.partitions_expected = 0;
        }
        state.expect(members);
    }

    /// Records a member's epoch and its number of partitions; `None` when it has left, or is about
    /// to join again.
    pub(crate) fn report(&self, member: usize, now: Option<(i32, usize)>) {
        let mut state = self.state.lock();
        state.set(member, now);
        if state.settled_at.is_none() && state.is_settled() {
            state.settled_at = Some(Instant::now());
            self.settled.notify_waiters();
        }
    }

    /// Waits until the group has settled. Returns the time at which it did.
    pub(crate) async fn settled(&self, timeout: Duration) -> anyhow::Result<Instant> {
        let wait = async {
            loop {
                // Created before the check, so that a notification in between is not lost.
                let notified = self.settled.notified();
                if let Some(at) = self.state.lock().settled_at {
                    return at;
                }
                notified.await;
            }
        };
        match tokio::time::timeout(timeout, wait).await {
            Ok(at) => Ok(at),
            Err(_) => {
                let state = self.state.lock();
                let (members, expected) = (state.members.len(), state.members_expected);
                let (partitions, of) = (state.partitions, state.partitions_expected);
                bail!(
                    "a group has not settled within {timeout:?}: {members} of {expected} members \
                     have {partitions} of {of} partitions, members by epoch: {:?}",
                    state.epochs
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_settled_when_all_members_have_all_partitions_at_a_new_epoch() {
        let tracker = GroupTracker::default();
        let settled = || tracker.state.lock().settled_at.is_some();
        tracker.expect(2, 3);
        tracker.report(0, Some((1, 3)));
        assert!(!settled(), "a member is missing");
        tracker.report(1, Some((2, 0)));
        assert!(!settled(), "the epochs differ");
        tracker.report(0, Some((2, 2)));
        assert!(!settled(), "a partition is missing");
        tracker.report(1, Some((2, 1)));
        assert!(settled());

        tracker.expect_fewer();
        tracker.report(1, None);
        assert!(!settled(), "its partition is missing");
        tracker.report(0, Some((3, 3)));
        assert!(settled());

        tracker.expect_more();
        tracker.report(1, Some((3, 0)));
        assert!(!settled(), "the epoch is the old one");
        tracker.report(1, Some((4, 1)));
        tracker.report(0, Some((4, 2)));
        assert!(settled());
    }
}
