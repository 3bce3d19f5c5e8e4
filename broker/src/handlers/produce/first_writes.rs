//! Verifies the first write of a transaction to a partition with the transaction's coordinator
//! (KIP-890), for all partitions of a request in one question. Otherwise a late batch could open a
//! transaction that nobody ends.
//!
//! Older clients have added the partitions to the transaction themselves. For those from version 12
//! on, the question adds them.
//!
//! A *guard* is a token that the partition issues before the question and checks at the append, so
//! that the append fails if the transaction has ended in between.

use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::produce::request::PartitionProduceData;
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::wire::Records;

use super::Batch;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::partition::{FirstWrite, Route, Verification};
use crate::transactions::verification::{VerificationRequest, produce_error};

/// The first version whose partitions the broker adds to the transaction.
const ADDS_PARTITIONS_FROM: i16 = 12;

/// The error that the transactional batches of a request cause for all its partitions, if any.
pub(super) fn request_error(context: &Context, request: &ProduceRequest) -> Option<ErrorCode> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers = partitions.filter_map(transactional_header);
    let denied = ErrorCode::TransactionalIdAuthorizationFailed;
    let Some(transactional_id) = &request.transactional_id else {
        // There is no ID that could authorize a transactional batch.
        return (context.parts.authorizer.is_some() && headers.next().is_some()).then_some(denied);
    };
    let producer = producer_of(&headers.next()?);
    if !context.is_authorized(Operation::Write, Resource::TransactionalId(transactional_id)) {
        return Some(denied);
    }
    let is_mixed = headers.any(|header| producer_of(&header) != producer);
    is_mixed.then_some(ErrorCode::InvalidProducerIdMapping)
}

/// Refuses a transactional batch in a request without a transactional ID.
pub(super) fn initial_route(request: &ProduceRequest, header: &BatchHeader) -> Route {
    if header.is_transactional() && request.transactional_id.is_none() {
        return Route::Refuse(ErrorCode::TransactionalIdAuthorizationFailed.into());
    }
    Route::Append
}

/// Gives each transactional batch its verification. Returns those that the coordinator has to
/// confirm. With verification turned off, it is asked only to add partitions.
pub(super) fn guard<'a>(context: &Context, batches: &'a mut [Batch]) -> Vec<&'a mut Batch> {
    let adds_partitions = context.version() >= ADDS_PARTITIONS_FROM;
    let mut verifies = None;
    let mut unconfirmed = Vec::new();
    for batch in batches {
        if !batch.header.is_transactional() || batch.route != Route::Append {
            continue;
        }
        let verifies = *verifies.get_or_insert_with(|| context.verifies_transactions());
        if !verifies && !adds_partitions {
            break;
        }
        let guard = match batch.partition.first_write(&batch.header, adds_partitions) {
            Ok(FirstWrite::Open) => None,
            Ok(FirstWrite::Verify(guard)) => Some(guard),
            Err(refused) => {
                batch.route = Route::Refuse(refused);
                continue;
            }
        };
        if verifies {
            batch.verification = Verification::Needed(guard);
        }
        if guard.is_some() {
            unconfirmed.push(batch);
        }
    }
    unconfirmed
}

/// Asks the transaction's coordinator where necessary, and refuses what it does not confirm.
pub(super) async fn verify(context: &Context, request: &ProduceRequest, batches: &mut [Batch]) {
    let Some(transactional_id) = &request.transactional_id else { return };
    let unconfirmed = guard(context, batches);
    let Some(producer) = unconfirmed.first().map(|batch| producer_of(&batch.header)) else {
        return;
    };
    let partitions: Vec<_> =
        unconfirmed.iter().map(|batch| batch.partition.topic_partition().clone()).collect();
    let adds = context.version() >= ADDS_PARTITIONS_FROM;
    let question =
        VerificationRequest { transactional_id, producer, partitions: &partitions, adds };
    let codes = context.parts.verifier.verify(&question).await;
    let routes = unconfirmed.into_iter().map(|batch| &mut batch.route);
    refuse_unconfirmed(routes, codes, context.version());
}

fn refuse_unconfirmed<'a>(
    routes: impl Iterator<Item = &'a mut Route>,
    codes: Vec<ErrorCode>,
    version: i16,
) {
    let codes = codes.into_iter().chain(std::iter::repeat(ErrorCode::UnknownServerError));
    for (route, code) in routes.zip(codes).filter(|(_, code)| !code.is_none()) {
        *route = Route::Refuse(produce_error(code, version).into());
    }
}

fn producer_of(header: &BatchHeader) -> Producer {
    Producer { id: header.producer_id, epoch: header.producer_epoch }
}

/// The header of a transactional batch. Whatever is wrong with other batches is found when they are
/// appended.
fn transactional_header(data: &PartitionProduceData) -> Option<BatchHeader> {
    let Some(Records::Bytes(bytes)) = &data.records else { return None };
    BatchHeader::parse(bytes).ok().filter(BatchHeader::is_transactional)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn data(transactional: bool) -> PartitionProduceData {
        let options = BatchOptions { transactional, producer_id: 7, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        let records = Some(Records::Bytes(builder.build().unwrap()));
        PartitionProduceData { records, ..PartitionProduceData::default() }
    }

    #[test]
    fn only_transactional_batches_are_verified() {
        let header = transactional_header(&data(true)).unwrap();
        assert_eq!(producer_of(&header).id, 7);
        assert!(transactional_header(&data(false)).is_none());
        assert!(transactional_header(&PartitionProduceData::default()).is_none());
    }

    #[test]
    fn the_coordinator_refuses_single_batches() {
        let mut routes = [Route::Append, Route::Append, Route::Append];
        refuse_unconfirmed(routes.iter_mut(), vec![ErrorCode::None, ErrorCode::ProducerFenced], 12);
        assert_eq!(routes[0], Route::Append);
        assert_eq!(routes[1], Route::Refuse(ErrorCode::InvalidProducerEpoch.into()));
        assert!(matches!(routes[2], Route::Refuse(_)), "no answer confirms nothing");
    }

    #[test]
    fn a_transactional_batch_needs_a_transactional_id() {
        let header = transactional_header(&data(true)).unwrap();
        let mut request = ProduceRequest { transactional_id: None, ..ProduceRequest::default() };
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.into();
        assert_eq!(initial_route(&request, &header), Route::Refuse(refused));
        request.transactional_id = Some("payments".into());
        assert_eq!(initial_route(&request, &header), Route::Append);
    }
}
