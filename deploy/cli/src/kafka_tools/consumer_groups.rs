//! `kafka-consumer-groups`, with the flags and the output of Kafka's tool.

pub(super) mod describe;
pub(super) mod reset;

use std::fmt::Display;
use std::path::PathBuf;

use clap::Parser;
use ottla_client::admin::{Admin, ListedGroup};
use ottla_client::units::duration_ms;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;

use super::client_options::CommonArguments;
use super::groups::{is_consumer_group, kind_text};
use super::{exception_message, exception_of, exception_with_message, print};
use crate::output::{Misuse, client_error, misuse};
use crate::partitions::selected_partitions;

/// The valid values of `--state`: all states of classic and consumer groups.
const STATES: [&str; 7] = [
    "Empty",
    "Dead",
    "Stable",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
];

/// This tool helps to list all consumer groups, describe a consumer group, delete consumer group
/// info, or reset consumer group offsets.
#[derive(Debug, Parser)]
#[command(name = "kafka-consumer-groups", version)]
pub(crate) struct ConsumerGroups {
    #[command(flatten)]
    common: CommonArguments,
    /// List all consumer groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Describe consumer groups and list their lag.
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete consumer groups.
    #[arg(long, group = "action", conflicts_with = "topic")]
    delete: bool,
    /// Reset offsets of consumer groups.
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete offsets of a consumer group.
    #[arg(long, group = "action", requires_all = ["group", "topic"])]
    delete_offsets: bool,
    /// Validate that the syntax of the regular expression is valid.
    #[arg(long, group = "action", value_name = "REGEX")]
    validate_regex: Option<String>,
    /// The consumer group to act on; can be given more than once.
    #[arg(long, conflicts_with_all = ["all_groups", "list", "validate_regex"])]
    group: Vec<String>,
    /// Apply to all consumer groups.
    #[arg(long, conflicts_with_all = ["list", "delete_offsets", "validate_regex"])]
    all_groups: bool,
    /// A topic, or topic:0,1,2 for some of its partitions; can be given more than once.
    #[arg(long, conflicts_with_all = ["list", "describe", "all_topics", "validate_regex"])]
    topic: Vec<String>,
    /// Consider all topics assigned to a group when offsets are reset.
    #[arg(long)]
    all_topics: bool,
    /// With --describe: the members.
    #[arg(long, conflicts_with_all = ["offsets", "state"])]
    members: bool,
    /// With --describe: partitions and their lag; the default.
    #[arg(long, conflicts_with = "state")]
    offsets: bool,
    /// With --describe: the state. With --list: the state of all groups, or groups in some states.
    #[arg(long, num_args = 0..=1, default_missing_value = "", value_name = "STATES")]
    state: Option<String>,
    /// With --list: the type of all groups, or groups of some types.
    #[arg(long = "type", num_args = 0..=1, default_missing_value = "", value_name = "TYPES")]
    kind: Option<String>,
    /// With --describe: more columns.
    #[arg(long)]
    verbose: bool,
    /// Milliseconds that the command may take.
    #[arg(long, default_value_t = 30_000, value_parser = duration_ms)]
    timeout: u64,
    #[command(flatten)]
    reset: ResetFlags,
}

/// The flags of `--reset-offsets`. Those in the group `scenario` choose the new offsets.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct ResetFlags {
    /// Only show results without executing changes.
    #[arg(long, conflicts_with = "execute")]
    pub dry_run: bool,
    /// Execute the reset.
    #[arg(long)]
    pub execute: bool,
    /// Export the results as CSV.
    #[arg(long)]
    pub export: bool,
    /// Reset offsets to earliest offset.
    #[arg(long, group = "scenario")]
    to_earliest: bool,
    /// Reset offsets to latest offset.
    #[arg(long, group = "scenario")]
    to_latest: bool,
    /// Reset offsets to current offset.
    #[arg(long, group = "scenario")]
    to_current: bool,
    /// Reset offsets to a specific offset.
    #[arg(long, group = "scenario", value_name = "OFFSET", allow_hyphen_values = true)]
    to_offset: Option<i64>,
    /// Reset offsets shifting current offset by n, positive or negative.
    #[arg(long, group = "scenario", value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Reset offsets to offset from datetime, YYYY-MM-DDThh:mm:ss.sss.
    #[arg(long, group = "scenario", value_name = "DATETIME")]
    to_datetime: Option<String>,
    /// Reset offsets to offset by duration from current timestamp, PnDTnHnMnS.
    #[arg(long, group = "scenario", value_name = "DURATION")]
    by_duration: Option<String>,
    /// Reset offsets to values defined in a CSV file.
    #[arg(long, group = "scenario", value_name = "FILE")]
    pub from_file: Option<PathBuf>,
}

impl ResetFlags {
    pub(super) fn has_scenario(&self) -> bool {
        self.to_earliest
            || self.to_latest
            || self.to_current
            || self.to_offset.is_some()
            || self.shift_by.is_some()
            || self.to_datetime.is_some()
            || self.by_duration.is_some()
            || self.from_file.is_some()
    }
}

/// Prints an error to standard output. Like Kafka's tool, the command still exits with 0.
pub(super) fn print_error(message: impl Display) -> anyhow::Result<()> {
    print(format_args!("\nError: {message}"))
}

pub(crate) async fn run(arguments: &ConsumerGroups) -> anyhow::Result<()> {
    check(arguments)?;
    if let Some(regex) = &arguments.validate_regex {
        return match ottla_common::name_pattern::compile(regex) {
            Ok(_) => print(format_args!("The regular expression `{regex}` is valid.")),
            Err(error) => {
                print(format_args!("The regular expression `{regex}` is invalid: {error}."))
            }
        };
    }
    let admin = Admin::new(arguments.common.cluster().await?);
    let time_limit = std::time::Duration::from_millis(arguments.timeout);
    let result = match tokio::time::timeout(time_limit, run_action(arguments, &admin)).await {
        Ok(result) => result,
        Err(_) => Err(anyhow::anyhow!("no response within {} ms (--timeout)", arguments.timeout)),
    };
    let Err(error) = result else { return Ok(()) };
    if error.downcast_ref::<Misuse>().is_some() {
        return Err(error);
    }
    let message = match client_error(&error) {
        Some(error @ ClientError::Refused { .. }) => exception_with_message(error),
        _ => format!("{error:#}"),
    };
    print_error(format_args!("Executing consumer group command failed due to {message}"))
}

async fn run_action(arguments: &ConsumerGroups, admin: &Admin) -> anyhow::Result<()> {
    if arguments.list {
        return list(arguments, admin).await;
    }
    if arguments.delete_offsets {
        for group in &arguments.group {
            delete_offsets(admin, group, &arguments.topic).await?;
        }
        return Ok(());
    }
    let groups = match arguments.all_groups {
        true => consumer_groups(admin).await?.into_iter().map(|group| group.id).collect(),
        false => arguments.group.clone(),
    };
    if arguments.describe {
        describe::run(arguments, admin, &groups).await
    } else if arguments.delete {
        delete(admin, &groups).await
    } else {
        reset::run(arguments, admin, &groups).await
    }
}

/// Refuses combinations of flags that clap accepts and Kafka's tool does not. Also warns if
/// `--reset-offsets` has neither `--execute` nor `--dry-run`.
fn check(arguments: &ConsumerGroups) -> anyhow::Result<()> {
    let ConsumerGroups { list, describe, delete, reset_offsets, delete_offsets, .. } = arguments;
    let actions = [*list, *describe, *delete, *reset_offsets, *delete_offsets];
    if !actions.contains(&true) && arguments.validate_regex.is_none() {
        return Err(misuse(
            "Command must include exactly one action: --list, --describe, --delete, \
             --reset-offsets, --delete-offsets, --validate-regex",
        ));
    }
    for (name, given) in
        [("describe", describe), ("delete", delete), ("reset-offsets", reset_offsets)]
    {
        if *given && arguments.group.is_empty() && !arguments.all_groups {
            let takes = "takes one of these options: [group], [all-groups]";
            return Err(misuse(format!("Option [{name}] {takes}")));
        }
    }
    for (name, is_given, needed, has_needed) in [
        ("members", arguments.members, "[describe]", *describe),
        ("offsets", arguments.offsets, "[describe]", *describe),
        ("verbose", arguments.verbose, "[describe]", *describe),
        ("state", arguments.state.is_some(), "[describe] or [list]", *describe || *list),
        ("type", arguments.kind.is_some(), "[list]", *list),
        ("all-topics", arguments.all_topics, "[reset-offsets]", *reset_offsets),
        ("execute", arguments.reset.execute, "[reset-offsets]", *reset_offsets),
        ("dry-run", arguments.reset.dry_run, "[reset-offsets]", *reset_offsets),
        ("export", arguments.reset.export, "[reset-offsets]", *reset_offsets),
        ("to-…", arguments.reset.has_scenario(), "[reset-offsets]", *reset_offsets),
    ] {
        if is_given && !has_needed {
            return Err(misuse(format!("Option [{name}] goes with {needed}")));
        }
    }
    if *describe && arguments.state.as_ref().is_some_and(|value| !value.is_empty()) {
        return Err(misuse("Option [describe] does not take a value for [state]"));
    }
    if *reset_offsets && !arguments.reset.dry_run && !arguments.reset.execute {
        eprintln!(
            "WARN: No action will be performed as the --execute option is missing. Add --dry-run \
             to say so explicitly."
        );
    }
    Ok(())
}

async fn consumer_groups(admin: &Admin) -> anyhow::Result<Vec<ListedGroup>> {
    Ok(admin.list_groups().await?.into_iter().filter(is_consumer_group).collect())
}

/// Parses a comma-separated list of `valid` values, ignoring case. Returns them in lower case.
pub(super) fn parse_list(list: &str, name: &str, valid: &[&str]) -> anyhow::Result<Vec<String>> {
    let values = list.split(',').map(|value| value.trim().to_lowercase());
    let values: Vec<String> = values.filter(|value| !value.is_empty()).collect();
    if values.iter().all(|value| valid.iter().any(|known| known.to_lowercase() == *value)) {
        return Ok(values);
    }
    let valid = valid.join(", ");
    Err(misuse(format!("Invalid {name} list '{list}'. Valid {name}s are: {valid}")))
}

async fn list(arguments: &ConsumerGroups, admin: &Admin) -> anyhow::Result<()> {
    let states = parse_list(arguments.state.as_deref().unwrap_or(""), "state", &STATES)?;
    let kinds = ["Classic", "Consumer"];
    let kinds = parse_list(arguments.kind.as_deref().unwrap_or(""), "type", &kinds)?;
    let mut groups = consumer_groups(admin).await?;
    groups.retain(|group| {
        (states.is_empty() || states.contains(&group.state.to_lowercase()))
            && (kinds.is_empty() || kinds.contains(&group.kind))
    });
    let (with_kind, with_state) = (arguments.kind.is_some(), arguments.state.is_some());
    if !with_kind && !with_state {
        return groups.iter().try_for_each(|group| print(&group.id));
    }
    // The columns are as wide as those of Kafka's tool, for scripts that cut them out.
    let width = groups.iter().map(|group| group.id.len()).max().unwrap_or(0).max(15) + 10;
    let line = |id: &str, kind: &str, state: &str| {
        let mut line = format!("{id:<width$}");
        for (_, column) in [(with_kind, kind), (with_state, state)].iter().filter(|(with, _)| *with)
        {
            line += &format!(" {column:<20}");
        }
        print(line)
    };
    line("GROUP", "TYPE", "STATE")?;
    groups.iter().try_for_each(|group| line(&group.id, &kind_text(&group.kind), &group.state))
}

async fn delete(admin: &Admin, groups: &[String]) -> anyhow::Result<()> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        match admin.delete_group(group).await {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => failed.push((group, error)),
        }
    }
    let deleted = deleted.join(", ");
    if failed.is_empty() {
        return print(format_args!(
            "Deletion of requested consumer groups ({deleted}) was successful."
        ));
    }
    print_error("Deletion of some consumer groups failed:")?;
    for (group, error) in failed {
        let error = exception_of(&error);
        print(format_args!("* Group '{group}' could not be deleted due to: {error}"))?;
    }
    if deleted.is_empty() {
        return Ok(());
    }
    print(format_args!("\nThese consumer groups were deleted successfully: {deleted}"))
}

pub(super) async fn delete_offsets(
    admin: &Admin,
    group: &str,
    topics: &[String],
) -> anyhow::Result<()> {
    let mut partitions = Vec::new();
    let mut rows: Vec<(String, String, String)> = Vec::new();
    let failure = |error: &ClientError| format!("Error: {}", exception_of(error));
    for topic in topics {
        match selected_partitions(admin, std::slice::from_ref(topic)).await {
            Ok(names) => partitions.extend(names),
            Err(error) => match error.downcast_ref::<ClientError>() {
                Some(error) => rows.push((topic.clone(), "-".to_owned(), failure(error))),
                None => return Err(error),
            },
        }
    }
    let mut some_failed = !rows.is_empty();
    let row = |name: &TopicPartition, status: String| {
        (name.topic.to_string(), name.partition.to_string(), status)
    };
    match admin.delete_group_offsets(group, &partitions).await {
        Ok(results) => {
            for (name, result) in results {
                some_failed |= result.is_err();
                let status = result.map_or_else(|error| failure(&error), |()| "Successful".into());
                rows.push(row(&name, status));
            }
            match some_failed {
                true => print_error(
                    "Encountered some partition-level error, see the follow-up details.",
                )?,
                false => print(format_args!(
                    "Request succeeded for deleting offsets from group {group}."
                ))?,
            }
        }
        Err(error) => {
            print_error(exception_message(&error))?;
            rows.extend(partitions.iter().map(|name| row(name, failure(&error))));
        }
    }
    let width = rows.iter().map(|(topic, ..)| topic.len()).max().unwrap_or(0).max(15);
    print(format_args!("\n{:<width$} {:<10} {:<15}", "TOPIC", "PARTITION", "STATUS"))?;
    for (topic, partition, status) in rows {
        print(format_args!("{topic:<width$} {partition:<10} {status:<15}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &str) -> Result<ConsumerGroups, clap::Error> {
        let flags = format!("kafka-consumer-groups --bootstrap-server a:1 {flags}");
        ConsumerGroups::try_parse_from(flags.split_whitespace())
    }

    #[test]
    fn valid_flags_are_accepted() {
        for flags in [
            "--list --state --type classic,consumer",
            "--describe --group g --group h --members --verbose",
            "--describe --all-groups --state --verbose",
            "--describe --offsets --group g --timeout 1000",
            "--reset-offsets --group g --topic t:0,1 --shift-by -5 --execute",
            "--reset-offsets --all-groups --all-topics --to-datetime 2026-01-01T00:00:00.000",
            "--reset-offsets --group g --from-file f --dry-run --export",
            "--delete --group g",
            "--delete-offsets --group g --topic t",
            "--validate-regex a.*",
        ] {
            let parsed = parse(flags).unwrap();
            assert!(check(&parsed).is_ok(), "{flags}");
        }
    }

    #[test]
    fn flags_that_contradict_each_other_are_refused() {
        for flags in [
            "--list --describe --group g",
            "--describe --group g --members --state",
            "--describe --group g --all-groups",
            "--reset-offsets --group g --topic t --to-earliest --to-latest",
            "--reset-offsets --group g --topic t --to-earliest --execute --dry-run",
            "--delete-offsets --group g",
            "--delete --group g --topic t",
            "--list --all-groups",
            "--reset-offsets --group g --topic t --all-topics --to-earliest",
        ] {
            assert!(parse(flags).is_err(), "{flags}");
        }
        for flags in [
            "",
            "--describe",
            "--describe --group g --state stable",
            "--list --members",
            "--describe --group g --to-earliest",
            "--delete --group g --execute",
        ] {
            assert!(check(&parse(flags).unwrap()).is_err(), "{flags}");
        }
        assert!(parse_list("stable, empty", "state", &STATES).is_ok());
        assert!(parse_list("sleepy", "state", &STATES).is_err());
    }
}
