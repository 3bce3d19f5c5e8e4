//! DescribeCluster (key 60), versions 0 to 2.
//!
//! Behaviour:
//! - Returns the cluster ID, the controller, and the live brokers with their endpoints for the
//!   client's listener.
//! - A broker that cannot reach the coordinators adds the age of its metadata (`metadata_age`).
//! - A client that may describe the cluster can ask for this broker's traffic (`traffic`).
//! - Any client can ask for the part of this broker's history that it may see (`history`).
//! - Operators manage mirrors, and brokers ask each other about them (`mirrors`).
//! - Another broker can ask for a response that includes a certain change (`peers`).
//! - Another broker can read and append to the schema registry's log (`schemas::leader`).
//!
//! Version notes: 1 endpoint type (KIP-919): brokers know only brokers; 2 fenced brokers: there are
//! none, since a broker is either registered or absent.
//!
//! Missing: nothing.

mod history;
mod mirrors;

use std::time::Duration;

use ottla_common::mirror::requests::MirrorRequest;
use ottla_diagnostics::report::HistoryReport;
use ottla_protocol::messages::describe_cluster::response::DescribeClusterBroker;
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::open_listeners;
use ottla_protocol::{ErrorCode, metadata_age, traffic};

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::mirror::PeerRequest;
use crate::peers;
use crate::schemas::leader::LogRequest;

/// The endpoint types of KIP-919.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// How long another broker's request waits for the change that it names.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn handle(context: Context, request: DescribeClusterRequest) -> Served {
    let is_peer = context.connection.peer_broker.get().is_some();
    if let Some(asked) = MirrorRequest::of(&request) {
        return mirrors::handle(context, asked);
    }
    if let Some(asked) = PeerRequest::of(&request).filter(|_| is_peer) {
        return Served::Later(Box::pin(async move {
            context.reply(context.parts.mirrors.serve_peer(asked).await)
        }));
    }
    if let Some(asked) = LogRequest::of(&request).filter(|_| is_peer) {
        return Served::Later(Box::pin(async move {
            let unknown_tagged_fields = vec![context.parts.schemas.leader.serve_peer(asked).await];
            context.reply(DescribeClusterResponse { unknown_tagged_fields, ..Default::default() })
        }));
    }
    let query = ottla_diagnostics::wire::query(&request);
    if query.as_ref().is_some_and(|query| query.coordinators) {
        return Served::Later(Box::pin(async move {
            let coordinators = history::coordinators(&context).await;
            let report = query
                .map(|query| HistoryReport { coordinators, ..history::report(&context, &query) });
            context.reply(describe(&context, &request, report))
        }));
    }
    let Some(zxid) = peers::zxid(&request).filter(|_| is_peer) else {
        let report = query.map(|query| history::report(&context, &query));
        return Served::Now(context.reply(describe(&context, &request, report)));
    };
    Served::Later(Box::pin(async move {
        context.parts.image.reached(zxid, CHANGE_TIMEOUT).await;
        let context = Context { image: context.parts.image.load(), ..context };
        context.reply(describe(&context, &request, None))
    }))
}

fn describe(
    context: &Context,
    request: &DescribeClusterRequest,
    history: Option<HistoryReport>,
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
    if traffic::is_requested(request)
        && context.is_authorized(Operation::Describe, Resource::Cluster)
    {
        let mut report = context.parts.metrics.traffic();
        report.topics.retain(|name, _| {
            context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name))
        });
        traffic::add(&mut response, &report);
    }
    if let Some(history) = history {
        ottla_diagnostics::wire::add(&mut response, &history);
    }
    response
}
