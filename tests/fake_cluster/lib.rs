//! A minimal broker for tests of the client: one topic, in-memory logs, the sequence checks of a
//! real broker, a transaction coordinator, and faults from a seeded random generator.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests use this crate")]

mod transactions;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_common::types::Uuid;
use ottla_protocol::crc32c;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::EncodedFrame;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::api_versions::ApiVersionsResponse;
use ottla_protocol::messages::api_versions::response::{ApiVersion, FinalizedFeatureKey};
use ottla_protocol::messages::delete_topics::DeleteTopicsResponse;
use ottla_protocol::messages::delete_topics::response::DeletableTopicResult;
use ottla_protocol::messages::fetch::response::{FetchableTopicResponse, PartitionData};
use ottla_protocol::messages::fetch::{FetchRequest, FetchResponse};
use ottla_protocol::messages::list_offsets::response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use ottla_protocol::messages::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_protocol::messages::metadata::MetadataResponse;
use ottla_protocol::messages::metadata::response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::produce::response::{PartitionProduceResponse, TopicProduceResponse};
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::{RecordBatch, increment_sequence, set_base_offset};
use ottla_protocol::records::{Record, RecordLimits};
use ottla_protocol::request::{RequestHeader, decode_header};
use ottla_protocol::response::{ApiResponse, encode_response};
use ottla_protocol::wire::{Decode, Reader, Records};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

pub use transactions::CoordinatorFault;
use transactions::{FakeCoordinator, TransactionLog};

pub const TOPIC: &str = "topic";
const TOPIC_ID: Uuid = Uuid([7; 16]);

/// The probability of faults, in percent of the batches or fetches.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// NOT_LEADER_OR_FOLLOWER.
    pub not_leader: u32,
    /// The connection closes before the request is executed.
    pub lost_before: u32,
    /// The connection closes after the request was executed.
    pub lost_after: u32,
    /// MESSAGE_TOO_LARGE.
    pub too_large: u32,
    /// The batch is appended, but the replication times out.
    pub timed_out: u32,
    /// The broker forgets all producers and reports UNKNOWN_PRODUCER_ID, as before Kafka 2.5.
    pub forget: u32,
}

#[derive(Default)]
struct PartitionLog {
    batches: Vec<RecordBatch>,
    next_offset: i64,
    /// By producer id.
    producers: HashMap<i64, KnownProducer>,
    /// The producer ids that `Faults::forget` has dropped.
    forgotten: HashSet<i64>,
    transactions: TransactionLog,
}

struct KnownProducer {
    epoch: i16,
    next_sequence: i32,
    /// The last batches: first sequence, number of records, offset.
    last: Vec<(i32, i32, i64)>,
}

struct State {
    address: std::net::SocketAddr,
    partitions: Vec<PartitionLog>,
    faults: Faults,
    /// Errors for the next batches, or deletions of topics.
    next_errors: VecDeque<ErrorCode>,
    random: fastrand::Rng,
    next_producer_id: i64,
    coordinator: FakeCoordinator,
}

/// The broker. It stops with the test's runtime.
#[derive(Clone)]
pub struct FakeCluster {
    state: Arc<Mutex<State>>,
    produced: Arc<Notify>,
    /// Locked to stop the reading of requests.
    reading: Arc<tokio::sync::Mutex<()>>,
}

/// Closes the connection.
struct Lost;

impl FakeCluster {
    /// Starts a broker whose topic has `partitions` partitions.
    pub async fn start(partitions: usize, seed: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let state = State {
            address: listener.local_addr().unwrap(),
            partitions: (0..partitions).map(|_| PartitionLog::default()).collect(),
            faults: Faults::default(),
            next_errors: VecDeque::new(),
            random: fastrand::Rng::with_seed(seed),
            next_producer_id: 100,
            coordinator: FakeCoordinator::default(),
        };
        let cluster = Self {
            state: Arc::new(Mutex::new(state)),
            produced: Arc::default(),
            reading: Arc::default(),
        };
        let acceptor = cluster.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let cluster = acceptor.clone();
                tokio::spawn(async move {
                    let _ = cluster.serve(stream).await;
                });
            }
        });
        cluster
    }

    pub fn address(&self) -> String {
        self.state.lock().address.to_string()
    }

    pub fn set_faults(&self, faults: Faults) {
        self.state.lock().faults = faults;
    }

    /// Stops reading requests, after at most one more per connection, until the guard is dropped.
    pub async fn stall(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.reading).lock_owned().await
    }

    /// Makes the next batches fail. If the error is ambiguous, such as a timeout, the batch is
    /// still appended.
    pub fn fail_next_batches(&self, errors: &[ErrorCode]) {
        self.state.lock().next_errors.extend(errors);
    }

    pub fn records(&self, partition: usize) -> Vec<Record> {
        let state = self.state.lock();
        let batches = state.partitions[partition].batches.iter();
        batches
            .flat_map(|batch| batch.records(RecordLimits::default()))
            .map(Result::unwrap)
            .collect()
    }

    /// Waits until the partition has `count` records.
    pub async fn wait_for_records(&self, partition: usize, count: usize) -> Vec<Record> {
        loop {
            let records = self.records(partition);
            if records.len() >= count {
                return records;
            }
            self.produced.notified().await;
        }
    }

    async fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        loop {
            drop(self.reading.lock().await);
            let length = stream.read_i32().await?;
            let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
            stream.read_exact(&mut frame).await?;
            let mut reader = Reader::new(frame.freeze());
            let header = decode_header(&mut reader).unwrap();
            if header.api_key == ApiKey::Fetch {
                // Stands in for a long poll, so that an idle consumer does not spin.
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            match self.answer(&header, &mut reader) {
                Ok(Some(answer)) => stream.write_all(&answer.to_bytes().unwrap()).await?,
                Ok(None) => {}
                Err(Lost) => return Ok(()),
            }
        }
    }

    /// The response to a request; `None` if it requires none.
    fn answer(
        &self,
        header: &RequestHeader,
        reader: &mut Reader,
    ) -> Result<Option<EncodedFrame>, Lost> {
        let mut state = self.state.lock();
        let version = header.api_version;
        Ok(Some(match header.api_key {
            ApiKey::ApiVersions => encode(header, &api_versions(state.coordinator.version)),
            ApiKey::Metadata => encode(header, &state.metadata()),
            ApiKey::Produce => {
                let request = ProduceRequest::decode(reader, version).unwrap();
                let acks = request.acks;
                let response = state.produce(request, version)?;
                self.produced.notify_one();
                if acks == 0 {
                    return Ok(None);
                }
                encode(header, &response)
            }
            ApiKey::ListOffsets => {
                let request = ListOffsetsRequest::decode(reader, version).unwrap();
                encode(header, &state.list_offsets(&request))
            }
            ApiKey::Fetch => {
                let request = FetchRequest::decode(reader, version).unwrap();
                encode(header, &state.fetch(&request)?)
            }
            ApiKey::DeleteTopics => {
                let error_code = state.next_errors.pop_front().map_or(0, ErrorCode::code);
                let name = Some("t".into());
                let responses =
                    vec![DeletableTopicResult { name, error_code, ..Default::default() }];
                encode(header, &DeleteTopicsResponse { responses, ..Default::default() })
            }
            _ => state.coordinate(header, reader)?,
        }))
    }
}

/// Whether a batch with this error may have been appended.
fn leaves_open(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::RequestTimedOut | ErrorCode::UnknownServerError)
}

fn encode(header: &RequestHeader, response: &impl ApiResponse) -> EncodedFrame {
    encode_response(header.api_version, header.correlation_id, response).unwrap()
}

fn api_versions(transaction_version: i16) -> ApiVersionsResponse {
    let apis = [
        ApiKey::Produce,
        ApiKey::Fetch,
        ApiKey::ListOffsets,
        ApiKey::Metadata,
        ApiKey::ApiVersions,
        ApiKey::InitProducerId,
        ApiKey::FindCoordinator,
        ApiKey::AddPartitionsToTxn,
        ApiKey::AddOffsetsToTxn,
        ApiKey::EndTxn,
        ApiKey::TxnOffsetCommit,
        ApiKey::DeleteTopics,
    ];
    let range = |key: ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: key.min_version(),
        max_version: key.max_version(),
        ..Default::default()
    };
    let feature = FinalizedFeatureKey {
        name: "transaction.version".into(),
        max_version_level: transaction_version,
        min_version_level: transaction_version,
        ..Default::default()
    };
    ApiVersionsResponse {
        api_keys: apis.into_iter().map(range).collect(),
        finalized_features: vec![feature],
        ..Default::default()
    }
}

impl PartitionLog {
    /// Appends a batch if its sequence follows the last one; ignores duplicates.
    fn append(&mut self, batch: &RecordBatch) -> (ErrorCode, i64) {
        let header = batch.header;
        let (sequence, count) = (header.base_sequence, header.records_count);
        if header.has_producer_id() {
            if self.forgotten.contains(&header.producer_id) {
                return (ErrorCode::UnknownProducerId, -1);
            }
            // Like a real broker, accepts any first sequence from an unknown producer.
            let epoch = header.producer_epoch;
            let unknown = || KnownProducer { epoch, next_sequence: sequence, last: Vec::new() };
            let producer = self.producers.entry(header.producer_id).or_insert_with(unknown);
            if producer.epoch != epoch {
                *producer = KnownProducer { epoch, next_sequence: 0, last: Vec::new() };
            }
            let same = |(first, n, _): &&(i32, i32, i64)| (*first, *n) == (sequence, count);
            if let Some((_, _, offset)) = producer.last.iter().find(same) {
                return (ErrorCode::None, *offset);
            }
            if producer.next_sequence != sequence {
                return (ErrorCode::OutOfOrderSequenceNumber, -1);
            }
            producer.next_sequence = increment_sequence(sequence, count);
            producer.last.push((sequence, count, self.next_offset));
            if producer.last.len() > 5 {
                producer.last.remove(0);
            }
        }
        let base_offset = self.next_offset;
        let mut bytes = batch.bytes.to_vec();
        set_base_offset(&mut bytes, base_offset).unwrap();
        self.batches.push(RecordBatch::parse_one(bytes.into()).unwrap());
        self.next_offset += i64::from(count);
        self.transactions.appended(&header, base_offset);
        (ErrorCode::None, base_offset)
    }
}

impl State {
    fn happens(&mut self, percent: u32) -> bool {
        self.random.u32(0..100) < percent
    }

    fn metadata(&self) -> MetadataResponse {
        let broker = MetadataResponseBroker {
            node_id: 1,
            host: self.address.ip().to_string().as_str().into(),
            port: i32::from(self.address.port()),
            ..Default::default()
        };
        let partitions = (0i32..).zip(&self.partitions).map(|(partition_index, _)| {
            MetadataResponsePartition { partition_index, leader_id: 1, ..Default::default() }
        });
        let topic = MetadataResponseTopic {
            name: Some(TOPIC.into()),
            topic_id: TOPIC_ID,
            partitions: partitions.collect(),
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![broker],
            topics: vec![topic],
            controller_id: 1,
            ..Default::default()
        }
    }

    fn produce(&mut self, request: ProduceRequest, version: i16) -> Result<ProduceResponse, Lost> {
        let faults = self.faults;
        if self.happens(faults.lost_before) {
            return Err(Lost);
        }
        let (name, topic_id) = (TOPIC.into(), TOPIC_ID);
        let mut topic = TopicProduceResponse { name, topic_id, ..Default::default() };
        for data in request.topic_data.into_iter().flat_map(|topic| topic.partition_data) {
            let Some(Records::Bytes(bytes)) = data.records else { panic!("no records") };
            let partition = usize::try_from(data.index).unwrap();
            let (code, base_offset) = match self.verify_write(partition, &bytes, version) {
                Ok(()) => self.append(partition, &bytes),
                Err(code) => (code, -1),
            };
            topic.partition_responses.push(PartitionProduceResponse {
                index: data.index,
                error_code: code.code(),
                base_offset,
                ..Default::default()
            });
        }
        if self.happens(faults.lost_after) {
            return Err(Lost);
        }
        Ok(ProduceResponse { responses: vec![topic], ..Default::default() })
    }

    /// Appends a batch, unless the batch is invalid or a fault is injected.
    fn append(&mut self, partition: usize, bytes: &Bytes) -> (ErrorCode, i64) {
        let faults = self.faults;
        let mut error = self.next_errors.pop_front();
        if self.happens(faults.not_leader) {
            error = Some(ErrorCode::NotLeaderOrFollower);
        }
        if self.happens(faults.timed_out) {
            error = error.or(Some(ErrorCode::RequestTimedOut));
        }
        if let Some(error) = error.filter(|error| !leaves_open(*error)) {
            return (error, -1);
        }
        if self.happens(faults.forget) {
            for log in &mut self.partitions {
                log.forgotten.extend(log.producers.drain().map(|(producer_id, _)| producer_id));
            }
        }
        let batch = RecordBatch::parse_one(bytes.clone()).unwrap();
        batch.validate().unwrap();
        // Depends on the content instead of chance: a retry of an accepted batch must not be
        // refused.
        if crc32c::checksum(&batch.payload()) % 100 < faults.too_large {
            return (ErrorCode::MessageTooLarge, -1);
        }
        match (self.partitions[partition].append(&batch), error) {
            ((ErrorCode::None, _), Some(error)) => (error, -1),
            (answer, _) => answer,
        }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let answer = |partition_index: i32, timestamp: i64| {
            let log = &self.partitions[usize::try_from(partition_index).unwrap()];
            let offset = if timestamp == -1 { log.next_offset } else { 0 };
            ListOffsetsPartitionResponse { partition_index, offset, ..Default::default() }
        };
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let topic = ListOffsetsTopicResponse {
            name: TOPIC.into(),
            partitions: partitions.map(|p| answer(p.partition_index, p.timestamp)).collect(),
            ..Default::default()
        };
        ListOffsetsResponse { topics: vec![topic], ..Default::default() }
    }

    fn fetch(&mut self, request: &FetchRequest) -> Result<FetchResponse, Lost> {
        let faults = self.faults;
        if self.happens(faults.lost_before) {
            return Err(Lost);
        }
        let mut topic = FetchableTopicResponse { topic_id: TOPIC_ID, ..Default::default() };
        for asked in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let mut data = PartitionData { partition_index: asked.partition, ..Default::default() };
            if self.happens(faults.not_leader) {
                data.error_code = ErrorCode::NotLeaderOrFollower.code();
            } else {
                let log = &self.partitions[usize::try_from(asked.partition).unwrap()];
                let batches = log.batches.iter();
                // Cuts the third batch short, as Kafka may at the fetch size limit: the client must
                // discard the partial batch and fetch it again.
                let rest =
                    batches.skip_while(|batch| batch.header.last_offset() < asked.fetch_offset);
                let rest: Vec<&[u8]> = rest.take(3).map(|batch| &batch.bytes[..]).collect();
                let mut bytes = rest.concat();
                if rest.len() == 3 {
                    bytes.truncate(bytes.len() - 1);
                }
                if request.isolation_level == 1 {
                    let aborted = log.transactions.aborted_from(asked.fetch_offset);
                    data.aborted_transactions = Some(aborted);
                }
                data.high_watermark = log.next_offset;
                data.records = Some(Records::Bytes(bytes.into()));
            }
            topic.partitions.push(data);
        }
        Ok(FetchResponse { responses: vec![topic], ..Default::default() })
    }
}
