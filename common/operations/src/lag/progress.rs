//! Reads the offsets of groups of any kind: of one from its coordinator, or of all with a few
//! requests to each broker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt, stream};
use ottla_client::admin::{Admin, ListedGroup};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;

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

/// All groups that read topics, sorted.
pub(super) async fn list(admin: &Admin) -> Result<Listed, ClientError> {
    let cluster = admin.cluster();
    let listed = cluster.ask_all(|broker| cluster.retry(move || list_of(admin, broker))).await?;
    // Two brokers may list a group while it moves.
    let all: BTreeMap<_, _> = listed.into_iter().flat_map(|(_, groups)| groups).collect();
    Ok(all.into_iter().collect())
}

async fn list_of(admin: &Admin, broker: BrokerId) -> Result<Listed, ClientError> {
    let coordinator = admin.groups_of(broker).await?;
    let readers = coordinator.list().await?.into_iter().filter(reads_topics);
    let (shared, others): (Vec<_>, Vec<_>) = readers.partition(|group| group.kind == "share");
    let mut listed: Listed = shared.into_iter().map(|group| (group.id, None)).collect();
    for groups in others.chunks(GROUPS_PER_REQUEST) {
        let ids: Vec<&str> = groups.iter().map(|group| group.id.as_str()).collect();
        for (id, offsets) in coordinator.offsets(&ids, false).await? {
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

/// Reads the groups that have no progress yet, all within `time_limit`.
pub(super) fn complete(
    admin: &Admin,
    listed: Listed,
    time_limit: Duration,
) -> impl Stream<Item = Result<(String, GroupProgress), ClientError>> {
    let began = Instant::now();
    let read = stream::iter(listed).map(move |(group, known)| async move {
        let time_left = time_limit.saturating_sub(began.elapsed());
        let progress = match known {
            Some(progress) => progress,
            None => within(time_left, "OffsetFetch", GroupProgress::read(admin, &group)).await?,
        };
        Ok((group, progress))
    });
    read.buffered(GROUPS_AT_ONCE)
}
