//! `ottla topics`: creates and lists topics. The other commands are in the submodules.

mod alter;
pub(crate) mod deletion;
mod describe;
mod elect;
mod reassign;
mod scrub;
mod trim;

use std::ffi::OsString;

use clap::{Args, Subcommand};
use ottla_client::admin::{Admin, CreatedTopic, NewTopic};
use ottla_common::quantities::count_of;
use ottla_operations::ineffective::min_in_sync;
use ottla_operations::size_limit::RETENTION_BYTES;
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::config_warnings;
use crate::context::Context;
use crate::key_values::config_pairs;
use crate::output::{Output, misuse};
use crate::size_limit::{limit_among, print_size_limit};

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
    /// Print the partitions, replicas, offsets, sizes and configs of topics.
    Describe {
        /// Only these topics; all by default.
        topics: Vec<String>,
        /// Include offsets and sizes with --json too, where they are left out by default.
        #[arg(long)]
        offsets: bool,
    },
    /// Add partitions, or change the replication factor.
    Alter(alter::AlterArguments),
    /// Delete the oldest records of partitions.
    Trim(trim::TrimArguments),
    /// Move replicas to other brokers.
    Reassign(reassign::ReassignArguments),
    /// Elect preferred leaders, or any live replica.
    Elect(elect::ElectArguments),
    /// Check all replicas of topics for damage, and repair it from intact ones.
    Scrub {
        /// The topics. The brokers finish a topic's scrub even if this command is interrupted.
        #[arg(required = true)]
        topics: Vec<String>,
    },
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
    /// A config of the topics, such as retention.ms=7d; can be repeated. -c KEY=VALUE is the same.
    #[arg(long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// Ignore topics that exist already.
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything.
    #[arg(long)]
    dry_run: bool,
}

/// Lets `topics create -c KEY=VALUE` set a config, as in other tools. Any other `-c` is the global
/// flag for the coordinators.
pub(crate) fn with_short_config(mut line: Vec<OsString>) -> Vec<OsString> {
    if line
        .windows(2)
        .any(|pair| (pair[0] == "topics" || pair[0] == "topic") && pair[1] == "create")
    {
        for at in 1..line.len() {
            if line[at - 1] == "-c" && line[at].as_encoded_bytes().contains(&b'=') {
                line[at - 1] = "--config".into();
            }
        }
    }
    line
}

/// Runs `ottla topics`.
pub(crate) async fn run(context: &Context, command: TopicsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let output = context.output;
    match command {
        TopicsCommand::Create(arguments) => create(output, &admin, &arguments).await,
        TopicsCommand::List { all } => list(output, &admin, all).await,
        TopicsCommand::Describe { topics, offsets } => {
            describe::run(output, &admin, &topics, offsets || !output.json).await
        }
        TopicsCommand::Alter(arguments) => alter::run(output, &admin, &arguments).await,
        TopicsCommand::Trim(arguments) => trim::run(output, &admin, &arguments).await,
        TopicsCommand::Reassign(arguments) => reassign::run(output, &admin, &arguments).await,
        TopicsCommand::Elect(arguments) => elect::run(output, &admin, &arguments).await,
        TopicsCommand::Delete(arguments) => deletion::delete(output, &admin, &arguments).await,
        TopicsCommand::Scrub { topics } => scrub::run(output, &admin, &topics).await,
        TopicsCommand::Deleted => deletion::list(output, &admin).await,
        TopicsCommand::Restore(arguments) => deletion::restore(output, &admin, &arguments).await,
    }
}

/// Fails after every topic was tried, so that one failure does not hide the other results.
fn fail_if_any(failures: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Other tools take the number of partitions after the name.
fn check_names(arguments: &CreateArguments) -> anyhow::Result<()> {
    let is_count = |name: &String| name.parse::<u16>().is_ok();
    match &arguments.topics[..] {
        [name, count, rest @ ..]
            if arguments.partitions < 0
                && !is_count(name)
                && is_count(count)
                && rest.iter().all(is_count) =>
        {
            Err(misuse(format!(
                "{count} would be a second topic; for a number of partitions, write --partitions \
                 {count}. To create a topic of that name, name it first"
            )))
        }
        _ => Ok(()),
    }
}

fn print_created(
    output: Output,
    name: &str,
    created: CreatedTopic,
    dry_run: bool,
) -> anyhow::Result<()> {
    let known = created.is_described().then_some(created);
    let result = json!({
        "topic": name,
        "partitions": known.map(|it| it.partitions),
        "replication_factor": known.map(|it| it.replication_factor),
    });
    let counts = known.map_or_else(String::new, |it| {
        let partitions = count_of(it.partitions, "partition");
        format!(" ({partitions}, replication factor {})", it.replication_factor)
    });
    let verb = if dry_run { "Would create" } else { "Created" };
    output.outcome(Some(!dry_run), result, format_args!("{verb} topic {name}{counts}"))
}

async fn create(output: Output, admin: &Admin, arguments: &CreateArguments) -> anyhow::Result<()> {
    check_names(arguments)?;
    let configs = config_pairs("--config", &arguments.config)?;
    let topics = arguments.topics.iter().map(|name| NewTopic {
        configs: configs.iter().cloned().collect(),
        ..NewTopic::new(name, arguments.partitions, arguments.replication_factor)
    });
    let topics: Vec<NewTopic> = topics.collect();
    let minimum = configs.iter().rfind(|(key, _)| key == "min.insync.replicas");
    let minimum = minimum.and_then(|(_, value)| value.trim().parse::<usize>().ok());
    let mut failures = Vec::new();
    let mut made = Vec::new();
    let dry_run = arguments.dry_run;
    for (name, created) in admin.create_topics(&topics, dry_run).await? {
        match created {
            Err(error)
                if arguments.if_not_exists
                    && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
            {
                let message = format_args!("Topic {name} exists already, and was not changed");
                output.unchanged(json!({ "topic": name }), message)?;
            }
            Err(error) => failures.push(error.to_string()),
            Ok(created) => {
                let factor = created.replication_factor;
                print_created(output, &name, created, dry_run)?;
                if !created.is_described() {
                    if !configs.is_empty() {
                        config_warnings::unchecked(&name);
                    }
                } else if !dry_run {
                    config_warnings::after_creation(admin, &name, &configs).await;
                } else if let (Some(minimum), Ok(factor)) = (minimum, usize::try_from(factor))
                    && let Some(warning) = min_in_sync(&name, minimum, factor)
                {
                    eprintln!("Warning: {}", warning.sentence);
                }
                made.push(name);
            }
        }
    }
    if !dry_run && configs.iter().any(|(key, _)| key.ends_with(RETENTION_BYTES)) {
        let made: Vec<&str> = made.iter().map(String::as_str).collect();
        print_size_limit(admin, &made, limit_among(&configs)).await;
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
