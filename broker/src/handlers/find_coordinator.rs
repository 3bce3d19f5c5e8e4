//! FindCoordinator (key 10), versions 0 to 6.
//!
//! Behaviour:
//! - A group's coordinator is the leader of its partition of `__consumer_offsets`, that of a
//!   transactional ID the leader of its partition of `__transaction_state`. The first request
//!   creates the topic, and the reply waits briefly for it.
//! - A share partition's coordinator is the leader of its partition of `__share_group_state`. The
//!   key is `group:topicId:partition`, and asking for it needs CLUSTER_ACTION.
//! - While that partition has no leader: COORDINATOR_NOT_AVAILABLE, upon which clients retry.
//!
//! Version notes: 1 key types and messages; 3 flexible; 4 several keys (KIP-699); 6 share groups
//! (KIP-932).

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::find_coordinator::response::Coordinator;
use ottla_protocol::messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::wire::KafkaString;
use ottla_share::state::ShareKey;

use super::Served;
use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::controller::internal_topics::InternalTopic;
use crate::internal_topics::partition_for;

/// The first version that can request several keys.
const BATCHES_FROM: i16 = 4;

/// The first version with the keys of share partitions.
const SHARE_KEYS_FROM: i16 = 6;

/// The topic whose leaders are the coordinators for a key type of the protocol.
fn topic_of(context: &Context, key_type: i8) -> Option<InternalTopic> {
    match key_type {
        0 => Some(InternalTopic::Offsets),
        1 => Some(InternalTopic::Transactions),
        2 if context.version() >= SHARE_KEYS_FROM => Some(InternalTopic::ShareState),
        _ => None,
    }
}

pub(crate) fn handle(context: Context, request: FindCoordinatorRequest) -> Served {
    let context = context.for_routing();
    match topic_of(&context, request.key_type) {
        Some(topic)
            if context.image.topic(topic.name()).is_none()
                && may_ask(&context, topic, &request) =>
        {
            Served::Later(Box::pin(async move {
                // The client asks again, whether or not the creation has succeeded by then.
                let context = context.with_internal_topic(topic).await.for_routing();
                context.reply(respond(&context, &request))
            }))
        }
        _ => Served::Now(context.reply(respond(&context, &request))),
    }
}

/// The right that a client needs to ask for a key.
fn right(topic: InternalTopic, key: &str) -> (Operation, Resource<'_>) {
    match topic {
        InternalTopic::Offsets => (Operation::Describe, Resource::Group(key)),
        InternalTopic::Transactions => (Operation::Describe, Resource::TransactionalId(key)),
        InternalTopic::ShareState => (Operation::ClusterAction, Resource::Cluster),
    }
}

/// A client without rights must not make the broker create a topic.
fn may_ask(context: &Context, topic: InternalTopic, request: &FindCoordinatorRequest) -> bool {
    let may = |key: &KafkaString| {
        let (operation, resource) = right(topic, key);
        context.is_authorized_unaudited(operation, resource)
    };
    match context.version() >= BATCHES_FROM {
        true => request.coordinator_keys.iter().any(may),
        false => may(&request.key),
    }
}

fn respond(context: &Context, request: &FindCoordinatorRequest) -> FindCoordinatorResponse {
    if context.version() >= BATCHES_FROM {
        let keys = request.coordinator_keys.iter();
        return FindCoordinatorResponse {
            coordinators: keys.map(|key| find(context, request.key_type, key)).collect(),
            ..FindCoordinatorResponse::default()
        };
    }
    let found = find(context, request.key_type, &request.key);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

fn find(context: &Context, key_type: i8, key: &KafkaString) -> Coordinator {
    match leader(context, key_type, key) {
        Ok(found) => Coordinator { key: key.clone(), ..found },
        Err((error, message)) => Coordinator {
            key: key.clone(),
            node_id: -1,
            port: -1,
            error_code: error.code(),
            error_message: Some(message.into()),
            ..Coordinator::default()
        },
    }
}

fn leader(
    context: &Context,
    key_type: i8,
    key: &str,
) -> Result<Coordinator, (ErrorCode, &'static str)> {
    let Some(topic) = topic_of(context, key_type) else {
        return Err((ErrorCode::InvalidRequest, "There are no coordinators of this type."));
    };
    let (operation, resource) = right(topic, key);
    if !context.is_authorized(operation, resource) {
        return Err(resource.denial());
    }
    if topic == InternalTopic::ShareState && ShareKey::parse(key).is_none() {
        return Err((ErrorCode::InvalidRequest, "The key must be group:topicId:partition."));
    }
    let available = || {
        let topic = context.image.topic(topic.name())?;
        let partitions = i32::try_from(topic.partitions.len()).ok()?;
        let (leader, _) = context.leader_of(&topic.name, partition_for(key, partitions))?;
        context.reachable_broker(leader)
    };
    let text = "The coordinator is not available.";
    let (broker, endpoint) = available().ok_or((ErrorCode::CoordinatorNotAvailable, text))?;
    Ok(Coordinator {
        node_id: broker.id.0,
        host: endpoint.host.as_str().into(),
        port: i32::from(endpoint.port),
        ..Coordinator::default()
    })
}
