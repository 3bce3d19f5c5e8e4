//! `ottla groups reset`: sets new offsets for a group without members.

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use ottla_cli_records::flag_values::time;
use ottla_client::admin::Admin;
use ottla_operations::offset_reset::{
    Movement, OffsetKind, Target, group_state, is_inactive, target_offsets,
};
use serde_json::json;

use crate::offsets_file::{NO_CHANGE, OffsetsFile};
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
    /// or a time: 2h (ago), 2026-01-31, 2026-01-31T12:00:00Z, or @ with a Unix time.
    #[arg(
        long,
        value_name = "WHERE",
        required_unless_present = "from_file",
        allow_hyphen_values = true,
        value_parser = parse_target
    )]
    to: Option<Target>,
    /// Read the new offsets from a file: the output of "ottla groups offsets" or "ottla lag", with
    /// or without --json, or CSV with lines of [group,]topic,partition,offset. They are set as they
    /// are, even if the partition does not have them.
    #[arg(long, value_name = "FILE", conflicts_with = "to")]
    from_file: Option<PathBuf>,
    /// Create a share group if the group does not exist, and not a consumer group.
    #[arg(long)]
    share: bool,
    /// Change the offsets, instead of only printing them.
    #[arg(long)]
    execute: bool,
}

fn parse_target(text: &str) -> Result<Target, String> {
    match (text, text.parse::<i64>()) {
        ("earliest", _) => Ok(Target::Earliest),
        ("latest", _) => Ok(Target::Latest),
        ("current", _) => Ok(Target::Current),
        (_, Ok(by)) if text.starts_with(['+', '-']) => Ok(Target::Shift(by)),
        (_, Ok(offset)) => Ok(Target::Offset(offset)),
        _ => time(text).map(Target::Time).map_err(|reason| {
            format!("not earliest, latest, current, an offset, +N or -N, so {reason}")
        }),
    }
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &ResetArguments,
) -> anyhow::Result<()> {
    let kind = match arguments.share {
        true => OffsetKind::Start,
        false => OffsetKind::of(admin, &arguments.group).await?,
    };
    let committed = kind.read(admin, &arguments.group).await?;
    let new = match (&arguments.from_file, arguments.to) {
        (Some(path), _) => {
            let file = OffsetsFile::read(path)?;
            file.warn_of_other_groups(std::slice::from_ref(&arguments.group));
            let names = selected_partitions(admin, &arguments.topics).await?;
            let only = (!names.is_empty()).then_some(names.as_slice());
            let offsets = file.offsets(admin, &arguments.group, only).await?;
            if offsets.is_empty() {
                return Err(misuse(format!("{} has no offsets to set", path.display())));
            }
            offsets
        }
        (None, Some(target)) => {
            let names = match arguments.topics.as_slice() {
                [] => committed.keys().cloned().collect(),
                topics => selected_partitions(admin, topics).await?,
            };
            let offsets = target_offsets(admin, &names, target, &committed).await?;
            target.check_not_a_time(&offsets).map_err(misuse)?;
            if let Some(deviation) = target.deviation(&offsets) {
                eprintln!("Warning: {deviation}");
            }
            offsets
        }
        (None, None) => return Err(misuse("expected --to or --from-file")),
    };
    if new.is_empty() {
        return Err(misuse("the group has no committed offsets; name topics with --topic"));
    }
    let movement = Movement::of(admin, &committed, &new).await;
    if arguments.execute {
        let state = group_state(admin, &arguments.group).await?;
        ensure!(
            is_inactive(&state),
            "group {} has active members ({state}); stop its consumers first",
            arguments.group
        );
        kind.set(admin, &arguments.group, &new).await?;
    }
    output.rows(
        ["topic", "partition", "from", "to"],
        new.iter().map(|(name, offset)| {
            let from = committed.get(name).copied();
            [json!(name.topic), name.partition.into(), from.into(), (*offset).into()]
        }),
    )?;
    eprintln!("With these offsets the group {movement}");
    match arguments.execute {
        true if new.iter().all(|(name, offset)| committed.get(name) == Some(offset)) => {
            output.notice(format_args!("{NO_CHANGE}: the group has these offsets already"))
        }
        true => Ok(()),
        false => output.notice(format_args!("{NO_CHANGE}; run it again with --execute")),
    }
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
        assert!(matches!(parse("-2h"), Ok(Target::Time(_))));
        assert!(parse("soon").is_err());
    }
}
