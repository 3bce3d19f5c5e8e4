//! The errors of the Kafka client.

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::BatchError;
use ottla_protocol::wire::WireError;

use crate::quantities::some_of;

/// An error of a client operation. It can be cloned, since a failed batch fails all records in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error(
        "cannot connect to broker {address}: {reason}; check the address, and that the broker is \
         running and advertises an address that is reachable from here"
    )]
    Connect { address: String, reason: String },
    /// The broker and this client do not accept each other's TLS settings.
    #[error("cannot connect to broker {address}: {reason}")]
    Tls { address: String, reason: String },
    /// The address leads to another cluster than the one that the client has bootstrapped from.
    #[error(
        "{address} belongs to cluster {found:?}, not to {expected:?}; a forwarded port needs a \
         listener that advertises the forwarded address"
    )]
    OtherCluster { address: String, found: String, expected: String },
    /// There is no valid token, and the identity provider is unavailable.
    #[error("{reason}")]
    NoToken { reason: String },
    #[error("invalid address {address:?}: expected host:port")]
    InvalidAddress { address: String },
    #[error("cannot reach any bootstrap server: {reason}")]
    NoBootstrapServer { reason: String },
    /// The connection failed before the response arrived. The broker may or may not have executed
    /// the request.
    #[error("lost the connection to {address} during the {api} request: {reason}")]
    Disconnected { address: String, api: &'static str, reason: String },
    /// The broker may or may not have executed the request.
    #[error("{api} request to {address} timed out after {timeout_ms} ms")]
    TimedOut {
        /// `host:port`, or another description of what did not respond.
        address: String,
        api: &'static str,
        timeout_ms: u64,
    },
    #[error(
        "broker {address} does not support {api} in any version that this client supports \
         ({supported}); the broker supports {offered}"
    )]
    UnsupportedVersion {
        address: String,
        api: &'static str,
        /// The client's version range.
        supported: String,
        /// The broker's version range.
        offered: String,
    },
    /// The request cannot be encoded or the response cannot be decoded.
    #[error("invalid {api} message in the exchange with {address}: {error}")]
    Wire { address: String, api: &'static str, error: WireError },
    /// The cluster returned an error code.
    #[error("{subject}: {code}{}", after_colon(.message))]
    Refused {
        /// What the request was about.
        subject: String,
        code: ErrorCode,
        /// The broker's error message.
        message: Option<String>,
    },
    /// Even after a refresh of the metadata.
    #[error("topic {topic:?} does not exist")]
    UnknownTopic { topic: String },
    #[error("topic {topic:?} has no partition {partition}; its number of partitions is {count}")]
    UnknownPartition { topic: String, partition: i32, count: usize },
    #[error("partition {partition} of topic {topic:?} has no leader; are its brokers up?")]
    NoLeader { topic: String, partition: i32 },
    /// The metadata refers to a broker that it does not list.
    #[error("broker {broker} is not among the running brokers of the cluster")]
    UnknownBroker { broker: i32 },
    #[error("a record of {size} bytes exceeds the maximum request size of {max} bytes")]
    RecordTooLarge {
        /// The size of the encoded record.
        size: usize,
        max: usize,
    },
    /// The record may have been appended.
    #[error(
        "delivery to {topic}-{partition} timed out after {timeout_ms} ms; last error: {reason}"
    )]
    DeliveryTimedOut { topic: String, partition: i32, timeout_ms: u64, reason: String },
    /// The position is out of range, and no reset policy is configured.
    #[error("offset {offset} of {topic}-{partition} is out of range; seek to a valid offset")]
    OffsetOutOfRange { topic: String, partition: i32, offset: i64 },
    #[error("partition {partition} of topic {topic:?} is not assigned to this consumer")]
    NotAssigned { topic: String, partition: i32 },
    /// A fetched batch is corrupt, or a batch cannot be built.
    #[error("invalid record batch in {topic}-{partition}: {reason}")]
    InvalidBatch { topic: String, partition: i32, reason: String },
    #[error("the client is closed")]
    Closed,
    /// An option is out of range or contradicts another.
    #[error("{option} {reason}")]
    InvalidOption { option: &'static str, reason: &'static str },
}

fn after_colon(message: &Option<String>) -> String {
    message.as_ref().map(|message| format!(": {message}")).unwrap_or_default()
}

impl ClientError {
    /// Sums up the failed attempts to reach any server. Names every address that took no
    /// connection, and then the last failure of another kind.
    pub fn of_attempts(failures: &[Self]) -> Self {
        const NAMED_MAX: usize = 5;
        let (mut closed, mut other) = (BTreeSet::new(), None);
        for failure in failures {
            match failure {
                Self::Connect { address, reason } => {
                    closed.insert(format!("{address} ({reason})"));
                }
                _ => other = Some(failure),
            }
        }
        let list = some_of(&Vec::from_iter(closed.iter().cloned()), NAMED_MAX);
        let reason = match (closed.len(), other, failures.last()) {
            (_, _, None) => "none is configured".to_owned(),
            (0, _, Some(last)) | (1, None, Some(last)) => last.to_string(),
            (_, None, _) => format!("cannot connect to {list}"),
            (_, Some(other), _) => format!("cannot connect to {list}; {other}"),
        };
        Self::NoBootstrapServer { reason }
    }

    /// Returns a `Refused` error for `subject`, unless `code` is `ErrorCode::None`.
    pub fn check(
        subject: impl FnOnce() -> String,
        code: ErrorCode,
        message: Option<impl AsRef<str>>,
    ) -> Result<(), Self> {
        if code == ErrorCode::None {
            return Ok(());
        }
        let message = message.map(|message| message.as_ref().to_owned());
        Err(Self::Refused { subject: subject(), code, message })
    }

    pub fn invalid_batch(topic: &str, partition: i32, error: &BatchError) -> Self {
        Self::InvalidBatch { topic: topic.to_owned(), partition, reason: error.to_string() }
    }

    /// The error code, if the cluster returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether a retry may succeed, perhaps with another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::NoBootstrapServer { .. }
            | Self::NoToken { .. }
            | Self::Disconnected { .. }
            | Self::TimedOut { .. }
            | Self::NoLeader { .. }
            | Self::UnknownBroker { .. } => true,
            Self::Refused { code, .. } => code.is_retriable() || self.is_throttled_login(),
            _ => false,
        }
    }

    /// Amazon MSK limits the rate of logins with IAM. Only the text tells such a refusal from that
    /// of a wrong key.
    pub(super) fn is_throttled_login(&self) -> bool {
        let Self::Refused { code, message: Some(message), .. } = self else { return false };
        *code == ErrorCode::SaslAuthenticationFailed && message.contains("Too many connects")
    }

    /// Whether the request may have been executed despite the error.
    pub fn is_ambiguous(&self) -> bool {
        match self {
            Self::Disconnected { .. } | Self::TimedOut { .. } | Self::DeliveryTimedOut { .. } => {
                true
            }
            Self::Refused { code, .. } => matches!(
                code,
                ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicasAfterAppend
                    | ErrorCode::UnknownServerError
                    // A broker also returns these two for appended records that await their commit.
                    | ErrorCode::NotLeaderOrFollower
                    | ErrorCode::KafkaStorageError
            ),
            _ => false,
        }
    }
}
