//! The result of the last round that has copied the offsets of groups. The status shows it; a
//! promotion and a group's first member wait for the next one, to get the source's latest offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_client::admin::CommittedOffset;
use ottla_common::mirror::status::MirroredGroup;
use ottla_common::types::TopicPartition;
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
    /// The source's share groups that this cluster lacks. Their progress is not copied.
    pub share_groups: BTreeSet<String>,
}

pub(super) struct Followed {
    pub status: MirroredGroup,
    /// The source's offsets, in topics of the link, that have been dealt with.
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

impl Round {
    pub(super) fn groups(&self) -> Vec<MirroredGroup> {
        self.groups.values().map(|group| group.status.clone()).collect()
    }
}

#[derive(Default)]
pub(super) struct GroupRounds {
    pub wanted: Notify,
    pub last: watch::Sender<Round>,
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
}
