//! The ephemeral znode in which a broker reports its *impairments*: what makes it a poor leader
//! although it runs and its disks answer. The controller then prefers other replicas.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{LogReport, codec, decode, encode};
use crate::types::{BrokerEpoch, BrokerId, TopicId};

/// Whether a broker's clock, or its link to another broker, works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    #[default]
    Working,
    /// It has begun to fail, or has not worked again for long enough to be trusted.
    Suspect,
    Failed,
}

/// The connections that a broker opens to another one. The other direction is another link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TroubledLink {
    pub to: BrokerId,
    /// The registration of the other broker.
    pub broker_epoch: BrokerEpoch,
    pub condition: Condition,
}

/// Usually a broker has nothing to report, and no node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImpairmentReport {
    pub version: u32,
    /// The registration for which the report holds; -1 before the broker has registered.
    pub broker_epoch: BrokerEpoch,
    pub clock: Condition,
    pub links: Vec<TroubledLink>,
    /// The replicas that the broker cannot read to their end, by topic.
    pub unreadable: BTreeMap<TopicId, BTreeSet<i32>>,
}

impl ImpairmentReport {
    pub fn new(broker_epoch: BrokerEpoch) -> Self {
        Self { version: 1, broker_epoch, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::new(self.broker_epoch)
    }

    pub fn path(broker_id: BrokerId) -> String {
        format!("{}/{broker_id}-impairments", LogReport::PARENT)
    }

    pub(super) fn parse_name(name: &str) -> Option<BrokerId> {
        name.strip_suffix("-impairments")?.parse().ok().map(BrokerId)
    }

    codec!(encode, decode);
}

/// What a report says about one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impairments {
    pub clock: Condition,
    /// By the broker at the other end.
    pub links: BTreeMap<BrokerId, Condition>,
    pub is_unreadable: bool,
}

impl Impairments {
    pub fn link_to(&self, broker: BrokerId) -> Condition {
        self.links.get(&broker).copied().unwrap_or_default()
    }

    pub fn has_failure(&self) -> bool {
        let mut conditions = self.links.values().chain([&self.clock]);
        self.is_unreadable || conditions.any(|condition| *condition == Condition::Failed)
    }
}
