//! The lag of consumer groups: how far their committed offsets are behind the ends of the logs.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use serde::Serialize;
use tokio::time::timeout;

use crate::admin::Admin;
use crate::cluster::{Isolation, LATEST_TIMESTAMP};

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// The committed offsets of a group, and the end offsets of its partitions.
#[derive(Debug)]
pub struct Lags {
    pub committed: Offsets,
    pub ends: Offsets,
    /// Why some partitions have no end offset. They do not count in the total.
    pub failures: Vec<(TopicPartition, ClientError)>,
}

impl Lags {
    pub async fn of(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let committed = committed_offsets(admin, group).await?;
        let names: Vec<TopicPartition> = committed.keys().cloned().collect();
        let (ends, failures) = end_offsets(admin, &names).await;
        Ok(Self { committed, ends, failures })
    }

    pub fn lag(&self, name: &TopicPartition) -> Option<i64> {
        Some((self.ends.get(name)? - self.committed.get(name)?).max(0))
    }

    pub fn total(&self) -> i64 {
        self.committed.keys().filter_map(|name| self.lag(name)).sum()
    }
}

pub async fn committed_offsets(admin: &Admin, group: &str) -> Result<Offsets, ClientError> {
    let committed = admin.group_offsets(group).await?;
    Ok(committed.into_iter().map(|(name, committed)| (name, committed.offset)).collect())
}

/// The end offsets of partitions, and the errors of those that have none.
pub async fn end_offsets(
    admin: &Admin,
    names: &[TopicPartition],
) -> (Offsets, Vec<(TopicPartition, ClientError)>) {
    let wanted: Vec<_> = names.iter().map(|name| (name.clone(), LATEST_TIMESTAMP)).collect();
    let (mut ends, mut failures) = (Offsets::new(), Vec::new());
    for (name, end) in admin.list_offsets(&wanted, Isolation::ReadUncommitted).await {
        match end {
            Ok(end) => ends.extend(end.offset.map(|offset| (name, offset))),
            Err(error) => failures.push((name, error)),
        }
    }
    (ends, failures)
}

/// The IDs of all groups that read topics.
pub async fn consumer_groups(admin: &Admin) -> Result<Vec<String>, ClientError> {
    let listed = admin.list_groups().await?;
    let readers = listed.into_iter().filter(|group| {
        // A group that only commits offsets, without members, has no protocol type.
        matches!(group.protocol_type.as_str(), "consumer" | "") || group.kind == "consumer"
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
