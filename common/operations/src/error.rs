//! The errors of operations that can fail for other reasons than a failed request.

use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};

/// How many partitions a message names.
const NAMED_MAX: usize = 20;

/// Each message contains its cause.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the group has no committed offset of {0}")]
    NoCommittedOffset(TopicPartition),
    #[error("broker {0} does not exist")]
    UnknownBroker(BrokerId),
    #[error("broker {0} is not running")]
    BrokerNotRunning(BrokerId),
    #[error("topic {topic} has replication factor {replication_factor}: name as many brokers")]
    TooFewBrokers { topic: String, replication_factor: usize },
    #[error("replication factor {factor} needs as many brokers, but {brokers} can take replicas")]
    FactorTooLarge { factor: usize, brokers: usize },
    #[error("{0}")]
    MoveRefused(String),
    #[error(
        "the controller cannot drain, balance or heal brokers: it is of an earlier version, or not \
         Ottla; finish the upgrade, or move replicas with \"ottla topics reassign\""
    )]
    NoMover,
    #[error("no broker keeps a list of lost records: they are of an earlier version, or not Ottla")]
    NoLossList,
    #[error("{} partitions are being reassigned: {}; wait for them", .0.len(), first_names(.0))]
    StillMoving(Vec<TopicPartition>),
    #[error("cannot tell if broker {broker} is drained: {error}")]
    CordonUnknown { broker: BrokerId, error: ClientError },
    #[error(
        "broker {0} stays closed to new replicas; remove cordoned.log.dirs from its config file, \
         and restart it"
    )]
    CordonedInFile(BrokerId),
    #[error("cannot make a random salt: {0}")]
    NoSalt(String),
    #[error("cannot delete {path}: {error}")]
    ConfigsNotDeleted { path: String, error: CoordinationClientError },
}

impl OperationError {
    /// The failed request behind this error, if there is one.
    pub fn client_error(&self) -> Option<&ClientError> {
        match self {
            Self::Client(error) | Self::CordonUnknown { error, .. } => Some(error),
            _ => None,
        }
    }
}

fn first_names(partitions: &[TopicPartition]) -> String {
    let names: Vec<String> = partitions.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    names.join(", ") + if partitions.len() > NAMED_MAX { ", …" } else { "" }
}
