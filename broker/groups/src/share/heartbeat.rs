//! ShareGroupHeartbeat: updates the member's subscription, asks for state for new partitions, makes
//! new targets if they are due, and gives the member its own.

use std::collections::BTreeSet;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, response,
};
use ottla_protocol::wire::KafkaString;

use super::member::ShareMember;
use super::records::ShareRecords;
use super::state::{StartOffset, StateChange};
use super::{ShareContext, ShareDecision, ShareGroup, assignor};
use crate::assignors::{Assignment, Subscriber};
use crate::decision::{GroupClient, GroupError};
use crate::membership::epochs::{count, hash_of_topics};
use crate::membership::progress::LEAVE_GROUP_MEMBER_EPOCH;
use crate::membership::reconcile::{Goal, reconcile};
use crate::membership::sender::Sender;
use crate::membership::timers::after_heartbeat;

/// The heartbeat interval of a member whose partitions are about to change. With the usual one, a
/// new group would get its first records after 5 s.
const PENDING_HEARTBEAT_INTERVAL_MS: i32 = 500;

/// The longest member id, in characters: that of a UUID.
const MEMBER_ID_LENGTH_MAX: usize = 36;

#[derive(Clone, Debug, PartialEq)]
pub struct ShareReply {
    pub response: ShareGroupHeartbeatResponse,
    /// For the caller to carry out, without delaying the response.
    pub change: Option<StateChange>,
}

/// Checks the member id of a heartbeat. This comes before the ACLs of its topics.
///
/// # Errors
/// INVALID_REQUEST.
pub fn validate_member_id(member_id: &str) -> Result<(), GroupError> {
    if member_id.trim().is_empty() || member_id.chars().count() > MEMBER_ID_LENGTH_MAX {
        let message = format!("MemberId must have 1 to {MEMBER_ID_LENGTH_MAX} characters.");
        return Err(GroupError::invalid_request(message));
    }
    Ok(())
}

/// Validates the other fields of a heartbeat, without the group.
pub(crate) fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|all| !all.is_empty());
    let message = if request.group_id.trim().is_empty() {
        "GroupId can't be empty."
    } else if request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) {
        "RackId can't be empty."
    } else if request.member_epoch == 0 && !has_topics {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVE_GROUP_MEMBER_EPOCH {
        "MemberEpoch is invalid."
    } else {
        return Ok(());
    };
    Err(GroupError::invalid_request(message))
}

impl ShareGroup {
    /// Handles a valid heartbeat.
    pub(crate) fn heartbeat(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
        client: &GroupClient,
        context: &ShareContext<'_>,
    ) -> Result<ShareDecision<ShareReply>, GroupError> {
        let ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, .. } = request;
        let sender = Sender { group_id, member_id, instance_id: None, epoch: *member_epoch };
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(member_id.detached()),
            member_epoch: *member_epoch,
            ..ShareGroupHeartbeatResponse::default()
        };
        if *member_epoch == LEAVE_GROUP_MEMBER_EPOCH {
            let decision = self.remove_member(&self.members.known(sender)?.id);
            return Ok(decision.with_response(ShareReply { response, change: None }));
        }
        let settings = context.settings.membership;
        // Members own nothing that they would have to revoke.
        let nothing = Assignment::new();
        self.members.check_room(sender, settings.max_size)?;
        let found = self.members.find(sender, Some(&nothing))?;
        let metadata = found.member.metadata.with(request, client);
        let mut next = ShareMember { metadata, ..found.member.clone() };
        let mut builder = ShareRecords::new(&self.id);
        if found.stored.is_none_or(|stored| stored.metadata != next.metadata) {
            builder.member(&next);
        }
        let (hash, mut lacking) = self.survey(&found.member, &next, context.image);
        let is_waiting = !lacking.is_empty();
        if self.is_changing_state(context) {
            lacking.clear();
        }
        let mut epoch = self.epochs.group;
        let has_new_topics = hash != self.epochs.metadata_hash;
        // Targets that are still to be made will cover new topics, so these need no further epoch.
        if found.member.metadata.topic_names != next.metadata.topic_names
            || has_new_topics && self.epochs.assignment >= epoch
            || !lacking.is_empty()
        {
            epoch = self.epochs.next();
        }
        if epoch != self.epochs.group || has_new_topics {
            builder.epoch(epoch, hash);
        }
        let (goal_epoch, mut target) =
            self.assign_if_due(&next, epoch, is_waiting, context, &mut builder);
        let wanted = self.topics_of(&next, context.image);
        target.retain(|topic, _| wanted.contains(topic));
        let goal = Goal { epoch: goal_epoch, target: &target, owned: Some(&nothing) };
        next.progress = reconcile(&found.member.progress, &goal, |_, _| true);
        if found.stored.is_none_or(|stored| stored.progress != next.progress) {
            builder.progress(&next);
        }
        let needs_assignment = request.subscribed_topic_names.is_some()
            || found.is_behind
            || !found.member.progress.has_exactly(&target);
        response.member_epoch = next.progress.epoch;
        response.assignment = needs_assignment.then(|| assignment(&target));
        response.heartbeat_interval_ms = match is_waiting || goal_epoch < epoch {
            true => settings.heartbeat_interval_ms.min(PENDING_HEARTBEAT_INTERVAL_MS),
            false => settings.heartbeat_interval_ms,
        };
        let timers = after_heartbeat(&found, &next, settings.session_timeout_ms, context);
        let change = (!lacking.is_empty()).then(|| self.initialize(lacking, context, &mut builder));
        Ok(ShareDecision::new(ShareReply { response, change }, builder.records, timers))
    }

    /// Looks at the topics of all members, with one of them changed. Returns a hash of what can be
    /// assigned, and the partitions that need state first.
    fn survey(
        &self,
        before: &ShareMember,
        after: &ShareMember,
        image: &MetadataImage,
    ) -> (i64, Vec<StartOffset>) {
        let of_others = self.subscribers.iter().filter(|(name, members)| {
            **members > usize::from(before.metadata.topic_names.contains(*name))
        });
        let mut names: BTreeSet<&KafkaString> = BTreeSet::new();
        names.extend(of_others.map(|(name, _)| name).chain(&after.metadata.topic_names));
        let (mut assignable, mut lacking) = (Vec::new(), Vec::new());
        for topic in names.into_iter().filter_map(|name| image.topic(name)) {
            let initialized = self.initialized().get(&topic.id);
            assignable.extend(initialized.map(|partitions| (topic.id, count(partitions.len()))));
            lacking.extend(self.partitions.lacking(topic));
        }
        (hash_of_topics(&assignable), lacking)
    }

    /// The topics of a member that exist and have state.
    fn topics_of(&self, member: &ShareMember, image: &MetadataImage) -> BTreeSet<TopicId> {
        let topics = member.metadata.topic_names.iter().filter_map(|name| image.topic(name));
        topics.map(|topic| topic.id).filter(|id| self.initialized().contains_key(id)).collect()
    }

    /// Makes new targets if the group in `epoch` needs them and the assignment interval is over.
    /// Returns the epoch of the targets, and that of `member`. `is_waiting`: some partitions have
    /// no state yet.
    fn assign_if_due(
        &self,
        member: &ShareMember,
        epoch: i32,
        is_waiting: bool,
        context: &ShareContext<'_>,
        builder: &mut ShareRecords,
    ) -> (i32, Assignment) {
        let (now_ms, nothing) = (context.now.wall_time_ms, Assignment::new());
        let previous = |id: &str| self.members.target(id).unwrap_or(&nothing);
        // An assignment of nothing must not delay the first real one.
        let is_idle = self.members.values().all(|it| previous(&it.id).is_empty());
        let interval_ms = match is_idle && !is_waiting {
            true => 0,
            false => context.settings.membership.assignment_interval_ms,
        };
        if !self.epochs.is_assignment_due(epoch, now_ms, interval_ms) {
            return (self.epochs.assignment, previous(&member.id).clone());
        }
        let members: Vec<&ShareMember> = self.members.with(Some(member), None).collect();
        let topics: Vec<_> = members.iter().map(|it| self.topics_of(it, context.image)).collect();
        let subscribers = members.iter().zip(&topics).map(|(member, topics)| Subscriber {
            member_id: &member.id,
            instance_id: None,
            topics,
            assigned: previous(&member.id),
        });
        let targets = assignor::assign(&subscribers.collect::<Vec<_>>(), self.initialized());
        let mut own = Assignment::new();
        for (other, target) in members.iter().zip(targets) {
            if self.members.target(&other.id) != Some(&target) {
                builder.target(&other.id, &target);
            }
            if other.id == member.id {
                own = target;
            }
        }
        builder.assignment_epoch(epoch, now_ms);
        (epoch, own)
    }
}

fn assignment(assignment: &Assignment) -> response::Assignment {
    let topics = assignment.iter().map(|(topic_id, partitions)| response::TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        unknown_tagged_fields: Vec::new(),
    });
    response::Assignment { topic_partitions: topics.collect(), unknown_tagged_fields: Vec::new() }
}
