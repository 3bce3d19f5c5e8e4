//! Asks one broker about many of its groups at once. The console and a mirror read all groups again
//! and again, and cannot afford to look up the coordinator of each and ask it separately.
//!
//! Nothing here is retried: a group that has moved gets an error, and the next listing finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::describe_groups::DescribeGroupsRequest;
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets::request as share_offsets;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::OffsetFetchRequestGroup;
use ottla_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;

use super::{Admin, Results, check};
use crate::membership::TOPIC_NAMES_UNTIL;

/// The first versions of OffsetFetch with `require_stable`, and with several groups.
const STABLE_FROM: i16 = 7;
const SEVERAL_GROUPS_FROM: i16 = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    pub id: String,
    /// `classic`, `consumer`, `share`, `streams`, or empty if the broker is too old to report it.
    pub kind: String,
    /// `consumer` for consumer groups; Kafka Connect and others have their own.
    pub protocol_type: String,
    /// The broker's name of the state, such as `Stable`. Empty before Kafka 2.6.
    pub state: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub state: String,
    pub members: usize,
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

/// A group's offsets in all topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedOffsets {
    pub committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// The partitions whose offsets are withheld, since an open transaction may change them.
    pub unstable: BTreeSet<TopicPartition>,
}

/// The progress of a share group in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareOffset {
    /// All records before this offset are finished. `None` until the group has fetched.
    pub start: Option<i64>,
    pub leader_epoch: Option<i32>,
    /// The unfinished records from `start` on. `None` before Kafka 4.2, and if the partition's
    /// leader does not answer.
    pub lag: Option<i64>,
}

/// Reads the offsets of one group from an OffsetFetch response. A macro, since the protocol has the
/// same fields in two types, for versions with one group and with several.
macro_rules! committed_offsets {
    ($id:expr, $answer:expr) => {{
        let mut offsets = FetchedOffsets::default();
        for topic in &$answer.topics {
            let name: Arc<str> = topic.name.as_str().into();
            for at in &topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), at.partition_index);
                // -1 stands for no offset, and for no epoch.
                let (offset, epoch) = (at.committed_offset, at.committed_leader_epoch);
                if ErrorCode::from_code(at.error_code) == ErrorCode::UnstableOffsetCommit {
                    offsets.unstable.insert(partition);
                } else if at.error_code == 0 && offset >= 0 {
                    let leader_epoch = (epoch >= 0).then_some(epoch);
                    let metadata = at.metadata.as_deref().unwrap_or_default().to_owned();
                    let committed = CommittedOffset { offset, leader_epoch, metadata };
                    offsets.committed.insert(partition, committed);
                }
            }
        }
        let checked = check(&format!("offsets of group {}", $id), $answer.error_code, None);
        ($id.to_string(), checked.map(|()| offsets))
    }};
}

/// A broker, as the coordinator of its groups.
pub struct GroupCoordinator {
    pub(super) connection: Connection,
    pub(super) broker: BrokerId,
}

impl Admin {
    pub async fn groups_of(&self, broker: BrokerId) -> Result<GroupCoordinator, ClientError> {
        Ok(GroupCoordinator { connection: self.cluster.connection(broker).await?, broker })
    }
}

impl GroupCoordinator {
    /// The broker's groups, sorted by id.
    pub async fn list(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let response = self.connection.send(&ListGroupsRequest::default()).await?;
        check(&format!("groups of broker {}", self.broker), response.error_code, None)?;
        let groups = response.groups.into_iter().map(|group| ListedGroup {
            id: group.group_id.to_string(),
            kind: group.group_type.to_lowercase(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort();
        Ok(groups)
    }

    /// Sends one request for each kind that is among `groups`.
    pub async fn summaries(
        &self,
        groups: &[&ListedGroup],
    ) -> Result<Results<String, GroupSummary>, ClientError> {
        let [mut classic, mut consumer, mut share, mut streams] = [const { Vec::new() }; 4];
        for group in groups {
            let ids = match group.kind.as_str() {
                "consumer" => &mut consumer,
                "share" => &mut share,
                "streams" => &mut streams,
                _ => &mut classic,
            };
            ids.push(group.id.as_str().into());
        }
        let mut results = Vec::new();
        // The four responses have these fields in common, but no type.
        macro_rules! describe {
            ($request:ident { $field:ident: $ids:ident }) => {
                if !$ids.is_empty() {
                    let request = $request { $field: $ids, ..Default::default() };
                    for group in self.connection.send(&request).await?.groups {
                        let (id, state) = (group.group_id.to_string(), group.group_state.into());
                        let summary = GroupSummary { state, members: group.members.len() };
                        let checked = check(&format!("group {id}"), group.error_code, None);
                        results.push((id, checked.map(|()| summary)));
                    }
                }
            };
        }
        describe!(DescribeGroupsRequest { groups: classic });
        describe!(ConsumerGroupDescribeRequest { group_ids: consumer });
        describe!(ShareGroupDescribeRequest { group_ids: share });
        describe!(StreamsGroupDescribeRequest { group_ids: streams });
        Ok(results)
    }

    /// The committed offsets of groups in all topics. `require_stable` withholds those that an
    /// open transaction may change, if the broker can tell (from Kafka 2.5 on).
    pub async fn offsets(
        &self,
        groups: &[&str],
        require_stable: bool,
    ) -> Result<Results<String, FetchedOffsets>, ClientError> {
        let version = self.connection.version_of::<OffsetFetchRequest>(TOPIC_NAMES_UNTIL)?;
        let require_stable = require_stable && version >= STABLE_FROM;
        let mut request = OffsetFetchRequest { require_stable, ..Default::default() };
        if version >= SEVERAL_GROUPS_FROM {
            for &group in groups {
                let group_id = group.into();
                request.groups.push(OffsetFetchRequestGroup {
                    group_id,
                    topics: None,
                    ..Default::default()
                });
            }
            let answers = self.connection.dispatch(version, &request).await?.await?.groups;
            return Ok(answers
                .iter()
                .map(|group| committed_offsets!(group.group_id, group))
                .collect());
        }
        // One request for each group, pipelined to save the round trips.
        let mut pending = Vec::new();
        for &group in groups {
            (request.group_id, request.topics) = (group.into(), None);
            pending.push((group, self.connection.dispatch(version, &request).await?));
        }
        let mut results = Vec::new();
        for (group, answer) in pending {
            let answer = answer.await?;
            results.push(committed_offsets!(group, answer));
        }
        Ok(results)
    }

    /// The progress of share groups. Other brokers store it, so single partitions can fail.
    pub async fn share_offsets(
        &self,
        groups: &[&str],
    ) -> Result<Results<String, Results<TopicPartition, ShareOffset>>, ClientError> {
        let mut request = DescribeShareGroupOffsetsRequest::default();
        for &group in groups {
            request.groups.push(share_offsets::DescribeShareGroupOffsetsRequestGroup {
                group_id: group.into(),
                topics: None,
                ..Default::default()
            });
        }
        let mut results = Vec::new();
        for group in self.connection.send(&request).await?.groups {
            let subject = format!("offsets of group {}", group.group_id);
            let mut partitions = Vec::new();
            for topic in &group.topics {
                let name: Arc<str> = topic.topic_name.as_str().into();
                for at in &topic.partitions {
                    let offset = ShareOffset {
                        start: (at.start_offset >= 0).then_some(at.start_offset),
                        leader_epoch: (at.leader_epoch >= 0).then_some(at.leader_epoch),
                        lag: (at.lag >= 0).then_some(at.lag),
                    };
                    let checked = check(&subject, at.error_code, at.error_message.as_ref());
                    let partition = TopicPartition::new(Arc::clone(&name), at.partition_index);
                    partitions.push((partition, checked.map(|()| offset)));
                }
            }
            let checked = check(&subject, group.error_code, group.error_message.as_ref());
            results.push((group.group_id.to_string(), checked.map(|()| partitions)));
        }
        Ok(results)
    }
}
