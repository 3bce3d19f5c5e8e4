//! Reads of a shard, the transaction coordinator's state for one partition of
//! `__transaction_state`: for ListTransactions, DescribeTransactions and the verification of first
//! writes. They append no records.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use ottla_machine::Producer;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;

use super::requests::TransactionalProducer;
use super::shard::TransactionShard;
use super::state::TransactionState;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedTransaction {
    pub transactional_id: Arc<str>,
    pub state: TransactionState,
    pub producer: Producer,
    pub timeout_ms: i32,
    /// Milliseconds since 1970.
    pub started_at_ms: Option<i64>,
    /// Those without a marker. Tools take an open transaction in any other partition for hanging.
    pub partitions: BTreeSet<TopicPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub transactional_id: Arc<str>,
    pub state: TransactionState,
    pub producer_id: i64,
    /// Milliseconds since 1970.
    pub started_at_ms: Option<i64>,
}

impl TransactionShard {
    /// `None` if the transactional id is unknown.
    pub fn describe(&self, transactional_id: &str) -> Option<DescribedTransaction> {
        let (id, transaction) = self.transactions.get_key_value(transactional_id)?;
        let unmarked = self.markers.partitions(transactional_id);
        Some(DescribedTransaction {
            transactional_id: id.clone(),
            state: transaction.state,
            producer: transaction.producer,
            timeout_ms: transaction.timeout_ms,
            started_at_ms: transaction.started_at_ms,
            partitions: unmarked.unwrap_or(&transaction.partitions).clone(),
        })
    }

    pub fn list(&self) -> Vec<ListedTransaction> {
        let listed = self.transactions.iter().map(|(id, transaction)| ListedTransaction {
            transactional_id: id.clone(),
            state: transaction.state,
            producer_id: transaction.producer.id,
            started_at_ms: transaction.started_at_ms,
        });
        listed.collect()
    }

    /// Checks whether partitions belong to the producer's open transaction, for a leader that gets
    /// the first write to one. Returns one result for each partition.
    ///
    /// # Errors
    /// One for all partitions, as for [`TransactionShard::add_partitions`].
    pub fn verify_partitions(
        &self,
        change: &TransactionalProducer<'_>,
        partitions: &[TopicPartition],
        image: &MetadataImage,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let known = self.transactions.get(change.transactional_id);
        let transaction = known.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let codes = transaction.verify_partitions(change.producer, partitions)?;
        // A restore may have replaced the topic since the partition was added.
        if partitions.iter().any(|name| transaction.owed.holds_up(name, image)) {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        Ok(codes)
    }
}
