//! Members of streams groups that leave or time out, and the removal of empty groups.

use ottla_protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use ottla_protocol::wire::KafkaString;

use super::heartbeat::{StreamsReply, sender};
use super::member::StreamsMember;
use super::records::StreamsRecords;
use super::{StreamsDecision, StreamsGroup};
use crate::decision::GroupError;
use crate::membership::progress::LEAVE_GROUP_STATIC_MEMBER_EPOCH;
use crate::membership::timers::{MemberTimer, cancel_all};
use ottla_machine::TimerChange;

impl StreamsGroup {
    /// Handles a heartbeat with an epoch of -1 (the member leaves) or -2 (a static member leaves,
    /// and keeps its tasks until its session expires).
    pub(crate) fn leave(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<StreamsDecision<StreamsReply>, GroupError> {
        let member = self.members.known(sender(request))?;
        let decision = if request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            let mut builder = StreamsRecords::new(&self.id);
            builder
                .progress(&StreamsMember { progress: member.progress.paused(), ..member.clone() });
            let timers = vec![TimerChange::Cancel(MemberTimer::Rebalance(member.id.clone()))];
            StreamsDecision::new((), builder.records, timers)
        } else {
            self.remove_member(&member.id)
        };
        let response = StreamsGroupHeartbeatResponse {
            member_id: member.id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..StreamsGroupHeartbeatResponse::default()
        };
        self.note_shutdown(request);
        Ok(decision.with_response(StreamsReply { response, missing_topics: Vec::new() }))
    }

    pub(super) fn note_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application && self.shutdown_requested_by.is_none() {
            self.shutdown_requested_by = Some(request.member_id.detached());
        }
    }

    pub(crate) fn remove_member(&self, member_id: &KafkaString) -> StreamsDecision {
        let mut builder = StreamsRecords::new(&self.id);
        builder.remove_member(member_id);
        let (epoch, hash) = (self.epochs.next(), self.epochs.metadata_hash);
        builder.epoch(epoch, hash, self.validated_topology_epoch, &self.assignment_configs);
        if self.members.len() == 1 {
            // An empty group has nothing left to assign (KAFKA-20442).
            builder.assignment_epoch(epoch, 0);
        }
        StreamsDecision::new((), builder.records, cancel_all(member_id))
    }

    /// Removes a group without members.
    pub(crate) fn remove_group(&self) -> StreamsDecision {
        let mut builder = StreamsRecords::new(&self.id);
        builder.remove_group();
        StreamsDecision::new((), builder.records, Vec::new())
    }
}
