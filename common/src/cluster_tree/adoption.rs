//! How far the adoption of a Kafka cluster has come. `ottla adopt` keeps more in the same node;
//! brokers read only the phase. A cluster that was not adopted has no such node.

use serde::{Deserialize, Serialize};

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
