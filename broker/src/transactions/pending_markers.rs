//! The commit and abort markers that a shard (one partition of `__transaction_state`) still needs
//! written. The marker sender asks the shard for them, writes them, and reports back. The log does
//! not record which ones are written, so after a load, all markers of all prepared transactions are
//! written again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::types::TopicPartition;

use super::requests::WrittenMarkers;
use super::transaction::Transaction;

/// The most transactions in one answer to the marker sender.
pub(crate) const MARKER_JOBS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct PendingMarkers {
    /// All prepared transactions.
    transactions: BTreeMap<Arc<str>, PreparedTransaction>,
    /// Those that the marker sender has not received yet.
    unsent: BTreeSet<Arc<str>>,
    /// Those in the last answer, which may not have arrived.
    last_sent: Vec<Arc<str>>,
}

#[derive(Debug)]
struct PreparedTransaction {
    /// The offset of the record that prepared it.
    prepared_offset: i64,
    /// The transaction's partitions that have no marker yet.
    partitions: BTreeSet<TopicPartition>,
}

impl PendingMarkers {
    /// Applies the record at `offset`, which has the new state of a transactional id.
    pub(crate) fn replay(&mut self, id: &Arc<str>, transaction: Option<&Transaction>, offset: i64) {
        match transaction.filter(|transaction| transaction.state.is_prepared()) {
            Some(transaction) => {
                let partitions = transaction.partitions.clone();
                let prepared = PreparedTransaction { prepared_offset: offset, partitions };
                self.transactions.insert(id.clone(), prepared);
                self.unsent.insert(id.clone());
            }
            None => {
                self.transactions.remove(id);
                self.unsent.remove(id);
            }
        }
    }

    /// The partitions of a prepared transaction that have no marker yet.
    pub(crate) fn partitions(&self, id: &str) -> Option<&BTreeSet<TopicPartition>> {
        self.transactions.get(id).map(|unmarked| &unmarked.partitions)
    }

    /// The offset of the record that prepared the transaction.
    pub(crate) fn prepared_offset(&self, id: &str) -> Option<i64> {
        self.transactions.get(id).map(|unmarked| unmarked.prepared_offset)
    }

    /// Prepared transactions that have all their markers.
    pub(crate) fn finished(&self) -> impl Iterator<Item = &Arc<str>> {
        let finished = self.transactions.iter().filter(|(_, left)| left.partitions.is_empty());
        finished.map(|(id, _)| id)
    }

    /// Removes partitions that have their marker. Ignores those of an earlier transaction. Returns
    /// whether the transaction has all its markers now.
    pub(crate) fn remove(&mut self, written: &WrittenMarkers<'_>) -> bool {
        let Some(unmarked) = self.transactions.get_mut(written.transactional_id) else {
            return false;
        };
        if unmarked.prepared_offset != written.job_id.prepared_offset {
            return false;
        }
        for partition in written.partitions {
            unmarked.partitions.remove(partition);
        }
        unmarked.partitions.is_empty()
    }

    pub(crate) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Takes the transactions for the next answer to the marker sender.
    pub(crate) fn take_unsent(&mut self) -> Vec<Arc<str>> {
        self.last_sent.clear();
        while self.last_sent.len() < MARKER_JOBS_MAX
            && let Some(id) = self.unsent.pop_first()
        {
            self.last_sent.push(id);
        }
        self.last_sent.clone()
    }

    /// Puts the transactions of the last answer back: it did not reach the marker sender.
    pub(crate) fn return_last(&mut self) {
        for id in self.last_sent.drain(..) {
            if self.transactions.contains_key(&id) {
                self.unsent.insert(id);
            }
        }
    }
}
