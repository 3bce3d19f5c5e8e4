//! The topics in which brokers keep the cluster's own state, and what guards them. Brokers refuse
//! to add partitions to them, to delete their records, and to change the configs that keep those
//! records. Tools warn before they delete one, and `ottla apply` prunes none of their configs.

use crate::types::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};

/// The default of `schema.registry.topic`, and the name that other registries use.
pub const SCHEMAS: &str = "_schemas";

const COMPACTED: &[(&str, &str)] = &[("cleanup.policy", "compact")];

/// Its coordinator needs every record until it deletes them itself.
const KEPT_WHOLE: &[(&str, &str)] =
    &[("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardedTopic {
    /// What happens without the topic, as a clause.
    pub loss: &'static str,
    /// With any other value, retention or compaction removes records that are needed.
    pub fixed_configs: &'static [(&'static str, &'static str)],
}

impl GuardedTopic {
    /// `None` for an ordinary topic. `schemas` is the value of `schema.registry.topic`.
    ///
    /// Unlike [`is_internal_name`](crate::types::is_internal_name), this includes the registry's
    /// topic. That is an ordinary one in Kafka's protocol, since other registries write to it.
    pub fn named(name: &str, schemas: &str) -> Option<Self> {
        let (loss, fixed_configs) = match name {
            CONSUMER_OFFSETS => ("every group loses its members and committed offsets", COMPACTED),
            TRANSACTION_STATE => {
                ("open transactions never end, and block read_committed consumers", COMPACTED)
            }
            SHARE_GROUP_STATE => {
                ("every share group forgets which records it has finished", KEPT_WHOLE)
            }
            _ if name == schemas => {
                ("the registry loses all schemas, and records cannot be decoded", COMPACTED)
            }
            _ => return None,
        };
        Some(Self { loss, fixed_configs })
    }
}
