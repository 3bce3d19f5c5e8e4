//! The error of a change that a client asked for, with the code and message for its response.

use ottla_common::cluster_tree::InvalidValue;
use ottla_common::coordination::client::CoordinationClientError;
use ottla_protocol::error_code::ErrorCode;
use tracing::warn;

/// Why a request was rejected or its write failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AdminError {
    pub code: ErrorCode,
    pub message: String,
}

impl AdminError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// For a node that holds `what`, and cannot be decoded.
    pub(super) fn unreadable(what: &str, error: &InvalidValue) -> Self {
        let text = format!("Cannot read the current {what} from the coordinator: {error}");
        Self::new(ErrorCode::UnknownServerError, text)
    }

    /// Logs a failed request to the coordinator, and reports it as a timeout whatever its cause.
    pub(crate) fn from_client(error: &CoordinationClientError) -> Self {
        warn!(%error, "write to the coordinator failed");
        Self::new(
            ErrorCode::RequestTimedOut,
            "The coordinator did not confirm the change: it may or may not have been made. \
             Check before trying again.",
        )
    }
}

impl From<CoordinationClientError> for AdminError {
    fn from(error: CoordinationClientError) -> Self {
        Self::from_client(&error)
    }
}
