//! The names of objects, below a cluster's prefix. Numbers have fixed widths, so that names sort as
//! their numbers do.

use ottla_common::types::TopicId;

pub const TOPICS: &str = "topics/";
pub const TAILS: &str = "tails/";
pub const TREE: &str = "tree/";
const MANIFESTS: &str = "manifests/";

pub fn topic_prefix(topic_id: TopicId) -> String {
    format!("{TOPICS}{topic_id}/")
}

/// The objects of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    pub topic_id: TopicId,
    pub partition: i32,
}

impl PartitionKey {
    pub fn prefix(self) -> String {
        format!("{}{}/", topic_prefix(self.topic_id), self.partition)
    }

    pub fn manifests(self) -> String {
        self.prefix() + MANIFESTS
    }

    pub fn manifest(self, name: &str) -> String {
        self.manifests() + name
    }

    pub(crate) fn object(self, generation: i32, offset: i64, nonce: u64, kind: &str) -> String {
        format!("{}{generation:010}-{offset:020}-{nonce:016x}.{kind}", self.prefix())
    }

    /// The partition that an object belongs to.
    pub fn of(key: &str) -> Option<Self> {
        let mut parts = key.strip_prefix(TOPICS)?.split('/');
        Some(Self { topic_id: parts.next()?.parse().ok()?, partition: parts.next()?.parse().ok()? })
    }
}

/// Orders the manifests of a partition. The *generation* is the writer's leader epoch, unless the
/// bucket has a higher one, as after a restore of the coordinators from an older copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub generation: i32,
    pub sequence: u64,
}

impl Rank {
    pub fn name(self, nonce: u64) -> String {
        format!("{:010}-{:020}-{nonce:016x}", self.generation, self.sequence)
    }

    /// Of a manifest's name or key. A piece or a page has its offset in the place of the sequence.
    /// `None` for an object that we did not write.
    pub fn of(key: &str) -> Option<Self> {
        let name = last_part(key);
        let name = name.strip_suffix(".log").or(name.strip_suffix(".page")).unwrap_or(name);
        let [generation, sequence, nonce] = name.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        u64::from_str_radix(nonce, 16).ok()?;
        Some(Self { generation: generation.parse().ok()?, sequence: sequence.parse().ok()? })
    }
}

pub fn last_part(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailName {
    pub written_at_ms: i64,
    pub broker_id: i32,
    /// Lets one request fetch the directory alone.
    pub directory_bytes: u64,
}

impl TailName {
    pub fn key(self, nonce: u64) -> String {
        let Self { written_at_ms, broker_id, directory_bytes } = self;
        format!("{TAILS}{:014}-{broker_id}-{directory_bytes}-{nonce:016x}", written_at_ms.max(0))
    }

    pub fn of(key: &str) -> Option<Self> {
        let [time, broker, size, nonce] = last_part(key).split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        u64::from_str_radix(nonce, 16).ok()?;
        Some(Self {
            written_at_ms: time.parse().ok()?,
            broker_id: broker.parse().ok()?,
            directory_bytes: size.parse().ok()?,
        })
    }
}

/// The order of the tree's backups. `sequence` is the time, or one more than the last backup's.
pub fn tree_key(incarnation: u32, sequence: u64, nonce: u64) -> String {
    let generation = i32::try_from(incarnation).unwrap_or(i32::MAX);
    format!("{TREE}{}", Rank { generation, sequence }.name(nonce))
}
