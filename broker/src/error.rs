//! The errors that stop a broker, and the only mapping from our errors to the protocol's error
//! codes. The matches are exhaustive, so that a new error needs a decision on what clients see.

use std::net::AddrParseError;

use ottla_common::panics::Panicked;
use ottla_protocol::ErrorCode;
use ottla_storage::error::{AppendError, ProducerError, StorageError};

/// Why a broker fails to start, or stops.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid configuration: {0}")]
    Config(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("coordinator: {0}")]
    Coordinator(String),
    /// Another process is registered under this broker's ID. The text names it.
    #[error("{0}")]
    IdInUse(String),
    #[error("{0}")]
    Listen(#[source] std::io::Error),
    #[error("the schema registry cannot {0}")]
    RegistryListen(#[source] std::io::Error),
    #[error("not an address: {0}")]
    Address(#[from] AddrParseError),
    #[error("cannot get random bytes from the system: {0}")]
    Random(String),
    /// Such a broker cannot serve anything, but would still get new partitions.
    #[error("no log directory is online; the log above says why")]
    NoLogDir,
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

impl From<&Error> for ErrorCode {
    fn from(error: &Error) -> Self {
        match error {
            Error::Config(_) => Self::InvalidConfig,
            Error::Storage(error) => storage_error_code(error),
            Error::NoLogDir => Self::KafkaStorageError,
            Error::Coordinator(_) => Self::CoordinatorNotAvailable,
            Error::IdInUse(_) => Self::DuplicateBrokerRegistration,
            Error::Listen(_)
            | Error::RegistryListen(_)
            | Error::Address(_)
            | Error::Random(_)
            | Error::Panicked(_) => Self::UnknownServerError,
        }
    }
}

/// A retriable code for disk failures: clients refresh their metadata and look for another leader.
pub(crate) fn storage_error_code(error: &StorageError) -> ErrorCode {
    match error {
        StorageError::Io { .. }
        | StorageError::DirectoryOffline { .. }
        | StorageError::Unreadable(_)
        | StorageError::Corrupt { .. }
        | StorageError::Kept { .. }
        | StorageError::Locked { .. }
        | StorageError::WrongDirectory { .. }
        | StorageError::NoDirectory { .. } => ErrorCode::KafkaStorageError,
        StorageError::Closed { .. } => ErrorCode::NotLeaderOrFollower,
    }
}

pub(crate) fn append_error_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::MessageTooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::RecordListTooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::CorruptMessage(_) => ErrorCode::CorruptMessage,
        AppendError::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        AppendError::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        AppendError::UnsupportedCompression(_) => ErrorCode::UnsupportedCompressionType,
        AppendError::Producer(error) => producer_error_code(error),
        AppendError::OffsetsOutOfOrder { .. } => ErrorCode::UnknownServerError,
        AppendError::Storage(error) => storage_error_code(error),
    }
}

pub fn producer_error_code(error: &ProducerError) -> ErrorCode {
    match error {
        ProducerError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        ProducerError::ReusedSequence { .. } => ErrorCode::UnknownProducerId,
        ProducerError::InvalidProducerEpoch { .. } | ProducerError::OutdatedMarker { .. } => {
            ErrorCode::InvalidProducerEpoch
        }
        ProducerError::InvalidTransactionState { .. } | ProducerError::NotInTransaction { .. } => {
            ErrorCode::InvalidTxnState
        }
        ProducerError::TransactionCoordinatorFenced { .. } => {
            ErrorCode::TransactionCoordinatorFenced
        }
    }
}
