//! The configs of transactions and of the topic that stores them.

use super::Read;
use crate::config::typed_values::TypedValues as _;

/// The configs of the transaction coordinator, and of leaders that verify transactions with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionsConfig {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval_ms: i64,
    /// `transaction.partition.verification.enable`, which can change at run time.
    pub partition_verification: bool,
    /// Whether producers may take part in two-phase commits. The version of InitProducerId with
    /// which they ask for it is not final in Kafka, so this is always false.
    pub two_phase_commit: bool,
    /// `transaction.state.log.load.buffer.size`.
    pub load_buffer_size: u32,
    /// `add.partitions.to.txn.retry.backoff.ms`.
    pub retry_backoff_ms: u64,
    /// `add.partitions.to.txn.retry.backoff.max.ms`.
    pub retry_backoff_max_ms: u64,
}

impl TransactionsConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        Self {
            max_timeout_ms: read.i32("transaction.max.timeout.ms"),
            id_expiration_ms: read.i64("transactional.id.expiration.ms"),
            abort_interval_ms: read
                .i64("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            expiry_interval_ms: read
                .i64("transaction.remove.expired.transaction.cleanup.interval.ms"),
            partition_verification: read.boolean("transaction.partition.verification.enable"),
            two_phase_commit: false,
            load_buffer_size: read.u32("transaction.state.log.load.buffer.size"),
            retry_backoff_ms: read.u64("add.partitions.to.txn.retry.backoff.ms"),
            retry_backoff_max_ms: read.u64("add.partitions.to.txn.retry.backoff.max.ms"),
        }
    }
}

/// How `__transaction_state` is created. Fields are named like their keys, without
/// `transaction.state.log.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionTopicConfig {
    pub num_partitions: i32,
    pub replication_factor: i16,
    pub min_isr: i32,
    pub segment_bytes: u32,
}

impl TransactionTopicConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        let replication_factor = read.i64("transaction.state.log.replication.factor");
        Self {
            num_partitions: read.i32("transaction.state.log.num.partitions"),
            replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
            min_isr: read.i32("transaction.state.log.min.isr"),
            segment_bytes: read.u32("transaction.state.log.segment.bytes"),
        }
    }
}
