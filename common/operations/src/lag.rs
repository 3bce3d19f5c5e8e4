//! The lag of groups: how many records follow their committed offsets, or in a share group how many
//! are not finished.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use serde::Serialize;
use tokio::time::timeout;

use super::record_offsets::{self, ANSWER_TIMEOUT, Listing, RecordCounter};
use ottla_client::admin::{Admin, ShareOffset};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use progress::GroupProgress;

/// How long the offsets of all groups may take, with retries while their coordinators move.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(120);

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The committed offsets of a group, and the end offsets of its partitions.
#[derive(Debug, Default)]
pub struct Lags {
    /// Of a share group, its start offsets.
    pub committed: Offsets,
    pub ends: Offsets,
    /// Why some partitions have no end offset. They do not count in the total.
    pub failures: Vec<(TopicPartition, ClientError)>,
    /// The unread records of the partitions in `ends`.
    unread: Offsets,
    starts: Offsets,
}

impl Lags {
    /// The lags of a group of any kind.
    pub async fn of(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let progress = GroupProgress::read(admin, group).await?;
        Ok(Self::of_each(admin, vec![progress], ANSWER_TIMEOUT).await.pop().unwrap_or_default())
    }

    /// The lags of these groups, or of all that read topics if none are named. Each partition is
    /// asked once, however many groups read it.
    pub async fn of_groups(
        admin: &Admin,
        named: Vec<String>,
    ) -> Result<Vec<(String, Self)>, ClientError> {
        let listed = if named.is_empty() {
            progress::list(admin, GROUPS_TIMEOUT).await?
        } else {
            named.into_iter().map(|group| (group, None)).collect()
        };
        let read = progress::complete(admin, listed, GROUPS_TIMEOUT).await;
        Ok(Self::with_names(admin, read.into_iter().collect::<Result<_, _>>()?, ANSWER_TIMEOUT)
            .await)
    }

    /// The lags of these committed offsets. Does not wait for partitions without a leader.
    pub async fn between(admin: &Admin, committed: Offsets) -> Self {
        let progress = GroupProgress { committed, unfinished: Offsets::new() };
        Self::of_each(admin, vec![progress], ANSWER_TIMEOUT).await.pop().unwrap_or_default()
    }

    async fn with_names(
        admin: &Admin,
        read: Vec<(String, GroupProgress)>,
        time_limit: Duration,
    ) -> Vec<(String, Self)> {
        let (names, progress): (Vec<_>, _) = read.into_iter().unzip();
        names.into_iter().zip(Self::of_each(admin, progress, time_limit).await).collect()
    }

    async fn of_each(admin: &Admin, groups: Vec<GroupProgress>, time_limit: Duration) -> Vec<Self> {
        let names: BTreeSet<_> = groups.iter().flat_map(|group| group.committed.keys()).collect();
        let names: Vec<TopicPartition> = names.into_iter().cloned().collect();
        let list = |timestamp| {
            record_offsets::list(
                admin.cluster(),
                &names,
                timestamp,
                Isolation::ReadUncommitted,
                time_limit,
            )
        };
        let (Listing { offsets: ends, failures, .. }, Listing { offsets: starts, .. }) =
            tokio::join!(list(LATEST_TIMESTAMP), list(EARLIEST_TIMESTAMP));
        let first_unread = |name: &TopicPartition, committed: i64| {
            starts.get(name).map_or(committed, |start| committed.max(*start))
        };
        let mut counters: BTreeMap<_, _> =
            ends.iter().map(|(name, end)| (name.clone(), RecordCounter::new(*end))).collect();
        for (name, committed) in groups.iter().flat_map(|group| &group.committed) {
            if let Some(counter) = counters.get_mut(name) {
                counter.add_start(first_unread(name, *committed));
            }
        }
        let _ = timeout(time_limit, record_offsets::count(admin.cluster(), &mut counters)).await;
        let failures = BTreeMap::from_iter(failures);
        let of_group = |GroupProgress { committed, unfinished }| {
            let mut lags = Self::default();
            for (name, offset) in &committed {
                lags.starts.extend(starts.get(name).map(|start| (name.clone(), *start)));
                lags.ends.extend(ends.get(name).map(|end| (name.clone(), *end)));
                lags.failures.extend(failures.get(name).map(|error| (name.clone(), error.clone())));
                let Some(counter) = counters.get(name) else { continue };
                // Two upper bounds: ours counts finished records, and the broker's deleted ones.
                let records = counter.records_from(first_unread(name, *offset));
                let unread = unfinished.get(name).map_or(records, |count| records.min(*count));
                lags.unread.insert(name.clone(), unread);
            }
            Self { committed, ..lags }
        };
        groups.into_iter().map(of_group).collect()
    }

    /// How far the committed offset lies before the log's start; negative if it lies after it.
    pub fn gap(&self, name: &TopicPartition) -> Option<i64> {
        Some(self.starts.get(name)?.saturating_sub(*self.committed.get(name)?))
    }

    /// The unread records of a partition, without transaction markers and aborted records.
    pub fn lag(&self, name: &TopicPartition) -> Option<i64> {
        self.unread.get(name).copied()
    }

    pub fn total(&self) -> i64 {
        self.committed.keys().filter_map(|name| self.lag(name)).sum()
    }
}

pub async fn committed_offsets(admin: &Admin, group: &str) -> Result<Offsets, ClientError> {
    let committed = admin.group_offsets(group).await?;
    Ok(committed.into_iter().map(|(name, committed)| (name, committed.offset)).collect())
}

/// The start offsets of a share group, in the partitions that have one.
pub fn start_offsets(progress: &BTreeMap<TopicPartition, ShareOffset>) -> Offsets {
    progress.iter().filter_map(|(name, offset)| Some((name.clone(), offset.start?))).collect()
}

/// The end offsets of partitions, and the errors of those that have none.
pub async fn end_offsets(
    admin: &Admin,
    names: &[TopicPartition],
) -> (Offsets, Vec<(TopicPartition, ClientError)>) {
    offsets_now(admin, names, LATEST_TIMESTAMP).await
}

/// The offsets at a timestamp of ListOffsets, and the errors of the partitions that cannot be asked
/// now.
pub async fn offsets_now(
    admin: &Admin,
    names: &[TopicPartition],
    timestamp: i64,
) -> (Offsets, Vec<(TopicPartition, ClientError)>) {
    let isolation = Isolation::ReadUncommitted;
    let listing =
        record_offsets::list(admin.cluster(), names, timestamp, isolation, ANSWER_TIMEOUT).await;
    (listing.offsets, listing.failures)
}

#[derive(Debug, Serialize)]
pub struct GroupLag {
    pub group: String,
    pub lag: u64,
}

/// The `limit` groups that lag most. Omits those for which a step exceeds `time_limit`: this list
/// matters most while brokers are failing.
pub async fn largest(admin: &Admin, limit: usize, time_limit: Duration) -> Vec<GroupLag> {
    let listed = timeout(2 * time_limit, progress::list(admin, time_limit)).await;
    let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
    let read = progress::complete(admin, listed, time_limit).await;
    let mut found = Lags::with_names(admin, read.into_iter().flatten().collect(), time_limit).await;
    found.retain(|(_, lags)| lags.failures.is_empty() || lags.total() > 0);
    let total =
        |(group, lags): (String, Lags)| GroupLag { lag: lags.total().unsigned_abs(), group };
    let mut lags: Vec<GroupLag> = found.into_iter().map(total).collect();
    lags.sort_unstable_by_key(|each| std::cmp::Reverse(each.lag));
    lags.truncate(limit);
    lags
}
