//! `ottla groups reset`: computes and commits new offsets for a group without members.
//! `kafka-consumer-groups` shares the computation.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context as _, ensure};
use clap::Args;
use ottla_client::admin::Admin;
use ottla_client::cluster::{EARLIEST_TIMESTAMP, Isolation, LATEST_TIMESTAMP};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::files;
use crate::output::{Output, misuse};

/// Flags of `ottla groups reset`.
#[derive(Args, Debug)]
pub struct ResetArguments {
    /// The group, which must have no members.
    group: String,
    /// Only these topics, or partitions as TOPIC:PARTITION,PARTITION… [default: all with committed
    /// offsets]
    #[arg(short, long = "topic", value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// The new offset: earliest, latest, current, a number, +N or -N relative to the committed one,
    /// @MILLISECONDS since 1970, or a time such as 2026-01-31T12:00:00Z.
    #[arg(
        long,
        value_name = "WHERE",
        required_unless_present = "from_file",
        allow_hyphen_values = true
    )]
    to: Option<Target>,
    /// Read the new offsets from a file with lines of topic,partition,offset. They are set as they
    /// are, even if the partition does not have them.
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    from_file: Option<PathBuf>,
    /// Change the offsets, instead of only printing them.
    #[arg(long)]
    execute: bool,
}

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

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wanted =
            || "expected earliest, latest, current, an offset, +N, -N, @MILLISECONDS or a time";
        let number = |text: &str| text.parse::<i64>().map_err(|_| wanted().to_owned());
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            "current" => Ok(Self::Current),
            _ if text.starts_with(['+', '-']) => number(text).map(Self::Shift),
            _ => match text.strip_prefix('@') {
                Some(time) => number(time).map(Self::Time),
                None => number(text).map(Self::Offset).or_else(|error| {
                    let time = text.parse::<jiff::Timestamp>();
                    time.map(|time| Self::Time(time.as_millisecond())).map_err(|_| error)
                }),
            },
        }
    }
}

pub async fn run(output: Output, admin: &Admin, arguments: &ResetArguments) -> anyhow::Result<()> {
    let committed = admin.group_offsets(&arguments.group).await?;
    let committed: BTreeMap<TopicPartition, i64> =
        committed.into_iter().map(|(name, committed)| (name, committed.offset)).collect();
    let new = match (&arguments.from_file, arguments.to) {
        (Some(file), _) => {
            let mut offsets = offsets_of(&files::text(file)?)?;
            if !arguments.topics.is_empty() {
                let names = selected_partitions(admin, &arguments.topics, &committed).await?;
                offsets.retain(|name, _| names.contains(name));
            }
            if offsets.is_empty() {
                return Err(misuse(format!("{} has no offsets to set", file.display())));
            }
            offsets
        }
        (None, Some(target)) => {
            let names = selected_partitions(admin, &arguments.topics, &committed).await?;
            target_offsets(admin, &names, target, &committed).await?
        }
        (None, None) => return Err(misuse("expected --to or --from-file")),
    };
    if new.is_empty() {
        return Err(misuse("the group has no committed offsets; name topics with --topic"));
    }
    if arguments.execute {
        let state = state(admin, &arguments.group).await?;
        ensure!(
            is_inactive(&state),
            "group {} has active members ({state}); stop its consumers first",
            arguments.group
        );
        for (_, set) in admin.set_group_offsets(&arguments.group, &new).await? {
            set?;
        }
    }
    output.rows(
        ["topic", "partition", "from", "to"],
        new.iter().map(|(name, offset)| {
            let from = committed.get(name).copied();
            [json!(name.topic), name.partition.into(), from.into(), (*offset).into()]
        }),
    )?;
    match arguments.execute {
        true => Ok(()),
        false => output.done("Nothing was changed; run it again with --execute"),
    }
}

/// The state of a group; `Dead` if it does not exist. Its offsets can be set nevertheless.
pub async fn state(admin: &Admin, group: &str) -> Result<String, ClientError> {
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

/// The partitions of `topic` and `topic:partition,…`; without any, those with committed offsets.
pub async fn selected_partitions(
    admin: &Admin,
    topics: &[String],
    committed: &BTreeMap<TopicPartition, i64>,
) -> anyhow::Result<Vec<TopicPartition>> {
    if topics.is_empty() {
        return Ok(committed.keys().cloned().collect());
    }
    let mut names = Vec::new();
    for text in topics {
        let (topic, partitions) = match text.split_once(':') {
            Some((topic, list)) => {
                let numbers = list.split(',').map(|number| number.trim().parse::<i32>());
                let numbers: Result<Vec<i32>, _> = numbers.collect();
                let problem =
                    || misuse(format!("{text:?}: expected TOPIC or TOPIC:PARTITION,PARTITION…"));
                (topic, numbers.map_err(|_| problem())?)
            }
            None => {
                let count = admin.cluster().topic(text).await?.partitions.len();
                (text.as_str(), (0..i32::try_from(count)?).collect())
            }
        };
        names.extend(partitions.into_iter().map(|number| TopicPartition::new(topic, number)));
    }
    Ok(names)
}

/// The new offset of each partition, limited to the offsets that exist.
pub async fn target_offsets(
    admin: &Admin,
    names: &[TopicPartition],
    target: Target,
    committed: &BTreeMap<TopicPartition, i64>,
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let starts = offsets_at(admin, names, EARLIEST_TIMESTAMP).await?;
    let ends = offsets_at(admin, names, LATEST_TIMESTAMP).await?;
    let at_time = match target {
        Target::Time(time) => offsets_at(admin, names, time).await?,
        _ => BTreeMap::new(),
    };
    let mut offsets = BTreeMap::new();
    for name in names {
        let of = |known: &BTreeMap<TopicPartition, i64>| known.get(name).copied();
        let (start, end) = (of(&starts).unwrap_or(0), of(&ends).unwrap_or(0));
        let offset = match target {
            Target::Earliest => start,
            Target::Latest => end,
            Target::Current => of(committed).unwrap_or(end),
            Target::Offset(offset) => offset,
            Target::Shift(by) => {
                let from = of(committed);
                from.with_context(|| format!("the group has no committed offset of {name}"))?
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
) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let wanted: Vec<_> = names.iter().map(|name| (name.clone(), timestamp)).collect();
    let mut offsets = BTreeMap::new();
    for (name, found) in admin.list_offsets(&wanted, Isolation::ReadUncommitted).await {
        if let Some(offset) = found?.offset {
            offsets.insert(name, offset);
        }
    }
    Ok(offsets)
}

/// Parses the lines of `--from-file`. Unlike `target_offsets`, it does not clamp the offsets.
fn offsets_of(text: &str) -> anyhow::Result<BTreeMap<TopicPartition, i64>> {
    let mut offsets = BTreeMap::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let problem = || misuse(format!("{line:?} is not of the form topic,partition,offset"));
        let mut parts = line.split(',').map(|part| part.trim().trim_matches('"'));
        let (Some(topic), Some(partition), Some(offset), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(problem());
        };
        let partition = partition.parse().map_err(|_| problem())?;
        let offset = offset.parse().map_err(|_| problem())?;
        offsets.insert(TopicPartition::new(topic, partition), offset);
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_word_an_offset_a_shift_or_a_time() {
        let parse = |text: &str| text.parse::<Target>();
        assert_eq!(parse("earliest"), Ok(Target::Earliest));
        assert_eq!(parse("17"), Ok(Target::Offset(17)));
        assert_eq!(parse("-5"), Ok(Target::Shift(-5)));
        assert_eq!(parse("+5"), Ok(Target::Shift(5)));
        assert_eq!(parse("@1700000000000"), Ok(Target::Time(1_700_000_000_000)));
        assert_eq!(parse("2023-11-14T22:13:20Z"), Ok(Target::Time(1_700_000_000_000)));
        assert!(parse("soon").is_err());
    }

    #[test]
    fn a_file_has_lines_of_topic_partition_and_offset() {
        let offsets = offsets_of("t,0,5\n\n\"u\",1,7\n").unwrap();
        let names: Vec<String> = offsets.keys().map(ToString::to_string).collect();
        assert_eq!(names, ["t-0", "u-1"]);
        assert!(offsets_of("t,0\n").is_err() && offsets_of("t,x,0\n").is_err());
    }
}
