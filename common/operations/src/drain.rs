//! The steps around a drain, which the controller makes: looks at a broker's cordon, lifts it, and
//! removes the broker.

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, ConfigSource};
use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, Op};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_moves::requests::{MoveReply, MoveRequest};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_log_dirs::response::DescribeLogDirsResult;

use super::{OperationError, configs, moves, reassignment};

/// The broker config that keeps new replicas away (KIP-1066).
const CORDON: &str = "cordoned.log.dirs";

/// Cancels a broker's drain, and allows new replicas on it again. Replicas that were moved away
/// stay where they are.
pub async fn undo(admin: &Admin, broker: BrokerId) -> Result<MoveReply, OperationError> {
    let reply = match moves::ask(admin, MoveRequest::Undrain { broker }).await {
        // A later controller ends the drain when it finds no cordon.
        Err(OperationError::NoMover) => {
            let lift = vec![ConfigChange::delete(CORDON)];
            configs::alter(admin, ConfigResource::broker(broker), lift).await?;
            MoveReply::default()
        }
        reply => reply?,
    };
    if is_up(admin, broker).await? && is_cordoned(admin, broker).await? {
        return Err(OperationError::CordonedInFile(broker));
    }
    Ok(reply)
}

/// Whether any log directory of a running broker is cordoned.
pub async fn has_cordon(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await?;
    let named = entries.into_iter().find(|entry| entry.name == CORDON);
    Ok(named.and_then(|entry| entry.value).is_some_and(|dirs| !dirs.trim().is_empty()))
}

/// Removes the registration and the configs of a broker that is drained and stopped.
pub async fn remove(
    admin: &Admin,
    coordinator: &Client,
    broker: BrokerId,
) -> Result<(), OperationError> {
    let was_registered = match admin.unregister_broker(broker).await {
        Ok(()) => true,
        // An earlier run may have failed after this step, with the configs left.
        Err(error) if error.code() == Some(ErrorCode::BrokerIdNotRegistered) => false,
        Err(error) => return Err(error.into()),
    };
    let path = configs_path(broker);
    match delete_configs(coordinator, broker).await {
        Ok(()) => Ok(()),
        Err(error)
            if matches!(error.refusal_in_multi(), Some(CoordinationError::NoNode { .. })) =>
        {
            if was_registered {
                Ok(())
            } else {
                Err(OperationError::UnknownBroker(broker))
            }
        }
        Err(error) => Err(OperationError::ConfigsNotDeleted { path, error }),
    }
}

/// Deletes their marker too. With it, the configs would count as lost, which suspends retention.
async fn delete_configs(
    coordinator: &Client,
    broker: BrokerId,
) -> Result<(), CoordinationClientError> {
    let marker = ConfigOverrides::marker_path(ConfigKind::Brokers, &broker.to_string());
    let marker = coordinator.exists(&marker).await?.map(|_| marker);
    let paths = [configs_path(broker)].into_iter().chain(marker);
    let ops = paths.map(|path| Op::Delete { path, version: None }).collect();
    coordinator.multi(ops).await.map(drop)
}

pub async fn is_up(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let cluster = admin.describe_cluster(false).await?;
    Ok(cluster.brokers.iter().any(|each| each.broker_id == broker.0))
}

/// Whether the broker has run in this cluster, and was not removed.
pub async fn is_registered(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let cluster = admin.describe_cluster(true).await?;
    Ok(cluster.brokers.iter().any(|each| each.broker_id == broker.0))
}

pub async fn has_replicas(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let partitions = reassignment::all_of(admin, &[]).await?;
    Ok(partitions.iter().any(|placed| placed.replicas.contains(&broker.0)))
}

/// Asks the coordinator, because only a running broker can describe its configs.
pub async fn has_configs(
    coordinator: &Client,
    broker: BrokerId,
) -> Result<bool, CoordinationClientError> {
    Ok(coordinator.exists(&configs_path(broker)).await?.is_some())
}

fn configs_path(broker: BrokerId) -> String {
    ConfigOverrides::path(ConfigKind::Brokers, &broker.to_string())
}

/// Whether a plan may put new replicas on the broker. One that has started without a directory
/// would never create them.
pub(super) async fn takes_replicas(
    admin: &Admin,
    broker: BrokerId,
) -> Result<bool, OperationError> {
    Ok(!is_cordoned(admin, broker).await?
        && log_dirs(admin, broker).await?.iter().all(|dir| dir.error_code == 0))
}

async fn log_dirs(
    admin: &Admin,
    broker: BrokerId,
) -> Result<Vec<DescribeLogDirsResult>, OperationError> {
    let no_topics: &[&str] = &[];
    let dirs = admin.describe_log_dirs(broker, Some(no_topics)).await;
    dirs.map_err(|error| OperationError::CordonUnknown { broker, error })
}

/// Whether the broker has the cordon that a drain sets.
pub async fn has_own_cordon(admin: &Admin, broker: BrokerId) -> Result<bool, ClientError> {
    let entries = configs::describe(admin, ConfigResource::broker(broker)).await?;
    let mut own = entries.iter().filter(|entry| entry.source == ConfigSource::DynamicBroker);
    Ok(own.any(|entry| entry.name == CORDON && entry.value.as_deref() == Some("*")))
}

/// Whether all log directories of the broker are cordoned.
pub async fn is_cordoned(admin: &Admin, broker: BrokerId) -> Result<bool, OperationError> {
    let unknown = |error: ClientError| OperationError::CordonUnknown { broker, error };
    let entries =
        configs::describe(admin, ConfigResource::broker(broker)).await.map_err(unknown)?;
    let entry = entries.iter().find(|entry| entry.name == CORDON);
    let named = entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default().trim();
    if named.is_empty() {
        return Ok(false);
    }
    if named.split(',').any(|dir| dir.trim() == "*") {
        return Ok(true);
    }
    // Only the broker can tell: its configs may have relative paths, or `log.dir`.
    let dirs = log_dirs(admin, broker).await?;
    Ok(!dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned))
}
