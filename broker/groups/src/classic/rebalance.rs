//! A rebalance from its start, when all members have to send JoinGroup, to the next generation.
//!
//! A decision collects the records, responses and timer changes that the caller then carries out.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;

use super::decision::{ClassicTimer, DecisionBuilder};
use super::member::{ClassicMember, MemberId};
use super::{ClassicGroup, State, expect_heartbeat};

/// Delay after which the record of an empty group is written again if its append failed.
const APPEND_RETRY_MS: u64 = 500;

/// The first rebalance of an empty group waits for more members to come
/// (`group.initial.rebalance.delay.ms`), and longer if some do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InitialDelay {
    /// The current wait.
    delay_ms: u64,
    /// What is left of the rebalance timeout after the current wait.
    remaining_ms: u64,
    /// A member has joined during the current wait, so another one follows.
    pub(super) has_new_member: bool,
}

impl ClassicGroup {
    /// Starts a rebalance; if one is under way, completes it once all members have joined.
    pub(super) fn rebalance_or_complete_join(&mut self, decision: &mut DecisionBuilder<'_>) {
        if self.state == State::PreparingRebalance {
            self.maybe_complete_join(decision);
        } else {
            self.prepare_rebalance(decision);
        }
    }

    /// Starts a rebalance: heartbeats tell all members to join again.
    pub(super) fn prepare_rebalance(&mut self, decision: &mut DecisionBuilder<'_>) {
        if self.state == State::CompletingRebalance {
            self.fail_syncs(ErrorCode::RebalanceInProgress, decision);
        }
        self.pending_syncs.clear();
        decision.cancel_timer(ClassicTimer::Sync);
        let was_empty = self.state == State::Empty;
        self.transition(State::PreparingRebalance, decision);
        if was_empty {
            let delay_ms = decision.settings().initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.initial_delay =
                Some(InitialDelay { delay_ms, remaining_ms, has_new_member: false });
            decision.set_timer(ClassicTimer::Join, delay_ms);
        } else if self.have_all_joined() {
            self.complete_join(decision);
        } else {
            decision.set_timer(ClassicTimer::Join, self.rebalance_timeout_ms());
        }
    }

    /// Continues after members, or ids that no client had joined with, have been removed.
    pub(super) fn rebalance_after_removal(
        &mut self,
        was_member: bool,
        decision: &mut DecisionBuilder<'_>,
    ) {
        match self.state {
            State::Stable | State::CompletingRebalance if was_member => {
                self.prepare_rebalance(decision);
            }
            State::PreparingRebalance => self.maybe_complete_join(decision),
            _ => {}
        }
    }

    /// Starts the rebalance of a group that was a consumer group until now.
    pub(super) fn rebalance_after_downgrade(&mut self, decision: &mut DecisionBuilder<'_>) {
        if self.state == State::Stable {
            for member in self.members.values() {
                expect_heartbeat(member, decision);
            }
            self.prepare_rebalance(decision);
        }
    }

    fn have_all_joined(&self) -> bool {
        self.joining_count == self.members.len() && self.pending_joins.is_empty()
    }

    /// Completes the rebalance if all members have joined and the initial delay is over.
    pub(super) fn maybe_complete_join(&mut self, decision: &mut DecisionBuilder<'_>) {
        let is_under_way = self.state == State::PreparingRebalance && self.initial_delay.is_none();
        if is_under_way && self.have_all_joined() {
            self.complete_join(decision);
        }
    }

    /// Ends the initial delay, or the wait for missing members.
    pub(super) fn join_timeout(&mut self, decision: &mut DecisionBuilder<'_>) {
        if self.state != State::PreparingRebalance {
            return;
        }
        match self.initial_delay {
            Some(delay) if delay.has_new_member && delay.remaining_ms > 0 => {
                let initial_delay_ms = decision.settings().initial_rebalance_delay_ms;
                let delay_ms = initial_delay_ms.min(delay.remaining_ms);
                let remaining_ms = delay.remaining_ms.saturating_sub(delay.delay_ms);
                self.initial_delay =
                    Some(InitialDelay { delay_ms, remaining_ms, has_new_member: false });
                decision.set_timer(ClassicTimer::Join, delay_ms);
            }
            _ => self.complete_join(decision),
        }
    }

    /// Continues with the members that have joined. Removes the others, except for static members:
    /// these stay until their sessions expire.
    fn complete_join(&mut self, decision: &mut DecisionBuilder<'_>) {
        self.initial_delay = None;
        decision.cancel_timer(ClassicTimer::Join);
        let is_missing =
            |member: &&ClassicMember| !member.is_joining() && member.instance_id.is_none();
        let missing = self.members.values().filter(is_missing).map(|member| member.id.clone());
        for id in missing.collect::<Vec<_>>() {
            self.remove_member(&id, decision);
        }
        if !self.members.is_empty() && !self.elect_joined_leader() {
            // Only absent static members are left, and none of them can lead: wait once more.
            decision.set_timer(ClassicTimer::Join, self.rebalance_timeout_ms());
            return;
        }
        self.begin_generation(decision);
    }

    /// Makes sure that the leader has joined. Returns false if no member has.
    fn elect_joined_leader(&mut self) -> bool {
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        if leader.is_some_and(ClassicMember::is_joining) {
            return true;
        }
        let joined = self.members.values().find(|member| member.is_joining());
        let Some(joined) = joined.map(|member| member.id.clone()) else { return false };
        self.leader = Some(joined);
        true
    }

    fn begin_generation(&mut self, decision: &mut DecisionBuilder<'_>) {
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_syncs.clear();
        self.protocol = self.elect_protocol();
        self.subscribed_topics = self.read_subscriptions();
        if self.members.is_empty() {
            self.transition(State::Empty, decision);
            return self.write_empty(decision);
        }
        self.transition(State::CompletingRebalance, decision);
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            // The leader's response lists all members, so build it before taking this one out.
            let Some(member) = self.members.get(&id) else { continue };
            let response = self.join_response(member);
            let Some(mut member) = self.members.remove(&id) else { continue };
            self.answer_join(&mut member, response, decision);
            member.is_new = false;
            expect_heartbeat(&member, decision);
            self.members.insert(id.clone(), member);
            self.pending_syncs.insert(id);
        }
        decision.set_timer(ClassicTimer::Sync, self.rebalance_timeout_ms());
    }

    /// Writes that the group is empty, so that a new leader of the partition does not wait for the
    /// members of the last generation. Repeats it if the append fails.
    pub(super) fn write_empty(&self, decision: &mut DecisionBuilder<'_>) {
        if self.state != State::Empty {
            return;
        }
        let since_ms = self.state_since_ms.unwrap_or(decision.now().wall_time_ms);
        decision.write(self.to_record(since_ms, |member| member.assignment.clone()));
        // A cancellation takes effect only if the records are appended. So after a failed append
        // the timer stays set, and repeats the write.
        decision.set_timer(ClassicTimer::WriteEmpty, APPEND_RETRY_MS);
        decision.cancel_timer(ClassicTimer::WriteEmpty);
    }

    /// The longest time that any member may take to join again.
    fn rebalance_timeout_ms(&self) -> u64 {
        let longest = self.members.values().map(|member| member.rebalance_timeout_ms).max();
        u64::try_from(longest.unwrap_or(0)).unwrap_or(0)
    }

    /// The protocol that most members prefer, of those that all members support.
    pub(super) fn elect_protocol(&self) -> Option<String> {
        let is_candidate = |name: &str| self.protocol_counts.get(name) == Some(&self.members.len());
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(name) = member.vote(is_candidate) {
                *votes.entry(name).or_default() += 1;
            }
        }
        // Breaks ties by name, so that the result is always the same.
        let best = votes.into_iter().rev().max_by_key(|(_, votes)| *votes);
        best.map(|(name, _)| name.to_owned())
    }
}
