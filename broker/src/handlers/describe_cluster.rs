//! DescribeCluster (key 60), versions 0 to 2.
//!
//! Behaviour:
//! - Returns the cluster ID, the controller, and the live brokers with their endpoints for the
//!   client's listener.
//! - A broker that cannot reach the coordinators adds the age of its metadata (`metadata_age`).
//!
//! Version notes: 1 endpoint type (KIP-919): brokers know only brokers; 2 fenced brokers: there are
//! none, since a broker is either registered or absent.
//!
//! Missing: nothing.

use ottla_protocol::messages::describe_cluster::response::DescribeClusterBroker;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::{ErrorCode, metadata_age, open_listeners};

use super::shared::context::Context;

/// The endpoint types of KIP-919.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) fn handle(
    context: &Context,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let refused = |error: ErrorCode, message: String| DescribeClusterResponse {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..DescribeClusterResponse::default()
    };
    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            let text = "The request was sent to an endpoint of type BROKER, but we wanted an \
                        endpoint of type CONTROLLER";
            return refused(ErrorCode::MismatchedEndpointType, text.to_owned());
        }
        other => {
            let text = format!("Unsupported endpoint type {other}");
            return refused(ErrorCode::UnsupportedEndpointType, text);
        }
    }
    let image = &context.image;
    let brokers = image.brokers.values().filter_map(|broker| {
        let endpoint = context.endpoint(broker)?;
        Some(DescribeClusterBroker {
            broker_id: broker.id.0,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Into::into),
            unknown_tagged_fields: open_listeners::fields(&broker.open_listeners).collect(),
            ..DescribeClusterBroker::default()
        })
    });
    let wants_operations = request.include_cluster_authorized_operations;
    let mut response = DescribeClusterResponse {
        cluster_id: image.cluster_id.as_deref().unwrap_or_default().into(),
        controller_id: context.controller_id(),
        brokers: brokers.collect(),
        cluster_authorized_operations: if wants_operations {
            context.cluster_operations()
        } else {
            i32::MIN
        },
        ..DescribeClusterResponse::default()
    };
    metadata_age::set(&mut response, context.parts.admin.silence());
    response
}
