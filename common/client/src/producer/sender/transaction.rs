//! The sender's part in a transaction: sends batches with the transaction's producer id and epoch,
//! and drops them if the transaction cannot be committed. In the older protocol (before KIP-890)
//! each partition must first *join* the transaction with AddPartitionsToTxn.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::super::delivery::SettledOnDrop;
use super::super::transactions::{Admission, CONCURRENT_PAUSE, CurrentTransaction};
use super::state::Identity;
use super::{Event, Readiness, Sender};
use crate::cluster::{Backoff, Cluster};

/// Partitions that wait until they are part of the transaction.
pub(super) struct Joining {
    /// The transaction of `wanted`.
    transaction: Option<CurrentTransaction>,
    /// Indexes into `Sender::partitions`.
    wanted: BTreeSet<usize>,
    /// Whether a request is in flight. It may be about a part of `wanted`.
    is_running: bool,
    /// The end of the pause after a failure.
    not_before: Option<Instant>,
    backoff: Backoff,
}

impl Joining {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self {
            transaction: None,
            wanted: BTreeSet::new(),
            is_running: false,
            not_before: None,
            backoff: cluster.backoff(),
        }
    }

    fn want(&mut self, transaction: CurrentTransaction, index: usize) {
        if self.transaction != Some(transaction) {
            self.transaction = Some(transaction);
            self.wanted.clear();
        }
        self.wanted.insert(index);
    }
}

/// The answer to AddPartitionsToTxn.
pub(super) struct Joined {
    transaction: CurrentTransaction,
    indexes: Vec<usize>,
    result: Result<(), ClientError>,
}

impl Sender {
    /// Does what the transaction requires of a partition that has a batch: adopts the producer ID
    /// and epoch to send it with, has the partition added first, or fails its batches.
    /// Returns `None` if it may send or the producer is not transactional, else its readiness.
    pub(super) fn follow_transaction(&mut self, index: usize, now: Instant) -> Option<Readiness> {
        let transactions = self.accumulator.transactions.as_ref()?;
        let partition = self.partitions.get_mut(index)?;
        let admission = transactions.state().admit(partition.joined_transaction);
        match admission {
            Admission::Send(identity) => {
                self.identity = Identity::Known(identity);
                None
            }
            Admission::Join(transaction) => {
                self.joining.want(transaction, index);
                Some(Readiness::Blocked)
            }
            Admission::Wait => Some(Readiness::Blocked),
            Admission::Drop(error) => {
                // Takes all before failing any: once the last has failed, the transaction may end,
                // and the next one may add its batches to the queue.
                let retries = partition.retries.drain(..);
                let mut dropped: Vec<(SettledOnDrop, usize)> =
                    retries.map(|batch| (batch.cell, batch.reserved)).collect();
                while let Some(batch) = partition.queue.take(|_| true) {
                    dropped.push((batch.cell, batch.reserved));
                }
                partition.not_before = None;
                for (cell, reserved) in dropped {
                    self.accumulator.discard(&cell, reserved, error.clone());
                }
                partition.queue.forget_settled();
                // The next check finds the queue empty, and the sender leaves the partition alone.
                Some(Readiness::NotBefore(now))
            }
        }
    }

    /// Adds the waiting partitions to the transaction. Returns when to do that, if not now.
    pub(super) fn start_joining(&mut self, now: Instant) -> Option<Instant> {
        let transactions = Arc::clone(self.accumulator.transactions.as_ref()?);
        let transaction = self.joining.transaction?;
        if self.joining.is_running || self.joining.wanted.is_empty() {
            return None;
        }
        if let Some(not_before) = self.joining.not_before.filter(|&time| time > now) {
            return Some(not_before);
        }
        let mut indexes = Vec::new();
        let mut partitions = Vec::new();
        // If the request fails, `follow_transaction` asks for these partitions again.
        for index in std::mem::take(&mut self.joining.wanted) {
            if let Some(partition) = self.partitions.get(index) {
                let queue = &partition.queue;
                partitions.push(TopicPartition::new(Arc::clone(&queue.topic), queue.partition));
                indexes.push(index);
            }
        }
        self.joining.is_running = true;
        self.work.push(Box::pin(async move {
            let result = transactions.add_partitions(&transaction, &partitions).await;
            Event::Joined(Joined { transaction, indexes, result })
        }));
        None
    }

    pub(super) fn joined(&mut self, joined: Joined) {
        let Joined { transaction, indexes, result } = joined;
        self.joining.is_running = false;
        self.joining.not_before = None;
        let Some(transactions) = &self.accumulator.transactions else {
            return;
        };
        // Ignores a late answer for an earlier transaction.
        if self.joining.transaction != Some(transaction) {
            return;
        }
        match result {
            Ok(()) => {
                self.joining.backoff.reset();
                for index in indexes {
                    self.joining.wanted.remove(&index);
                    if let Some(partition) = self.partitions.get_mut(index) {
                        partition.joined_transaction = transaction.number;
                    }
                }
            }
            Err(error) if error.is_retriable() => {
                tracing::debug!(%error, "cannot add partitions to the transaction yet");
                let pause = match error.code() {
                    Some(ErrorCode::ConcurrentTransactions) => CONCURRENT_PAUSE,
                    _ => self.joining.backoff.next(fastrand::f64()),
                };
                self.joining.not_before = Some(Instant::now() + pause);
                for index in indexes {
                    if let Some(partition) = self.partitions.get_mut(index) {
                        partition.last_error = Some(error.clone());
                    }
                }
            }
            // The next check of the partitions drops their batches.
            Err(error) => transactions.state().refused_partitions(&transaction, error),
        }
    }

    /// The highest version of Produce that fits the protocol of the transaction.
    pub(super) fn produce_version_max(&self) -> i16 {
        let transactions = self.accumulator.transactions.as_ref();
        transactions.map_or(i16::MAX, |known| known.state().protocol().produce_version_max())
    }
}
