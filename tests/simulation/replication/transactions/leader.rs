//! The leader of a partition. The product's own code decides who may write, where transactions
//! begin and end, and in `__consumer_offsets` which offsets are committed.

use std::sync::Arc;

use ottla_broker::error::producer_error_code;
use ottla_broker::replication::partition::TransactionMarker;
use ottla_common::types::Uuid;
use ottla_groups::settings::GroupSettings;
use ottla_groups::shard::{Commit, FetchedOffset, GroupShard, GroupTurn, OffsetToCommit};
use ottla_machine::{Ids, LogPosition, Now, Record, StateMachine};
use ottla_protocol::record_batch::BatchHeader;
use ottla_storage::error::ProducerError;
use ottla_storage::log::producers::marker::Marker;
use ottla_storage::log::producers::verification::PlannedWrite;
use ottla_storage::log::producers::{AppendChecks, ProducerBatch, ProducerState};
use ottla_storage::segment::aborted_index::AbortedEntry;

use super::replicated_log::ReplicatedLog;
use super::*;

/// Attributes of batches.
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// The group that commits offsets, and the partition that it consumes.
const GROUP: &str = "g";
const INPUT: &str = "input";

/// A batch with one record.
struct Entry {
    header: BatchHeader,
    marker: Option<Marker>,
    value: Option<RecordValue>,
    /// In `__consumer_offsets`.
    offset: Option<Record>,
}

/// When a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    Now,
    /// The client has repeated its request.
    Before,
}

pub(super) struct PartitionLeader {
    log: ReplicatedLog<Entry>,
    producers: ProducerState,
    /// What `.txnindex` has.
    aborted: Vec<AbortedEntry>,
    /// The group coordinator's state machine, in `__consumer_offsets` only.
    groups: Option<GroupShard>,
    bug: Option<TransactionBug>,
}

impl PartitionLeader {
    pub(super) fn new(has_groups: bool, bug: Option<TransactionBug>) -> Self {
        Self {
            log: ReplicatedLog::default(),
            producers: ProducerState::default(),
            aborted: Vec::new(),
            groups: has_groups.then(new_groups),
            bug,
        }
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        self.log.leader_epoch()
    }

    pub(super) fn end(&self) -> usize {
        self.log.end()
    }

    pub(super) fn high_watermark(&self) -> usize {
        self.log.high_watermark()
    }

    pub(super) fn commit(&mut self, end: usize) {
        self.log.commit(end);
        self.producers.transactions().advance_high_watermark(self.log.high_watermark() as i64);
    }

    /// Another replica with the entries before `end` leads, and works its state out from them.
    pub(super) fn elect(&mut self, end: usize) {
        self.log.elect(end);
        self.producers = ProducerState::default();
        self.aborted.clear();
        self.groups = self.groups.is_some().then(new_groups);
        let log = std::mem::take(&mut self.log);
        log.entries().iter().for_each(|entry| self.apply(entry, 0));
        self.log = log;
        // Leaves the high watermark as it is, but passes it to the new producer state.
        self.commit(0);
    }

    /// The first step of a write: whether the coordinator has to confirm the transaction.
    pub(super) fn first_write(&mut self, write: &Write) -> Result<FirstWrite, ErrorCode> {
        let planned = PlannedWrite {
            producer_id: write.producer.id,
            producer_epoch: write.producer.epoch,
            base_sequence: (write.sequence >= 0).then_some(write.sequence),
            supports_epoch_bump: write.bumps_epoch,
            now_ms: 0,
        };
        self.producers.first_write(&planned).map_err(|error| producer_error_code(&error))
    }

    /// The last step of a write.
    pub(super) fn write(
        &mut self,
        write: &Write,
        verification: Verification,
    ) -> Result<Written, ErrorCode> {
        let offset = match &mut self.groups {
            Some(groups) => offset_record(groups, write)?,
            None => None,
        };
        let header = self.header(write.producer, TRANSACTIONAL, write.sequence);
        let is_unchecked = write.bumps_epoch && self.bug == Some(TransactionBug::NoSequences);
        let sequence = write.sequence >= 0 && !is_unchecked;
        let checks = AppendChecks { sequence, verification, ..AppendChecks::default() };
        let batch = ProducerBatch { header: &header, marker: None, transaction_version: 0 };
        match self.producers.check([batch].into_iter(), checks) {
            Ok(Some(_)) => Ok(Written::Before),
            Ok(None) => {
                self.append(Entry { header, marker: None, value: Some(write.value), offset }, 0);
                Ok(Written::Now)
            }
            Err(error) => Err(producer_error_code(&error)),
        }
    }

    /// A client commits an offset outside of transactions.
    #[cfg(test)]
    pub(super) fn commit_offset(&mut self, transaction: usize) -> Result<(), ErrorCode> {
        let Some(groups) = &mut self.groups else { return Ok(()) };
        let mut turn = new_turn();
        let offset = [offset_to_commit(transaction)];
        groups.commit(&new_commit(&offset), &mut turn)?;
        let offset = turn.into_effects().records.pop();
        let header = self.header(Producer { id: -1, epoch: -1 }, 0, -1);
        self.append(Entry { header, marker: None, value: None, offset }, 0);
        Ok(())
    }

    /// Compaction leaves the last record of each key. No transaction may be open.
    #[cfg(test)]
    pub(super) fn compact(&mut self) {
        let mut keys = BTreeSet::new();
        for entry in self.log.entries_mut().iter_mut().rev() {
            entry.offset.take_if(|record| !keys.insert(record.key.clone()));
        }
    }

    /// Ends a transaction.
    pub(super) fn write_marker(&mut self, marker: TransactionMarker) -> Result<(), ErrorCode> {
        let TransactionMarker { producer_id, producer_epoch, transaction_version, .. } = marker;
        let producer = Producer { id: producer_id, epoch: producer_epoch };
        let header = self.header(producer, TRANSACTIONAL | CONTROL, -1);
        let marker =
            Marker { aborted: !marker.is_committed, coordinator_epoch: marker.coordinator_epoch };
        let batch = ProducerBatch { header: &header, marker: Some(&marker), transaction_version };
        let checked = self.producers.check([batch].into_iter(), AppendChecks::default());
        if let Err(error) = checked
            && !self.ignores(&error)
        {
            return Err(producer_error_code(&error));
        }
        let entry = Entry { header, marker: Some(marker), value: None, offset: None };
        self.append(entry, transaction_version);
        Ok(())
    }

    /// Whether the run's deliberate bug accepts a marker despite this error.
    fn ignores(&self, error: &ProducerError) -> bool {
        match error {
            ProducerError::OutdatedMarker { .. } => self.bug == Some(TransactionBug::LateMarker),
            ProducerError::TransactionCoordinatorFenced { .. } => {
                self.bug == Some(TransactionBug::FormerCoordinator)
            }
            _ => false,
        }
    }

    fn header(&self, producer: Producer, attributes: i16, base_sequence: i32) -> BatchHeader {
        BatchHeader {
            base_offset: self.log.end() as i64,
            attributes,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence,
            records_count: 1,
            ..BatchHeader::default()
        }
    }

    fn append(&mut self, entry: Entry, transaction_version: i16) {
        self.apply(&entry, transaction_version);
        self.log.append(entry);
    }

    /// Updates everything that follows from the log.
    fn apply(&mut self, entry: &Entry, transaction_version: i16) {
        let Entry { header, marker, offset, .. } = entry;
        let batch = ProducerBatch { header, marker: marker.as_ref(), transaction_version };
        self.aborted.extend(self.producers.append(batch));
        let Some(groups) = &mut self.groups else { return };
        let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
        if let Some(record) = offset {
            let transaction = header.is_transactional().then_some(producer);
            let position = LogPosition { offset: header.base_offset, timestamp_ms: 0, transaction };
            groups.replay(record, position);
        }
        if let Some(marker) = marker {
            let ignores_aborts = self.bug == Some(TransactionBug::OffsetsOfAborts);
            groups.replay_end_of_transaction(producer, !marker.aborted || ignores_aborts);
        }
    }

    pub(super) fn last_stable_offset(&self) -> usize {
        let high_watermark = self.log.high_watermark();
        if self.bug == Some(TransactionBug::HighWatermarkIsStable) {
            return high_watermark;
        }
        let first_unstable = self.producers.transactions().first_unstable_offset();
        let first_unstable = first_unstable.and_then(|offset| usize::try_from(offset).ok());
        first_unstable.map_or(high_watermark, |offset| offset.min(high_watermark))
    }

    /// The aborted transactions that a fetch of `from..end` returns.
    fn aborted_between(&self, from: usize, end: usize) -> Vec<AbortedEntry> {
        let (from, end) = (from as i64, end as i64);
        let overlaps =
            |entry: &&AbortedEntry| entry.last_offset >= from && entry.first_offset < end;
        let mut aborted: Vec<AbortedEntry> =
            self.aborted.iter().filter(overlaps).copied().collect();
        if self.bug == Some(TransactionBug::OneAbortPerProducer) {
            let mut listed = BTreeSet::new();
            aborted.retain(|entry| listed.insert(entry.producer_id));
        }
        aborted
    }

    /// What a consumer of committed records gets from offset `from` on. It leaves out the records
    /// of aborted transactions as Kafka's own client does: it skips a producer's batches from the
    /// first offset of a listed transaction until its abort marker.
    pub(super) fn read_committed(&self, from: usize) -> Vec<RecordValue> {
        let end = self.last_stable_offset();
        let mut aborted = self.aborted_between(from, end);
        aborted.sort_by_key(|entry| entry.first_offset);
        let mut aborted = aborted.into_iter().peekable();
        let mut aborted_producers = BTreeSet::new();
        let mut values = Vec::new();
        for Entry { header, marker, value, .. } in self.log.entries().iter().take(end).skip(from) {
            while let Some(begun) = aborted.next_if(|next| next.first_offset <= header.base_offset)
            {
                aborted_producers.insert(begun.producer_id);
            }
            if marker.is_some_and(|marker| marker.aborted) {
                aborted_producers.remove(&header.producer_id);
            }
            if !aborted_producers.contains(&header.producer_id) {
                values.extend(*value);
            }
        }
        values
    }

    /// All records in the log, of whatever transaction.
    pub(super) fn values(&self) -> impl Iterator<Item = RecordValue> {
        self.log.entries().iter().filter_map(|entry| entry.value)
    }

    /// The group's offset, if this is the partition of the group.
    pub(super) fn committed_offset(&self) -> Option<i64> {
        match self.groups.as_ref()?.fetch_offset(GROUP, INPUT, 0, false) {
            FetchedOffset::Committed(committed) => Some(committed.offset),
            FetchedOffset::Missing | FetchedOffset::Unstable => None,
        }
    }
}

fn new_groups() -> GroupShard {
    GroupShard::new(Arc::new(GroupSettings::default()))
}

/// The record with which the group coordinator commits an offset in a transaction.
fn offset_record(groups: &mut GroupShard, write: &Write) -> Result<Option<Record>, ErrorCode> {
    let mut turn = new_turn();
    let offset = [offset_to_commit(write.value.transaction)];
    groups.commit_in_transaction(&new_commit(&offset), write.producer, &mut turn)?;
    Ok(turn.into_effects().records.pop())
}

/// Collects the records that one call of the group coordinator wants appended.
fn new_turn() -> GroupTurn {
    GroupTurn::new(Now::default(), Arc::default(), Ids::Counted(1))
}

/// The number of a transaction serves as its offset.
fn offset_to_commit(transaction: usize) -> OffsetToCommit<'static> {
    OffsetToCommit {
        topic: INPUT,
        topic_id: Uuid::ZERO,
        partition: 0,
        offset: transaction as i64,
        leader_epoch: -1,
        metadata: "",
    }
}

fn new_commit<'a>(offsets: &'a [OffsetToCommit<'a>]) -> Commit<'a> {
    Commit {
        group_id: GROUP,
        generation: -1,
        member_id: "",
        instance_id: None,
        api_version: 5,
        retention_ms: -1,
        offsets,
    }
}
