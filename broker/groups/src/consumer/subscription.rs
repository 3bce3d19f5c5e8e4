//! Subscriptions of consumer group members (KIP-848): regular expressions, the topics that they
//! match, and a hash that shows when subscribed topics change.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{SUBSCRIPTION_REGEX_LENGTH_MAX, SUBSCRIPTION_REGEX_SIZE_MAX};
use ottla_protocol::wire::KafkaString;
use regex::{Regex, RegexBuilder};

/// The topics that a regular expression matched when it was last resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<KafkaString>,
    /// The zxid of the metadata image that it was resolved against.
    pub version: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// Compiles a regular expression that has to match a whole name: that of a topic or a transactional
/// id. The syntax is that of RE2, as far as Rust's `regex` supports it. The compiled size is
/// bounded, and matching takes linear time.
///
/// # Errors
/// The syntax error, in one line.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > SUBSCRIPTION_REGEX_LENGTH_MAX {
        return Err(format!("longer than {SUBSCRIPTION_REGEX_LENGTH_MAX} bytes"));
    }
    let pattern = quotes_escaped(pattern);
    // Compiles the pattern alone first: otherwise `a)|(b` would be valid within the group.
    regex_of(&pattern)?;
    regex_of(&format!("^(?:{pattern})$"))
}

fn regex_of(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    let size = SUBSCRIPTION_REGEX_SIZE_MAX;
    builder.size_limit(size).dfa_size_limit(size).build().map_err(|error| {
        let text = error.to_string();
        let last = text.lines().last().unwrap_or_default();
        last.trim_start_matches("error: ").trim_end_matches('.').to_owned()
    })
}

/// Replaces `\Q…\E`, which quotes the text in between and which `regex` lacks, with escapes.
fn quotes_escaped(pattern: &str) -> String {
    let mut result = String::with_capacity(pattern.len());
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('\\', Some('Q')) => {
                chars.next();
                let rest: String = chars.clone().collect();
                let (quoted, _) = rest.split_once("\\E").unwrap_or((&rest, ""));
                result.push_str(&regex::escape(quoted));
                let end = quoted.chars().count() + if rest.contains("\\E") { 2 } else { 0 };
                chars.by_ref().take(end).for_each(drop);
            }
            // Consumes both characters of an escape, so that `\\Q` does not start a quote.
            ('\\', Some(next)) => {
                let _ = write!(result, "\\{next}");
                chars.next();
            }
            _ => result.push(c),
        }
    }
    result
}

/// Finds the topics that a regular expression matches. One that does not compile, which only an
/// older log can contain, matches none. As in Kafka, internal topics match like others.
pub fn resolve(pattern: &str, image: &MetadataImage, timestamp_ms: i64) -> ResolvedRegex {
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
pub fn existing<'a>(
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
pub fn metadata_hash<'a>(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regular_expressions_match_whole_names() {
        for (pattern, name, fits) in [
            ("fo.*", "foo", true),
            ("oo", "foo", false),
            ("a|b", "ab", false),
            ("^foo$", "foo", true),
            ("(?i)FOO", "foo", true),
            ("[[:alpha:]]+", "foo", true),
            (r"\Qa.b\E.", "a.bc", true),
            (r"\Qa.b\E.", "axbc", false),
            (r"\Qa+", "a+", true),
            (r"\d", "5", true),
            ("(?<n>foo)", "foo", true),
            ("", "", true),
        ] {
            assert_eq!(compile(pattern).unwrap().is_match(name), fits, "{pattern} {name}");
        }
    }

    #[test]
    fn invalid_and_huge_regular_expressions_are_refused() {
        for pattern in ["[", "(", ")(", "(?=a)b", "*", r"\h", "(a{999}){999}", "a)|(b"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
        assert!(compile(&"x".repeat(SUBSCRIPTION_REGEX_LENGTH_MAX + 1)).is_err());
    }
}
