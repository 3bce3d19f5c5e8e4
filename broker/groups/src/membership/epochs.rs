//! The epoch of a group, the epoch of its target assignment, and the hash that shows when topics
//! call for a new epoch.

use std::hash::Hasher;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::wire::KafkaString;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    Empty,
    /// The topics of a streams group do not fit its topology.
    NotReady,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members do not own their target yet.
    Reconciling,
    /// All members own their target.
    Stable,
}

impl GroupState {
    /// The name that Kafka's responses use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupEpochs {
    pub group: i32,
    /// When the record of `group` was written, in wall time. For a group without members, that is
    /// when the last one left.
    pub since_ms: i64,
    /// A hash of the group's topics as of `group`.
    pub metadata_hash: i64,
    /// The group epoch that the targets were made for.
    pub assignment: i32,
    /// When the targets were made, in wall time; 0 if the next ones need not wait for the
    /// assignment interval.
    pub assigned_at_ms: i64,
}

impl Default for GroupEpochs {
    /// The first member raises the epoch to 2, which is also the first one that Kafka records.
    fn default() -> Self {
        Self { group: 1, since_ms: 0, metadata_hash: 0, assignment: 1, assigned_at_ms: 0 }
    }
}

impl GroupEpochs {
    pub(crate) fn next(&self) -> i32 {
        self.group.saturating_add(1)
    }

    /// Whether a group in `epoch` needs new targets, and the assignment interval is over.
    pub(crate) fn is_assignment_due(&self, epoch: i32, now_ms: i64, interval_ms: i32) -> bool {
        self.assignment < epoch && !is_within(self.assigned_at_ms, interval_ms, now_ms)
    }
}

/// Whether less than `duration_ms` have passed since a wall time. False if the clock was set back,
/// so that nothing waits for it to catch up.
pub(crate) fn is_within(since_ms: i64, duration_ms: i32, now_ms: i64) -> bool {
    (0..i64::from(duration_ms)).contains(&now_ms.saturating_sub(since_ms))
}

/// The ids and partition counts of the topics that exist.
pub(crate) fn existing<'a>(
    names: impl IntoIterator<Item = &'a KafkaString>,
    image: &MetadataImage,
) -> Vec<(TopicId, i32)> {
    let topics = names.into_iter().filter_map(|name| image.topic(name));
    topics.map(|topic| (topic.id, count(topic.partitions.len()))).collect()
}

/// A number of partitions.
pub(crate) fn count(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

/// A hash that changes when one of these topics is created, deleted, created again or gets
/// partitions. 0 if none exists.
///
/// A changed hash bumps the group epoch. Kafka records a different hash in the same field, so a
/// group whose records Kafka has written rebalances once more than necessary.
pub(crate) fn metadata_hash<'a>(
    names: impl IntoIterator<Item = &'a KafkaString>,
    image: &MetadataImage,
) -> i64 {
    hash_of_topics(&existing(names, image))
}

pub(crate) fn hash_of_topics(topics: &[(TopicId, i32)]) -> i64 {
    if topics.is_empty() {
        return 0;
    }
    let mut hash = Fnv::default();
    for (id, partitions) in topics {
        hash.write(&id.0);
        hash.write(&partitions.to_be_bytes());
    }
    i64::from_be_bytes(hash.finish().to_be_bytes())
}

/// FNV-1a. Unlike the hasher of the standard library, it is the same on all brokers.
pub(crate) struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
