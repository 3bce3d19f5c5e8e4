//! `ottla transactions`: what transaction coordinators and partition leaders know of transactions.
//! Aborting and deciding have files of their own.

pub(crate) mod abort;
mod undecided;

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use ottla_client::admin::{Admin, HangingTransaction, TransactionDescription, TransactionFilter};
use ottla_client::units::duration_ms;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::producers::partitions_of;
use ottla_protocol::error_code::ErrorCode;
use serde_json::{Value, json};

use crate::context::Context;
use crate::output::Output;
use crate::partitions::selected_partitions;

pub(crate) use abort::AbortArguments;

#[derive(Debug, Subcommand)]
pub(crate) enum TransactionsCommand {
    /// List transactional IDs and the states of their latest transactions.
    List(ListTransactionsArguments),
    /// Print the latest transactions of transactional IDs, with their producers and partitions.
    Describe {
        /// The transactional IDs.
        #[arg(required = true, value_name = "TRANSACTIONAL_ID")]
        ids: Vec<String>,
    },
    /// Print the idempotent and transactional producers that have written to a topic.
    DescribeProducers(DescribeProducersArguments),
    /// Find transactions that are open in a partition, but that no coordinator will end. They keep
    /// consumers that read only committed transactions from reading on.
    FindHanging(FindHangingArguments),
    /// Abort the open transaction of a transactional ID, or a hanging transaction.
    Abort(AbortArguments),
    /// List the transactions whose commit or abort may have been lost with damaged records.
    Undecided,
    /// Say how such a transaction has ended, so that consumers can read past it.
    Decide(undecided::DecideArguments),
}

/// Flags of `ottla transactions list`.
#[derive(Args, Debug)]
pub(crate) struct ListTransactionsArguments {
    /// Only this state, such as Ongoing, PrepareCommit or CompleteAbort; can be repeated.
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// Only this producer ID; can be repeated.
    #[arg(long = "producer", value_name = "ID")]
    producers: Vec<i64>,
    /// Only transactions that are open for longer than this: `30s`, `5min`.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    open_for: Option<u64>,
    /// Only transactional IDs that match this regular expression as a whole.
    #[arg(long, value_name = "REGEX")]
    matching: Option<String>,
}

/// Flags of `ottla transactions describe-producers`.
#[derive(Args, Debug)]
pub(crate) struct DescribeProducersArguments {
    /// The topic.
    topic: String,
    /// Only this partition; can be repeated.
    #[arg(short, long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Ask this replica, instead of the partition leaders.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
}

/// Flags of `ottla transactions find-hanging`.
#[derive(Args, Debug)]
pub(crate) struct FindHangingArguments {
    /// Only these topics, or partitions as TOPIC:PARTITION,PARTITION… [default: all]
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// Only transactions whose producers have written nothing to the partition for this time.
    #[arg(long, value_name = "DURATION", default_value = "15min", value_parser = duration_ms)]
    idle_for: u64,
}

/// Runs `ottla transactions`.
pub(crate) async fn run(context: &Context, command: TransactionsCommand) -> anyhow::Result<()> {
    let admin = context.admin().await?;
    let output = context.output;
    match command {
        TransactionsCommand::List(arguments) => list(output, &admin, arguments).await,
        TransactionsCommand::Describe { ids } => describe(output, &admin, &ids).await,
        TransactionsCommand::DescribeProducers(arguments) => {
            describe_producers(output, &admin, &arguments).await
        }
        TransactionsCommand::FindHanging(arguments) => {
            find_hanging(output, &admin, &arguments).await
        }
        TransactionsCommand::Abort(arguments) => abort::run(output, &admin, &arguments).await,
        TransactionsCommand::Undecided => undecided::list(output, &admin).await,
        TransactionsCommand::Decide(arguments) => {
            undecided::decide(output, &admin, &arguments).await
        }
    }
}

async fn list(
    output: Output,
    admin: &Admin,
    arguments: ListTransactionsArguments,
) -> anyhow::Result<()> {
    let filter = TransactionFilter {
        states: arguments.states,
        producer_ids: arguments.producers,
        min_duration_ms: arguments.open_for.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX)),
        pattern: arguments.matching,
    };
    let mut listed = admin.list_transactions(&filter).await?;
    if filter.min_duration_ms.is_some() {
        // Brokers also return old transactions that have ended, and IDs without one.
        listed.retain(|transaction| is_open(&transaction.state));
    }
    output.rows(
        ["transactional id", "state", "producer id", "coordinator"],
        listed.into_iter().map(|transaction| {
            [
                transaction.transactional_id.into(),
                transaction.state.into(),
                transaction.producer_id.into(),
                transaction.coordinator.0.into(),
            ]
        }),
    )
}

/// Whether a transaction in this state is ongoing, or waits for its markers.
fn is_open(state: &str) -> bool {
    state == "Ongoing" || state.starts_with("Prepare")
}

/// The latest transaction of a transactional ID.
pub(crate) async fn described(admin: &Admin, id: &str) -> anyhow::Result<TransactionDescription> {
    admin.describe_transaction(id).await.map_err(|error| match error.code() {
        Some(ErrorCode::TransactionalIdNotFound) => anyhow!(
            "transactional ID {id} does not exist (\"ottla transactions list\" shows those that do)"
        ),
        _ => error.into(),
    })
}

/// How long ago a time of a broker's clock was.
fn age_ms(time_ms: i64) -> i64 {
    wall_time_ms().saturating_sub(time_ms).max(0)
}

async fn describe(output: Output, admin: &Admin, ids: &[String]) -> anyhow::Result<()> {
    let mut rows: Vec<[Value; 8]> = Vec::new();
    for id in ids {
        let transaction = described(admin, id).await?;
        let partitions = transaction.partitions.iter().map(ToString::to_string);
        rows.push([
            id.as_str().into(),
            transaction.state.into(),
            transaction.producer_id.into(),
            transaction.producer_epoch.into(),
            transaction.coordinator.0.into(),
            transaction.timeout_ms.into(),
            transaction.started_at_ms.map(age_ms).into(),
            partitions.collect::<Vec<_>>().into(),
        ]);
    }
    let head = [
        "transactional id",
        "state",
        "producer id",
        "epoch",
        "coordinator",
        "timeout ms",
        "open for ms",
        "partitions",
    ];
    output.rows(head, rows)
}

async fn describe_producers(
    output: Output,
    admin: &Admin,
    arguments: &DescribeProducersArguments,
) -> anyhow::Result<()> {
    let topic = admin.cluster().topic(&arguments.topic).await?;
    let partitions: Vec<i32> = match arguments.partitions.as_slice() {
        [] => topic.partitions.iter().map(|partition| partition.partition).collect(),
        chosen => chosen.to_vec(),
    };
    let mut rows: Vec<[Value; 7]> = Vec::new();
    for number in partitions {
        topic.partition(number)?;
        let partition = TopicPartition::new(Arc::clone(&topic.name), number);
        let broker = arguments.broker.map(BrokerId);
        for producer in admin.describe_producers(&partition, broker).await? {
            let known = |value: i64| (value >= 0).then_some(value);
            rows.push([
                number.into(),
                producer.producer_id.into(),
                producer.producer_epoch.into(),
                known(producer.last_sequence.into()).into(),
                known(producer.last_timestamp).into(),
                known(producer.coordinator_epoch.into()).into(),
                known(producer.current_txn_start_offset).into(),
            ]);
        }
    }
    let head = [
        "partition",
        "producer id",
        "epoch",
        "last sequence",
        "last timestamp",
        "coordinator epoch",
        "transaction start",
    ];
    output.rows(head, rows)
}

async fn find_hanging(
    output: Output,
    admin: &Admin,
    arguments: &FindHangingArguments,
) -> anyhow::Result<()> {
    let partitions: Vec<TopicPartition> = match arguments.topics.as_slice() {
        [] => {
            let topics = admin.list_topics().await?;
            topics.iter().flat_map(|topic| partitions_of(topic, None)).collect()
        }
        topics => selected_partitions(admin, topics).await?,
    };
    let idle_for = Duration::from_millis(arguments.idle_for);
    let found = admin.find_hanging_transactions(&partitions, None, idle_for).await?;
    let is_empty = found.is_empty();
    output.rows(
        ["topic", "partition", "start offset", "producer id", "epoch", "transactional id"],
        found.into_iter().map(|HangingTransaction { open, transactional_id }| {
            [
                json!(open.partition.topic),
                open.partition.partition.into(),
                open.start_offset.into(),
                open.producer_id.into(),
                open.producer_epoch.into(),
                transactional_id.into(),
            ]
        }),
    )?;
    if is_empty {
        return Ok(());
    }
    output.remark(
        "\"ottla transactions abort --partition TOPIC:PARTITION --start-offset OFFSET\" aborts one",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_open_until_they_have_their_markers() {
        let states = ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit"];
        let open: Vec<&str> = states.into_iter().filter(|state| is_open(state)).collect();
        assert_eq!(open, ["Ongoing", "PrepareCommit", "PrepareAbort"]);
    }
}
