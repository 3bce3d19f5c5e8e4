//! `kafka-console-share-consumer`.

use std::cell::Cell;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use ottla_client::share_consumer::Acknowledgement;
use ottla_client::units::duration_ms;

use super::client_options::CommonArguments;
use super::console_consumer::formatter::Formatter;
use crate::commands::consume::{QueueReading, Shown, read_queue};
use crate::output::{Output, misuse};
use crate::properties::Properties;

/// The default of both the group and the client ID.
const NAME: &str = "console-share-consumer";
const POLL_RECORDS: &str = "max.poll.records";

/// This tool helps to read data from Kafka topics using share groups and outputs it to standard
/// output.
#[derive(Debug, Parser)]
#[command(name = "kafka-console-share-consumer", version)]
pub(crate) struct ConsoleShareConsumer {
    #[command(flatten)]
    common: CommonArguments,
    /// The topic to consume from.
    #[arg(long)]
    topic: Option<String>,
    /// The share group [default: console-share-consumer]
    #[arg(long)]
    group: Option<String>,
    /// The maximum number of messages to consume before exiting.
    #[arg(long)]
    max_messages: Option<u64>,
    /// Exit if no message is available for this many milliseconds.
    #[arg(long, value_parser = duration_ms)]
    timeout_ms: Option<u64>,
    /// Reject messages as they are consumed.
    #[arg(long)]
    reject: bool,
    /// Release messages as they are consumed.
    #[arg(long)]
    release: bool,
    /// Reject a message that cannot be printed instead of stopping.
    #[arg(long)]
    reject_message_on_error: bool,
    /// A property of the formatter: print.timestamp, print.key, print.offset, print.delivery,
    /// print.epoch, print.partition, print.headers, print.value, key.separator, line.separator,
    /// headers.separator, null.literal.
    #[arg(long, value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// The old name of --formatter-property.
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "formatter_property")]
    property: Vec<String>,
    /// A property file for the formatter.
    #[arg(long)]
    formatter_config: Option<PathBuf>,
    /// The class that prints records: DefaultMessageFormatter or NoOpMessageFormatter.
    #[arg(long)]
    formatter: Option<String>,
    /// The class that reads keys, one of Kafka's own.
    #[arg(long)]
    key_deserializer: Option<String>,
    /// The class that reads values, one of Kafka's own.
    #[arg(long)]
    value_deserializer: Option<String>,
    /// A property of the consumer, such as group.id or max.poll.records.
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// The old name of --command-property.
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "command_property")]
    consumer_property: Vec<String>,
    /// The old name of --command-config.
    #[arg(long, conflicts_with = "command_config")]
    consumer_config: Option<PathBuf>,
    /// Print shutdown_complete at the end, for Kafka's system tests.
    #[arg(long)]
    enable_systest_events: bool,
}

pub(crate) async fn run(arguments: &ConsoleShareConsumer) -> anyhow::Result<()> {
    let output = Output { json: false };
    for (is_given, old, new) in [
        (!arguments.consumer_property.is_empty(), "consumer-property", "command-property"),
        (arguments.consumer_config.is_some(), "consumer-config", "command-config"),
        (!arguments.property.is_empty(), "property", "formatter-property"),
    ] {
        if is_given {
            output.line(format_args!(
                "Option --{old} is deprecated and will be removed in a future version. Use --{new} \
                 instead."
            ))?;
        }
    }
    let formatter = formatter(arguments)?;
    let consumer = consumer_properties(arguments)?;
    let reading = reading(arguments, &consumer)?;
    let cluster = arguments.common.connect(&consumer, &["group.id", POLL_RECORDS]).await?;
    let count = Cell::new(0_u64);
    let write = |to: &mut dyn Write, shown: &Shown<'_>| {
        count.set(count.get() + 1);
        formatter.write(to, shown)
    };
    let done = read_queue(&cluster, &reading, write).await;
    if done.as_ref().is_ok_and(|finished| finished.timed_out) {
        eprintln!("No message arrived for {} ms", arguments.timeout_ms.unwrap_or_default());
    }
    eprintln!("Processed a total of {} messages", count.get());
    done?;
    if arguments.enable_systest_events { output.line("shutdown_complete") } else { Ok(()) }
}

fn formatter(arguments: &ConsoleShareConsumer) -> anyhow::Result<Formatter> {
    let flag = |key: &str, class: &Option<String>| Some(format!("{key}={}", class.as_ref()?));
    let deserializers = [
        flag("key.deserializer", &arguments.key_deserializer),
        flag("value.deserializer", &arguments.value_deserializer),
    ];
    let texts = arguments.property.iter().chain(&arguments.formatter_property);
    let texts = deserializers.iter().flatten().chain(texts);
    let properties = Properties::new(arguments.formatter_config.as_deref(), texts)?;
    Formatter::new(arguments.formatter.as_deref(), &properties)
}

fn consumer_properties(arguments: &ConsoleShareConsumer) -> anyhow::Result<Properties> {
    let file = arguments.consumer_config.as_deref().or(arguments.common.command_config.as_deref());
    let mut texts = [arguments.consumer_property.as_slice(), &arguments.command_property].concat();
    let properties = Properties::new(file, &texts)?;
    if properties.get("client.id").is_some() {
        return Ok(properties);
    }
    texts.push(format!("client.id={NAME}"));
    Properties::new(file, &texts)
}

fn reading(
    arguments: &ConsoleShareConsumer,
    properties: &Properties,
) -> anyhow::Result<QueueReading> {
    let topic = arguments.topic.clone().ok_or_else(|| misuse("--topic is a required argument"))?;
    let group = match (arguments.group.clone(), properties.get("group.id")) {
        (Some(group), Some(other)) if group != other => {
            return Err(misuse(format!(
                "--group {group} and group.id={other} name different groups"
            )));
        }
        (group, other) => group.or(other).unwrap_or_else(|| NAME.to_owned()),
    };
    let mut reading = QueueReading {
        acknowledgement: match (arguments.reject, arguments.release) {
            (true, true) => {
                return Err(misuse("At most one of --reject and --release may be specified."));
            }
            (true, false) => Acknowledgement::Reject,
            (false, true) => Acknowledgement::Release,
            (false, false) => Acknowledgement::Accept,
        },
        rejects_invalid: arguments.reject_message_on_error,
        records_max: arguments.max_messages,
        idle_timeout: arguments.timeout_ms.map(Duration::from_millis),
        ..QueueReading::new(&group, vec![topic])
    };
    if let Some(text) = properties.get(POLL_RECORDS) {
        let count = text.trim().parse::<i32>().ok().filter(|count| *count > 0);
        let invalid = || misuse(format!("{POLL_RECORDS}={text}: expected a positive number"));
        reading.poll_records_max = count.ok_or_else(invalid)?;
    }
    Ok(reading)
}
