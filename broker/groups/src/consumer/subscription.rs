//! Subscriptions of consumer group members (KIP-848): regular expressions, the topics that they
//! match, and a hash that shows when subscribed topics change.

use std::collections::BTreeSet;

use ottla_common::name_pattern::compile;
use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::wire::KafkaString;

/// The topics that a regular expression matched when it was last resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedRegex {
    pub topics: BTreeSet<KafkaString>,
    /// The zxid of the metadata image that it was resolved against.
    pub version: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// Finds the topics that a regular expression matches. One that does not compile, which only an
/// older log can contain, matches none. As in Kafka, internal topics match like others.
pub(crate) fn resolve(pattern: &str, image: &MetadataImage, timestamp_ms: i64) -> ResolvedRegex {
    let topics = match compile(pattern) {
        Ok(regex) => {
            let names = image.topics.values().filter(|topic| regex.is_match(&topic.name));
            names.map(|topic| KafkaString::from(&*topic.name)).collect()
        }
        Err(_) => BTreeSet::new(),
    };
    ResolvedRegex { topics, version: image.zxid.0, timestamp_ms }
}

/// The ids and partition counts of the topics that exist.
pub(crate) fn existing<'a>(
    names: impl IntoIterator<Item = &'a KafkaString>,
    image: &MetadataImage,
) -> Vec<(TopicId, i32)> {
    let topics = names.into_iter().filter_map(|name| image.topic(name));
    let count = |len: usize| i32::try_from(len).unwrap_or(i32::MAX);
    topics.map(|topic| (topic.id, count(topic.partitions.len()))).collect()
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
    let topics = existing(names, image);
    if topics.is_empty() {
        return 0;
    }
    // FNV-1a.
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    let mut add = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for (id, partitions) in topics {
        add(&id.0);
        add(&partitions.to_be_bytes());
    }
    i64::from_be_bytes(hash.to_be_bytes())
}
