//! Reads the progress of all groups that this broker coordinates: committed offsets from its own
//! shards, and the start offsets of share groups from their share coordinators.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ottla_common::types::TopicId;
use ottla_common::{panics, tasks};
use ottla_groups::shard::GroupPartition;
use ottla_metadata::image::MetadataImage;
use ottla_retention::position::{FirstCommit, PastCommit, Progress};
use tokio::time::{Instant, timeout_at};

use super::LagSources;
use crate::groups::Groups;
use crate::share::state_client::StateClient;

const SHARE_GROUPS_AT_ONCE: usize = 64;

/// The partitions that each shard's groups read; `None` for a shard that cannot be read now.
pub(super) type Commits = Vec<(i32, Option<Vec<GroupPartition>>)>;

/// The group, the topic and the partition.
pub(super) type Key = (Arc<str>, TopicId, i32);

pub(super) type PastCommits = HashMap<Key, Vec<PastCommit>>;

pub(super) fn key_of(read: &GroupPartition) -> Key {
    (read.group.clone(), read.topic_id, read.name.partition)
}

pub(super) async fn read(
    sources: &LagSources,
    image: &Arc<MetadataImage>,
    time_limit: Duration,
) -> Commits {
    let (groups, image) = (sources.groups.clone(), image.clone());
    // A shard is locked while it appends, which may wait for the disk.
    let reading = tasks::spawn_blocking(move || {
        let read = |shard| {
            let found = groups.read(shard, |machine| machine.group_partitions(&image));
            // A busy shard nearly always has records that wait for replicas.
            Some(found.ok()?.skip_commit())
        };
        groups.partitions().into_iter().map(|shard| (shard, read(shard))).collect()
    });
    let mut commits: Commits = panics::propagate(reading.await).unwrap_or_default();
    let (deadline, mut asking) = (Instant::now() + time_limit, Vec::new());
    for (_, of_shard) in &mut commits {
        let of_shard = of_shard.as_deref_mut().unwrap_or_default();
        for of_group in of_shard.chunk_by_mut(|one, other| one.group == other.group) {
            if of_group.iter().all(|partition| partition.is_shared) {
                asking.push(add_start_offsets(&sources.share_state, of_group));
            }
        }
    }
    // A silent share coordinator must not hold up the same other groups in every round.
    fastrand::shuffle(&mut asking);
    let all = stream::iter(asking).buffer_unordered(SHARE_GROUPS_AT_ONCE).count();
    let _ = timeout_at(deadline, all).await;
    for (_, of_shard) in &mut commits {
        // A negative offset stands for none.
        let has_begun = |read: &GroupPartition| read.progress.is_none_or(|at| at.offset >= 0);
        of_shard.iter_mut().for_each(|partitions| partitions.retain(has_begun));
    }
    commits
}

async fn add_start_offsets(state: &StateClient, of_group: &mut [GroupPartition]) {
    let Some(group) = of_group.first().map(|first| first.group.clone()) else { return };
    let ids: Vec<_> = of_group.iter().map(|read| (read.topic_id, read.name.partition)).collect();
    let summaries = state.summarize(&group, &ids).await;
    for (read, summary) in of_group.iter_mut().zip(summaries) {
        read.progress = summary.ok().map(|summary| Progress {
            offset: summary.start_offset,
            finished: summary.delivery_complete_count.max(0).into(),
            first: FirstCommit { offset: summary.start_offset, at_ms: 0, is_loaded: true },
            members: read.members,
        });
    }
}

/// The recent commits of groups in partitions, each given with its shard. Ages are as of `at_ms`.
pub(super) async fn read_past(
    groups: &Groups,
    wanted: Vec<(i32, GroupPartition)>,
    at_ms: i64,
) -> PastCommits {
    let groups = groups.clone();
    let reading = tasks::spawn_blocking(move || {
        let past = |(shard, read): (i32, GroupPartition)| {
            let found =
                groups.read(shard, |machine| machine.past_commits(&read.group, &read.name, at_ms));
            Some((key_of(&read), found.ok()?.skip_commit()?))
        };
        wanted.into_iter().filter_map(past).collect()
    });
    panics::propagate(reading.await).unwrap_or_default()
}
