//! Requests to a shard of the transaction coordinator, and its work for the marker sender.
//!
//! The **marker sender** writes the markers of decided transactions, and fetches producer ids for
//! the shard, which cannot wait for I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_machine::Producer;
use ottla_protocol::error_code::ErrorCode;

use super::owed::Creditor;
use crate::replication::partition::TransactionMarker;

/// Why a request cannot be answered now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionRefusal {
    Code(ErrorCode),
    /// Give the shard an id with `supply_producer_id`, then repeat the request.
    NeedsProducerId,
}

impl From<ErrorCode> for TransactionRefusal {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}

/// An InitProducerId with a transactional id.
#[derive(Clone, Copy, Debug)]
pub struct InitTransactions<'a> {
    pub transactional_id: &'a str,
    /// `i32::MAX` for a participant in two-phase commits, whose transactions never time out.
    pub timeout_ms: i32,
    /// The id and epoch that the client has, if any.
    pub current: Option<Producer>,
}

/// The transactional id and the producer that a client names in its requests.
#[derive(Clone, Copy, Debug)]
pub struct TransactionalProducer<'a> {
    pub transactional_id: &'a str,
    pub producer: Producer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndOfTransaction {
    pub is_committed: bool,
    /// EndTxn 5 and later: a new epoch for each transaction.
    pub bumps_epoch: bool,
}

/// What a shard needs from the marker sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkerWork {
    pub markers: Vec<MarkerJob>,
    /// The shard has no spare id, and a transaction that timed out needs one.
    pub needs_producer_id: bool,
}

/// Identifies the markers that one coordinator writes for one transaction. Without
/// `transaction.version` 2, successive transactions have the same epoch, and a late marker of one
/// would end the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerJobId {
    /// The leader epoch of the shard's partition.
    pub coordinator_epoch: i32,
    /// The offset of the record that decided the outcome.
    pub prepared_offset: i64,
}

/// The markers of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerJob {
    pub job_id: MarkerJobId,
    pub transactional_id: Arc<str>,
    pub marker: TransactionMarker,
    pub partitions: Vec<TopicPartition>,
    pub scope: Arc<MarkerScope>,
}

/// Which logs may take a marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkerScope {
    /// A marker goes to no other topic of the same name, and to none that is not listed.
    pub topic_ids: BTreeMap<Arc<str>, TopicId>,
    pub late: Option<LateMarker>,
}

impl MarkerScope {
    /// Zero if the topic is not listed.
    pub(crate) fn topic_id(&self, topic: &str) -> TopicId {
        self.topic_ids.get(topic).copied().unwrap_or_default()
    }
}

/// What differs in a marker that was owed: its transaction is complete, and the next may be open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateMarker {
    pub creditor: Creditor,
    /// It is written only where it ends a transaction that began before this leader epoch.
    pub began_before_epoch: i32,
}

/// Partitions that have their marker, or that do not exist at present.
#[derive(Clone, Copy, Debug)]
pub struct WrittenMarkers<'a> {
    /// Of the [`MarkerJob`].
    pub job_id: MarkerJobId,
    pub transactional_id: &'a str,
    /// Of the marker.
    pub producer: Producer,
    pub partitions: &'a [TopicPartition],
    pub scope: &'a MarkerScope,
    /// False if the partitions do not exist.
    pub is_written: bool,
}
