//! Keeps this registry from writing to a topic that another one writes.
//!
//! Confluent's registry and Karapace elect their writer in a group of the protocol type `sr`. We
//! ask for such a group whenever the topic's last record is not ours. A registry that starts after
//! our last write is noticed as well: Confluent's writes a NOOP when it is elected, before it
//! decides anything, and that record makes our conditional append fail.

use ottla_common::types::{BrokerId, CONSUMER_OFFSETS};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_groups::ListGroupsRequest;
use ottla_registry::ApiError;

use super::{Schemas, Setback};

const PROTOCOL_TYPE: &str = "sr";

/// The topic that other registries use by default.
const USUAL_TOPIC: &str = ottla_common::internal_topics::SCHEMAS;

/// The states of a group that has members.
const LIVE_STATES: [&str; 3] = ["PreparingRebalance", "CompletingRebalance", "Stable"];

/// Fails if another registry is running that may write to our topic.
pub(super) async fn check(schemas: &Schemas, is_empty: bool) -> Result<(), Setback> {
    let (image, topic) = (schemas.image.load(), &schemas.topic);
    let Some(offsets) = image.topic(CONSUMER_OFFSETS) else { return Ok(()) };
    if is_empty && topic != USUAL_TOPIC {
        return Ok(());
    }
    // No broker lists a group that has no coordinator, but its members may still write.
    let is_live = |leader: BrokerId| image.brokers.contains_key(&leader);
    if !is_empty && !offsets.partitions.iter().all(|it| it.leader.is_some_and(is_live)) {
        let text = format!(
            "Cannot tell whether another registry runs: a partition of {CONSUMER_OFFSETS} has no \
             leader."
        );
        return Err(Setback::Passing(ApiError::new(50003, text)));
    }
    // A broker that has just become a group's coordinator must know that before it is asked.
    schemas.catch_up.catch_up_with(&image).await;
    let own_id = schemas.leader.own_id();
    let led = (0..).zip(&offsets.partitions).filter(|(_, it)| it.leader == Some(own_id));
    let led: Vec<i32> = led.map(|(number, _)| number).collect();
    for broker in image.brokers.keys().copied() {
        let found = match broker == own_id {
            true => own_group(schemas, &led),
            false => group_at(schemas, broker).await,
        };
        let found = found.map_err(|error| {
            let text = format!("Cannot ask broker {broker} whether another registry runs: {error}");
            Setback::Passing(ApiError::new(50003, text))
        })?;
        if let Some(group) = found {
            let text = format!(
                "Another schema registry is running (group '{group}'), so this one only reads the \
                 topic {topic}. Stop the other one, or set schema.registry.topic to a new topic."
            );
            return Err(Setback::Final(ApiError::new(42205, text)));
        }
    }
    Ok(())
}

/// A live group of registries in the partitions that this broker leads.
fn own_group(schemas: &Schemas, partitions: &[i32]) -> Result<Option<String>, ErrorCode> {
    for partition in partitions.iter().copied() {
        let listed = schemas.groups.read(partition, |shard| shard.list())?.skip_commit();
        let mut live = listed.into_iter().filter(|group| LIVE_STATES.contains(&group.state));
        if let Some(group) = live.find(|group| group.protocol_type == PROTOCOL_TYPE) {
            return Ok(Some(group.id.to_string()));
        }
    }
    Ok(None)
}

async fn group_at(schemas: &Schemas, broker: BrokerId) -> Result<Option<String>, ErrorCode> {
    let states_filter = LIVE_STATES.map(Into::into).into();
    let request = ListGroupsRequest { states_filter, ..ListGroupsRequest::default() };
    let response = schemas.leader.ask(broker, &request).await?;
    let found = response.groups.iter().find(|group| group.protocol_type.as_str() == PROTOCOL_TYPE);
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(found.map(|group| group.group_id.to_string())),
        error => Err(error),
    }
}
