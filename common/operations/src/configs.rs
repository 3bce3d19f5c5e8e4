//! Reads and changes the configs of a single resource.

use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use ottla_client::admin::{Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigSource};

/// The config of a share group that names its dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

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

/// Brokers accept any name for a dead-letter topic, as Kafka does, and check its prefix only when
/// they have a record for it. `None` also if this client may not describe a broker.
pub async fn dead_letter_warning(admin: &Admin, topic: &str) -> Option<String> {
    let broker = *admin.cluster().metadata().brokers.keys().next()?;
    let entries = describe(admin, ConfigResource::broker(broker)).await.ok()?;
    let prefix = entries.into_iter().find(|entry| entry.name == DEAD_LETTER_PREFIX)?.value?;
    (!topic.is_empty() && !topic.starts_with(&prefix)).then(|| {
        format!(
            "the dead-letter topic {topic} will receive no records, because its name does not \
             begin with {prefix:?}. Use {prefix}{topic}, or change the brokers' \
             {DEAD_LETTER_PREFIX}"
        )
    })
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
