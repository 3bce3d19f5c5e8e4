//! Where a group in a topic's `retention.groups` begins in a partition without an offset, such as
//! an added one: at its start. The records were kept for the group, and `auto.offset.reset=latest`
//! would skip them. A group that has no offset in the whole topic chooses by itself.

use ottla_common::types::TopicId;
use ottla_groups::shard::{FetchedOffset, GroupShard};
use ottla_protocol::messages::offset_fetch::response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};

use crate::handlers::shared::context::Context;
use crate::handlers::shared::leader_offsets::leader_offsets;
use crate::replication::outcome::EARLIEST;

/// The partitions of one topic that a group is to read from their starts.
pub(super) struct Unread {
    group_id: String,
    topic_id: TopicId,
    partitions: Vec<i32>,
}

fn lacks_offset(partition: &OffsetFetchResponsePartitions) -> bool {
    partition.committed_offset == -1 && partition.error_code == 0
}

impl Unread {
    /// `found` is the answer that the group's offsets give for the topic `name`.
    pub(super) fn of(
        context: &Context,
        shard: &GroupShard,
        group_id: &str,
        name: &str,
        found: &OffsetFetchResponseTopics,
    ) -> Option<Self> {
        let (image, topic) = (&context.image, context.image.topic(name)?);
        let lacking = found.partitions.iter().filter(|partition| lacks_offset(partition));
        let mut partitions: Vec<i32> = lacking.map(|partition| partition.partition_index).collect();
        partitions.retain(|number| topic.partition(*number).is_some());
        let is_committed = |number| {
            let fetched = shard.fetch_offset(group_id, name, number, false);
            matches!(fetched, FetchedOffset::Committed(it) if !it.is_hidden(name, image))
        };
        let is_due = !partitions.is_empty()
            && context
                .parts
                .dynamic
                .topic(image, name)
                .retention_groups
                .iter()
                .any(|it| it == group_id)
            && (0_i32..).take(topic.partitions.len()).any(is_committed);
        is_due.then(|| Self { group_id: group_id.to_owned(), topic_id: topic.id, partitions })
    }
}

/// Puts the starts into the response. Offset 0 stands in for one whose leader does not answer.
pub(super) async fn fill(
    context: &Context,
    all: &[Unread],
    groups: &mut [OffsetFetchResponseGroup],
) {
    let keys = all.iter().flat_map(|it| it.partitions.iter().map(|number| (it.topic_id, *number)));
    let mut keys: Vec<_> = keys.collect();
    keys.sort_unstable();
    keys.dedup();
    let starts = leader_offsets(context, EARLIEST, &keys).await;
    for Unread { group_id, topic_id, partitions } in all {
        let name = context.image.topic_by_id(*topic_id).map(|topic| &*topic.name);
        let own = groups.iter_mut().filter(|group| group.group_id.as_str() == group_id);
        let topics = own.flat_map(|group| &mut group.topics);
        let topics = topics.filter(|it| it.topic_id == *topic_id || Some(it.name.as_str()) == name);
        for partition in topics.flat_map(|topic| &mut topic.partitions) {
            let number = partition.partition_index;
            if lacks_offset(partition) && partitions.contains(&number) {
                partition.committed_offset = starts.get(&(*topic_id, number)).copied().unwrap_or(0);
            }
        }
    }
}
