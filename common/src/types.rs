//! Identifiers that all crates share. Offsets, epochs and positions stay plain integers, always
//! named with their owner (`leader_epoch`, `base_offset`); identifiers, which are never computed
//! with, have their own types.

use std::fmt;
use std::sync::Arc;

pub use ottla_protocol::uuid::Uuid;
use serde::{Deserialize, Serialize};

/// The internal topic of groups and committed offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The internal topic of transactional ids.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The internal topic of Kafka's share groups.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";

/// Whether brokers keep their own state in a topic. Clients may not write to it directly.
pub fn is_internal_name(topic: &str) -> bool {
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE].contains(&topic)
}

/// The partition of an internal topic that holds the state of a group or a transactional id.
pub fn partition_for(id: &str, partitions: i32) -> i32 {
    // Java's `String.hashCode`. As in Kafka, `i32::MIN` has no absolute value and counts as 0.
    let add = |hash: i32, unit: u16| hash.wrapping_mul(31).wrapping_add(i32::from(unit));
    id.encode_utf16().fold(0, add).checked_abs().unwrap_or(0) % partitions.max(1)
}

macro_rules! integer_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

integer_id! {
    /// Kafka's `broker.id`, unique in a cluster. Valid ids are not negative.
    BrokerId(i32)
}
integer_id! {
    /// Identifies one registration of a broker: the zxid that created its node.
    BrokerEpoch(i64)
}
integer_id! {
    /// A member of a coordinator ensemble.
    MemberId(u64)
}
integer_id! {
    /// A session with the coordinator. Valid ids are not zero.
    SessionId(i64)
}
integer_id! {
    /// The position of a change in the total order of all changes of the coordinator's tree.
    Zxid(i64)
}
integer_id! {
    /// An idempotent producer (KIP-98); `-1` means none.
    ProducerId(i64)
}

impl BrokerEpoch {
    /// Before all registrations.
    pub const NONE: Self = Self(-1);

    /// Whether the broker had registered when the change `zxid` was made.
    pub fn began_by(self, zxid: Zxid) -> bool {
        self.0 <= zxid.0
    }
}

impl ProducerId {
    /// In batches of producers that are not idempotent.
    pub const NONE: Self = Self(-1);
}

/// How far the zxid jumps when a new ensemble is made of a backup or a survivor: three years of
/// 10,000 changes a second.
pub const ZXID_STEP: u64 = 1 << 40;

/// A topic's identifier. A topic that is deleted and created again gets a new one.
pub type TopicId = Uuid;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }
}

/// `topic-partition`, as Kafka names the folder of a partition's log.
impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uuid_survives_a_round_trip_as_text() {
        let id = Uuid::random().unwrap();
        assert_eq!(id.to_string().len(), 22);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(Uuid::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert!("short".parse::<Uuid>().is_err());
    }
}
