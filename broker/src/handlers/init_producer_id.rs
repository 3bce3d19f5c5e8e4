//! InitProducerId (key 22), versions 0 to 5.
//!
//! Behaviour:
//! - Gives an idempotent producer a new, unique ID with producer epoch 0. The producer's previous
//!   ID does not matter: it is never used again.
//! - A producer with a transactional ID gets the producer ID that belongs to it, with the next
//!   epoch, which fences earlier instances. Its open transaction is aborted first:
//!   CONCURRENT_TRANSACTIONS until that is done.
//! - Idempotent producers and new transactional IDs beyond `producer.ids.per.hour.max` get
//!   THROTTLING_QUOTA_EXCEEDED.
//! - A producer ID without an epoch, or the reverse, is INVALID_REQUEST.
//! - Needs Write on the transactional ID. Without such an ID, needs IdempotentWrite on the cluster
//!   or Write on any topic.
//!
//! Version notes: 2 flexible; 3 the current ID and epoch (KIP-360); 4 PRODUCER_FENCED; 5
//! TRANSACTION_ABORTABLE (KIP-890). 6 (KIP-939) is not final in Kafka and not served.
//!
//! Missing: two-phase commits, which need version 6.

use std::sync::Arc;

use ottla_common::clock::monotonic_ms;
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::{Context, Parts};
use super::shared::transactions::{WhileEnding, error_code, reply_when_committed};
use crate::network::{Close, ConnectionInfo, Reply};
use crate::transactions::InitTransactions;

/// The first version with PRODUCER_FENCED.
const FENCED_FROM: i16 = 4;

pub(crate) fn handle(context: Context, request: InitProducerIdRequest) -> Served {
    if let Err(error) = context.check_forced() {
        return Served::Now(context.reply(respond(Err(error), context.version())));
    }
    if request.transactional_id.is_some() {
        return Served::Now(init_transactions(&context, request));
    }
    Served::Later(Box::pin(async move {
        let producer = new_producer(&context, &request).await;
        context.reply(respond(producer, context.version()))
    }))
}

async fn new_producer(
    context: &Context,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    // Either right is enough, so only a denial of the second is audited.
    if !context.is_authorized_unaudited(Operation::IdempotentWrite, Resource::Cluster)
        && !context.may_write_any_topic()
    {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    current_producer(request)?;
    let (parts, connection) = (&context.parts, &context.connection);
    take_from_allowance(parts, connection)?;
    let id = parts.producer_ids.next().await.inspect_err(|_| give_back(parts, connection))?;
    Ok(Producer { id: id.0, epoch: 0 })
}

fn take_from_allowance(parts: &Parts, connection: &ConnectionInfo) -> Result<(), ErrorCode> {
    let (principal, ip) = (&connection.identity().principal, connection.peer.ip());
    if !parts.quotas.producer_ids.take(principal, ip, monotonic_ms()) {
        parts.metrics.refused_producer_ids.add(1);
        return Err(ErrorCode::ThrottlingQuotaExceeded);
    }
    Ok(())
}

fn give_back(parts: &Parts, connection: &ConnectionInfo) {
    let (principal, ip) = (&connection.identity().principal, connection.peer.ip());
    parts.quotas.producer_ids.give_back(principal, ip, monotonic_ms());
}

fn init_transactions(context: &Context, request: InitProducerIdRequest) -> Result<Reply, Close> {
    let version = context.version();
    let id = request.transactional_id.clone().unwrap_or_default();
    let checked = if context.is_authorized(Operation::Write, Resource::TransactionalId(&id)) {
        current_producer(&request)
    } else {
        Err(ErrorCode::TransactionalIdAuthorizationFailed)
    };
    let current = match checked {
        Ok(current) => current,
        Err(error) => return context.reply(respond(Err(error), version)),
    };
    let transactional_id = id.clone();
    let (parts, connection) = (Arc::clone(&context.parts), Arc::clone(&context.connection));
    let initialized = context.write_transaction(&id, WhileEnding::Refuse, move |shard, turn| {
        let init = InitTransactions {
            transactional_id: &transactional_id,
            timeout_ms: request.transaction_timeout_ms,
            current,
        };
        if shard.describe(&transactional_id).is_some() {
            return shard.init_producer_id(&init, turn);
        }
        take_from_allowance(&parts, &connection)?;
        shard.init_producer_id(&init, turn).inspect_err(|_| give_back(&parts, &connection))
    });
    reply_when_committed(context, initialized, move |producer| respond(producer, version))
}

/// The producer ID and epoch that the client has, if any.
fn current_producer(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    match (request.producer_id, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => Err(ErrorCode::InvalidRequest),
        (id, epoch) => Ok(Some(Producer { id, epoch })),
    }
}

fn respond(producer: Result<Producer, ErrorCode>, version: i16) -> InitProducerIdResponse {
    match producer {
        Ok(Producer { id, epoch }) => InitProducerIdResponse {
            producer_id: id,
            producer_epoch: epoch,
            ..InitProducerIdResponse::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: error_code(error, version, FENCED_FROM),
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_comes_with_its_epoch() {
        let current = |producer_id, producer_epoch| {
            let request = InitProducerIdRequest {
                producer_id,
                producer_epoch,
                ..InitProducerIdRequest::default()
            };
            current_producer(&request)
        };
        assert_eq!(current(-1, -1), Ok(None));
        assert_eq!(current(7, 0), Ok(Some(Producer { id: 7, epoch: 0 })));
        assert_eq!(current(7, -1), Err(ErrorCode::InvalidRequest));
        assert_eq!(current(-1, 0), Err(ErrorCode::InvalidRequest));
    }

    #[test]
    fn a_refused_producer_has_neither_id_nor_epoch() {
        let refused = respond(Err(ErrorCode::ProducerFenced), 3);
        assert_eq!((refused.error_code, refused.producer_id, refused.producer_epoch), (47, -1, -1));
        assert_eq!(respond(Err(ErrorCode::ProducerFenced), 4).error_code, 90);
        let given = respond(Ok(Producer { id: 7, epoch: 3 }), 0);
        assert_eq!((given.error_code, given.producer_id, given.producer_epoch), (0, 7, 3));
    }
}
