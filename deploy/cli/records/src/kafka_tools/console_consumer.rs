//! `kafka-console-consumer`. Without a group it reads all partitions and commits nothing.

mod deserializer;
pub(super) mod formatter;

use std::cell::Cell;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use clap::Parser;
use ottla_client::cluster::Isolation;
use ottla_client::consumer::Position;
use ottla_client::membership::{Assignor, GroupProtocol};
use ottla_client::units::{duration_ms, size_bytes};
use ottla_common::clock::wall_time_ms;
use ottla_common::shutdown::signalled;

use super::TopicPattern;
use super::client_options::CommonArguments;
use crate::commands::consume::{
    GroupRole, Reading, Reset, Shown, Start, Topics, read, read_as_member,
};
use crate::output::{Output, misuse, warn_of};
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
    #[arg(long, conflicts_with = "partition")]
    include: Option<String>,
    /// The partition to consume from.
    #[arg(long)]
    partition: Option<i32>,
    /// The offset to consume from, or 'earliest', or 'latest'.
    #[arg(long, requires = "partition", conflicts_with = "from_beginning")]
    offset: Option<String>,
    /// Start with the earliest message present in the log.
    #[arg(long)]
    from_beginning: bool,
    /// The maximum number of messages to consume before exiting.
    #[arg(long)]
    max_messages: Option<u64>,
    /// Exit if no message is available for this many milliseconds.
    #[arg(long, value_parser = duration_ms)]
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
    /// enable.auto.commit, isolation.level, max.partition.fetch.bytes, metadata.max.age.ms,
    /// partition.assignment.strategy.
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
    /// The class that prints records: DefaultMessageFormatter, NoOpMessageFormatter, or one of
    /// Kafka's for the internal topics, such as OffsetsMessageFormatter.
    #[arg(long)]
    formatter: Option<String>,
    /// Leave out a record that cannot be printed instead of stopping.
    #[arg(long)]
    skip_message_on_error: bool,
    /// Print shutdown_complete at the end, for Kafka's system tests.
    #[arg(long)]
    enable_systest_events: bool,
}

/// The properties of the consumer that this tool reads.
const CONSUMER_KEYS: [&str; 4] = [RESET, "isolation.level", FETCH_BYTES, METADATA_AGE];
/// Those that it reads in a group.
const GROUP_KEYS: [&str; 5] =
    ["enable.auto.commit", "group.id", "group.instance.id", "group.protocol", ASSIGNORS];

const ASSIGNORS: &str = "partition.assignment.strategy";
const FETCH_BYTES: &str = "max.partition.fetch.bytes";
const METADATA_AGE: &str = "metadata.max.age.ms";
const RESET: &str = "auto.offset.reset";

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
    let role = group(arguments, &consumer)?;
    let reading = reading(arguments, &consumer)?;
    let used = [CONSUMER_KEYS.as_slice(), if role.is_some() { &GROUP_KEYS } else { &[] }].concat();
    let cluster = arguments.common.connect(&consumer, &used).await?;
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
    let done = match role {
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
    done?;
    let output = Output { json: false };
    if arguments.enable_systest_events { output.line("shutdown_complete") } else { Ok(()) }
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
    if let Some(other) = properties.get("group.id").filter(|other| *other != group) {
        return Err(misuse(format!("--group {group} and group.id={other} name different groups")));
    }
    if arguments.partition.is_some() {
        return Err(misuse("Options group and partition cannot be specified together."));
    }
    let protocol = properties.text("group.protocol", "classic").to_lowercase();
    let protocol: GroupProtocol = protocol.parse().map_err(misuse)?;
    let instance_id = properties.get("group.instance.id");
    let commits = properties.is_true("enable.auto.commit", true);
    let mut role = GroupRole { instance_id, commits, ..GroupRole::new(&group, Some(protocol)) };
    if let Some(names) = properties.get(ASSIGNORS) {
        let advice = "with group.protocol=consumer the broker assigns the partitions";
        warn_of(ASSIGNORS, protocol == GroupProtocol::Consumer, advice);
        role.assignors = names.split(',').map(assignor).collect::<anyhow::Result<_>>()?;
    }
    Ok(Some(role))
}

fn assignor(name: &str) -> anyhow::Result<Assignor> {
    let offered = "Kafka's RangeAssignor, RoundRobinAssignor, StickyAssignor and \
                   CooperativeStickyAssignor are";
    let refusal = || misuse(format!("{ASSIGNORS}: {name:?} is not offered; {offered}"));
    Assignor::named(name.trim()).ok_or_else(refusal)
}

fn consumer_properties(arguments: &ConsoleConsumer) -> anyhow::Result<Properties> {
    let texts = arguments.consumer_property.iter().chain(&arguments.command_property);
    Properties::new(arguments.common.command_config.as_deref(), texts)
}

fn topics(arguments: &ConsoleConsumer) -> anyhow::Result<Topics> {
    match (&arguments.topic, &arguments.include) {
        (Some(topic), None) => Ok(Topics::Named(vec![topic.clone()])),
        (None, Some(include)) => Ok(Topics::Matching(TopicPattern::new(include)?.0)),
        _ => Err(misuse("Exactly one of the following arguments is required: [topic], [include]")),
    }
}

/// The position that `auto.offset.reset` names; `None` for `none`.
fn reset(arguments: &ConsoleConsumer, properties: &Properties) -> anyhow::Result<Option<Position>> {
    let usual = if arguments.from_beginning { "earliest" } else { "latest" };
    let text = properties.text(RESET, usual).trim().to_lowercase();
    let ago_ms = text.strip_prefix("by_duration:").and_then(|text| duration_ms(text).ok());
    let position = match (text.as_str(), ago_ms) {
        // The further names are librdkafka's.
        ("earliest" | "smallest" | "beginning", _) => Some(Position::Earliest),
        ("latest" | "largest" | "end", _) => Some(Position::Latest),
        ("none" | "error", _) => None,
        (_, Some(ms)) => {
            Some(Position::Timestamp(wall_time_ms().saturating_sub_unsigned(ms).max(0)))
        }
        _ => {
            let expected = "expected earliest, latest, none or by_duration:PT1H";
            return Err(misuse(format!("{RESET}={text}: {expected}")));
        }
    };
    if arguments.from_beginning && position != Some(Position::Earliest) {
        return Err(misuse(format!(
            "Can't simultaneously specify --from-beginning and '{RESET}={text}', please remove one \
             option"
        )));
    }
    Ok(position)
}

fn reading(arguments: &ConsoleConsumer, properties: &Properties) -> anyhow::Result<Reading> {
    let reset = reset(arguments, properties)?;
    let position = match arguments.offset.as_deref().map(str::to_lowercase).as_deref() {
        // For one partition, Kafka's tool seeks to the end, and needs no committed offset.
        None => reset.or(arguments.partition.map(|_| Position::Latest)),
        Some("latest") => Some(Position::Latest),
        Some("earliest") => Some(Position::Earliest),
        Some(text) => match text.parse() {
            Ok(offset) if offset >= 0 => Some(Position::Offset(offset)),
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
    let isolation = match isolation_level.to_lowercase().as_str() {
        "read_committed" => Isolation::ReadCommitted,
        "read_uncommitted" => Isolation::ReadUncommitted,
        other => {
            let expected = "expected read_committed or read_uncommitted";
            return Err(misuse(format!("isolation level {other:?}: {expected}")));
        }
    };
    let mut reading = Reading {
        partitions: arguments.partition.into_iter().collect(),
        reset: reset.map_or(Reset::Fail, Reset::To),
        records_max: arguments.max_messages,
        idle_timeout: arguments.timeout_ms.map(Duration::from_millis),
        isolation,
        ..Reading::new(topics(arguments)?, position.map_or(Start::Committed, Start::At))
    };
    let number = |key: &str, parse: fn(&str) -> Result<u64, String>| {
        let parsed =
            |text: String| parse(&text).map_err(|why| misuse(format!("{key}={text}: {why}")));
        properties.get(key).map(parsed).transpose()
    };
    if let Some(bytes) = number(FETCH_BYTES, size_bytes)? {
        reading.partition_fetch_bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
    }
    if let Some(ms) = number(METADATA_AGE, duration_ms)? {
        reading.metadata_max_age = Duration::from_millis(ms);
    }
    Ok(reading)
}
