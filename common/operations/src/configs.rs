//! Reads and changes the configs of a single resource.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::acl::AclOperation;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode::{self, ClusterAuthorizationFailed};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;

use crate::history::within;
use ottla_client::admin::{
    Admin, ConfigChange, ConfigDetails, ConfigEntry, ConfigResource, ConfigSource,
};

/// The configs of one resource.
pub async fn describe(
    admin: &Admin,
    resource: ConfigResource,
) -> Result<Vec<ConfigEntry>, ClientError> {
    let name = resource.name.clone();
    let mut described = Vec::new();
    for (_, entries) in admin.describe_configs(&[resource], None).await? {
        described.extend(entries.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) => {
                ClientError::UnknownTopic { topic: name.clone() }
            }
            _ => error,
        })?);
    }
    Ok(described)
}

/// Changes configs of one resource, all or none.
pub async fn alter(
    admin: &Admin,
    resource: ConfigResource,
    changes: Vec<ConfigChange>,
) -> Result<(), ClientError> {
    let results = admin.incremental_alter_configs(&[(resource, changes)], false).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Fails if the user may not see the cluster's configs. Brokers would audit and report an attempt.
pub(crate) async fn require_right_to_describe(
    admin: &Admin,
    time_limit: Duration,
) -> Result<(), ClientError> {
    let request = DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        ..Default::default()
    };
    let cluster = within(time_limit, "DescribeCluster", admin.cluster().send_to_any(&request));
    // Brokers without ACLs report all operations.
    let allowed = cluster.await?.cluster_authorized_operations;
    if allowed & (1 << AclOperation::DescribeConfigs.code()) == 0 {
        let (subject, code) = ("the brokers' configs".to_owned(), ClusterAuthorizationFailed);
        return Err(ClientError::Refused { subject, code, message: None });
    }
    Ok(())
}

/// The configs of these brokers, with their documentation.
pub async fn of_brokers(
    admin: &Admin,
    brokers: &[BrokerId],
    time_limit: Duration,
) -> Result<Vec<(BrokerId, Result<Vec<ConfigEntry>, ClientError>)>, ClientError> {
    require_right_to_describe(admin, time_limit).await?;
    let asked = brokers.iter().map(|id| documented(admin, ConfigResource::broker(*id), time_limit));
    Ok(brokers.iter().copied().zip(join_all(asked).await).collect())
}

/// The configs of one resource, with their documentation.
pub async fn documented(
    admin: &Admin,
    resource: ConfigResource,
    time_limit: Duration,
) -> Result<Vec<ConfigEntry>, ClientError> {
    let resources = [resource];
    let describing = admin.describe_configs_with(&resources, None, ConfigDetails::Documentation);
    let mut results = within(time_limit, "DescribeConfigs", describing).await?;
    results.pop().map_or(Ok(Vec::new()), |(_, entries)| entries)
}

/// Kafka's name for the source of a config.
pub fn source_name(source: ConfigSource) -> &'static str {
    match source {
        ConfigSource::DynamicTopic => "DYNAMIC_TOPIC_CONFIG",
        ConfigSource::DynamicBroker => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::DynamicDefaultBroker => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::StaticBroker => "STATIC_BROKER_CONFIG",
        ConfigSource::Default => "DEFAULT_CONFIG",
        ConfigSource::BrokerLogger => "DYNAMIC_BROKER_LOGGER_CONFIG",
        ConfigSource::ClientMetrics => "DYNAMIC_CLIENT_METRICS_CONFIG",
        ConfigSource::Group => "DYNAMIC_GROUP_CONFIG",
        ConfigSource::Other(_) => "UNKNOWN",
    }
}

/// The value of a config, or a placeholder.
pub fn value_text(entry: &ConfigEntry) -> &str {
    entry.value.as_deref().unwrap_or(if entry.is_sensitive { "(secret)" } else { "(none)" })
}
