//! Reads and changes the configs of a single resource.

use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use ottla_client::admin::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource};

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
