//! Serves the fetches of followers.
//!
//! A fetch applies the positions that the follower reports as soon as it arrives, which may commit
//! records. Then it is [`held`] until it is the oldest and there is something to send.
//!
//! The connection's `FollowerSession` remembers the positions, so a request lists only those that
//! changed. A *successor* is the result of a later election, which a follower may learn of before
//! this broker.

mod held;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::FetchPartition;

use super::read::sends_to_followers;
use super::{Limits, TOPIC_IDS_FROM, top_level_error};
use crate::handlers::shared::context::Context;
use crate::network::{Close, Reply};
use crate::replication::fetch_fields::{
    cleaned_offset, fetch_count, flushed_offset, has_met_damage, last_answer, stream, successors,
};
use crate::replication::fetch_sessions::{FINAL_EPOCH, INITIAL_EPOCH, NO_SESSION};
use crate::replication::follower_session::{FollowerSession, Key, Listed, Position};
use crate::replication::partition::Partition;
use crate::replication::partition::leading::FollowerPosition;
use crate::replication::rules::leadership::Ends;
use crate::replication::rules::leadership::succession::FETCH_WAIT_MAX_MS;
use crate::replication::rules::pipeline::window::Arrival;
use held::HeldFetch;

/// The longest that a follower's oldest fetch waits.
const WAIT_MAX: Duration = Duration::from_millis(FETCH_WAIT_MAX_MS);

pub(crate) type Follower = (BrokerId, BrokerEpoch);

/// Returns the follower that sent this fetch; `None` if it came from a consumer. Fails with
/// CLUSTER_AUTHORIZATION_FAILED if the connection is not authenticated as that broker, and
/// STALE_BROKER_EPOCH if the broker has registered again since.
pub(crate) fn of(context: &Context, request: &FetchRequest) -> Result<Option<Follower>, ErrorCode> {
    let (replica_id, broker_epoch) = match request.replica_id {
        ..0 => (request.replica_state.replica_id, request.replica_state.replica_epoch),
        replica_id => (replica_id, -1),
    };
    if replica_id < 0 {
        return Ok(None);
    }
    let broker_id = BrokerId(replica_id);
    let is_proved = context.connection.peer_broker.get() == Some(&broker_id);
    // Earlier versions lack the broker epoch, and Ottla's brokers do not use them.
    if !is_proved || context.version() < TOPIC_IDS_FROM || broker_epoch < 0 {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let broker_epoch = BrokerEpoch(broker_epoch);
    let known = context.image.brokers.get(&broker_id);
    if known.is_some_and(|known| known.broker_epoch > broker_epoch) {
        return Err(ErrorCode::StaleBrokerEpoch);
    }
    Ok(Some((broker_id, broker_epoch)))
}

pub(crate) fn serve(
    context: Context,
    request: &FetchRequest,
    follower: Follower,
    limits: Limits,
) -> Result<Reply, Close> {
    note_successors(&context, request, follower.0);
    let session = match session_of(&context, request, follower.0) {
        Ok(session) => session,
        Err(error) => return top_level_error(&context.answer(), error).map(Reply::Now),
    };
    let listed = listed(&context, request, follower, session.round_trip_ms());
    let topics = request.forgotten_topics_data.iter();
    let forgotten: Vec<Key> = topics
        .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)))
        .collect();
    if let Err(error) = session.begin(request.session_epoch, listed, &forgotten) {
        return top_level_error(&context.answer(), error).map(Reply::Now);
    }
    // The follower echoes the time of the last response that it received. That proves that it still
    // followed this leader then, which counts when the coordinators are unreachable.
    if let Some(answered_at_ms) = last_answer(request) {
        session.had_answer_of(answered_at_ms, monotonic_ms());
    }
    // Without a session, the follower cannot send another request before this one is answered, for
    // example to report what it has flushed.
    let begins_session = request.session_epoch == INITIAL_EPOCH;
    let wait = if begins_session { Duration::ZERO } else { limits.wait.min(WAIT_MAX) };
    let unanswered = fetch_count(&request.unknown_tagged_fields);
    session.hold(Arrival { unanswered, may_wait: !wait.is_zero() }, sends_to_followers(&context));
    let fetch = HeldFetch::new(context, session, Limits { wait, ..limits });
    Ok(Reply::Later(Box::pin(fetch.respond())))
}

/// Ends leaderships that the follower has left because of a later leader epoch.
fn note_successors(context: &Context, request: &FetchRequest, follower: BrokerId) {
    for topic in &request.forgotten_topics_data {
        let Some(name) = context.image.topic_by_id(topic.topic_id).map(|topic| &topic.name) else {
            continue;
        };
        for (number, successor) in successors(topic) {
            let found = context.parts.replicas.partition(name, number).ok();
            if let Some(partition) = found.filter(|found| found.topic_id() == topic.topic_id) {
                partition.step_aside(follower, successor);
            }
        }
    }
}

/// Returns the connection's fetch session, or creates one if the request starts it.
fn session_of(
    context: &Context,
    request: &FetchRequest,
    follower: BrokerId,
) -> Result<Arc<FollowerSession>, ErrorCode> {
    let mut attachment = context.connection.attachment.lock();
    let known = attachment.clone().and_then(|known| known.downcast::<FollowerSession>().ok());
    match request.session_epoch {
        FINAL_EPOCH => Ok(FollowerSession::new(follower, NO_SESSION)),
        INITIAL_EPOCH => {
            let session = FollowerSession::new(follower, fastrand::i32(1..=i32::MAX));
            *attachment = Some(session.clone());
            context.connection.is_follower.store(true, Ordering::Relaxed);
            Ok(session)
        }
        _ => known
            .filter(|known| known.id() == request.session_id)
            .ok_or(ErrorCode::FetchSessionIdNotFound),
    }
}

/// Applies the positions in the request, and returns the partitions for the session.
fn listed(
    context: &Context,
    request: &FetchRequest,
    follower: Follower,
    round_trip_ms: u64,
) -> Vec<Listed> {
    let now_ms = monotonic_ms();
    let mut listed = Vec::with_capacity(request.topics.iter().map(|t| t.partitions.len()).sum());
    for topic in &request.topics {
        let name = context.image.topic_by_id(topic.topic_id).map(|topic| &topic.name);
        for wanted in &topic.partitions {
            let found = name.ok_or(ErrorCode::UnknownTopicId).and_then(|name| {
                let found = context.parts.replicas.partition(name, wanted.partition)?;
                let is_same = found.topic_id() == topic.topic_id;
                is_same.then_some(found).ok_or(ErrorCode::InconsistentTopicId)
            });
            // If this leader does not know the follower as a replica yet, the error makes the
            // follower report its position again.
            let found = found.and_then(|partition| {
                let position = FollowerPosition {
                    follower,
                    current_leader_epoch: wanted.current_leader_epoch,
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    log_start_offset: wanted.log_start_offset,
                    ends: ends(wanted),
                    cleaned_offset: cleaned_offset(&wanted.unknown_tagged_fields),
                    round_trip_ms,
                    now_ms,
                };
                note(context, &partition, wanted, position)?;
                Ok(partition)
            });
            let position = Position {
                current_leader_epoch: wanted.current_leader_epoch,
                fetch_offset: wanted.fetch_offset,
                last_fetched_epoch: wanted.last_fetched_epoch,
                max_bytes: wanted.partition_max_bytes,
                stored_offset: found.as_ref().map_or(-1, |partition| {
                    ends(wanted).of(partition.replica().settings().durability)
                }),
                stream: stream(wanted),
            };
            listed.push(((topic.topic_id, wanted.partition), position, found));
        }
    }
    listed
}

fn ends(wanted: &FetchPartition) -> Ends {
    Ends { log_end_offset: wanted.fetch_offset, flushed_offset: flushed_offset(wanted) }
}

/// Applies a follower's position in one partition.
fn note(
    context: &Context,
    partition: &Arc<Partition>,
    wanted: &FetchPartition,
    position: FollowerPosition,
) -> Result<(), ErrorCode> {
    // True if the follower should join the ISR; the partition is then queued for that change.
    if partition.follower_fetched(position)? {
        context.parts.replicas.candidates().add(partition);
    }
    if has_met_damage(wanted) {
        partition.log().verify_reads_at(wanted.fetch_offset);
    }
    // Consumers of this follower may wait for records to be committed, while no produce
    // request has asked this leader for the necessary flush.
    if sends_to_followers(context)
        && position.ends.flushed_offset > partition.log().figures().offsets.flushed
    {
        partition.replica().flush_tail();
    }
    Ok(())
}
