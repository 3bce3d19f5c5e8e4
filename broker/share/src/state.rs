//! The durable state of a share partition, and the changes that its leader writes.
//!
//! In Kafka's terms the state is a start offset, below which all records are finished, and batches
//! of offsets above it. An offset without a batch has not been delivered.
//!
//! A record that waits for its time or its key holds the start offset back, and the batches behind
//! it would grow without bound. So Ottla adds a [`Frontier`]: below it, an offset without a batch
//! is finished, unless it waits in one of the [`Zone`]s. Kafka ignores the frontier and delivers
//! those offsets again, which loses nothing.

pub(crate) mod batches;
pub(crate) mod tags;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ottla_protocol::uuid::Uuid;

pub use batches::{DeliveryState, StateBatch};

/// The start offset of a share partition whose leader has yet to choose one; also an unknown count.
pub const UNSET: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId {
    pub topic_id: Uuid,
    pub partition: i32,
}

/// Names a share partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    pub group_id: Arc<str>,
    pub id: PartitionId,
}

impl ShareKey {
    /// Parses the key of FindCoordinator. A group's id may contain colons.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = parts.next()?.parse().ok()?;
        let group_id = parts.next().filter(|group_id| !group_id.trim().is_empty())?.into();
        Some(Self { group_id, id: PartitionId { topic_id, partition } })
    }
}

/// The key of FindCoordinator, whose hash chooses the partition of `__share_group_state`.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, self.id.topic_id, self.id.partition)
    }
}

/// A delayed record's place in the order of release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    pub offset: i64,
}

/// The configs under which a zone was first read. It is read again under the same ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayRule {
    pub header: Arc<str>,
    pub is_read_committed: bool,
}

/// A range of offsets with delayed records. Their times are in the log, so one threshold says
/// which of them still wait: those whose [`Due`] is `next` or later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    pub first_offset: i64,
    pub last_offset: i64,
    pub next: Due,
    /// How many records wait.
    pub count: i64,
    /// The longest time from the timestamp of a record to its release, to compare with retention.
    pub delay_max_ms: i64,
    pub rule: DelayRule,
}

/// How far the leader has accounted for every record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    /// The first offset that the leader has not looked at.
    pub offset: i64,
    /// No record with a later time has left a zone or was kept out of one. Unlike the clock, it
    /// never goes back while there are zones.
    pub horizon_ms: i64,
    /// From this offset on, all records were read under one [`DelayRule`].
    pub uniform_from: i64,
}

/// The part of a state or a change that Kafka does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extension {
    pub frontier: Frontier,
    /// All zones of a state, or the new and changed ones of a change. In ascending order.
    pub zones: Vec<Zone>,
    /// In a change: the first offsets of zones that no longer exist.
    pub removed_zones: Vec<i64>,
}

/// The progress of a share partition: all of it, or a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// [`UNSET`] in a change leaves it as it is.
    pub start_offset: i64,
    /// The finished records from the start offset on (KIP-1226), or [`UNSET`].
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
    pub extension: Option<Extension>,
}

impl Progress {
    /// Nothing has been delivered from `start_offset` on.
    pub fn starting_at(start_offset: i64) -> Self {
        let delivery_complete_count = if start_offset < 0 { UNSET } else { 0 };
        Self { start_offset, delivery_complete_count, batches: Vec::new(), extension: None }
    }

    /// Applies a change. Applying it twice has the effect of once.
    pub fn apply(&mut self, change: &Self) {
        if change.start_offset >= self.start_offset {
            self.start_offset = change.start_offset;
            self.delivery_complete_count = change.delivery_complete_count;
        }
        if let Some(change) = &change.extension {
            self.extension.get_or_insert_default().apply(change);
        }
        let start_offset = self.start_offset;
        self.extension.take_if(|extension| extension.frontier.offset <= start_offset);
        let frontier = self.extension.as_ref().map_or(0, |extension| extension.frontier.offset);
        self.batches = batches::combine(std::mem::take(&mut self.batches), &change.batches);
        batches::trim(&mut self.batches, start_offset, frontier);
    }
}

impl Extension {
    fn apply(&mut self, change: &Self) {
        self.frontier = change.frontier;
        if change.zones.is_empty() && change.removed_zones.is_empty() {
            return;
        }
        let by_offset = |zone: Zone| (zone.first_offset, zone);
        let mut zones: BTreeMap<i64, Zone> = self.zones.drain(..).map(by_offset).collect();
        for first_offset in &change.removed_zones {
            zones.remove(first_offset);
        }
        zones.extend(change.zones.iter().cloned().map(by_offset));
        self.zones = zones.into_values().collect();
    }
}

/// What a new leader reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    pub state_epoch: i32,
    pub progress: Progress,
}

/// What the lag of a share partition follows from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// [`UNSET`] if there is no state, or no record was fetched yet.
    pub start_offset: i64,
    /// [`UNSET`] if unknown.
    pub delivery_complete_count: i32,
}
