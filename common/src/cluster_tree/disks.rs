//! The ephemeral znode in which a broker reports disks that hang, are slow or are full, so that the
//! controller gives their partitions to other replicas.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{LogReport, codec, decode, encode};
use crate::types::{BrokerEpoch, BrokerId, TopicId};

/// How well the disk of a log directory works. *The timeout* is `log.dir.stall.timeout.ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskCondition {
    #[default]
    Healthy,
    /// It has recently taken a quarter of the timeout, so it may be about to stall.
    Slow,
    /// It works again after it was stalled or full, but not for long enough to be trusted.
    Recovering,
    /// It has not answered for the timeout.
    Stalled,
    /// It has not answered for several timeouts.
    Hung,
    Full,
}

impl DiskCondition {
    pub fn is_stalled(self) -> bool {
        matches!(self, Self::Stalled | Self::Hung)
    }

    /// Whether writes to it may take long. A full disk refuses them at once.
    pub fn may_delay(self) -> bool {
        !matches!(self, Self::Healthy | Self::Full)
    }

    /// Whether it stores no records now.
    pub fn is_failing(self) -> bool {
        self >= Self::Stalled
    }

    /// Whether other replicas are preferred as leaders.
    pub fn is_unfit(self) -> bool {
        self >= Self::Recovering
    }

    /// Whether a replica on this disk gives up its leadership, and its place in the ISR, to one on
    /// the `other`. The other must be much better: disks that are equally slow cross each threshold
    /// at slightly different times.
    pub fn yields_to(self, other: Self) -> bool {
        match self {
            Self::Healthy | Self::Slow | Self::Recovering => false,
            Self::Stalled => other == Self::Healthy,
            Self::Hung | Self::Full => !other.is_unfit(),
        }
    }

    /// Whether a follower on this disk may join the ISR of a leader on that one. `is_needed` if the
    /// ISR is below `min.insync.replicas`.
    pub fn may_join(self, leader: Self, is_needed: bool) -> bool {
        match self {
            Self::Recovering => is_needed || leader != Self::Healthy,
            // Its reserve still takes offset commits and transaction markers.
            Self::Full if is_needed => true,
            _ => !self.yields_to(leader),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TroubledDisk {
    pub condition: DiskCondition,
    /// The replicas on it, by topic; `None` for all replicas of the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<BTreeMap<TopicId, BTreeSet<i32>>>,
}

/// The disks of a broker that are not healthy. Usually there are none, and no node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    pub version: u32,
    /// The registration for which the report holds.
    pub broker_epoch: BrokerEpoch,
    pub disks: Vec<TroubledDisk>,
}

impl DiskReport {
    pub fn new(broker_epoch: BrokerEpoch, disks: Vec<TroubledDisk>) -> Self {
        Self { version: 1, broker_epoch, disks }
    }

    pub fn path(broker_id: BrokerId) -> String {
        format!("{}/{broker_id}-disks", LogReport::PARENT)
    }

    pub(super) fn parse_name(name: &str) -> Option<BrokerId> {
        name.strip_suffix("-disks")?.parse().ok().map(BrokerId)
    }

    /// The condition of the disk that holds a replica.
    pub fn condition_of(&self, topic: TopicId, partition: i32) -> DiskCondition {
        let holds = |disk: &&TroubledDisk| {
            let listed = disk.partitions.as_ref();
            listed.is_none_or(|all| all.get(&topic).is_some_and(|it| it.contains(&partition)))
        };
        self.disks.iter().filter(holds).map(|disk| disk.condition).max().unwrap_or_default()
    }

    codec!(encode, decode);
}

#[cfg(test)]
mod tests {
    use super::DiskCondition::{Full, Healthy, Hung};

    #[test]
    fn a_follower_on_a_full_disk_joins_only_an_isr_that_needs_it() {
        assert!(Full.may_join(Healthy, true));
        assert!(!Full.may_join(Healthy, false));
        assert!(!Hung.may_join(Healthy, true));
    }
}
