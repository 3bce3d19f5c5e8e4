//! Session expiry: the deadlines that the leader tracks. Callers pass the time of a monotonic
//! clock.
//!
//! Deadlines are rounded up to the next tick. So thousands of sessions with frequent pings move
//! between only a few buckets, as in ZooKeeper's `ExpiryQueue`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ottla_common::types::SessionId;
use serde::{Deserialize, Serialize};

use crate::tree::Expiry;

/// One of a session's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionConnection {
    pub session_id: SessionId,
    /// Increases whenever the client resumes the session on a new connection.
    pub connection_epoch: u64,
}

/// The deadlines of all live sessions, in milliseconds of a monotonic clock.
#[derive(Debug)]
pub struct Deadlines {
    tick_ms: u64,
    by_session: HashMap<SessionId, Deadline>,
    /// The sessions by their deadlines, which are rounded up to a tick.
    buckets: BTreeMap<u64, BTreeSet<SessionId>>,
}

#[derive(Clone, Copy, Debug)]
struct Deadline {
    at_ms: u64,
    session_timeout_ms: u64,
    /// That of the session's newest connection.
    connection_epoch: u64,
    /// Whether its client was heard from since this member has become the leader.
    is_heard: bool,
}

impl Deadlines {
    /// Deadlines are rounded up to multiples of `tick_ms`.
    pub fn new(tick_ms: u64) -> Self {
        assert!(tick_ms > 0, "a tick of no length");
        Self { tick_ms, by_session: HashMap::new(), buckets: BTreeMap::new() }
    }

    /// Starts to track a session: it was opened, or resumed on another connection.
    pub fn begin(&mut self, connection: SessionConnection, session_timeout_ms: u32, now_ms: u64) {
        let SessionConnection { session_id, connection_epoch } = connection;
        let session_timeout_ms = u64::from(session_timeout_ms);
        let at_ms = now_ms + session_timeout_ms;
        self.set(
            session_id,
            Deadline { at_ms, session_timeout_ms, connection_epoch, is_heard: true },
        );
    }

    /// Counts all sessions as not heard from, because this member has become the leader.
    pub(crate) fn forget_heard(&mut self) {
        self.by_session.values_mut().for_each(|deadline| deadline.is_heard = false);
    }

    /// The sessions that were not heard from since, with their deadlines, the earliest first.
    pub(crate) fn unheard(&self) -> impl Iterator<Item = (SessionConnection, u64)> {
        self.buckets.values().flatten().filter_map(|&session_id| {
            let deadline = self.by_session.get(&session_id).filter(|it| !it.is_heard)?;
            let Deadline { at_ms, connection_epoch, .. } = *deadline;
            Some((SessionConnection { session_id, connection_epoch }, at_ms))
        })
    }

    /// Brings a session's deadline forward, unless it was heard from.
    pub(crate) fn shorten_unheard(&mut self, connection: SessionConnection, at_ms: u64) {
        if self.by_session.get(&connection.session_id).is_some_and(|it| !it.is_heard) {
            self.disconnected(connection, 0, at_ms);
        }
    }

    /// Restarts a session's timeout. Returns false if the session is not tracked, for example
    /// because it has expired.
    pub fn touch(&mut self, session_id: SessionId, now_ms: u64) -> bool {
        let Some(mut deadline) = self.by_session.get(&session_id).copied() else { return false };
        (deadline.at_ms, deadline.is_heard) = (now_ms + deadline.session_timeout_ms, true);
        self.set(session_id, deadline);
        true
    }

    /// Whether a session is tracked.
    pub fn has(&self, session_id: SessionId) -> bool {
        self.by_session.contains_key(&session_id)
    }

    /// Handles a broken connection: the session expires after `grace_ms`, unless its deadline is
    /// earlier. Does nothing if the session has already reconnected.
    pub fn disconnected(&mut self, connection: SessionConnection, grace_ms: u64, now_ms: u64) {
        let SessionConnection { session_id, connection_epoch } = connection;
        let deadline = self.by_session.get(&session_id).copied();
        if let Some(mut deadline) =
            deadline.filter(|deadline| deadline.connection_epoch == connection_epoch)
        {
            deadline.at_ms = deadline.at_ms.min(now_ms + grace_ms);
            self.set(session_id, deadline);
        }
    }

    /// Stops tracking a session that has ended.
    pub fn end(&mut self, session_id: SessionId) {
        if let Some(deadline) = self.by_session.remove(&session_id) {
            self.leave_bucket(session_id, deadline);
        }
    }

    /// Removes up to `count_max` expired sessions, those with the earliest deadlines first. Since
    /// they are not tracked any more, the caller must expire them or start to track them again.
    pub fn take_due(&mut self, now_ms: u64, count_max: usize) -> Vec<Expiry> {
        let mut due = Vec::new();
        while due.len() < count_max {
            let Some(mut bucket) = self.buckets.first_entry() else { break };
            if *bucket.key() > now_ms {
                break;
            }
            if let Some(session_id) = bucket.get_mut().pop_first()
                && let Some(deadline) = self.by_session.remove(&session_id)
            {
                due.push(Expiry { session_id, connection_epoch: deadline.connection_epoch });
            }
            if bucket.get().is_empty() {
                bucket.remove();
            }
        }
        due
    }

    /// Stops tracking all sessions, because this member is no longer the leader.
    pub fn clear(&mut self) {
        self.by_session.clear();
        self.buckets.clear();
    }

    fn set(&mut self, session_id: SessionId, deadline: Deadline) {
        let bucket = self.bucket_of(deadline);
        if let Some(before) = self.by_session.insert(session_id, deadline) {
            if self.bucket_of(before) == bucket {
                return;
            }
            self.leave_bucket(session_id, before);
        }
        self.buckets.entry(bucket).or_default().insert(session_id);
    }

    fn leave_bucket(&mut self, session_id: SessionId, deadline: Deadline) {
        let key = self.bucket_of(deadline);
        if let Some(bucket) = self.buckets.get_mut(&key) {
            bucket.remove(&session_id);
            if bucket.is_empty() {
                self.buckets.remove(&key);
            }
        }
    }

    /// The key of the bucket that holds a deadline.
    fn bucket_of(&self, deadline: Deadline) -> u64 {
        deadline.at_ms.next_multiple_of(self.tick_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);

    fn connection(session_id: SessionId, connection_epoch: u64) -> SessionConnection {
        SessionConnection { session_id, connection_epoch }
    }

    fn due(deadlines: &mut Deadlines, now_ms: u64, count_max: usize) -> Vec<SessionId> {
        let due = deadlines.take_due(now_ms, count_max);
        due.into_iter().map(|expiry| expiry.session_id).collect()
    }

    #[test]
    fn a_session_is_due_when_nothing_was_heard_for_its_timeout() {
        let mut deadlines = Deadlines::new(100);
        deadlines.begin(connection(A, 0), 1_000, 0);
        deadlines.begin(connection(B, 0), 2_000, 0);
        assert_eq!(due(&mut deadlines, 999, 10), []);
        assert!(deadlines.touch(A, 500));
        assert_eq!(due(&mut deadlines, 1_499, 10), []);
        assert_eq!(due(&mut deadlines, 1_500, 10), [A]);
        assert!(!deadlines.touch(A, 1_500), "it is too late for A");
        assert_eq!(due(&mut deadlines, 5_000, 10), [B]);
        assert_eq!(due(&mut deadlines, 50_000, 10), []);
    }

    #[test]
    fn a_broken_connection_shortens_the_wait_and_a_new_one_restores_it() {
        let mut deadlines = Deadlines::new(10);
        deadlines.begin(connection(A, 0), 1_000, 0);
        deadlines.begin(connection(B, 0), 1_000, 0);
        deadlines.disconnected(connection(A, 0), 500, 100);
        deadlines.disconnected(connection(B, 0), 500, 800);
        assert_eq!(due(&mut deadlines, 599, 10), []);
        deadlines.begin(connection(A, 1), 1_000, 590);
        deadlines.disconnected(connection(A, 0), 500, 600);
        assert_eq!(due(&mut deadlines, 1_000, 10), [B], "the grace does not lengthen the timeout");
        // The late report about its older connection changed nothing.
        let expiry = Expiry { session_id: A, connection_epoch: 1 };
        assert_eq!(deadlines.take_due(1_590, 10), [expiry]);
    }

    #[test]
    fn few_are_taken_at_once_and_ended_ones_never() {
        let mut deadlines = Deadlines::new(10);
        for number in 1..=5 {
            deadlines.begin(connection(SessionId(number), 0), 10, 0);
        }
        deadlines.end(SessionId(2));
        assert_eq!(due(&mut deadlines, 10, 2), [SessionId(1), SessionId(3)]);
        assert_eq!(due(&mut deadlines, 10, 2), [SessionId(4), SessionId(5)]);
        assert!(deadlines.buckets.is_empty() && deadlines.by_session.is_empty());
    }
}
