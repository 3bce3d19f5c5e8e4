//! What follows from a topology and the cluster's topics: the partition counts of internal topics,
//! the tasks, and what keeps the group from running. Rules and messages are Kafka's.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::topic_name::TOPIC_NAME_SIZE_MAX;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::TASKS_PER_GROUP_MAX;
use ottla_protocol::messages::records::streams_group_topology::{
    CopartitionGroup, Subtopology, TopicInfo,
};
use ottla_protocol::wire::KafkaString;

use super::topology::{Topology, inputs};
use crate::membership::epochs::{count, metadata_hash};

/// How many topics a message names.
const NAMED_MAX: usize = 3;

/// What a heartbeat's response may say besides the assignment. The numbers are the protocol's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

/// Partition counts by topic.
type Counts = BTreeMap<KafkaString, i32>;

#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// The hash of the topics that it was computed from.
    pub metadata_hash: i64,
    /// The number of tasks of each subtopology. Empty unless the source topics are in order.
    pub task_counts: BTreeMap<KafkaString, i32>,
    /// The partition counts of the internal topics.
    pub counts: Counts,
    /// The internal topics that do not exist, with their partition counts.
    pub missing: Vec<TopicInfo>,
    /// Why no tasks can be assigned.
    pub obstacle: Option<(StatusCode, String)>,
}

impl Layout {
    pub(super) fn of(topology: &Topology, image: &MetadataImage) -> Self {
        let metadata_hash = metadata_hash(topology.required_topics(), image);
        let existing = |name: &str| image.topic(name).map(|topic| count(topic.partitions.len()));
        let blocked =
            |code, text| Self { metadata_hash, obstacle: Some((code, text)), ..Self::default() };
        let sources = topology.subtopologies().flat_map(|part| &part.source_topics);
        let mut absent = BTreeSet::new();
        absent.extend(sources.map(KafkaString::as_str).filter(|name| existing(name).is_none()));
        if !absent.is_empty() {
            let text = format!("Source topics {} are missing.", summary(absent.into_iter()));
            return blocked(StatusCode::MissingSourceTopics, text);
        }
        match Self::compute(topology, &existing) {
            Ok(layout) => Self { metadata_hash, ..layout },
            Err(text) => blocked(StatusCode::IncorrectlyPartitionedTopics, text),
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.obstacle.is_none()
    }

    fn compute(
        topology: &Topology,
        existing: &impl Fn(&str) -> Option<i32>,
    ) -> Result<Self, String> {
        let mut counts = repartition_counts(topology, existing)?;
        for part in topology.subtopologies() {
            for group in &part.copartition_groups {
                copartition(part, group, existing, &mut counts)?;
            }
        }
        let mut task_counts = BTreeMap::new();
        for part in topology.subtopologies() {
            let read = inputs(part).filter_map(|name| existing(name).or(counts.get(name).copied()));
            let tasks = read.max().unwrap_or(0);
            task_counts.insert(part.subtopology_id.clone(), tasks);
            counts.extend(part.state_changelog_topics.iter().map(|it| (it.name.clone(), tasks)));
        }
        let tasks: i64 = task_counts.values().copied().map(i64::from).sum();
        if usize::try_from(tasks).is_ok_and(|tasks| tasks > TASKS_PER_GROUP_MAX) {
            return Err(format!(
                "The topology has {tasks} tasks, and the limit is {TASKS_PER_GROUP_MAX}. Use \
                 topics with fewer partitions, or split the application."
            ));
        }
        let mut missing = BTreeMap::new();
        for part in topology.subtopologies() {
            for topic in part.repartition_source_topics.iter().chain(&part.state_changelog_topics) {
                let (name, partitions) = (&topic.name, counts.get(&topic.name).map_or(0, |n| *n));
                match existing(name) {
                    Some(found) if found != partitions => {
                        return Err(format!(
                            "Existing topic {name} has different number of partitions: expected \
                             {partitions}, found {found}"
                        ));
                    }
                    Some(_) => {}
                    None => {
                        missing.insert(name.as_str(), TopicInfo { partitions, ..topic.clone() });
                    }
                }
            }
        }
        let obstacle = (!missing.is_empty()).then(|| {
            let text = format!("Internal topics are missing: {}", summary(missing.keys().copied()));
            (StatusCode::MissingInternalTopics, text)
        });
        let missing = missing.into_values().collect();
        Ok(Self { metadata_hash: 0, task_counts, counts, missing, obstacle })
    }
}

/// The partition count of each repartition topic: the one that the topology names, or else the
/// largest of the topics that flow into it. `source` has the counts of the source topics.
pub(super) fn repartition_counts(
    topology: &Topology,
    source: impl Fn(&str) -> Option<i32>,
) -> Result<Counts, String> {
    let topics = || topology.subtopologies().flat_map(|part| &part.repartition_source_topics);
    let mut fixed = Counts::new();
    fixed.extend(
        topics().filter(|it| it.partitions != 0).map(|it| (it.name.clone(), it.partitions)),
    );
    let mut counts = fixed.clone();
    // Counts only grow, and each round carries them at least one subtopology further.
    let mut has_grown = true;
    while std::mem::take(&mut has_grown) {
        for part in topology.subtopologies() {
            let external = part.source_topics.iter().filter_map(|name| source(name));
            let internal = part.repartition_source_topics.iter();
            let internal = internal.filter_map(|topic| counts.get(&topic.name).copied());
            let Some(largest) = external.chain(internal).max() else { continue };
            for sink in part.repartition_sink_topics.iter().filter(|it| !fixed.contains_key(*it)) {
                if counts.get(sink).is_none_or(|known| *known < largest) {
                    counts.insert(sink.clone(), largest);
                    has_grown = true;
                }
            }
        }
    }
    match topics().find(|topic| !counts.contains_key(&topic.name)) {
        Some(topic) => Err(format!(
            "Failed to compute number of partitions for repartition topic {}: no source topic \
             flows into it.",
            topic.name
        )),
        None => Ok(counts),
    }
}

/// Gives the repartition topics of a copartition group one count: that of its source topics, or
/// else that which the topology names for one of them, or else their largest.
fn copartition(
    part: &Subtopology,
    group: &CopartitionGroup,
    existing: &impl Fn(&str) -> Option<i32>,
    counts: &mut Counts,
) -> Result<(), String> {
    let of = |name: &KafkaString| existing(name).or(counts.get(name).copied()).unwrap_or(0);
    let repartitioned: Vec<(&TopicInfo, i32)> =
        picked(&part.repartition_source_topics, &group.repartition_source_topics)
            .map(|topic| (topic, of(&topic.name)))
            .collect();
    let mut binding = BTreeMap::new();
    binding.extend(picked(&part.source_topics, &group.source_topics).map(|name| (name, of(name))));
    if binding.is_empty() {
        let fixed = repartitioned.iter().filter(|(topic, _)| topic.partitions != 0);
        binding.extend(fixed.map(|(topic, count)| (&topic.name, *count)));
    }
    let largest = repartitioned.iter().map(|(_, count)| *count).max().unwrap_or(0);
    let wanted = binding.values().next().copied().unwrap_or(largest);
    if binding.values().any(|count| *count != wanted) {
        let all: Vec<String> = binding.iter().map(|(name, n)| format!("{name}={n}")).collect();
        let all = summary(all.iter().map(String::as_str));
        return Err(format!(
            "Following topics do not have the same number of partitions: [{{{all}}}]"
        ));
    }
    for (topic, count) in repartitioned {
        if topic.partitions != 0 && count != wanted {
            return Err(format!(
                "Number of partitions [{count}] of repartition topic [{}] doesn't match number of \
                 partitions [{wanted}] of the source topic.",
                topic.name
            ));
        }
        counts.insert(topic.name.clone(), wanted);
    }
    Ok(())
}

fn picked<'a, T>(all: &'a [T], indexes: &'a [i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(move |index| all.get(usize::try_from(*index).ok()?))
}

/// The first names of a list, for a message that must fit into a response.
pub(super) fn summary<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let clipped = |name: &str| name.chars().take(2 * TOPIC_NAME_SIZE_MAX).collect();
    let first: Vec<String> = names.take(NAMED_MAX).map(clipped).collect();
    match more {
        0 => first.join(", "),
        _ => format!("{} and {more} additional topics", first.join(", ")),
    }
}
