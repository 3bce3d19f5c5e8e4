//! Why a change of configs is refused.

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Returned to clients as INVALID_CONFIG.
    InvalidConfig(String),
    /// Returned to clients as INVALID_REQUEST.
    InvalidRequest(String),
}

impl Refusal {
    pub fn message(&self) -> &str {
        match self {
            Self::InvalidConfig(message) | Self::InvalidRequest(message) => message,
        }
    }
}
