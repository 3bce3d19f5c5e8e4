//! DescribeTopicPartitions (key 75), version 0 (KIP-966).
//!
//! Behaviour:
//! - Returns the requested topics, or all if none is named, sorted by name. A response has a
//!   limited number of partitions, and a cursor at which the next request continues.
//! - A topic that the client may not describe is omitted if no topic is named. If named, it gets
//!   TOPIC_AUTHORIZATION_FAILED, whether or not it exists.
//! - The cursor names the first topic, which may have been deleted since, and its first partition.
//! - A partition without a leader has no ISR, as in Kafka. The ISR members that the tree keeps are
//!   listed in the ELR and the last known ELR. A replica that has crashed is left out of the ELR.
//!
//! Missing: nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::cluster_tree::LogHistory;
use ottla_common::topic_name::is_valid_name;
use ottla_metadata::image::{PartitionImage, TopicImage};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::describe_topic_partitions::request::Cursor as AskedCursor;
use ottla_protocol::messages::describe_topic_partitions::response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use super::shared::topics::{PartitionView, numbers};

pub(crate) fn handle(
    context: &Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let context = &context.clone().for_routing();
    let asked: BTreeSet<&str> = if request.topics.is_empty() {
        let names = context.image.topics.keys().map(|name| &**name);
        names
            .filter(|name| {
                context.is_authorized_unaudited(Operation::Describe, Resource::Topic(name))
            })
            .collect()
    } else {
        request.topics.iter().map(|topic| topic.name.as_str()).collect()
    };
    if request.cursor.as_ref().is_some_and(|cursor| cursor.partition_index < 0) {
        let refused = asked.into_iter().map(|name| DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::InvalidRequest.code(),
            name: Some(name.into()),
            ..DescribeTopicPartitionsResponseTopic::default()
        });
        let topics = refused.collect();
        return DescribeTopicPartitionsResponse {
            topics,
            ..DescribeTopicPartitionsResponse::default()
        };
    }
    let configured = context.parts.config.network.max_request_partition_size_limit;
    let limit = u32::try_from(request.response_partition_limit).unwrap_or(0).clamp(1, configured);
    let page = Page { context, left: usize::try_from(limit).unwrap_or(usize::MAX) };
    page.fill(asked, request.cursor.as_ref())
}

struct Page<'a> {
    context: &'a Context,
    /// The number of partitions that still fit.
    left: usize,
}

impl Page<'_> {
    fn fill(
        mut self,
        asked: BTreeSet<&str>,
        cursor: Option<&AskedCursor>,
    ) -> DescribeTopicPartitionsResponse {
        let mut response = DescribeTopicPartitionsResponse::default();
        let from = cursor.map_or("", |cursor| cursor.topic_name.as_str());
        for name in asked.range(from..) {
            let first = cursor.filter(|cursor| cursor.topic_name == *name);
            let first = first.map_or(0, |cursor| cursor.partition_index);
            if self.left == 0 {
                response.next_cursor = next(name, first);
                break;
            }
            if !self.context.is_authorized(Operation::Describe, Resource::Topic(name)) {
                response.topics.push(refusal(name, ErrorCode::TopicAuthorizationFailed));
                continue;
            }
            let Some(topic) = self.context.image.topic(name) else {
                response.topics.push(missing(name));
                continue;
            };
            let partitions = self.partitions(topic, first);
            let count = i32::try_from(partitions.len()).unwrap_or(i32::MAX);
            let end = first.saturating_add(count);
            response.topics.push(DescribeTopicPartitionsResponseTopic {
                name: Some(topic.name.clone().into()),
                topic_id: topic.id,
                is_internal: topic.is_internal(),
                partitions,
                topic_authorized_operations: self
                    .context
                    .authorized_operations(Resource::Topic(name)),
                ..DescribeTopicPartitionsResponseTopic::default()
            });
            if topic.partition(end).is_some() {
                response.next_cursor = next(name, end);
                break;
            }
        }
        response
    }

    /// The topic's partitions starting at `first`, as many as fit.
    fn partitions(
        &mut self,
        topic: &Arc<TopicImage>,
        first: i32,
    ) -> Vec<DescribeTopicPartitionsResponsePartition> {
        let skipped = usize::try_from(first).unwrap_or(0);
        let rest = topic.partitions.iter().skip(skipped).take(self.left);
        let partitions: Vec<_> = (first..)
            .zip(rest)
            .map(|(index, image)| partition(self.context, topic, index, image))
            .collect();
        self.left -= partitions.len();
        partitions
    }
}

fn next(topic: &str, partition_index: i32) -> Option<Cursor> {
    Some(Cursor { topic_name: topic.into(), partition_index, ..Cursor::default() })
}

fn missing(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let error = match is_valid_name(name) {
        true => ErrorCode::UnknownTopicOrPartition,
        false => ErrorCode::InvalidTopicException,
    };
    refusal(name, error)
}

fn refusal(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        name: Some(name.into()),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn partition(
    context: &Context,
    topic: &TopicImage,
    partition_index: i32,
    image: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let mut view = PartitionView::new(context, &topic.name, partition_index, image);
    let (mut eligible, mut last_known) = (image.elr.clone(), Vec::new());
    let (leader, _) = context.elected(&topic.name, partition_index, image);
    if leader.is_none() && context.image.features.has_eligible_replicas() {
        last_known = std::mem::take(&mut view.isr);
        eligible.extend(image.isr.iter().filter(|id| !image.elr.contains(id)));
        eligible.retain(|id| {
            let log = context.image.reported_log(*id, topic.id, partition_index);
            log.is_none_or(|it| it.history != LogHistory::Recovered && it.lost_from.is_none())
        });
    }
    DescribeTopicPartitionsResponsePartition {
        error_code: view.error.code(),
        partition_index,
        leader_id: view.leader_id,
        leader_epoch: view.leader_epoch,
        replica_nodes: view.replicas,
        isr_nodes: view.isr,
        eligible_leader_replicas: Some(numbers(&eligible)),
        last_known_elr: Some(last_known),
        offline_replicas: view.offline,
        ..DescribeTopicPartitionsResponsePartition::default()
    }
}
