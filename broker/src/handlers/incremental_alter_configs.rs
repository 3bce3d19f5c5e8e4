//! IncrementalAlterConfigs (key 44), versions 0 to 1 (KIP-339).
//!
//! Behaviour:
//! - Sets and removes single configs of a topic, a group, a client metrics subscription, this
//!   broker or all brokers, and adds and removes elements of lists. Applies all changes of a
//!   resource or none.
//! - Sets the levels of this broker's loggers (KIP-412), until its process ends.
//! - A resource that is listed twice is INVALID_REQUEST, and stays unchanged.
//!
//! Version notes: 1 flexible.

use ottla_metadata::config::dynamic::{AlterOp, Alteration};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::incremental_alter_configs::request::{
    AlterConfigsResource, AlterableConfig,
};
use ottla_protocol::messages::incremental_alter_configs::response::AlterConfigsResourceResponse;
use ottla_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::shared::config_resources::{ApiError, alter};
use super::shared::context::Context;
use super::shared::dedup::duplicates;
use crate::admin::configs::ConfigChange;

pub(crate) async fn handle(
    context: Context,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let key = |asked: &AlterConfigsResource| (asked.resource_type, asked.resource_name.clone());
    let duplicates = duplicates(request.resources.iter().map(key));
    let mut responses = Vec::with_capacity(request.resources.len());
    for asked in request.resources {
        let is_duplicate = duplicates.contains(&key(&asked));
        let (kind, name) = (asked.resource_type, asked.resource_name.as_str());
        let changes: Result<_, _> = asked.configs.iter().map(alteration).collect();
        let change = changes.map(ConfigChange::Alter);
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
    IncrementalAlterConfigsResponse { responses, ..IncrementalAlterConfigsResponse::default() }
}

fn alteration(config: &AlterableConfig) -> Result<Alteration, ApiError> {
    let op = AlterOp::from_code(config.config_operation).ok_or_else(|| {
        let text = format!("Unknown config operation {}", config.config_operation);
        (ErrorCode::InvalidRequest, text)
    })?;
    let value = config.value.as_ref().map(ToString::to_string);
    Ok(Alteration { name: config.name.to_string(), op, value })
}
