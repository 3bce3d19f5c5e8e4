//! The errors that a rule can force, by API: those that a real broker returns there.

use ottla_broker::handlers::interception::ForcedOutcome;
use ottla_protocol::{ApiKey, ErrorCode};

pub(super) const APIS_WITH_ERRORS: [ApiKey; 6] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::OffsetCommit,
    ApiKey::TxnOffsetCommit,
    ApiKey::InitProducerId,
    ApiKey::EndTxn,
];

/// A real broker returns these once it has removed a member. Forged for a member that is still
/// there, they stall the group until its session expires.
pub(super) const ERRORS_OF_EVICTION: [ErrorCode; 3] =
    [ErrorCode::UnknownMemberId, ErrorCode::IllegalGeneration, ErrorCode::StaleMemberEpoch];

pub(super) fn errors_of(api: ApiKey) -> Vec<ErrorCode> {
    use ErrorCode::*;
    let partition: &[_] = &[
        NotLeaderOrFollower,
        UnknownTopicOrPartition,
        KafkaStorageError,
        TopicAuthorizationFailed,
    ];
    let coordinator: &[_] = &[CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator];
    let commit: &[_] = &[
        RequestTimedOut,
        UnknownTopicOrPartition,
        OffsetMetadataTooLarge,
        InvalidCommitOffsetSize,
        GroupAuthorizationFailed,
        TopicAuthorizationFailed,
        FencedInstanceId,
    ];
    let transaction: &[_] =
        &[InvalidProducerEpoch, InvalidTxnState, TransactionalIdAuthorizationFailed];
    let write: &[_] = &[
        RequestTimedOut,
        NotEnoughReplicas,
        NotEnoughReplicasAfterAppend,
        MessageTooLarge,
        RecordListTooLarge,
        CorruptMessage,
        InvalidRecord,
        InvalidTimestamp,
        OutOfOrderSequenceNumber,
        UnknownProducerId,
    ];
    let read: &[_] = &[OffsetOutOfRange, FencedLeaderEpoch, UnknownLeaderEpoch, CorruptMessage];
    let start: &[_] = &[
        ConcurrentTransactions,
        ProducerFenced,
        InvalidTransactionTimeout,
        ClusterAuthorizationFailed,
        TransactionalIdAuthorizationFailed,
    ];
    let end: &[_] = &[ConcurrentTransactions, ProducerFenced, InvalidProducerIdMapping];
    let mut errors = match api {
        ApiKey::Produce => [partition, write, transaction].concat(),
        ApiKey::Fetch => [partition, read].concat(),
        ApiKey::OffsetCommit => [coordinator, commit, &[RebalanceInProgress]].concat(),
        ApiKey::TxnOffsetCommit => [coordinator, commit, transaction].concat(),
        ApiKey::InitProducerId => [coordinator, start].concat(),
        ApiKey::EndTxn => [coordinator, end, transaction].concat(),
        _ => return Vec::new(),
    };
    errors.push(UnknownServerError);
    errors
}

/// A real broker returns two errors only after it has written the request to its log.
pub(super) fn outcome_of(error: ErrorCode) -> ForcedOutcome {
    match error {
        ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend => {
            ForcedOutcome::FailAfterApplying(error)
        }
        _ => ForcedOutcome::Refuse(error),
    }
}

/// Whether the other topics of the request can succeed. A coordinator refuses a commit as a whole.
pub(super) fn is_per_topic(api: ApiKey, error: ErrorCode) -> bool {
    use ErrorCode::{OffsetMetadataTooLarge, TopicAuthorizationFailed, UnknownTopicOrPartition};
    matches!(api, ApiKey::Produce | ApiKey::Fetch)
        || matches!(
            error,
            OffsetMetadataTooLarge | TopicAuthorizationFailed | UnknownTopicOrPartition
        )
}
