//! GetTelemetrySubscriptions (key 71), version 0 (KIP-714).
//!
//! Behaviour:
//! - Gives a client its instance ID, if it has none, and returns which metrics to push, how often
//!   and in which codecs, from all subscriptions that match the client. A client without a match
//!   pushes nothing, and asks again after five minutes.
//! - Asking again before the interval is over is THROTTLING_QUOTA_EXCEEDED, unless the client's
//!   last push was refused because of its subscription or codec.
//! - Requests cumulative sums instead of deltas, since Prometheus needs totals.
//!
//! Missing: nothing.

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};

use super::shared::context::Context;
use crate::network::ConnectionInfo;
use crate::telemetry::ACCEPTED_COMPRESSION_TYPES;
use crate::telemetry::clients::ClientMetadata;
use crate::telemetry::otlp::shortened;

/// The software name and version of clients that do not send them.
const UNKNOWN: &str = "unknown";

pub(crate) fn handle(
    context: &Context,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let telemetry = &context.parts.telemetry;
    let asked = request.client_instance_id;
    match telemetry.subscribe(asked, metadata_of(context), &context.image) {
        Ok((client_instance_id, subscription)) => GetTelemetrySubscriptionsResponse {
            client_instance_id,
            subscription_id: subscription.subscription_id,
            accepted_compression_types: ACCEPTED_COMPRESSION_TYPES.to_vec(),
            push_interval_ms: subscription.wanted.interval_ms,
            telemetry_max_bytes: i32::try_from(telemetry.size_max()).unwrap_or(i32::MAX),
            delta_temporality: false,
            requested_metrics: subscription.wanted.metrics.into_iter().map(Into::into).collect(),
            ..GetTelemetrySubscriptionsResponse::default()
        },
        Err(error) => refused(error),
    }
}

fn refused(error: ErrorCode) -> GetTelemetrySubscriptionsResponse {
    GetTelemetrySubscriptionsResponse {
        error_code: error.code(),
        ..GetTelemetrySubscriptionsResponse::default()
    }
}

/// The client's attributes, against which subscriptions are matched.
pub(crate) fn metadata_of(context: &Context) -> ClientMetadata {
    let connection: &ConnectionInfo = &context.connection;
    let software = connection.client_software.get();
    let named = |text: Option<&str>| shortened(text.unwrap_or(UNKNOWN)).to_owned();
    ClientMetadata {
        client_id: shortened(context.header.client_id.as_deref().unwrap_or_default()).to_owned(),
        software_name: named(software.map(|software| software.name.as_str())),
        software_version: named(software.map(|software| software.version.as_str())),
        address: connection.peer,
    }
}
