//! What `ottla cluster losses` and `ottla transactions decide` ask a broker, about records that no
//! replica of a partition has any more.

use ottla_common::cluster_tree::{PartitionLosses, TransactionOutcome};
use serde::{Deserialize, Serialize};

/// Of one request, which a broker answers within the client's timeout.
pub const ACKNOWLEDGED_PARTITIONS_MAX: usize = 500;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossRequest {
    List,
    /// These very records, so that a loss which the operator has not seen stays.
    Acknowledge(Vec<ListedLosses>),
    Decide(Decision),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Decision {
    pub topic: String,
    pub partition: i32,
    pub producer_id: i64,
    /// The first lost offset.
    pub gap_offset: i64,
    pub outcome: TransactionOutcome,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LossListing {
    /// By topic and partition number.
    pub partitions: Vec<ListedLosses>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedLosses {
    pub topic: String,
    pub partition: i32,
    pub losses: PartitionLosses,
}
