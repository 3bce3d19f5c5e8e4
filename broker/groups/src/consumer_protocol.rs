//! The data that consumers exchange through a classic group: each member's subscription, and the
//! assignment that the leader makes. Kafka calls this format `ConsumerProtocol`; it is not the
//! group protocol of KIP-848.
//!
//! The broker reads subscriptions to learn which topics a classic group consumes. It also needs the
//! format to serve classic members of a KIP-848 group, and to convert between both kinds of group.

use bytes::Bytes;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::records::consumer_protocol_assignment::{
    ConsumerProtocolAssignment, TopicPartition,
};
use ottla_protocol::messages::records::consumer_protocol_subscription::ConsumerProtocolSubscription;
use ottla_protocol::wire::{Decode, Encode, KafkaString, Reader, WireError};

use super::assignors::Assignment;

/// The protocol type of consumers.
pub(crate) const CONSUMER_PROTOCOL: &str = "consumer";

/// Reads a member's subscription, and its version, capped at the newest known one.
///
/// # Errors
/// Damaged bytes: clients may send anything.
pub(crate) fn read_subscription(
    metadata: &Bytes,
) -> Result<(i16, ConsumerProtocolSubscription), WireError> {
    let mut reader = Reader::new(metadata.clone());
    // As in Kafka: later versions begin with the fields of the known ones.
    let version = reader.i16()?.min(ConsumerProtocolSubscription::MAX_VERSION);
    Ok((version, ConsumerProtocolSubscription::decode(&mut reader, version)?))
}

/// Writes an assignment in a version that the client knows. Leaves out deleted topics.
///
/// # Errors
/// A name that is too long; no topic has one.
pub(crate) fn write_assignment(
    assignment: &Assignment,
    version: i16,
    image: &MetadataImage,
) -> Result<Bytes, WireError> {
    let topics = assignment.iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(*id)?;
        Some(TopicPartition {
            topic: (&*topic.name).into(),
            partitions: partitions.iter().copied().collect(),
        })
    });
    let assigned_partitions = topics.collect();
    let value = ConsumerProtocolAssignment { assigned_partitions, ..Default::default() };
    let version = version.clamp(0, ConsumerProtocolAssignment::MAX_VERSION);
    value.to_prefixed_bytes(version, version)
}

/// Reads an assignment. Leaves out deleted topics.
///
/// # Errors
/// Damaged bytes: the group's leader may send anything.
pub(crate) fn read_assignment(
    bytes: &Bytes,
    image: &MetadataImage,
) -> Result<Assignment, WireError> {
    let value = decode_assignment(bytes)?;
    let topics = value.assigned_partitions.iter();
    Ok(by_topic_id(topics.map(|topic| (&topic.topic, topic.partitions.as_slice())), image))
}

/// Whether the leader's assignor has put data of its own into an assignment.
pub(crate) fn has_user_data(assignment: &Bytes) -> bool {
    decode_assignment(assignment).is_ok_and(|it| it.user_data.is_some_and(|data| !data.is_empty()))
}

fn decode_assignment(bytes: &Bytes) -> Result<ConsumerProtocolAssignment, WireError> {
    if bytes.is_empty() {
        return Ok(ConsumerProtocolAssignment::default());
    }
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?.min(ConsumerProtocolAssignment::MAX_VERSION);
    ConsumerProtocolAssignment::decode(&mut reader, version)
}

/// Partitions by the id of their topic instead of its name. Leaves out deleted topics.
pub(crate) fn by_topic_id<'a>(
    topics: impl Iterator<Item = (&'a KafkaString, &'a [i32])>,
    image: &MetadataImage,
) -> Assignment {
    let mut assignment = Assignment::new();
    for (name, partitions) in topics.filter(|(_, partitions)| !partitions.is_empty()) {
        if let Some(topic) = image.topic(name) {
            assignment.entry(topic.id).or_default().extend(partitions);
        }
    }
    assignment
}
