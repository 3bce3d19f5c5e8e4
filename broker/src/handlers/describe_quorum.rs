//! DescribeQuorum (key 55), versions 0 to 2.
//!
//! Behaviour:
//! - Describes the coordinator ensemble, which stores what Kafka has in the log
//!   `__cluster_metadata-0`. Its members are the voters; its learners and the brokers are the
//!   observers. Offsets are records of the ensemble's log, epochs its terms.
//! - Any other partition is UNKNOWN_TOPIC_OR_PARTITION. An ensemble that does not answer is
//!   COORDINATOR_NOT_AVAILABLE.
//! - A voter's log end offset is the one that the leader knows; -1 if unknown. Each broker is
//!   asked for its own offset and times, and has -1 if it does not answer. Its directory ID is that
//!   of its first log directory.
//!
//! Version notes: 1 times; 2 the voters' endpoints, and messages.
//!
//! Missing: the time of a voter's last fetch, which is -1 except for the leader; the
//! directory IDs of coordinators.

use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::clock::wall_time_ms;
use ottla_common::coordination::protocol::admin::MemberInfo;
use ottla_common::types::{BrokerId, MemberId, Uuid};
use ottla_metadata::ensemble::{Ensemble, ask};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_quorum::response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use ottla_protocol::messages::describe_quorum::{DescribeQuorumRequest, DescribeQuorumResponse};
use tokio::time::timeout;

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::peers::Purpose;

/// Kafka's name for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// How long to wait for a coordinator's answer.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for another broker, which asks the coordinators too.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The listener name of the coordinators' endpoints: the usual one of Kafka's voters.
const LISTENER: &str = "CONTROLLER";

/// The first version with the voters' endpoints, and with directory IDs.
const NODES_FROM: i16 = 2;

pub(crate) async fn handle(
    context: Context,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let refused = |code: ErrorCode| DescribeQuorumResponse {
        error_code: code.code(),
        ..DescribeQuorumResponse::default()
    };
    if !context.is_authorized(Operation::Describe, Resource::Cluster) {
        return refused(ErrorCode::ClusterAuthorizationFailed);
    }
    let is_it = |name: &str, partitions: &[i32]| name == METADATA_TOPIC && partitions == [0];
    let asked: Vec<(&str, Vec<i32>)> = request
        .topics
        .iter()
        .map(|topic| {
            let numbers = topic.partitions.iter().map(|partition| partition.partition_index);
            (&*topic.topic_name, numbers.collect())
        })
        .collect();
    if !matches!(asked.as_slice(), [(name, numbers)] if is_it(name, numbers)) {
        return unknown(&asked);
    }
    // Before the coordinators, so that no broker seems to be ahead of them.
    let brokers = join_all(context.image.brokers.keys().map(|id| broker(&context, *id, &request)));
    let mut brokers = brokers.await;
    if context.version() < NODES_FROM {
        brokers.iter_mut().for_each(|broker| broker.replica_directory_id = Uuid::default());
    }
    let login = context.parts.admin.coordinator_login();
    match ask(&context.parts.admin.coordinator_addresses(), login, COORDINATOR_TIMEOUT).await {
        Ok(ensemble) => describe(&context, &ensemble, brokers),
        Err(error) => {
            tracing::warn!(%error, "cannot get the state of the coordinators");
            refused(ErrorCode::CoordinatorNotAvailable)
        }
    }
}

fn unknown(asked: &[(&str, Vec<i32>)]) -> DescribeQuorumResponse {
    let topics = asked.iter().map(|(name, numbers)| {
        let partitions = numbers.iter().map(|number| PartitionData {
            partition_index: *number,
            error_code: ErrorCode::UnknownTopicOrPartition.code(),
            ..PartitionData::default()
        });
        let (topic_name, partitions) = ((*name).into(), partitions.collect());
        TopicData { topic_name, partitions, ..TopicData::default() }
    });
    DescribeQuorumResponse { topics: topics.collect(), ..DescribeQuorumResponse::default() }
}

fn replica_id(id: MemberId) -> i32 {
    i32::try_from(id.0).unwrap_or(i32::MAX)
}

/// How far a broker has followed the coordinators.
async fn broker(context: &Context, id: BrokerId, request: &DescribeQuorumRequest) -> ReplicaState {
    let (parts, replica_id) = (&context.parts, id.0);
    let state = |log_end_offset, time_ms| ReplicaState {
        replica_id,
        log_end_offset,
        last_fetch_timestamp: time_ms,
        last_caught_up_timestamp: time_ms,
        ..ReplicaState::default()
    };
    if id == parts.broker_id {
        let since_contact = i64::try_from(parts.admin.since_contact().as_millis());
        let contact_ms = wall_time_ms().saturating_sub(since_contact.unwrap_or(i64::MAX));
        let directory = parts.replicas.logs().dirs().first().map(|dir| dir.id());
        let replica_directory_id = directory.unwrap_or_default();
        return ReplicaState { replica_directory_id, ..state(context.image.zxid.0, contact_ms) };
    }
    // A request from another broker is part of its fan-out, and must not fan out again.
    if context.connection.peer_broker.get().is_some() {
        return state(-1, -1);
    }
    let peers = parts.peers.for_purpose(Purpose::Handlers);
    let answer = timeout(BROKER_TIMEOUT, peers.send(id, request)).await;
    let topics = answer.into_iter().flatten().flat_map(|response| response.topics);
    let observers = topics.flat_map(|topic| topic.partitions).flat_map(|it| it.observers);
    // Learners come first, and may have the same ID.
    observers.rev().find(|it| it.replica_id == replica_id).unwrap_or_else(|| state(-1, -1))
}

fn describe(
    context: &Context,
    ensemble: &Ensemble,
    brokers: Vec<ReplicaState>,
) -> DescribeQuorumResponse {
    let Ensemble { members, status } = ensemble;
    let now_ms = wall_time_ms();
    let state = |(id, member): (&MemberId, &MemberInfo)| {
        let is_leader = members.leader_id == Some(*id);
        let known = member.acknowledged.map(|zxid| zxid.0);
        let time_ms = if is_leader { now_ms } else { -1 };
        ReplicaState {
            replica_id: replica_id(*id),
            log_end_offset: known.unwrap_or(if is_leader { status.zxid.0 } else { -1 }),
            last_fetch_timestamp: time_ms,
            last_caught_up_timestamp: time_ms,
            ..ReplicaState::default()
        }
    };
    let voters = members.members.iter().filter(|(_, member)| !member.is_learner).map(state);
    let learners = members.members.iter().filter(|(_, member)| member.is_learner).map(state);
    let partition = PartitionData {
        partition_index: 0,
        leader_id: members.leader_id.map_or(-1, replica_id),
        leader_epoch: i32::try_from(status.figures.term).unwrap_or(i32::MAX),
        high_watermark: status.figures.committed.0.max(status.zxid.0),
        current_voters: voters.collect(),
        observers: learners.chain(brokers).collect(),
        ..PartitionData::default()
    };
    let topic = TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..TopicData::default()
    };
    let listed = members.members.iter().filter(|_| context.version() >= NODES_FROM);
    let nodes = listed.map(|(id, member)| node(*id, &member.client_address));
    DescribeQuorumResponse {
        topics: vec![topic],
        nodes: nodes.collect(),
        ..DescribeQuorumResponse::default()
    }
}

fn node(id: MemberId, address: &str) -> Node {
    let listener = address.rsplit_once(':').and_then(|(host, port)| {
        let (name, host, port) = (LISTENER.into(), host.into(), port.parse().ok()?);
        Some(Listener { name, host, port, ..Listener::default() })
    });
    let listeners = listener.into_iter().collect();
    Node { node_id: replica_id(id), listeners, ..Node::default() }
}
