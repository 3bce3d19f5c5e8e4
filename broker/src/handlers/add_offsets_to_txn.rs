//! AddOffsetsToTxn (key 25), versions 0 to 4.
//!
//! Behaviour:
//! - Adds a group's partition of `__consumer_offsets` to a transaction, before the client commits
//!   the group's offsets in it with TxnOffsetCommit. Creates that topic if necessary.
//!
//! Version notes: 2 PRODUCER_FENCED; 3 flexible; 4 TRANSACTION_ABORTABLE. Clients from
//! `transaction.version` 2 on do not send it.
//!
//! Missing: nothing.

use ottla_common::types::TopicPartition;
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::transactions::{WhileEnding, error_code, reply_when_committed};
use crate::controller::internal_topics::InternalTopic;
use crate::groups::partition_of;
use crate::internal_topics::CONSUMER_OFFSETS;
use crate::network::{Close, Reply};
use crate::transactions::TransactionalProducer;

/// The first version with PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(crate) fn handle(context: Context, request: AddOffsetsToTxnRequest) -> Served {
    if let Err(error) = authorize(&context, &request) {
        return Served::Now(context.reply(respond(error, context.version())));
    }
    if context.image.topic(CONSUMER_OFFSETS).is_some() {
        return Served::Now(add(&context, request));
    }
    Served::Later(Box::pin(async move {
        let context = context.with_internal_topic(InternalTopic::Offsets).await;
        add(&context, request)
    }))
}

fn authorize(context: &Context, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let id = Resource::TransactionalId(&request.transactional_id);
    if !context.is_authorized(Operation::Write, id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    Ok(())
}

fn add(context: &Context, request: AddOffsetsToTxnRequest) -> Result<Reply, Close> {
    let version = context.version();
    let Ok(partition) = partition_of(&context.parts.groups, &request.group_id) else {
        // The topic could not be created yet. NOT_COORDINATOR would send the client elsewhere.
        return context.reply(respond(ErrorCode::CoordinatorNotAvailable, version));
    };
    let partitions = [TopicPartition::new(CONSUMER_OFFSETS, partition)];
    let id = request.transactional_id.clone();
    // Runs on the transaction coordinator's state for this ID. `Wait` retries briefly while the
    // markers of the previous transaction are still being written.
    let added = context.write_transaction(&id, WhileEnding::Wait, move |shard, turn| {
        let change = TransactionalProducer {
            transactional_id: &request.transactional_id,
            producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        };
        shard.add_partitions(&change, &partitions, turn)
    });
    reply_when_committed(context, added, move |added| {
        respond(added.err().unwrap_or(ErrorCode::None), version)
    })
}

fn respond(error: ErrorCode, version: i16) -> AddOffsetsToTxnResponse {
    AddOffsetsToTxnResponse {
        error_code: error_code(error, version, FENCED_FROM),
        ..AddOffsetsToTxnResponse::default()
    }
}
