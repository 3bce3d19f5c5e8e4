//! Requests that only read a consumer group: the validation of heartbeats, the checks before
//! offsets are committed or fetched, and ConsumerGroupDescribe.

use std::collections::BTreeMap;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::response;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use super::member::ConsumerMember;
use super::overlay::Overlay;
use super::target::preferred_assignor;
use super::{ConsumerGroup, ConsumerGroupSettings};
use crate::assignors::{Assignment, Assignor};
use crate::decision::GroupError;
use crate::membership::commits::{Committable, Committer};
use crate::membership::progress::{LEAVE_GROUP_STATIC_MEMBER_EPOCH, is_leaving};

/// Validates the fields of a heartbeat, without the group.
///
/// # Errors
/// INVALID_REQUEST or UNSUPPORTED_ASSIGNOR.
pub fn validate(
    request: &ConsumerGroupHeartbeatRequest,
    api_version: i16,
    settings: &ConsumerGroupSettings,
) -> Result<(), GroupError> {
    let epoch = request.member_epoch;
    let refuse = |message: &str| Err(GroupError::new(ErrorCode::InvalidRequest, message));
    let is_empty = |text: &Option<KafkaString>| text.as_ref().is_some_and(|text| text.is_empty());
    if request.group_id.trim().is_empty() {
        return refuse("GroupId can't be empty.");
    }
    if request.member_id.trim().is_empty() && (api_version >= 1 || epoch != 0) {
        return refuse("MemberId can't be empty.");
    }
    if is_empty(&request.instance_id) {
        return refuse("InstanceId can't be empty.");
    }
    if is_empty(&request.rack_id) {
        return refuse("RackId can't be empty.");
    }
    if epoch < 0 && !is_leaving(epoch) {
        return refuse("MemberEpoch is invalid.");
    }
    if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && request.instance_id.is_none() {
        return refuse("InstanceId can't be null.");
    }
    if epoch == 0 {
        if request.rebalance_timeout_ms == -1 {
            return refuse("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return refuse("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return refuse(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
                 (re-)joining.",
            );
        }
    }
    match &request.server_assignor {
        Some(name) if !is_offered(name, settings) => {
            let offered: Vec<&str> = settings.assignors.iter().map(|a| a.name()).collect();
            let offered = offered.join(", ");
            let message =
                format!("ServerAssignor {name} is not supported. Supported assignors: {offered}.");
            Err(GroupError::new(ErrorCode::UnsupportedAssignor, message))
        }
        _ => Ok(()),
    }
}

fn is_offered(name: &str, settings: &ConsumerGroupSettings) -> bool {
    Assignor::from_name(name).is_some_and(|assignor| settings.assignors.contains(&assignor))
}

impl ConsumerGroup {
    /// Checks whether a client may commit offsets, and of which partitions.
    ///
    /// # Errors
    /// The error for all partitions.
    pub fn check_commit(
        &self,
        committer: &Committer<'_>,
    ) -> Result<Committable<'_, TopicId>, ErrorCode> {
        match self.members.get(committer.member_id).filter(|member| member.classic.is_some()) {
            Some(member) if committer.member_epoch == member.progress.epoch => Ok(Committable::All),
            Some(_) => Err(ErrorCode::IllegalGeneration),
            None => self.members.check_commit(committer),
        }
    }

    /// Checks whether a client may fetch offsets as this member in this epoch.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or STALE_MEMBER_EPOCH.
    pub fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        self.members.check_fetch(member_id, epoch)
    }

    /// Describes the group for ConsumerGroupDescribe.
    pub fn describe(
        &self,
        settings: &ConsumerGroupSettings,
        image: &MetadataImage,
    ) -> response::DescribedGroup {
        // The group as it is, without a pending change of a member.
        let overlay = Overlay { group: self, member: None, gone: None };
        let assignor = preferred_assignor(&overlay, &settings.assignors);
        let nothing = Assignment::new();
        let members = self.members.values().map(|member| response::Member {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            member_epoch: member.progress.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: member.topic_names.iter().cloned().collect(),
            subscribed_topic_regex: Some(member.topic_regex.clone()),
            assignment: named(&held(member), image),
            target_assignment: named(self.target(&member.id).unwrap_or(&nothing), image),
            // 0 for the classic protocol, 1 for the consumer protocol.
            member_type: i8::from(member.classic.is_none()),
            ..response::Member::default()
        });
        response::DescribedGroup {
            group_id: self.id.clone(),
            group_state: self.state().name().into(),
            group_epoch: self.epochs.group,
            assignment_epoch: self.epochs.assignment,
            assignor_name: assignor.name().into(),
            members: members.collect(),
            ..response::DescribedGroup::default()
        }
    }
}

/// The partitions of a member, with those that it has not revoked yet.
fn held(member: &ConsumerMember) -> Assignment {
    let mut held = Assignment::new();
    for (topic, partition) in member.progress.held() {
        held.entry(*topic).or_default().insert(partition);
    }
    held
}

/// An assignment with the names of its topics. Leaves out deleted topics.
fn named(assignment: &Assignment, image: &MetadataImage) -> response::Assignment {
    let mut topics: BTreeMap<&str, response::TopicPartitions> = BTreeMap::new();
    for (topic_id, partitions) in assignment {
        if let Some(topic) = image.topic_by_id(*topic_id) {
            let partitions = response::TopicPartitions {
                topic_id: *topic_id,
                topic_name: (&*topic.name).into(),
                partitions: partitions.iter().copied().collect(),
                ..response::TopicPartitions::default()
            };
            topics.insert(&topic.name, partitions);
        }
    }
    response::Assignment { topic_partitions: topics.into_values().collect(), ..Default::default() }
}
