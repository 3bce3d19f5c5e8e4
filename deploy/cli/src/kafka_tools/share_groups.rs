//! `kafka-share-groups`, with the flags and the output of Kafka's tool.

use std::collections::{BTreeMap, BTreeSet};

use clap::Parser;
use ottla_client::admin::{Admin, GroupDescription};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_operations::offset_reset::OffsetKind;

use super::consumer_groups::describe::{
    assignment_text, coordinator_address, names, or_dash, print_columns,
};
use super::consumer_groups::print_error;
use super::consumer_groups::reset::{ResetPlan, export, show};
use super::group_tools::{self, GroupFlags, active_state};
use super::{AlreadyPrinted, check_options, exception_message, print};
use crate::output::misuse;
use crate::partitions::selected_partitions;

const KIND: &str = "share";
const STATES: [&str; 3] = ["Empty", "Stable", "Dead"];

/// This tool helps to list, describe, delete and manage the offsets of share groups.
#[derive(Debug, Parser)]
#[command(name = "kafka-share-groups", version)]
pub(crate) struct ShareGroups {
    #[command(flatten)]
    flags: GroupFlags,
    /// A topic whose offsets to delete or reset; for a reset also topic:0,1,2. Can be given more
    /// than once.
    #[arg(long, conflicts_with = "all_topics")]
    topic: Vec<String>,
    /// Reset the offsets of all topics of the group.
    #[arg(long)]
    all_topics: bool,
}

pub(crate) async fn run(arguments: &ShareGroups) -> anyhow::Result<()> {
    check(arguments)?;
    let admin = Admin::new(arguments.flags.common.cluster().await?);
    // Kafka's tool exits with 0 after it has printed a failure.
    arguments.flags.report(KIND, run_action(arguments, &admin)).await.map(drop)
}

fn check(arguments: &ShareGroups) -> anyhow::Result<()> {
    let (flags, has_topics) = (&arguments.flags, !arguments.topic.is_empty());
    check_options(
        flags.check()?,
        &[
            ("topic", has_topics, &["reset-offsets", "delete-offsets"]),
            ("all-topics", arguments.all_topics, &["reset-offsets"]),
        ],
    )?;
    if flags.delete_offsets && !has_topics {
        return Err(misuse(
            "Option [delete-offsets] takes the following options: [group], [topic]",
        ));
    }
    let has_scope = has_topics || arguments.all_topics || flags.reset.from_file.is_some();
    if flags.reset_offsets && !has_scope {
        return Err(misuse("Option [reset-offsets] takes the options [topic] or [all-topics]."));
    }
    Ok(())
}

async fn run_action(arguments: &ShareGroups, admin: &Admin) -> anyhow::Result<()> {
    let flags = &arguments.flags;
    if flags.list {
        return flags.print_list(admin, KIND, &STATES).await;
    }
    let groups = flags.groups(admin, KIND).await?;
    if flags.delete {
        let other_kind = |group: &str| {
            format!(
                "org.apache.kafka.common.errors.GroupIdNotFoundException: Group '{group}' is not a \
                 share group."
            )
        };
        return group_tools::delete(admin, KIND, &groups, other_kind).await.map(drop);
    }
    if flags.reset_offsets {
        return reset(arguments, admin, &groups).await;
    }
    for id in &groups {
        if flags.delete_offsets {
            delete_offsets(admin, id, &arguments.topic).await?;
            continue;
        }
        let group = admin.describe_share_group(id).await?;
        if flags.members {
            members(&group, flags.verbose)?;
        } else if flags.state.is_some() {
            state(admin, &group, flags.verbose)?;
        } else {
            offsets(admin, id, flags.verbose).await?;
        }
    }
    Ok(())
}

fn note_if_empty(group: &GroupDescription) {
    if group.state == "Empty" {
        eprintln!("\nShare group '{}' has no active members.", group.id);
    }
}

/// Prints a table after an empty line. The columns at `hidden` are left out.
fn table(mut rows: Vec<Vec<String>>, least: &[usize], hidden: &[usize]) -> anyhow::Result<()> {
    let mut least = least.to_vec();
    for column in hidden.iter().rev() {
        least.remove(*column);
        for row in &mut rows {
            row.remove(*column);
        }
    }
    print("")?;
    print_columns(&rows, &least)
}

async fn offsets(admin: &Admin, group: &str, verbose: bool) -> anyhow::Result<()> {
    let offsets = admin.share_group_offsets(group).await?;
    if offsets.is_empty() {
        return print(format_args!("\nShare group '{group}' has no offset information."));
    }
    let mut rows =
        vec![names(&["GROUP", "TOPIC", "PARTITION", "LEADER-EPOCH", "START-OFFSET", "LAG"])];
    for (name, offset) in offsets {
        rows.push(vec![
            group.to_owned(),
            name.topic.to_string(),
            name.partition.to_string(),
            or_dash(offset.start.and(offset.leader_epoch)),
            or_dash(offset.start),
            or_dash(offset.lag),
        ]);
    }
    table(rows, &[15, 15, 10, 13, 13, 0], if verbose { &[] } else { &[3] })
}

fn members(group: &GroupDescription, verbose: bool) -> anyhow::Result<()> {
    note_if_empty(group);
    if group.members.is_empty() {
        return Ok(());
    }
    let mut rows = Vec::new();
    for member in &group.members {
        rows.push(vec![
            group.id.clone(),
            member.id.clone(),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            or_dash(member.epoch),
            if member.assignment.is_empty() {
                String::new()
            } else {
                assignment_text(&member.assignment)
            },
        ]);
    }
    rows.sort();
    let head =
        ["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID", "#PARTITIONS", "MEMBER-EPOCH", "ASSIGNMENT"];
    rows.insert(0, names(&head));
    table(rows, &[15, 15, 15, 15, 12, 13, 0], if verbose { &[] } else { &[5] })
}

fn state(admin: &Admin, group: &GroupDescription, verbose: bool) -> anyhow::Result<()> {
    note_if_empty(group);
    let head =
        ["GROUP", "COORDINATOR (ID)", "STATE", "GROUP-EPOCH", "ASSIGNMENT-EPOCH", "#MEMBERS"];
    let cells = vec![
        group.id.clone(),
        format!("{}  ({})", coordinator_address(admin, group), group.coordinator),
        group.state.clone(),
        or_dash(group.epoch),
        or_dash(group.assignment_epoch),
        group.members.len().to_string(),
    ];
    table(vec![names(&head), cells], &[15, 25, 15, 12, 17, 0], if verbose { &[] } else { &[3, 4] })
}

async fn reset(arguments: &ShareGroups, admin: &Admin, groups: &[String]) -> anyhow::Result<()> {
    let flags = &arguments.flags;
    let plan = ResetPlan::new(&flags.reset, groups, flags.group.len() == 1)?;
    let mut results = BTreeMap::new();
    for group in groups {
        if active_state(admin.describe_share_group(group).await)?.is_some() {
            eprintln!("Share group '{group}' is not empty.");
            return Err(AlreadyPrinted.into());
        }
        let names: Vec<TopicPartition> = match arguments.all_topics {
            true => admin.share_group_offsets(group).await?.into_keys().collect(),
            false => selected_partitions(admin, &arguments.topic).await?,
        };
        let current = OffsetKind::Start.read(admin, group).await?;
        let offsets = plan.offsets(admin, group, &names, &current).await?;
        if flags.reset.execute {
            OffsetKind::Start.set(admin, group, &offsets).await?;
        }
        results.insert(group, offsets);
    }
    if flags.reset.export { export(&results, flags.group.len() == 1) } else { show(&results) }
}

async fn delete_offsets(admin: &Admin, group: &str, topics: &[String]) -> anyhow::Result<()> {
    let message = |error: &ClientError| match error {
        ClientError::Refused { message: Some(message), .. } => message.clone(),
        error => exception_message(error),
    };
    let topics: BTreeSet<String> = topics.iter().cloned().collect();
    let topics: Vec<String> = topics.into_iter().collect();
    let results = match admin.delete_share_group_offsets(group, &topics).await {
        Ok(results) => results,
        Err(error) => {
            print_error(message(&error))?;
            topics.into_iter().map(|topic| (topic, Err(error.clone()))).collect()
        }
    };
    let mut rows = Vec::new();
    for (topic, result) in results {
        let failure = result.err().map(|error| format!("Error: {}", message(&error)));
        rows.push(vec![topic, failure.unwrap_or_else(|| "Successful".to_owned())]);
    }
    rows.sort();
    rows.insert(0, names(&["TOPIC", "STATUS"]));
    table(rows, &[15, 0], &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(flags: &str) -> bool {
        let flags = format!("kafka-share-groups --bootstrap-server a:1 {flags}");
        ShareGroups::try_parse_from(flags.split_whitespace()).is_ok_and(|it| check(&it).is_ok())
    }

    #[test]
    fn flags_must_fit_their_action() {
        for flags in [
            "--list --state empty,stable",
            "--describe --all-groups --members --verbose",
            "--reset-offsets --group g --topic t:0,1 --to-earliest --execute",
            "--reset-offsets --group g --from-file f --dry-run --export",
            "--delete-offsets --group g --topic t --topic u",
        ] {
            assert!(is_accepted(flags), "{flags}");
        }
        for flags in [
            "",
            "--describe",
            "--list --members",
            "--delete --group g --topic t",
            "--delete-offsets --group g",
            "--delete-offsets --group g --group h --topic t",
            "--reset-offsets --group g --topic t --to-earliest",
            "--reset-offsets --group g --to-earliest --execute",
        ] {
            assert!(!is_accepted(flags), "{flags}");
        }
    }
}
