//! Which partitions each member's `application.server` serves, for interactive queries.
//!
//! A member gets the list when its *endpoint information epoch* differs from the group's. Here that
//! is a hash of the list, not a counter, so it means the same on the next coordinator.

use std::hash::Hasher;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::streams_group_heartbeat::response::{
    Endpoint, EndpointToPartitions, TopicPartition,
};

use super::member::StreamsMember;
use super::tasks::TaskRole;
use super::topology::{Topology, inputs};
use crate::membership::epochs::{Fnv, count};

/// A hash of a member's entry in the list; 0 if it has no endpoint.
pub(super) fn digest(member: &StreamsMember) -> u64 {
    let Some((host, port)) = &member.metadata.endpoint else { return 0 };
    let mut hash = Fnv::default();
    hash.write(host.as_bytes());
    hash.write(&port.to_be_bytes());
    for ((role, subtopology), partitions) in &member.progress.assigned {
        // No text contains the first byte.
        hash.write(&[0xff, *role as u8]);
        hash.write(subtopology.as_bytes());
        partitions.keys().for_each(|partition| hash.write(&partition.to_be_bytes()));
    }
    mix(hash.finish())
}

/// The finalizer of SplitMix64. The FNV hashes of similar inputs differ by small multiples of one
/// number, so their sums could cancel when two members swap tasks.
fn mix(hash: u64) -> u64 {
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// The epoch for the sum of all digests. Without endpoints it is 0, with which clients start.
pub(super) fn epoch(sum: u64, metadata_hash: i64) -> i32 {
    if sum == 0 {
        return 0;
    }
    let hash = mix(sum ^ u64::from_be_bytes(metadata_hash.to_be_bytes()));
    i32::try_from(hash >> 33).unwrap_or(1).max(1)
}

/// A member's entry in the list, if it has an endpoint.
pub(super) fn entry(
    member: &StreamsMember,
    topology: &Topology,
    image: &MetadataImage,
) -> Option<EndpointToPartitions> {
    let (host, port) = member.metadata.endpoint.clone()?;
    let user_endpoint = Endpoint { host, port, ..Endpoint::default() };
    let mut entry = EndpointToPartitions { user_endpoint, ..EndpointToPartitions::default() };
    for ((role, subtopology), tasks) in &member.progress.assigned {
        let list = match role {
            TaskRole::Active => &mut entry.active_partitions,
            TaskRole::Standby | TaskRole::Warmup => &mut entry.standby_partitions,
        };
        for topic in topology.subtopology(subtopology).into_iter().flat_map(inputs) {
            let end = image.topic(topic).map_or(0, |topic| count(topic.partitions.len()));
            let partitions: Vec<i32> = tasks.range(..end).map(|(number, _)| *number).collect();
            if !partitions.is_empty() {
                let topic = topic.clone();
                list.push(TopicPartition { topic, partitions, ..TopicPartition::default() });
            }
        }
    }
    Some(entry)
}
