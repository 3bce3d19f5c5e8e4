//! DescribeConfigs (key 32), versions 1 to 4.
//!
//! Behaviour:
//! - Answers a repeated resource once, so that a small request cannot demand a huge response.
//! - Returns all configs, or the requested ones, of a topic, a group, a client metrics subscription
//!   or this broker: value, source, synonyms and, on request, documentation.
//! - The broker resource with an empty name has the dynamic defaults of all brokers. The configs of
//!   another broker have to be requested from that broker.
//! - For loggers, returns the effective levels. They belong to the process of this broker.
//!
//! Version notes: 1 sources and synonyms (KIP-226); 3 types and documentation (KIP-569); 4
//! flexible.
//!
//! Missing: configs of groups other than consumer groups.

use std::collections::BTreeSet;

use ottla_metadata::config::describe::{
    ConfigEntry, describe_all_brokers, describe_broker, describe_group, describe_topic,
    with_ignored,
};
use ottla_metadata::config::retention::is_hold_or_floor;
use ottla_metadata::config::{client_metrics, loggers};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::NO_EFFECT_MARK;
use ottla_protocol::messages::describe_configs::request::DescribeConfigsResource;
use ottla_protocol::messages::describe_configs::response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use ottla_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::Operation;
use super::shared::config_resources::{
    BROKER, BROKER_LOGGER, ConfigResource, authorize, log_levels, resource,
};
use super::shared::context::Context;
use super::shared::dedup::keep_first;

pub(crate) fn handle(
    context: &Context,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    keep_first(&mut request.resources, identity);
    let results = request.resources.iter().map(|asked| {
        let result = DescribeConfigsResult {
            resource_type: asked.resource_type,
            resource_name: asked.resource_name.clone(),
            ..DescribeConfigsResult::default()
        };
        match entries(context, asked) {
            Ok(entries) => {
                let keys = asked.configuration_keys.iter().flatten();
                let keys: BTreeSet<&str> = keys.map(KafkaString::as_str).collect();
                let is_wanted = |entry: &ConfigEntry| keys.contains(entry.name.as_str());
                let wanted = entries.into_iter().filter(|e| keys.is_empty() || is_wanted(e));
                DescribeConfigsResult {
                    error_message: Some("".into()),
                    configs: wanted.map(|entry| shown(&request, entry)).collect(),
                    ..result
                }
            }
            Err((error, message)) => DescribeConfigsResult {
                error_code: error.code(),
                error_message: Some(message.into()),
                ..result
            },
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..DescribeConfigsResponse::default() }
}

fn entries(
    context: &Context,
    asked: &DescribeConfigsResource,
) -> Result<Vec<ConfigEntry>, (ErrorCode, String)> {
    authorize(context, Operation::DescribeConfigs, asked.resource_type, &asked.resource_name)?;
    let image = &context.image;
    let effective = context.parts.dynamic.at(image);
    let layers = effective.layers();
    match resource(context, asked.resource_type, &asked.resource_name)? {
        ConfigResource::Topic(name) => {
            if image.topic(name).is_none() {
                return Err((ErrorCode::UnknownTopicOrPartition, String::new()));
            }
            let own = image.topic_overrides(name);
            let mut entries = describe_topic(&own, &layers);
            // Internal topics do not inherit these.
            if context.parts.admin.guards_of(name).is_some() {
                entries.retain(|entry| {
                    !is_hold_or_floor(&entry.name) || own.contains_key(&entry.name)
                });
            }
            Ok(entries)
        }
        ConfigResource::Group(group) => Ok(describe_group(&image.group_overrides(group), &layers)),
        ConfigResource::ClientMetrics(name) => {
            Ok(client_metrics::describe(&image.client_metrics_overrides(name)))
        }
        ConfigResource::Loggers => Ok(loggers::describe(&log_levels()?)),
        ConfigResource::AllBrokers => Ok(describe_all_brokers(&effective.stored_layers())),
        ConfigResource::ThisBroker => {
            Ok(with_ignored(describe_broker(&layers), &effective.stored_layers()))
        }
    }
}

/// Identifies duplicate resources. The same broker ID can be written in several ways.
fn identity(asked: &DescribeConfigsResource) -> (i8, Option<i32>, KafkaString) {
    let is_broker = matches!(asked.resource_type, BROKER | BROKER_LOGGER);
    match asked.resource_name.parse::<i32>() {
        Ok(id) if is_broker => (asked.resource_type, Some(id), KafkaString::new()),
        _ => (asked.resource_type, None, asked.resource_name.clone()),
    }
}

fn shown(request: &DescribeConfigsRequest, entry: ConfigEntry) -> DescribeConfigsResourceResult {
    let config_type = entry.type_code();
    let documentation = || match (entry.doc.unwrap_or_default(), entry.no_effect) {
        (doc, Some(reason)) => format!("{doc}{NO_EFFECT_MARK}{reason}.").into(),
        (doc, None) => doc.into(),
    };
    let synonyms = entry.synonyms.into_iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Into::into),
        source: synonym.source.code(),
        ..DescribeConfigsSynonym::default()
    });
    DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.sensitive,
        synonyms: if request.include_synonyms { synonyms.collect() } else { Vec::new() },
        config_type,
        documentation: request.include_documentation.then(documentation),
        ..DescribeConfigsResourceResult::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::shared::config_resources::GROUP;

    #[test]
    fn a_broker_is_told_of_once_however_its_number_is_written() {
        let asked = |(resource_type, name): (i8, &str)| DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            ..DescribeConfigsResource::default()
        };
        let named =
            [(BROKER, "1"), (BROKER, "01"), (BROKER_LOGGER, "+1"), (BROKER, ""), (GROUP, "1")];
        let groups = [(GROUP, "01"), (GROUP, "1")];
        let mut resources: Vec<_> = named.into_iter().chain(groups).map(asked).collect();
        keep_first(&mut resources, identity);
        let kept =
            [(BROKER, "1"), (BROKER_LOGGER, "+1"), (BROKER, ""), (GROUP, "1"), (GROUP, "01")];
        assert_eq!(resources, kept.map(asked));
    }
}
