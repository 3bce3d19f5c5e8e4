//! Lists and acknowledges lost records, and takes an operator's decision about a transaction:
//! Ottla's addition to DescribeCluster.
//!
//! The list has the topics that the client may describe. A change needs Alter on the cluster, and
//! is answered when all live brokers know of it.

use futures_util::future::try_join_all;
use ottla_common::cluster_tree::{InterruptedTransaction, PartitionLosses};
use ottla_common::types::TopicId;
use ottla_diagnostics::lost_records::{
    ACKNOWLEDGED_PARTITIONS_MAX, Decision, ListedLosses, LossListing, LossRequest,
};
use ottla_protocol::ErrorCode;
use ottla_protocol::additions::{LOSSES_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use serde_json::json;

use crate::admin::AdminError;
use crate::handlers::Served;
use crate::handlers::shared::authorization::{Operation, Resource};
use crate::handlers::shared::context::Context;
use crate::replication::background::losses::LossError;

pub(super) fn handle(context: Context, request: &DescribeClusterRequest) -> Served {
    let asked = json_of(&request.unknown_tagged_fields, LOSSES_TAG);
    Served::Later(Box::pin(async move {
        let mut response = DescribeClusterResponse::default();
        match serve(&context, asked).await {
            Ok(listing) => response.unknown_tagged_fields.push(json_field(LOSSES_TAG, &listing)),
            Err(AdminError { code, message }) => {
                (response.error_code, response.error_message) = (code.code(), Some(message.into()));
            }
        }
        context.reply(response)
    }))
}

fn invalid(text: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::InvalidRequest, text)
}

fn failed(error: LossError) -> AdminError {
    match error {
        LossError::Coordination(error) => AdminError::from_client(&error),
        LossError::Refused(reason) => invalid(reason),
        LossError::Unreadable(..) => {
            AdminError::new(ErrorCode::UnknownServerError, error.to_string())
        }
    }
}

async fn serve(context: &Context, request: Option<LossRequest>) -> Result<LossListing, AdminError> {
    let request = request.ok_or_else(|| invalid("This broker does not know the request."))?;
    match &request {
        LossRequest::List => return Ok(list(context)),
        _ if !context.is_authorized(Operation::Alter, Resource::Cluster) => {
            let (code, message) = Resource::Cluster.denial();
            return Err(AdminError::new(code, message));
        }
        LossRequest::Acknowledge(seen) if seen.len() > ACKNOWLEDGED_PARTITIONS_MAX => {
            return Err(invalid(format!("The limit is {ACKNOWLEDGED_PARTITIONS_MAX} partitions.")));
        }
        LossRequest::Acknowledge(seen) => {
            try_join_all(seen.iter().map(|seen| acknowledge(context, seen))).await?;
        }
        LossRequest::Decide(decision) => {
            let topic_id = topic_id(context, &decision.topic)?;
            let decide = |losses: &mut _| decide(losses, decision);
            context
                .parts
                .losses
                .change(topic_id, decision.partition, decide)
                .await
                .map_err(failed)?;
        }
    }
    context.audit(Operation::Alter, Resource::Cluster, || json!({"lost_records": request}));
    context.parts.peers.catch_up_with(&context.parts.image.load()).await;
    Ok(LossListing::default())
}

fn may_describe(context: &Context, topic: &str) -> bool {
    context.is_authorized_unaudited(Operation::Describe, Resource::Topic(topic))
}

fn list(context: &Context) -> LossListing {
    let image = &context.image;
    let all = image.losses.iter().filter_map(|(&(topic_id, partition), losses)| {
        let topic = image.topic_by_id(topic_id).filter(|it| may_describe(context, &it.name))?;
        let losses = PartitionLosses::clone(losses);
        Some(ListedLosses { topic: topic.name.to_string(), partition, losses })
    });
    let mut partitions: Vec<_> = all.collect();
    partitions.sort_by(|one, other| one.topic.cmp(&other.topic));
    LossListing { partitions }
}

fn topic_id(context: &Context, name: &str) -> Result<TopicId, AdminError> {
    if !may_describe(context, name) {
        let (code, message) = Resource::Topic(name).denial();
        return Err(AdminError::new(code, message));
    }
    let unknown =
        || AdminError::new(ErrorCode::UnknownTopicOrPartition, "The topic does not exist.");
    context.image.topic(name).map(|topic| topic.id).ok_or_else(unknown)
}

async fn acknowledge(context: &Context, seen: &ListedLosses) -> Result<(), AdminError> {
    let acknowledge = |losses: &mut PartitionLosses| {
        let known = losses.records.iter_mut().filter(|known| seen.losses.records.contains(known));
        known.for_each(|known| known.is_acknowledged = true);
        Ok(())
    };
    let topic_id = topic_id(context, &seen.topic)?;
    context.parts.losses.change(topic_id, seen.partition, acknowledge).await.map_err(failed)
}

fn decide(losses: &mut PartitionLosses, decision: &Decision) -> Result<(), &'static str> {
    let mut known = losses.transactions.iter_mut();
    let meant = known
        .find(|it| (it.producer_id, it.gap.start) == (decision.producer_id, decision.gap_offset))
        .ok_or("No such transaction waits for a decision.")?;
    if *meant.outcome.get_or_insert(decision.outcome) != decision.outcome {
        return Err("The transaction has another outcome already.");
    }
    let gap = meant.gap.clone();
    if !InterruptedTransaction::markers_fit(&losses.transactions, &gap) {
        return Err(
            "Each lost offset has another transaction's marker, so this one has continued.",
        );
    }
    Ok(())
}
