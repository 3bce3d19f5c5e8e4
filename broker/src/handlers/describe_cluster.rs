//! DescribeCluster (key 60), versions 0 to 2.
//!
//! Behaviour:
//! - Returns the cluster ID, the controller, and the live brokers with their endpoints for the
//!   client's listener.
//! - A broker that cannot reach the coordinators, or has yet to repair their tree, adds the age of
//!   its metadata (`metadata_age`).
//!
//! Version notes: 1 endpoint type (KIP-919): brokers know only brokers; 2 fenced brokers
//! (KIP-1073): those that are down and not unregistered, with their last addresses. The list comes
//! from the coordinators; if they do not answer, the request fails.
//!
//! Missing: nothing.

use std::time::Duration;

use ottla_common::cluster_tree::BrokerDirectories;
use ottla_common::types::BrokerId;
use ottla_protocol::messages::describe_cluster::response::DescribeClusterBroker;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::{ErrorCode, metadata_age, open_listeners};

use super::Served;
use super::shared::context::Context;

/// The endpoint types of KIP-919.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// How long a request for fenced brokers waits for the coordinators.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers a client, which may ask for fenced brokers too.
pub(super) fn serve(context: &Context, request: &DescribeClusterRequest) -> Served {
    let context = context.clone().for_routing();
    let mut response = handle(&context, request);
    // The tools of release 0.1.0 always ask for fenced brokers, and would show them as up.
    let software = context.connection.client_software.get();
    let is_old_tool = software.is_some_and(|it| it.name == "ottla" && it.version == "0.1.0");
    if !request.include_fenced_brokers || is_old_tool || response.error_code != 0 {
        return Served::Now(context.reply(response));
    }
    Served::Later(Box::pin(async move {
        let stopped = context.parts.admin.stopped_brokers(&context.image);
        if let Ok(Ok(stopped)) = tokio::time::timeout(COORDINATOR_TIMEOUT, stopped).await {
            let listener = &context.connection.listener;
            let fenced =
                stopped.into_iter().filter_map(|(id, record)| fenced(id, &record, listener));
            response.brokers.extend(fenced);
            response.brokers.sort_by_key(|broker| broker.broker_id);
        } else {
            let text = "Only the coordinators know the fenced brokers, and they do not answer.";
            response.error_code = ErrorCode::RequestTimedOut.code();
            response.error_message = Some(text.into());
        }
        context.reply(response)
    }))
}

/// `None` if the broker did not have the client's listener. Release 0.1 recorded no addresses.
fn fenced(
    id: BrokerId,
    record: &BrokerDirectories,
    listener: &str,
) -> Option<DescribeClusterBroker> {
    let (host, port) = match record.addresses.get(listener) {
        Some((host, port)) => (host.as_str(), i32::from(*port)),
        None if record.addresses.is_empty() => ("", -1),
        None => return None,
    };
    Some(DescribeClusterBroker {
        broker_id: id.0,
        host: host.into(),
        port,
        rack: record.rack.as_deref().map(Into::into),
        is_fenced: true,
        ..DescribeClusterBroker::default()
    })
}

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
    let age = context.parts.admin.silence().or_else(|| context.parts.pending_repair.age());
    metadata_age::set(&mut response, age);
    response
}
