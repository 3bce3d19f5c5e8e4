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
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::messages::offset_delete::OffsetDeleteRequest;
use ottla_protocol::messages::offset_delete::request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::messages::records::consumer_protocol_assignment as assignment;
use ottla_protocol::wire::{Decode, Reader};

use super::group_coordinator::{CommittedOffset, GroupCoordinator, ListedGroup};
use super::group_description::{GroupDescription, GroupMember, is_of_other_kind};
use super::{Admin, Results, check, partitions_of, share_groups, streams_groups};
use crate::cluster::CoordinatorKind;
use crate::membership::{TOPIC_NAMES_UNTIL, commit_topics};

impl Admin {
    /// Lists the groups of all brokers, sorted by id.
    pub async fn list_groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let listed = self.cluster.ask_all(|broker| {
            self.cluster.retry(move || async move { self.groups_of(broker).await?.list().await })
        });
        let mut groups: Vec<_> = listed.await?.into_iter().flat_map(|(_, groups)| groups).collect();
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
        self.with_coordinator(group, |connection, broker| async move {
            let mut answers =
                GroupCoordinator { connection, broker }.offsets(&[group], false).await?;
            answers.pop().map_or_else(|| Ok(BTreeMap::new()), |(_, offsets)| Ok(offsets?.committed))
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
        let request = &OffsetCommitRequest {
            group_id: group.into(),
            topics: commit_topics(offsets),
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
    topics.iter().flat_map(|topic| partitions_of(&topic.topic_name, &topic.partitions)).collect()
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
    let partitions = topics.iter().flat_map(|topic| partitions_of(&topic.topic, &topic.partitions));
    GroupMember {
        assignment: partitions.collect(),
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|name| name.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        ..GroupMember::default()
    }
}
