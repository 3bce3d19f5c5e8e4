//! The znodes that hold the cluster's metadata: every path, and the encoding of every value.
//! Brokers, the CLI and the coordinator's Kafka front end all use this module.
//!
//! The paths and JSON values are those of Kafka's ZooKeeper mode, so that tools written for it find
//! what they look for. Where Ottla stores more, it adds fields; readers ignore fields that they do
//! not know.
//!
//! | path | type here |
//! |---|---|
//! | `/cluster/id` | [`ClusterId`] |
//! | `/cluster/inter_broker_secret` | [`InterBrokerSecret`] |
//! | `/cluster/history` | [`TreeHistory`] |
//! | `/cluster/restored` | none; see [`RESTORED_PATH`] |
//! | `/cluster/producer_id_range` | [`ProducerIdRange`] |
//! | `/cluster/adoption` | [`AdoptionPhase`] |
//! | `/cluster/moves` | [`MovePlans`] |
//! | `/cluster/balance/<page>` | [`BalancePage`] |
//! | `/cluster/bucket` | [`BucketOwner`] |
//! | `/cluster/restored_settings` | [`RestoredSettings`] |
//! | `/remote_logs/<topic id>.<n>` | [`RemoteLog`] |
//! | `/remote_logs/<topic id>.purged` | none; see [`RemoteLog::purge_path`] |
//! | `/cluster/roles/<role>` | [`StoredRole`] |
//! | `/adoption/deleted/<topic>-<n>` | [`RequestedStart`] |
//! | `/brokers/ids/<id>` | [`BrokerRegistration`] |
//! | `/brokers/directories/<id>` | [`BrokerDirectories`] |
//! | `/brokers/logs/<id>-<page>` | [`LogReport`] |
//! | `/brokers/logs/<id>-disks` | [`DiskReport`] |
//! | `/brokers/logs/<id>-impairments` | [`ImpairmentReport`] |
//! | `/brokers/losses/<topic id>.<n>` | [`PartitionLosses`] |
//! | `/brokers/configured/<id>` | none; see [`ConfigOverrides::marker_path`] |
//! | `/brokers/topics/<topic>` | [`TopicAssignment`] |
//! | `/brokers/topics/<topic>/partitions/<n>/state` | [`PartitionState`] |
//! | `/brokers/topics/<topic>/partitions/<n>/awaited` | [`AwaitedLog`] |
//! | `/brokers/topics/<topic>/configured` | none; see [`ConfigOverrides::marker_path`] |
//! | `/brokers/topics/<topic>/mirror` | [`MirroredTopic`] |
//! | `/brokers/topics/<topic>/restored` | [`RestoredTopic`] |
//! | `/controller` | [`ControllerRegistration`] |
//! | `/controller_epoch` | [`ControllerEpoch`] |
//! | `/config/<kind>/<name>` | [`ConfigOverrides`] |
//! | `/config/users/<user>/clients/<client id>` | [`ConfigOverrides`], see [`QuotaEntity`] |
//! | `/kafka-acl/<type>/<name>` | [`ResourceAcls`] |
//! | `/kafka-acl-extended/prefixed/<type>/<prefix>` | [`ResourceAcls`] |
//! | `/delegation_token/tokens/<token id>` | [`DelegationToken`] |
//! | `/deleted_topics/<topic id>` | [`DeletedTopic`] |
//! | `/trashed_topics/<topic id>` | [`TrashedTopic`] |
//! | `/mirrors/<link>` | [`MirrorLink`] |
//! | `/mirrors/<link>/copied` | [`CopiedAccess`] |
//! | `/mirrors/<link>/owned` | [`OwnedTopics`] |
//! | `/latest_producer_id_block` | [`ProducerIdBlock`] |
//! | `/features` | [`FinalizedFeatures`] |
//!
//! [`TreePath::parse`] maps a path to its type.

pub mod access;
mod acls;
mod adoption;
mod brokers;
mod configs;
mod disks;
mod impairments;
mod logs;
mod losses;
mod mirrors;
mod moves;
mod quotas;
mod remote;
mod roles;
mod secret;
mod tokens;
mod trash;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::acl::{PatternType, ResourcePattern};
use crate::text::percent_encoded;
use crate::types::{BrokerId, TopicId, Uuid, Zxid};
pub use acls::ResourceAcls;
pub use adoption::{AdoptionPhase, RequestedStart};
pub use brokers::{
    BrokerDirectories, BrokerRegistration, Endpoint, RegisteredLogDirs, SupportedFeature,
};
pub use configs::{ConfigKind, ConfigOverrides};
pub use disks::{DiskCondition, DiskReport, TroubledDisk};
pub use impairments::{Condition, ImpairmentReport, Impairments, TroubledLink};
pub use logs::{AwaitedLog, LogHistory, LogPosition, LogReport, ReportedLog};
pub use losses::{InterruptedTransaction, LostRecords, PartitionLosses, TransactionOutcome};
pub use mirrors::{CopiedAccess, MirrorLink, MirroredTopic, OwnedTopics, ProducerIdRange};
pub use moves::{
    BalancePage, Goal, MovePlan, MovePlans, MoveWork, PartitionKey, PlanState, PlannedPartition,
    ReplicaMove,
};
pub use quotas::QuotaEntity;
pub use remote::{BucketOwner, LostFile, RemoteLog, RestoredSettings, UnendedTransaction};
pub use roles::StoredRole;
pub use secret::InterBrokerSecret;
pub use tokens::DelegationToken;
pub use trash::{RestoredTopic, TrashedPartition, TrashedTopic};

/// The persistent nodes without values that all others stand below, parents first. Brokers create
/// those that are missing when they start.
pub const PARENT_PATHS: [&str; 18] = [
    "/cluster",
    "/brokers",
    "/brokers/directories",
    "/brokers/ids",
    "/brokers/topics",
    "/config",
    "/config/topics",
    "/config/brokers",
    "/config/users",
    "/config/clients",
    "/config/ips",
    "/config/groups",
    "/config/client-metrics",
    "/delegation_token",
    "/delegation_token/tokens",
    "/deleted_topics",
    "/trashed_topics",
    "/mirrors",
];

/// An empty node that a starting broker creates if the tree is older than its logs, and no running
/// broker has repaired it. The configs may be outdated, so nothing is deleted until an operator
/// removes the node.
pub const RESTORED_PATH: &str = "/cluster/restored";

/// The name in `/config/<kind>/` that holds the defaults for all entities of a kind.
pub const DEFAULT_ENTITY: &str = "<default>";

/// A znode's value that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// Valid JSON with contradictory or impossible content.
    #[error("{0}")]
    Content(String),
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // These values are structs, strings, integers and maps with string or integer keys.
    serde_json::to_vec(value).unwrap_or_else(|error| unreachable!("encode a tree value: {error}"))
}

fn decode<T: DeserializeOwned>(data: &[u8]) -> Result<T, InvalidValue> {
    Ok(serde_json::from_slice(data)?)
}

/// Defines `encode` and `decode` for a value that is stored as these two functions serialize it.
macro_rules! codec {
    ($encode:ident, $decode:ident) => {
        pub fn encode(&self) -> Vec<u8> {
            $encode(self)
        }

        pub fn decode(data: &[u8]) -> Result<Self, $crate::cluster_tree::InvalidValue> {
            $decode(data)
        }
    };
}
use codec;

fn invalid_content<T>(text: impl Into<String>) -> Result<T, InvalidValue> {
    Err(InvalidValue::Content(text.into()))
}

/// The cluster's id, chosen by the first broker that starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId {
    /// Always `"1"`.
    version: String,
    /// Any text in Kafka; Ottla generates a UUID in base64.
    pub id: String,
}

impl ClusterId {
    pub const PATH: &str = "/cluster/id";

    pub fn new(id: impl Into<String>) -> Self {
        Self { version: "1".to_owned(), id: id.into() }
    }

    codec!(encode, decode);
}

/// How often brokers have repaired the tree after it was restored from an older copy. The node does
/// not exist until the first repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeHistory {
    version: i32,
    pub repairs: u32,
    /// The newest zxid, in the lost history, of an image (a broker's in-memory copy of the
    /// metadata) that the tree was repaired from.
    pub repaired_from: Zxid,
}

impl TreeHistory {
    pub const PATH: &str = "/cluster/history";

    pub fn new(repairs: u32, repaired_from: Zxid) -> Self {
        Self { version: 1, repairs, repaired_from }
    }

    codec!(encode, decode);
}

/// The replica assignment of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicAssignment {
    pub topic_id: TopicId,
    /// Indexed by partition number.
    pub partitions: Vec<PartitionAssignment>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionAssignment {
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The subset of `replicas` that a running reassignment adds.
    pub adding: Vec<BrokerId>,
    /// The subset of `replicas` that it will remove.
    pub removing: Vec<BrokerId>,
}

/// [`TopicAssignment`] in Kafka's JSON.
#[derive(Serialize, Deserialize)]
struct TopicJson {
    version: i32,
    topic_id: Uuid,
    partitions: BTreeMap<i32, Vec<BrokerId>>,
    #[serde(default)]
    adding_replicas: BTreeMap<i32, Vec<BrokerId>>,
    #[serde(default)]
    removing_replicas: BTreeMap<i32, Vec<BrokerId>>,
}

impl TopicAssignment {
    /// The parent of all topics.
    pub const PARENT: &str = "/brokers/topics";

    pub fn path(topic: &str) -> String {
        format!("{}/{topic}", Self::PARENT)
    }

    pub fn partitions_path(topic: &str) -> String {
        format!("{}/{topic}/partitions", Self::PARENT)
    }

    pub fn encode(&self) -> Vec<u8> {
        let numbered = || (0_i32..).zip(&self.partitions);
        let some = |part: fn(&PartitionAssignment) -> &Vec<BrokerId>| {
            let parts = numbered().map(|(number, partition)| (number, part(partition).clone()));
            parts.filter(|(_, replicas)| !replicas.is_empty()).collect()
        };
        encode(&TopicJson {
            version: 3,
            topic_id: self.topic_id,
            partitions: numbered().map(|(number, part)| (number, part.replicas.clone())).collect(),
            adding_replicas: some(|partition| &partition.adding),
            removing_replicas: some(|partition| &partition.removing),
        })
    }

    /// Fails if the partitions are not numbered from 0 without a gap.
    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let mut json: TopicJson = decode(data)?;
        let mut partitions = Vec::new();
        for (expected, (number, replicas)) in (0_i32..).zip(json.partitions) {
            if number != expected {
                return invalid_content(format!("partition {expected} is missing"));
            }
            partitions.push(PartitionAssignment {
                replicas,
                adding: json.adding_replicas.remove(&number).unwrap_or_default(),
                removing: json.removing_replicas.remove(&number).unwrap_or_default(),
            });
        }
        Ok(Self { topic_id: json.topic_id, partitions })
    }
}

/// The leader and the ISR of a partition: the single source of truth for both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    /// `None` while no replica can be elected.
    pub leader: Option<BrokerId>,
    /// Incremented with every new leader and whenever the partition loses its leader.
    pub leader_epoch: i32,
    pub isr: Vec<BrokerId>,
    /// The epoch of the controller that wrote this value.
    pub controller_epoch: i32,
    /// Eligible leader replicas: outside of the ISR, but known to have all acknowledged records
    /// (KIP-966).
    pub elr: Vec<BrokerId>,
    /// The last leader epoch that began with an unclean election. Records of earlier epochs may be
    /// lost even if they were known to be committed.
    pub unclean_epoch: Option<i32>,
}

/// [`PartitionState`] in Kafka's JSON.
#[derive(Serialize, Deserialize)]
struct PartitionStateJson {
    version: i32,
    leader: i32,
    leader_epoch: i32,
    isr: Vec<BrokerId>,
    controller_epoch: i32,
    #[serde(default)]
    elr: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unclean_epoch: Option<i32>,
}

impl PartitionState {
    pub fn path(topic: &str, partition: i32) -> String {
        format!("{}/state", Self::partition_path(topic, partition))
    }

    /// The parent of the state; it has no value.
    pub fn partition_path(topic: &str, partition: i32) -> String {
        format!("{}/{topic}/partitions/{partition}", TopicAssignment::PARENT)
    }

    pub fn encode(&self) -> Vec<u8> {
        encode(&PartitionStateJson {
            version: 1,
            leader: self.leader.map_or(-1, |leader| leader.0),
            leader_epoch: self.leader_epoch,
            isr: self.isr.clone(),
            controller_epoch: self.controller_epoch,
            elr: self.elr.clone(),
            unclean_epoch: self.unclean_epoch,
        })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let json: PartitionStateJson = decode(data)?;
        if json.leader_epoch == i32::MAX {
            return Err(InvalidValue::Content(
                "no election can follow its leader epoch".to_owned(),
            ));
        }
        Ok(Self {
            leader: (json.leader >= 0).then_some(BrokerId(json.leader)),
            leader_epoch: json.leader_epoch,
            isr: json.isr,
            controller_epoch: json.controller_epoch,
            elr: json.elr,
            unclean_epoch: json.unclean_epoch,
        })
    }
}

/// The active controller. The node is ephemeral.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerRegistration {
    pub broker_id: BrokerId,
    /// When it was elected, in milliseconds since 1970. Informational.
    pub since_ms: i64,
}

/// [`ControllerRegistration`] in Kafka's JSON.
#[derive(Serialize, Deserialize)]
struct ControllerJson {
    version: i32,
    brokerid: BrokerId,
    #[serde(default)]
    timestamp: String,
}

impl ControllerRegistration {
    pub const PATH: &str = "/controller";

    pub fn encode(&self) -> Vec<u8> {
        encode(&ControllerJson {
            version: 1,
            brokerid: self.broker_id,
            timestamp: self.since_ms.to_string(),
        })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let json: ControllerJson = decode(data)?;
        Ok(Self { broker_id: json.brokerid, since_ms: json.timestamp.parse().unwrap_or(0) })
    }
}

/// The controller epoch. Each new controller increments it, and checks the node's version in every
/// write, which fences its predecessors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ControllerEpoch(pub i32);

impl ControllerEpoch {
    pub const PATH: &str = "/controller_epoch";

    /// The bare number.
    pub fn encode(self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        decode(data).map(Self)
    }
}

/// Encodes an entity's name as a path segment: percent-encodes bytes that a path cannot hold, like
/// Kafka's `Sanitizer`, but keeps [`DEFAULT_ENTITY`].
pub(crate) fn entity_to_segment(name: &str) -> String {
    match name {
        DEFAULT_ENTITY => name.to_owned(),
        // As whole segments, `.` and `..` are not allowed in a path.
        "." | ".." => "%2E".repeat(name.len()),
        _ => percent_encoded(name),
    }
}

/// Reverses [`entity_to_segment`].
pub(crate) fn entity_from_segment(segment: &str) -> Option<String> {
    let mut name = Vec::with_capacity(segment.len());
    let mut bytes = segment.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            name.push(byte);
            continue;
        }
        let digit = |byte: Option<u8>| byte.and_then(|digit| char::from(digit).to_digit(16));
        let (high, low) = (digit(bytes.next())?, digit(bytes.next())?);
        name.push(u8::try_from(high * 16 + low).ok()?);
    }
    String::from_utf8(name).ok()
}

/// A deleted topic whose logs some brokers still have to delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    version: i32,
    pub name: String,
    /// The brokers that still have to delete their logs of the topic.
    pub pending: BTreeSet<BrokerId>,
    /// They are to keep nothing of the topic in their trash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

impl DeletedTopic {
    /// The parent of all deleted topics.
    pub const PARENT: &str = "/deleted_topics";

    pub fn new(name: impl Into<String>, pending: BTreeSet<BrokerId>) -> Self {
        Self { version: 1, name: name.into(), pending, purge: false }
    }

    pub fn path(topic_id: TopicId) -> String {
        format!("{}/{topic_id}", Self::PARENT)
    }

    codec!(encode, decode);
}

/// The last block of producer ids that was allocated. The next block begins after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The broker that the ids were allocated to.
    pub broker_id: BrokerId,
    pub first: i64,
    /// The last id, inclusive.
    pub last: i64,
}

/// [`ProducerIdBlock`] in Kafka's JSON, where the numbers are strings.
#[derive(Serialize, Deserialize)]
struct ProducerIdBlockJson {
    version: i32,
    broker: BrokerId,
    block_start: String,
    block_end: String,
}

impl ProducerIdBlock {
    pub const PATH: &str = "/latest_producer_id_block";

    pub fn encode(&self) -> Vec<u8> {
        encode(&ProducerIdBlockJson {
            version: 1,
            broker: self.broker_id,
            block_start: self.first.to_string(),
            block_end: self.last.to_string(),
        })
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        let json: ProducerIdBlockJson = decode(data)?;
        match (json.block_start.parse(), json.block_end.parse()) {
            (Ok(first), Ok(last)) if first >= 0 && first <= last => {
                Ok(Self { broker_id: json.broker, first, last })
            }
            _ => invalid_content(format!(
                "invalid producer ID block: {} to {}",
                json.block_start, json.block_end
            )),
        }
    }
}

/// The finalized feature levels of the cluster (KIP-584).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalizedFeatures {
    version: i32,
    /// Feature name → finalized level.
    pub features: BTreeMap<String, i16>,
}

impl FinalizedFeatures {
    pub const PATH: &str = "/features";

    pub fn new(features: BTreeMap<String, i16>) -> Self {
        Self { version: 1, features }
    }

    codec!(encode, decode);
}

/// A parsed path: which node of the cluster's metadata it is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TreePath {
    ClusterId,
    InterBrokerSecret,
    History,
    /// See [`RESTORED_PATH`].
    Restored,
    Adoption,
    MovePlans,
    Broker(BrokerId),
    /// By broker and page number.
    LogReport(BrokerId, u32),
    DiskReport(BrokerId),
    ImpairmentReport(BrokerId),
    Losses(TopicId, i32),
    /// See [`ConfigOverrides::marker_path`].
    ConfigMarker {
        kind: ConfigKind,
        name: String,
    },
    Topic(String),
    PartitionState {
        topic: String,
        partition: i32,
    },
    Controller,
    ControllerEpoch,
    Config {
        kind: ConfigKind,
        /// Or [`DEFAULT_ENTITY`].
        name: String,
    },
    /// The [`ConfigOverrides`] of a client id of a user.
    UserClientConfig {
        /// Or [`DEFAULT_ENTITY`].
        user: String,
        /// Or [`DEFAULT_ENTITY`].
        client_id: String,
    },
    Acls(ResourcePattern),
    Role(String),
    /// By token ID.
    DelegationToken(String),
    DeletedTopic(TopicId),
    TrashedTopic(TopicId),
    RestoredTopic(String),
    ProducerIdBlock,
    ProducerIdRange,
    MirrorLink(String),
    MirroredTopic(String),
    BucketOwner,
    RestoredSettings,
    RemoteLog(TopicId, i32),
    /// See [`RemoteLog::purge_path`].
    PurgedRemoteLogs(TopicId),
    Features,
}

impl TreePath {
    /// `None` for nodes without a value (parents) and for nodes of other applications.
    pub fn parse(path: &str) -> Option<Self> {
        let mut segments = path.strip_prefix('/')?.split('/');
        let mut at = [""; 6];
        for place in &mut at {
            *place = segments.next().unwrap_or_default();
        }
        if segments.next().is_some() {
            return None;
        }
        match at {
            ["cluster", "id", "", ..] => Some(Self::ClusterId),
            ["cluster", "inter_broker_secret", "", ..] => Some(Self::InterBrokerSecret),
            ["cluster", "history", "", ..] => Some(Self::History),
            ["cluster", "restored", "", ..] => Some(Self::Restored),
            ["cluster", "moves", "", ..] => Some(Self::MovePlans),
            ["cluster", "adoption", "", ..] => Some(Self::Adoption),
            ["cluster", "roles", name, "", ..] if !name.is_empty() => {
                Some(Self::Role(name.to_owned()))
            }
            ["brokers", "ids", id, "", ..] => id.parse().ok().map(|id| Self::Broker(BrokerId(id))),
            ["brokers", "topics", topic, "", ..] if !topic.is_empty() => {
                Some(Self::Topic(topic.to_owned()))
            }
            ["brokers", "topics", topic, "partitions", number, "state"] => {
                let partition = number.parse().ok()?;
                Some(Self::PartitionState { topic: topic.to_owned(), partition })
            }
            ["brokers", "logs", name, "", ..] => {
                let logs = LogReport::parse_name(name).map(|(id, page)| Self::LogReport(id, page));
                logs.or_else(|| DiskReport::parse_name(name).map(Self::DiskReport))
                    .or_else(|| ImpairmentReport::parse_name(name).map(Self::ImpairmentReport))
            }
            ["brokers", "losses", name, "", ..] => {
                let (id, number) = name.split_once('.')?;
                Some(Self::Losses(id.parse().ok()?, number.parse().ok()?))
            }
            ["brokers", "topics", topic, "configured", "", ..] => {
                Some(Self::ConfigMarker { kind: ConfigKind::Topics, name: topic.to_owned() })
            }
            ["brokers", "configured", name, "", ..] if !name.is_empty() => {
                let name = entity_from_segment(name)?;
                Some(Self::ConfigMarker { kind: ConfigKind::Brokers, name })
            }
            ["controller", "", ..] => Some(Self::Controller),
            ["controller_epoch", "", ..] => Some(Self::ControllerEpoch),
            ["config", kind, name, "", ..] if !name.is_empty() => {
                let kind = ConfigKind::ALL.into_iter().find(|known| known.name() == kind)?;
                Some(Self::Config { kind, name: entity_from_segment(name)? })
            }
            ["config", "users", user, "clients", client_id, ""]
                if !user.is_empty() && !client_id.is_empty() =>
            {
                let user = entity_from_segment(user)?;
                Some(Self::UserClientConfig { user, client_id: entity_from_segment(client_id)? })
            }
            ["kafka-acl", kind, name, "", ..] => {
                ResourceAcls::pattern(PatternType::Literal, kind, name).map(Self::Acls)
            }
            ["kafka-acl-extended", "prefixed", kind, name, "", ..] => {
                ResourceAcls::pattern(PatternType::Prefixed, kind, name).map(Self::Acls)
            }
            ["delegation_token", "tokens", id, "", ..] if !id.is_empty() => {
                entity_from_segment(id).map(Self::DelegationToken)
            }
            ["deleted_topics", id, "", ..] => id.parse().ok().map(Self::DeletedTopic),
            ["trashed_topics", id, "", ..] => id.parse().ok().map(Self::TrashedTopic),
            ["latest_producer_id_block", "", ..] => Some(Self::ProducerIdBlock),
            ["cluster", "producer_id_range", "", ..] => Some(Self::ProducerIdRange),
            ["mirrors", name, "", ..] if !name.is_empty() => {
                Some(Self::MirrorLink(name.to_owned()))
            }
            ["brokers", "topics", topic, "mirror", "", ..] => {
                Some(Self::MirroredTopic(topic.to_owned()))
            }
            ["brokers", "topics", topic, "restored", "", ..] => {
                Some(Self::RestoredTopic(topic.to_owned()))
            }
            ["cluster", "bucket", "", ..] => Some(Self::BucketOwner),
            ["cluster", "restored_settings", "", ..] => Some(Self::RestoredSettings),
            ["remote_logs", name, "", ..] => match name.split_once('.')? {
                (id, "purged") => id.parse().ok().map(Self::PurgedRemoteLogs),
                (id, number) => Some(Self::RemoteLog(id.parse().ok()?, number.parse().ok()?)),
            },
            ["features", "", ..] => Some(Self::Features),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
