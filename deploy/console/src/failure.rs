//! Why a page, a part of one or a change failed, in words for the visitor.

use ottla_common::kafka_client::ClientError;
use ottla_operations::OperationError;
use ottla_operations::registry::RegistryError;
use ottla_protocol::error_code::ErrorCode;

use crate::text::sentence;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    NotFound,
    Denied,
    /// The visitor's input is wrong.
    Invalid,
    /// A form lacks a value.
    Incomplete,
    /// The cluster, the registry or the coordinators did not do what was asked.
    Unavailable,
}

#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub kind: FailureKind,
    pub message: String,
}

pub(crate) type Outcome<T> = Result<T, Failure>;

impl Failure {
    pub(crate) fn new(kind: FailureKind, message: &str) -> Self {
        Self { kind, message: sentence(message) }
    }

    pub(crate) fn not_found(message: &str) -> Self {
        Self::new(FailureKind::NotFound, message)
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new(FailureKind::Invalid, message)
    }

    pub(crate) fn unavailable(message: &str) -> Self {
        Self::new(FailureKind::Unavailable, message)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let kind = match error.code() {
            Some(
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ) => FailureKind::Denied,
            Some(ErrorCode::GroupIdNotFound | ErrorCode::TransactionalIdNotFound) => {
                FailureKind::NotFound
            }
            _ => match error {
                ClientError::UnknownTopic { .. } | ClientError::UnknownPartition { .. } => {
                    FailureKind::NotFound
                }
                _ => FailureKind::Unavailable,
            },
        };
        Self::new(kind, &error.to_string())
    }
}

impl From<OperationError> for Failure {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Client(error) => error.into(),
            error => Self::unavailable(&error.to_string()),
        }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        let kind = match (error.is_not_found(), error.is_denied()) {
            (true, _) => FailureKind::NotFound,
            (_, true) => FailureKind::Denied,
            _ => FailureKind::Unavailable,
        };
        Self::new(kind, &error.to_string())
    }
}

/// The parsers of people's input return their complaints as text.
impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::invalid(&message)
    }
}
