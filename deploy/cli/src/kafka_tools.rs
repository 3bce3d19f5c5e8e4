//! Kafka's command-line tools. If this program is called by the name of one of them, it accepts the
//! tool's flags and prints the tool's output, so that commands from books and scripts work
//! unchanged.
//!
//! There is one file for each tool, with its flags and texts. Those that handle records are in
//! `ottla_cli_records`.

mod acls;
mod configs;
mod consumer_groups;
mod credentials;
mod delegation_tokens;
mod delete_records;
mod features;
mod get_offsets;
mod group_tools;
mod groups;
mod inspection;
mod leader_election;
mod metadata_quorum;
mod quotas;
mod reassign_partitions;
mod server_start;
mod server_stop;
mod share_groups;
mod storage;
mod streams_groups;
mod topics;
mod transactions;
mod zookeeper_shell;

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ottla_cli_records::kafka_tools::{
    AlreadyPrinted, TopicPattern, client_options, parse, run_record_tool, with,
};
use ottla_common::kafka_client::ClientError;
use ottla_protocol::error_code::ErrorCode;

use crate::context;
use crate::output::{Output, misuse};
use server_stop::{Server, stop};

/// Finds a tool by the name of the program: `kafka-topics` or `bin/kafka-topics.sh`.
pub(crate) fn tool_name(program: &Path) -> Option<&'static str> {
    let name = program.file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    crate::commands::kafka_links::KAFKA_TOOLS.into_iter().find(|tool| *tool == name)
}

/// Runs a tool. Kafka's tools exit with 0 or 1.
pub(crate) fn run(tool: &'static str, arguments: Vec<OsString>) -> ExitCode {
    let program = arguments.first().map(PathBuf::from).unwrap_or_default();
    let done = match tool {
        "kafka-server-start" => server_start::start_broker(arguments),
        "zookeeper-server-start" => server_start::start_coordinator(arguments),
        "kafka-server-stop" => parse::<server_stop::BrokerStop>(arguments)
            .and_then(|flags| flags.map_or(Ok(()), |_| stop(Server::Broker, &program))),
        "zookeeper-server-stop" => parse::<server_stop::CoordinatorStop>(arguments)
            .and_then(|flags| flags.map_or(Ok(()), |_| stop(Server::Coordinator, &program))),
        "kafka-storage" => {
            parse(arguments).and_then(|flags| flags.map_or(Ok(()), |flags| storage::run(&flags)))
        }
        tool => run_record_tool(tool, &arguments)
            .unwrap_or_else(|| context::block_on(run_client(tool, arguments))),
    };
    match done {
        Err(error) if error.downcast_ref::<AlreadyPrinted>().is_some() => ExitCode::FAILURE,
        done => match crate::output::exit_code(tool, done) {
            code if code == ExitCode::SUCCESS => code,
            _ => ExitCode::FAILURE,
        },
    }
}

async fn run_client(tool: &'static str, arguments: Vec<OsString>) -> anyhow::Result<()> {
    match tool {
        "kafka-acls" => with(arguments, async |flags| acls::run(&flags).await).await,
        "kafka-broker-api-versions" => {
            with(arguments, async |flags| inspection::broker_api_versions(&flags).await).await
        }
        "kafka-cluster" => with(arguments, async |flags| inspection::cluster(&flags).await).await,
        "kafka-configs" => {
            // `--entity-default` becomes an empty `--entity-name`, to keep its order among the
            // names.
            let arguments = configs::with_defaults_named(arguments);
            with(arguments, async |flags| configs::run(&flags).await).await
        }
        "kafka-consumer-groups" => {
            with(arguments, async |flags| consumer_groups::run(&flags).await).await
        }
        "kafka-delegation-tokens" => {
            with(arguments, async |flags| delegation_tokens::run(&flags).await).await
        }
        "kafka-delete-records" => {
            with(arguments, async |flags| delete_records::run(&flags).await).await
        }
        "kafka-features" => with(arguments, async |flags| features::run(&flags).await).await,
        "kafka-get-offsets" => with(arguments, async |flags| get_offsets::run(&flags).await).await,
        "kafka-groups" => with(arguments, async |flags| groups::run(&flags).await).await,
        "kafka-leader-election" => {
            with(arguments, async |flags| leader_election::run(&flags).await).await
        }
        "kafka-log-dirs" => with(arguments, async |flags| inspection::log_dirs(&flags).await).await,
        "kafka-metadata-quorum" => {
            with(arguments, async |flags| metadata_quorum::run(&flags).await).await
        }
        "kafka-reassign-partitions" => {
            with(arguments, async |flags| reassign_partitions::run(&flags).await).await
        }
        "kafka-share-groups" => {
            with(arguments, async |flags| share_groups::run(&flags).await).await
        }
        "kafka-streams-groups" => {
            with(arguments, async |flags| streams_groups::run(&flags).await).await
        }
        "kafka-topics" => with(arguments, async |flags| topics::run(&flags).await).await,
        "kafka-transactions" => {
            with(arguments, async |flags| transactions::run(&flags).await).await
        }
        "zookeeper-shell" => {
            with(arguments, async |flags| zookeeper_shell::run(&flags).await).await
        }
        other => Err(anyhow::anyhow!("{other} is not offered")),
    }
}

/// Fails if an option was given that does not apply to this action, with the message of Kafka's
/// tools. `options` has the name of each, whether it was given, and the actions that accept it.
pub(crate) fn check_options(action: &str, options: &[(&str, bool, &[&str])]) -> anyhow::Result<()> {
    let refused = options.iter().find(|(_, given, actions)| *given && !actions.contains(&action));
    match refused {
        Some((option, ..)) => {
            Err(misuse(format!("Option \"[{option}]\" can't be used with option \"[{action}]\"")))
        }
        None => Ok(()),
    }
}

/// Prints a line as text: these tools have no JSON output.
pub(crate) fn print(line: impl Display) -> anyhow::Result<()> {
    Output { json: false }.line(line)
}

/// Prints a table as several tools do: columns as wide as their longest cell, and a tab after each.
pub(crate) fn print_table<const N: usize>(
    head: [&str; N],
    rows: &[[String; N]],
) -> anyhow::Result<()> {
    let mut widths = head.map(str::len);
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.len().max(*width);
        }
    }
    let output = Output { json: false };
    let head = head.map(str::to_owned);
    for row in std::iter::once(&head).chain(rows) {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}\t"));
        output.line(cells.collect::<String>())?;
    }
    Ok(())
}

/// The text that most tools print for an error: the broker's message, if it sent one.
pub(crate) fn message_of(error: &ClientError) -> String {
    match error {
        ClientError::Refused { message: Some(message), .. } => message.clone(),
        error => error.to_string(),
    }
}

/// The text of the exception that Kafka's Java client would throw: its class, and the client's own
/// message instead of the broker's.
pub(crate) fn exception_of(error: &ClientError) -> String {
    match error.code().and_then(exception) {
        Some((class, words)) => format!("org.apache.kafka.common.errors.{class}: {words}"),
        None => message_of(error),
    }
}

/// Like [`exception_of`], but with the broker's message, if it sent one.
pub(crate) fn exception_with_message(error: &ClientError) -> String {
    match (error.code().and_then(exception), error) {
        (Some((class, _)), ClientError::Refused { message: Some(message), .. }) => {
            format!("org.apache.kafka.common.errors.{class}: {message}")
        }
        _ => exception_of(error),
    }
}

/// The message of [`exception_of`], without the class.
pub(crate) fn exception_message(error: &ClientError) -> String {
    match error.code().and_then(exception) {
        Some((_, words)) => words.to_owned(),
        None => message_of(error),
    }
}

/// The class and message of the Java client's exception, for the codes that tools may receive.
fn exception(code: ErrorCode) -> Option<(&'static str, &'static str)> {
    Some(match code {
        ErrorCode::GroupIdNotFound => ("GroupIdNotFoundException", "The group id does not exist."),
        ErrorCode::NonEmptyGroup => ("GroupNotEmptyException", "The group is not empty."),
        ErrorCode::GroupSubscribedToTopic => (
            "GroupSubscribedToTopicException",
            "Deleting offsets of a topic is forbidden while the consumer group is actively \
             subscribed to it.",
        ),
        ErrorCode::OffsetOutOfRange => (
            "OffsetOutOfRangeException",
            "The requested offset is not within the range of offsets maintained by the server.",
        ),
        ErrorCode::UnknownTopicOrPartition => {
            ("UnknownTopicOrPartitionException", "This server does not host this topic-partition.")
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn no_tool_has_two_flags_of_one_name() {
        for command in [
            acls::Acls::command(),
            configs::Configs::command(),
            consumer_groups::ConsumerGroups::command(),
            delegation_tokens::DelegationTokens::command(),
            features::Features::command(),
            groups::Groups::command(),
            inspection::BrokerApiVersions::command(),
            inspection::Cluster::command(),
            delete_records::DeleteRecords::command(),
            get_offsets::GetOffsets::command(),
            inspection::LogDirs::command(),
            leader_election::LeaderElection::command(),
            metadata_quorum::MetadataQuorum::command(),
            reassign_partitions::ReassignPartitions::command(),
            server_stop::BrokerStop::command(),
            server_stop::CoordinatorStop::command(),
            share_groups::ShareGroups::command(),
            storage::Storage::command(),
            streams_groups::StreamsGroups::command(),
            topics::Topics::command(),
            transactions::Transactions::command(),
            zookeeper_shell::Shell::command(),
        ] {
            command.debug_assert();
        }
    }
}
