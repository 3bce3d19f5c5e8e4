//! Transactions (KIP-98, KIP-890): records of several partitions and offsets of groups that become
//! visible together or not at all.
//!
//! ```text
//!  callers ── begin, commit, abort ──► TransactionState ◄── send? drop? lost records ── sender
//!     │                                                                                    │
//!     └────────► Coordinators: InitProducerId, EndTxn, offsets ◄──── AddPartitionsToTxn ───┘
//! ```
//!
//! The cluster's finalized `transaction.version` selects the protocol. Below 2 (V1), the client
//! adds partitions and groups to a transaction explicitly. From 2 on (V2), the first write does.

mod coordinators;
mod errors;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use parking_lot::{Mutex, MutexGuard};

use super::{Producer, ProducerOptions};
use crate::cluster::Cluster;
use crate::membership::ConsumerGroupMetadata;

pub(crate) use coordinators::CONCURRENT_PAUSE;
use coordinators::Coordinators;
use errors::RefusedBy;
pub use errors::TransactionError;
pub(crate) use state::{Admission, CurrentTransaction};
use state::{TransactionProtocol, TransactionResult, TransactionState};

/// What the callers of a transactional producer and its sender task share.
pub(crate) struct Transactions {
    coordinators: Coordinators,
    /// Locked after a partition's queue, never before it.
    state: Mutex<TransactionState>,
    /// Serializes init, begin, `send_offsets`, commit and abort across clones of the producer.
    calls: tokio::sync::Mutex<()>,
    /// Held while partitions are added, and when the transaction ends: a partition that is added
    /// after EndTxn would begin another transaction, which nobody ends.
    joining: tokio::sync::Mutex<()>,
}

impl Transactions {
    /// `None` unless the producer has a transactional id.
    pub(crate) fn new(cluster: &Cluster, options: &ProducerOptions) -> Option<Arc<Self>> {
        let transactional_id = options.transactional_id.as_deref()?;
        let timeout_ms = options.transaction_timeout_ms;
        Some(Arc::new(Self {
            coordinators: Coordinators::new(cluster.clone(), transactional_id, timeout_ms),
            state: Mutex::default(),
            calls: tokio::sync::Mutex::default(),
            joining: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, TransactionState> {
        self.state.lock()
    }

    /// Adds partitions to a V1 transaction, unless it ends meanwhile. Does not retry.
    pub(crate) async fn add_partitions(
        &self,
        transaction: &CurrentTransaction,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let _before_its_end = self.joining.lock().await;
        let is_open = self.state().is_delivering(transaction);
        if !is_open {
            return Ok(());
        }
        self.coordinators.add_partitions(transaction.identity, partitions).await
    }

    /// Gets a producer id or a new epoch, if the next transaction needs one. `call` names the
    /// caller's operation in error messages.
    async fn initialize(&self, call: &'static str) -> Result<(), TransactionError> {
        let needs_epoch = self.state().needs_epoch(call, self.coordinators.protocol())?;
        if !needs_epoch {
            return Ok(());
        }
        let current = self.state().identity();
        match self.coordinators.init_producer_id(current).await {
            Ok(identity) => {
                // Read again: the request may have looked up the coordinator, and with it
                // `transaction.version`.
                let protocol = self.coordinators.protocol();
                self.state().initialized(identity, protocol);
                Ok(())
            }
            Err(error) if error.is_retriable() => Err(TransactionError::Unfinished(error)),
            Err(error) => Err(self.state().stop(error)),
        }
    }

    /// Converts the error of AddOffsetsToTxn or TxnOffsetCommit. Unless it is retriable, the
    /// transaction can no longer commit.
    fn refused(&self, error: ClientError, refused_by: RefusedBy) -> TransactionError {
        match error.is_retriable() {
            true => TransactionError::Unfinished(error),
            false => self.state().fail(error, refused_by),
        }
    }
}

impl Producer {
    /// Fences older producers with the same transactional id, and waits until the transaction that
    /// one of them has left open is aborted. The first [`Producer::begin_transaction`] does this
    /// too. A program that resumes from committed offsets must call this before it reads them.
    pub async fn init_transactions(&self) -> Result<(), TransactionError> {
        let call = "initialize transactions";
        let transactions = self.transactions(call)?;
        let _one_at_a_time = transactions.calls.lock().await;
        transactions.initialize(call).await
    }

    /// Begins a transaction. All records sent from now on belong to it, until
    /// [`Producer::commit_transaction`] or [`Producer::abort_transaction`].
    pub async fn begin_transaction(&self) -> Result<(), TransactionError> {
        let call = "begin a transaction";
        let transactions = self.transactions(call)?;
        let _one_at_a_time = transactions.calls.lock().await;
        transactions.initialize(call).await?;
        transactions.state().begin();
        Ok(())
    }

    /// Commits a group's offsets with the transaction: for each partition that of the next record
    /// to read.
    pub async fn send_offsets(
        &self,
        group: &ConsumerGroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), TransactionError> {
        let transactions = self.transactions("send offsets")?;
        if offsets.is_empty() {
            return Ok(());
        }
        let _one_at_a_time = transactions.calls.lock().await;
        let current = transactions.state().add_offsets()?;
        let coordinators = &transactions.coordinators;
        if current.protocol == TransactionProtocol::V1 {
            let added = coordinators.add_offsets(current.identity, &group.group).await;
            added.map_err(|error| transactions.refused(error, RefusedBy::Coordinator))?;
        }
        let sent = coordinators.commit_offsets(&current, group, offsets).await;
        sent.map_err(|error| transactions.refused(error, RefusedBy::Partition))
    }

    /// Waits until all records of the transaction are acknowledged, then commits it. Fails with
    /// `Abortable` if one of them was not delivered.
    pub async fn commit_transaction(&self) -> Result<(), TransactionError> {
        self.end_transaction(TransactionResult::Commit).await
    }

    /// Aborts the transaction. Records that were not sent yet fail.
    pub async fn abort_transaction(&self) -> Result<(), TransactionError> {
        self.end_transaction(TransactionResult::Abort).await
    }

    async fn end_transaction(&self, result: TransactionResult) -> Result<(), TransactionError> {
        let transactions = self.transactions("end a transaction")?;
        let _one_at_a_time = transactions.calls.lock().await;
        transactions.state().close(result)?;
        self.flush().await;
        // A closed producer drops the records that are in flight, so they may be missing.
        if self.inner.stop.is_cancelled() {
            return Err(transactions.state().stop(ClientError::Closed));
        }
        let _after_joining = transactions.joining.lock().await;
        let ended = transactions.state().end(result)?;
        let Some(current) = ended else {
            return Ok(());
        };
        let answer = transactions.coordinators.end(&current, result).await;
        transactions.state().ended(result, answer)
    }

    fn transactions(&self, call: &'static str) -> Result<&Transactions, TransactionError> {
        let reason = "the producer has no transactional_id";
        let transactions = self.inner.accumulator.transactions.as_deref();
        transactions.ok_or(TransactionError::InvalidState { call, reason })
    }
}

#[cfg(test)]
mod tests;
