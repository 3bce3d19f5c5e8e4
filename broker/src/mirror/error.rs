//! Why a mirror cannot do its work at the moment. Operators read these texts in the status of the
//! link, and in the answer to a promotion.

use std::sync::Arc;

use ottla_common::config::ConfigError;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::ErrorCode;

use crate::admin::AdminError;

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("the mirror was deleted")]
    LinkDeleted,
    #[error(
        "the property {0:?} has no effect on a mirror: keep only security.protocol, ssl.* and \
         sasl.*"
    )]
    UnknownProperty(String),
    #[error("{0} must be the URL of a provider, not a file")]
    TokenFile(&'static str),
    #[error(
        "a mirror can use Kerberos only with a keytab that mirror.kerberos.keytabs lists in every \
         broker's file"
    )]
    Keytab,
    #[error("{0}")]
    Security(Arc<ConfigError>),
    #[error("cannot reach the source: {0}")]
    Unreachable(#[from] ClientError),
}

/// Why a round has not copied the offsets of all groups.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum OffsetsError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the source has not answered yet")]
    NoBrokers,
    #[error("broker {0} of the source does not answer")]
    TimedOut(BrokerId),
    #[error("the source does not confirm in time which offsets it has deleted")]
    Unconfirmed,
    #[error("the source has created topic {0} again")]
    TopicRecreated(Arc<str>),
    #[error("storing those of group {group:?} fails with {code}")]
    NotStored { group: String, code: ErrorCode },
}

/// What a promotion or a failover is waiting for. The last one is reported if time runs out.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotReady {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Write(AdminError),
    /// Brokers send each other their reasons as text.
    #[error("{0}")]
    Peer(String),
    #[error("no confirmation from {0}")]
    Unconfirmed(String),
    #[error("the offsets of groups are not copied ({0})")]
    OffsetsNotCopied(String),
    #[error("there is no topic for the offsets of groups yet")]
    NoOffsetsTopic,
    #[error("the brokers have not confirmed that forwarded writes are done")]
    StillForwarding,
    #[error("the source or a broker has not answered in time")]
    NoAnswer,
    #[error("another request has changed the topics")]
    Overtaken,
    #[error("{name} is copied up to offset {copied} of {end}")]
    Behind { name: TopicPartition, copied: i64, end: i64 },
    #[error("the mirror is {0} ms behind the source")]
    Lagging(u128),
    #[error("{producer} still writes to {topic} at the source; move it first")]
    DirectProducer { producer: String, topic: String },
    #[error("a producer still writes to {0} at the source")]
    EndMoved(TopicPartition),
    #[error("a transaction is open in {0} at the source")]
    OpenTransaction(TopicPartition),
    #[error("{0} was deleted")]
    Deleted(Arc<str>),
    #[error("the source no longer has topic {0}")]
    DeletedAtSource(Arc<str>),
    #[error("the source's leader of {0} does not answer")]
    SilentLeader(TopicPartition),
    #[error("{0} is not being copied at the moment")]
    NotCopying(TopicPartition),
    #[error("{0} has no leader in this cluster")]
    NoLeader(TopicPartition),
    #[error("{0} has no leader, or too few in-sync replicas")]
    Uncommitted(TopicPartition),
}
