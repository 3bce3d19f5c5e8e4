//! Produce requests with batches for mirrored topics. Those batches are passed on to the source or
//! refused; the others are appended as usual.
//!
//! While a topic is being promoted, the request waits, and with it the connection's later ones. So
//! producers see neither an error nor a change of order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::mirror::{MirrorState, StopReason};
use ottla_common::types::TopicId;
use ottla_metadata::image::{MetadataImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::produce::request::PartitionProduceData;
use ottla_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use tokio::time::Instant;

use super::schema_checks::{self, Refusals};
use super::{BatchPlace, TOPIC_IDS_FROM, check_records, find_partition, verify_and_append};
use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::mirror::forwarding::{Answers, Batch, Permit};
use crate::network::{Close, Reply};
use crate::replication::partition::{AppendRefused, Appended};

/// How long a request waits for a promotion before it gets a retriable error. Well below the 30 s
/// after which clients give up a request.
const HOLD_MAX: Duration = Duration::from_secs(10);

/// The batches of a request that were sent to sources.
#[derive(Default)]
pub(super) struct Forwarded {
    places: BTreeSet<BatchPlace>,
    answers: Vec<Answers<BatchPlace>>,
}

impl Forwarded {
    /// Stands in the response until the source has answered.
    pub(super) const PLACEHOLDER: Appended = Appended {
        base_offset: -1,
        last_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: -1,
        leader_epoch: -1,
    };

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn has(&self, place: BatchPlace) -> bool {
        self.places.contains(&place)
    }

    /// Puts the sources' answers into the response.
    pub(super) async fn complete(self, response: &mut ProduceResponse) {
        for answers in self.answers {
            for (place, answer) in answers.wait().await {
                let topic = response.responses.get_mut(place.topic);
                if let Some(slot) =
                    topic.and_then(|it| it.partition_responses.get_mut(place.partition))
                {
                    *slot = answer;
                }
            }
        }
    }
}

/// The request's topics that are mirrors and not open yet, by their place in it.
fn mirrored(
    context: &Context,
    image: &MetadataImage,
    request: &ProduceRequest,
) -> Vec<(usize, Arc<TopicImage>, MirrorState)> {
    let found = request.topic_data.iter().enumerate().filter_map(|(place, asked)| {
        let topic = match context.version() >= TOPIC_IDS_FROM {
            true => image.topic_by_id(asked.topic_id),
            false => image.topic(&asked.name),
        }?;
        let state = image.mirrors.topic(&topic.name)?.state;
        // `writable_topic` refuses the others, and audits that.
        let is_taken = !state.is_open()
            && (-1..=1).contains(&request.acks)
            && context.is_authorized_unaudited(Operation::Write, Resource::Topic(&topic.name));
        is_taken.then(|| (place, Arc::clone(topic), state))
    });
    found.collect()
}

pub(super) fn concerns(context: &Context, request: &ProduceRequest) -> bool {
    !context.image.mirrors.topics.is_empty()
        && !mirrored(context, &context.image, request).is_empty()
}

pub(super) async fn handle(context: Context, request: ProduceRequest) -> Result<Reply, Close> {
    let unchecked = schema_checks::find(&context, &request);
    let mut refusals = Refusals::new();
    if !unchecked.is_empty() && !schema_checks::pass_at_once(&context, &unchecked) {
        refusals = schema_checks::check(&context, unchecked).await;
    }
    let (context, permit) = after_promotions(context, &request).await;
    let mut by_link: BTreeMap<String, Vec<(BatchPlace, Batch)>> = BTreeMap::new();
    for (topic_place, topic, _) in mirrored(&context, &context.image, &request) {
        let asked = request.topic_data.get(topic_place).into_iter();
        for (partition, data) in asked.flat_map(|it| &it.partition_data).enumerate() {
            let place = BatchPlace { topic: topic_place, partition };
            if refusals.contains_key(&place) {
                continue;
            }
            match prepare(&context, &request, &topic, data) {
                Ok((link, batch)) => by_link.entry(link).or_default().push((place, batch)),
                Err(refused) => drop(refusals.insert(place, refused)),
            }
        }
    }
    let mut forwarded = Forwarded::default();
    for (link, batches) in by_link {
        forwarded.places.extend(batches.iter().map(|(place, _)| *place));
        let lane = context.connection.peer.port();
        let mirrors = &context.parts.mirrors;
        forwarded.answers.extend(mirrors.forward(&link, batches, lane, &permit).await);
    }
    drop(permit);
    match verify_and_append(context, request, refusals, forwarded) {
        Served::Now(reply) => reply,
        Served::Later(verifying) => verifying.await,
    }
}

/// Waits until none of the request's topics is being promoted. Returns the context with an image
/// that was loaded after the permit was taken: a promotion that it does not show waits for the
/// permit.
async fn after_promotions(context: Context, request: &ProduceRequest) -> (Context, Arc<Permit>) {
    let (parts, deadline) = (Arc::clone(&context.parts), Instant::now() + HOLD_MAX);
    let topics = mirrored(&context, &context.image, request);
    let ids: Vec<TopicId> = topics.iter().map(|(_, topic, _)| topic.id).collect();
    let mut changes = parts.image.changed();
    loop {
        let permit = parts.mirrors.permit(ids.clone());
        let image = parts.image.load();
        let is_settled = mirrored(&context, &image, request)
            .iter()
            .all(|(_, _, state)| *state == MirrorState::Mirroring);
        if is_settled || Instant::now() >= deadline {
            return (Context { image, ..context }, permit);
        }
        drop(permit);
        if !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            tokio::time::sleep_until(deadline).await;
        }
    }
}

/// Checks that a batch may be forwarded. Returns it with the name of its link.
fn prepare(
    context: &Context,
    request: &ProduceRequest,
    topic: &TopicImage,
    data: &PartitionProduceData,
) -> Result<(String, Batch), AppendRefused> {
    let refused =
        |code, text: String| AppendRefused { message: Some(text), ..AppendRefused::new(code, -1) };
    let checked = check_records(data.records.clone(), context.version())?;
    let partition = find_partition(context, topic, data.index)?;
    if !partition.leads_with_lease() {
        return Err(AppendRefused::new(ErrorCode::NotLeaderOrFollower, -1));
    }
    let (name, mirrors) = (&topic.name, &context.image.mirrors);
    let mirror = mirrors.topic(name).cloned().unwrap_or_default();
    if mirror.state != MirrorState::Mirroring {
        let text = format!("Topic {name} is being opened for writes.");
        return Err(refused(ErrorCode::NotEnoughReplicas, text));
    }
    let forwards = mirrors.link(&mirror.link).is_some_and(|link| link.settings.forwards);
    let why_not = if !forwards {
        "which does not forward writes"
    } else if checked.is_transactional || request.transactional_id.is_some() {
        "and transactions cannot be forwarded"
    } else if mirror.stop == Some(StopReason::Recreated) {
        "whose source now has another topic of this name"
    } else {
        return Ok((mirror.link.clone(), Batch { partition, records: checked.bytes }));
    };
    let text = format!(
        "Topic {name} is a read-only copy made by mirror {:?}, {why_not}. Write to the source \
         cluster, or open the topic with \"ottla mirror promote\".",
        mirror.link
    );
    Err(refused(ErrorCode::PolicyViolation, text))
}
