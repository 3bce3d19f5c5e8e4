//! The errors of transactions: which end only the transaction, and which the producer.

use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

/// Why a call of a transactional producer failed, and so what the caller can do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The transaction cannot be committed. Once it is aborted, the producer can begin another.
    #[error("the transaction must be aborted: {0}")]
    Abortable(ClientError),
    /// The producer has stopped: another one with the same transactional id has replaced it, or the
    /// cluster refuses it.
    #[error("the transactional producer has stopped: {0}")]
    Fatal(ClientError),
    /// No answer arrived within `api_timeout_ms`, so the outcome is unknown. Repeat the same call.
    #[error("the outcome is unknown, repeat the call: {0}")]
    Unfinished(ClientError),
    /// The call does not fit the state of the producer.
    #[error("cannot {call}: {reason}")]
    InvalidState { call: &'static str, reason: &'static str },
}

impl TransactionError {
    /// The error of the request that failed.
    pub fn cause(&self) -> Option<&ClientError> {
        match self {
            Self::Abortable(error) | Self::Fatal(error) | Self::Unfinished(error) => Some(error),
            Self::InvalidState { .. } => None,
        }
    }
}

/// Who refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusedBy {
    /// The transaction coordinator.
    Coordinator,
    /// The leader of a partition, or a group coordinator.
    Partition,
}

/// Whether the producer must stop. After any other permanent error, aborting the transaction is
/// enough.
pub(crate) fn is_fatal(error: &ClientError, refused_by: RefusedBy) -> bool {
    let Some(code) = error.code() else {
        return matches!(error, ClientError::Closed | ClientError::UnsupportedVersion { .. });
    };
    match code {
        ErrorCode::ProducerFenced
        | ErrorCode::InvalidProducerIdMapping
        | ErrorCode::TransactionalIdAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::UnsupportedVersion => true,
        // Partitions also return these if the coordinator has aborted a slow transaction. During
        // the abort the coordinator then reports whether the producer itself is fenced.
        ErrorCode::InvalidProducerEpoch | ErrorCode::InvalidTxnState => {
            refused_by == RefusedBy::Coordinator
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> ClientError {
        ClientError::Refused { subject: "a request".to_owned(), code, message: None }
    }

    #[test]
    fn a_fenced_producer_stops() {
        for code in [
            ErrorCode::ProducerFenced,
            ErrorCode::InvalidProducerIdMapping,
            ErrorCode::TransactionalIdAuthorizationFailed,
        ] {
            assert!(is_fatal(&refused(code), RefusedBy::Coordinator), "{code}");
            assert!(is_fatal(&refused(code), RefusedBy::Partition), "{code}");
        }
    }

    #[test]
    fn only_the_coordinator_decides_that_an_epoch_is_too_old() {
        for code in [ErrorCode::InvalidProducerEpoch, ErrorCode::InvalidTxnState] {
            assert!(is_fatal(&refused(code), RefusedBy::Coordinator), "{code}");
            assert!(!is_fatal(&refused(code), RefusedBy::Partition), "{code}");
        }
    }

    #[test]
    fn refused_records_and_offsets_only_end_the_transaction() {
        for code in [
            ErrorCode::TransactionAbortable,
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
            ErrorCode::IllegalGeneration,
            ErrorCode::UnknownMemberId,
            ErrorCode::UnknownProducerId,
            ErrorCode::MessageTooLarge,
        ] {
            assert!(!is_fatal(&refused(code), RefusedBy::Coordinator), "{code}");
            assert!(!is_fatal(&refused(code), RefusedBy::Partition), "{code}");
        }
    }
}
