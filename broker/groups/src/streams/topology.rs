//! The topology of a streams group: its subtopologies, and the topics that they read and write.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::records::streams_group_topology::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicConfig, TopicInfo,
};
use ottla_protocol::messages::streams_group_heartbeat::request;
use ottla_protocol::wire::KafkaString;

#[derive(Clone, Debug, PartialEq)]
pub struct Topology {
    epoch: i32,
    subtopologies: BTreeMap<KafkaString, Subtopology>,
    /// The subtopology that reads each source and repartition topic.
    readers: BTreeMap<KafkaString, KafkaString>,
    /// All topics that must exist.
    required: BTreeSet<KafkaString>,
}

impl Topology {
    /// Shares the memory of the record.
    pub(super) fn from_record(value: &StreamsGroupTopologyValue) -> Self {
        Self::new(value.epoch, value.subtopologies.iter().cloned())
    }

    /// Copies all strings, so that the topology does not keep the request's frame alive.
    pub(super) fn from_request(topology: &request::Topology) -> Self {
        Self::new(topology.epoch, topology.subtopologies.iter().map(stored))
    }

    fn new(epoch: i32, parts: impl Iterator<Item = Subtopology>) -> Self {
        let (mut subtopologies, mut readers) = (BTreeMap::new(), BTreeMap::new());
        let mut required = BTreeSet::new();
        for part in parts {
            readers.extend(inputs(&part).map(|name| (name.clone(), part.subtopology_id.clone())));
            let changelogs = part.state_changelog_topics.iter().map(|topic| &topic.name);
            required.extend(inputs(&part).chain(changelogs).cloned());
            subtopologies.insert(part.subtopology_id.clone(), part);
        }
        Self { epoch, subtopologies, readers, required }
    }

    pub(super) fn to_record(&self) -> StreamsGroupTopologyValue {
        let subtopologies = self.subtopologies.values().cloned().collect();
        StreamsGroupTopologyValue { epoch: self.epoch, subtopologies, ..Default::default() }
    }

    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// In the order of their ids.
    pub(super) fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        self.subtopologies.values()
    }

    pub(super) fn subtopology(&self, id: &str) -> Option<&Subtopology> {
        self.subtopologies.get(id)
    }

    pub(super) fn reader_of(&self, topic: &str) -> Option<&KafkaString> {
        self.readers.get(topic)
    }

    pub(super) fn required_topics(&self) -> &BTreeSet<KafkaString> {
        &self.required
    }
}

/// The topics that a subtopology reads.
pub(super) fn inputs(part: &Subtopology) -> impl Iterator<Item = &KafkaString> {
    let repartitioned = part.repartition_source_topics.iter().map(|topic| &topic.name);
    part.source_topics.iter().chain(repartitioned)
}

/// All names of topics in the topology of a request, some perhaps more than once.
pub fn named_topics(topology: &request::Topology) -> impl Iterator<Item = &KafkaString> {
    topology.subtopologies.iter().flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        let plain = part.source_topics.iter().chain(&part.repartition_sink_topics);
        plain.chain(internal.map(|topic| &topic.name))
    })
}

fn stored(part: &request::Subtopology) -> Subtopology {
    let names = |names: &[KafkaString]| names.iter().map(KafkaString::detached).collect();
    let groups = part.copartition_groups.iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        unknown_tagged_fields: Vec::new(),
    });
    Subtopology {
        subtopology_id: part.subtopology_id.detached(),
        source_topics: names(&part.source_topics),
        source_topic_regex: names(&part.source_topic_regex),
        state_changelog_topics: part.state_changelog_topics.iter().map(stored_topic).collect(),
        repartition_sink_topics: names(&part.repartition_sink_topics),
        repartition_source_topics: part
            .repartition_source_topics
            .iter()
            .map(stored_topic)
            .collect(),
        copartition_groups: groups.collect(),
        unknown_tagged_fields: Vec::new(),
    }
}

fn stored_topic(topic: &request::TopicInfo) -> TopicInfo {
    let configs = topic.topic_configs.iter().map(|config| TopicConfig {
        key: config.key.detached(),
        value: config.value.detached(),
        unknown_tagged_fields: Vec::new(),
    });
    TopicInfo {
        name: topic.name.detached(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs.collect(),
        unknown_tagged_fields: Vec::new(),
    }
}
