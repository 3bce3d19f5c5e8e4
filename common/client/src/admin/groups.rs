//! Groups of all kinds: lists, descriptions, committed offsets and deletion.

use std::collections::BTreeMap;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::consumer_group_describe::response as described;
use ottla_protocol::messages::delete_groups::DeleteGroupsRequest;
use ottla_protocol::messages::describe_groups::DescribeGroupsRequest;
use ottla_protocol::messages::describe_groups::response::DescribedGroupMember;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit::request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::offset_delete::OffsetDeleteRequest;
use ottla_protocol::messages::offset_delete::request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::OffsetFetchRequestGroup;
use ottla_protocol::messages::records::consumer_protocol_assignment as assignment;
use ottla_protocol::wire::{Decode, KafkaString, Reader};

use super::streams_groups::{self, StreamsMember, Topology};
use super::{Admin, Results, check, share_groups};
use crate::cluster::CoordinatorKind;

/// The last version of OffsetFetch and OffsetCommit with topic names.
const TOPIC_NAMES_UNTIL: i16 = 9;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    pub id: String,
    /// `classic`, `consumer`, `share`, `streams`, or empty if the broker is too old to report it.
    pub kind: String,
    /// `consumer` for consumer groups; Kafka Connect and others have their own.
    pub protocol_type: String,
    /// The broker's name of the state, such as `Stable`.
    pub state: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDescription {
    pub id: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The broker's name of the state, such as `Stable`.
    pub state: String,
    pub assignor: String,
    pub coordinator: BrokerId,
    /// The group epoch; a classic group has none.
    pub epoch: Option<i32>,
    /// The epoch of the target assignment; a classic group has none.
    pub assignment_epoch: Option<i32>,
    pub members: Vec<GroupMember>,
    /// Of a streams group.
    pub topology: Option<Topology>,
}

impl GroupDescription {
    pub fn is_share_group(&self) -> bool {
        self.kind == "share"
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMember {
    pub id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// In a streams group, the partitions of its active tasks. In a share group, other members may
    /// have them too.
    pub assignment: Vec<TopicPartition>,
    /// The assignment that the member is moving to (consumer and streams groups).
    pub target: Vec<TopicPartition>,
    /// The member epoch; a classic group has none.
    pub epoch: Option<i32>,
    /// Whether the member itself uses the consumer protocol, in a group of that protocol. `None` if
    /// the broker does not report it.
    pub is_upgraded: Option<bool>,
    pub streams: Option<StreamsMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record, if the member committed it.
    pub leader_epoch: Option<i32>,
    /// The text that the member committed with the offset.
    pub metadata: String,
}

impl Admin {
    /// Lists the groups of all brokers, sorted by id.
    pub async fn list_groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let metadata = self.cluster.refresh_all().await?;
        let mut groups = Vec::new();
        for broker in metadata.brokers.keys() {
            let request = ListGroupsRequest::default();
            let response = self.cluster.retry(|| async {
                let response = self.cluster.connection(*broker).await?.send(&request).await?;
                check(&format!("groups of broker {broker}"), response.error_code, None)?;
                Ok(response)
            });
            groups.extend(response.await?.groups.into_iter().map(|group| ListedGroup {
                id: group.group_id.to_string(),
                kind: group.group_type.to_lowercase(),
                protocol_type: group.protocol_type.to_string(),
                state: group.group_state.to_string(),
            }));
        }
        groups.sort();
        Ok(groups)
    }

    /// Finds the group coordinator. Fails with a transient error while no broker can be one.
    pub async fn group_coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.cluster.find_coordinator(CoordinatorKind::Group, group).await
    }

    /// Runs `attempt` with the group coordinator, with retries after transient errors.
    // Not an `AsyncFn`, whose futures the compiler cannot prove to be `Send`.
    pub(super) async fn with_coordinator<T, A: Future<Output = Result<T, ClientError>>>(
        &self,
        group: &str,
        attempt: impl Fn(Connection, BrokerId) -> A,
    ) -> Result<T, ClientError> {
        self.cluster
            .retry(|| async {
                let coordinator = self.group_coordinator(group).await?;
                attempt(self.cluster.connection(coordinator).await?, coordinator).await
            })
            .await
    }

    /// Describes a group of any kind. Fails if it does not exist.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let described = self.with_coordinator(group, |connection, coordinator| async move {
            let described = describe_any_kind(&connection, group).await?;
            Ok(GroupDescription { id: group.to_owned(), coordinator, ..described })
        });
        self.with_existing_partitions(described.await?).await
    }

    /// Describes a group of the classic or the consumer protocol. Fails if it does not exist or is
    /// of another kind.
    pub async fn describe_consumer_group(
        &self,
        group: &str,
    ) -> Result<GroupDescription, ClientError> {
        self.with_coordinator(group, |connection, coordinator| async move {
            let described = describe_either_protocol(&connection, group).await?;
            Ok(GroupDescription { id: group.to_owned(), coordinator, ..described })
        })
        .await
    }

    /// The committed offsets of a group.
    pub async fn group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        self.with_coordinator(group, |connection, _| async move {
            let version = connection.version_of::<OffsetFetchRequest>(TOPIC_NAMES_UNTIL)?;
            let mut request = OffsetFetchRequest::default();
            // Versions from 8 on hold several groups. `topics: None` asks for all topics.
            if version >= 8 {
                let all = OffsetFetchRequestGroup {
                    group_id: group.into(),
                    topics: None,
                    ..OffsetFetchRequestGroup::default()
                };
                request.groups = vec![all];
            } else {
                (request.group_id, request.topics) = (group.into(), None);
            }
            // `dispatch` caps the version. The first `await` sends, the second gets the response.
            let response = connection.dispatch(TOPIC_NAMES_UNTIL, &request).await?.await?;
            let subject = format!("offsets of group {group}");
            check(&subject, response.error_code, None)?;
            let mut offsets = BTreeMap::new();
            // Up to version 7 the offsets are in `topics`, later in `groups`; the other one is
            // empty.
            for topic in response.topics {
                for at in topic.partitions {
                    let name = TopicPartition::new(topic.name.as_str(), at.partition_index);
                    let found =
                        committed(at.committed_offset, at.committed_leader_epoch, at.metadata);
                    offsets.extend(found.map(|found| (name, found)));
                }
            }
            for group in response.groups {
                check(&subject, group.error_code, None)?;
                for topic in group.topics {
                    for at in topic.partitions {
                        let name = TopicPartition::new(topic.name.as_str(), at.partition_index);
                        let found =
                            committed(at.committed_offset, at.committed_leader_epoch, at.metadata);
                        offsets.extend(found.map(|found| (name, found)));
                    }
                }
            }
            Ok(offsets)
        })
        .await
    }

    /// Sets the committed offsets of a group without members. A group with members refuses each
    /// partition.
    pub async fn set_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        // The map is sorted, so the partitions of a topic are adjacent.
        for (name, offset) in offsets {
            let partition = OffsetCommitRequestPartition {
                partition_index: name.partition,
                committed_offset: *offset,
                committed_metadata: Some("".into()),
                ..OffsetCommitRequestPartition::default()
            };
            match topics.last_mut().filter(|topic| topic.name.as_str() == &*name.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(OffsetCommitRequestTopic {
                    name: (*name.topic).into(),
                    partitions: vec![partition],
                    ..OffsetCommitRequestTopic::default()
                }),
            }
        }
        let request = &OffsetCommitRequest {
            group_id: group.into(),
            topics,
            ..OffsetCommitRequest::default()
        };
        self.with_coordinator(group, |connection, _| async move {
            let response = connection.dispatch(TOPIC_NAMES_UNTIL, request).await?.await?;
            let mut results = Vec::new();
            for topic in response.topics {
                for at in topic.partitions {
                    let name = TopicPartition::new(topic.name.as_str(), at.partition_index);
                    let subject = format!("offset of {name} in group {group}");
                    match check(&subject, at.error_code, None) {
                        // For example, the coordinator has moved: the whole commit is retried.
                        Err(error) if error.is_retriable() => return Err(error),
                        result => results.push((name, result)),
                    }
                }
            }
            Ok(results)
        })
        .await
    }

    /// Deletes a group and its offsets. Fails if the group does not exist or has members.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        let request =
            &DeleteGroupsRequest { groups_names: vec![group.into()], ..Default::default() };
        self.with_coordinator(group, |connection, _| async move {
            let response = connection.send(request).await?;
            for result in response.results {
                let message = result.error_message.as_ref();
                check(&format!("deleting group {group}"), result.error_code, message)?;
            }
            Ok(())
        })
        .await
    }

    /// Deletes committed offsets of partitions that the group does not currently read.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let topics = partitions.iter().map(|name| OffsetDeleteRequestTopic {
            name: (*name.topic).into(),
            partitions: vec![OffsetDeleteRequestPartition { partition_index: name.partition }],
        });
        let request = &OffsetDeleteRequest { group_id: group.into(), topics: topics.collect() };
        self.with_coordinator(group, |connection, _| async move {
            let response = connection.send(request).await?;
            check(&format!("group {group}"), response.error_code, None)?;
            let mut results = Vec::new();
            for topic in response.topics {
                for at in topic.partitions {
                    let name = TopicPartition::new(topic.name.as_str(), at.partition_index);
                    let result =
                        check(&format!("offset of {name} in group {group}"), at.error_code, None);
                    results.push((name, result));
                }
            }
            Ok(results)
        })
        .await
    }
}

/// Returns `None` if the partition has no committed offset, for which the protocol has -1.
fn committed(
    offset: i64,
    leader_epoch: i32,
    metadata: Option<KafkaString>,
) -> Option<CommittedOffset> {
    (offset >= 0).then(|| CommittedOffset {
        offset,
        leader_epoch: (leader_epoch >= 0).then_some(leader_epoch),
        metadata: metadata.map(String::from).unwrap_or_default(),
    })
}

pub(super) fn not_found(group: &str) -> ClientError {
    let subject = format!("group {group}");
    ClientError::Refused { subject, code: ErrorCode::GroupIdNotFound, message: None }
}

/// Whether a request for one kind of group failed because the broker has no such group of that
/// kind, or does not offer the kind.
pub(super) fn is_of_other_kind(error: &ClientError) -> bool {
    matches!(error, ClientError::UnsupportedVersion { .. })
        || matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

/// Each kind has a request of its own, and only ListGroups, which returns all groups, names a kind.
async fn describe_any_kind(
    connection: &Connection,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    let missing = match describe_either_protocol(connection, group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => error,
        result => return result,
    };
    match share_groups::describe(connection, group).await {
        Err(error) if is_of_other_kind(&error) => {}
        result => return result,
    }
    match streams_groups::describe(connection, group).await {
        Err(error) if is_of_other_kind(&error) => Err(missing),
        result => result,
    }
}

async fn describe_either_protocol(
    connection: &Connection,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    match describe_consumer_group(connection, group).await? {
        Some(described) => Ok(described),
        None => describe_classic_group(connection, group).await,
    }
}

/// Returns `None` if the broker does not know the group as one of the consumer protocol (KIP-848).
async fn describe_consumer_group(
    connection: &Connection,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    if connection.version_of::<ConsumerGroupDescribeRequest>(i16::MAX).is_err() {
        return Ok(None);
    }
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![group.into()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let mut response = connection.send(&request).await?;
    let Some(found) = response.groups.pop() else { return Ok(None) };
    if ErrorCode::from_code(found.error_code) == ErrorCode::GroupIdNotFound {
        return Ok(None);
    }
    check(&format!("group {group}"), found.error_code, found.error_message.as_ref())?;
    let members = found.members.into_iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.map(|name| name.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: topic_partitions(&member.assignment.topic_partitions),
        target: topic_partitions(&member.target_assignment.topic_partitions),
        epoch: Some(member.member_epoch),
        // -1: unknown, 0: classic, 1: consumer.
        is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
        streams: None,
    });
    Ok(Some(GroupDescription {
        kind: "consumer",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epoch: Some(found.group_epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: members.collect(),
        ..GroupDescription::default()
    }))
}

fn topic_partitions(topics: &[described::TopicPartitions]) -> Vec<TopicPartition> {
    let partitions = topics.iter().flat_map(|topic| {
        let name: std::sync::Arc<str> = topic.topic_name.as_str().into();
        topic.partitions.iter().map(move |number| TopicPartition::new(name.clone(), *number))
    });
    partitions.collect()
}

async fn describe_classic_group(
    connection: &Connection,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    let request =
        DescribeGroupsRequest { groups: vec![group.into()], ..DescribeGroupsRequest::default() };
    let mut response = connection.send(&request).await?;
    let subject = format!("group {group}");
    let found = response.groups.pop();
    let message = found.as_ref().and_then(|found| found.error_message.clone()).map(String::from);
    // A group that does not exist is described as `Dead`, before version 6 without an error.
    let Some(found) = found.filter(|found| found.group_state.as_str() != "Dead") else {
        return Err(ClientError::Refused { subject, code: ErrorCode::GroupIdNotFound, message });
    };
    check(&subject, found.error_code, found.error_message.as_ref())?;
    Ok(GroupDescription {
        kind: "classic",
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        members: found.members.into_iter().map(classic_member).collect(),
        ..GroupDescription::default()
    })
}

fn classic_member(member: DescribedGroupMember) -> GroupMember {
    let mut bytes = Reader::new(member.member_assignment);
    // Kafka Connect and others use the protocol with assignments in their own formats, which are
    // ignored here.
    let assignment = bytes.i16().ok().and_then(|version| {
        let version = version.min(assignment::ConsumerProtocolAssignment::MAX_VERSION);
        assignment::ConsumerProtocolAssignment::decode(&mut bytes, version).ok()
    });
    let topics = assignment.map(|found| found.assigned_partitions).unwrap_or_default();
    let partitions = topics.iter().flat_map(|topic| {
        let name: std::sync::Arc<str> = topic.topic.as_str().into();
        topic.partitions.iter().map(move |number| TopicPartition::new(name.clone(), *number))
    });
    GroupMember {
        assignment: partitions.collect(),
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|name| name.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        ..GroupMember::default()
    }
}
