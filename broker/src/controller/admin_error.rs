//! The error of a change that a client asked for, with the code and message for its response.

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
