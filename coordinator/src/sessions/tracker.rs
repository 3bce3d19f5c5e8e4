//! Tracks the sessions' deadlines on the leader. Used by the consensus, which receives the activity
//! of sessions from all members, by the apply thread, and by the task that expires sessions.
//!
//! Deadlines are in force within one term: from the time this member has applied the first entry of
//! the term that it leads, until it steps down. At the beginning it knows all sessions, and each
//! starts with its full timeout. Expiries are proposed only for that term, so that no decision
//! outlives the deadlines it is based on.
//!
//! Two rules let a silent session end on a bad day too. Deadlines count only the time in which this
//! member ran, so a pause adds no more than its length. And a session that was silent throughout a
//! leadership does not start over with the next one, if the former leader lives to pass it on.

use ottla_common::types::SessionId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::expiry::{Deadlines, SessionConnection};
use crate::limits::UNHEARD_SESSIONS_MAX;
use crate::tree::{Action, Effect, Expiry, StateMachine};

/// A longer gap between two ticks means that this member could not hear anybody.
const TICK_GAP_MAX_MS: u64 = 200;

/// The sessions that were silent throughout a leadership. Nobody has confirmed them in its term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unheard {
    pub term: u64,
    /// Each with what was left of its timeout, in milliseconds.
    pub sessions: Vec<(SessionConnection, u64)>,
}

/// The deadlines of all sessions while this member is the leader, in milliseconds of its monotonic
/// clock.
#[derive(Debug)]
pub struct SessionTracker {
    state: Mutex<State>,
    disconnect_grace_ms: u64,
}

#[derive(Debug)]
struct State {
    deadlines: Deadlines,
    /// The term in which the deadlines are in force; `None` if they are not.
    term: Option<u64>,
    /// Leadership has ended in this term and all earlier ones. Deadlines never come into force
    /// there again.
    ended_term: u64,
    /// The last tick on the monotonic clock, and as running time. Deadlines are in running time.
    last_tick: Option<(u64, u64)>,
    /// When the deadlines came into force, as running time.
    since_ms: u64,
    /// The sessions that were last taken to be expired.
    expiring: Vec<Expiry>,
    /// [`Unheard::sessions`] for a term whose deadlines are not in force yet.
    inherited: Option<(u64, Vec<(SessionConnection, u64)>)>,
}

impl SessionTracker {
    /// Deadlines are rounded up to multiples of `tick_ms`.
    pub fn new(tick_ms: u64, disconnect_grace_ms: u32) -> Self {
        let deadlines = Deadlines::new(tick_ms);
        let state = Mutex::new(State {
            deadlines,
            term: None,
            ended_term: 0,
            last_tick: None,
            since_ms: 0,
            expiring: Vec::new(),
            inherited: None,
        });
        Self { state, disconnect_grace_ms: u64::from(disconnect_grace_ms) }
    }

    /// How long a client of the native protocol has to resume its session after its connection
    /// broke. Sessions of the ZooKeeper protocol keep their full timeout instead.
    pub fn disconnect_grace_ms(&self) -> u64 {
        self.disconnect_grace_ms
    }

    /// Puts deadlines into force in a term that this member leads. `machine` must contain
    /// everything that was committed before. All sessions start with their full timeout. Does
    /// nothing if the leadership in that term has already ended.
    pub fn lead(&self, term: u64, machine: &StateMachine, now_ms: u64) {
        let mut state = self.state.lock();
        if term <= state.ended_term {
            return;
        }
        state.term = Some(term);
        state.begin_all(machine, now_ms);
        if let Some((_, sessions)) = state.inherited.take().filter(|(meant, _)| *meant == term) {
            state.shorten(sessions, self.disconnect_grace_ms);
        }
    }

    /// Ends this member's leadership in `term` and all earlier terms. Returns what the next leader
    /// should know, if deadlines were in force.
    pub(crate) fn step_down(&self, term: u64, now_ms: u64) -> Option<Unheard> {
        let state = &mut *self.state.lock();
        state.ended_term = state.ended_term.max(term);
        let term = state.term.take_if(|leading| *leading <= term)?;
        let now_ms = state.running_ms(now_ms);
        let expiring = state.expiring.iter().map(|&Expiry { session_id, connection_epoch }| {
            (SessionConnection { session_id, connection_epoch }, 0)
        });
        let unheard = state.deadlines.unheard();
        let unheard = unheard.map(|(connection, at_ms)| (connection, at_ms.saturating_sub(now_ms)));
        let sessions = expiring.chain(unheard).take(UNHEARD_SESSIONS_MAX).collect();
        state.deadlines.clear();
        Some(Unheard { term, sessions })
    }

    /// Continues the timeouts of the leadership just before this member's in `term`.
    pub(crate) fn inherit(&self, term: u64, sessions: Vec<(SessionConnection, u64)>) {
        let mut state = self.state.lock();
        if state.term == Some(term) {
            state.shorten(sessions, self.disconnect_grace_ms);
        } else {
            state.inherited = Some((term, sessions));
        }
    }

    /// Notes that this member runs and hears its clients. Must be called every few milliseconds.
    pub(crate) fn tick(&self, now_ms: u64) {
        let mut state = self.state.lock();
        state.last_tick = Some((now_ms, state.running_ms(now_ms)));
    }

    /// Updates the deadlines after a command. Must be called for each command, in order, right
    /// after it was applied. Expired sessions need no update: `take_due` has removed them.
    pub fn applied(&self, action: &Action, effect: &Effect, now_ms: u64) {
        match (action, effect) {
            (_, Effect::SessionGranted { session_id, session_timeout_ms, connection_epoch }) => {
                let mut state = self.state.lock();
                if state.term.is_some() {
                    let (session_id, connection_epoch) = (*session_id, *connection_epoch);
                    let connection = SessionConnection { session_id, connection_epoch };
                    let now_ms = state.running_ms(now_ms);
                    state.deadlines.begin(connection, *session_timeout_ms, now_ms);
                }
            }
            (Action::CloseSession, Effect::SessionsEnded(session_ids)) => {
                let mut state = self.state.lock();
                for session_id in session_ids {
                    state.deadlines.end(*session_id);
                }
            }
            _ => {}
        }
    }

    /// Restarts the timeouts of sessions. Returns those that had already expired, whose heartbeats
    /// must not be confirmed. `None` if deadlines are not in force: then no heartbeat may be
    /// confirmed.
    pub fn touch(&self, session_ids: &[SessionId], now_ms: u64) -> Option<Vec<SessionId>> {
        let mut state = self.state.lock();
        state.term?;
        let (mut refused, now_ms) = (session_ids.to_vec(), state.running_ms(now_ms));
        refused.retain(|session_id| !state.deadlines.touch(*session_id, now_ms));
        Some(refused)
    }

    /// Shortens the deadlines of sessions to the grace period, because their clients have
    /// disconnected. Ignores a connection if its session has since resumed on a newer one.
    pub fn disconnected(&self, connections: &[SessionConnection], now_ms: u64) {
        let mut state = self.state.lock();
        let now_ms = state.running_ms(now_ms);
        for connection in connections {
            state.deadlines.disconnected(*connection, self.disconnect_grace_ms, now_ms);
        }
    }

    /// Whether deadlines are in force on this member.
    pub(crate) fn is_in_force(&self) -> bool {
        self.state.lock().term.is_some()
    }

    /// Removes up to `most` expired sessions. Returns them with the term for which their expiry
    /// must be proposed.
    pub fn take_due(&self, now_ms: u64, most: usize) -> Option<(u64, Vec<Expiry>)> {
        let mut state = self.state.lock();
        let term = state.term?;
        let now_ms = state.running_ms(now_ms);
        let due = Some(state.deadlines.take_due(now_ms, most)).filter(|due| !due.is_empty())?;
        state.expiring.clone_from(&due);
        Some((term, due))
    }

    /// Tracks expired sessions again, because their expiry could not be proposed. They expire after
    /// `in_ms`, unless they are heard from. `machine` may be slightly outdated: a session that was
    /// resumed meanwhile keeps its new deadline.
    pub fn put_back(&self, due: &[Expiry], machine: &StateMachine, now_ms: u64, in_ms: u64) {
        let mut state = self.state.lock();
        if state.term.is_none() {
            return;
        }
        state.expiring.clear();
        let now_ms = state.running_ms(now_ms);
        for expiry in due {
            let session = machine.sessions().get(expiry.session_id);
            let session = session.filter(|one| one.connection_epoch == expiry.connection_epoch);
            if let Some(session) = session
                && !state.deadlines.has(expiry.session_id)
            {
                let Expiry { session_id, connection_epoch } = *expiry;
                let connection = SessionConnection { session_id, connection_epoch };
                state.deadlines.begin(connection, session.session_timeout_ms, now_ms);
                // Shortens the deadline to `in_ms`; a touch restores the full timeout.
                state.deadlines.disconnected(connection, in_ms, now_ms);
            }
        }
    }
}

impl State {
    /// The time for which this member has run. It never advances faster than the clock.
    fn running_ms(&self, now_ms: u64) -> u64 {
        self.last_tick.map_or(now_ms, |(tick_ms, running_ms)| {
            running_ms + now_ms.saturating_sub(tick_ms).min(TICK_GAP_MAX_MS)
        })
    }

    /// Leaves each session at least the grace period to be heard by this leader.
    fn shorten(&mut self, sessions: Vec<(SessionConnection, u64)>, grace_ms: u64) {
        // From now: a leader that was cut off has counted the time since this one began.
        let from_ms = self.last_tick.map_or(0, |(_, running_ms)| running_ms).max(self.since_ms);
        for (connection, left_ms) in sessions {
            let at_ms = from_ms.saturating_add(left_ms.max(grace_ms));
            self.deadlines.shorten_unheard(connection, at_ms);
        }
    }

    fn begin_all(&mut self, machine: &StateMachine, now_ms: u64) {
        self.since_ms = self.running_ms(now_ms);
        self.expiring.clear();
        // Already empty, unless `lead` is called twice without a `step_down` in between.
        self.deadlines.clear();
        for (session_id, session) in machine.sessions().iter() {
            let connection_epoch = session.connection_epoch;
            let connection = SessionConnection { session_id, connection_epoch };
            self.deadlines.begin(connection, session.session_timeout_ms, self.since_ms);
        }
        self.deadlines.forget_heard();
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::types::Zxid;

    use super::*;
    use crate::tree::Command;

    fn open(machine: &mut StateMachine, tracker: &SessionTracker, now_ms: u64) -> SessionId {
        let action = Action::CreateSession { password: Vec::new(), session_timeout_ms: 1_000 };
        let zxid = Zxid(machine.zxid().0 + 1);
        let outcome = machine.apply(zxid, 0, &Command::by_ensemble(action.clone())).0;
        tracker.applied(&action, &outcome.unwrap(), now_ms);
        SessionId(zxid.0)
    }

    #[test]
    fn deadlines_are_in_force_in_one_term_only() {
        let (tracker, mut machine) = (SessionTracker::new(1, 500), StateMachine::new());
        let a = open(&mut machine, &tracker, 0);
        assert_eq!(tracker.touch(&[a], 0), None, "nobody leads");
        assert_eq!(tracker.take_due(10_000, 10), None);
        tracker.lead(3, &machine, 10_000);
        let b = open(&mut machine, &tracker, 10_500);
        assert_eq!(tracker.touch(&[a, b], 10_600), Some(vec![]));
        let connection = SessionConnection { session_id: b, connection_epoch: 0 };
        tracker.disconnected(&[connection], 10_600);
        let due = |id| vec![Expiry { session_id: id, connection_epoch: 0 }];
        assert_eq!(tracker.take_due(11_100, 10), Some((3, due(b))));
        assert_eq!(
            tracker.touch(&[a, b], 11_100),
            Some(vec![b]),
            "what is decided is not taken back"
        );
        tracker.step_down(3, 11_100);
        assert_eq!(tracker.take_due(99_000, 10), None);
        tracker.lead(3, &machine, 99_000);
        assert_eq!(tracker.touch(&[a], 99_000), None, "the term is over already");
        tracker.lead(5, &machine, 99_000);
        assert_eq!(tracker.take_due(100_000, 10).unwrap().1.len(), 2);
        tracker.put_back(&due(a), &machine, 100_000, 50);
        assert_eq!(tracker.take_due(100_050, 10), Some((5, due(a))));
    }

    #[test]
    fn a_pause_adds_only_its_length() {
        let (tracker, mut machine) = (SessionTracker::new(1, 500), StateMachine::new());
        tracker.lead(1, &machine, 0);
        open(&mut machine, &tracker, 0);
        (0..=600).step_by(20).for_each(|now_ms| tracker.tick(now_ms));
        assert_eq!(tracker.take_due(5_600, 10), None, "it has not heard anybody yet");
        (5_600..=5_780).step_by(20).for_each(|now_ms| tracker.tick(now_ms));
        assert_eq!(tracker.take_due(5_799, 10), None);
        assert!(tracker.take_due(5_800, 10).is_some());
    }

    #[test]
    fn only_a_session_that_is_silent_in_both_terms_keeps_its_timeout() {
        let (former, mut machine) = (SessionTracker::new(1, 100), StateMachine::new());
        let [silent, heard_before, heard_after] = [0; 3].map(|at| open(&mut machine, &former, at));
        former.lead(1, &machine, 0);
        former.touch(&[heard_before], 0);
        let unheard = former.step_down(1, 700).unwrap();
        let next = SessionTracker::new(1, 100);
        next.lead(2, &machine, 5_000);
        next.touch(&[heard_after], 5_000);
        next.tick(5_100);
        next.inherit(2, unheard.sessions);
        next.tick(5_300);
        assert_eq!(next.take_due(5_399, 10), None);
        let due = vec![Expiry { session_id: silent, connection_epoch: 0 }];
        assert_eq!(next.take_due(5_400, 10), Some((2, due)));
    }

    #[test]
    fn a_session_that_is_resumed_while_its_end_cannot_be_proposed_keeps_its_new_deadline() {
        let (tracker, mut machine) = (SessionTracker::new(1, 500), StateMachine::new());
        tracker.lead(1, &machine, 0);
        let session_id = open(&mut machine, &tracker, 0);
        let due = tracker.take_due(1_000, 10).unwrap().1;
        let seen_before = machine.clone();
        let action = Action::ResumeSession { password: Vec::new() };
        let command = Command { session_id, ..Command::by_ensemble(action.clone()) };
        let outcome = machine.apply(Zxid(machine.zxid().0 + 1), 0, &command).0;
        tracker.applied(&action, &outcome.unwrap(), 1_100);
        tracker.put_back(&due, &seen_before, 1_100, 50);
        assert_eq!(tracker.take_due(2_099, 10), None);
        // The expiry names the newest connection. With an older one it would have no effect, and
        // would never be repeated.
        let due = vec![Expiry { session_id, connection_epoch: 1 }];
        assert_eq!(tracker.take_due(2_100, 10), Some((1, due)));
    }
}
