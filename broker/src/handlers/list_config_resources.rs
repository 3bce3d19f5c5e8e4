//! ListConfigResources (key 74), versions 0 to 1 (KIP-1142).
//!
//! Behaviour:
//! - Lists the resources with configs, of the requested types or of all types: topics, brokers and
//!   their loggers, groups with configs of their own, and client metrics subscriptions.
//! - An unknown resource type fails the whole request with UNSUPPORTED_VERSION.
//!
//! Version notes: 0 was ListClientMetricsResources (KIP-1000) and lists only subscriptions; 1 adds
//! the filter by resource type.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::ConfigKind;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_config_resources::response::ConfigResource;
use ottla_protocol::messages::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::wire::KafkaString;

use super::shared::authorization::{Operation, Resource};
use super::shared::config_resources::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use super::shared::context::Context;

pub(crate) fn handle(
    context: &Context,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    if !context.is_authorized(Operation::DescribeConfigs, Resource::Cluster) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..ListConfigResourcesResponse::default()
        };
    }
    let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    let asked: BTreeSet<i8> = match request.resource_types.as_slice() {
        _ if context.version() == 0 => BTreeSet::from([CLIENT_METRICS]),
        [] => BTreeSet::from(known),
        asked => asked.iter().copied().collect(),
    };
    if asked.iter().any(|asked| !known.contains(asked)) {
        return ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..ListConfigResourcesResponse::default()
        };
    }
    let mut config_resources = Vec::new();
    let mut list = |resource_type: i8, name: KafkaString| {
        config_resources.push(ConfigResource {
            resource_name: name,
            resource_type,
            ..ConfigResource::default()
        });
    };
    for of_broker in [BROKER, BROKER_LOGGER].into_iter().filter(|of| asked.contains(of)) {
        context.image.brokers.keys().for_each(|id| list(of_broker, id.to_string().into()));
    }
    if asked.contains(&TOPIC) {
        context.image.topics.keys().for_each(|name| list(TOPIC, name.clone().into()));
    }
    for (kind, resource_type) in
        [(ConfigKind::Groups, GROUP), (ConfigKind::ClientMetrics, CLIENT_METRICS)]
    {
        let configs = context.image.other_configs.iter().filter(|_| asked.contains(&resource_type));
        let set = configs.filter(|((of, _), set)| *of == kind && !set.value.is_empty());
        set.for_each(|((_, name), _)| list(resource_type, name.as_str().into()));
    }
    ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
}
