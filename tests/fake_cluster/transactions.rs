//! The fake broker's transaction coordinator: one transactional id, the protocols before and after
//! KIP-890, and faults that tests inject into single requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use ottla_protocol::messages::add_partitions_to_txn::response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};
use ottla_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::messages::fetch::response::AbortedTransaction;
use ottla_protocol::messages::find_coordinator::FindCoordinatorResponse;
use ottla_protocol::messages::find_coordinator::response::Coordinator;
use ottla_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ottla_protocol::messages::txn_offset_commit::response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_protocol::record_batch::{BatchHeader, RecordBatch};
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use ottla_protocol::request::RequestHeader;
use ottla_protocol::wire::{Decode, Reader};

use super::{FakeCluster, Lost, PartitionLog, State, encode};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorFault {
    Refuse(ErrorCode),
    /// The connection closes after the request was executed.
    LoseAnswer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Producer {
    id: i64,
    epoch: i16,
}

#[derive(Default)]
pub(crate) struct FakeCoordinator {
    /// The finalized `transaction.version`.
    pub version: i16,
    producer: Option<Producer>,
    /// The producer that the last InitProducerId replaced.
    replaced: Option<Producer>,
    open: Option<OpenParts>,
    /// Whether the last transaction was committed, unless InitProducerId followed.
    last_result: Option<bool>,
    committed_offsets: BTreeMap<i32, i64>,
    faults: VecDeque<(ApiKey, CoordinatorFault)>,
    /// Whether requests fail with NOT_COORDINATOR until the next FindCoordinator.
    has_moved: bool,
    requests: Vec<ApiKey>,
}

/// What belongs to the open transaction.
#[derive(Default)]
struct OpenParts {
    partitions: BTreeSet<usize>,
    has_group: bool,
    offsets: BTreeMap<i32, i64>,
}

/// The transactions in a partition's log.
#[derive(Default)]
pub(crate) struct TransactionLog {
    /// The first offset of the open one.
    start: Option<i64>,
    aborted: Vec<Aborted>,
}

struct Aborted {
    producer_id: i64,
    first_offset: i64,
    last_offset: i64,
}

impl TransactionLog {
    pub(crate) fn appended(&mut self, header: &BatchHeader, base_offset: i64) {
        if header.is_transactional() {
            self.start.get_or_insert(base_offset);
        }
    }

    /// The aborted transactions that end at or after an offset, in the order of their markers.
    pub(crate) fn aborted_from(&self, offset: i64) -> Vec<AbortedTransaction> {
        let aborted = self.aborted.iter().filter(|aborted| aborted.last_offset >= offset);
        let aborted = aborted.map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id,
            first_offset: aborted.first_offset,
            ..Default::default()
        });
        aborted.collect()
    }
}

impl PartitionLog {
    fn append_marker(&mut self, producer: Producer, commit: bool) {
        let options = BatchOptions {
            base_offset: self.next_offset,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            ..BatchOptions::default()
        };
        let marker = EndTransactionMarker { commit, coordinator_epoch: 0 };
        let bytes = marker.batch(options, 0).unwrap();
        self.batches.push(RecordBatch::parse_one(bytes).unwrap());
        let start = self.transactions.start.take();
        if let Some(first_offset) = start.filter(|_| !commit) {
            let last_offset = self.next_offset;
            let aborted = Aborted { producer_id: producer.id, first_offset, last_offset };
            self.transactions.aborted.push(aborted);
        }
        self.next_offset += 1;
    }
}

impl FakeCluster {
    /// Finalizes a level of `transaction.version`. Clients learn of it when they look up the
    /// coordinator.
    pub fn set_transaction_version(&self, level: i16) {
        self.state.lock().coordinator.version = level;
    }

    /// Injects a fault into the next request of this API.
    pub fn fail_coordinator(&self, api: ApiKey, fault: CoordinatorFault) {
        self.state.lock().coordinator.faults.push_back((api, fault));
    }

    pub fn clear_coordinator_faults(&self) {
        self.state.lock().coordinator.faults.clear();
    }

    /// Refuses requests with NOT_COORDINATOR until a client looks the coordinator up again.
    pub fn move_coordinator(&self) {
        self.state.lock().coordinator.has_moved = true;
    }

    /// The APIs of the requests for the coordinator, FindCoordinator included, in order.
    pub fn coordinator_requests(&self) -> Vec<ApiKey> {
        self.state.lock().coordinator.requests.clone()
    }

    /// The offset that a transaction has committed for a partition.
    pub fn committed_offset(&self, partition: i32) -> Option<i64> {
        self.state.lock().coordinator.committed_offsets.get(&partition).copied()
    }

    pub fn end_offset(&self, partition: usize) -> i64 {
        self.state.lock().partitions[partition].next_offset
    }
}

impl State {
    /// The response to a request for a coordinator.
    pub(crate) fn coordinate(
        &mut self,
        header: &RequestHeader,
        reader: &mut Reader,
    ) -> Result<EncodedFrame, Lost> {
        let (api, version) = (header.api_key, header.api_version);
        let coordinator = &mut self.coordinator;
        coordinator.requests.push(api);
        coordinator.has_moved &= api != ApiKey::FindCoordinator;
        let place = coordinator.faults.iter().position(|(key, _)| *key == api);
        let fault = place.and_then(|place| coordinator.faults.remove(place));
        let fault = fault.map(|(_, fault)| fault);
        let allowed = match fault {
            Some(CoordinatorFault::Refuse(code)) => Err(code),
            _ if coordinator.has_moved => Err(ErrorCode::NotCoordinator),
            _ => Ok(()),
        };
        let frame = match api {
            ApiKey::FindCoordinator => {
                let error_code = code_of(allowed);
                let found = Coordinator { node_id: 1, error_code, ..Default::default() };
                let coordinators = vec![found];
                encode(header, &FindCoordinatorResponse { coordinators, ..Default::default() })
            }
            ApiKey::InitProducerId => {
                let request = InitProducerIdRequest::decode(reader, version).unwrap();
                let result = allowed.and_then(|()| self.init_producer_id(&request));
                let producer = result.unwrap_or(Producer { id: -1, epoch: -1 });
                let response = InitProducerIdResponse {
                    error_code: code_of(result.map(drop)),
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    ..Default::default()
                };
                encode(header, &response)
            }
            ApiKey::AddPartitionsToTxn => {
                let request = AddPartitionsToTxnRequest::decode(reader, version).unwrap();
                let result = allowed.and_then(|()| self.add_partitions(&request));
                encode(header, &partitions_answer(&request, code_of(result)))
            }
            ApiKey::AddOffsetsToTxn => {
                let request = AddOffsetsToTxnRequest::decode(reader, version).unwrap();
                let result = allowed.and_then(|()| self.add_offsets(&request));
                let error_code = code_of(result);
                encode(header, &AddOffsetsToTxnResponse { error_code, ..Default::default() })
            }
            ApiKey::TxnOffsetCommit => {
                let request = TxnOffsetCommitRequest::decode(reader, version).unwrap();
                let result = allowed.and_then(|()| self.commit_offsets(&request, version));
                encode(header, &offsets_answer(&request, code_of(result)))
            }
            ApiKey::EndTxn => {
                let request = EndTxnRequest::decode(reader, version).unwrap();
                let result = allowed.and_then(|()| self.end_transaction(&request, version));
                let producer = result.unwrap_or(Producer { id: -1, epoch: -1 });
                let response = EndTxnResponse {
                    error_code: code_of(result.map(drop)),
                    producer_id: producer.id,
                    producer_epoch: producer.epoch,
                    ..Default::default()
                };
                encode(header, &response)
            }
            other => panic!("the fake broker does not support {other:?}"),
        };
        if fault == Some(CoordinatorFault::LoseAnswer) { Err(Lost) } else { Ok(frame) }
    }

    fn init_producer_id(&mut self, request: &InitProducerIdRequest) -> Result<Producer, ErrorCode> {
        let is_transactional = request.transactional_id.is_some();
        let stored = self.coordinator.producer.filter(|_| is_transactional);
        let Some(stored) = stored else {
            self.next_producer_id += 1;
            let new = Producer { id: self.next_producer_id, epoch: 0 };
            if is_transactional {
                self.coordinator.producer = Some(new);
            }
            return Ok(new);
        };
        let given = Producer { id: request.producer_id, epoch: request.producer_epoch };
        // A retry of the last request, whose answer was lost.
        if given.id >= 0 && Some(given) == self.coordinator.replaced {
            return Ok(stored);
        }
        if given.id >= 0 && given != stored {
            return Err(ErrorCode::ProducerFenced);
        }
        let next = Producer { epoch: stored.epoch + 1, ..stored };
        self.coordinator.producer = Some(next);
        // Aborts the open transaction with the new epoch. The client has to retry.
        if self.coordinator.open.is_some() {
            self.write_markers(next, false);
            return Err(ErrorCode::ConcurrentTransactions);
        }
        self.coordinator.replaced = Some(stored);
        self.coordinator.last_result = None;
        Ok(next)
    }

    /// Fails unless this is the current producer.
    fn check_producer(&self, id: i64, epoch: i16) -> Result<Producer, ErrorCode> {
        match self.coordinator.producer {
            Some(stored) if stored == (Producer { id, epoch }) => Ok(stored),
            Some(stored) if stored.id == id => Err(ErrorCode::ProducerFenced),
            _ => Err(ErrorCode::InvalidProducerIdMapping),
        }
    }

    fn add_partitions(&mut self, request: &AddPartitionsToTxnRequest) -> Result<(), ErrorCode> {
        let (id, epoch) = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
        self.check_producer(id, epoch)?;
        let open = self.coordinator.open.get_or_insert_default();
        for topic in &request.v3_and_below_topics {
            open.partitions.extend(topic.partitions.iter().map(|&p| usize::try_from(p).unwrap()));
        }
        Ok(())
    }

    fn add_offsets(&mut self, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
        self.check_producer(request.producer_id, request.producer_epoch)?;
        self.coordinator.open.get_or_insert_default().has_group = true;
        Ok(())
    }

    /// From TxnOffsetCommit version 5 on, the client need not send AddOffsetsToTxn first.
    fn commit_offsets(
        &mut self,
        request: &TxnOffsetCommitRequest,
        version: i16,
    ) -> Result<(), ErrorCode> {
        self.check_producer(request.producer_id, request.producer_epoch)?;
        let coordinator = &mut self.coordinator;
        if version < 5 && !coordinator.open.as_ref().is_some_and(|open| open.has_group) {
            return Err(ErrorCode::InvalidTxnState);
        }
        let open = coordinator.open.get_or_insert_default();
        for partition in request.topics.iter().flat_map(|topic| &topic.partitions) {
            open.offsets.insert(partition.partition_index, partition.committed_offset);
        }
        Ok(())
    }

    /// Checks a batch of a producer as the partition leader does. Produce version 12 and later add
    /// the partition to the transaction.
    pub(crate) fn verify_write(
        &mut self,
        partition: usize,
        bytes: &Bytes,
        version: i16,
    ) -> Result<(), ErrorCode> {
        let header = RecordBatch::parse_one(bytes.clone()).unwrap().header;
        if !header.is_transactional() {
            return Ok(());
        }
        self.check_producer(header.producer_id, header.producer_epoch)
            .map_err(|_| ErrorCode::InvalidProducerEpoch)?;
        let open = &mut self.coordinator.open;
        if version >= 12 {
            open.get_or_insert_default().partitions.insert(partition);
        }
        let has_joined = open.as_ref().is_some_and(|open| open.partitions.contains(&partition));
        if has_joined { Ok(()) } else { Err(ErrorCode::InvalidTxnState) }
    }

    /// From EndTxn version 5 on, each transaction ends with a new epoch, also an aborted empty one.
    fn end_transaction(
        &mut self,
        request: &EndTxnRequest,
        version: i16,
    ) -> Result<Producer, ErrorCode> {
        let bumps_epoch = version >= 5;
        let is_empty = self.coordinator.open.is_none();
        let epoch_after = request.producer_epoch + i16::from(bumps_epoch);
        // A retry of the request that ended the last transaction.
        if is_empty
            && self.coordinator.last_result == Some(request.committed)
            && let Ok(stored) = self.check_producer(request.producer_id, epoch_after)
        {
            return Ok(stored);
        }
        let stored = self.check_producer(request.producer_id, request.producer_epoch)?;
        if is_empty && (request.committed || !bumps_epoch) {
            return Err(ErrorCode::InvalidTxnState);
        }
        let next = Producer { epoch: epoch_after, ..stored };
        self.coordinator.producer = Some(next);
        self.coordinator.last_result = Some(request.committed);
        self.write_markers(next, request.committed);
        Ok(next)
    }

    /// Completes the open transaction.
    fn write_markers(&mut self, producer: Producer, commit: bool) {
        let open = self.coordinator.open.take().unwrap_or_default();
        for partition in open.partitions {
            self.partitions[partition].append_marker(producer, commit);
        }
        if commit {
            self.coordinator.committed_offsets.extend(open.offsets);
        }
    }
}

fn code_of(result: Result<(), ErrorCode>) -> i16 {
    result.err().unwrap_or(ErrorCode::None).code()
}

fn partitions_answer(
    request: &AddPartitionsToTxnRequest,
    partition_error_code: i16,
) -> AddPartitionsToTxnResponse {
    let topics = request.v3_and_below_topics.iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|&partition_index| AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code,
                ..Default::default()
            });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
            ..Default::default()
        }
    });
    AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: topics.collect(),
        ..Default::default()
    }
}

fn offsets_answer(request: &TxnOffsetCommitRequest, error_code: i16) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let partition_index = partition.partition_index;
            TxnOffsetCommitResponsePartition { partition_index, error_code, ..Default::default() }
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
