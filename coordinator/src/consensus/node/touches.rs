//! Reports session activity to the leader, and answers clients that wait for the confirmation.
//!
//! At most one report is in flight; later activity goes with the next one. A client's ping is
//! confirmed when the leader has counted its session as heard from *and* held its lease at that
//! time: then no other leader can have expired the session.

use std::collections::BTreeSet;

use ottla_common::types::SessionId;

use super::super::messages::Touch;
use crate::limits::DISCONNECTS_REMEMBERED_MAX;
use crate::sessions::expiry::SessionConnection;

/// Session activity that is not acknowledged by the leader yet.
#[derive(Debug)]
pub(crate) struct Touches {
    interval_ms: u64,
    retry_ms: u64,
    request_timeout_ms: u64,
    /// What goes with the next report.
    activity: PendingActivity,
    under_way: Option<UnderWay>,
    next_number: u64,
    /// When the last report was sent.
    sent_ms: u64,
    done: Vec<(u64, bool)>,
    /// When a confirmation has last waited in vain.
    pub failed_at_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct PendingActivity {
    sessions: BTreeSet<SessionId>,
    disconnected: Vec<SessionConnection>,
    confirms: Vec<Confirm>,
}

/// A client that waits for its confirmation.
#[derive(Clone, Copy, Debug)]
struct Confirm {
    id: u64,
    session_id: SessionId,
    since_ms: u64,
}

#[derive(Debug)]
struct UnderWay {
    number: u64,
    sent_ms: u64,
    activity: PendingActivity,
}

impl Touches {
    /// Numbers the reports from `first_number`, which is random, so that a response to an earlier
    /// process of this member matches none.
    pub(crate) fn new(
        first_number: u64,
        interval_ms: u64,
        retry_ms: u64,
        request_timeout_ms: u64,
    ) -> Self {
        Self {
            interval_ms,
            retry_ms,
            request_timeout_ms,
            activity: PendingActivity::default(),
            under_way: None,
            next_number: first_number,
            sent_ms: 0,
            done: Vec::new(),
            failed_at_ms: None,
        }
    }

    pub(crate) fn add(
        &mut self,
        sessions: impl IntoIterator<Item = SessionId>,
        disconnected: Vec<SessionConnection>,
    ) {
        self.activity.sessions.extend(sessions);
        self.activity.disconnected.extend(disconnected);
        // Beyond the limit, drop the oldest ones: their sessions still expire by their timeout.
        let surplus = self.activity.disconnected.len().saturating_sub(DISCONNECTS_REMEMBERED_MAX);
        self.activity.disconnected.drain(..surplus);
    }

    /// Registers clients that ask whether their session is alive.
    pub(crate) fn confirm(&mut self, confirms: Vec<(u64, SessionId)>, now_ms: u64) {
        for (id, session_id) in confirms {
            self.activity.sessions.insert(session_id);
            self.activity.confirms.push(Confirm { id, session_id, since_ms: now_ms });
        }
    }

    /// The sessions whose clients wait for a confirmation.
    pub(crate) fn unconfirmed(&self) -> BTreeSet<SessionId> {
        let all = self.under_way.iter().map(|report| &report.activity).chain([&self.activity]);
        all.flat_map(|activity| &activity.confirms).map(|confirm| confirm.session_id).collect()
    }

    /// Returns the next report to send to the leader, if one is due. The leader must be known.
    pub(crate) fn take_touch(&mut self, now_ms: u64) -> Option<Touch> {
        if let Some(under_way) = &self.under_way {
            if now_ms < under_way.sent_ms + self.retry_ms {
                return None;
            }
            self.recall();
        }
        let activity = &self.activity;
        let is_urgent = !activity.confirms.is_empty() || !activity.disconnected.is_empty();
        let is_due = now_ms >= self.sent_ms + self.interval_ms && !activity.sessions.is_empty();
        if !is_urgent && !is_due {
            return None;
        }
        let activity = std::mem::take(&mut self.activity);
        let number = self.next_number;
        self.next_number += 1;
        self.sent_ms = now_ms;
        let sessions = activity.sessions.iter().copied().collect();
        let touch =
            Touch { number, sessions, disconnected: activity.disconnected.clone(), unheard: None };
        self.under_way = Some(UnderWay { number, sent_ms: now_ms, activity });
        Some(touch)
    }

    /// Abandons the report in flight, because it may be lost, or was sent to a former leader. Its
    /// content goes with the next one.
    pub(crate) fn recall(&mut self) {
        let Some(UnderWay {
            activity: PendingActivity { sessions, disconnected, confirms }, ..
        }) = self.under_way.take()
        else {
            return;
        };
        self.activity.sessions.extend(sessions);
        self.activity.disconnected.splice(0..0, disconnected);
        self.activity.confirms.splice(0..0, confirms);
    }

    /// Handles the leader's response. `refused` are the sessions that had already expired.
    pub(crate) fn acked(&mut self, number: u64, refused: &[SessionId]) {
        let Some(under_way) = self.under_way.take_if(|under_way| under_way.number == number) else {
            return;
        };
        let confirms = under_way.activity.confirms.into_iter();
        self.done
            .extend(confirms.map(|confirm| (confirm.id, !refused.contains(&confirm.session_id))));
    }

    /// Fails the confirmations that have waited too long.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        let is_late = |confirm: &Confirm| now_ms >= confirm.since_ms + self.request_timeout_ms;
        let under_way = self.under_way.as_mut().map(|under_way| &mut under_way.activity.confirms);
        for confirms in under_way.into_iter().chain([&mut self.activity.confirms]) {
            let late = confirms.extract_if(.., |confirm| is_late(confirm));
            for confirm in late {
                self.done.push((confirm.id, false));
                self.failed_at_ms = Some(now_ms);
            }
        }
    }

    /// Takes the finished confirmations: whether each session is alive.
    pub(crate) fn take_done(&mut self) -> Vec<(u64, bool)> {
        std::mem::take(&mut self.done)
    }
}
