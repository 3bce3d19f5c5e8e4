//! `kafka-streams-groups`, with the flags and the output of Kafka's tool.

mod describe;

use std::collections::{BTreeMap, BTreeSet};

use clap::Parser;
use ottla_client::admin::{Admin, Topology};
use ottla_common::types::TopicPartition;
use ottla_operations::lag::{Offsets, committed_offsets};
use ottla_operations::offset_reset::OffsetKind;
use ottla_protocol::error_code::ErrorCode;

use super::consumer_groups::describe::{names, print_columns};
use super::consumer_groups::reset::{ResetPlan, export};
use super::consumer_groups::{delete_offsets, print_error};
use super::group_tools::{self, GroupFlags, active_state};
use super::{AlreadyPrinted, check_options, exception_of, print};
use crate::output::misuse;
use crate::partitions::selected_partitions;

const KIND: &str = "streams";
const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

/// How the names of the topics end that Kafka Streams makes for itself.
const INTERNAL_ENDINGS: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];

/// This tool helps to list, describe, delete and manage the offsets of streams groups.
#[derive(Debug, Parser)]
#[command(name = "kafka-streams-groups", version)]
pub(crate) struct StreamsGroups {
    #[command(flatten)]
    flags: GroupFlags,
    /// An input topic whose offsets to delete or reset, or topic:0,1,2 for some of its partitions.
    /// Can be given more than once.
    #[arg(long, conflicts_with = "all_input_topics")]
    input_topic: Vec<String>,
    /// Delete or reset the offsets of all input topics of the group's topology.
    #[arg(long)]
    all_input_topics: bool,
    /// With --reset-offsets --execute: delete this internal topic of the group.
    #[arg(long, value_name = "TOPIC", conflicts_with = "delete_all_internal_topics")]
    delete_internal_topic: Vec<String>,
    /// With --delete, or --reset-offsets --execute: delete all internal topics of the group.
    #[arg(long)]
    delete_all_internal_topics: bool,
    #[arg(long, hide = true)]
    topology: bool,
}

pub(crate) async fn run(arguments: &StreamsGroups) -> anyhow::Result<()> {
    check(arguments)?;
    let admin = Admin::new(arguments.flags.common.cluster().await?);
    match arguments.flags.report(KIND, run_action(arguments, &admin)).await? {
        true => Ok(()),
        false => Err(AlreadyPrinted.into()),
    }
}

fn check(arguments: &StreamsGroups) -> anyhow::Result<()> {
    if arguments.topology {
        return Err(misuse(
            "--topology is not offered: Ottla stores no descriptions of topologies. The \
             application prints its own with Topology.describe()",
        ));
    }
    let flags = &arguments.flags;
    let (has_topics, deletes_some) =
        (!arguments.input_topic.is_empty(), !arguments.delete_internal_topic.is_empty());
    let deletes_all = arguments.delete_all_internal_topics;
    check_options(
        flags.check()?,
        &[
            ("input-topic", has_topics, &["reset-offsets", "delete-offsets"]),
            ("all-input-topics", arguments.all_input_topics, &["reset-offsets", "delete-offsets"]),
            ("delete-internal-topic", deletes_some, &["reset-offsets"]),
            ("delete-all-internal-topics", deletes_all, &["reset-offsets", "delete"]),
        ],
    )?;
    let has_scope = has_topics || arguments.all_input_topics || flags.reset.from_file.is_some();
    if (flags.reset_offsets || flags.delete_offsets) && !has_scope {
        let scopes = "--all-input-topics, --input-topic";
        return Err(misuse(format!("One of the reset scopes should be defined: {scopes}.")));
    }
    if flags.reset.dry_run && (deletes_some || deletes_all) {
        return Err(misuse("Internal topics are deleted only with [execute], not with [dry-run]"));
    }
    Ok(())
}

async fn run_action(arguments: &StreamsGroups, admin: &Admin) -> anyhow::Result<()> {
    let flags = &arguments.flags;
    if flags.list {
        return flags.print_list(admin, KIND, &STATES).await;
    }
    let groups = flags.groups(admin, KIND).await?;
    if flags.delete {
        return delete(admin, &groups, arguments.delete_all_internal_topics).await;
    }
    if flags.reset_offsets {
        return reset(arguments, admin, &groups).await;
    }
    for group in &groups {
        if flags.describe {
            describe::run(flags, admin, group).await?;
        } else if arguments.all_input_topics {
            let offsets = input_offsets(admin, group, &topology_of(admin, group).await?).await?;
            let partitions =
                offsets.keys().map(|name| format!("{}:{}", name.topic, name.partition));
            delete_offsets(admin, group, &partitions.collect::<Vec<_>>()).await?;
        } else {
            delete_offsets(admin, group, &arguments.input_topic).await?;
        }
    }
    Ok(())
}

/// Empty if there is no such streams group.
async fn topology_of(admin: &Admin, group: &str) -> anyhow::Result<Topology> {
    match admin.describe_streams_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Topology::default()),
        described => Ok(described?.topology.unwrap_or_default()),
    }
}

/// The committed offsets in the source topics.
async fn input_offsets(admin: &Admin, group: &str, topology: &Topology) -> anyhow::Result<Offsets> {
    let (mut offsets, sources) = (committed_offsets(admin, group).await?, topology.source_topics());
    offsets.retain(|name, _| sources.contains(&*name.topic));
    Ok(offsets)
}

/// A member can name any topic as internal in its topology, so the name has to look like one too.
fn looks_internal(topic: &str, group: &str) -> bool {
    let Some(rest) = topic.strip_prefix(group).filter(|rest| rest.starts_with('-')) else {
        return false;
    };
    let is_of_join = rest.contains("-KTABLE-FK-JOIN-SUBSCRIPTION-") && rest.ends_with("-topic");
    is_of_join || INTERNAL_ENDINGS.iter().any(|ending| rest.ends_with(ending))
}

/// The internal topics that may be deleted. Prints a note about each of the others.
fn deletable_topics(topology: &Topology, group: &str) -> anyhow::Result<BTreeSet<String>> {
    let (deletable, others): (BTreeSet<String>, BTreeSet<String>) =
        topology.internal_topics().into_iter().partition(|topic| looks_internal(topic, group));
    for topic in others {
        print_error(format_args!(
            "The internal topic '{topic}' is not inferred as internal and thus will not be deleted \
             with the group '{group}'."
        ))?;
    }
    Ok(deletable)
}

/// Returns why a topic was not deleted. One that does not exist counts as deleted.
async fn delete_topics(admin: &Admin, topics: &BTreeSet<String>) -> anyhow::Result<Option<String>> {
    if topics.is_empty() {
        return Ok(None);
    }
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut failure = None;
    for (topic, result) in admin.delete_topics(&names).await? {
        if let Err(error) = result
            && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
        {
            print(format_args!("Failed to delete internal topic: {topic}"))?;
            failure = Some(exception_of(&error));
        }
    }
    Ok(failure)
}

async fn delete(admin: &Admin, groups: &[String], with_topics: bool) -> anyhow::Result<()> {
    // The topology is deleted with its group.
    let mut topics: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    if with_topics {
        for group in groups {
            topics
                .insert(group.clone(), deletable_topics(&topology_of(admin, group).await?, group)?);
        }
    }
    let other_kind = |group: &str| {
        format!(
            "java.lang.IllegalArgumentException: Group '{group}' does not exist or is not a \
             streams group."
        )
    };
    let deleted = group_tools::delete(admin, KIND, groups, other_kind).await?;
    topics.retain(|group, topics| deleted.contains(group) && !topics.is_empty());
    let mut failures = Vec::new();
    for (group, topics) in &topics {
        if let Some(failure) = delete_topics(admin, topics).await? {
            failures.push((group, failure));
        }
    }
    if !failures.is_empty() {
        print("Deletion of some associated internal topics failed:")?;
    } else if !topics.is_empty() {
        let groups = topics.keys().cloned().collect::<Vec<_>>().join("', '");
        print(format_args!(
            "Deletion of associated internal topics of the streams groups ('{groups}') was \
             successful."
        ))?;
    }
    for (group, failure) in failures {
        print(format_args!(
            "* Internal topics of the streams group '{group}' could not be deleted due to: \
             {failure}"
        ))?;
    }
    Ok(())
}

async fn reset(arguments: &StreamsGroups, admin: &Admin, groups: &[String]) -> anyhow::Result<()> {
    let flags = &arguments.flags;
    let plan = ResetPlan::new(&flags.reset, groups, flags.group.len() == 1)?;
    let mut results = BTreeMap::new();
    for group in groups {
        let offsets = match active_state(admin.describe_streams_group(group).await)? {
            None => reset_group(arguments, admin, &plan, group).await?,
            Some(state) => {
                print_error(format_args!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the \
                     current state is {state}."
                ))?;
                Offsets::new()
            }
        };
        results.insert(group, offsets);
    }
    if flags.reset.export {
        return export(&results, flags.group.len() == 1);
    }
    let mut rows = vec![names(&["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"])];
    for (group, offsets) in results {
        for (TopicPartition { topic, partition }, offset) in offsets {
            rows.push(vec![
                group.clone(),
                topic.to_string(),
                partition.to_string(),
                offset.to_string(),
            ]);
        }
    }
    print("")?;
    if groups.is_empty() { Ok(()) } else { print_columns(&rows, &[30, 30, 10, 15]) }
}

/// Resets a group without members, and deletes the internal topics that the flags name.
async fn reset_group(
    arguments: &StreamsGroups,
    admin: &Admin,
    plan: &ResetPlan,
    group: &str,
) -> anyhow::Result<Offsets> {
    let topology = topology_of(admin, group).await?;
    let topics: BTreeSet<String> = match arguments.delete_all_internal_topics {
        true => deletable_topics(&topology, group)?,
        false => arguments.delete_internal_topic.iter().cloned().collect(),
    };
    if let Some(other) = topics.difference(&topology.internal_topics()).next() {
        return Err(misuse(format!("{other} is not an internal topic of the group '{group}'")));
    }
    let current = input_offsets(admin, group, &topology).await?;
    let partitions: Vec<TopicPartition> = match arguments.all_input_topics {
        true => current.keys().cloned().collect(),
        false => selected_partitions(admin, &arguments.input_topic).await?,
    };
    if !partitions.iter().all(|name| current.contains_key(name)) {
        print_error(format_args!("One or more topics are not part of the group '{group}'."))?;
        return Ok(Offsets::new());
    }
    let offsets = plan.offsets(admin, group, &partitions, &current).await?;
    if arguments.flags.reset.execute {
        OffsetKind::Committed.set(admin, group, &offsets).await?;
        if let Some(failure) = delete_topics(admin, &topics).await? {
            print_error(format_args!(
                "Deleting internal topics for group '{group}' failed due to {failure}"
            ))?;
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_that_are_named_after_the_application_look_internal() {
        let of_join = "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic";
        for topic in ["app-counts-changelog", "app-by-word-repartition", of_join] {
            assert!(looks_internal(topic, "app"), "{topic}");
        }
        for topic in ["orders", "app-output", "apple-counts-changelog"] {
            assert!(!looks_internal(topic, "app"), "{topic}");
        }
    }
}
