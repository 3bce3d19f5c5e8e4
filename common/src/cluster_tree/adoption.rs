//! How far the adoption of a Kafka cluster has come. `ottla adopt` keeps more in the same node;
//! brokers read only the phase. A cluster that was not adopted has no such node.

use serde::{Deserialize, Serialize};

use super::mirrors::{decode_versioned, encode_versioned};
use super::{InvalidValue, decode};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdoptionPhase {
    /// Kafka's metadata is not in the tree yet, or only in part. No broker may start.
    Collecting,
    /// Brokers serve, but delete and compact nothing.
    Held,
    Confirmed,
    /// The tree is being made ready for Kafka. No broker may start.
    Returning,
    /// The folders are Kafka's again, or can be made so. No broker may start.
    Returned,
}

impl AdoptionPhase {
    pub const PATH: &str = "/cluster/adoption";

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        #[derive(Deserialize)]
        struct Stored {
            phase: AdoptionPhase,
        }
        decode::<Stored>(data).map(|stored| stored.phase)
    }
}

/// How far clients have asked to delete a partition's records during the hold. Without it, `ottla
/// adopt confirm` could not tell these records from lost ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedStart {
    pub offset: i64,
}

impl RequestedStart {
    pub const PARENT: &str = "/adoption/deleted";

    pub fn path(topic: &str, partition: i32) -> String {
        format!("{}/{topic}-{partition}", Self::PARENT)
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    pub fn decode(data: &[u8]) -> Result<Self, InvalidValue> {
        decode_versioned(data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_start_is_read() {
        let stored = include_bytes!("../../../tests/released/adoption/requested-start.json");
        assert_eq!(RequestedStart::decode(stored).unwrap(), RequestedStart { offset: 105 });
    }
}
