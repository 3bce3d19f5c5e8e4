//! What the cluster remembers of a deleted topic while the brokers keep its logs in their trash,
//! and after its restore.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::mirrors::{decode_versioned, encode_versioned};
use super::{MirroredTopic, TopicAssignment, codec, decode, encode};
use crate::types::{BrokerId, TopicId};

/// Everything that is needed to create the topic again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashedTopic {
    pub name: String,
    /// Wall time.
    pub deleted_at_ms: i64,
    /// Indexed by partition number.
    pub partitions: Vec<TrashedPartition>,
    pub configs: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirroredTopic>,
    /// False if an older version ran at the deletion: it drops the markers of transactions.
    #[serde(default)]
    pub keeps_transactions: bool,
}

/// A partition at the moment of its deletion. Usual values are left out, so that the largest topics
/// fit into a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashedPartition {
    pub replicas: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adding: Vec<BrokerId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<BrokerId>,
    /// The replicas that were neither in the ISR nor in the ELR, and may lack committed records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lagging: Vec<BrokerId>,
    #[serde(rename = "epoch")]
    pub leader_epoch: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_epoch: Option<i32>,
}

impl TrashedTopic {
    pub const PARENT: &str = "/trashed_topics";

    pub fn path(topic_id: TopicId) -> String {
        format!("{}/{topic_id}", Self::PARENT)
    }

    /// The brokers with a replica of any partition.
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        self.partitions.iter().flat_map(|partition| partition.replicas.iter().copied()).collect()
    }

    codec!(encode, decode);
}

/// The last restore of a topic. The node is created and deleted with its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredTopic {
    /// The first leader epoch of all partitions after the restore.
    pub leader_epoch: i32,
    /// Whether another topic had the name in between, and may have taken batches of its producers.
    pub had_successor: bool,
    /// Whether the transactions that were open at the deletion will get their markers. Otherwise
    /// the first leaders abort them.
    pub keeps_transactions: bool,
}

impl RestoredTopic {
    pub fn path(topic: &str) -> String {
        format!("{}/restored", TopicAssignment::path(topic))
    }

    /// Whether the open transactions of a partition will end. One that was restored from an
    /// incomplete copy may lack markers that count as written.
    pub fn gets_markers(&self, unclean_epoch: Option<i32>) -> bool {
        self.keeps_transactions && unclean_epoch != Some(self.leader_epoch)
    }

    codec!(encode_versioned, decode_versioned);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_note_of_a_restore_is_read() {
        let stored = include_bytes!("../../../tests/released/restored-topic.json");
        let expected =
            RestoredTopic { leader_epoch: 4, had_successor: true, keeps_transactions: true };
        assert_eq!(RestoredTopic::decode(stored).unwrap(), expected);
    }
}
