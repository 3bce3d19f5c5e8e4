//! Members that leave or time out, and the removal of empty groups.

use std::collections::BTreeSet;

use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::heartbeat::HeartbeatResult;
use super::member::ConsumerMember;
use super::overlay::Overlay;
use super::records::RecordBuilder;
use super::target::all_names;
use super::{ConsumerContext, ConsumerDecision, ConsumerGroup, ConsumerTimer, member_timers};
use crate::decision::GroupError;
use crate::membership::epochs::metadata_hash;
use crate::membership::progress::LEAVE_GROUP_STATIC_MEMBER_EPOCH;
use ottla_machine::TimerChange;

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
        let member = self.members.known(self.sender(request))?;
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
                member.filter(|member| member.progress.is_revoking())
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
        let paused = ConsumerMember { progress: member.progress.paused(), ..member.clone() };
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
        let epoch = self.epochs.next();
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
