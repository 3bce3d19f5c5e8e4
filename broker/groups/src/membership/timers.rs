//! The timers of the members of share and streams groups. When one is due, its member is removed.
//! Consumer groups have more, for their members of the classic protocol.

use ottla_protocol::wire::KafkaString;

use super::roster::{GroupMember, Roster};
use super::sender::RequestMember;
use crate::decision::GroupContext;
use ottla_machine::TimerChange;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberTimer {
    /// The member has sent no heartbeat for its session timeout.
    Session(KafkaString),
    /// The member has not revoked partitions within its rebalance timeout.
    Rebalance(KafkaString),
}

pub(crate) type TimerChanges = Vec<TimerChange<MemberTimer>>;

pub(crate) fn cancel_all(id: &KafkaString) -> TimerChanges {
    let timers = [MemberTimer::Session(id.clone()), MemberTimer::Rebalance(id.clone())];
    timers.map(TimerChange::Cancel).to_vec()
}

/// Starts the session timeout again, and the rebalance timeout if the member has just been asked to
/// revoke partitions.
pub(crate) fn after_heartbeat<M: GroupMember, S>(
    found: &RequestMember<'_, M>,
    next: &M,
    session_timeout_ms: i32,
    context: &GroupContext<'_, S>,
) -> TimerChanges {
    let mut timers = found.replaced.map(|replaced| cancel_all(replaced.id())).unwrap_or_default();
    let session = MemberTimer::Session(next.id().clone());
    timers.push(TimerChange::Set(session, context.deadline(session_timeout_ms)));
    let rebalance = MemberTimer::Rebalance(next.id().clone());
    let (before, after) = (found.member.progress(), next.progress());
    if after.is_revoking() && before != after {
        timers.push(TimerChange::Set(rebalance, context.deadline(next.rebalance_timeout_ms())));
    } else if before.is_revoking() && !after.is_revoking() {
        timers.push(TimerChange::Cancel(rebalance));
    }
    timers
}

impl<M: GroupMember> Roster<M> {
    /// The timers after a new leader has replayed the log. They get their full timeouts, since the
    /// last heartbeats are unknown.
    pub(crate) fn timers_after_load<S>(
        &self,
        session_timeout_ms: i32,
        context: &GroupContext<'_, S>,
    ) -> TimerChanges {
        let mut timers = Vec::new();
        for (id, member) in self.iter() {
            let deadline_ms = context.deadline(session_timeout_ms);
            timers.push(TimerChange::Set(MemberTimer::Session(id.clone()), deadline_ms));
            if member.progress().is_revoking() {
                let deadline_ms = context.deadline(member.rebalance_timeout_ms());
                timers.push(TimerChange::Set(MemberTimer::Rebalance(id.clone()), deadline_ms));
            }
        }
        timers
    }

    /// The member to remove because a timer is due. `None` if the reason for the timer has passed.
    pub(crate) fn expired(&self, timer: &MemberTimer) -> Option<&M> {
        match timer {
            MemberTimer::Session(id) => self.get(id),
            MemberTimer::Rebalance(id) => self.get(id).filter(|it| it.progress().is_revoking()),
        }
    }
}
