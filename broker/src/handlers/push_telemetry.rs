//! PushTelemetry (key 72), version 0 (KIP-714).
//!
//! Behaviour:
//! - Takes the requested metrics of a client in OpenTelemetry's format, and keeps the latest gauges
//!   and sums for monitoring.
//! - INVALID_REQUEST for an unknown client instance ID, and after a client's last push;
//!   THROTTLING_QUOTA_EXCEEDED before the interval is over; UNKNOWN_SUBSCRIPTION_ID if the
//!   subscription has changed; UNSUPPORTED_COMPRESSION_TYPE; TELEMETRY_TOO_LARGE beyond
//!   `telemetry.max.bytes`, and beyond a separate limit after decompression, which Kafka does not
//!   check; INVALID_RECORD for invalid data.
//!
//! Missing: histograms are ignored.

use ottla_protocol::messages::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};

use super::get_telemetry_subscriptions::metadata_of;
use super::shared::context::Context;
use crate::telemetry::Push;

pub(crate) fn handle(context: &Context, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let push = Push {
        client_instance_id: request.client_instance_id,
        subscription_id: request.subscription_id,
        terminating: request.terminating,
        compression_type: request.compression_type,
        metrics: request.metrics,
    };
    let taken = context.parts.telemetry.push(&push, metadata_of(context), &context.image);
    PushTelemetryResponse {
        error_code: taken.err().map_or(0, |error| error.code()),
        ..PushTelemetryResponse::default()
    }
}
