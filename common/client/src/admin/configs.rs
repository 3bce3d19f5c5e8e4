//! Admin requests that read and change the configs of topics, brokers, groups and other resources.

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::ApiRequest;
use ottla_protocol::additions::NO_EFFECT_MARK;
use ottla_protocol::messages::describe_configs::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs::response::DescribeConfigsResourceResult;
use ottla_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::incremental_alter_configs::request as incremental;
use ottla_protocol::messages::list_config_resources::ListConfigResourcesRequest;

use super::{Admin, Results, check};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResourceType {
    Topic,
    /// By broker id; the empty name stands for all brokers.
    Broker,
    /// The log levels of a broker.
    BrokerLogger,
    /// A subscription to client metrics (KIP-714).
    ClientMetrics,
    Group,
    /// A type that this client does not know.
    Other(i8),
}

impl ConfigResourceType {
    pub fn wire(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
            Self::Other(number) => number,
        }
    }

    pub(crate) fn from_wire(number: i8) -> Self {
        match number {
            2 => Self::Topic,
            4 => Self::Broker,
            8 => Self::BrokerLogger,
            16 => Self::ClientMetrics,
            32 => Self::Group,
            number => Self::Other(number),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigResource {
    pub kind: ConfigResourceType,
    pub name: String,
}

impl ConfigResource {
    pub fn topic(name: impl Into<String>) -> Self {
        Self { kind: ConfigResourceType::Topic, name: name.into() }
    }

    pub fn broker(id: BrokerId) -> Self {
        Self { kind: ConfigResourceType::Broker, name: id.to_string() }
    }

    pub fn group(id: impl Into<String>) -> Self {
        Self { kind: ConfigResourceType::Group, name: id.into() }
    }

    /// The defaults of all brokers.
    pub fn all_brokers() -> Self {
        Self { kind: ConfigResourceType::Broker, name: String::new() }
    }

    /// The source of the values that are set on this resource itself.
    pub fn own_source(&self) -> ConfigSource {
        match self.kind {
            ConfigResourceType::Topic => ConfigSource::DynamicTopic,
            ConfigResourceType::Broker if self.name.is_empty() => {
                ConfigSource::DynamicDefaultBroker
            }
            ConfigResourceType::Broker => ConfigSource::DynamicBroker,
            ConfigResourceType::BrokerLogger => ConfigSource::BrokerLogger,
            ConfigResourceType::ClientMetrics => ConfigSource::ClientMetrics,
            ConfigResourceType::Group => ConfigSource::Group,
            ConfigResourceType::Other(_) => ConfigSource::Other(0),
        }
    }

    fn from_wire(kind: i8, name: &str) -> Self {
        Self { kind: ConfigResourceType::from_wire(kind), name: name.to_owned() }
    }
    /// The broker that must receive the request, since each broker only knows its own config.
    /// `None` if any broker can answer, as for the defaults of all brokers.
    fn only_at(&self) -> Option<BrokerId> {
        let of_broker =
            matches!(self.kind, ConfigResourceType::Broker | ConfigResourceType::BrokerLogger);
        if of_broker { self.name.parse().ok().map(BrokerId) } else { None }
    }
}

impl std::fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.kind {
            ConfigResourceType::Topic => write!(f, "topic {:?}", self.name),
            ConfigResourceType::Broker if self.name.is_empty() => f.write_str("all brokers"),
            ConfigResourceType::Broker => write!(f, "broker {}", self.name),
            ConfigResourceType::BrokerLogger => write!(f, "loggers of broker {}", self.name),
            ConfigResourceType::ClientMetrics => write!(f, "client metrics {:?}", self.name),
            ConfigResourceType::Group => write!(f, "group {:?}", self.name),
            ConfigResourceType::Other(number) => {
                write!(f, "resource {:?} of type {number}", self.name)
            }
        }
    }
}

/// The origin of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    DynamicTopic,
    DynamicBroker,
    /// The default for all brokers.
    DynamicDefaultBroker,
    /// The broker's configuration file.
    StaticBroker,
    Default,
    BrokerLogger,
    ClientMetrics,
    Group,
    /// An origin that this client does not know.
    Other(i8),
}

impl ConfigSource {
    pub(crate) fn from_wire(number: i8) -> Self {
        match number {
            1 => Self::DynamicTopic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicDefaultBroker,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::BrokerLogger,
            7 => Self::ClientMetrics,
            8 => Self::Group,
            number => Self::Other(number),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` if it is sensitive or not set.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether it cannot change at run time.
    pub read_only: bool,
    pub is_sensitive: bool,
    /// The values from all origins (origin, key, value), in order of precedence.
    pub synonyms: Vec<(ConfigSource, String, Option<String>)>,
    /// The description of the key. Only [`ConfigDetails::Documentation`] asks for it.
    pub documentation: Option<String>,
}

impl ConfigEntry {
    /// The stored values that a broker does not use, because they contradict its other configs.
    /// Ottla lists them as synonyms from a source that would otherwise have taken precedence.
    pub fn ignored(&self) -> impl Iterator<Item = (ConfigSource, Option<&str>)> {
        let is_ignored = |source: ConfigSource| match self.source {
            ConfigSource::DynamicDefaultBroker => source == ConfigSource::DynamicBroker,
            ConfigSource::StaticBroker | ConfigSource::Default => {
                matches!(source, ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker)
            }
            _ => false,
        };
        let own = self.synonyms.iter().filter(|(_, name, _)| *name == self.name);
        own.map(|(source, _, value)| (*source, value.as_deref()))
            .filter(move |(source, _)| is_ignored(*source))
    }

    /// Whether the key is set on `resource` itself, even if the broker ignores that value.
    pub fn is_set_on(&self, resource: &ConfigResource) -> bool {
        let own = resource.own_source();
        self.source == own || self.ignored().any(|(source, _)| source == own)
    }

    /// Why the brokers ignore the key, if its documentation says so.
    pub fn no_effect(&self) -> Option<&str> {
        let (_, reason) = self.documentation.as_deref()?.split_once(NO_EFFECT_MARK)?;
        Some(reason.trim_end_matches('.'))
    }

    fn new(entry: DescribeConfigsResourceResult) -> Self {
        let synonyms = entry.synonyms.into_iter().map(|synonym| {
            let value = synonym.value.map(|value| value.to_string());
            (ConfigSource::from_wire(synonym.source), synonym.name.to_string(), value)
        });
        Self {
            name: entry.name.to_string(),
            value: entry.value.map(|value| value.to_string()),
            source: ConfigSource::from_wire(entry.config_source),
            read_only: entry.read_only,
            is_sensitive: entry.is_sensitive,
            synonyms: synonyms.collect(),
            documentation: entry.documentation.map(|text| text.to_string()),
        }
    }
}

/// What IncrementalAlterConfigs does to a key (KIP-339).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    Set,
    /// Reset to the default.
    Delete,
    /// Append to a list.
    Append,
    /// Remove from a list.
    Subtract,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    pub name: String,
    pub operation: ConfigOperation,
    /// Not used by `Delete`.
    pub value: Option<String>,
}

impl ConfigChange {
    pub fn set(name: impl Into<String>, value: impl Into<String>) -> Self {
        let operation = ConfigOperation::Set;
        Self { name: name.into(), operation, value: Some(value.into()) }
    }

    /// Resets a key to its default.
    pub fn delete(name: impl Into<String>) -> Self {
        Self { name: name.into(), operation: ConfigOperation::Delete, value: None }
    }
}

/// What a description of a config has besides its value and its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigDetails {
    None,
    Synonyms,
    /// With the synonyms.
    Documentation,
}

impl Admin {
    /// Returns the configs of resources: all keys, or only `keys`.
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[&str]>,
    ) -> Result<Results<ConfigResource, Vec<ConfigEntry>>, ClientError> {
        self.describe_configs_with(resources, keys, ConfigDetails::Synonyms).await
    }

    /// The same with a choice about the details, which multiply the size of a response.
    pub async fn describe_configs_with(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[&str]>,
        details: ConfigDetails,
    ) -> Result<Results<ConfigResource, Vec<ConfigEntry>>, ClientError> {
        let mut results = Vec::new();
        for (broker, resources) in by_broker(resources, |resource| resource) {
            let wire = |resource: &&ConfigResource| DescribeConfigsResource {
                resource_type: resource.kind.wire(),
                resource_name: resource.name.as_str().into(),
                configuration_keys: keys.map(|keys| keys.iter().map(|&key| key.into()).collect()),
                ..Default::default()
            };
            let request = DescribeConfigsRequest {
                resources: resources.iter().map(wire).collect(),
                include_synonyms: details != ConfigDetails::None,
                include_documentation: details == ConfigDetails::Documentation,
                ..Default::default()
            };
            let response = self.send_for(broker, &request).await?;
            for result in response.results {
                let name = &result.resource_name;
                let resource = ConfigResource::from_wire(result.resource_type, name);
                let subject = format!("config of {resource}");
                let error = check(&subject, result.error_code, result.error_message.as_ref());
                let entries = result.configs.into_iter().map(ConfigEntry::new).collect();
                results.push((resource, error.map(|()| entries)));
            }
        }
        Ok(results)
    }

    /// Changes single keys and keeps the others. With `validate_only` it only checks the change.
    pub async fn incremental_alter_configs(
        &self,
        changes: &[(ConfigResource, Vec<ConfigChange>)],
        validate_only: bool,
    ) -> Result<Results<ConfigResource, ()>, ClientError> {
        let mut results = Vec::new();
        for (broker, changes) in by_broker(changes, |(resource, _)| resource) {
            let resources =
                changes.into_iter().map(|(resource, changes)| incremental::AlterConfigsResource {
                    resource_type: resource.kind.wire(),
                    resource_name: resource.name.as_str().into(),
                    configs: changes.iter().map(incremental_wire).collect(),
                    ..Default::default()
                });
            let request = IncrementalAlterConfigsRequest {
                resources: resources.collect(),
                validate_only,
                ..Default::default()
            };
            let response = self.send_for(broker, &request).await?;
            for answer in response.responses {
                let name = &answer.resource_name;
                let resource = ConfigResource::from_wire(answer.resource_type, name);
                let subject = format!("changing the config of {resource}");
                let result = check(&subject, answer.error_code, answer.error_message.as_ref());
                results.push((resource, result));
            }
        }
        Ok(results)
    }

    /// Sends to `broker`, or to any broker.
    async fn send_for<R: ApiRequest + Sync>(
        &self,
        broker: Option<BrokerId>,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        match broker {
            Some(broker) => self.cluster.send_to(broker, request).await,
            None => self.cluster.send_to_any(request).await,
        }
    }

    /// Lists the resources that have a config: those of the given types, or of all types if `kinds`
    /// is empty.
    pub async fn list_config_resources(
        &self,
        kinds: &[ConfigResourceType],
    ) -> Result<Vec<ConfigResource>, ClientError> {
        let request = ListConfigResourcesRequest {
            resource_types: kinds.iter().map(|kind| kind.wire()).collect(),
            ..Default::default()
        };
        let response = self.cluster.send_to_any(&request).await?;
        check("ListConfigResources", response.error_code, None)?;
        let resources = response.config_resources.into_iter().map(|resource| ConfigResource {
            kind: ConfigResourceType::from_wire(resource.resource_type),
            name: resource.resource_name.to_string(),
        });
        Ok(resources.collect())
    }
}

/// Groups items by the broker that must receive the request, if any.
fn by_broker<T>(
    items: &[T],
    resource: impl Fn(&T) -> &ConfigResource,
) -> BTreeMap<Option<BrokerId>, Vec<&T>> {
    let mut groups: BTreeMap<_, Vec<&T>> = BTreeMap::new();
    for item in items {
        groups.entry(resource(item).only_at()).or_default().push(item);
    }
    groups
}

fn incremental_wire(change: &ConfigChange) -> incremental::AlterableConfig {
    let config_operation = match change.operation {
        ConfigOperation::Set => 0,
        ConfigOperation::Delete => 1,
        ConfigOperation::Append => 2,
        ConfigOperation::Subtract => 3,
    };
    incremental::AlterableConfig {
        name: change.name.as_str().into(),
        config_operation,
        value: change.value.as_deref().map(Into::into),
        ..Default::default()
    }
}
