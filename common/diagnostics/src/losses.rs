//! What a group coordinator says about records that were deleted before its groups read them, and
//! the sentences for it in `/health`, `ottla cluster health` and the console.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::quantities::{count_of, duration_text};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LossReport {
    /// Omits the groups and topics where all is well.
    pub groups: Vec<GroupLoss>,
    /// False if groups may be missing.
    pub is_complete: bool,
}

/// One group in one topic. A loss stays until a day after the group has continued.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLoss {
    pub group: String,
    pub topic: String,
    /// The lost offsets of each partition that has any, including trimmed ones.
    pub partitions: BTreeMap<i32, i64>,
    /// The lost offsets of all partitions, without trimmed ones.
    pub expired: i64,
    /// `None` if the loss deserves no warning: it is old, deliberate, or of an abandoned group.
    pub reported_ago_ms: Option<u64>,
    pub partitions_at_risk: usize,
    /// The partitions whose leaders have not answered, and where more may be lost.
    pub unchecked: BTreeSet<i32>,
    /// The partitions with deleted offsets that members may have read, and have yet to commit.
    pub undecided: BTreeSet<i32>,
}

/// Losses come before risks, and recent ones first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossWarning {
    Lost { ago_ms: u64, group: String, topic: String, offsets: i64 },
    AtRisk { group: String, topic: String, partitions: usize },
}

impl LossWarning {
    /// Whether it still raises an alert.
    pub fn is_current(&self) -> bool {
        matches!(self, Self::AtRisk { .. } | Self::Lost { ago_ms: ..3_600_000, .. })
    }
}

impl LossReport {
    pub fn warnings(&self) -> Vec<LossWarning> {
        let mut warnings = Vec::new();
        for loss in &self.groups {
            let names = || (loss.group.clone(), loss.topic.clone());
            if let Some(ago_ms) = loss.reported_ago_ms {
                let (group, topic) = names();
                warnings.push(LossWarning::Lost { ago_ms, group, topic, offsets: loss.expired });
            }
            if let partitions @ 1.. = loss.partitions_at_risk {
                let (group, topic) = names();
                warnings.push(LossWarning::AtRisk { group, topic, partitions });
            }
        }
        warnings.sort();
        warnings
    }
}

impl std::fmt::Display for LossWarning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Lost { ago_ms, group, topic, offsets } => write!(
                f,
                "group {group} has lost {} of {topic} to retention (noticed {} ago)",
                count_of(*offsets, "unread offset"),
                duration_text(*ago_ms)
            ),
            Self::AtRisk { group, topic, partitions } => write!(
                f,
                "group {group} has unread records near the retention limit in {} of {topic}",
                count_of(*partitions, "partition")
            ),
        }
    }
}
