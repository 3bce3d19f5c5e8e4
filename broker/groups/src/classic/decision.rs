//! Collects the decision of a classic group while one of its methods runs.
//!
//! A group does no I/O. A decision lists the records to append, the responses to send once they are
//! committed, and the timer changes; the caller carries it out. A request that waits for its
//! response is parked, and a `Ticket` identifies it.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupResponse;
use ottla_protocol::messages::sync_group::SyncGroupResponse;

use super::member::MemberId;
use super::record::ClassicGroupRecord;
use crate::decision::{GroupContext, GroupDecision, GroupResponse};
use crate::settings::GroupSettings;
use ottla_machine::{Now, Ticket, TimerChange};

/// What classic groups may look at.
pub type ClassicContext<'a> = GroupContext<'a, GroupSettings>;

/// What classic groups decide.
pub type ClassicDecision<R = ()> = GroupDecision<R, ClassicGroupRecord, ClassicTimer>;

/// The timers of one classic group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassicTimer {
    /// A member has sent no heartbeat for its session timeout, or has not joined with the id that
    /// it was given.
    Session(MemberId),
    /// The time to send JoinGroup is over.
    Join,
    /// The time to send SyncGroup is over.
    Sync,
    /// The record of a group that has become empty could not be appended.
    WriteEmpty,
    /// The group was a consumer group until now, and has to rebalance.
    Rebalance,
}

/// A decision in the making, with the context that it is made in.
pub(super) struct DecisionBuilder<'a> {
    context: &'a ClassicContext<'a>,
    decision: ClassicDecision,
}

impl<'a> DecisionBuilder<'a> {
    pub(super) fn new(context: &'a ClassicContext<'a>) -> Self {
        Self { context, decision: ClassicDecision::new((), Vec::new(), Vec::new()) }
    }

    pub(super) fn now(&self) -> Now {
        self.context.now
    }

    pub(super) fn settings(&self) -> &'a GroupSettings {
        self.context.settings
    }

    pub(super) fn write(&mut self, record: ClassicGroupRecord) {
        self.decision.records.push(record);
    }

    pub(super) fn answer_join(&mut self, ticket: Ticket, response: JoinGroupResponse) {
        self.decision.answers.push((ticket, GroupResponse::Join(response)));
    }

    pub(super) fn answer_sync(&mut self, ticket: Ticket, response: SyncGroupResponse) {
        self.decision.answers.push((ticket, GroupResponse::Sync(response)));
    }

    /// Sets a timer, or moves its deadline.
    pub(super) fn set_timer(&mut self, timer: ClassicTimer, delay_ms: u64) {
        let deadline_ms = self.now().monotonic_ms.saturating_add(delay_ms);
        self.decision.timers.push(TimerChange::Set(timer, deadline_ms));
    }

    pub(super) fn cancel_timer(&mut self, timer: ClassicTimer) {
        self.decision.timers.push(TimerChange::Cancel(timer));
    }

    pub(super) fn finish<R>(self, response: R) -> ClassicDecision<R> {
        self.decision.with_response(response)
    }
}

/// A JoinGroup response with an error.
pub fn join_error(member_id: &str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        member_id: member_id.into(),
        ..JoinGroupResponse::default()
    }
}

/// A SyncGroup response with an error.
pub fn sync_error(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error.code(), ..SyncGroupResponse::default() }
}
