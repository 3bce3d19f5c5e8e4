//! Builds the sender task's Produce requests, and tells from a response what to do with each batch.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::request::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::produce::response::PartitionProduceResponse;
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use ottla_protocol::record_batch::{BatchError, set_producer};
use ottla_protocol::wire::{KafkaString, Records};
use tokio::time::Instant;

use super::ProducerOptions;
use super::delivery::{Settled, SettledOnDrop};
use crate::cluster::ClusterMetadata;

/// The last version of Produce with topic names; later ones have topic ids.
const LAST_VERSION_BY_NAME: i16 = 12;

/// A batch that was built and is sent until it is acknowledged or given up.
#[derive(Debug)]
pub(super) struct ReadyBatch {
    /// The index of its partition in the sender.
    pub index: usize,
    /// Increases over all batches of the producer, which orders those of a partition.
    pub number: u64,
    pub topic: Arc<str>,
    pub partition: i32,
    pub bytes: Bytes,
    pub stamp: Stamp,
    pub records_count: i32,
    /// Whether it was sent with an unknown outcome.
    pub may_be_appended: bool,
    /// Receives the result, which the futures of the batch's records wait for.
    pub cell: SettledOnDrop,
    pub created: Instant,
    /// The bytes of `buffer_bytes` to release when the batch completes.
    pub reserved: usize,
}

/// A producer id assigned by a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdentity {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

/// The producer fields of a batch's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
}

impl ReadyBatch {
    /// Changes the batch's producer id, epoch and sequence.
    pub(crate) fn restamp(&mut self, stamp: Stamp) -> Result<(), BatchError> {
        if stamp != self.stamp {
            let mut bytes = self.bytes.to_vec();
            let Stamp { producer_id, producer_epoch, base_sequence } = stamp;
            set_producer(&mut bytes, producer_id, producer_epoch, base_sequence)?;
            self.bytes = Bytes::from(bytes);
            self.stamp = stamp;
        }
        Ok(())
    }
}

/// Builds the request for these batches, at most one per partition. Also returns the highest
/// version that it can be sent in.
pub(super) fn produce_request(
    options: &ProducerOptions,
    batches: &[ReadyBatch],
    metadata: &ClusterMetadata,
) -> (ProduceRequest, i16) {
    let mut topics: Vec<TopicProduceData> = Vec::new();
    let mut version_max = i16::MAX;
    for batch in batches {
        let data = PartitionProduceData {
            index: batch.partition,
            records: Some(Records::Bytes(batch.bytes.clone())),
            ..PartitionProduceData::default()
        };
        // Searches from the end, since batches of the same topic are mostly adjacent.
        if let Some(topic) = topics.iter_mut().rev().find(|topic| *topic.name == *batch.topic) {
            topic.partition_data.push(data);
            continue;
        }
        let topic_id = metadata.topic(&batch.topic).map_or(TopicId::ZERO, |topic| topic.id);
        if topic_id.is_zero() {
            version_max = LAST_VERSION_BY_NAME;
        }
        topics.push(TopicProduceData {
            name: (*batch.topic).into(),
            topic_id,
            partition_data: vec![data],
            ..TopicProduceData::default()
        });
    }
    let request = ProduceRequest {
        transactional_id: options.transactional_id.as_deref().map(KafkaString::from),
        acks: options.acks.wire(),
        timeout_ms: options.replication_timeout_ms,
        topic_data: topics,
        ..ProduceRequest::default()
    };
    (request, version_max)
}

/// The results of a response by partition.
pub(super) struct Answers {
    partitions: HashMap<(String, i32), PartitionProduceResponse>,
}

impl Answers {
    pub(crate) fn new(response: ProduceResponse, metadata: &ClusterMetadata) -> Self {
        let mut partitions = HashMap::new();
        for topic in response.responses {
            // Depending on its version, a response has either the topic's id or its name.
            let name = match metadata.topic_by_id(topic.topic_id) {
                Some(known) => known.name.to_string(),
                None => topic.name.to_string(),
            };
            for partition in topic.partition_responses {
                partitions.insert((name.clone(), partition.index), partition);
            }
        }
        Self { partitions }
    }

    /// The result of a batch.
    pub(crate) fn take(&mut self, topic: &str, partition: i32) -> Result<Settled, ClientError> {
        let subject = || format!("producing to {topic}-{partition}");
        let answer = self.partitions.remove(&(topic.to_owned(), partition));
        let Some(answer) = answer else {
            let message = Some("missing in the broker's response".to_owned());
            // A retriable code, so that the batch is sent again.
            let code = ErrorCode::NetworkException;
            return Err(ClientError::Refused { subject: subject(), code, message });
        };
        let code = ErrorCode::from_code(answer.error_code);
        // A duplicate was appended by an earlier attempt.
        if matches!(code, ErrorCode::None | ErrorCode::DuplicateSequenceNumber) {
            return Ok(Settled {
                base_offset: answer.base_offset,
                log_append_time_ms: answer.log_append_time_ms,
            });
        }
        let mut message = answer.error_message.map(|message| message.to_string());
        for record in answer.record_errors {
            let text = record.batch_index_error_message.as_deref().unwrap_or("invalid");
            let so_far = message.take().map(|message| message + "; ").unwrap_or_default();
            message = Some(format!("{so_far}record {} of the batch: {text}", record.batch_index));
        }
        Err(ClientError::Refused { subject: subject(), code, message })
    }
}

/// How to handle a failed batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Retry after a pause and a refresh of the metadata.
    Retry,
    /// Retry soon: the producer's previous transaction is about to be completed.
    RetrySoon,
    /// The sequence number is wrong: check whether an earlier batch is missing.
    OutOfOrder,
    /// The broker does not know the producer id, and did not append the batch.
    UnknownProducer,
    /// The broker no longer accepts the producer's id or epoch.
    Fenced,
    /// Fail the batch.
    GiveUp,
}

pub(super) fn verdict(error: &ClientError) -> Verdict {
    match error.code() {
        Some(ErrorCode::OutOfOrderSequenceNumber) => Verdict::OutOfOrder,
        Some(ErrorCode::UnknownProducerId) => Verdict::UnknownProducer,
        Some(
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::ProducerFenced,
        ) => Verdict::Fenced,
        Some(ErrorCode::ConcurrentTransactions) => Verdict::RetrySoon,
        // The topic was deleted and created again: a metadata refresh returns its new id.
        Some(ErrorCode::UnknownTopicId) => Verdict::Retry,
        _ if error.is_retriable() => Verdict::Retry,
        _ => Verdict::GiveUp,
    }
}
