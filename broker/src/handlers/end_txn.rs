//! EndTxn (key 26), versions 0 to 5.
//!
//! Behaviour:
//! - Commits or aborts a transaction. Replies once the outcome is stored on the in-sync replicas;
//!   its markers are written afterwards.
//! - Until the markers are written, a retry gets CONCURRENT_TRANSACTIONS. After that, a retry with
//!   the same outcome succeeds, and one with the other outcome fails.
//!
//! Version notes: 2 PRODUCER_FENCED; 3 flexible; 4 TRANSACTION_ABORTABLE; 5 each transaction has a
//! producer epoch of its own, and the response carries the producer ID and epoch for the next
//! transaction (KIP-890).
//!
//! Missing: nothing.

use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::transactions::{WhileEnding, error_code, reply_when_committed};
use crate::network::{Close, Reply};
use crate::transactions::{EndOfTransaction, TransactionalProducer};

/// The first version with PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

/// The first version in which each transaction has a producer epoch of its own.
const BUMPS_EPOCH_FROM: i16 = 5;

pub(crate) fn handle(context: Context, request: EndTxnRequest) -> Result<Reply, Close> {
    let version = context.version();
    let id = request.transactional_id.clone();
    if !context.is_authorized(Operation::Write, Resource::TransactionalId(&id)) {
        let error = ErrorCode::TransactionalIdAuthorizationFailed;
        return context.reply(respond(Err(error), version));
    }
    if let Err(error) = context.check_forced() {
        return context.reply(respond(Err(error), version));
    }
    let end = EndOfTransaction {
        is_committed: request.committed,
        bumps_epoch: version >= BUMPS_EPOCH_FROM,
    };
    // `shard` is the coordinator state for this ID's partition of `__transaction_state`; `turn`
    // collects the records to append to that partition.
    let ended = context.write_transaction(&id, WhileEnding::Refuse, move |shard, turn| {
        let change = TransactionalProducer {
            transactional_id: &request.transactional_id,
            producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        };
        shard.end(&change, end, turn)
    });
    reply_when_committed(&context, ended, move |next| respond(next, version))
}

fn respond(next: Result<Producer, ErrorCode>, version: i16) -> EndTxnResponse {
    match next {
        // Older versions leave the producer out.
        Ok(Producer { id, epoch }) => {
            EndTxnResponse { producer_id: id, producer_epoch: epoch, ..EndTxnResponse::default() }
        }
        Err(error) => EndTxnResponse {
            error_code: error_code(error, version, FENCED_FROM),
            ..EndTxnResponse::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_has_the_producer_of_the_next_transaction() {
        let ended = respond(Ok(Producer { id: 7, epoch: 4 }), 5);
        assert_eq!((ended.error_code, ended.producer_id, ended.producer_epoch), (0, 7, 4));
        let refused = respond(Err(ErrorCode::ProducerFenced), 1);
        assert_eq!((refused.error_code, refused.producer_id, refused.producer_epoch), (47, -1, -1));
        assert_eq!(respond(Err(ErrorCode::ProducerFenced), 5).error_code, 90);
    }
}
