//! The coordinator and all partition leaders, with the requests that clients and brokers send them.
//! Replies are not held back until their records are committed: that is up to the caller.
//!
//! A `log` is an index into `partitions`, or `STATE`, the one after them, for the coordinator's.
//! The `shard` is the coordinator's state machine, and a `turn` collects the effects of one call.

use ottla_broker::internal_topics::CONSUMER_OFFSETS;
use ottla_broker::transactions::{
    EndOfTransaction, InitTransactions, MarkerJob, TransactionState, TransactionalProducer,
    WrittenMarkers,
};
use ottla_common::types::TopicPartition;

use super::coordinator::CoordinatorLeader;
use super::leader::PartitionLeader;
use super::*;

pub(super) struct Servers {
    pub(super) coordinator: CoordinatorLeader,
    /// Those with records, then that of `__consumer_offsets`.
    pub(super) partitions: Vec<PartitionLeader>,
    bug: Option<TransactionBug>,
}

impl Servers {
    /// With this finalized `transaction.version`.
    pub(super) fn new(version: i16, bug: Option<TransactionBug>) -> Self {
        let partitions = (0..=OFFSETS).map(|at| PartitionLeader::new(at == OFFSETS, bug));
        let coordinator = CoordinatorLeader::new(version);
        Self { coordinator, partitions: partitions.collect(), bug }
    }

    pub(super) fn leader_epoch(&self, log: usize) -> i32 {
        match self.partitions.get(log) {
            Some(partition) => partition.leader_epoch(),
            None => self.coordinator.leader_epoch(),
        }
    }

    /// The committed part and the whole of a log.
    pub(super) fn ends(&self, log: usize) -> std::ops::RangeInclusive<usize> {
        match self.partitions.get(log) {
            Some(partition) => partition.high_watermark()..=partition.end(),
            None => self.coordinator.high_watermark()..=self.coordinator.end(),
        }
    }

    pub(super) fn commit(&mut self, log: usize, end: usize) {
        match self.partitions.get_mut(log) {
            Some(partition) => partition.commit(end),
            None => self.coordinator.commit(end),
        }
    }

    /// The leader of a log fails. The next one has the entries before `end`.
    pub(super) fn elect(&mut self, log: usize, end: usize) {
        match self.partitions.get_mut(log) {
            Some(partition) => partition.elect(end),
            None => self.coordinator.elect(end),
        }
    }

    /// InitProducerId.
    pub(super) fn init(
        &mut self,
        transactional_id: &str,
        current: Option<Producer>,
    ) -> Result<Producer, ErrorCode> {
        if self.bug == Some(TransactionBug::FenceKeepsEpoch)
            && let Some(known) = self.coordinator.shard().describe(transactional_id)
            && (known.state == TransactionState::Empty || known.state.is_complete())
        {
            return Ok(known.producer);
        }
        let timeout_ms = TRANSACTION_TIMEOUT_MS;
        let request = InitTransactions { transactional_id, timeout_ms, current };
        self.coordinator.request(|shard, turn| shard.init_producer_id(&request, turn))
    }

    /// AddPartitionsToTxn and AddOffsetsToTxn.
    pub(super) fn add(
        &mut self,
        transactional_id: &str,
        producer: Producer,
        partitions: &[usize],
    ) -> Result<(), ErrorCode> {
        let change = TransactionalProducer { transactional_id, producer };
        let partitions: Vec<_> = partitions.iter().map(|at| partition_name(*at)).collect();
        self.coordinator.request(|shard, turn| shard.add_partitions(&change, &partitions, turn))
    }

    /// EndTxn.
    pub(super) fn end(
        &mut self,
        transactional_id: &str,
        producer: Producer,
        end: EndOfTransaction,
    ) -> Result<Producer, ErrorCode> {
        let change = TransactionalProducer { transactional_id, producer };
        self.coordinator.request(|shard, turn| shard.end(&change, end, turn))
    }

    /// The question of a partition's leader before the first write of a transaction.
    pub(super) fn verify(
        &mut self,
        transactional_id: &str,
        at: usize,
        write: &Write,
    ) -> Result<(), ErrorCode> {
        let producer = write.producer;
        // Such clients send no AddPartitionsToTxn: their first write adds the partition (KIP-890).
        if write.bumps_epoch {
            return self.add(transactional_id, producer, &[at]);
        }
        let change = TransactionalProducer { transactional_id, producer };
        let (shard, image) = (self.coordinator.shard(), &self.coordinator.image);
        let verified = shard.verify_partitions(&change, &[partition_name(at)], image)?;
        match verified.into_iter().find(|code| !code.is_none()) {
            Some(code) => Err(code),
            None => Ok(()),
        }
    }

    /// The marker sender reports that partitions have their marker.
    pub(super) fn markers_written(&mut self, job: &MarkerJob, partitions: &[TopicPartition]) {
        let marker = &job.marker;
        let written = WrittenMarkers {
            job_id: job.job_id,
            transactional_id: &job.transactional_id,
            producer: Producer { id: marker.producer_id, epoch: marker.producer_epoch },
            partitions,
            scope: &job.scope,
            is_written: true,
        };
        // If the append fails, a timer of the shard repeats it.
        let _ = self.coordinator.turn(|shard, turn| shard.markers_written(&written, turn));
    }
}

fn partition_name(at: usize) -> TopicPartition {
    match at {
        OFFSETS => TopicPartition::new(CONSUMER_OFFSETS, 0),
        _ => TopicPartition::new("t", i32::try_from(at).unwrap_or(i32::MAX)),
    }
}

/// The place of a partition in [`Servers::partitions`].
pub(super) fn place_of(partition: &TopicPartition) -> usize {
    match &*partition.topic {
        CONSUMER_OFFSETS => OFFSETS,
        _ => usize::try_from(partition.partition).unwrap_or(OFFSETS),
    }
}
