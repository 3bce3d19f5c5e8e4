//! The lag of groups: how many records follow their committed offsets, or in a share group how many
//! are not finished.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;
use tokio::time::timeout;

use super::record_offsets::{self, ANSWER_TIMEOUT};
use ottla_client::admin::{Admin, ShareOffset};
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The committed offsets of a group, and the end offsets of its partitions.
#[derive(Debug)]
pub struct Lags {
    /// Of a share group, its start offsets.
    pub committed: Offsets,
    pub ends: Offsets,
    /// Why some partitions have no end offset. They do not count in the total.
    pub failures: Vec<(TopicPartition, ClientError)>,
    /// The unread records of the partitions in `ends`.
    unread: Offsets,
}

impl Lags {
    /// The lags of a group of any kind.
    pub async fn of(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let committed = match committed_offsets(admin, group).await {
            // Some versions of Kafka answer so for a share group.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Offsets::new(),
            committed => committed?,
        };
        if committed.is_empty() && admin.is_share_group(group).await? {
            return Self::of_share_group(admin, group).await;
        }
        Ok(Self::between(admin, committed).await)
    }

    async fn of_share_group(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let progress = admin.share_group_offsets(group).await?;
        let mut lags = Self::between(admin, start_offsets(&progress)).await;
        // Both are upper bounds: ours counts finished records, and the broker's deleted ones.
        for (name, unread) in &mut lags.unread {
            let reported = progress.get(name).and_then(|offset| offset.lag);
            *unread = reported.unwrap_or(i64::MAX).min(*unread);
        }
        Ok(lags)
    }

    /// The lags of these committed offsets. Does not wait for partitions without a leader.
    pub async fn between(admin: &Admin, committed: Offsets) -> Self {
        let names: Vec<TopicPartition> = committed.keys().cloned().collect();
        let ((ends, failures), (starts, _)) = tokio::join!(
            end_offsets(admin, &names),
            offsets_now(admin, &names, EARLIEST_TIMESTAMP)
        );
        let mut ranges = BTreeMap::new();
        for (name, end) in &ends {
            let start = committed.get(name).max(starts.get(name));
            ranges.extend(start.map(|start| (name.clone(), *start..*end)));
        }
        let unread = record_offsets::count(admin.cluster(), ranges).await;
        Self { committed, ends, failures, unread }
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

/// The IDs of all groups that read topics.
pub async fn consumer_groups(admin: &Admin) -> Result<Vec<String>, ClientError> {
    let listed = admin.list_groups().await?;
    let readers = listed.into_iter().filter(|group| {
        // A group that only commits offsets, without members, has no protocol type.
        matches!(group.protocol_type.as_str(), "consumer" | "")
            || matches!(group.kind.as_str(), "consumer" | "share" | "streams")
    });
    Ok(readers.map(|group| group.id).collect())
}

#[derive(Debug, Serialize)]
pub struct GroupLag {
    pub group: String,
    pub lag: u64,
}

/// The `limit` groups that lag most. Omits those that do not answer within `time_limit`: this list
/// matters most while brokers are failing.
pub async fn largest(admin: &Admin, limit: usize, time_limit: Duration) -> Vec<GroupLag> {
    let listed = timeout(time_limit, consumer_groups(admin)).await;
    let names = listed.ok().and_then(Result::ok).unwrap_or_default();
    let lag_of = async |group: String| {
        let lags = timeout(time_limit, Lags::of(admin, &group)).await;
        Some(GroupLag { lag: lags.ok()?.ok()?.total().unsigned_abs(), group })
    };
    let found = futures_util::future::join_all(names.into_iter().map(lag_of)).await;
    let mut lags: Vec<GroupLag> = found.into_iter().flatten().collect();
    lags.sort_unstable_by_key(|each| std::cmp::Reverse(each.lag));
    lags.truncate(limit);
    lags
}
