//! The resources of the config APIs, identified by a type and a name: topics, groups, client
//! metrics subscriptions, this broker, its loggers, and the defaults of all brokers.

use ottla_common::logging::LogLevels;
use ottla_common::topic_name::check_topic_name;
use ottla_common::types::BrokerId;
use ottla_metadata::config::loggers;
use ottla_protocol::ErrorCode;
use ottla_protocol::wire::KafkaString;
use serde_json::{Value, json};

use super::authorization::{Operation, Resource};
use super::context::Context;
use crate::admin::AdminError;
use crate::admin::configs::{ConfigChange, refusal};

/// The resource types of Kafka's protocol.
pub(crate) const TOPIC: i8 = 2;
/// A broker, or all brokers if the name is empty.
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
/// Subscriptions to client metrics.
pub(crate) const CLIENT_METRICS: i8 = 16;
/// Consumer, share and streams groups.
pub(crate) const GROUP: i8 = 32;

/// The error message for duplicate resources in a request.
const NAMED_TWICE: &str = "Each resource must appear at most once.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigResource<'a> {
    /// May not exist.
    Topic(&'a str),
    /// May not exist.
    Group(&'a str),
    /// A subscription to client metrics; may not exist.
    ClientMetrics(&'a str),
    ThisBroker,
    /// The cluster-wide defaults of broker configs.
    AllBrokers,
    /// The log levels of this broker.
    Loggers,
}

/// An error code and message.
pub(crate) type ApiError = (ErrorCode, String);

/// The resource whose ACLs govern the configs of this one.
fn acl_resource(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

/// Must come before all validation, whose errors could reveal configs.
pub(crate) fn authorize(
    context: &Context,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ApiError> {
    let resource = acl_resource(resource_type, name);
    let (code, message) = resource.denial();
    if context.is_authorized(operation, resource) { Ok(()) } else { Err((code, message.into())) }
}

/// Parses a resource type and name.
pub(crate) fn resource<'a>(
    context: &Context,
    resource_type: i8,
    name: &'a str,
) -> Result<ConfigResource<'a>, ApiError> {
    let invalid = |text: String| Err((ErrorCode::InvalidRequest, text));
    match resource_type {
        TOPIC => match check_topic_name(name) {
            Ok(()) => Ok(ConfigResource::Topic(name)),
            Err(text) => Err((ErrorCode::InvalidTopicException, text)),
        },
        BROKER if name.is_empty() => Ok(ConfigResource::AllBrokers),
        BROKER => match name.parse::<i32>() {
            Ok(id) if BrokerId(id) == context.parts.broker_id => Ok(ConfigResource::ThisBroker),
            Ok(id) => invalid(format!(
                "Unexpected broker id, expected {} or empty string, but received {id}",
                context.parts.broker_id
            )),
            Err(_) => invalid(format!("Broker id must be an integer, but it is: {name}")),
        },
        GROUP if name.is_empty() => invalid("Default group resources are not allowed.".to_owned()),
        GROUP => Ok(ConfigResource::Group(name)),
        CLIENT_METRICS if name.is_empty() => {
            invalid("Client metrics subscription name must not be empty".to_owned())
        }
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name)),
        BROKER_LOGGER if name.is_empty() => invalid("Broker id must not be empty".to_owned()),
        BROKER_LOGGER => match name.parse::<i32>() {
            Ok(id) if BrokerId(id) == context.parts.broker_id => Ok(ConfigResource::Loggers),
            Ok(id) => invalid(format!(
                "Unexpected broker id, expected {} but received {id}",
                context.parts.broker_id
            )),
            Err(_) => invalid(format!("Broker id must be an integer, but it is: {name}")),
        },
        other => invalid(format!("Unknown resource type {other}")),
    }
}

/// The log levels of this process. Fails if the broker is embedded in a program that has set up its
/// own logging.
pub(crate) fn log_levels() -> Result<LogLevels, ApiError> {
    LogLevels::of_this_process().ok_or_else(|| {
        let text = "The logs of this process are not this broker's to set.";
        (ErrorCode::InvalidRequest, text.to_owned())
    })
}

/// Checks and makes the change that a request has for one resource. Returns the error code and
/// message for the response.
pub(crate) async fn alter(
    context: &Context,
    kind: i8,
    name: &str,
    asked: Result<ConfigChange, ApiError>,
    is_duplicate: bool,
    validate_only: bool,
) -> (i16, Option<KafkaString>) {
    let changed = match (authorize(context, Operation::AlterConfigs, kind, name), asked) {
        (Ok(()), _) if is_duplicate => Err((ErrorCode::InvalidRequest, NAMED_TWICE.to_owned())),
        (Err(error), _) | (_, Err(error)) => Err(error),
        (Ok(()), Ok(asked)) => change(context, kind, name, asked, validate_only).await,
    };
    match changed {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((error, message)) => (error.code(), Some(message.into())),
    }
}

/// Changes the configs of a resource that has passed [`authorize`].
async fn change(
    context: &Context,
    resource_type: i8,
    name: &str,
    change: ConfigChange,
    validate_only: bool,
) -> Result<(), ApiError> {
    let admin = &context.parts.admin;
    if resource_type == CLIENT_METRICS && name.is_empty() {
        let text = "Subscription name can't be empty";
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    if resource_type == TOPIC && name.is_empty() {
        let text = "Default topic resources are not allowed.";
        return Err((ErrorCode::InvalidRequest, text.to_owned()));
    }
    let changed = match resource(context, resource_type, name)? {
        ConfigResource::Topic(topic) => match admin.has_topic(topic).await {
            Ok(true) if validate_only => admin.alter_topic_config(topic, &change, true).await,
            Ok(true) => context.parts.mirrors.configure_topic(topic, &change).await,
            Ok(false) => {
                let text = format!("The topic '{topic}' does not exist.");
                return Err((ErrorCode::UnknownTopicOrPartition, text));
            }
            Err(error) => Err(error),
        },
        ConfigResource::Group(group) => {
            admin.alter_group_config(group, &change, validate_only).await
        }
        ConfigResource::ClientMetrics(name) => {
            admin.alter_client_metrics_config(name, &change, validate_only).await
        }
        ConfigResource::Loggers => match &change {
            ConfigChange::Alter(changes) => {
                loggers::alter(&log_levels()?, changes, validate_only).map_err(refusal)
            }
            ConfigChange::Replace(_) => {
                let text = format!("Unknown resource type {resource_type}");
                return Err((ErrorCode::InvalidRequest, text));
            }
        },
        broker => {
            let one = (broker == ConfigResource::ThisBroker).then_some(context.parts.broker_id);
            admin.alter_broker_config(one, &change, validate_only).await
        }
    };
    changed.map_err(|AdminError { code, message }| (code, message))?;
    if !validate_only {
        let details = || audit_details(resource_type, name, &change);
        context.audit(Operation::AlterConfigs, acl_resource(resource_type, name), details);
    }
    Ok(())
}

/// Names only the keys, because values may be secrets.
fn audit_details(resource_type: i8, name: &str, change: &ConfigChange) -> Value {
    let kind = match resource_type {
        TOPIC => "topic",
        GROUP => "group",
        BROKER_LOGGER => "broker-logger",
        CLIENT_METRICS => "client-metrics",
        _ => "broker",
    };
    let keys: Vec<&String> = match change {
        ConfigChange::Alter(changes) => changes.iter().map(|change| &change.name).collect(),
        ConfigChange::Replace(entries) => entries.iter().map(|(key, _)| key).collect(),
    };
    json!({"configs_of": kind, "name": name, "keys": keys})
}
