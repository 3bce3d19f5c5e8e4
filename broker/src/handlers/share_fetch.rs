//! ShareFetch (key 78), versions 1 and 2.
//!
//! Behaviour:
//! - Applies the request's acknowledgements as ShareAcknowledge does, then acquires records from
//!   the partitions of the member's share session. The reply waits until the acknowledgements are
//!   durable, and up to `max_wait_ms` for records.
//! - Epoch 0 opens a session, and must not acknowledge. Epoch -1 closes it: it acquires nothing,
//!   and releases the member's records after the acknowledgements.
//! - With too many sessions, SHARE_SESSION_LIMIT_REACHED is sent after `max_wait_ms`, since clients
//!   try again at once.
//! - Returns whole batches; `acquired_records` says which of their records are the member's.
//!   Each fetch begins with another partition, and returns at most 8 MiB or one batch.
//! - The records count towards the memory of responses. As that fills, a fetch returns less, and at
//!   last waits as if there were no records.
//! - Transaction markers, and aborted records with read_committed, are never acquired.
//! - A member that has exceeded its quota acquires nothing and is throttled.
//! - Needs READ on the group and on each topic.
//!
//! Version notes: 2 acquire modes (KIP-1206), renewal (KIP-1222).

mod acquisition;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_metadata::limits::PARKED_FETCH_PARTITIONS_MAX;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::share_fetch::response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use ottla_protocol::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use ottla_share::partition::Delivery;
use ottla_share::refusal::Refusal;
use ottla_share::sessions::{FINAL_EPOCH, INITIAL_EPOCH, Member, SessionView};
use ottla_share::state::PartitionId;

use super::shared::context::Context;
use super::shared::share_requests::{LeaderHints, acknowledged_batches};
use super::shared::topics::node_endpoints;
use crate::network::{Close, Reply};
use acquisition::Acquisition;

/// The longest that a fetch waits, whatever it asks for.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// What happened to one partition.
struct Outcome {
    delivery: Result<Delivery, Refusal>,
    acknowledged: Result<(), Refusal>,
}

impl Default for Outcome {
    fn default() -> Self {
        Self { delivery: Ok(Delivery::default()), acknowledged: Ok(()) }
    }
}

pub(crate) fn handle(context: Context, request: ShareFetchRequest) -> Result<Reply, Close> {
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    let mut batches = acknowledged_batches!(request);
    let named: Vec<PartitionId> = batches.keys().copied().collect();
    batches.retain(|_, batches| !batches.is_empty());
    let (member, session) = match use_session(&context, &request, &named, !batches.is_empty()) {
        Ok(used) => used,
        Err(refusal) => return refuse(&context, refusal, wait),
    };
    let acknowledged = context.acknowledge(&member, batches, request.is_renew_ack);
    if session.is_none() {
        context.parts.share.release(&member);
    }
    let acquisition = session.and_then(|it| Acquisition::new(&context, &member, it, &request));
    let size = named.len() + acquisition.as_ref().map_or(0, Acquisition::partitions);
    let waiting = Box::pin(async move {
        let mut outcomes: BTreeMap<PartitionId, Outcome> =
            named.into_iter().map(|id| (id, Outcome::default())).collect();
        // Counts the records until the connection has the response.
        let mut held = context.parts.unread.part();
        if let Some(acquisition) = acquisition {
            for (id, delivery) in acquisition.run(&context, wait, &mut held).await {
                outcomes.entry(id).or_default().delivery = delivery;
            }
        }
        for (id, result) in acknowledged.durable().await {
            outcomes.entry(id).or_default().acknowledged = result;
        }
        // Leaders may have changed meanwhile.
        let context = Context { image: context.parts.image.load(), ..context };
        context.answer().encode(respond(&context, &member, outcomes))
    });
    // As for Fetch, a large request keeps its memory reserved.
    let is_small = size <= PARKED_FETCH_PARTITIONS_MAX;
    Ok(if is_small { Reply::Parked(waiting) } else { Reply::Later(waiting) })
}

/// Checks the request, and opens, continues or closes its session.
fn use_session(
    context: &Context,
    request: &ShareFetchRequest,
    named: &[PartitionId],
    acknowledges: bool,
) -> Result<(Member, Option<SessionView>), Refusal> {
    let member = context.share_member(request.group_id.as_ref(), request.member_id.as_ref())?;
    let invalid = |message| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let limits = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    if request.is_renew_ack && limits != [0; 4] {
        return invalid("A renewal needs 0 for max_bytes, min_bytes, max_records and max_wait_ms.");
    }
    if !(0..=1).contains(&request.share_acquire_mode) {
        return invalid("The acquire mode is unknown.");
    }
    if request.share_session_epoch == INITIAL_EPOCH && acknowledges {
        return invalid("The request that opens a share session cannot acknowledge records.");
    }
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        topic.partitions.iter().map(move |&partition| PartitionId { topic_id, partition })
    });
    let forgotten: Vec<PartitionId> = forgotten.collect();
    let connection = || (context.connection.listener.clone(), context.connection.id);
    let session =
        context.parts.share.with_sessions(|sessions| match request.share_session_epoch {
            INITIAL_EPOCH => sessions.open(&member, connection(), named).map(Some),
            FINAL_EPOCH => sessions.close(&member).map(|()| None),
            epoch => sessions.fetch(&member, epoch, named, &forgotten).map(Some),
        })?;
    Ok((member, session))
}

fn refuse(context: &Context, refusal: Refusal, wait: Duration) -> Result<Reply, Close> {
    let (error_code, error_message) = Refusal::fields::<()>(&Err(refusal));
    let response = ShareFetchResponse { error_code, error_message, ..Default::default() };
    if refusal.code != ErrorCode::ShareSessionLimitReached {
        return context.reply(response);
    }
    let answer = context.answer();
    Ok(Reply::Parked(Box::pin(async move {
        tokio::time::sleep(wait).await;
        answer.encode(response)
    })))
}

fn respond(
    context: &Context,
    member: &Member,
    outcomes: BTreeMap<PartitionId, Outcome>,
) -> ShareFetchResponse {
    let mut responses: Vec<ShareFetchableTopicResponse> = Vec::new();
    let mut hints = LeaderHints::default();
    for (id, outcome) in outcomes {
        let mut data = partition_data(id, outcome);
        let codes = [data.error_code, data.acknowledge_error_code];
        let (leader_id, leader_epoch) = hints.hint(context, id, &codes).unwrap_or_default();
        data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
        match responses.last_mut().filter(|last| last.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => responses.push(ShareFetchableTopicResponse {
                topic_id: id.topic_id,
                partitions: vec![data],
                ..ShareFetchableTopicResponse::default()
            }),
        }
    }
    ShareFetchResponse {
        acquisition_lock_timeout_ms: context.lock_timeout_ms(member),
        responses,
        node_endpoints: node_endpoints!(NodeEndpoint, context, hints.leaders()),
        ..ShareFetchResponse::default()
    }
}

fn partition_data(id: PartitionId, outcome: Outcome) -> PartitionData {
    let (error_code, error_message) = Refusal::fields(&outcome.delivery);
    let (acknowledge_error_code, acknowledge_error_message) =
        Refusal::fields(&outcome.acknowledged);
    let Delivery { records, acquired, .. } = outcome.delivery.unwrap_or_default();
    let acquired = acquired.into_iter().map(|range| AcquiredRecords {
        first_offset: *range.offsets.start(),
        last_offset: *range.offsets.end(),
        delivery_count: range.delivery_count,
        ..AcquiredRecords::default()
    });
    PartitionData {
        partition_index: id.partition,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        records: Some(records.into()),
        acquired_records: acquired.collect(),
        ..PartitionData::default()
    }
}
