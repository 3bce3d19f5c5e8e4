//! Mirroring of another cluster, as clients and brokers both see it: the settings of a link, the
//! states of a mirrored topic, the admin [`requests`], and the [`status`] that they return with its
//! [`comparison`] of both clusters.
//!
//! A *link* names a source cluster and what to copy from it. The brokers' side is in
//! `broker/src/mirror/`, and the znodes are in `cluster_tree`.

pub mod comparison;
pub mod requests;
pub mod status;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Whether the source's brokers write a topic for themselves, although they do not flag it as
/// internal. A mirror does not begin to copy it.
pub fn is_brokers_own(topic: &str) -> bool {
    // Where the segments of Kafka's tiered storage are.
    topic == "__remote_log_metadata"
}

/// What an operator chooses for a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkSettings {
    /// Brokers of the source, as `host:port`.
    pub bootstrap: Vec<String>,
    pub properties: SourceProperties,
    pub topics: NameFilter,
    pub groups: NameFilter,
    pub copies_acls: bool,
    pub copies_quotas: bool,
    /// Whether writes to a mirrored topic are passed on to the source. If not, they are refused.
    pub forwards: bool,
    /// A standby keeps the records and the offsets of groups that the source deletes.
    pub is_standby: bool,
    /// Bytes per second for the whole link.
    pub throttle: Option<u64>,
    /// Of new topics. By default the source's, or the number of brokers if that is lower.
    pub replication_factor: Option<i16>,
}

impl Default for LinkSettings {
    fn default() -> Self {
        Self {
            bootstrap: Vec::new(),
            properties: SourceProperties::default(),
            topics: NameFilter::all(),
            groups: NameFilter::all(),
            copies_acls: true,
            copies_quotas: true,
            forwards: true,
            is_standby: false,
            throttle: None,
            replication_factor: None,
        }
    }
}

/// The `security.protocol`, `ssl.*` and `sasl.*` properties of a client of the source. Files that
/// they name must exist on every broker. `Debug` shows only the keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SourceProperties(pub BTreeMap<String, String>);

impl SourceProperties {
    /// The keys, with empty values except for those that are certainly no secret.
    pub fn redacted(&self) -> Self {
        let shown = |(key, value): (&String, &String)| {
            let is_public = matches!(key.as_str(), "security.protocol" | "sasl.mechanism");
            (key.clone(), if is_public { value.clone() } else { String::new() })
        };
        Self(self.0.iter().map(shown).collect())
    }
}

impl fmt::Debug for SourceProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Selects the names that match a pattern of `include` and none of `exclude`. Patterns are regular
/// expressions for the whole name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NameFilter {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

impl NameFilter {
    pub fn all() -> Self {
        Self { include: vec![".*".to_owned()], exclude: Vec::new() }
    }
}

/// Where a topic is on its way from the source to this cluster.
///
/// ```text
/// Mirroring ⇄ Draining → Sealed → Promoted      promote
/// Mirroring ───────────→ Sealed → FailedOver    failover
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// Records come from the source only.
    #[default]
    Mirroring,
    /// Writes wait while the last records are copied.
    Draining,
    /// Copying has ended for good. Writes wait while open transactions are aborted and committed
    /// offsets are clamped.
    Sealed,
    /// An ordinary topic that has everything that the source had.
    Promoted,
    /// An ordinary topic that may lack the source's last records.
    FailedOver,
}

impl MirrorState {
    /// Whether the log takes the source's batches, and none of its own.
    pub fn is_copying(self) -> bool {
        matches!(self, Self::Mirroring | Self::Draining)
    }

    /// Whether clients write to the topic in this cluster.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Promoted | Self::FailedOver)
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Mirroring => "mirroring",
            Self::Draining => "draining",
            Self::Sealed => "sealed",
            Self::Promoted => "promoted",
            Self::FailedOver => "failed over",
        })
    }
}

/// Why copying has stopped until an operator decides. The copy is untouched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum StopReason {
    /// The source no longer has the records that the copy has from `offset` on.
    Truncated { offset: i64 },
    /// The source has deleted records that were not copied yet.
    Gap { source_start_offset: i64 },
    /// The source has another topic of this name.
    Recreated,
    /// The copy of a compacted topic was behind for longer than `delete.retention.ms`.
    Outdated,
    /// The source has sent a batch that cannot be stored.
    InvalidBatch { offset: i64 },
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated { offset } => write!(
                f,
                "the source has lost the records from offset {offset} on, which the copy still has"
            ),
            Self::Gap { source_start_offset } => write!(
                f,
                "the source has deleted the records before offset {source_start_offset}, and not \
                 all of them were copied"
            ),
            Self::Recreated => f.write_str("the source's topic was deleted and created again"),
            Self::Outdated => f.write_str(
                "the copy was behind for longer than delete.retention.ms, so the source may have \
                 removed tombstones and transaction markers that the copy needs",
            ),
            Self::InvalidBatch { offset } => {
                write!(f, "the source's batch at offset {offset} is damaged or unsupported")
            }
        }
    }
}

/// Records that were cut off a copy on request. The brokers keep them in their trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutRecords {
    pub first_offset: i64,
    pub end_offset: i64,
}
