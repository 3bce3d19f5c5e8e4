//! AlterConfigs (key 33), versions 0 to 2.
//!
//! Behaviour:
//! - Replaces all configs of a topic, a group, a client metrics subscription, this broker or all
//!   brokers with those in the request.
//! - A resource that is listed twice is INVALID_REQUEST, and stays unchanged.
//!
//! Version notes: 2 flexible. Deprecated in favour of IncrementalAlterConfigs, and still used.
//!
//! Missing: nothing; log levels are INVALID_REQUEST, as in Kafka.

use ottla_protocol::messages::alter_configs::request::AlterConfigsResource;
use ottla_protocol::messages::alter_configs::response::AlterConfigsResourceResponse;
use ottla_protocol::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};

use super::shared::config_resources::alter;
use super::shared::context::Context;
use super::shared::dedup::duplicates;
use crate::admin::configs::ConfigChange;

pub(crate) async fn handle(context: Context, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let key = |asked: &AlterConfigsResource| (asked.resource_type, asked.resource_name.clone());
    let duplicates = duplicates(request.resources.iter().map(key));
    let mut responses = Vec::with_capacity(request.resources.len());
    for asked in request.resources {
        let is_duplicate = duplicates.contains(&key(&asked));
        let entries = asked.configs.iter().map(|config| {
            let value = config.value.as_ref().map(ToString::to_string);
            (config.name.to_string(), value)
        });
        let change = Ok(ConfigChange::Replace(entries.collect()));
        let (kind, name) = (asked.resource_type, asked.resource_name.as_str());
        let (error_code, error_message) =
            alter(&context, kind, name, change, is_duplicate, request.validate_only).await;
        responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            ..AlterConfigsResourceResponse::default()
        });
    }
    AlterConfigsResponse { responses, ..AlterConfigsResponse::default() }
}
