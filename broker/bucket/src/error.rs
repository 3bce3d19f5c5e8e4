//! Why a use of the bucket has failed. Missing, damaged and unreachable are different things.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    #[error("the object {0} is missing from the bucket")]
    Missing(String),
    #[error("the object {key} is damaged: {what}")]
    Damaged { key: String, what: String },
    /// The store or the coordinators do not answer, or refuse. A write may have happened.
    #[error("{0}")]
    Unavailable(String),
    /// A request has stalled, or met a failure that may pass. [`crate::bucket::Bucket`] repeats it,
    /// and returns neither this nor the next.
    #[error("{0}")]
    Transient(String),
    /// The store works, and asks for fewer requests.
    #[error("{0}")]
    Throttled(String),
    /// A leader or a pointer has changed meanwhile. The next attempt sees that.
    #[error("the partition has changed meanwhile")]
    Outdated,
    /// Continuing could lose records. The text names the next step.
    #[error("{0}")]
    Refused(String),
}

impl BucketError {
    pub(crate) fn damaged(key: &str, what: impl ToString) -> Self {
        Self::Damaged { key: key.to_owned(), what: what.to_string() }
    }

    /// Whether the store has answered, and the object is not what it should be.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged { .. })
    }
}

impl From<ottla_common::coordination::client::CoordinationClientError> for BucketError {
    fn from(error: ottla_common::coordination::client::CoordinationClientError) -> Self {
        Self::Unavailable(format!("coordinator: {error}"))
    }
}
