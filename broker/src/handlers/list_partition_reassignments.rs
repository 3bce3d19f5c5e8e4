//! ListPartitionReassignments (key 46), version 0.
//!
//! Behaviour:
//! - Lists the partitions that are being reassigned, among the requested ones or, if the topic list
//!   is null, all. An empty list selects none. Omits partitions that are unknown.
//!
//! Version notes: 0 is flexible already.
//!
//! Missing: nothing.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::BrokerId;
use ottla_metadata::image::TopicImage;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_partition_reassignments::response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use ottla_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

use super::shared::authorization::{Operation, Resource};
use super::shared::context::Context;
use crate::controller::reassignment::is_reassigning;

pub(crate) fn handle(
    context: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if !context.is_authorized(Operation::Describe, Resource::Cluster) {
        return ListPartitionReassignmentsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..ListPartitionReassignmentsResponse::default()
        };
    }
    let image = &context.image;
    let moving = match request.topics {
        None => image.topics.values().filter_map(|topic| moving_of(topic, |_| true)).collect(),
        Some(topics) => {
            // Merge duplicate topics, so that each is searched only once.
            let mut asked: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
            for topic in &topics {
                asked.entry(&topic.name).or_default().extend(&topic.partition_indexes);
            }
            let moving = asked.into_iter().filter_map(|(name, numbers)| {
                moving_of(image.topic(name)?, |number| numbers.contains(&number))
            });
            moving.collect()
        }
    };
    ListPartitionReassignmentsResponse {
        topics: moving,
        ..ListPartitionReassignmentsResponse::default()
    }
}

fn moving_of(topic: &TopicImage, asked: impl Fn(i32) -> bool) -> Option<OngoingTopicReassignment> {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    let numbered = (0_i32..).zip(&topic.partitions);
    let moving = numbered.filter(|(number, partition)| asked(*number) && is_reassigning(partition));
    let partitions: Vec<_> = moving
        .map(|(partition_index, partition)| OngoingPartitionReassignment {
            partition_index,
            replicas: ids(&partition.replicas),
            adding_replicas: ids(&partition.adding),
            removing_replicas: ids(&partition.removing),
            ..OngoingPartitionReassignment::default()
        })
        .collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment {
        name: (&*topic.name).into(),
        partitions,
        ..OngoingTopicReassignment::default()
    })
}
