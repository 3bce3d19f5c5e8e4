//! Produce requests with batches for mirrored topics. Those batches are passed on to the source or
//! refused; the others are appended as usual.
//!
//! While a topic is being promoted, the request waits, and with it the connection's later ones. So
//! producers see neither an error nor a change of order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::mirror::MirrorState;
use ottla_common::types::TopicId;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::produce::ProduceRequest;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Batch, BatchPlace};
use crate::handlers::shared::context::Context;
use crate::mirror::forwarding::{self, Answers, Permit};
use crate::replication::partition::Route;

/// How long a request waits for a promotion before it gets a retriable error. Well below the 30 s
/// after which clients give up a request.
const HOLD_MAX: Duration = Duration::from_secs(10);

/// The topics of the batches that are mirrors and not open yet.
fn mirrored(
    image: &MetadataImage,
    batches: &[Batch],
) -> impl Iterator<Item = (TopicId, MirrorState)> {
    batches.iter().filter_map(move |batch| {
        let state = image.mirrors.topic(batch.topic())?.state;
        (!state.is_open()).then_some((batch.partition.topic_id(), state))
    })
}

pub(super) fn concerns(image: &MetadataImage, batches: &[Batch]) -> bool {
    !image.mirrors.topics.is_empty() && mirrored(image, batches).next().is_some()
}

/// Waits until none of the topics is being promoted, and then routes the batches. The context gets
/// an image that was loaded after the permit was taken: a promotion that it does not show waits for
/// the permit. Returns `None` if no topic is a mirror.
pub(super) async fn route(
    context: &mut Context,
    request: &ProduceRequest,
    batches: &mut [Batch],
) -> Option<Arc<Permit>> {
    let ids: Vec<TopicId> = mirrored(&context.image, batches).map(|(id, _)| id).collect();
    if ids.is_empty() {
        return None;
    }
    let deadline = Instant::now() + HOLD_MAX;
    let mut changes = context.parts.image.changed();
    let permit = loop {
        let permit = context.parts.mirrors.permit(ids.clone());
        context.image = context.parts.image.load();
        let is_settled =
            mirrored(&context.image, batches).all(|(_, state)| state == MirrorState::Mirroring);
        if is_settled || Instant::now() >= deadline {
            break permit;
        }
        drop(permit);
        if !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            sleep_until(deadline).await;
        }
    };
    for batch in batches.iter_mut().filter(|batch| batch.route == Route::Append) {
        batch.route =
            Route::of(&batch.partition, &context.image, request.transactional_id.is_some());
    }
    Some(permit)
}

/// Sends the batches that are routed to a source. Does not wait for the answers.
pub(super) async fn send(
    context: &Context,
    batches: &[Batch],
    permit: Option<Arc<Permit>>,
) -> Vec<Answers<BatchPlace>> {
    let Some(permit) = permit else { return Vec::new() };
    let mut by_link: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for Batch { place, partition, records, route, .. } in batches {
        if let Route::Forward(link) = route {
            let batch =
                forwarding::Batch { partition: partition.clone(), records: records.clone() };
            by_link.entry(link).or_default().push((*place, batch));
        }
    }
    let lane = context.connection.peer.port();
    let mut answers = Vec::new();
    for (link, batches) in by_link {
        answers.extend(context.parts.mirrors.forward(link, batches, lane, &permit).await);
    }
    answers
}
