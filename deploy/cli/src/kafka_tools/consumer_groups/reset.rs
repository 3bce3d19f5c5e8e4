//! `kafka-consumer-groups --reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::admin::Admin;
use ottla_client::units::duration_ms;
use ottla_common::clock;
use ottla_common::types::TopicPartition;
use ottla_operations::lag::{Offsets, committed_offsets};
use ottla_operations::offset_reset::{
    Movement, OffsetKind, Target, clamped, group_state, is_inactive, target_offsets,
};

use super::{ConsumerGroups, ResetFlags, print, print_error};
use crate::offsets_file::OffsetsFile;
use crate::output::{misuse, printable};
use crate::partitions::selected_partitions;

/// The longest text without quotes in the CSV output, as in Jackson's CSV writer.
const UNQUOTED_MAX: usize = 24;

/// Where the flags of `--reset-offsets` move offsets, in all tools for groups.
pub(crate) enum ResetPlan {
    File(OffsetsFile),
    To(Target),
}

impl ResetPlan {
    /// `is_single`: whether `--group` names one group.
    pub(in crate::kafka_tools) fn new(
        flags: &ResetFlags,
        groups: &[String],
        is_single: bool,
    ) -> anyhow::Result<Self> {
        let Some(path) = &flags.from_file else { return target(flags).map(Self::To) };
        let file = OffsetsFile::read(path)?;
        if !file.has_groups() && !is_single {
            return Err(misuse(
                "for several groups, --from-file needs group,topic,partition,offset",
            ));
        }
        file.warn_of_other_groups(groups);
        Ok(Self::File(file))
    }

    /// The new offsets of a group in these partitions. Without any, a file applies as a whole. Says
    /// on standard error what they mean for the group.
    pub(crate) async fn offsets(
        &self,
        admin: &Admin,
        group: &str,
        names: &[TopicPartition],
        current: &Offsets,
    ) -> anyhow::Result<Offsets> {
        let new = self.compute(admin, group, names, current).await?;
        if let Self::To(target) = self
            && let Some(deviation) = target.deviation(&new)
        {
            eprintln!("Note: {deviation}");
        }
        let movement = Movement::of(admin, current, &new).await;
        eprintln!("Note: with these offsets group {} {movement}", printable(group));
        Ok(new)
    }

    async fn compute(
        &self,
        admin: &Admin,
        group: &str,
        names: &[TopicPartition],
        current: &Offsets,
    ) -> anyhow::Result<Offsets> {
        let target = match self {
            Self::To(target) => *target,
            Self::File(file) => {
                let only = (!names.is_empty()).then_some(names);
                return Ok(clamped(admin, &file.offsets(admin, group, only).await?).await?);
            }
        };
        let missing = names.iter().find(|name| !current.contains_key(*name));
        if let (Target::Shift(_), Some(name)) = (target, missing) {
            return Err(misuse(format!(
                "Cannot shift offset for partition {name} since there is no current committed \
                 offset"
            )));
        }
        Ok(target_offsets(admin, names, target, current).await?)
    }
}

pub(crate) async fn run(
    arguments: &ConsumerGroups,
    admin: &Admin,
    groups: &[String],
) -> anyhow::Result<()> {
    let plan = ResetPlan::new(&arguments.reset, groups, arguments.group.len() == 1)?;
    let mut results = BTreeMap::new();
    for group in groups.iter().collect::<BTreeSet<_>>() {
        let state = group_state(admin, group).await?;
        if !is_inactive(&state) {
            print_error(format_args!(
                "Assignments can only be reset if the group '{group}' is inactive, but the \
                 current state is {state}."
            ))?;
            results.insert(group, Offsets::new());
            continue;
        }
        let committed = committed_offsets(admin, group).await?;
        let names: Vec<TopicPartition> = match (&plan, arguments.all_topics) {
            (ResetPlan::To(_), true) => committed.keys().cloned().collect(),
            (ResetPlan::To(_), false) if arguments.topic.is_empty() => {
                let scopes = "--all-topics, --topic";
                return Err(misuse(format!(
                    "One of the reset scopes should be defined: {scopes}."
                )));
            }
            _ => selected_partitions(admin, &arguments.topic).await?,
        };
        let offsets = plan.offsets(admin, group, &names, &committed).await?;
        if arguments.reset.execute {
            OffsetKind::Committed.set(admin, group, &offsets).await?;
        }
        results.insert(group, offsets);
    }
    match arguments.reset.export {
        true => export(&results, arguments.group.len() == 1),
        false => show(&results),
    }
}

fn target(flags: &ResetFlags) -> anyhow::Result<Target> {
    if flags.to_earliest {
        return Ok(Target::Earliest);
    }
    if flags.to_latest {
        return Ok(Target::Latest);
    }
    if flags.to_current {
        return Ok(Target::Current);
    }
    if let Some(offset) = flags.to_offset {
        return Ok(Target::Offset(offset));
    }
    if let Some(by) = flags.shift_by {
        return Ok(Target::Shift(by));
    }
    if let Some(text) = &flags.to_datetime {
        return time_of(text).map(Target::Time);
    }
    if let Some(text) = &flags.by_duration {
        return before(text, clock::wall_time_ms()).map(Target::Time);
    }
    Err(misuse(
        "Option '[reset-offsets]' requires one of the following scenarios: [to-offset], \
         [shift-by], [to-datetime], [by-duration], [to-earliest], [to-latest], [to-current], \
         [from-file]",
    ))
}

/// Parses a date with a time into milliseconds since 1970. The default time zone is UTC.
fn time_of(text: &str) -> anyhow::Result<i64> {
    let zoned = text.parse::<jiff::Timestamp>();
    let time = zoned.or_else(|_| format!("{text}Z").parse::<jiff::Timestamp>());
    let time = time.map_err(|error| misuse(format!("{text:?} is not a date and time: {error}")))?;
    Ok(time.as_millisecond())
}

/// Subtracts a duration from `now_ms`.
fn before(text: &str, now_ms: i64) -> anyhow::Result<i64> {
    let ms = duration_ms(text).map_err(|reason| misuse(format!("{text:?}: {reason}")))?;
    Ok(now_ms.saturating_sub_unsigned(ms).max(0))
}

pub(crate) fn show(results: &BTreeMap<&String, Offsets>) -> anyhow::Result<()> {
    let group_width = results.keys().map(|group| group.len()).max().unwrap_or(0).max(15);
    let topics = results.values().flat_map(|offsets| offsets.keys());
    let topic_width = topics.map(|name| name.topic.len()).max().unwrap_or(0).max(15);
    if !results.is_empty() {
        print(format_args!(
            "\n{:<group_width$} {:<topic_width$} {:<10} NEW-OFFSET",
            "GROUP", "TOPIC", "PARTITION"
        ))?;
    }
    for (group, offsets) in results {
        for (name, offset) in offsets {
            let TopicPartition { topic, partition } = name;
            print(format_args!(
                "{group:<group_width$} {topic:<topic_width$} {partition:<10} {offset}"
            ))?;
        }
    }
    Ok(())
}

fn quoted(text: &str) -> String {
    // Spaces, quotes and commas all come before the hyphen.
    let is_plain = text.len() <= UNQUOTED_MAX && text.chars().all(|c| c >= '-');
    if is_plain { text.to_owned() } else { format!("\"{}\"", text.replace('"', "\"\"")) }
}

pub(crate) fn export(results: &BTreeMap<&String, Offsets>, is_single: bool) -> anyhow::Result<()> {
    for (group, offsets) in results {
        for (name, offset) in offsets {
            let (topic, partition) = (quoted(&name.topic), name.partition);
            match is_single {
                true => print(format_args!("{topic},{partition},{offset}"))?,
                false => print(format_args!("{},{topic},{partition},{offset}", quoted(group)))?,
            }
        }
    }
    print("")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_utc_and_durations_go_back() {
        assert_eq!(time_of("2023-11-14T22:13:20.000").unwrap(), 1_700_000_000_000);
        assert_eq!(time_of("2023-11-14T23:13:20.000+01:00").unwrap(), 1_700_000_000_000);
        assert!(time_of("yesterday").is_err());
        assert_eq!(before("P1DT1H", 90_000_000_000).unwrap(), 90_000_000_000 - 90_000_000);
        assert!(before("1 day or so", 0).is_err());
    }

    #[test]
    fn exported_names_are_quoted_where_needed() {
        let names = ["plain", "a,b", "say \"so\""].map(quoted);
        assert_eq!(names, ["plain", "\"a,b\"", "\"say \"\"so\"\"\""]);
    }
}
