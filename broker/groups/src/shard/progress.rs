//! Lists where all groups of a shard stand, for the broker's checks of lag and loss.

use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_retention::position::{Members, Progress};

use super::{Group, GroupShard};

/// A partition in which a group has an offset.
#[derive(Clone, Debug)]
pub struct GroupPartition {
    pub group: Arc<str>,
    pub name: TopicPartition,
    pub topic_id: TopicId,
    pub members: Members,
    /// Of a share group, whose progress only its share coordinators know.
    pub is_shared: bool,
    pub progress: Option<Progress>,
    /// Wall time; 0 for a share group.
    pub committed_at_ms: i64,
}

impl GroupShard {
    /// Group by group, and topic by topic. Omits topics that do not exist.
    pub fn group_partitions(&self, image: &MetadataImage) -> Vec<GroupPartition> {
        let mut all = Vec::new();
        for (id, group) in &self.groups {
            let partition_of = |topic: &TopicImage, number, members| GroupPartition {
                group: id.clone(),
                name: TopicPartition::new(topic.name.clone(), number),
                topic_id: topic.id,
                members,
                is_shared: matches!(group, Group::Share(_)),
                progress: None,
                committed_at_ms: 0,
            };
            if let Group::Share(share) = group {
                for (topic_id, numbers) in share.initialized() {
                    let Some(topic) = image.topic_by_id(*topic_id) else { continue };
                    let members = members(group, &topic.name);
                    all.extend(numbers.iter().map(|number| partition_of(topic, *number, members)));
                }
                continue;
            }
            for (name, offsets) in self.offsets.of_group(id).into_iter().flatten() {
                let Some(topic) = image.topic(name) else { continue };
                let members = members(group, name);
                let may_be_copied = members == Members::None
                    && image.mirrors.topic(name).is_some_and(|mirror| !mirror.state.is_open());
                for (number, committed) in offsets {
                    if committed.is_hidden(name, image) || topic.partition(*number).is_none() {
                        continue;
                    }
                    let is_copied = may_be_copied && committed.is_copied != Some(false);
                    let members = if is_copied { Members::AtSource } else { members };
                    let (offset, first) = (committed.offset, committed.first);
                    all.push(GroupPartition {
                        progress: Some(Progress { offset, finished: 0, first, members }),
                        committed_at_ms: committed.committed_at_ms,
                        ..partition_of(topic, *number, members)
                    });
                }
            }
        }
        all
    }

    /// The group's committed offset in each partition, without those of open transactions. `None`
    /// for a share group.
    pub fn offsets_in(
        &self,
        group: &str,
        partitions: &[(TopicId, i32)],
        image: &MetadataImage,
    ) -> Option<Vec<Option<i64>>> {
        if matches!(self.groups.get(group), Some(Group::Share(_))) {
            return None;
        }
        let offset = |&(topic_id, number): &(TopicId, i32)| {
            let committed = self.offsets.get(group, &image.topic_by_id(topic_id)?.name, number)?;
            (!committed.is_of_another(topic_id)).then_some(committed.offset)
        };
        Some(partitions.iter().map(offset).collect())
    }
}

fn members(group: &Group, topic: &str) -> Members {
    match group {
        _ if group.is_empty() => Members::None,
        // The broker cannot read the subscriptions of other protocols.
        Group::Classic(classic) if !classic.is_of_consumers() => Members::None,
        _ if group.is_subscribed(topic) => Members::Subscribed,
        _ => Members::Elsewhere,
    }
}
