//! `ottla topics`. Deletions, reassignments and leader elections are in the submodules.

pub(crate) mod deletion;
mod elect;
mod reassign;

use clap::{Args, Subcommand};
use ottla_client::admin::{Admin, ConfigResource, ConfigSource, NewTopic};
use ottla_client::operations::configs;
use ottla_client::operations::topics::{Partition, add_partitions, describe, leader};
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::context::Context;
use crate::key_values::pairs;
use crate::output::{Output, count_of};

#[derive(Debug, Subcommand)]
pub(crate) enum TopicsCommand {
    /// Create topics.
    Create(CreateArguments),
    /// List topics.
    List {
        /// Include internal topics.
        #[arg(short, long)]
        all: bool,
    },
    /// Print the partitions, replicas and configs of topics.
    Describe {
        /// Only these topics; all by default.
        topics: Vec<String>,
    },
    /// Add partitions.
    Alter {
        /// The topic.
        topic: String,
        /// The new number of partitions.
        #[arg(short, long)]
        partitions: i32,
    },
    /// Move replicas to other brokers.
    Reassign(reassign::ReassignArguments),
    /// Elect preferred leaders, or any live replica.
    Elect(elect::ElectArguments),
    /// Delete topics. Their records stay in the trash for a while.
    Delete(deletion::DeleteTopicsArguments),
    /// List the deleted topics that are in the trash.
    Deleted,
    /// Bring a deleted topic back, with its records, configs and the offsets of its groups.
    Restore(deletion::RestoreTopicArguments),
}

/// Flags of `ottla topics create`.
#[derive(Args, Debug)]
pub(crate) struct CreateArguments {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// The number of partitions [default: num.partitions of the brokers]
    #[arg(short, long, default_value_t = -1, hide_default_value = true)]
    partitions: i32,
    /// The replication factor [default: default.replication.factor of the brokers]
    #[arg(short, long, default_value_t = -1, hide_default_value = true)]
    replication_factor: i16,
    /// A config of the topics; can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// Ignore topics that exist already.
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything.
    #[arg(long)]
    dry_run: bool,
}

/// Runs `ottla topics`.
pub(crate) async fn run(context: &Context, command: TopicsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let output = context.output;
    match command {
        TopicsCommand::Create(arguments) => create(output, &admin, &arguments).await,
        TopicsCommand::List { all } => list(output, &admin, all).await,
        TopicsCommand::Describe { topics } => print_topics(output, &admin, &topics).await,
        TopicsCommand::Alter { topic, partitions } => {
            add_partitions(&admin, &topic, partitions, None).await?;
            output.done(format_args!("Topic {topic} now has {partitions} partitions"))
        }
        TopicsCommand::Reassign(arguments) => reassign::run(output, &admin, &arguments).await,
        TopicsCommand::Elect(arguments) => elect::run(output, &admin, &arguments).await,
        TopicsCommand::Delete(arguments) => deletion::delete(output, &admin, &arguments).await,
        TopicsCommand::Deleted => deletion::list(output, &admin).await,
        TopicsCommand::Restore(arguments) => deletion::restore(output, &admin, &arguments).await,
    }
}

/// Fails after every topic was tried, so that one failure does not hide the other results.
fn fail_if_any(failures: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

async fn create(output: Output, admin: &Admin, arguments: &CreateArguments) -> anyhow::Result<()> {
    let configs = pairs("--config", &arguments.config)?;
    let topics = arguments.topics.iter().map(|name| NewTopic {
        configs: configs.iter().cloned().collect(),
        ..NewTopic::new(name, arguments.partitions, arguments.replication_factor)
    });
    let topics: Vec<NewTopic> = topics.collect();
    let mut failures = Vec::new();
    let done = if arguments.dry_run { "Would create" } else { "Created" };
    for (name, created) in admin.create_topics(&topics, arguments.dry_run).await? {
        match created {
            Err(error)
                if arguments.if_not_exists
                    && error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            Err(error) => failures.push(error.to_string()),
            Ok(created) => output.done(format_args!(
                "{done} topic {name} ({}, replication factor {})",
                count_of(u64::try_from(created.partitions).unwrap_or(0), "partition"),
                created.replication_factor
            ))?,
        }
    }
    fail_if_any(&failures)
}

async fn list(output: Output, admin: &Admin, all: bool) -> anyhow::Result<()> {
    let topics = admin.list_topics().await?;
    output.rows(
        ["topic", "partitions", "replicas", "id"],
        topics.iter().filter(|topic| all || !topic.is_internal).map(|topic| {
            let replicas = topic.partitions.first().map_or(0, |first| first.replicas.len());
            [
                topic.name.as_ref().into(),
                topic.partitions.len().into(),
                replicas.into(),
                topic.id.to_string().into(),
            ]
        }),
    )
}

async fn print_topics(output: Output, admin: &Admin, names: &[String]) -> anyhow::Result<()> {
    for topic in &describe(admin, names).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let configs = configs::describe(admin, ConfigResource::topic(name)).await?;
        let set = configs.iter().filter(|entry| entry.source != ConfigSource::Default);
        let set: Vec<(&str, &str)> =
            set.map(|entry| (entry.name.as_str(), configs::value_text(entry))).collect();
        if output.json {
            let configs: serde_json::Map<String, Value> =
                set.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect();
            let partitions: Vec<Value> = topic.partitions.iter().map(partition_json).collect();
            output.value(&json!({
                "topic": name,
                "id": topic.topic_id.to_string(),
                "configs": configs,
                "partitions": partitions,
            }))?;
            continue;
        }
        output.line(format_args!("{name} ({})", topic.topic_id))?;
        for (key, value) in set {
            output.line(format_args!("{key} = {value}"))?;
        }
        output.rows(
            ["partition", "leader", "leader epoch", "replicas", "isr", "elr", "offline"],
            topic.partitions.iter().map(|partition| {
                [
                    partition.partition_index.into(),
                    leader(partition).into(),
                    partition.leader_epoch.into(),
                    partition.replica_nodes.clone().into(),
                    partition.isr_nodes.clone().into(),
                    partition.eligible_leader_replicas.clone().unwrap_or_default().into(),
                    partition.offline_replicas.clone().into(),
                ]
            }),
        )?;
    }
    Ok(())
}

fn partition_json(partition: &Partition) -> Value {
    json!({
        "partition": partition.partition_index,
        "leader": leader(partition),
        "leader_epoch": partition.leader_epoch,
        "replicas": partition.replica_nodes,
        "isr": partition.isr_nodes,
        "elr": partition.eligible_leader_replicas,
        "offline": partition.offline_replicas,
    })
}
