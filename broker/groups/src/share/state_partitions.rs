//! The partitions of a share group that have state in `__share_group_state`, and their record.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::TopicId;
use ottla_metadata::image::TopicImage;
use ottla_protocol::messages::records::share_group_state_partition_metadata::{
    ShareGroupStatePartitionMetadataValue as StateValue, TopicInfo, TopicPartitionsInfo,
};
use ottla_protocol::wire::KafkaString;

use crate::assignors::Assignment;
use crate::membership::epochs::count;
use crate::membership::progress::add_partitions;

/// The start offset with which the partition's leader applies `share.auto.offset.reset`.
pub(super) const UNDECIDED_OFFSET: i64 = -1;

/// A topic, a partition and its start offset.
pub type StartOffset = (TopicId, i32, i64);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatePartitions {
    /// Partitions that may have state. Those whose initialization failed stay here, so that the
    /// group's deletion covers them.
    pub initializing: Assignment,
    pub initialized: Assignment,
    pub deleting: BTreeSet<TopicId>,
    /// The names of all these topics, which Kafka's record has too.
    pub names: BTreeMap<TopicId, KafkaString>,
}

impl StatePartitions {
    pub(super) fn from_record(value: &StateValue) -> Self {
        let mut state = Self::default();
        for (listed, all) in [
            (&value.initializing_topics, &mut state.initializing),
            (&value.initialized_topics, &mut state.initialized),
        ] {
            for topic in listed {
                add_partitions(all, topic.topic_id, &topic.partitions);
                state.names.insert(topic.topic_id, topic.topic_name.clone());
            }
        }
        for topic in &value.deleting_topics {
            state.deleting.insert(topic.topic_id);
            state.names.insert(topic.topic_id, topic.topic_name.clone());
        }
        state
    }

    pub(super) fn to_record(&self) -> StateValue {
        let name = |id: &TopicId| self.names.get(id).cloned().unwrap_or_default();
        let listed = |all: &Assignment| {
            let topics = all.iter().map(|(id, partitions)| TopicPartitionsInfo {
                topic_id: *id,
                topic_name: name(id),
                partitions: partitions.iter().copied().collect(),
                unknown_tagged_fields: Vec::new(),
            });
            topics.collect()
        };
        let deleting = self.deleting.iter().map(|id| TopicInfo {
            topic_id: *id,
            topic_name: name(id),
            unknown_tagged_fields: Vec::new(),
        });
        StateValue {
            initializing_topics: listed(&self.initializing),
            initialized_topics: listed(&self.initialized),
            deleting_topics: deleting.collect(),
            unknown_tagged_fields: Vec::new(),
        }
    }

    /// The partitions of a topic that have no state yet. Those that were added to a known topic
    /// start at 0: with `latest`, their first records would be skipped.
    pub(super) fn lacking(&self, topic: &TopicImage) -> impl Iterator<Item = StartOffset> {
        let (id, known) = (topic.id, self.initialized.get(&topic.id));
        let is_whole = known.is_some_and(|known| known.len() >= topic.partitions.len());
        let end = if is_whole { 0 } else { count(topic.partitions.len()) };
        let start_offset = if known.is_some() { 0 } else { UNDECIDED_OFFSET };
        let lacking = (0..end).filter(move |it| known.is_none_or(|known| !known.contains(it)));
        lacking.map(move |partition| (id, partition, start_offset))
    }

    pub(super) fn forget(&mut self, topic: &TopicId) -> BTreeSet<i32> {
        self.deleting.remove(topic);
        let lists = [self.initializing.remove(topic), self.initialized.remove(topic)];
        let mut partitions = BTreeSet::new();
        partitions.extend(lists.into_iter().flatten().flatten());
        partitions
    }
}
