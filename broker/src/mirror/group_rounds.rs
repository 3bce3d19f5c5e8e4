//! The result of the last round that has copied the offsets of groups. The status shows it; a
//! promotion and a group's first member wait for the next one, to get the source's latest offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::mirror::comparison::Mismatch;
use ottla_common::mirror::status::MirroredGroup;
use ottla_common::types::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::error::OffsetsError;

#[derive(Clone, Default)]
pub(super) struct Round {
    pub started_at: Option<Instant>,
    /// When the last round without a failure started.
    pub complete_at: Option<Instant>,
    /// The partitions of `__consumer_offsets` that it was for.
    pub shards: Vec<i32>,
    pub failure: Option<OffsetsError>,
    pub groups: Arc<BTreeMap<String, Arc<Followed>>>,
}

#[derive(Default)]
pub(super) struct Followed {
    pub status: MirroredGroup,
    /// The link's topics in which the group has offsets at the source, also withheld ones.
    pub topics: BTreeSet<Arc<str>>,
    /// Whether it has members at the source, and no offset there. It may read any topic.
    pub may_read_any: bool,
    /// Whether members at the source may have committed offsets that are not dealt with yet.
    pub may_have_committed: bool,
    /// The source's offsets that have been dealt with.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// The first that was found.
    pub mismatch: Option<Mismatch>,
}

impl Followed {
    pub(super) fn uses_link(&self) -> bool {
        self.may_read_any || !self.topics.is_empty()
    }
}

impl Round {
    /// Whether it has tried to read all groups of this partition of `__consumer_offsets`.
    pub(super) fn covers(&self, shard: i32) -> bool {
        self.complete_at.is_some() && self.shards.contains(&shard)
    }

    pub(super) fn groups(&self) -> Vec<MirroredGroup> {
        let groups = self.groups.values().filter(|group| group.uses_link());
        groups.map(|group| group.status.clone()).collect()
    }
}

#[derive(Default)]
pub(super) struct GroupRounds {
    pub wanted: Notify,
    pub last: watch::Sender<Round>,
    /// The group of each first member that waits for a round. They get one during a pause too.
    joining: Mutex<Vec<String>>,
}

/// Keeps a group among those that are joining.
pub(super) struct Joining<'a> {
    rounds: &'a GroupRounds,
    group: &'a str,
}

impl Drop for Joining<'_> {
    fn drop(&mut self) {
        let mut joining = self.rounds.joining.lock();
        if let Some(at) = joining.iter().position(|group| group == self.group) {
            joining.swap_remove(at);
        }
    }
}

impl GroupRounds {
    pub(super) fn last(&self) -> Round {
        self.last.borrow().clone()
    }

    /// The result of a round that starts after this call.
    pub(super) async fn next(&self) -> Round {
        let (asked_at, mut rounds) = (Some(Instant::now()), self.last.subscribe());
        self.wanted.notify_one();
        // The sender lives as long as `self`.
        let _ = rounds.wait_for(|round| round.started_at >= asked_at).await;
        self.last()
    }

    pub(super) fn join<'a>(&'a self, group: &'a str) -> Joining<'a> {
        self.joining.lock().push(group.to_owned());
        Joining { rounds: self, group }
    }

    pub(super) fn joining(&self) -> BTreeSet<String> {
        self.joining.lock().iter().cloned().collect()
    }
}
