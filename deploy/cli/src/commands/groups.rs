//! `ottla groups` and `ottla lag`.

mod reset;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_cli_records::flag_values::interval_ms;
use ottla_cli_records::waiting::outlasting;
use ottla_client::admin::{Admin, GroupDescription, TaskIds};
use ottla_common::types::TopicPartition;
use ottla_operations::health::HealthProblem;
use ottla_operations::lag::Lags;
use ottla_operations::losses::{Freshness, Losses};
use ottla_operations::offset_reset::group_state;
use serde_json::{Value, json};

use crate::context::Context;
use crate::keyboard::until_quit;
use crate::output::Output;
use crate::partitions::warn_of_failures;

pub(crate) use reset::ResetArguments;

/// Groups are read side by side, so that a silent broker delays them only once.
const GROUPS_AT_ONCE: usize = 32;

#[derive(Debug, Subcommand)]
pub(crate) enum GroupsCommand {
    /// List groups.
    List,
    /// Print the state, assignor, number of members and lag of groups.
    Describe {
        /// Only these groups; all by default.
        groups: Vec<String>,
    },
    /// Print the members of a group and their partitions, and in a streams group their tasks.
    Members {
        /// The group.
        group: String,
    },
    /// Print the committed offsets and the lag of a group. The offset of a share group is that of
    /// its first unfinished record.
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
        /// Delete only the offsets of this topic. No member may subscribe to it, and a share or
        /// streams group must have no members.
        #[arg(short, long)]
        topic: Option<String>,
    },
}

/// Flags of `ottla lag`.
#[derive(Args, Debug)]
pub(crate) struct LagArguments {
    /// Only these groups; all by default.
    groups: Vec<String>,
    /// Repeat at this interval: seconds, or a duration such as 500ms.
    #[arg(
        short,
        long,
        value_name = "INTERVAL",
        num_args = 0..=1,
        default_missing_value = "2",
        value_parser = watch_interval
    )]
    watch: Option<Duration>,
}

fn watch_interval(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().map(Duration::from_secs);
    seconds.or_else(|_| interval_ms(text).map(Duration::from_millis))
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
                output.done(json!({ "group": group }), format_args!("Deleted group {group}"))?;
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

/// The lags of these groups, or of all that read topics if none are named.
async fn lags_of(admin: &Admin, groups: Vec<String>) -> anyhow::Result<Vec<(String, Lags)>> {
    let all = Lags::of_groups(admin, groups).await?;
    for (group, lags) in &all {
        warn_of_failures(&format!("the lag of group {group}"), &lags.failures);
    }
    Ok(all)
}

/// Marks a partition whose end is unknown.
fn lag_cell(output: Output, lags: &Lags, name: &TopicPartition) -> Value {
    match lags.lag(name) {
        None if !output.json && lags.committed.contains_key(name) => "unknown".into(),
        lag => lag.into(),
    }
}

async fn describe(output: Output, admin: &Admin, groups: Vec<String>) -> anyhow::Result<()> {
    let rows = stream::iter(lags_of(admin, groups).await?).map(|(group, lags)| async move {
        let (described, lag) = (admin.describe_group(&group).await?, lags.total());
        anyhow::Ok([
            described.id.into(),
            described.kind.into(),
            described.state.into(),
            described.assignor.into(),
            described.coordinator.0.into(),
            described.members.len().into(),
            lag.into(),
        ])
    });
    let rows: Vec<[Value; 7]> = rows.buffered(GROUPS_AT_ONCE).try_collect().await?;
    output.rows(["group", "type", "state", "assignor", "coordinator", "members", "lag"], rows)
}

async fn members(output: Output, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = admin.describe_group(group).await?;
    if described.topology.is_some() {
        return streams_members(output, described);
    }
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

fn streams_members(output: Output, described: GroupDescription) -> anyhow::Result<()> {
    let mut rows: Vec<[Value; 8]> = Vec::new();
    for member in described.members {
        let streams = member.streams.unwrap_or_default();
        let partitions: Vec<String> = member.assignment.iter().map(ToString::to_string).collect();
        rows.push([
            member.id.into(),
            member.instance_id.into(),
            member.client_id.into(),
            member.host.into(),
            partitions.into(),
            streams.process_id.into(),
            TaskIds::names(&streams.tasks.active).into(),
            TaskIds::names(&streams.tasks.standby).into(),
        ]);
    }
    let head =
        ["member", "instance", "client", "host", "partitions", "process", "active", "standby"];
    output.rows(head, rows)
}

/// The client ID of the consumer of each partition. In a share group there may be several, which
/// are separated by commas.
fn readers(described: &GroupDescription) -> BTreeMap<TopicPartition, String> {
    let mut readers: BTreeMap<TopicPartition, BTreeSet<&str>> = BTreeMap::new();
    for member in &described.members {
        for name in &member.assignment {
            readers.entry(name.clone()).or_default().insert(member.client_id.as_str());
        }
    }
    readers.into_iter().map(|(name, ids)| (name, Vec::from_iter(ids).join(","))).collect()
}

async fn offsets(output: Output, admin: &Admin, group: &str) -> anyhow::Result<()> {
    let described = admin.describe_group(group).await?;
    let readers = readers(&described);
    let (_, lags) = lags_of(admin, vec![group.to_owned()]).await?.pop().unwrap_or_default();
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
                lag_cell(output, &lags, name),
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
    if admin.is_share_group(group).await? {
        let before = admin.share_group_offsets(group).await?;
        for (_, deleted) in admin.delete_share_group_offsets(group, &[topic.to_owned()]).await? {
            deleted?;
        }
        let had_offsets = before.keys().any(|name| &*name.topic == topic);
        let message = match had_offsets {
            true => format!("Deleted the offsets of topic {topic} in group {group}"),
            false => format!("Group {group} has no offsets of topic {topic}; nothing was deleted"),
        };
        let result = json!({ "group": group, "topic": topic });
        return output.outcome(Some(had_offsets), result, message);
    }
    let committed = admin.group_offsets(group).await?;
    let names: Vec<TopicPartition> =
        committed.into_keys().filter(|name| &*name.topic == topic).collect();
    anyhow::ensure!(!names.is_empty(), "group {group} has no offsets of topic {topic}");
    for (name, deleted) in admin.delete_group_offsets(group, &names).await? {
        deleted?;
        let result = json!({ "group": group, "topic": topic, "partition": name.partition });
        output.done(result, format_args!("Deleted the offset of {name} in group {group}"))?;
    }
    Ok(())
}

async fn exists(admin: &Admin, group: &str) -> anyhow::Result<bool> {
    Ok(group_state(admin, group).await? != "Dead")
}

/// Runs `ottla lag`.
pub(crate) async fn lag(context: &Context, arguments: &LagArguments) -> anyhow::Result<()> {
    let (admin, output) = (context.admin().await?, context.output);
    let Some(interval) = arguments.watch else { return print_lag(output, &admin, arguments).await };
    until_quit(async {
        loop {
            outlasting(async || print_lag(output, &admin, arguments).await).await?;
            tokio::time::sleep(interval).await;
            output.remark("")?;
        }
    })
    .await
}

async fn print_lag(output: Output, admin: &Admin, arguments: &LagArguments) -> anyhow::Result<()> {
    let all = lags_of(admin, arguments.groups.clone()).await?;
    let freshness = if arguments.watch.is_some() { Freshness::Recent } else { Freshness::New };
    let losses = Losses::read(admin, &arguments.groups, freshness).await;
    let mut rows: Vec<[Value; 6]> = Vec::new();
    for (group, lags) in all {
        let is_named = !arguments.groups.is_empty();
        if is_named && lags.committed.is_empty() && !exists(admin, &group).await? {
            bail!("group {group} does not exist (\"ottla groups list\" shows those that do)");
        }
        for (name, committed) in &lags.committed {
            rows.push([
                group.clone().into(),
                json!(name.topic),
                name.partition.into(),
                (*committed).into(),
                lag_cell(output, &lags, name),
                match losses.of(&group, name, lags.gap(name)) {
                    None if !output.json && lags.gap(name) > Some(1) => "unknown".into(),
                    lost => lost.into(),
                },
            ]);
        }
    }
    if losses.is_partial() && rows.iter().any(|[.., lost]| lost.is_null()) {
        eprintln!("Warning: {}", HealthProblem::LossesUnknown);
    }
    if output.json || rows.iter().any(|[.., lost]| lost.is_string() || lost.as_i64() > Some(0)) {
        return output.rows(["group", "topic", "partition", "offset", "lag", "lost"], rows);
    }
    let rows = rows.into_iter().map(|[shown @ .., _]| shown);
    output.rows(["group", "topic", "partition", "offset", "lag"], rows)
}
