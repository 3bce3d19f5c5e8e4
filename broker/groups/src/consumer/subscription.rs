//! Subscriptions of consumer group members (KIP-848): regular expressions, and the topics that they
//! match.

use std::collections::BTreeSet;

use ottla_common::name_pattern::compile;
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
