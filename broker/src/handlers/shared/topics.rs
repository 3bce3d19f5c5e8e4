//! Topic and partition lookups that several handlers share.

use std::sync::Arc;

use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::image::{PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;

use super::authorization::{Operation, Resource};
use super::context::Context;

/// Kafka's message for UNKNOWN_TOPIC_OR_PARTITION.
pub(crate) const UNKNOWN_TOPIC: &str = "This server does not host this topic-partition.";

/// Kafka's message for UNKNOWN_TOPIC_ID.
pub(crate) const UNKNOWN_TOPIC_ID: &str = "This server does not host this topic ID.";

/// A partition as in the responses of Metadata and DescribeTopicPartitions.
pub(crate) struct PartitionView {
    /// LEADER_NOT_AVAILABLE or LISTENER_NOT_FOUND if clients cannot reach the leader.
    pub error: ErrorCode,
    /// -1 if there is no leader that clients can reach.
    pub leader_id: i32,
    /// Does not go back when the leader is gone.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    /// The replicas whose brokers are not registered.
    pub offline: Vec<i32>,
}

impl PartitionView {
    /// The partition as seen by clients of the context's listener.
    pub(crate) fn new(
        context: &Context,
        topic: &str,
        index: i32,
        partition: &PartitionImage,
    ) -> Self {
        let (leader, leader_epoch) = context.elected(topic, index, partition);
        let leader = leader.filter(|id| context.image.brokers.contains_key(id));
        let (error, leader_id) = match leader {
            None => (ErrorCode::LeaderNotAvailable, -1),
            Some(id) if context.reachable_broker(id).is_none() => (ErrorCode::ListenerNotFound, -1),
            Some(id) => (ErrorCode::None, id.0),
        };
        let is_offline = |id: &&BrokerId| !context.image.brokers.contains_key(id);
        Self {
            error,
            leader_id,
            leader_epoch,
            replicas: numbers(&partition.replicas),
            isr: numbers(&partition.isr),
            offline: partition.replicas.iter().filter(is_offline).map(|id| id.0).collect(),
        }
    }
}

/// The endpoints of the leaders that a response names (KIP-951), each once. `$leaders` yields
/// broker IDs, and -1 for none. A macro, since each API has its own `$endpoint` type.
macro_rules! node_endpoints {
    ($endpoint:ident, $context:expr, $leaders:expr) => {{
        let mut ids = std::collections::BTreeSet::<i32>::new();
        ids.extend($leaders.filter(|id| *id >= 0));
        let ids = ids.into_iter().map(ottla_common::types::BrokerId);
        let reachable = ids.filter_map(|id| $context.reachable_broker(id));
        let endpoints = reachable.map(|(broker, endpoint)| $endpoint {
            node_id: broker.id.0,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Into::into),
            ..$endpoint::default()
        });
        endpoints.collect()
    }};
}
pub(crate) use node_endpoints;

pub(crate) fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// A topic as a request names it: by name, or by ID if the request's version uses IDs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AskedTopic<'a> {
    Name(&'a str),
    Id(TopicId),
}

impl<'a> AskedTopic<'a> {
    pub(crate) fn new(by_id: bool, name: &'a str, id: TopicId) -> Self {
        if by_id { Self::Id(id) } else { Self::Name(name) }
    }

    /// Finds the topic, if the client may perform an operation on it. A name is authorized whether
    /// or not it exists; an unknown ID has no name to authorize.
    pub(crate) fn authorized(
        self,
        context: &Context,
        operation: Operation,
    ) -> Result<&Arc<TopicImage>, ErrorCode> {
        let (name, found) = match self {
            Self::Name(name) => (name, context.image.topic(name)),
            Self::Id(id) => {
                let found = context.image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
                (&*found.name, Some(found))
            }
        };
        if !context.is_authorized(operation, Resource::Topic(name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        found.ok_or(ErrorCode::UnknownTopicOrPartition)
    }
}

/// Checks the offsets of an OffsetCommit or TxnOffsetCommit request, whose generated types differ
/// only in name. Gives each partition's offset or error, in the order of the request.
macro_rules! checked_offsets {
    ($context:expr, $request:expr, by_id: $by_id:expr) => {{
        use ottla_protocol::ErrorCode::UnknownTopicOrPartition;
        let checked = $request.topics.iter().flat_map(|topic| {
            let found = $crate::handlers::shared::topics::readable_topic(
                $context,
                $by_id,
                &topic.name,
                topic.topic_id,
            );
            topic.partitions.iter().map(move |partition| {
                let found = found?;
                found.partition(partition.partition_index).ok_or(UnknownTopicOrPartition)?;
                Ok(ottla_groups::shard::OffsetToCommit {
                    topic: &found.name,
                    topic_id: found.id,
                    partition: partition.partition_index,
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.as_deref().unwrap_or_default(),
                })
            })
        });
        checked.collect()
    }};
}
pub(crate) use checked_offsets;

/// Finds a topic whose offsets a client may commit.
pub(crate) fn readable_topic<'a>(
    context: &'a Context,
    by_id: bool,
    name: &str,
    id: TopicId,
) -> Result<&'a TopicImage, ErrorCode> {
    let found = AskedTopic::new(by_id, name, id).authorized(context, Operation::Read)?;
    context.check_forced_for(&found.name)?;
    Ok(found)
}
