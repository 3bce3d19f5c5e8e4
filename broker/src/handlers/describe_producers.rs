//! DescribeProducers (key 61), version 0 (KIP-664).
//!
//! Behaviour:
//! - Returns the producers whose sequence numbers a partition's log tracks, and their open
//!   transactions. Followers answer, too. Ignores duplicate partitions.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_producers::response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use ottla_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first_partitions;
use super::shared::topics::UNKNOWN_TOPIC;

pub(crate) fn handle(
    context: &Context,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    keep_first_partitions(&mut request.topics, |topic| {
        (topic.name.clone(), &mut topic.partition_indexes)
    });
    let topics = request.topics.iter().map(|topic| TopicResponse {
        name: topic.name.clone(),
        partitions: topic
            .partition_indexes
            .iter()
            .map(|index| respond(*index, producers(context, &topic.name, *index)))
            .collect(),
        ..TopicResponse::default()
    });
    DescribeProducersResponse { topics: topics.collect(), ..DescribeProducersResponse::default() }
}

/// The error of a partition.
struct Refused {
    code: ErrorCode,
    message: Option<&'static str>,
}

impl From<ErrorCode> for Refused {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

fn producers(context: &Context, topic: &str, index: i32) -> Result<Vec<ProducerState>, Refused> {
    if !context.is_authorized(Operation::Read, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    if context.image.topic(topic).is_none() {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Err(Refused { code, message: Some(UNKNOWN_TOPIC) });
    }
    let partition = context.parts.replicas.partition(topic, index)?;
    let producers = partition.log().active_producers().into_iter().map(|producer| ProducerState {
        producer_id: producer.producer_id,
        producer_epoch: i32::from(producer.producer_epoch),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.current_txn_start_offset,
        ..ProducerState::default()
    });
    Ok(producers.collect())
}

fn respond(partition_index: i32, found: Result<Vec<ProducerState>, Refused>) -> PartitionResponse {
    let response = PartitionResponse { partition_index, ..PartitionResponse::default() };
    match found {
        Ok(active_producers) => PartitionResponse { active_producers, ..response },
        Err(Refused { code, message }) => PartitionResponse {
            error_code: code.code(),
            error_message: message.map(Into::into),
            ..response
        },
    }
}
