//! `kafka-reassign-partitions`: proposes, starts, verifies, cancels and lists moves of replicas. It
//! accepts the flags and prints the texts of Kafka's tool, so that existing scripts work unchanged.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use ottla_client::admin::Admin;
use ottla_client::units::size_bytes;
use ottla_common::types::TopicPartition;
use ottla_operations::balance;
use ottla_operations::reassignment::{self, Plan, Progress, log_dirs, throttles};
use serde::Deserialize;

use super::client_options::CommonArguments;
use super::{AlreadyPrinted, check_options, print};
use crate::files;
use crate::output::{id_list, misuse};

/// This tool helps to move topic partitions between replicas.
#[derive(Debug, Parser)]
#[command(name = "kafka-reassign-partitions", version)]
pub(crate) struct ReassignPartitions {
    #[command(flatten)]
    common: CommonArguments,
    /// Generate a candidate partition reassignment configuration.
    #[arg(long)]
    generate: bool,
    /// Kick off the reassignment as specified by the --reassignment-json-file option.
    #[arg(long)]
    execute: bool,
    /// Verify if the reassignment completed as specified by the --reassignment-json-file option.
    #[arg(long)]
    verify: bool,
    /// Cancel an active reassignment.
    #[arg(long)]
    cancel: bool,
    /// List all active partition reassignments.
    #[arg(long)]
    list: bool,
    /// The JSON file with the partition reassignment configuration.
    #[arg(long)]
    reassignment_json_file: Option<PathBuf>,
    /// The JSON file with the topics to generate a reassignment for.
    #[arg(long)]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers to which the partitions need to be reassigned: 0,1,2.
    #[arg(long, value_delimiter = ',')]
    broker_list: Vec<i32>,
    /// Disable rack aware replica assignment.
    #[arg(long)]
    disable_rack_aware: bool,
    /// Execute this reassignment in addition to any other ongoing ones.
    #[arg(long)]
    additional: bool,
    /// Refuse a plan that changes the number of replicas of a partition.
    #[arg(long)]
    disallow_replication_factor_change: bool,
    /// Do not modify broker or topic throttles.
    #[arg(long)]
    preserve_throttles: bool,
    /// The movement of partitions between brokers will be throttled to this value (bytes/sec).
    #[arg(long, value_parser = size_bytes)]
    throttle: Option<u64>,
    /// The movement of replicas between the log directories of a broker will be throttled to this
    /// value (bytes/sec).
    #[arg(long, value_parser = size_bytes)]
    replica_alter_log_dirs_throttle: Option<u64>,
    /// How long to wait for new replicas before they are moved to their log directories, in
    /// milliseconds.
    #[arg(long)]
    timeout: Option<i64>,
}

#[derive(Deserialize)]
struct TopicsToMove {
    topics: Vec<TopicToMove>,
}

#[derive(Deserialize)]
struct TopicToMove {
    topic: String,
}

/// Checks the combination of options.
fn check(arguments: &ReassignPartitions) -> anyhow::Result<()> {
    let ReassignPartitions { generate, execute, verify, cancel, list, .. } = arguments;
    let actions = [
        ("generate", generate),
        ("execute", execute),
        ("verify", verify),
        ("cancel", cancel),
        ("list", list),
    ];
    let chosen: Vec<&str> =
        actions.iter().filter(|(_, is_given)| **is_given).map(|(name, _)| *name).collect();
    let [action] = chosen.as_slice() else {
        return Err(misuse(
            "Command must include exactly one action: --generate, --execute, --verify, --cancel, \
             --list",
        ));
    };
    let file = arguments.reassignment_json_file.is_some();
    let topics_file = arguments.topics_to_move_json_file.is_some();
    let log_dirs_throttle = arguments.replica_alter_log_dirs_throttle.is_some();
    let keeps_factor = arguments.disallow_replication_factor_change;
    check_options(
        action,
        &[
            ("reassignment-json-file", file, &["execute", "verify", "cancel"]),
            ("topics-to-move-json-file", topics_file, &["generate"]),
            ("broker-list", !arguments.broker_list.is_empty(), &["generate"]),
            ("disable-rack-aware", arguments.disable_rack_aware, &["generate"]),
            ("additional", arguments.additional, &["execute"]),
            ("disallow-replication-factor-change", keeps_factor, &["execute"]),
            ("throttle", arguments.throttle.is_some(), &["execute"]),
            ("replica-alter-log-dirs-throttle", log_dirs_throttle, &["execute"]),
            ("timeout", arguments.timeout.is_some(), &["execute"]),
            ("preserve-throttles", arguments.preserve_throttles, &["verify", "cancel"]),
        ],
    )
}

pub(crate) async fn run(arguments: &ReassignPartitions) -> anyhow::Result<()> {
    let ReassignPartitions { generate, execute, verify, list, .. } = arguments;
    check(arguments)?;
    let file = || {
        let file = arguments.reassignment_json_file.as_deref();
        file.ok_or_else(|| misuse("Missing required argument \"[reassignment-json-file]\""))
    };
    let admin = Admin::new(arguments.common.cluster().await?);
    if *list {
        return print_moving(&admin).await;
    }
    if *generate {
        return print_proposal(arguments, &admin).await;
    }
    let plan = files::plan(file()?)?;
    if *execute {
        return start(arguments, &admin, &plan).await;
    }
    if *verify {
        print_progress(&admin, &plan).await?;
    } else {
        cancel_reassignment(&admin, &plan).await?;
    }
    if arguments.preserve_throttles {
        return Ok(());
    }
    clear_throttles(&admin, &plan).await
}

async fn clear_throttles(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let Some(brokers) = throttles::clear_if_idle(admin, plan).await? else { return Ok(()) };
    let s = if brokers.len() == 1 { "" } else { "s" };
    print(format_args!("Clearing broker-level throttles on broker{s} {}", id_list(&brokers)))?;
    let topics = plan.topics();
    let s = if topics.len() == 1 { "" } else { "s" };
    print(format_args!("Clearing topic-level throttles on topic{s} {}", topics.join(",")))
}

async fn print_proposal(arguments: &ReassignPartitions, admin: &Admin) -> anyhow::Result<()> {
    let Some(file) = arguments.topics_to_move_json_file.as_deref() else {
        return Err(misuse("Missing required argument \"[topics-to-move-json-file]\""));
    };
    if arguments.broker_list.is_empty() {
        return Err(misuse("Missing required argument \"[broker-list]\""));
    }
    let topics = topics_of(file)?;
    let by_rack = !arguments.disable_rack_aware;
    let present = Plan::new(reassignment::all_of(admin, &topics).await?);
    let proposed = balance::propose(admin, &topics, &arguments.broker_list, by_rack).await?;
    print(format_args!("Current partition replica assignment\n{}\n", present.json()?))?;
    print(format_args!("Proposed partition reassignment configuration\n{}", proposed.json()?))
}

fn topics_of(file: &Path) -> anyhow::Result<Vec<String>> {
    let named: TopicsToMove = files::json(file)?;
    // An empty list would stand for all topics.
    if named.topics.is_empty() {
        return Err(misuse(format!("{} names no topic", file.display())));
    }
    Ok(named.topics.into_iter().map(|topic| topic.topic).collect())
}

async fn start(arguments: &ReassignPartitions, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    if !arguments.additional && reassignment::is_moving(admin).await? {
        eprintln!(
            "Cannot execute because there is an existing partition assignment.  Use --additional \
             to override this and create a new partition assignment in addition to the existing \
             one. The --additional flag can also be used to change the throttle by resubmitting \
             the current reassignment."
        );
        return Err(AlreadyPrinted.into());
    }
    let present = reassignment::present(admin, plan).await?;
    if arguments.disallow_replication_factor_change {
        let counts: BTreeMap<_, _> =
            present.partitions.iter().map(|it| (it.name(), it.replicas.len())).collect();
        let mut wanted = plan.partitions.iter();
        if let Some(changed) = wanted.find(|it| counts.get(&it.name()) != Some(&it.replicas.len()))
        {
            anyhow::bail!("the plan changes the replication factor of {}", changed.name());
        }
    }
    print(format_args!("Current partition replica assignment\n\n{}\n", present.json()?))?;
    print("Save this to use as the --reassignment-json-file option during rollback")?;
    if arguments.throttle.or(arguments.replica_alter_log_dirs_throttle).is_some() {
        print(
            "Warning: You must run --verify periodically, until the reassignment completes, to \
             ensure the throttle is removed.",
        )?;
    }
    // Before the start, so that no replica is copied at full speed.
    if let Some(bytes_per_second) = arguments.throttle {
        throttles::set(admin, plan, &present, bytes_per_second).await?;
        print(format_args!("The inter-broker throttle limit was set to {bytes_per_second} B/s"))?;
    }
    if let Some(rate) = arguments.replica_alter_log_dirs_throttle {
        throttles::set_for_log_dirs(admin, plan, rate).await?;
        print(format_args!("The replica-alter-dir throttle limit was set to {rate} B/s"))?;
    }
    reassignment::start(admin, plan).await?;
    let names: Vec<TopicPartition> = plan.partitions.iter().map(|placed| placed.name()).collect();
    let s = plural(&names);
    print(format_args!("Successfully started partition reassignment{s} for {}", joined(names)))?;
    let moves = plan.wanted_dirs();
    if moves.is_empty() {
        return Ok(());
    }
    let timeout = arguments.timeout.and_then(|ms| u64::try_from(ms).ok());
    let timeout = timeout.map_or(log_dirs::TIMEOUT, Duration::from_millis);
    // Retries until the timeout while the new replicas do not exist yet.
    let begun = log_dirs::begin_all(admin, &moves, timeout).await?;
    let s = if begun.len() == 1 { "" } else { "s" };
    let begun: Vec<String> = begun.iter().map(ToString::to_string).collect();
    print(format_args!("Successfully started log directory move{s} for: {}", begun.join(",")))
}

fn plural(names: &[TopicPartition]) -> &'static str {
    if names.len() == 1 { "" } else { "s" }
}

/// Lists partitions for a message, such as `a-2,a-10,b-0`. Sorts by topic and partition number, so
/// that the output does not depend on the plan's order.
fn joined(mut names: Vec<TopicPartition>) -> String {
    names.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

async fn print_progress(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    print("Status of partition reassignment:")?;
    for ((name, progress), placed) in
        reassignment::progress(admin, plan).await?.into_iter().zip(&plan.partitions)
    {
        match progress {
            Progress::Moving => {
                print(format_args!("Reassignment of partition {name} is still in progress."))?;
            }
            Progress::Done => {
                print(format_args!("Reassignment of partition {name} is completed."))?;
            }
            Progress::Elsewhere(replicas) => {
                let wanted: Vec<String> = placed.replicas.iter().map(i32::to_string).collect();
                print(format_args!(
                    "There is no active reassignment of partition {name}, but replica set is {} \
                     rather than {}.",
                    id_list(&replicas),
                    wanted.join(",")
                ))?;
            }
        }
    }
    let moves = log_dirs::progress(admin, &plan.wanted_dirs()).await?;
    // Kafka's tool prints all lines about log directories together: an empty line if there are
    // none.
    if moves.is_empty() {
        return print("");
    }
    moves.into_iter().try_for_each(print)
}

async fn cancel_reassignment(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let cancelled = reassignment::cancel(admin, plan).await?;
    if cancelled.is_empty() {
        return print("None of the specified partition reassignments are active.");
    }
    let s = plural(&cancelled);
    print(format_args!(
        "Successfully cancelled partition reassignment{s} for: {}",
        joined(cancelled)
    ))
}

async fn print_moving(admin: &Admin) -> anyhow::Result<()> {
    let mut moving = admin.list_partition_reassignments().await?;
    if moving.is_empty() {
        return print("No partition reassignments found.");
    }
    moving.sort_by(|a, b| {
        let key = |m: &ottla_client::admin::OngoingReassignment| {
            (m.partition.topic.to_string(), m.partition.partition)
        };
        key(a).cmp(&key(b))
    });
    print("Current partition reassignments:")?;
    for each in moving {
        let mut line = format!("{}: replicas: {}.", each.partition, id_list(&each.replicas));
        if !each.adding.is_empty() {
            line += &format!(" adding: {}.", id_list(&each.adding));
        }
        if !each.removing.is_empty() {
            line += &format!(" removing: {}.", id_list(&each.removing));
        }
        print(line)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_do_not_go_with_the_action_are_refused() {
        let check = |flags: &str| {
            let line = format!("kafka-reassign-partitions {flags}");
            check(&ReassignPartitions::try_parse_from(line.split_whitespace()).unwrap())
        };
        assert!(check("--execute --reassignment-json-file f --throttle 5 --timeout 9").is_ok());
        assert!(check("--verify --reassignment-json-file f --preserve-throttles").is_ok());
        for flags in ["--verify --throttle 5", "--list --additional", "--execute --broker-list 1"] {
            let error = check(flags).unwrap_err().to_string();
            assert!(error.contains("can't be used with option"), "{flags}: {error}");
        }
        assert!(check("--list --verify").is_err());
    }
}
