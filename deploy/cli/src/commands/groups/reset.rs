//! `ottla groups reset`: sets new offsets for a group without members.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use ottla_client::admin::Admin;
use ottla_client::operations::lag::committed_offsets;
use ottla_client::operations::offset_reset::{
    Target, commit, group_state, is_inactive, target_offsets,
};
use ottla_common::types::TopicPartition;
use serde_json::json;

use crate::files;
use crate::output::{Output, misuse};
use crate::partitions::selected_partitions;

/// Flags of `ottla groups reset`.
#[derive(Args, Debug)]
pub(crate) struct ResetArguments {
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
        allow_hyphen_values = true,
        value_parser = parse_target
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

fn parse_target(text: &str) -> Result<Target, String> {
    let wanted =
        || "expected earliest, latest, current, an offset, +N, -N, @MILLISECONDS or a time";
    let number = |text: &str| text.parse::<i64>().map_err(|_| wanted().to_owned());
    match text {
        "earliest" => Ok(Target::Earliest),
        "latest" => Ok(Target::Latest),
        "current" => Ok(Target::Current),
        _ if text.starts_with(['+', '-']) => number(text).map(Target::Shift),
        _ => match text.strip_prefix('@') {
            Some(time) => number(time).map(Target::Time),
            None => number(text).map(Target::Offset).or_else(|error| {
                let time = text.parse::<jiff::Timestamp>();
                time.map(|time| Target::Time(time.as_millisecond())).map_err(|_| error)
            }),
        },
    }
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &ResetArguments,
) -> anyhow::Result<()> {
    let committed = committed_offsets(admin, &arguments.group).await?;
    let new = match (&arguments.from_file, arguments.to) {
        (Some(file), _) => {
            let mut offsets = offsets_of(&files::text(file)?)?;
            if !arguments.topics.is_empty() {
                let names = selected_partitions(admin, &arguments.topics).await?;
                offsets.retain(|name, _| names.contains(name));
            }
            if offsets.is_empty() {
                return Err(misuse(format!("{} has no offsets to set", file.display())));
            }
            offsets
        }
        (None, Some(target)) => {
            let names = match arguments.topics.as_slice() {
                [] => committed.keys().cloned().collect(),
                topics => selected_partitions(admin, topics).await?,
            };
            target_offsets(admin, &names, target, &committed).await?
        }
        (None, None) => return Err(misuse("expected --to or --from-file")),
    };
    if new.is_empty() {
        return Err(misuse("the group has no committed offsets; name topics with --topic"));
    }
    if arguments.execute {
        let state = group_state(admin, &arguments.group).await?;
        ensure!(
            is_inactive(&state),
            "group {} has active members ({state}); stop its consumers first",
            arguments.group
        );
        commit(admin, &arguments.group, &new).await?;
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
        let parse = parse_target;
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
