//! The timers of the members of share and streams groups in a shard.

use std::sync::Arc;

use ottla_diagnostics::report::GroupChange;

use super::decisions::carry_out;
use super::history::NotedMember;
use super::{Group, GroupShard, GroupTurn};
use crate::decision::GroupContext;
use crate::membership::timers::MemberTimer;

impl GroupShard {
    /// Sets the timers after a load.
    pub(super) fn start_member_timers(&mut self, turn: &mut GroupTurn) {
        let (now, image) = (turn.now(), turn.image().clone());
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            match self.groups.get(&id) {
                Some(Group::Streams(group)) => {
                    let settings = &self.streams_settings(&id, &image);
                    let context = GroupContext { now, image: &image, settings };
                    carry_out(&id, group.loaded(&context), turn);
                }
                Some(Group::Share(_)) => {
                    let settings = &self.share_settings(&id, &image);
                    let context = GroupContext { now, image: &image, settings };
                    if let Some(Group::Share(group)) = self.groups.get_mut(&id) {
                        carry_out(&id, group.loaded(&context), turn);
                    }
                }
                _ => {}
            }
        }
    }

    /// Removes the member whose timer is due, if the timer still applies.
    pub(super) fn member_due(&mut self, id: &str, timer: &MemberTimer, turn: &mut GroupTurn) {
        let noted = match self.groups.get(id) {
            Some(Group::Share(group)) => group.roster().expired(timer).map(|member| {
                carry_out(id, group.remove_member(&member.id), turn);
                NotedMember::of(member)
            }),
            Some(Group::Streams(group)) => group.roster().expired(timer).map(|member| {
                carry_out(id, group.remove_member(&member.id), turn);
                NotedMember::of(member)
            }),
            _ => None,
        };
        let Some(member) = noted else { return };
        tracing::info!(group = id, ?timer, "removing a member of a group: timed out");
        let change = match timer {
            MemberTimer::Session(_) => GroupChange::SessionExpired,
            MemberTimer::Rebalance(_) => GroupChange::MissedRebalance,
        };
        self.note_change(id, Some((change, member)), turn);
    }
}
