//! Computes and commits new offsets for a group without members.

use std::fmt;

use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::count_of;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;

use super::OperationError;
use super::lag::{Offsets, committed_offsets, start_offsets};
use super::record_offsets::{self, ANSWER_TIMEOUT};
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

/// From here on, a number beyond the end of a log is more likely a Unix time than an offset.
const UNIX_TIME_MIN: i64 = 1_000_000_000;

impl Target {
    /// A sentence, if [`target_offsets`] has put another offset in place of the one that was named.
    pub fn deviation(self, new: &Offsets) -> Option<String> {
        let Self::Offset(wanted) = self else { return None };
        let mut others = new.iter().filter(|(_, offset)| **offset != wanted);
        let (name, offset) = others.next()?;
        let limit = if *offset < wanted { "end" } else { "start" };
        let more = match others.count() {
            0 => String::new(),
            count => format!("; likewise in {}", count_of(count, "other partition")),
        };
        Some(format!("{name} has no offset {wanted}, so it gets its {limit}, {offset}{more}"))
    }

    /// Fails for an offset that looks like a Unix time and is beyond every end.
    pub fn check_not_a_time(self, new: &Offsets) -> Result<(), String> {
        match (self, new.values().max()) {
            (Self::Offset(wanted @ UNIX_TIME_MIN..), Some(end)) if *end < wanted => Err(format!(
                "no partition has offset {wanted}; write @{wanted} for a Unix time, or latest for \
                 the end"
            )),
            _ => Ok(()),
        }
    }
}

/// What new offsets mean for a group. It counts offsets, of which markers and compaction leave some
/// without a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Movement {
    pub skipped: i64,
    pub repeated: i64,
}

impl Movement {
    /// A partition without a committed offset counts from its start. One whose leader does not
    /// answer counts the whole distance.
    pub async fn of(admin: &Admin, committed: &Offsets, new: &Offsets) -> Self {
        let names: Vec<TopicPartition> = new.keys().cloned().collect();
        let (cluster, isolation) = (admin.cluster(), Isolation::ReadUncommitted);
        let list = |time| record_offsets::list(cluster, &names, time, isolation, ANSWER_TIMEOUT);
        let starts = list(EARLIEST_TIMESTAMP).await.offsets;
        let ends = list(LATEST_TIMESTAMP).await.offsets;
        let mut movement = Self::default();
        for (name, to) in new {
            let start = starts.get(name).copied().unwrap_or(0);
            let end = ends.get(name).copied().unwrap_or(i64::MAX);
            let from = committed.get(name).copied().unwrap_or(start);
            let [from, to] = [from, *to].map(|offset| offset.min(end).max(start));
            movement.skipped = movement.skipped.saturating_add((to - from).max(0));
            movement.repeated = movement.repeated.saturating_add((from - to).max(0));
        }
        movement
    }
}

/// Continues a sentence whose subject is the group.
impl fmt::Display for Movement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [skipped, repeated] = [self.skipped, self.repeated].map(|it| count_of(it, "record"));
        match (self.skipped, self.repeated) {
            (0, 0) => f.write_str("skips and repeats no records"),
            (_, 0) => write!(f, "skips up to {skipped}"),
            (0, _) => write!(f, "repeats up to {repeated}"),
            _ => write!(f, "skips up to {skipped} and repeats up to {repeated}"),
        }
    }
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
