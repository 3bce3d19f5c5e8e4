//! DescribeTransactions (key 65), version 0 (KIP-664).
//!
//! Behaviour:
//! - Describes transactional IDs: state, producer, timeout, and the partitions that have no marker
//!   yet. Leaves out topics that the client may not see.
//! - An ID that is unknown or has expired is TRANSACTIONAL_ID_NOT_FOUND.
//! - Ignores duplicate IDs.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_transactions::response::{
    TopicData, TransactionState as TransactionResponse,
};
use ottla_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::dedup::keep_first;
use super::shared::groups::{Pending, reply_when_all};
use crate::network::{Close, Reply};
use crate::transactions::{DescribedTransaction, TransactionState};

pub(crate) fn handle(
    context: Context,
    mut request: DescribeTransactionsRequest,
) -> Result<Reply, Close> {
    keep_first(&mut request.transactional_ids, Clone::clone);
    let looking = request.transactional_ids.iter().map(|id| {
        let pending = if context.is_authorized(Operation::Describe, Resource::TransactionalId(id)) {
            context.read_transaction(id, |shard| shard.describe(id))
        } else {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        };
        (id.detached(), pending)
    });
    let looking: Vec<(KafkaString, Pending<_>)> = looking.collect();
    let client = context.clone();
    reply_when_all(&context, looking, move |seen| {
        let may_see = |topic: &str| {
            client.is_authorized_unaudited(Operation::Describe, Resource::Topic(topic))
        };
        let transactions = seen.into_iter().map(|(transactional_id, result)| {
            let found = result.and_then(|found| {
                let is_there = |found: &DescribedTransaction| found.state != TransactionState::Dead;
                found.filter(is_there).ok_or(ErrorCode::TransactionalIdNotFound)
            });
            let transaction = match found {
                Ok(found) => described(&found, may_see),
                Err(error) => missing(error),
            };
            TransactionResponse { transactional_id, ..transaction }
        });
        DescribeTransactionsResponse {
            transaction_states: transactions.collect(),
            ..DescribeTransactionsResponse::default()
        }
    })
}

fn described(found: &DescribedTransaction, may_see: impl Fn(&str) -> bool) -> TransactionResponse {
    let mut topics: Vec<TopicData> = Vec::new();
    // The partitions are sorted, so those of a topic follow each other.
    for partition in found.partitions.iter().filter(|partition| may_see(&partition.topic)) {
        match topics.last_mut().filter(|last| *last.topic == *partition.topic) {
            Some(last) => last.partitions.push(partition.partition),
            None => topics.push(TopicData {
                topic: (&*partition.topic).into(),
                partitions: vec![partition.partition],
                ..TopicData::default()
            }),
        }
    }
    TransactionResponse {
        transaction_state: found.state.name().into(),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.started_at_ms.unwrap_or(-1),
        producer_id: found.producer.id,
        producer_epoch: found.producer.epoch,
        topics,
        ..TransactionResponse::default()
    }
}

fn missing(error: ErrorCode) -> TransactionResponse {
    TransactionResponse { error_code: error.code(), ..TransactionResponse::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ottla_common::types::TopicPartition;

    use super::*;
    use ottla_machine::Producer;

    #[test]
    fn partitions_are_grouped_by_topic_and_hidden_topics_left_out() {
        let names = [("b", 0), ("a", 1), ("hidden", 0), ("a", 0)];
        let partitions = names.map(|(topic, number)| TopicPartition::new(topic, number));
        let found = DescribedTransaction {
            transactional_id: "x".into(),
            state: TransactionState::Ongoing,
            producer: Producer { id: 7, epoch: 3 },
            timeout_ms: 60_000,
            started_at_ms: None,
            partitions: BTreeSet::from(partitions),
        };
        let response = described(&found, |topic| topic != "hidden");
        let topics = response.topics.iter();
        let topics: Vec<(&str, &[i32])> =
            topics.map(|topic| (topic.topic.as_str(), &topic.partitions[..])).collect();
        assert_eq!(topics, [("a", &[0, 1][..]), ("b", &[0][..])]);
        assert_eq!(response.transaction_state.as_str(), "Ongoing");
        assert_eq!((response.producer_id, response.producer_epoch), (7, 3));
        assert_eq!(response.transaction_start_time_ms, -1);
    }
}
