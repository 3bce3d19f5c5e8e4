//! Lists, restores and purges deleted topics: Ottla's addition to DeleteTopics.
//!
//! ACLs belong to a name and outlive a topic. Listing needs Describe on the name, and purging
//! Delete. Restoring needs Create and Delete: the right to create a topic alone must not reveal
//! the records of an earlier one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::cluster_tree::TrashedTopic;
use ottla_common::tasks;
use ottla_common::trash_requests::{
    HeldLog, RestoreOptions, TopicInTrash, TrashReply, TrashRequest,
};
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::delete_topics::response::DeletableTopicResult;
use ottla_protocol::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_storage::log_manager::folder_discards::FolderDiscards;
use serde_json::json;
use tracing::debug;

use crate::admin::AdminError;
use crate::admin::restoration::{Holdings, not_in_trash};
use crate::handlers::delete_topics::{STRICT_FROM, authorize, check_enabled, may_see};
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::{Context, Parts};
use crate::peers::PeerError;

/// A broker that takes longer to list its trash counts as down.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn handle(context: Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let invalid = |text: String| AdminError::new(ErrorCode::InvalidRequest, text);
    let reply = match TrashRequest::of(&request) {
        Some(Ok(asked)) => serve(&context, asked).await,
        Some(Err(error)) => Err(invalid(format!("Invalid request for the trash: {error}"))),
        None => Err(invalid("The request does not concern the trash.".to_owned())),
    };
    reply.map_or_else(refusal, |reply| reply.wrap())
}

fn refusal(error: AdminError) -> DeleteTopicsResponse {
    let result = DeletableTopicResult {
        name: Some("".into()),
        error_code: error.code.code(),
        error_message: Some(error.message.into()),
        ..DeletableTopicResult::default()
    };
    DeleteTopicsResponse { responses: vec![result], ..DeleteTopicsResponse::default() }
}

async fn serve(context: &Context, request: TrashRequest) -> Result<TrashReply, AdminError> {
    let mut reply = TrashReply::default();
    match request {
        TrashRequest::List { name } => reply.topics = list(context, name.as_deref()).await,
        TrashRequest::Restore { id, options } => {
            reply.topics.push(restore(context, id, options).await?);
        }
        TrashRequest::Purge { id } => {
            let topic = find(context, id)?;
            check_enabled(context)?;
            context.parts.admin.purge_topic(id).await?;
            let details = || json!({"id": id.to_string(), "purge": true});
            context.audit(Operation::Delete, Resource::Topic(&topic.name), details);
        }
        TrashRequest::Holdings { mut ids, pin } => {
            if !context.is_authorized(Operation::ClusterAction, Resource::Cluster) {
                let (code, message) = Resource::Cluster.denial();
                return Err(AdminError::new(code, message));
            }
            ids.sort_unstable();
            ids.dedup();
            reply.holdings = own_holdings(&context.parts, ids, pin).await;
        }
    }
    Ok(reply)
}

/// A deleted topic that the client may delete.
fn find(context: &Context, id: TopicId) -> Result<Arc<TrashedTopic>, AdminError> {
    let topic = context.image.trash.get(&id).ok_or_else(not_in_trash)?.value.clone();
    authorize(context, Operation::Delete, &topic.name)?;
    Ok(topic)
}

async fn list(context: &Context, name: Option<&str>) -> Vec<TopicInTrash> {
    let image = &context.image;
    let is_shown = |id: TopicId, topic: &TrashedTopic| {
        name.is_none_or(|name| name == topic.name)
            && image.topic_by_id(id).is_none()
            && may_see(context, &topic.name)
    };
    let all = image.trash.iter().map(|(id, found)| (*id, found.value.clone()));
    let shown: Vec<_> = all.filter(|(id, topic)| is_shown(*id, topic)).collect();
    let ids: Vec<TopicId> = shown.iter().map(|(id, _)| *id).collect();
    join_all(ids.iter().map(|id| context.parts.admin.until_discarded(*id))).await;
    let mut held = holdings(&context.parts, image, &ids, false).await;
    let mut topics = Vec::with_capacity(shown.len());
    for (id, topic) in &shown {
        topics.push(describe(context, *id, topic, &held.remove(id).unwrap_or_default()));
    }
    topics.sort_by_key(|topic| topic.deleted_at_ms);
    topics
}

async fn restore(
    context: &Context,
    id: TopicId,
    options: RestoreOptions,
) -> Result<TopicInTrash, AdminError> {
    let topic = find(context, id)?;
    if !context.may_create_topic(&topic.name) {
        let (code, message) = Resource::Topic(&topic.name).denial();
        return Err(AdminError::new(code, message));
    }
    if options.replace {
        check_enabled(context)?;
    }
    context.charge_mutation(topic.partitions.len(), STRICT_FROM)?;
    let parts = &context.parts;
    parts.admin.catch_up_with_holders(&topic).await?;
    parts.admin.until_discarded(id).await;
    let asked = parts.image.load();
    let held = holdings(parts, &asked, &[id], true).await.remove(&id).unwrap_or_default();
    parts.admin.restore_topic(id, options, &held, &asked).await?;
    let restored = describe(context, id, &topic, &held);
    let resource = || Resource::Topic(&topic.name);
    if let Some(replaced) = asked.topic(&topic.name).filter(|other| other.id != id) {
        context.audit(Operation::Delete, resource(), || json!({"id": replaced.id.to_string()}));
    }
    let details =
        || json!({"id": id.to_string(), "restored": true, "incomplete": restored.incomplete});
    context.audit(Operation::Create, resource(), details);
    Ok(restored)
}

fn describe(context: &Context, id: TopicId, topic: &TrashedTopic, held: &Holdings) -> TopicInTrash {
    // The disks may have nothing of a tiered topic.
    let image = context.parts.image.load();
    let pointers = (0..).take(topic.partitions.len()).filter_map(|it| image.remote.log(id, it));
    let tiered_bytes = pointers.filter(|it| it.is_tiered).map(|it| it.bytes).sum();
    TopicInTrash {
        name: topic.name.clone(),
        id,
        partitions: topic.partitions.len(),
        size_bytes: held.size_bytes(topic).max(tiered_bytes),
        deleted_at_ms: topic.deleted_at_ms,
        expires_at_ms: topic.deleted_at_ms.saturating_add(context.parts.admin.trash_retention_ms()),
        incomplete: held.incomplete(topic),
    }
}

/// Asks the running brokers with replicas of these topics what they have.
async fn holdings(
    parts: &Parts,
    image: &MetadataImage,
    ids: &[TopicId],
    pin: bool,
) -> BTreeMap<TopicId, Holdings> {
    let topics = ids.iter().filter_map(|id| image.trash.get(id));
    let mut brokers: BTreeSet<BrokerId> = topics.flat_map(|topic| topic.value.brokers()).collect();
    brokers.retain(|broker| image.brokers.contains_key(broker));
    let answers = join_all(brokers.iter().map(|broker| ask(parts, *broker, ids, pin))).await;
    let mut all: BTreeMap<TopicId, Holdings> = BTreeMap::new();
    for (broker, answer) in brokers.into_iter().zip(answers) {
        for (id, logs) in answer.unwrap_or_default() {
            all.entry(id).or_default().add(broker, &logs);
        }
    }
    all
}

/// `None` if the broker does not answer, or has no trash.
async fn ask(
    parts: &Parts,
    broker: BrokerId,
    ids: &[TopicId],
    pin: bool,
) -> Option<BTreeMap<TopicId, Vec<HeldLog>>> {
    if broker == parts.broker_id {
        return Some(own_holdings(parts, ids.to_vec(), pin).await);
    }
    let request = TrashRequest::Holdings { ids: ids.to_vec(), pin }.wrap();
    // Not over the pool's connection, on which it would hold up every change of the metadata.
    let call = async { Ok(parts.peers.connect(broker).await?.send(&request).await?) };
    let response: Result<_, PeerError> = tokio::time::timeout(PEER_TIMEOUT, call).await.ok()?;
    let response = response.inspect_err(|error| debug!(%broker, %error, "cannot list its trash"));
    Some(TrashReply::of(&response.ok()?)?.holdings)
}

async fn own_holdings(
    parts: &Parts,
    ids: Vec<TopicId>,
    pin: bool,
) -> BTreeMap<TopicId, Vec<HeldLog>> {
    let logs = parts.replicas.logs().clone();
    let of_topic = move |id: TopicId| {
        // What it will have is not known yet.
        if FolderDiscards::of(&logs).is_waiting(id) {
            return None;
        }
        let held = logs.trashed(id, pin).into_iter().map(|log| HeldLog {
            partition: log.name.partition,
            high_watermark: log.high_watermark,
            end_offset: log.end_offset,
            size_bytes: log.bytes,
            is_whole: log.is_whole,
        });
        Some((id, held.collect::<Vec<_>>()))
    };
    let found = tasks::spawn_blocking(move || ids.into_iter().filter_map(of_topic).collect());
    found.await.unwrap_or_default()
}
