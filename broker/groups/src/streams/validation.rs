//! The checks of a StreamsGroupHeartbeat that need neither the group nor the cluster's topics.

use std::collections::BTreeSet;

use ottla_common::topic_name::is_valid_name;
use ottla_common::types::is_internal_name;
use ottla_metadata::limits::{CLIENT_TAGS_MAX, TOPOLOGY_PARTS_MAX};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, request};
use ottla_protocol::wire::KafkaString;

use super::layout::{repartition_counts, summary};
use super::topology::{Topology, named_topics};
use crate::decision::GroupError;
use crate::membership::progress::LEAVE_GROUP_STATIC_MEMBER_EPOCH;

fn invalid_topology(message: String) -> Result<(), GroupError> {
    Err(GroupError::new(ErrorCode::StreamsInvalidTopology, message))
}

/// Checks the names of the topics in a topology. This comes before their ACLs.
///
/// # Errors
/// STREAMS_INVALID_TOPOLOGY.
pub fn validate_names(topology: &request::Topology) -> Result<(), GroupError> {
    let parts = topology.subtopologies.len() + named_topics(topology).count();
    if parts > TOPOLOGY_PARTS_MAX {
        return invalid_topology(format!(
            "The topology has {parts} subtopologies and topics, and the limit is \
             {TOPOLOGY_PARTS_MAX}. Split the application."
        ));
    }
    let matching = |test: fn(&str) -> bool| {
        let mut names = BTreeSet::new();
        names.extend(named_topics(topology).map(KafkaString::as_str).filter(|name| test(name)));
        (!names.is_empty()).then(|| summary(names.into_iter()))
    };
    if let Some(names) = matching(is_internal_name) {
        return invalid_topology(format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        ));
    }
    match matching(|name| !is_valid_name(name)) {
        Some(names) => invalid_topology(format!("Topic names {names} are not valid topic names.")),
        None => Ok(()),
    }
}

/// Validates the fields of a heartbeat, after [`validate_names`].
pub(crate) fn validate(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let refuse = |message: &str| Err(GroupError::invalid_request(message));
    let mut parts = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if parts.any(|part| !part.source_topic_regex.is_empty()) {
        return refuse(
            "Regular expressions for source topics are not supported yet. Name the topics, or \
             use group.protocol=classic.",
        );
    }
    for (name, text) in [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ] {
        if text.is_some_and(|text| text.trim().is_empty()) {
            return refuse(&format!("{name} can't be empty."));
        }
    }
    let epoch = request.member_epoch;
    if epoch == 0 {
        validate_join(request)?;
    } else if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && request.instance_id.is_none() {
        return refuse("InstanceId can't be null.");
    } else if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        return refuse(&format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        ));
    }
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    if lists.iter().any(|list| list.is_some()) && lists.iter().any(|list| list.is_none()) {
        return refuse("If one task-type is non-null, all must be non-null.");
    }
    if epoch != 0 && request.topology.is_some() {
        return refuse("Topology can only be provided when (re-)joining.");
    }
    if request.client_tags.as_ref().is_some_and(|tags| tags.len() > CLIENT_TAGS_MAX) {
        return refuse(&format!("A member may have at most {CLIENT_TAGS_MAX} client tags."));
    }
    Ok(())
}

fn validate_join(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let refuse = |message: &str| Err(GroupError::invalid_request(message));
    if request.rebalance_timeout_ms == -1 {
        return refuse("RebalanceTimeoutMs must be provided in first request.");
    }
    for (name, list) in [
        ("ActiveTasks", &request.active_tasks),
        ("StandbyTasks", &request.standby_tasks),
        ("WarmupTasks", &request.warmup_tasks),
    ] {
        if list.as_ref().is_none_or(|list| !list.is_empty()) {
            return refuse(&format!("{name} must be empty when (re-)joining."));
        }
    }
    let Some(topology) = &request.topology else {
        return refuse("Topology must be non-null when (re-)joining.");
    };
    let mut ids = BTreeSet::new();
    for part in &topology.subtopologies {
        validate_subtopology(part)?;
        if !ids.insert(&part.subtopology_id) {
            return invalid_topology("Two subtopologies have the same ID.".to_owned());
        }
    }
    // Whether the counts can be computed does not depend on those of the source topics.
    match repartition_counts(&Topology::from_request(topology), |_| Some(1)) {
        Ok(_) => Ok(()),
        Err(message) => invalid_topology(message),
    }
}

fn validate_subtopology(part: &request::Subtopology) -> Result<(), GroupError> {
    let id = summary([part.subtopology_id.as_str()].into_iter());
    if let Some(topic) = part.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        return invalid_topology(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ));
    }
    if let Some(topic) = part.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
        let (name, count) = (&topic.name, topic.partitions);
        return invalid_topology(format!("Repartition topic {name} has {count} partitions."));
    }
    if part.source_topics.is_empty() && part.repartition_source_topics.is_empty() {
        return invalid_topology(format!("No source topics found for subtopology {id}"));
    }
    let are_below = |indexes: &[i16], len: usize| {
        indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < len))
    };
    let is_valid = |group: &request::CopartitionGroup| {
        are_below(&group.source_topics, part.source_topics.len())
            && are_below(&group.repartition_source_topics, part.repartition_source_topics.len())
    };
    if !part.copartition_groups.iter().all(is_valid) {
        return invalid_topology(format!(
            "A copartition group of subtopology {id} names a topic that it does not read."
        ));
    }
    Ok(())
}
