//! Computes and commits new offsets for a group without members.

use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;

use super::OperationError;
use super::lag::{Offsets, committed_offsets, start_offsets};
use ottla_client::admin::Admin;
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};

/// The new offset of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Earliest,
    Latest,
    /// The committed offset, or else the latest.
    Current,
    /// This offset, or the nearest that exists.
    Offset(i64),
    /// Relative to the committed offset.
    Shift(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

/// The offsets that a reset moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetKind {
    /// Of classic, consumer and streams groups.
    Committed,
    /// Of share groups.
    Start,
}

impl OffsetKind {
    /// `Committed` for a group that does not exist.
    pub async fn of(admin: &Admin, group: &str) -> Result<Self, ClientError> {
        Ok(if admin.is_share_group(group).await? { Self::Start } else { Self::Committed })
    }

    pub async fn read(self, admin: &Admin, group: &str) -> Result<Offsets, ClientError> {
        match self {
            Self::Committed => committed_offsets(admin, group).await,
            Self::Start => Ok(start_offsets(&admin.share_group_offsets(group).await?)),
        }
    }

    /// Sets the offsets of a group, and creates it if it does not exist. Fails with the first that
    /// is refused.
    pub async fn set(
        self,
        admin: &Admin,
        group: &str,
        offsets: &Offsets,
    ) -> Result<(), ClientError> {
        let results = match self {
            Self::Committed => admin.set_group_offsets(group, offsets).await?,
            Self::Start => admin.set_share_group_offsets(group, offsets).await?,
        };
        results.into_iter().try_for_each(|(_, set)| set)
    }
}

/// The state of a group; `Dead` if it does not exist. Its offsets can be set nevertheless.
pub async fn group_state(admin: &Admin, group: &str) -> Result<String, ClientError> {
    match admin.describe_group(group).await {
        Ok(described) => Ok(described.state),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok("Dead".to_owned()),
        Err(error) => Err(error),
    }
}

/// Whether a group has no members, so that its offsets can be set.
pub fn is_inactive(state: &str) -> bool {
    matches!(state, "Empty" | "Dead")
}

/// The new offset of each partition, limited to the offsets that exist.
pub async fn target_offsets(
    admin: &Admin,
    names: &[TopicPartition],
    target: Target,
    committed: &Offsets,
) -> Result<Offsets, OperationError> {
    let starts = offsets_at(admin, names, EARLIEST_TIMESTAMP).await?;
    let ends = offsets_at(admin, names, LATEST_TIMESTAMP).await?;
    let at_time = match target {
        Target::Time(time) => offsets_at(admin, names, time).await?,
        _ => Offsets::new(),
    };
    let mut offsets = Offsets::new();
    for name in names {
        let of = |known: &Offsets| known.get(name).copied();
        let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
        let offset = match target {
            Target::Earliest => start,
            Target::Latest => end,
            Target::Current => of(committed).unwrap_or(end),
            Target::Offset(offset) => offset,
            Target::Shift(by) => {
                let from = of(committed);
                from.ok_or_else(|| OperationError::NoCommittedOffset(name.clone()))?
                    .saturating_add(by)
            }
            // Falls back to the end if no record is that recent.
            Target::Time(_) => of(&at_time).unwrap_or(end),
        };
        offsets.insert(name.clone(), offset.clamp(start, end.max(start)));
    }
    Ok(offsets)
}

async fn offsets_at(
    admin: &Admin,
    names: &[TopicPartition],
    timestamp: i64,
) -> Result<Offsets, ClientError> {
    let wanted: Vec<_> = names.iter().map(|name| (name.clone(), timestamp)).collect();
    let mut offsets = Offsets::new();
    for (name, found) in admin.list_offsets(&wanted, Isolation::ReadUncommitted).await {
        if let Some(offset) = found?.offset {
            offsets.insert(name, offset);
        }
    }
    Ok(offsets)
}

/// Limits offsets to those that exist in the log.
pub async fn clamped(admin: &Admin, offsets: &Offsets) -> Result<Offsets, ClientError> {
    let mut held = Offsets::new();
    for special in [EARLIEST_TIMESTAMP, LATEST_TIMESTAMP] {
        let asked: Vec<_> = offsets.keys().map(|name| (name.clone(), special)).collect();
        for (name, found) in admin.list_offsets(&asked, Isolation::ReadUncommitted).await {
            let limit = found?.offset.unwrap_or(0);
            let offset = held.get(&name).or(offsets.get(&name)).copied().unwrap_or(0);
            let is_first = special == EARLIEST_TIMESTAMP;
            held.insert(name, if is_first { offset.max(limit) } else { offset.min(limit) });
        }
    }
    Ok(held)
}
