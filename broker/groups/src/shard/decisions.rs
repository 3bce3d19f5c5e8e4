//! Carries out the decisions of groups: passes their records, answers and timers on to the turn.
//!
//! A turn is one call of the shard, the state machine of a partition of `__consumer_offsets`.
//! Nothing takes effect here: the runtime appends and replays the turn's records afterwards.

use std::sync::Arc;

use super::{GroupTimer, GroupTurn};
use crate::classic::ClassicTimer;
use crate::consumer::ConsumerTimer;
use crate::decision::GroupDecision;
use crate::membership::timers::MemberTimer;
use crate::records::GroupRecord;
use ottla_machine::TimerChange;

/// The timers of one kind of group.
pub(super) trait KindTimer {
    /// The timer with the name of its group, so that it is unique in the shard.
    fn of_group(self, id: Arc<str>) -> GroupTimer;
}

impl KindTimer for ClassicTimer {
    fn of_group(self, id: Arc<str>) -> GroupTimer {
        GroupTimer::Classic(id, self)
    }
}

impl KindTimer for ConsumerTimer {
    fn of_group(self, id: Arc<str>) -> GroupTimer {
        GroupTimer::Consumer(id, self)
    }
}

impl KindTimer for MemberTimer {
    fn of_group(self, id: Arc<str>) -> GroupTimer {
        GroupTimer::Member(id, self)
    }
}

/// Adds a group's decision to the turn. Returns the response to the request.
pub(super) fn carry_out<R, E: Into<GroupRecord>, T: KindTimer>(
    group_id: &str,
    decision: GroupDecision<R, E, T>,
    turn: &mut GroupTurn,
) -> R {
    for record in decision.records {
        write(&record.into(), turn);
    }
    for (ticket, response) in decision.answers {
        turn.answer(ticket, response);
    }
    let id: Arc<str> = group_id.into();
    for change in decision.timers {
        turn.change_timer(match change {
            TimerChange::Set(timer, deadline_ms) => {
                TimerChange::Set(timer.of_group(id.clone()), deadline_ms)
            }
            TimerChange::Cancel(timer) => TimerChange::Cancel(timer.of_group(id.clone())),
        });
    }
    decision.response
}

pub(super) fn write(record: &GroupRecord, turn: &mut GroupTurn) {
    match record.encode() {
        Ok(record) => turn.record(record),
        // Cannot happen: texts come from requests, whose length limit is that of records.
        Err(error) => tracing::error!(%error, "cannot encode the record of a group"),
    }
}
