//! Reads of a shard: lists and descriptions of groups, and their offsets.
//!
//! A shard is the state of one partition of `__consumer_offsets`. It includes records that are not
//! committed yet, so handlers hold their replies back until they are.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::types::TopicPartition;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::{Group, GroupShard};
use crate::classic::State;
use crate::offsets::CommittedOffset;

/// A group as ListGroups shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub id: Arc<str>,
    /// For example `consumer` or `connect`; empty for a group that only has offsets.
    pub protocol_type: String,
    pub state: &'static str,
    /// Kafka's group type: `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// The number of members.
    pub size: usize,
}

/// A classic group as DescribeGroups shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribedGroup {
    pub state: &'static str,
    pub protocol_type: String,
    /// Empty unless the group is stable.
    pub protocol: String,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub id: Arc<str>,
    pub instance_id: Option<Arc<str>>,
    pub client_id: String,
    pub client_host: String,
    /// For the group's protocol; empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// A group's offset of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchedOffset {
    Committed(CommittedOffset),
    Missing,
    /// An open transaction may change the offset.
    Unstable,
}

impl GroupShard {
    /// Checks whether a member may fetch the group's offsets in this epoch; -1 is for clients that
    /// are not members.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID or STALE_MEMBER_EPOCH.
    pub fn check_fetch(
        &self,
        group_id: &str,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<(), ErrorCode> {
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => group.check_fetch(member_id, member_epoch),
            Some(Group::Streams(group)) => group.roster().check_fetch(member_id, member_epoch),
            Some(Group::Classic(_) | Group::Share(_)) | None => Ok(()),
        }
    }

    pub fn list(&self) -> Vec<ListedGroup> {
        let listed = self.groups.iter().map(|(id, group)| ListedGroup {
            id: id.clone(),
            protocol_type: group.protocol_type().to_owned(),
            state: group.state_name(),
            kind: group.kind(),
            size: group.size(),
        });
        listed.collect()
    }

    /// Describes a classic group. `None` if there is no such group, or it is of another kind.
    pub fn describe(&self, id: &str) -> Option<DescribedGroup> {
        let Some(Group::Classic(group)) = self.groups.get(id) else { return None };
        let is_stable = group.state() == State::Stable;
        let protocol = group.protocol().filter(|_| is_stable).unwrap_or_default();
        let members = group.members().map(|member| DescribedMember {
            id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            metadata: if is_stable { member.metadata(protocol) } else { Bytes::new() },
            assignment: member.assignment.clone(),
        });
        Some(DescribedGroup {
            state: group.state().name(),
            protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
            protocol: protocol.to_owned(),
            members: members.collect(),
        })
    }

    /// A group's offset of a partition. With `require_stable`, an offset in an open transaction
    /// makes it unstable.
    pub fn fetch_offset(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
        require_stable: bool,
    ) -> FetchedOffset {
        if require_stable && self.offsets.is_pending(group_id, topic, partition) {
            return FetchedOffset::Unstable;
        }
        match self.offsets.get(group_id, topic, partition) {
            Some(offset) => FetchedOffset::Committed(offset.clone()),
            None => FetchedOffset::Missing,
        }
    }

    /// The committed offsets of all groups, without those of deleted topics.
    pub fn committed_offsets(&self, image: &MetadataImage) -> Vec<(Arc<str>, TopicPartition, i64)> {
        let mut all = Vec::new();
        for group in self.offsets.groups() {
            for (topic, partitions) in self.offsets.of_group(group).into_iter().flatten() {
                for (partition, committed) in partitions {
                    if committed.is_hidden(topic, image) {
                        continue;
                    }
                    let name = TopicPartition::new(topic.clone(), *partition);
                    all.push((group.clone(), name, committed.offset));
                }
            }
        }
        all
    }

    /// All partitions with a committed offset of this group, in order. As in Kafka, one that only
    /// has an offset in an open transaction is not among them.
    pub fn partitions_with_offsets(&self, group_id: &str) -> Vec<(Arc<str>, i32)> {
        let topics = self.offsets.of_group(group_id).into_iter().flatten();
        let partitions = topics.flat_map(|(topic, partitions)| {
            partitions.keys().map(move |partition| (topic.clone(), *partition))
        });
        partitions.collect()
    }
}
