//! The classic protocol: all members join, the leader computes the assignment, and each member
//! fetches its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
use ottla_protocol::messages::join_group::response::JoinGroupResponseMember;
use ottla_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::messages::leave_group::LeaveGroupRequest;
use ottla_protocol::messages::leave_group::request::MemberIdentity;
use ottla_protocol::messages::records::consumer_protocol_assignment::{
    ConsumerProtocolAssignment, TopicPartition as AssignedTopic,
};
use ottla_protocol::messages::records::consumer_protocol_subscription as subscription;
use ottla_protocol::messages::sync_group::SyncGroupRequest;
use ottla_protocol::messages::sync_group::request::SyncGroupRequestAssignment;
use ottla_protocol::wire::{Decode, Encode, KafkaString, Reader, WireError};

use super::range::{self, Assignments};
use super::{HeartbeatResult, Membership};
use crate::cluster::TopicMetadata;

/// The protocol type of consumer groups.
const PROTOCOL_TYPE: KafkaString = KafkaString::from_static("consumer");
/// The only offered assignor, which every client supports.
const ASSIGNOR: KafkaString = KafkaString::from_static("range");

impl Membership {
    /// Joins, and repeats that while other members join or leave in the meantime.
    pub(super) async fn join_classic(&mut self) -> Result<(), ClientError> {
        loop {
            let joined = self.join_group().await?;
            match ErrorCode::from_code(joined.error_code) {
                ErrorCode::None => {}
                // The first attempt only gets an id (KIP-394). `detached` copies it out of the
                // frame.
                ErrorCode::MemberIdRequired => {
                    self.id = joined.member_id.detached();
                    continue;
                }
                ErrorCode::UnknownMemberId if !self.id.is_empty() => {
                    self.id = KafkaString::new();
                    continue;
                }
                ErrorCode::RebalanceInProgress => continue,
                refused => return self.check("JoinGroup", refused, None),
            }
            self.id = joined.member_id.detached();
            self.epoch = joined.generation_id;
            if self.sync_group(&joined).await? {
                return Ok(());
            }
        }
    }

    async fn join_group(&self) -> Result<JoinGroupResponse, ClientError> {
        let subscription = subscription::ConsumerProtocolSubscription {
            topics: self.options.topics.iter().map(|topic| topic.as_str().into()).collect(),
            ..subscription::ConsumerProtocolSubscription::default()
        };
        // Version 0, preceded by that version number.
        let metadata = subscription.to_prefixed_bytes(0, 0);
        let metadata = metadata.map_err(|error| self.wire_error(ApiKey::JoinGroup, error))?;
        let request = JoinGroupRequest {
            group_id: self.group(),
            session_timeout_ms: self.options.session_timeout_ms,
            rebalance_timeout_ms: self.options.rebalance_timeout_ms,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id(),
            protocol_type: PROTOCOL_TYPE,
            protocols: vec![JoinGroupRequestProtocol {
                name: ASSIGNOR,
                metadata,
                ..JoinGroupRequestProtocol::default()
            }],
            ..JoinGroupRequest::default()
        };
        self.connection.send(&request).await
    }

    /// Fetches the assignment; the leader sends all assignments. Returns `false` if the group is
    /// already rebalancing again.
    async fn sync_group(&mut self, joined: &JoinGroupResponse) -> Result<bool, ClientError> {
        let is_leader = joined.leader == self.id && !joined.skip_assignment;
        let assignments = if is_leader { self.assign(&joined.members).await? } else { Vec::new() };
        let request = SyncGroupRequest {
            group_id: self.group(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id(),
            protocol_type: Some(PROTOCOL_TYPE),
            protocol_name: joined.protocol_name.clone(),
            assignments,
            ..SyncGroupRequest::default()
        };
        let answer = self.connection.send(&request).await?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => return Ok(false),
            ErrorCode::UnknownMemberId => {
                self.id = KafkaString::new();
                return Ok(false);
            }
            refused => self.check("SyncGroup", refused, None)?,
        }
        let assignment = read_assignment(answer.assignment);
        self.assignment = assignment.map_err(|e| self.wire_error(ApiKey::SyncGroup, e))?;
        Ok(true)
    }

    /// The leader's part: computes the assignment of each member.
    async fn assign(
        &self,
        members: &[JoinGroupResponseMember],
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut subscriptions = BTreeMap::new();
        let mut counts = BTreeMap::new();
        for member in members {
            let topics = subscribed_topics(member.metadata.clone());
            let topics = topics.map_err(|error| self.wire_error(ApiKey::JoinGroup, error))?;
            for topic in &topics {
                if !counts.contains_key(topic) {
                    let count = partitions_to_assign(self.cluster.topic(topic).await)?;
                    counts.insert(topic.clone(), count);
                }
            }
            subscriptions.insert(member.member_id.to_string(), topics);
        }
        let assigned = write_assignments(range::assign(&subscriptions, &counts));
        assigned.map_err(|error| self.wire_error(ApiKey::SyncGroup, error))
    }

    pub(super) async fn heartbeat_classic(&mut self) -> Result<HeartbeatResult, ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id(),
            ..HeartbeatRequest::default()
        };
        let answer = self.connection.send(&request).await?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(HeartbeatResult::Steady),
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {
                Ok(HeartbeatResult::Rejoin)
            }
            ErrorCode::UnknownMemberId => {
                self.id = KafkaString::new();
                Ok(self.forgotten())
            }
            refused => self.check("Heartbeat", refused, None).map(|()| HeartbeatResult::Steady),
        }
    }

    pub(super) async fn leave_classic(&mut self) -> Result<(), ClientError> {
        let version = self.connection.version_of::<LeaveGroupRequest>(i16::MAX)?;
        let mut request =
            LeaveGroupRequest { group_id: self.group(), ..LeaveGroupRequest::default() };
        if version >= 3 {
            request.members = vec![MemberIdentity {
                member_id: self.id.clone(),
                group_instance_id: self.instance_id(),
                ..MemberIdentity::default()
            }];
        } else {
            request.member_id = self.id.clone();
        }
        let answer = self.connection.send(&request).await?;
        self.id = KafkaString::new();
        let member = answer.members.first().map_or(0, |member| member.error_code);
        self.check("LeaveGroup", ErrorCode::from_code(answer.error_code), None)?;
        self.check("LeaveGroup", ErrorCode::from_code(member), None)
    }

    fn wire_error(&self, key: ApiKey, error: WireError) -> ClientError {
        let address = self.connection.address().to_owned();
        ClientError::Wire { address, api: key.name(), error }
    }
}

/// A topic that does not exist, or that this client may not see, has no partitions to
/// assign. Any other failure fails the join: nobody would read the topic until the next rebalance.
fn partitions_to_assign(
    found: Result<Arc<TopicMetadata>, ClientError>,
) -> Result<i32, ClientError> {
    match found {
        Ok(topic) => Ok(topic.partitions_count()),
        Err(ClientError::UnknownTopic { .. }) => Ok(0),
        Err(error @ ClientError::Refused { .. }) if !error.is_retriable() => Ok(0),
        Err(error) => Err(error),
    }
}

fn subscribed_topics(metadata: Bytes) -> Result<Vec<String>, WireError> {
    let mut reader = Reader::new(metadata);
    // Newer versions only append fields, so they can be read as the newest known one.
    let version = reader.i16()?.min(subscription::ConsumerProtocolSubscription::MAX_VERSION);
    let subscription = subscription::ConsumerProtocolSubscription::decode(&mut reader, version)?;
    Ok(subscription.topics.iter().map(ToString::to_string).collect())
}

/// Empty if the leader assigned nothing to the member.
fn read_assignment(bytes: Bytes) -> Result<Vec<TopicPartition>, WireError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = Reader::new(bytes);
    let version = reader.i16()?.min(ConsumerProtocolAssignment::MAX_VERSION);
    let assignment = ConsumerProtocolAssignment::decode(&mut reader, version)?;
    let topics = assignment.assigned_partitions.iter();
    let partitions = topics.flat_map(|topic| {
        let name: std::sync::Arc<str> = topic.topic.as_str().into();
        topic.partitions.iter().map(move |number| TopicPartition::new(name.clone(), *number))
    });
    Ok(partitions.collect())
}

fn write_assignments(assigned: Assignments) -> Result<Vec<SyncGroupRequestAssignment>, WireError> {
    let of_member = |(member, topics): (String, BTreeMap<String, Vec<i32>>)| {
        let topics = topics.into_iter();
        let assigned_partitions = topics
            .map(|(topic, partitions)| AssignedTopic { topic: topic.as_str().into(), partitions });
        let value = ConsumerProtocolAssignment {
            assigned_partitions: assigned_partitions.collect(),
            ..ConsumerProtocolAssignment::default()
        };
        Ok(SyncGroupRequestAssignment {
            member_id: member.as_str().into(),
            assignment: value.to_prefixed_bytes(0, 0)?,
            ..SyncGroupRequestAssignment::default()
        })
    };
    assigned.into_iter().map(of_member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_that_the_cluster_does_not_offer_is_left_unassigned() {
        let refused = |code| ClientError::Refused { subject: String::new(), code, message: None };
        let count = |error| partitions_to_assign(Err(error)).ok();
        assert_eq!(count(ClientError::UnknownTopic { topic: "t".to_owned() }), Some(0));
        assert_eq!(count(refused(ErrorCode::TopicAuthorizationFailed)), Some(0));
        assert_eq!(count(refused(ErrorCode::LeaderNotAvailable)), None);
        assert_eq!(count(ClientError::NoBootstrapServer { reason: String::new() }), None);
    }

    #[test]
    fn a_member_decodes_the_leaders_assignment() {
        let topics = BTreeMap::from([("t".to_owned(), vec![3, 4]), ("u".to_owned(), vec![0])]);
        let written = write_assignments(BTreeMap::from([("member".to_owned(), topics)])).unwrap();
        let read = read_assignment(written[0].assignment.clone()).unwrap();
        let names: Vec<String> = read.iter().map(ToString::to_string).collect();
        assert_eq!(names, ["t-3", "t-4", "u-0"]);
        assert_eq!(read_assignment(Bytes::new()), Ok(Vec::new()));
    }
}
