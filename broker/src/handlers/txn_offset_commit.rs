//! TxnOffsetCommit (key 28), versions 0 to 6.
//!
//! Behaviour:
//! - Commits a group's offsets as part of a transaction: they take effect when that is committed.
//! - Before the first offsets of a transaction, its coordinator has to confirm that it is open.
//!   From version 5 on, this also adds the group's partition of `__consumer_offsets` to the
//!   transaction.
//! - Each partition has its own result. Offsets of topics that do not exist are refused, the others
//!   are written together.
//! - A client that names a member must be that member, in its current generation or epoch.
//!
//! Version notes: 2 leader epochs; 3 members of groups (KIP-447), flexible; 4
//! TRANSACTION_ABORTABLE; 5 no AddOffsetsToTxn before it (KIP-890); 6 topics by ID (KIP-1319).
//!
//! Missing: nothing.

use ottla_common::types::TopicPartition;
use ottla_groups::shard::{Commit, OffsetToCommit};
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::txn_offset_commit::response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::groups::{offset_results, reply_when};
use super::shared::topics::checked_offsets;
use crate::groups::partition_of;
use crate::internal_topics::CONSUMER_OFFSETS;
use crate::network::{Close, Reply};
use crate::replication::partition::{FirstWrite, Verification};
use crate::transactions::verification::{VerificationRequest, offset_commit_error};

/// The first version whose clients retry on COORDINATOR_LOAD_IN_PROGRESS; older ones fail.
const LOADING_FROM: i16 = 2;
/// The first version that adds the group's partition to the transaction.
const ADDS_PARTITION_FROM: i16 = 5;
/// The first version that identifies topics by ID.
const TOPIC_IDS_FROM: i16 = 6;
/// The first version with GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.
const GROUP_ERRORS_FROM: i16 = 6;

pub(crate) fn handle(context: Context, request: TxnOffsetCommitRequest) -> Served {
    let transactional_id = Resource::TransactionalId(&request.transactional_id);
    if !context.is_authorized(Operation::Write, transactional_id) {
        let error = ErrorCode::TransactionalIdAuthorizationFailed;
        return Served::Now(refuse_all(&context, &request, error));
    }
    if !context.is_authorized(Operation::Read, Resource::Group(&request.group_id)) {
        let error = ErrorCode::GroupAuthorizationFailed;
        return Served::Now(refuse_all(&context, &request, error));
    }
    if check(&context, &request).iter().all(Result::is_err) {
        // Nothing to write, so the transaction need not know of the group.
        return Served::Now(reply_without_writing(&context, &request, ErrorCode::None));
    }
    let write = match prepare(&context, &request) {
        Ok(write) => write,
        Err(error) => return Served::Now(reply_without_writing(&context, &request, error)),
    };
    if write.is_confirmed {
        return Served::Now(commit(&context, request, write));
    }
    Served::Later(Box::pin(async move {
        let confirmed = confirm(&context, &request, write.partition).await;
        match confirmed {
            Ok(()) => commit(&context, request, write),
            Err(error) => reply_without_writing(&context, &request, error),
        }
    }))
}

/// How the offsets are written to the group's partition.
#[derive(Clone, Copy)]
struct OffsetWrite {
    /// Of `__consumer_offsets`.
    partition: i32,
    /// What the append checks, so that it fails if the transaction has ended since `prepare`.
    verification: Verification,
    /// Whether the transaction is known to be open. If not, its coordinator has to confirm it.
    is_confirmed: bool,
}

/// Finds the group's partition, and whether the producer's transaction is already open in it.
fn prepare(context: &Context, request: &TxnOffsetCommitRequest) -> Result<OffsetWrite, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let producer = producer_of(request);
    // Transaction markers with a negative producer ID or epoch are refused, so nothing would ever
    // commit or abort these offsets.
    if producer.id < 0 {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if producer.epoch < 0 {
        return Err(ErrorCode::InvalidProducerEpoch);
    }
    let groups = &context.parts.groups;
    let partition = partition_of(groups, &request.group_id)?;
    let adds_partition = context.version() >= ADDS_PARTITION_FROM;
    let is_verified = context.verifies_transactions();
    if !adds_partition && !is_verified {
        let verification = Verification::NotNeeded;
        return Ok(OffsetWrite { partition, verification, is_confirmed: true });
    }
    // The guard lets the append open the transaction in this partition, after `confirm`.
    let (guard, is_confirmed) =
        match groups.verify_first_write(partition, producer, adds_partition)? {
            FirstWrite::Open => (None, true),
            FirstWrite::Verify(guard) => (Some(guard), false),
        };
    let verification =
        if is_verified { Verification::Needed(guard) } else { Verification::NotNeeded };
    Ok(OffsetWrite { partition, verification, is_confirmed })
}

fn producer_of(request: &TxnOffsetCommitRequest) -> Producer {
    Producer { id: request.producer_id, epoch: request.producer_epoch }
}

/// Asks the transaction's coordinator whether the transaction is open and includes the group's
/// partition; adds the partition if the version does that.
async fn confirm(
    context: &Context,
    request: &TxnOffsetCommitRequest,
    partition: i32,
) -> Result<(), ErrorCode> {
    let partitions = [TopicPartition::new(CONSUMER_OFFSETS, partition)];
    let question = VerificationRequest {
        transactional_id: &request.transactional_id,
        producer: producer_of(request),
        partitions: &partitions,
        adds: context.version() >= ADDS_PARTITION_FROM,
    };
    let results = context.parts.verifier.verify(&question).await;
    match results.first().copied().unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        error => Err(offset_commit_error(error, context.version())),
    }
}

/// Writes the valid offsets. Replies once they are committed by the replicas.
fn commit(
    context: &Context,
    request: TxnOffsetCommitRequest,
    write: OffsetWrite,
) -> Result<Reply, Close> {
    let checked = check(context, &request);
    let offsets: Vec<OffsetToCommit<'_>> = checked.iter().filter_map(|c| c.ok()).collect();
    let commit = Commit {
        group_id: &request.group_id,
        generation: request.generation_id_or_member_epoch,
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        api_version: context.version(),
        retention_ms: -1,
        offsets: &offsets,
    };
    let producer = producer_of(&request);
    // A turn is one call of the partition's state machine; its records are then appended.
    let pending = context.parts.groups.write(write.partition, |shard, turn| {
        if let Verification::Needed(guard) = write.verification {
            turn.verified_by(guard);
        }
        shard.commit_in_transaction(&commit, producer, turn)
    });
    let checks: Vec<Option<ErrorCode>> = checked.iter().map(|checked| checked.err()).collect();
    let (version, forced) = (context.version(), context.forced_after_applying());
    reply_when(context, pending, move |result| {
        let committed = result.flatten().and_then(|codes| forced.map_or(Ok(codes), Err));
        respond(&request, version, offset_results(&checks, committed))
    })
}

/// The valid offsets and the errors of the others, in the order of the request.
fn check<'a>(
    context: &'a Context,
    request: &'a TxnOffsetCommitRequest,
) -> Vec<Result<OffsetToCommit<'a>, ErrorCode>> {
    checked_offsets!(context, request, by_id: context.version() >= TOPIC_IDS_FROM)
}

fn refuse_all(
    context: &Context,
    request: &TxnOffsetCommitRequest,
    error: ErrorCode,
) -> Result<Reply, Close> {
    context.reply(respond(request, context.version(), std::iter::repeat(error)))
}

/// Replies with `error` for the valid offsets, and with their own errors for the others.
fn reply_without_writing(
    context: &Context,
    request: &TxnOffsetCommitRequest,
    error: ErrorCode,
) -> Result<Reply, Close> {
    let checked = check(context, request);
    let codes = checked.iter().map(|checked| checked.err().unwrap_or(error));
    context.reply(respond(request, context.version(), codes))
}

/// Builds the response from the code of each partition, in the order of the request.
fn respond(
    request: &TxnOffsetCommitRequest,
    version: i16,
    codes: impl IntoIterator<Item = ErrorCode>,
) -> TxnOffsetCommitResponse {
    let mut codes = codes.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let code = codes.next().unwrap_or(ErrorCode::UnknownServerError);
            TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: known_error(code, version).code(),
                ..TxnOffsetCommitResponsePartition::default()
            }
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..TxnOffsetCommitResponseTopic::default()
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}

/// Translates an error into one that clients of this version handle.
fn known_error(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable
        }
        ErrorCode::GroupIdNotFound | ErrorCode::StaleMemberEpoch if version < GROUP_ERRORS_FROM => {
            ErrorCode::IllegalGeneration
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::txn_offset_commit::request::TxnOffsetCommitRequestPartition;
    use ottla_protocol::messages::txn_offset_commit::request::TxnOffsetCommitRequestTopic;

    use super::*;

    #[test]
    fn old_clients_get_errors_that_they_handle() {
        let cases = [
            (ErrorCode::CoordinatorLoadInProgress, 1, ErrorCode::CoordinatorNotAvailable),
            (ErrorCode::CoordinatorLoadInProgress, 2, ErrorCode::CoordinatorLoadInProgress),
            (ErrorCode::GroupIdNotFound, 5, ErrorCode::IllegalGeneration),
            (ErrorCode::GroupIdNotFound, 6, ErrorCode::GroupIdNotFound),
            (ErrorCode::StaleMemberEpoch, 5, ErrorCode::IllegalGeneration),
            (ErrorCode::StaleMemberEpoch, 6, ErrorCode::StaleMemberEpoch),
            (ErrorCode::UnknownMemberId, 0, ErrorCode::UnknownMemberId),
        ];
        for (error, version, expected) in cases {
            assert_eq!(known_error(error, version), expected, "version {version}");
        }
    }

    #[test]
    fn refused_partitions_keep_their_own_errors() {
        let checks = [None, Some(ErrorCode::UnknownTopicOrPartition), None];
        let committed = Ok(vec![ErrorCode::None, ErrorCode::OffsetMetadataTooLarge]);
        let expected = [
            ErrorCode::None,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::OffsetMetadataTooLarge,
        ];
        assert_eq!(offset_results(&checks, committed), expected);
        let fenced = ErrorCode::InvalidProducerEpoch;
        let expected = [fenced, ErrorCode::UnknownTopicOrPartition, fenced];
        assert_eq!(offset_results(&checks, Err(fenced)), expected);
    }

    #[test]
    fn codes_go_to_the_partitions_in_the_order_of_the_request() {
        let topic = |partitions: &[i32]| TxnOffsetCommitRequestTopic {
            partitions: partitions
                .iter()
                .map(|partition_index| TxnOffsetCommitRequestPartition {
                    partition_index: *partition_index,
                    ..TxnOffsetCommitRequestPartition::default()
                })
                .collect(),
            ..TxnOffsetCommitRequestTopic::default()
        };
        let request = TxnOffsetCommitRequest {
            topics: vec![topic(&[3, 1]), topic(&[2])],
            ..TxnOffsetCommitRequest::default()
        };
        let codes = [ErrorCode::None, ErrorCode::UnknownTopicId, ErrorCode::InvalidTxnState];
        let response = respond(&request, 6, codes);
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let codes: Vec<(i32, i16)> =
            partitions.map(|partition| (partition.partition_index, partition.error_code)).collect();
        assert_eq!(codes, [(3, 0), (1, 100), (2, 48)]);
    }
}
