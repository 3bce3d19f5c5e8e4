//! `ottla groups` and `ottla lag`.

mod reset;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use ottla_client::admin::{Admin, GroupDescription};
use ottla_client::operations::lag::{Lags, consumer_groups};
use ottla_client::operations::offset_reset::group_state;
use ottla_common::types::TopicPartition;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::{Output, count_of, printable};

pub(crate) use reset::ResetArguments;

#[derive(Debug, Subcommand)]
pub(crate) enum GroupsCommand {
    /// List groups.
    List,
    /// Print the state, assignor, number of members and lag of groups.
    Describe {
        /// Only these groups; all by default.
        groups: Vec<String>,
    },
    /// Print the members of a group and their partitions.
    Members {
        /// The group.
        group: String,
    },
    /// Print the committed offsets and the lag of a group.
    Offsets {
        /// The group.
        group: String,
    },
    /// Reset the offsets of a group without members. Prints the result only, unless --execute is
    /// given.
    Reset(ResetArguments),
    /// Delete groups without members, or their offsets of one topic.
    Delete {
        /// The groups.
        #[arg(required = true)]
        groups: Vec<String>,
        /// Delete only the offsets of this topic. No member may subscribe to it.
        #[arg(short, long)]
        topic: Option<String>,
    },
}

/// Flags of `ottla lag`.
#[derive(Args, Debug)]
pub(crate) struct LagArguments {
    /// Only these groups; all by default.
    groups: Vec<String>,
    /// Repeat at this interval.
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    watch: Option<u64>,
}

/// Runs `ottla groups`.
pub(crate) async fn run(context: &Context, command: GroupsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let output = context.output;
    match command {
        GroupsCommand::List => list(output, &admin).await,
        GroupsCommand::Describe { groups } => describe(output, &admin, groups).await,
        GroupsCommand::Members { group } => members(output, &admin, &group).await,
        GroupsCommand::Offsets { group } => offsets(output, &admin, &group).await,
        GroupsCommand::Reset(arguments) => reset::run(output, &admin, &arguments).await,
        GroupsCommand::Delete { groups, topic: None } => {
            for group in groups {
                admin.delete_group(&group).await?;
                output.done(format_args!("Deleted group {group}"))?;
            }
            Ok(())
        }
        GroupsCommand::Delete { groups, topic: Some(topic) } => {
            for group in groups {
                delete_offsets(output, &admin, &group, &topic).await?;
            }
            Ok(())
        }
    }
}

async fn list(output: Output, admin: &Admin) -> anyhow::Result<()> {
    let groups = admin.list_groups().await?;
    output.rows(
        ["group", "type", "protocol", "state"],
        groups.into_iter().map(|group| {
            [group.id.into(), group.kind.into(), group.protocol_type.into(), group.state.into()]
        }),
    )
}

/// These groups, or all consumer groups if none are named.
async fn chosen(admin: &Admin, groups: Vec<String>) -> anyhow::Result<Vec<String>> {
    if groups.is_empty() { Ok(consumer_groups(admin).await?) } else { Ok(groups) }
}

async fn describe(output: Output, admin: &Admin, groups: Vec<String>) -> anyhow::Result<()> {
    let mut rows: Vec<[Value; 7]> = Vec::new();
    for group in chosen(admin, groups).await? {
        let described = admin.describe_group(&group).await?;
        let lag = lags_with_warning(admin, &group).await?.total();
        rows.push([
            described.id.into(),
            described.kind.into(),
            described.state.into(),
            described.assignor.into(),
            described.coordinator.0.into(),
            described.members.len().into(),
            lag.into(),
        ]);
    }
    output.rows(["group", "type", "state", "assignor", "coordinator", "members", "lag"], rows)
}

async fn members(output: Output, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = admin.describe_group(group).await?;
    output.rows(
        ["member", "instance", "client", "host", "partitions"],
        described.members.into_iter().map(|member| {
            let names = member.assignment.iter().map(ToString::to_string);
            [
                member.id.into(),
                member.instance_id.into(),
                member.client_id.into(),
                member.host.into(),
                names.collect::<Vec<_>>().into(),
            ]
        }),
    )
}

/// The client ID of the consumer of each partition.
fn readers(described: &GroupDescription) -> BTreeMap<TopicPartition, String> {
    let members = described.members.iter();
    let owned = members.flat_map(|member| {
        member.assignment.iter().map(|name| (name.clone(), member.client_id.clone()))
    });
    owned.collect()
}

async fn offsets(output: Output, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = admin.describe_group(group).await?;
    let readers = readers(&described);
    let lags = lags_with_warning(admin, group).await?;
    let names: BTreeSet<&TopicPartition> = lags.committed.keys().chain(readers.keys()).collect();
    output.rows(
        ["topic", "partition", "offset", "end", "lag", "client"],
        names.into_iter().map(|name| {
            let committed = lags.committed.get(name).copied();
            [
                json!(name.topic),
                name.partition.into(),
                committed.into(),
                lags.ends.get(name).copied().into(),
                lags.lag(name).into(),
                readers.get(name).cloned().into(),
            ]
        }),
    )
}

async fn delete_offsets(
    output: Output,
    admin: &Admin,
    group: &str,
    topic: &str,
) -> anyhow::Result<()> {
    let committed = admin.group_offsets(group).await?;
    let names: Vec<TopicPartition> =
        committed.into_keys().filter(|name| &*name.topic == topic).collect();
    anyhow::ensure!(!names.is_empty(), "group {group} has no offsets of topic {topic}");
    for (name, deleted) in admin.delete_group_offsets(group, &names).await? {
        deleted?;
        output.done(format_args!("Deleted the offset of {name} in group {group}"))?;
    }
    Ok(())
}

/// Reads the lags of a group, and tells the user if they are incomplete.
async fn lags_with_warning(admin: &Admin, group: &str) -> anyhow::Result<Lags> {
    let lags = Lags::of(admin, group).await?;
    if let Some((name, error)) = lags.failures.first() {
        let partitions = count_of(lags.failures.len(), "partition");
        let text = format!("the lag of group {group} leaves out {partitions} ({name}: {error})");
        eprintln!("Warning: {}", printable(&text));
    }
    Ok(lags)
}

async fn exists(admin: &Admin, group: &str) -> anyhow::Result<bool> {
    Ok(group_state(admin, group).await? != "Dead")
}

/// Runs `ottla lag`.
pub(crate) async fn lag(context: &Context, arguments: &LagArguments) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    loop {
        let mut rows: Vec<[Value; 5]> = Vec::new();
        for group in chosen(&admin, arguments.groups.clone()).await? {
            let lags = lags_with_warning(&admin, &group).await?;
            if lags.committed.is_empty() && !exists(&admin, &group).await? {
                bail!("group {group} does not exist (\"ottla groups list\" shows those that do)");
            }
            for (name, committed) in &lags.committed {
                rows.push([
                    group.clone().into(),
                    json!(name.topic),
                    name.partition.into(),
                    (*committed).into(),
                    lags.lag(name).into(),
                ]);
            }
        }
        context.output.rows(["group", "topic", "partition", "offset", "lag"], rows)?;
        let Some(seconds) = arguments.watch else { return Ok(()) };
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        context.output.done("")?;
    }
}
