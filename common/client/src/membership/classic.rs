//! The classic protocol: all members join, the leader computes the assignment, and each member
//! fetches its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::heartbeat::HeartbeatRequest;
use ottla_protocol::messages::join_group::request::JoinGroupRequestProtocol;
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

use super::assignors::{Assignor, Subscriber};
use super::{HeartbeatResult, Membership};
use crate::cluster::{TopicMetadata, by_topic};

/// The protocol type of consumer groups.
const PROTOCOL_TYPE: KafkaString = KafkaString::from_static("consumer");

/// The first with owned partitions. Without that list, a cooperative leader of librdkafka crashes.
const SUBSCRIPTION_VERSION: i16 = 1;
/// The lengths of its name and of its list of partitions.
const OWNED_TOPIC_BYTES_MIN: usize = 6;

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
        let metadata = subscription.to_prefixed_bytes(SUBSCRIPTION_VERSION, SUBSCRIPTION_VERSION);
        let metadata = metadata.map_err(|error| self.wire_error(ApiKey::JoinGroup, error))?;
        // It has given up all partitions before it joins, which suits every assignor.
        let protocols = self.options.assignors.iter().map(|assignor| JoinGroupRequestProtocol {
            name: assignor.name().into(),
            metadata: metadata.clone(),
            ..JoinGroupRequestProtocol::default()
        });
        let request = JoinGroupRequest {
            group_id: self.group(),
            session_timeout_ms: self.options.session_timeout_ms,
            rebalance_timeout_ms: self.options.rebalance_timeout_ms,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id(),
            protocol_type: PROTOCOL_TYPE,
            protocols: protocols.collect(),
            ..JoinGroupRequest::default()
        };
        self.connection.send(&request).await
    }

    /// Fetches the assignment; the leader sends all assignments. Returns `false` if the group is
    /// already rebalancing again.
    async fn sync_group(&mut self, joined: &JoinGroupResponse) -> Result<bool, ClientError> {
        let is_leader = joined.leader == self.id && !joined.skip_assignment;
        self.others_topics.clear();
        let assignments = if is_leader { self.assign(joined).await? } else { Vec::new() };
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
        &mut self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        // The group has chosen one that this member offers.
        let chosen = joined.protocol_name.as_deref().and_then(Assignor::named);
        let assignor = chosen.unwrap_or(Assignor::Range);
        let mut members: Vec<_> = joined.members.iter().collect();
        members.sort_by_key(|member| member.member_id.as_str());
        let (mut subscribers, mut counts) = (Vec::new(), BTreeMap::new());
        for member in &members {
            let subscriber = read_subscriber(member.metadata.clone(), assignor);
            let subscriber = subscriber.map_err(|it| self.wire_error(ApiKey::JoinGroup, it))?;
            for topic in &subscriber.topics {
                if !counts.contains_key(topic) {
                    let count = partitions_to_assign(self.cluster.topic(topic).await)?;
                    counts.insert(topic.clone(), count);
                }
            }
            subscribers.push(subscriber);
        }
        let assigned = members.iter().zip(assignor.assign(&subscribers, &counts));
        counts.retain(|topic, _| !self.options.topics.contains(topic));
        self.others_topics = counts;
        let assigned = assigned.map(|(member, partitions)| {
            let assignment = write_assignment(&partitions);
            Ok(SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: assignment.map_err(|it| self.wire_error(ApiKey::SyncGroup, it))?,
                ..SyncGroupRequestAssignment::default()
            })
        });
        assigned.collect()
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
            ErrorCode::None if self.has_grown().await => Ok(HeartbeatResult::Rejoin),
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

    /// Whether a topic of the other members has partitions that this leader has not assigned.
    async fn has_grown(&self) -> bool {
        let topics: Vec<&str> = self.others_topics.keys().map(String::as_str).collect();
        !topics.is_empty()
            && self.cluster.refresh(&topics).await.is_ok_and(|metadata| {
                let count = |name| metadata.topic(name).map_or(0, |it| it.partitions_count());
                self.others_topics.iter().any(|(name, assigned)| count(name) > *assigned)
            })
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

fn read_subscriber(metadata: Bytes, assignor: Assignor) -> Result<Subscriber, WireError> {
    let mut reader = Reader::new(metadata);
    // Newer versions only append fields, so they can be read as the newest known one.
    let version = reader.i16()?.min(subscription::ConsumerProtocolSubscription::MAX_VERSION);
    let subscription = subscription::ConsumerProtocolSubscription::decode(&mut reader, version)?;
    let (mut owned, mut generation) = (subscription.owned_partitions, subscription.generation_id);
    if assignor == Assignor::Sticky {
        // Its members have given up their partitions, and list them in their user data.
        let mut reader = Reader::new(subscription.user_data.unwrap_or_default());
        owned = reader.array(false, OWNED_TOPIC_BYTES_MIN, 1).unwrap_or_default();
        generation = reader.i32().unwrap_or(-1);
    }
    let owned = owned.iter().flat_map(|topic| {
        topic.partitions.iter().map(|number| TopicPartition::new(topic.topic.as_str(), *number))
    });
    let topics = subscription.topics.iter().map(ToString::to_string).collect();
    Ok(Subscriber { topics, owned: owned.collect(), generation })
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

fn write_assignment(partitions: &BTreeSet<TopicPartition>) -> Result<Bytes, WireError> {
    let topics = by_topic(partitions.iter().map(|name| (name, name.partition)));
    let topics =
        topics.map(|(topic, partitions)| AssignedTopic { topic: topic.into(), partitions });
    let assigned_partitions = topics.collect();
    ConsumerProtocolAssignment { assigned_partitions, ..Default::default() }.to_prefixed_bytes(0, 0)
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
        let names = [("t", 3), ("t", 4), ("u", 0)].map(|it| TopicPartition::new(it.0, it.1));
        let read = read_assignment(write_assignment(&names.into()).unwrap()).unwrap();
        let names: Vec<String> = read.iter().map(ToString::to_string).collect();
        assert_eq!(names, ["t-3", "t-4", "u-0"]);
        assert_eq!(read_assignment(Bytes::new()), Ok(Vec::new()));
    }
}
