//! AddPartitionsToTxn (key 24), versions 0 to 5.
//!
//! Behaviour:
//! - Adds partitions to a transaction, and begins it with the first ones. If one of them does not
//!   exist or may not be written to, none is added: the others are OPERATION_NOT_ATTEMPTED.
//! - While the markers of a client's last transaction are written, waits for them, for up to
//!   `add.partitions.to.txn.retry.backoff.max.ms`. Then the error is CONCURRENT_TRANSACTIONS.
//! - From version 4 on, brokers ask for their clients, for several transactions at once. With
//!   `verify_only` they learn whether the partitions belong to the transaction; those that do not
//!   are TRANSACTION_ABORTABLE.
//!
//! Version notes: 2 PRODUCER_FENCED; 3 flexible; 4 several transactions, for brokers only
//! (KIP-890); 5 TRANSACTION_ABORTABLE.
//!
//! Missing: nothing.

use std::future::ready;

use ottla_common::types::{TopicPartition, is_internal_name};
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::request::AddPartitionsToTxnTransaction;
use ottla_protocol::messages::add_partitions_to_txn::response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::transactions::{WhileEnding, error_code};
use crate::network::reply::BoxFuture;
use crate::network::{Close, Reply};
use crate::transactions::TransactionalProducer;

/// The first version with PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// The first version that only brokers send.
const BROKERS_FROM: i16 = 4;

pub(crate) fn handle(context: Context, request: AddPartitionsToTxnRequest) -> Result<Reply, Close> {
    let is_from_client = context.version() < BROKERS_FROM;
    if !is_from_client && !context.is_authorized(Operation::ClusterAction, Resource::Cluster) {
        return context.reply(AddPartitionsToTxnResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..AddPartitionsToTxnResponse::default()
        });
    }
    let transactions = if is_from_client {
        vec![AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
            ..AddPartitionsToTxnTransaction::default()
        }]
    } else {
        request.transactions
    };
    let pending: Vec<_> = transactions
        .into_iter()
        .map(|transaction| (apply(&context, &transaction), transaction))
        .collect();
    let answer = context.answer();
    Ok(Reply::Later(Box::pin(async move {
        let mut results = Vec::with_capacity(pending.len());
        for (codes, transaction) in pending {
            results.push(result(&transaction, answer.version, codes.await));
        }
        answer.encode(respond(results, is_from_client))
    })))
}

/// Adds or verifies the partitions of a transaction. Returns one code for each partition, in the
/// order of the request.
fn apply(
    context: &Context,
    transaction: &AddPartitionsToTxnTransaction,
) -> BoxFuture<Vec<ErrorCode>> {
    let id = transaction.transactional_id.clone();
    let partitions = match all_or_none(find_partitions(context, transaction)) {
        Ok(partitions) => partitions,
        Err(codes) => return Box::pin(ready(codes)),
    };
    let count = partitions.len();
    let producer = Producer { id: transaction.producer_id, epoch: transaction.producer_epoch };
    if transaction.verify_only {
        let verified = context.read_transaction(&id, |shard| {
            shard.verify_partitions(
                &TransactionalProducer { transactional_id: &id, producer },
                &partitions,
                &context.parts.image.load(),
            )
        });
        return Box::pin(async move {
            let verified = match verified {
                Ok(committing) => committing.wait().await,
                Err(error) => Err(error),
            };
            verified.and_then(|codes| codes).unwrap_or_else(|error| vec![error; count])
        });
    }
    let transactional_id = id.clone();
    let while_ending = match context.version() < BROKERS_FROM {
        true => WhileEnding::Wait,
        // Brokers try again themselves: the answers for their other clients must not wait.
        false => WhileEnding::Refuse,
    };
    let added = context.write_transaction(&id, while_ending, move |shard, turn| {
        let change = TransactionalProducer { transactional_id: &transactional_id, producer };
        shard.add_partitions(&change, &partitions, turn)
    });
    Box::pin(async move {
        let code = added.await.err().unwrap_or(ErrorCode::None);
        vec![code; count]
    })
}

/// The partitions of the request, or why they cannot be part of a transaction.
fn find_partitions(
    context: &Context,
    transaction: &AddPartitionsToTxnTransaction,
) -> Vec<Result<TopicPartition, ErrorCode>> {
    let is_from_client = context.version() < BROKERS_FROM;
    let id = Resource::TransactionalId(&transaction.transactional_id);
    let is_id_refused = is_from_client && !context.is_authorized(Operation::Write, id);
    let asked = transaction.topics.iter().flat_map(|topic| {
        // A client adds a partition of `__consumer_offsets` with AddOffsetsToTxn.
        let is_refused = is_from_client
            && (is_internal_name(&topic.name)
                || !context.is_authorized(Operation::Write, Resource::Topic(&topic.name)));
        topic.partitions.iter().map(move |number| {
            if is_id_refused {
                return Err(ErrorCode::TransactionalIdAuthorizationFailed);
            }
            if is_refused {
                return Err(ErrorCode::TopicAuthorizationFailed);
            }
            let found = context.image.topic(&topic.name);
            let found = found.filter(|found| found.partition(*number).is_some());
            let found = found.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            Ok(TopicPartition::new(found.name.clone(), *number))
        })
    });
    asked.collect()
}

/// All partitions; or if one has an error, a code for each.
fn all_or_none(
    found: Vec<Result<TopicPartition, ErrorCode>>,
) -> Result<Vec<TopicPartition>, Vec<ErrorCode>> {
    if found.iter().all(Result::is_ok) {
        return Ok(found.into_iter().flatten().collect());
    }
    let codes = found.into_iter().map(|found| match found {
        Ok(_) => ErrorCode::OperationNotAttempted,
        Err(error) => error,
    });
    Err(codes.collect())
}

fn result(
    transaction: &AddPartitionsToTxnTransaction,
    version: i16,
    codes: Vec<ErrorCode>,
) -> AddPartitionsToTxnResult {
    let mut codes = codes.into_iter();
    let topics = transaction.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|number| {
            let code = codes.next().unwrap_or(ErrorCode::UnknownServerError);
            AddPartitionsToTxnPartitionResult {
                partition_index: *number,
                partition_error_code: error_code(code, version, FENCED_FROM),
                ..AddPartitionsToTxnPartitionResult::default()
            }
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: partitions.collect(),
            ..AddPartitionsToTxnTopicResult::default()
        }
    });
    AddPartitionsToTxnResult {
        transactional_id: transaction.transactional_id.clone(),
        topic_results: topics.collect(),
        ..AddPartitionsToTxnResult::default()
    }
}

fn respond(
    results: Vec<AddPartitionsToTxnResult>,
    is_from_client: bool,
) -> AddPartitionsToTxnResponse {
    if is_from_client {
        let topics = results.into_iter().flat_map(|result| result.topic_results);
        return AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: topics.collect(),
            ..AddPartitionsToTxnResponse::default()
        };
    }
    AddPartitionsToTxnResponse {
        results_by_transaction: results,
        ..AddPartitionsToTxnResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::add_partitions_to_txn::request::AddPartitionsToTxnTopic;

    use super::*;

    #[test]
    fn one_bad_partition_keeps_all_others_out() {
        let good = |number| Ok(TopicPartition::new("t", number));
        let all = vec![TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
        assert_eq!(all_or_none(vec![good(0), good(1)]), Ok(all));
        let found = vec![good(0), Err(ErrorCode::UnknownTopicOrPartition), good(1)];
        let expected = vec![
            ErrorCode::OperationNotAttempted,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::OperationNotAttempted,
        ];
        assert_eq!(all_or_none(found), Err(expected));
    }

    #[test]
    fn codes_go_to_the_partitions_in_the_order_of_the_request() {
        let topic = |name: &str, partitions: &[i32]| AddPartitionsToTxnTopic {
            name: name.into(),
            partitions: partitions.to_vec(),
            ..AddPartitionsToTxnTopic::default()
        };
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: "x".into(),
            topics: vec![topic("a", &[3, 1]), topic("b", &[2])],
            ..AddPartitionsToTxnTransaction::default()
        };
        let codes = vec![ErrorCode::None, ErrorCode::ProducerFenced, ErrorCode::InvalidTxnState];
        let codes_of = |response: &[AddPartitionsToTxnTopicResult]| -> Vec<(i32, i16)> {
            let partitions = response.iter().flat_map(|topic| &topic.results_by_partition);
            partitions.map(|found| (found.partition_index, found.partition_error_code)).collect()
        };
        let old = respond(vec![result(&transaction, 1, codes.clone())], true);
        let topics = &old.results_by_topic_v3_and_below;
        assert_eq!(codes_of(topics), [(3, 0), (1, 47), (2, 48)]);
        let new = respond(vec![result(&transaction, 4, codes)], false);
        let [only] = &new.results_by_transaction[..] else { panic!("{new:?}") };
        assert_eq!(only.transactional_id.as_str(), "x");
        assert_eq!(codes_of(&only.topic_results), [(3, 0), (1, 90), (2, 48)]);
    }
}
