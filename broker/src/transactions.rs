//! The transaction coordinator: transactional ids, their producers and their transactions, as a
//! pure state machine that `internal_topics` runs over the partitions of `__transaction_state`.
//! Handlers use [`Transactions`].
//!
//! ```text
//!  InitProducerId ─► AddPartitionsToTxn ─► EndTxn ─► PrepareCommit is written and committed
//!                                                        │            │
//!                                        client ◄────────┘            ▼
//!    CompleteCommit is written ◄─ markers_written ◄─ marker sender ─► leaders write markers
//! ```
//!
//! A transaction is decided by its Prepare record. Markers may go out only when that is committed:
//! otherwise a new coordinator without it could decide the opposite. The marker sender asks the
//! shard for work with a parked request, and the runtime holds the answer back until that commit.
//!
//! - `shard`: the state machine of one partition. Finds the transaction of a request and carries
//!   out its decision.
//! - `transaction`, `state`: one transactional id, with the rules for each request.
//! - `pending_markers`: what the marker sender still has to do; `marker_sender` does it.
//! - `owed`, `late_markers`: the markers for topics that are in the trash or missing.
//! - `verification`: how the leader of a partition asks whether a transaction is ongoing.
//! - `requests`, `reads`: what goes into a shard, and what can be seen of it.
//! - `records`: the formats in the log.
//!
//! `ottla_machine` defines shards, turns and parked requests.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod late_markers;
pub(crate) mod marker_sender;
pub(crate) mod owed;
pub(crate) mod pending_markers;
pub(crate) mod reads;
pub(crate) mod records;
pub(crate) mod requests;
pub mod settings;
pub mod shard;
pub(crate) mod state;
pub(crate) mod transaction;
pub(crate) mod verification;

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::broker::TransactionsConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;

use crate::internal_topics::{Runtime, RuntimeSettings, TRANSACTION_STATE, partition_for};
use crate::replication::replica_manager::ReplicaManager;
use settings::TransactionSettings;

pub use reads::{DescribedTransaction, ListedTransaction};
pub use requests::{
    EndOfTransaction, InitTransactions, MarkerJob, MarkerJobId, MarkerScope, MarkerWork,
    TransactionRefusal, TransactionalProducer, WrittenMarkers,
};
pub use shard::{TransactionShard, TransactionTurn};
pub use state::TransactionState;

pub type Transactions = Arc<Runtime<TransactionShard>>;

/// How long replies wait for the commit of their records. Kafka waits for the timeout of the
/// transaction, which is this one by default.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The partition of `__transaction_state` that holds a transactional id.
///
/// # Errors
/// INVALID_REQUEST for an empty id, NOT_COORDINATOR while the topic does not exist.
pub fn partition_of(transactions: &Transactions, transactional_id: &str) -> Result<i32, ErrorCode> {
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let partitions = transactions.partition_count().ok_or(ErrorCode::NotCoordinator)?;
    Ok(partition_for(transactional_id, partitions))
}

/// Starts the transaction coordinator of a broker.
pub fn start(
    config: &TransactionsConfig,
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    background: &Shutdown,
) -> Transactions {
    let runtime_settings = runtime_settings(config);
    let settings = Arc::new(TransactionSettings::new(config));
    let new_shard = move |_| TransactionShard::new(settings.clone());
    let transactions = Runtime::new(runtime_settings, image, replicas, Clock::system(), new_shard);
    background.spawn(transactions.clone().run(background.clone()));
    transactions
}

pub(crate) fn runtime_settings(config: &TransactionsConfig) -> RuntimeSettings {
    RuntimeSettings {
        topic: TRANSACTION_STATE,
        commit_timeout: COMMIT_TIMEOUT,
        load_buffer_size: usize::try_from(config.load_buffer_size).unwrap_or(usize::MAX),
        compression: Compression::None,
    }
}

#[cfg(test)]
mod tests;
