//! `kafka-console-consumer`. Without a group it reads all partitions and commits nothing.

mod deserializer;
mod formatter;

use std::cell::Cell;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use clap::Parser;
use ottla_client::cluster::{Cluster, Isolation};
use ottla_client::consumer::Position;
use ottla_client::membership::GroupProtocol;
use ottla_common::shutdown::signalled;

use super::TopicPattern;
use super::client_options::CommonArguments;
use crate::commands::consume::{
    GroupRole, PARTITION_FETCH_BYTES, Reading, Shown, Start, read, read_as_member,
};
use crate::output::{Output, misuse};
use crate::properties::Properties;
use formatter::Formatter;

/// This tool helps to read data from Kafka topics and outputs it to standard output.
#[derive(Debug, Parser)]
#[command(name = "kafka-console-consumer", version)]
pub(crate) struct ConsoleConsumer {
    #[command(flatten)]
    common: CommonArguments,
    /// The topic to consume on.
    #[arg(long)]
    topic: Option<String>,
    /// Regular expression of the topics to consume.
    #[arg(long)]
    include: Option<String>,
    /// The partition to consume from.
    #[arg(long)]
    partition: Option<i32>,
    /// The offset to consume from, or 'earliest', or 'latest'.
    #[arg(long, requires = "partition")]
    offset: Option<String>,
    /// Start with the earliest message present in the log.
    #[arg(long)]
    from_beginning: bool,
    /// The maximum number of messages to consume before exiting.
    #[arg(long)]
    max_messages: Option<u64>,
    /// Exit if no message is available for this many milliseconds.
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// read_committed or read_uncommitted.
    #[arg(long)]
    isolation_level: Option<String>,
    /// A property of the formatter: print.timestamp, print.key, print.offset, print.epoch,
    /// print.partition, print.headers, print.value, key.separator, line.separator,
    /// headers.separator, null.literal.
    #[arg(long, value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// The old name of --formatter-property.
    #[arg(long, value_name = "KEY=VALUE")]
    property: Vec<String>,
    /// A property file for the formatter.
    #[arg(long)]
    formatter_config: Option<std::path::PathBuf>,
    /// The consumer group: its members share the partitions.
    #[arg(long, conflicts_with = "partition")]
    group: Option<String>,
    /// A property of the consumer: group.id, group.protocol, group.instance.id, auto.offset.reset,
    /// isolation.level, max.partition.fetch.bytes.
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// The old name of --command-property.
    #[arg(long, value_name = "KEY=VALUE")]
    consumer_property: Vec<String>,
    /// The class that reads keys, one of Kafka's own.
    #[arg(long)]
    key_deserializer: Option<String>,
    /// The class that reads values, one of Kafka's own.
    #[arg(long)]
    value_deserializer: Option<String>,
    /// The class that prints records: DefaultMessageFormatter or NoOpMessageFormatter.
    #[arg(long)]
    formatter: Option<String>,
    /// Leave out a record that cannot be printed instead of stopping.
    #[arg(long)]
    skip_message_on_error: bool,
}

/// The properties of the consumer that this tool reads.
const CONSUMER_KEYS: [&str; 6] = [
    "auto.offset.reset",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "isolation.level",
    FETCH_BYTES,
];

const FETCH_BYTES: &str = "max.partition.fetch.bytes";

pub(crate) async fn run(arguments: &ConsoleConsumer) -> anyhow::Result<()> {
    if !arguments.property.is_empty() {
        Output { json: false }.line(
            "Option --property is deprecated and will be removed in a future version. \
             Use --formatter-property instead.",
        )?;
    }
    let flag = |key: &str, class: &Option<String>| Some(format!("{key}={}", class.as_ref()?));
    let deserializers = [
        flag("key.deserializer", &arguments.key_deserializer),
        flag("value.deserializer", &arguments.value_deserializer),
    ];
    let texts = arguments.property.iter().chain(&arguments.formatter_property);
    let texts = deserializers.iter().flatten().chain(texts);
    let properties = Properties::new(arguments.formatter_config.as_deref(), texts)?;
    let formatter = Formatter::new(arguments.formatter.as_deref(), &properties)?;
    let consumer = consumer_properties(arguments)?;
    let cluster = arguments.common.connect(&consumer, &CONSUMER_KEYS).await?;
    let topics = topics(arguments, &cluster).await?;
    let reading = reading(arguments, &consumer, topics)?;
    let count = Cell::new(0_u64);
    let write = |to: &mut dyn Write, shown: &Shown<'_>| {
        count.set(count.get() + 1);
        match formatter.write(to, shown) {
            Err(error)
                if arguments.skip_message_on_error && error.kind() == ErrorKind::InvalidData =>
            {
                eprintln!("{} offset {}: {error}", shown.partition, shown.record.offset);
                Ok(())
            }
            written => written,
        }
    };
    let done = match group(arguments, &consumer)? {
        // It handles signals itself, to leave its group.
        Some(role) => {
            let reads = read_as_member(&cluster, &reading, role, write);
            reads.await.map(|finished| finished.timed_out)
        }
        None => tokio::select! {
            done = read(&cluster, &reading, write) => done.map(|finished| finished.timed_out),
            interrupted = signalled() => interrupted.map(|()| false).map_err(Into::into),
        },
    };
    if matches!(done, Ok(true)) {
        eprintln!("No message arrived for {} ms", arguments.timeout_ms.unwrap_or_default());
    }
    eprintln!("Processed a total of {} messages", count.get());
    done.map(drop)
}

/// The group, if `--group` or the property `group.id` names one. The default protocol is classic,
/// as in Kafka.
fn group(
    arguments: &ConsoleConsumer,
    properties: &Properties,
) -> anyhow::Result<Option<GroupRole>> {
    let Some(group) = arguments.group.clone().or_else(|| properties.get("group.id")) else {
        return Ok(None);
    };
    let protocol = properties.text("group.protocol", "classic").to_lowercase();
    let protocol: GroupProtocol = protocol.parse().map_err(misuse)?;
    let instance_id = properties.get("group.instance.id");
    Ok(Some(GroupRole { group, protocol: Some(protocol), instance_id }))
}

fn consumer_properties(arguments: &ConsoleConsumer) -> anyhow::Result<Properties> {
    let texts = arguments.consumer_property.iter().chain(&arguments.command_property);
    Properties::new(arguments.common.command_config.as_deref(), texts)
}

async fn topics(arguments: &ConsoleConsumer, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    match (&arguments.topic, &arguments.include) {
        (Some(topic), None) => Ok(vec![topic.clone()]),
        (None, Some(include)) => {
            let pattern = TopicPattern::new(include)?;
            let metadata = cluster.refresh_all().await?;
            let names = metadata.topics().map(|topic| topic.name.to_string());
            Ok(names.filter(|name| pattern.matches(name)).collect())
        }
        _ => Err(misuse("Exactly one of the following arguments is required: [topic], [include]")),
    }
}

fn reading(
    arguments: &ConsoleConsumer,
    properties: &Properties,
    topics: Vec<String>,
) -> anyhow::Result<Reading> {
    let starts_early = properties.text("auto.offset.reset", "latest") == "earliest";
    let position = match arguments.offset.as_deref() {
        None if arguments.from_beginning || starts_early => Position::Earliest,
        None | Some("latest") => Position::Latest,
        Some("earliest") => Position::Earliest,
        Some(text) => match text.parse() {
            Ok(offset) if offset >= 0 => Position::Offset(offset),
            _ => {
                return Err(misuse(format!(
                    "The provided offset value '{text}' is incorrect. Valid values are 'earliest', \
                     'latest', or a non-negative long."
                )));
            }
        },
    };
    let isolation_level = arguments.isolation_level.clone();
    let isolation_level =
        isolation_level.unwrap_or_else(|| properties.text("isolation.level", "read_uncommitted"));
    let isolation = match isolation_level.as_str() {
        "read_committed" => Isolation::ReadCommitted,
        "read_uncommitted" => Isolation::ReadUncommitted,
        other => {
            let expected = "expected read_committed or read_uncommitted";
            return Err(misuse(format!("isolation level {other:?}: {expected}")));
        }
    };
    let fetch_bytes = properties.text(FETCH_BYTES, &PARTITION_FETCH_BYTES.to_string());
    let partition_fetch_bytes = fetch_bytes
        .parse()
        .map_err(|_| misuse(format!("{FETCH_BYTES}={fetch_bytes}: expected a number")))?;
    Ok(Reading {
        topics,
        partitions: arguments.partition.into_iter().collect(),
        start: Start::At(position),
        records_max: arguments.max_messages,
        exit_at_end: false,
        idle_timeout: arguments.timeout_ms.map(Duration::from_millis),
        isolation,
        partition_fetch_bytes,
    })
}
