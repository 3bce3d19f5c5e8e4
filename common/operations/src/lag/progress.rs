//! Reads the offsets of groups of any kind: of one from its coordinator, or of all with a few
//! requests to each broker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use ottla_client::admin::{Admin, ListedGroup};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::timeout;

use super::{Offsets, committed_offsets, start_offsets};
use crate::history::within;

const GROUPS_PER_REQUEST: usize = 500;
/// Groups are read side by side, so that a silent broker delays them only once.
const GROUPS_AT_ONCE: usize = 32;

#[derive(Debug)]
pub(super) struct GroupProgress {
    /// Of a share group, its start offsets.
    pub committed: Offsets,
    /// The lags that the broker reports for a share group.
    pub unfinished: Offsets,
}

/// Groups, each with its progress if that is known already.
pub(super) type Listed = Vec<(String, Option<GroupProgress>)>;

impl GroupProgress {
    pub(super) async fn read(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        let committed = match committed_offsets(admin, group).await {
            // Some versions of Kafka answer so for a share group.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Offsets::new(),
            committed => committed?,
        };
        if !committed.is_empty() || !admin.is_share_group(group).await? {
            return Ok(Self { committed, unfinished: Offsets::new() });
        }
        let offsets = admin.share_group_offsets(group).await?;
        let lags = offsets.iter().filter_map(|(name, offset)| Some((name.clone(), offset.lag?)));
        Ok(Self { committed: start_offsets(&offsets), unfinished: lags.collect() })
    }
}

/// All groups that read topics. Their offsets may wait for replicas, but only for `time_limit`.
pub(super) async fn list(admin: &Admin, time_limit: Duration) -> Result<Listed, ClientError> {
    let cluster = admin.cluster();
    let listed =
        cluster.ask_all(|broker| cluster.retry(move || list_of(admin, broker, time_limit))).await?;
    // Two brokers may list a group while it moves.
    let all: BTreeMap<_, _> = listed.into_iter().flat_map(|(_, groups)| groups).collect();
    Ok(all.into_iter().collect())
}

async fn list_of(
    admin: &Admin,
    broker: BrokerId,
    time_limit: Duration,
) -> Result<Listed, ClientError> {
    let coordinator = admin.groups_of(broker).await?;
    let readers = coordinator.list().await?.into_iter().filter(reads_topics);
    let (shared, others): (Vec<_>, Vec<_>) = readers.partition(|group| group.kind == "share");
    let mut listed: Listed = shared.into_iter().map(|group| (group.id, None)).collect();
    let began = Instant::now();
    for groups in others.chunks(GROUPS_PER_REQUEST) {
        let ids: Vec<&str> = groups.iter().map(|group| group.id.as_str()).collect();
        let time_left = time_limit.saturating_sub(began.elapsed());
        let Ok(answers) = timeout(time_left, coordinator.offsets(&ids, false)).await else {
            listed.extend(groups.iter().map(|group| (group.id.clone(), None)));
            continue;
        };
        for (id, offsets) in answers? {
            let progress = offsets.ok().map(|offsets| {
                let committed = offsets.committed.into_iter().map(|(name, at)| (name, at.offset));
                GroupProgress { committed: committed.collect(), unfinished: Offsets::new() }
            });
            listed.push((id, progress));
        }
    }
    Ok(listed)
}

fn reads_topics(group: &ListedGroup) -> bool {
    // A group that only commits offsets, without members, has no protocol type.
    matches!(group.protocol_type.as_str(), "consumer" | "")
        || matches!(group.kind.as_str(), "consumer" | "share" | "streams")
}

/// Reads the groups that have no progress yet, all within `time_limit`. Keeps their order.
pub(super) async fn complete(
    admin: &Admin,
    listed: Listed,
    time_limit: Duration,
) -> Vec<Result<(String, GroupProgress), ClientError>> {
    let began = Instant::now();
    let read = stream::iter(listed).enumerate().map(|(index, (group, known))| async move {
        let time_left = time_limit.saturating_sub(began.elapsed());
        let progress = match known {
            Some(progress) => Ok(progress),
            None => within(time_left, "OffsetFetch", GroupProgress::read(admin, &group)).await,
        };
        (index, progress.map(|progress| (group, progress)))
    });
    let read: BTreeMap<_, _> = read.buffer_unordered(GROUPS_AT_ONCE).collect().await;
    read.into_values().collect()
}
