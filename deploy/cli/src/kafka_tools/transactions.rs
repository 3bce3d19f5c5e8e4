//! `kafka-transactions`: finds and aborts hanging transactions. The flags and texts follow Kafka's
//! tool of that name, so that existing scripts work unchanged.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use ottla_client::admin::{Admin, OpenTransaction, TransactionFilter};
use ottla_client::cluster::TopicMetadata;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::producers::partitions_of;
use ottla_protocol::error_code::ErrorCode;

use super::client_options::CommonArguments;
use super::{AlreadyPrinted, message_of, print_table};

/// This tool is used to analyze the transactional state of producers in the cluster. It can be used
/// to detect and recover from hanging transactions.
#[derive(Debug, Parser)]
#[command(name = "kafka-transactions", version)]
pub(crate) struct Transactions {
    #[command(flatten)]
    common: CommonArguments,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List transactions.
    List(List),
    /// Describe the state of an active transactional-id.
    Describe {
        /// Transactional id.
        #[arg(long)]
        transactional_id: String,
    },
    /// Describe the states of active producers for a topic partition.
    DescribeProducers(DescribeProducers),
    /// Abort a hanging transaction (requires administrative privileges).
    Abort(Abort),
    /// Find hanging transactions.
    FindHanging(FindHanging),
    /// Force abort an ongoing transaction on transactionalId (requires administrative privileges).
    #[command(name = "forceTerminateTransaction")]
    ForceTerminate {
        /// Transactional id.
        #[arg(long = "transactionalId")]
        transactional_id: String,
    },
}

#[derive(Args, Debug)]
struct List {
    /// Duration (in millis) to filter by: only transactions running longer than this duration will
    /// be returned, or all if it is negative.
    #[arg(long, allow_hyphen_values = true)]
    duration_filter: Option<i64>,
    /// Transactional id regular expression pattern to filter by.
    #[arg(long)]
    transactional_id_pattern: Option<String>,
}

#[derive(Args, Debug)]
struct DescribeProducers {
    /// Optional broker id to describe the producer state on a specific replica.
    #[arg(long)]
    broker_id: Option<i32>,
    /// Topic name.
    #[arg(long)]
    topic: String,
    /// Partition number.
    #[arg(long)]
    partition: i32,
}

#[derive(Args, Debug)]
struct Abort {
    /// Topic name.
    #[arg(long)]
    topic: String,
    /// Partition number.
    #[arg(long)]
    partition: i32,
    /// Start offset of the transaction to abort. Replaces --producer-id, --producer-epoch and
    /// --coordinator-epoch.
    #[arg(long, conflicts_with_all = ["producer_id", "producer_epoch", "coordinator_epoch"])]
    start_offset: Option<i64>,
    /// Producer id.
    #[arg(long)]
    producer_id: Option<i64>,
    /// Producer epoch.
    #[arg(long)]
    producer_epoch: Option<i16>,
    /// Coordinator epoch.
    #[arg(long, allow_hyphen_values = true)]
    coordinator_epoch: Option<i32>,
}

#[derive(Args, Debug)]
struct FindHanging {
    /// Broker id to search for hanging transactions.
    #[arg(long)]
    broker_id: Option<i32>,
    /// Maximum transaction timeout in minutes to limit the scope of the search.
    #[arg(long, default_value_t = 15)]
    max_transaction_timeout: u32,
    /// Topic name to limit search to (required if --partition is specified).
    #[arg(long)]
    topic: Option<String>,
    /// Partition number.
    #[arg(long)]
    partition: Option<i32>,
}

/// Prints an error without the name of the tool, as Kafka's tool does.
fn fail(message: impl Display) -> anyhow::Error {
    eprintln!("{message}");
    AlreadyPrinted.into()
}

fn fail_with(message: impl Display, cause: impl Display) -> anyhow::Error {
    fail(format_args!("{message}: {cause}. Enable debug logging for additional detail."))
}

fn or_none(value: Option<i64>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| value.to_string())
}

/// Runs the tool.
pub(crate) async fn run(arguments: &Transactions) -> anyhow::Result<()> {
    let admin = Admin::new(arguments.common.cluster().await?);
    match &arguments.command {
        Command::List(filter) => list(&admin, filter).await,
        Command::Describe { transactional_id } => describe(&admin, transactional_id).await,
        Command::DescribeProducers(wanted) => describe_producers(&admin, wanted).await,
        Command::Abort(wanted) => abort(&admin, wanted).await,
        Command::FindHanging(search) => find_hanging(&admin, search).await,
        Command::ForceTerminate { transactional_id: id } => {
            let what = format!("Failed to force terminate transactionalId `{id}`");
            let fenced = admin.fence_producer(id).await;
            fenced.map(drop).map_err(|error| fail_with(what, message_of(&error)))
        }
    }
}

async fn list(admin: &Admin, arguments: &List) -> anyhow::Result<()> {
    let filter = TransactionFilter {
        min_duration_ms: arguments.duration_filter.filter(|duration| *duration >= 0),
        pattern: arguments.transactional_id_pattern.clone(),
        ..TransactionFilter::default()
    };
    let listed = admin.list_transactions(&filter).await;
    let listed = listed
        .map_err(|error| fail_with("Failed to list transactions", message_of(&error)))?
        .into_iter()
        .map(|transaction| {
            [
                transaction.transactional_id,
                transaction.coordinator.to_string(),
                transaction.producer_id.to_string(),
                transaction.state,
            ]
        });
    let head = ["TransactionalId", "Coordinator", "ProducerId", "TransactionState"];
    print_table(head, &listed.collect::<Vec<_>>())
}

async fn describe(admin: &Admin, id: &str) -> anyhow::Result<()> {
    let described = admin.describe_transaction(id).await.map_err(|error| {
        let cause = match error.code() {
            Some(ErrorCode::TransactionalIdNotFound) => format!(
                "DescribeTransactions request for transactionalId `{id}` failed because the ID \
                 could not be found"
            ),
            _ => message_of(&error),
        };
        fail_with(
            format_args!("Failed to describe transaction state of transactional-id `{id}`"),
            cause,
        )
    })?;
    let started_at_ms = described.started_at_ms;
    let partitions: Vec<String> = described.partitions.iter().map(ToString::to_string).collect();
    let row = [
        described.coordinator.to_string(),
        id.to_owned(),
        described.producer_id.to_string(),
        described.producer_epoch.to_string(),
        described.state,
        described.timeout_ms.to_string(),
        or_none(started_at_ms),
        or_none(started_at_ms.map(|started_at_ms| wall_time_ms() - started_at_ms)),
        partitions.join(","),
    ];
    let head = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    print_table(head, &[row])
}

async fn describe_producers(admin: &Admin, arguments: &DescribeProducers) -> anyhow::Result<()> {
    let partition = TopicPartition::new(arguments.topic.as_str(), arguments.partition);
    let broker = arguments.broker_id.map(BrokerId);
    let known = admin.describe_producers(&partition, broker).await.map_err(|error| {
        let replica = broker.map_or("leader".to_owned(), |broker| format!("broker {broker}"));
        let what = format!("Failed to describe producers for partition {partition} on {replica}");
        fail_with(what, message_of(&error))
    })?;
    let rows = known.into_iter().map(|producer| {
        let start_offset = producer.current_txn_start_offset;
        [
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            or_none((start_offset >= 0).then_some(start_offset)),
        ]
    });
    let head = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    print_table(head, &rows.collect::<Vec<_>>())
}

async fn abort(admin: &Admin, arguments: &Abort) -> anyhow::Result<()> {
    let partition = TopicPartition::new(arguments.topic.as_str(), arguments.partition);
    let open = match arguments.start_offset {
        Some(start_offset) => open_at(admin, &partition, start_offset).await?,
        None => named(partition, arguments).map_err(fail)?,
    };
    admin.abort_hanging_transaction(&open).await.map_err(|error| {
        let what = format!(
            "Failed to abort transaction AbortTransactionSpec(topicPartition={}, producerId={}, \
             producerEpoch={}, coordinatorEpoch={})",
            open.partition, open.producer_id, open.producer_epoch, open.coordinator_epoch
        );
        fail_with(what, message_of(&error))
    })
}

/// The transaction that is open from this offset on.
async fn open_at(
    admin: &Admin,
    partition: &TopicPartition,
    start_offset: i64,
) -> anyhow::Result<OpenTransaction> {
    let open = admin.open_transactions(partition, None).await.map_err(|error| {
        let what = format!("Failed to validate producer state for partition {partition}");
        fail_with(what, message_of(&error))
    })?;
    let found = open.into_iter().find(|open| open.start_offset == start_offset);
    found.ok_or_else(|| {
        fail(format_args!(
            "Could not find any open transactions starting at offset {start_offset} on partition \
             {partition}"
        ))
    })
}

/// The transaction identified by `--producer-id`, `--producer-epoch` and `--coordinator-epoch`.
/// Its start offset and timestamp are unknown (-1); an abort does not need them.
fn named(partition: TopicPartition, arguments: &Abort) -> Result<OpenTransaction, &'static str> {
    let Some(producer_id) = arguments.producer_id else {
        return Err("The transaction to abort must be identified either with --start-offset (for \
                    brokers on 3.0 or above) or with --producer-id, --producer-epoch, and \
                    --coordinator-epoch (for older brokers)");
    };
    let missing = "Missing required argument --producer-epoch";
    let producer_epoch = arguments.producer_epoch.ok_or(missing)?;
    let missing = "Missing required argument --coordinator-epoch";
    let coordinator_epoch = arguments.coordinator_epoch.ok_or(missing)?.max(0);
    Ok(OpenTransaction {
        partition,
        producer_id,
        producer_epoch,
        coordinator_epoch,
        start_offset: -1,
        last_timestamp_ms: -1,
    })
}

async fn find_hanging(admin: &Admin, arguments: &FindHanging) -> anyhow::Result<()> {
    let broker = arguments.broker_id.map(BrokerId);
    let partitions = match (&arguments.topic, arguments.partition) {
        (None, _) if broker.is_none() => {
            return Err(fail(
                "The `find-hanging` command requires either --topic or --broker-id to limit the \
                 scope of the search",
            ));
        }
        (None, Some(_)) => {
            return Err(fail("The --partition argument requires --topic to be provided"));
        }
        (Some(topic), Some(partition)) => vec![TopicPartition::new(topic.as_str(), partition)],
        (topic, None) => {
            let topics = topics(admin, topic.as_deref()).await?;
            topics.iter().flat_map(|topic| partitions_of(topic, broker)).collect()
        }
    };
    let min_age = Duration::from_secs(u64::from(arguments.max_transaction_timeout) * 60);
    let found = admin.find_hanging_transactions(&partitions, broker, min_age).await;
    let found = found
        .map_err(|error| fail_with("Failed to find hanging transactions", message_of(&error)))?;
    let rows = found.into_iter().map(|found| {
        let open = found.open;
        [
            open.partition.topic.to_string(),
            open.partition.partition.to_string(),
            open.producer_id.to_string(),
            open.producer_epoch.to_string(),
            open.coordinator_epoch.to_string(),
            open.start_offset.to_string(),
            open.last_timestamp_ms.to_string(),
            ((wall_time_ms() - open.last_timestamp_ms) / 60_000).to_string(),
        ]
    });
    let head = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    print_table(head, &rows.collect::<Vec<_>>())
}

/// The topic of this name, or all.
async fn topics(admin: &Admin, name: Option<&str>) -> anyhow::Result<Vec<Arc<TopicMetadata>>> {
    let Some(name) = name else {
        let listed = admin.list_topics().await;
        return listed.map_err(|error| fail_with("Failed to list topics", message_of(&error)));
    };
    match admin.cluster().topic(name).await {
        Ok(topic) => Ok(vec![topic]),
        Err(error) => Err(fail_with("Failed to describe 1 topics", message_of(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &[&str]) -> Result<Command, clap::Error> {
        let line = [&["kafka-transactions", "--bootstrap-server", "b:1"], flags].concat();
        Transactions::try_parse_from(line).map(|parsed| parsed.command)
    }

    #[test]
    fn actions_have_kafkas_names() {
        let id = ["forceTerminateTransaction", "--transactionalId", "t"];
        let terminates = |command| matches!(command, Ok(Command::ForceTerminate { .. }));
        assert!(terminates(parse(&id)));
        let all = ["list", "--duration-filter", "-1", "--transactional-id-pattern", "a.*"];
        assert!(matches!(parse(&all), Ok(Command::List(_))));
        assert!(parse(&["describe"]).is_err() && parse(&["describe-producers"]).is_err());
    }

    #[test]
    fn a_transaction_to_abort_can_be_named_without_its_offset() {
        let named_by = |flags: &[&str]| {
            let flags = [&["abort", "--topic", "t", "--partition", "0"], flags].concat();
            let Ok(Command::Abort(arguments)) = parse(&flags) else {
                panic!("{flags:?} is no abort");
            };
            named(TopicPartition::new("t", 0), &arguments)
        };
        assert!(named_by(&[]).unwrap_err().contains("must be identified"));
        let partly = ["--producer-id", "7", "--producer-epoch", "1"];
        assert!(named_by(&partly).unwrap_err().ends_with("--coordinator-epoch"));
        let whole = [&partly[..], &["--coordinator-epoch", "-1"]].concat();
        let open = named_by(&whole).unwrap();
        assert_eq!((open.producer_id, open.producer_epoch, open.coordinator_epoch), (7, 1, 0));
    }
}
