//! Why an operation of the control port fails. Each kind has its own HTTP status.

use ottla_common::kafka_client::ClientError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    /// The arguments are wrong.
    #[error("{0}")]
    Invalid(String),
    /// The cluster refuses, or is not in the state for it.
    #[error("{0}")]
    Failed(String),
    /// What was waited for has not happened.
    #[error("{0}")]
    TimedOut(String),
}

impl From<ClientError> for ControlError {
    fn from(error: ClientError) -> Self {
        Self::Failed(error.to_string())
    }
}
