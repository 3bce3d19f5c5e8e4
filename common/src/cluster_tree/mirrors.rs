//! The znodes of mirroring: links, what they have copied and handed over, the state of each
//! mirrored topic, and the cluster's range of producer IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{InvalidValue, TopicAssignment, codec, decode, encode, invalid_content};
use crate::mirror::{CutRecords, LinkSettings, MirrorState, StopReason};
use crate::types::TopicId;

const VERSION: i32 = 1;

/// Adds the format's version to a value.
#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: i32,
    #[serde(flatten)]
    value: T,
}

pub(super) fn encode_versioned(value: &impl Serialize) -> Vec<u8> {
    encode(&Versioned { version: VERSION, value })
}

/// Reads the version apart from the value: `flatten` cannot read maps with integer keys.
pub(super) fn decode_versioned<T: serde::de::DeserializeOwned>(
    data: &[u8],
) -> Result<T, InvalidValue> {
    #[derive(Deserialize)]
    struct Version {
        version: i32,
    }
    match decode::<Version>(data)?.version {
        VERSION => decode(data),
        version => invalid_content(format!("unknown version {version}")),
    }
}

/// A link to a source cluster. It holds the source's login, so only brokers may read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLink {
    pub settings: LinkSettings,
    /// Brokers refuse to copy from any other cluster at the same address.
    pub source_cluster_id: String,
    pub is_paused: bool,
}

impl MirrorLink {
    pub const PARENT: &str = "/mirrors";

    pub fn path(name: &str) -> String {
        format!("{}/{name}", Self::PARENT)
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        // The parser's error may quote the value.
        decode_versioned(data).or_else(|_| invalid_content("not a link of version 1 in JSON"))
    }
}

/// Hashes of the ACLs and quotas that a link last saw at its source. They tell what the source has
/// removed from what was added in this cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedAccess {
    pub acls: BTreeSet<u64>,
    pub quotas: BTreeSet<u64>,
}

impl CopiedAccess {
    pub fn path(link: &str) -> String {
        format!("{}/copied", MirrorLink::path(link))
    }

    codec!(encode_versioned, decode_versioned);
}

/// The topics that have passed from a link's source to this cluster, with their IDs at the source.
/// An entry outlives its topic, so that the link does not copy it again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedTopics {
    pub topics: BTreeMap<String, TopicId>,
}

impl OwnedTopics {
    pub fn path(link: &str) -> String {
        format!("{}/owned", MirrorLink::path(link))
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        decode_versioned(data)
    }
}

/// Makes a topic a mirror. The node is created and deleted with its topic. A change that begins or
/// ends copying raises the leader epochs of all partitions in the same transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    pub link: String,
    pub state: MirrorState,
    /// Zero if the source has no topic IDs.
    pub source_topic_id: TopicId,
    /// When the topic became a mirror. Wall time, like all times here.
    pub since_ms: i64,
    /// When the source of a compacted topic may remove tombstones that were not copied. It is put
    /// off now and then while copying works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_at_ms: Option<i64>,
    /// When an operator let the topic continue although it was outdated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub risked_at_ms: Option<i64>,
    /// The leader epoch in which a reversal has made a topic of this cluster a mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversed_in: Option<i32>,
    /// The keys of the configs that were set in this cluster. They do not follow the source.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own_configs: BTreeSet<String>,
    /// While draining or sealed: when the controller takes over from the broker that began it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<i64>,
    /// Once sealed: whether the topic was drained before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_drained: bool,
    /// Once sealed: all batches of lower leader epochs are the source's, and no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_epoch: Option<i32>,
    /// Once open: the offset at which copying has ended, by partition number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub end_offsets: Vec<i64>,
    /// Once open: whether the source has become a mirror of this topic. Its later records are ours.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copied_back: bool,
    /// Why all partitions have stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopReason>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped: BTreeMap<i32, StopReason>,
    /// The partitions that were copied while they were empty at offset 0. Their logs cannot show
    /// that, and a later start at the source is a gap for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub began_empty: BTreeSet<i32>,
    /// The partitions that may drop records to agree with the source, until they do agree.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub may_cut: BTreeSet<i32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cuts: BTreeMap<i32, CutRecords>,
}

impl MirroredTopic {
    pub fn path(topic: &str) -> String {
        format!("{}/mirror", TopicAssignment::path(topic))
    }

    pub fn stop_of(&self, partition: i32) -> Option<StopReason> {
        self.stop.or_else(|| self.stopped.get(&partition).copied())
    }

    codec!(encode_versioned, decode_versioned);
}

/// The producer IDs of a cluster that has had a link. Kafka counts from 0, and a cluster without a
/// range follows the clock, which stays below 2^52 for this century. All ranges are below 2^53, so
/// that JSON and JavaScript keep the IDs exact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdRange {
    pub first: i64,
}

impl ProducerIdRange {
    pub const PATH: &str = "/cluster/producer_id_range";
    pub const COUNT: i64 = 1 << 12;
    pub const LOWEST: i64 = 1 << 52;
    const SIZE: i64 = 1 << 40;

    /// The range with this number, modulo [`Self::COUNT`].
    pub fn numbered(number: i64) -> Self {
        Self { first: Self::LOWEST + number.rem_euclid(Self::COUNT) * Self::SIZE }
    }

    /// The range that has this ID.
    pub fn of(id: i64) -> Option<Self> {
        let number = id.checked_sub(Self::LOWEST).filter(|above| *above >= 0)? / Self::SIZE;
        (number < Self::COUNT).then(|| Self::numbered(number))
    }

    pub fn ids(self) -> Range<i64> {
        self.first..self.first + Self::SIZE
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let range: Self = decode_versioned(data)?;
        match Self::of(range.first) == Some(range) {
            true => Ok(range),
            false => invalid_content(format!("no range of producer IDs begins at {}", range.first)),
        }
    }
}
