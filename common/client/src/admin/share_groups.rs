//! Share groups (KIP-932): descriptions and start offsets. They are listed and deleted like all
//! other groups.

use std::collections::BTreeMap;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::alter_share_group_offsets::request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequest;
use ottla_protocol::messages::delete_share_group_offsets::request as deleted;
use ottla_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use ottla_protocol::messages::share_group_describe::response::Member;

use super::group_coordinator::{GroupCoordinator, ShareOffset};
use super::group_description::{GroupDescription, GroupMember, is_of_other_kind, not_found};
use super::{Admin, Results, check, partitions_of};
use crate::cluster::by_topic;

impl Admin {
    /// Describes a share group. Fails if it does not exist or is of another kind.
    pub async fn describe_share_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        self.with_coordinator(group, |connection, coordinator| async move {
            let described = describe(&connection, group).await?;
            Ok(GroupDescription { id: group.to_owned(), coordinator, ..described })
        })
        .await
    }

    /// False also if the group does not exist, or if the cluster has no share groups.
    pub async fn is_share_group(&self, group: &str) -> Result<bool, ClientError> {
        match self.describe_share_group(group).await {
            Ok(_) => Ok(true),
            Err(error) if is_of_other_kind(&error) => Ok(false),
            // The broker checks the topics only of a group that it has found.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The progress of a share group in all partitions for which it has state.
    pub async fn share_group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareOffset>, ClientError> {
        self.with_coordinator(group, |connection, broker| async move {
            let coordinator = GroupCoordinator { connection, broker };
            let mut offsets = BTreeMap::new();
            for (_, partitions) in coordinator.share_offsets(&[group]).await? {
                for (name, offset) in partitions? {
                    match offset {
                        // The topic was deleted in the meantime.
                        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                        offset => offsets.extend([(name, offset?)]),
                    }
                }
            }
            Ok(offsets)
        })
        .await
    }

    /// Sets the start offsets of a share group without members, and creates the group if it does
    /// not exist. The group forgets which later records it has finished.
    pub async fn set_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let partitions = offsets.iter().map(|(name, offset)| {
            let partition = AlterShareGroupOffsetsRequestPartition {
                partition_index: name.partition,
                start_offset: *offset,
                ..Default::default()
            };
            (name, partition)
        });
        let topics = by_topic(partitions).map(|(name, partitions)| {
            let topic_name = name.into();
            AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() }
        });
        let topics = topics.collect();
        let request =
            &AlterShareGroupOffsetsRequest { group_id: group.into(), topics, ..Default::default() };
        self.with_coordinator(group, |connection, _| async move {
            let response = connection.send(request).await?;
            check(&format!("group {group}"), response.error_code, response.error_message.as_ref())?;
            let mut results = Vec::new();
            for topic in response.responses {
                for at in topic.partitions {
                    let name = TopicPartition::new(topic.topic_name.as_str(), at.partition_index);
                    let subject = format!("offset of {name} in group {group}");
                    match check(&subject, at.error_code, at.error_message.as_ref()) {
                        Err(error) if is_transient(&error) => return Err(error),
                        result => results.push((name, result)),
                    }
                }
            }
            Ok(results)
        })
        .await
    }

    /// Deletes the progress of a share group without members in these topics.
    pub async fn delete_share_group_offsets(
        &self,
        group: &str,
        topics: &[String],
    ) -> Result<Results<String, ()>, ClientError> {
        let mut request =
            DeleteShareGroupOffsetsRequest { group_id: group.into(), ..Default::default() };
        for topic in topics {
            request.topics.push(deleted::DeleteShareGroupOffsetsRequestTopic {
                topic_name: topic.into(),
                ..Default::default()
            });
        }
        let request = &request;
        self.with_coordinator(group, |connection, _| async move {
            let response = connection.send(request).await?;
            check(&format!("group {group}"), response.error_code, response.error_message.as_ref())?;
            let mut results = Vec::new();
            for topic in response.responses {
                let subject = format!("offsets of topic {} in group {group}", topic.topic_name);
                let result = check(&subject, topic.error_code, topic.error_message.as_ref());
                results.push((topic.topic_name.to_string(), result));
            }
            Ok(results)
        })
        .await
    }
}

/// The protocol calls an unknown partition retriable, but here it is the user's mistake.
fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
}

/// Leaves the id and the coordinator to the caller.
pub(super) async fn describe(
    connection: &Connection,
    group: &str,
) -> Result<GroupDescription, ClientError> {
    let request = ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    let mut response = connection.send(&request).await?;
    let found = response.groups.pop().ok_or_else(|| not_found(group))?;
    check(&format!("group {group}"), found.error_code, found.error_message.as_ref())?;
    Ok(GroupDescription {
        kind: "share",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epoch: Some(found.group_epoch),
        assignment_epoch: Some(found.assignment_epoch),
        members: found.members.iter().map(member).collect(),
        ..GroupDescription::default()
    })
}

fn member(member: &Member) -> GroupMember {
    let topics = member.assignment.topic_partitions.iter();
    let assignment = topics.flat_map(|topic| partitions_of(&topic.topic_name, &topic.partitions));
    GroupMember {
        id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: assignment.collect(),
        epoch: Some(member.member_epoch),
        ..GroupMember::default()
    }
}
