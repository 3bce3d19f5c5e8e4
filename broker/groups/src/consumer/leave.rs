//! Members that leave or time out, and the removal of empty groups.

use std::collections::BTreeSet;

use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::heartbeat::HeartbeatResult;
use super::member::{
    ConsumerMember, LEAVE_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH, MemberState,
    OwnedPartitions,
};
use super::overlay::Overlay;
use super::records::RecordBuilder;
use super::subscription::metadata_hash;
use super::target::all_names;
use super::{
    ConsumerContext, ConsumerDecision, ConsumerGroup, ConsumerTimer, GroupError, member_timers,
};
use crate::machine::TimerChange;

impl ConsumerGroup {
    /// Handles a heartbeat with an epoch of -1 (the member leaves) or -2 (a static member leaves,
    /// and will return before its session timeout).
    ///
    /// # Errors
    /// The error for the member.
    pub fn leave(
        &self,
        request: &ConsumerGroupHeartbeatRequest,
        context: &ConsumerContext<'_>,
    ) -> Result<ConsumerDecision<HeartbeatResult>, GroupError> {
        let member_id = &request.member_id;
        let member = match &request.instance_id {
            Some(instance_id) => self.static_member(instance_id, member_id)?,
            None => self.members.get(member_id).ok_or_else(|| self.unknown_member(member_id))?,
        };
        let response = HeartbeatResult {
            member_id: member.id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
            hidden_topics: BTreeSet::new(),
        };
        let will_return = request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH;
        let decision =
            if will_return { self.pause(member) } else { self.remove_member(member, context) };
        Ok(decision.with_response(response))
    }

    /// The member to remove because a timer is due. `None` if the reason for the timer has passed.
    pub fn expired_member(&self, timer: &ConsumerTimer) -> Option<&KafkaString> {
        let member = match timer {
            ConsumerTimer::Session(id) => self.members.get(id),
            ConsumerTimer::Join(id) | ConsumerTimer::Sync(id) => {
                self.members.get(id).filter(|member| member.classic.is_some())
            }
            ConsumerTimer::Rebalance(id) => {
                let member = self.members.get(id);
                member.filter(|member| member.state == MemberState::UnrevokedPartitions)
            }
        }?;
        Some(&member.id)
    }

    /// Removes a member; `None` if there is no such member.
    pub fn remove(
        &self,
        member_id: &str,
        context: &ConsumerContext<'_>,
    ) -> Option<ConsumerDecision> {
        self.members.get(member_id).map(|member| self.remove_member(member, context))
    }

    /// Removes a group without members.
    pub fn remove_group(&self) -> ConsumerDecision {
        let mut builder = RecordBuilder::new(&self.id);
        builder.remove_group();
        ConsumerDecision::new((), builder.records, Vec::new())
    }

    /// Keeps the partitions of a static member for its return, until its session expires.
    fn pause(&self, member: &ConsumerMember) -> ConsumerDecision {
        let mut assigned = member.assigned.clone();
        // The member returns with epoch 0, and may commit only partitions assigned at or before the
        // epoch that it sends.
        for since in assigned.values_mut().flat_map(|partitions| partitions.values_mut()) {
            *since = 0;
        }
        let paused = ConsumerMember {
            epoch: LEAVE_GROUP_STATIC_MEMBER_EPOCH,
            state: MemberState::Stable,
            assigned,
            revoking: OwnedPartitions::new(),
            ..member.clone()
        };
        let mut builder = RecordBuilder::new(&self.id);
        builder.progress(&paused);
        let timers = vec![TimerChange::Cancel(ConsumerTimer::Rebalance(member.id.clone()))];
        ConsumerDecision::new((), builder.records, timers)
    }

    fn remove_member(
        &self,
        member: &ConsumerMember,
        context: &ConsumerContext<'_>,
    ) -> ConsumerDecision {
        let mut builder = RecordBuilder::new(&self.id);
        builder.remove_member(&member.id);
        // The group as it will be without the member.
        let overlay = Overlay { group: self, member: None, gone: Some(&member.id) };
        let resolved = self.resolve_regexes(overlay, context, &mut builder);
        let regexes = resolved.as_ref().unwrap_or(&self.regexes);
        let epoch = self.epoch.saturating_add(1);
        if overlay.is_empty() {
            builder.epoch(epoch, 0);
            // A timestamp of 0: the next member need not wait for the assignment interval.
            builder.assignment_epoch(epoch, 0);
        } else {
            builder.epoch(epoch, metadata_hash(all_names(&overlay, regexes), context.image));
        }
        let timers = member_timers(&member.id).map(TimerChange::Cancel).to_vec();
        ConsumerDecision::new((), builder.records, timers)
    }
}

/// Whether a heartbeat with this epoch means that the member leaves.
pub fn is_leaving(member_epoch: i32) -> bool {
    member_epoch == LEAVE_GROUP_MEMBER_EPOCH || member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH
}
