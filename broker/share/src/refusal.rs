//! The error of a request, or of one of its partitions.

use ottla_protocol::ErrorCode;
use ottla_protocol::wire::KafkaString;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub message: Option<&'static str>,
}

impl Refusal {
    pub const fn new(code: ErrorCode, message: &'static str) -> Self {
        Self { code, message: Some(message) }
    }

    /// The fields `error_code` and `error_message` for a result.
    pub fn fields<T>(result: &Result<T, Self>) -> (i16, Option<KafkaString>) {
        match result {
            Ok(_) => (ErrorCode::None.code(), None),
            Err(refusal) => (refusal.code.code(), refusal.message.map(Into::into)),
        }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}
