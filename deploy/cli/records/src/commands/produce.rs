//! `ottla produce`: writes records from standard input or files, one per line.
//!
//! Also translates the properties of Kafka's producer into options, for the benchmarks and for the
//! commands that stand in for Kafka's tools.

mod creation;
mod formatted_json;
mod input;
mod lines;
mod placement;
mod schemas;
mod sender;
mod transactions;

use std::borrow::Cow;
use std::fs::File;
use std::io::{IsTerminal, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use clap::{Args, ValueEnum};
use ottla_client::producer::{Acks, ProducerOptions, ProducerRecord, TransactionError};
use ottla_client::units::{config_value, duration_ms, size_bytes};
use ottla_common::kafka_client::ClientError;
use ottla_common::quantities::count_of;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::RecordHeader;
use tokio::io::AsyncReadExt as _;

use super::encoding::{Encoding, encodings};
use crate::context::Context;
use crate::flag_values::timestamp_ms;
use crate::key_values::pairs;
use crate::output::{Output, misuse, refuse};
use crate::packed;
use crate::waiting::announced;
use lines::Lines;
use placement::Placement;
use schemas::SchemaArguments;
use transactions::TransactionArguments;

pub(crate) use input::{Chunks, Delimiter};
pub(crate) use sender::Sender;

const IN_1970: &str = "in 1970, so retention may delete the records at once";

/// Flags of `ottla produce`.
#[derive(Args, Debug)]
pub struct ProduceArguments {
    /// The topic.
    topic: String,
    /// Files to read [default: standard input]
    files: Vec<PathBuf>,
    /// What a line of the input is [default: json with --json, else lines]
    #[arg(long, value_name = "FORMAT", conflicts_with = "whole")]
    input_format: Option<InputFormat>,
    /// The key of every record.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// The separator between key and value on a line; a line without it has no key.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// A header of every record; can be repeated.
    #[arg(short = 'H', long, value_name = "KEY=VALUE")]
    header: Vec<String>,
    /// The partition of every record [default: chosen by the key]
    #[arg(short, long)]
    partition: Option<i32>,
    /// Choose the partition by the key, also for a record in JSON that names one.
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// The timestamp of every record: a date, or milliseconds since 1970. Ten digits count seconds
    /// [default: now]
    #[arg(long, alias = "timestamp", value_name = "TIME", value_parser = timestamp)]
    timestamp_ms: Option<i64>,
    /// The delimiter after each record [default: the end of a line, as any system writes it]
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    delimiter: Option<String>,
    /// Write each file as one record.
    #[arg(long, conflicts_with_all = ["delimiter", "key_separator"])]
    whole: bool,
    /// Write an empty value as a tombstone, which deletes its key from a compacted topic.
    #[arg(short = 'Z', long, alias = "tombstones")]
    tombstone: bool,
    /// How keys are written in the input and in --key [default: text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    key_encoding: Option<Encoding>,
    /// How values are written in the input [default: text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    value_encoding: Option<Encoding>,
    #[command(flatten)]
    schemas: SchemaArguments,
    /// Do not print how many records were written.
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    sending: SendingArguments,
    #[command(flatten)]
    transactions: TransactionArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// The value of a record, whatever it contains.
    Lines,
    // Double quotes here would break the completions of fish.
    /// A whole record, as ottla consume --json, an export of the console or kcat -J has it: an
    /// object with value (or value_base64), and optionally key (or key_base64), partition,
    /// timestamp_ms, and headers as an object of names and values.
    Json,
}

impl ProduceArguments {
    /// Whether lines are whole records. Refuses the flags that the format has no use for.
    fn reads_json(&self, output: Output) -> anyhow::Result<bool> {
        let is_implied =
            self.input_format.is_none() && output.json && !self.whole && !self.schemas.is_used();
        let is_json = is_implied || self.input_format == Some(InputFormat::Json);
        for (flag, is_given) in [
            ("--key-separator", self.key_separator.is_some()),
            ("--tombstone", self.tombstone),
            ("--key-encoding", self.key_encoding.is_some()),
            ("--value-encoding", self.value_encoding.is_some()),
        ] {
            let advice = "each line is a record in JSON; --input-format lines reads plain values";
            refuse(flag, is_given && is_json, advice)?;
        }
        let advice = "only records in JSON name a partition; others go by their key anyway";
        refuse("--repartition", self.repartition && !is_json, advice)?;
        let has_keys = self.key.is_some() || self.key_separator.is_some();
        let advice = "name keys with --key or --key-separator";
        refuse("--key-encoding", self.key_encoding.is_some() && !has_keys, advice)?;
        refuse("--key-schema", self.schemas.key_schema.is_some() && !has_keys && !is_json, advice)?;
        if is_implied && !self.quiet {
            eprintln!(
                "Note: with --json, each line is read as a whole record; --input-format json says \
                 so, and --input-format lines takes each line as a value"
            );
        }
        Ok(is_json)
    }

    /// Whether input that does not look like lines of text is a mistake.
    fn expects_text(&self) -> bool {
        !self.whole && self.delimiter.is_none() && self.input_format != Some(InputFormat::Lines)
    }

    /// Refuses a compressed file before the first record is written. Pipes can be read only once,
    /// so they are checked as they are read.
    fn check_files(&self) -> anyhow::Result<()> {
        for file in self.files.iter().filter(|file| self.expects_text() && file.is_file()) {
            let (name, mut start) = (file.display().to_string(), Vec::new());
            File::open(file)
                .and_then(|file| file.take(packed::START_SIZE as u64).read_to_end(&mut start))
                .with_context(|| format!("cannot read {name}"))?;
            packed::check(&name, &start).map_err(with_whole)?;
        }
        Ok(())
    }

    fn key<'a>(&self, text: Option<&'a [u8]>) -> anyhow::Result<Option<Cow<'a, [u8]>>> {
        let encoding = self.key_encoding.unwrap_or_default();
        text.map(|text| encoding.read(text).map_err(|reason| anyhow!("the key: {reason}")))
            .transpose()
    }

    fn value<'a>(&self, text: &'a [u8]) -> anyhow::Result<Option<Cow<'a, [u8]>>> {
        let value = self.value_encoding.unwrap_or_default().read(text);
        let value = value.map_err(|reason| anyhow!("the value: {reason}"))?;
        Ok(Some(value).filter(|value| !(self.tombstone && value.is_empty())))
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct SendingArguments {
    /// The acknowledgements to wait for: 0, 1 or all.
    #[arg(short, long, default_value = "all", value_parser = parse_acks)]
    acks: Acks,
    /// The codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none")]
    compression: Compression,
    /// The size of a batch, before compression.
    #[arg(long, default_value = "64KiB", value_parser = parse_size)]
    batch_size: usize,
    /// How long a batch waits for more records.
    #[arg(long, default_value_t = 5, value_parser = duration_ms)]
    linger_ms: u64,
    /// Disable idempotence: retries may write a record twice.
    #[arg(long)]
    no_idempotence: bool,
}

fn timestamp(text: &str) -> Result<i64, String> {
    let Some(meant_ms) = text.parse().ok().and_then(in_seconds) else {
        if text.parse().is_ok_and(is_in_1970) {
            eprintln!("Warning: --timestamp-ms {text} is {IN_1970}");
        }
        return timestamp_ms(text);
    };
    eprintln!("Warning: --timestamp-ms {text} has ten digits, which are taken as seconds");
    Ok(meant_ms)
}

fn parse_acks(text: &str) -> Result<Acks, String> {
    match text {
        "0" => Ok(Acks::None),
        "1" => Ok(Acks::Leader),
        "all" | "-1" => Ok(Acks::All),
        _ => Err("expected 0, 1 or all".to_owned()),
    }
}

fn parse_size(text: &str) -> Result<usize, String> {
    usize::try_from(size_bytes(text)?).map_err(|_| "too large".to_owned())
}

/// Replaces the escapes `\t`, `\n`, `\0` and `\\`.
fn unescaped(text: &str) -> Result<String, String> {
    // U+0001 stands in for an escaped backslash, so that it does not begin another escape.
    let plain = text.replace("\\\\", "\u{1}").replace("\\t", "\t").replace("\\n", "\n");
    let plain = plain.replace("\\0", "\0").replace('\u{1}', "\\");
    if plain.is_empty() { Err("must not be empty".to_owned()) } else { Ok(plain) }
}

impl SendingArguments {
    fn options(&self) -> ProducerOptions {
        let defaults = ProducerOptions::default();
        ProducerOptions {
            acks: self.acks,
            idempotent: !self.no_idempotence && self.acks == Acks::All,
            compression: self.compression,
            linger_ms: self.linger_ms,
            batch_bytes: self.batch_size,
            // Also limits the size of a record, so `--batch-size` is the way to allow larger ones.
            request_bytes_max: defaults.request_bytes_max.max(self.batch_size),
            buffer_bytes: defaults.buffer_bytes.max(self.batch_size * 16),
            ..defaults
        }
    }
}

/// Runs `ottla produce`.
pub(crate) async fn run(context: &Context, arguments: &ProduceArguments) -> anyhow::Result<()> {
    let headers = headers(&arguments.header)?;
    let is_json = arguments.reads_json(context.output)?;
    let key = arguments.key(arguments.key.as_deref().map(str::as_bytes));
    let key = key.map_err(|error| misuse(format!("{error:#}")))?;
    let options = arguments.transactions.apply(arguments.sending.options())?;
    arguments.check_files()?;
    let topic = &arguments.topic;
    // Asked on a connection that creates no topics, so that we can report a creation below.
    let cluster = context.cluster().await?;
    let exists = cluster.refresh(&[topic]).await?.topic(topic).is_some();
    let encoders = arguments.schemas.encoders(context, &cluster).await?;
    let cluster = context.cluster_for_producer().await?;
    if !exists {
        let partitions = creation::until_created(&cluster, topic).await?;
        eprintln!(
            "Created topic {topic} ({}), which did not exist",
            count_of(partitions, "partition")
        );
    }
    let sender = Sender::new(&cluster, options)?;
    let mut sender = sender.with_transactions(&arguments.transactions).with_encoders(encoders);
    let template = ProducerRecord {
        topic,
        partition: arguments.partition,
        key: key.as_deref(),
        value: None,
        headers: &headers,
        timestamp_ms: arguments.timestamp_ms,
    };
    let placement = is_json.then(|| Placement::new(&cluster, arguments.repartition));
    let sending = async |sender: &mut Sender| match arguments.whole {
        true => send_files(sender, arguments, template).await,
        false => Lines::new(arguments, template, placement).send(sender).await,
    };
    let sent = sender.run(sending).await;
    if !arguments.quiet {
        report(context.output, topic, &sender)?;
    }
    sent.map_err(with_advice)
}

fn with_whole(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error}, or write it as one record with --whole")
}

/// Waits for the first input, and says so: a forgotten pipe or file must not look like a hang.
async fn from_stdin<T>(input: impl Future<Output = T>) -> T {
    if std::io::stdin().is_terminal() {
        eprintln!("Type the records; Ctrl-D ends");
        return input.await;
    }
    announced(|| "records on standard input".to_owned(), input).await
}

async fn send_files(
    sender: &mut Sender,
    arguments: &ProduceArguments,
    template: ProducerRecord<'_>,
) -> anyhow::Result<()> {
    let mut send = async |bytes: &[u8]| {
        let value = arguments.value(bytes)?;
        sender.send(ProducerRecord { value: value.as_deref(), ..template }).await
    };
    if arguments.files.is_empty() {
        let mut value = Vec::new();
        from_stdin(tokio::io::stdin().read_to_end(&mut value)).await.context("standard input")?;
        return send(&value).await;
    }
    for file in &arguments.files {
        let name = || file.display().to_string();
        send(&std::fs::read(file).with_context(name)?).await.with_context(name)?;
    }
    Ok(())
}

/// The milliseconds of a Unix time with ten digits. As milliseconds it would be in January 1970,
/// and retention would delete the record at once.
fn in_seconds(timestamp: i64) -> Option<i64> {
    (1_000_000_000..10_000_000_000).contains(&timestamp).then(|| timestamp * 1000)
}

fn is_in_1970(timestamp_ms: i64) -> bool {
    (0..365 * 86_400_000).contains(&timestamp_ms)
}

/// Prints how many records were written to each partition.
fn report(output: Output, topic: &str, sender: &Sender) -> anyhow::Result<()> {
    let (delivered, transactions) = (sender.delivered(), sender.committed_transactions());
    let records: u64 = delivered.values().sum();
    if output.json {
        let mut report = serde_json::json!({
            "topic": topic, "records": records, "partitions": delivered,
        });
        if let Some(count) = transactions {
            report["transactions"] = count.into();
        }
        return output.value(&report);
    }
    let mut text = format!("Wrote {} to {topic}", count_of(records, "record"));
    if let Some(count) = transactions {
        text += &format!(" in {}", count_of(count, "transaction"));
    }
    if delivered.len() > 1 {
        let each = delivered.iter().map(|(partition, count)| format!("{partition}: {count}"));
        text += &format!(" (partition {})", each.collect::<Vec<_>>().join(", "));
    }
    eprintln!("{text}");
    Ok(())
}

/// Extends an error with a hint at the relevant flags, if there are any.
fn with_advice(error: anyhow::Error) -> anyhow::Error {
    let of_transaction = error.downcast_ref::<TransactionError>();
    let cause = of_transaction.and_then(TransactionError::cause).or(error.downcast_ref());
    match cause {
        Some(ClientError::RecordTooLarge { size, .. }) => {
            let mebibytes = size.div_ceil(1 << 20) + 1;
            let advice = format!(
                "allow it here with --batch-size {mebibytes}MiB, and on the topic with \
                 max.message.bytes"
            );
            anyhow!("{error:#}; {advice}")
        }
        Some(cause) if is_fenced(cause) => anyhow!(
            "{error:#}; either the transaction was open for longer than --transaction-timeout-ms, \
             or another producer has taken over its --transactional-id"
        ),
        _ => error,
    }
}

fn is_fenced(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced))
}

fn headers(texts: &[String]) -> anyhow::Result<Vec<RecordHeader>> {
    let split = pairs("--header", texts)?.into_iter();
    Ok(split.map(|(key, value)| RecordHeader::new(key, value)).collect())
}

/// The properties of Kafka's producer that [`options_from_properties`] reads.
pub(crate) const PRODUCER_KEYS: [&str; 12] = [
    "acks",
    "batch.size",
    "buffer.memory",
    "compression.type",
    "delivery.timeout.ms",
    "enable.idempotence",
    "linger.ms",
    "max.in.flight.requests.per.connection",
    "max.request.size",
    "metadata.max.age.ms",
    "transaction.timeout.ms",
    "transactional.id",
];

/// The options that properties of Kafka's producer ask for.
pub(crate) fn options_from_properties(
    defaults: ProducerOptions,
    properties: &[(String, String)],
) -> anyhow::Result<ProducerOptions> {
    let mut options = defaults;
    let mut idempotence_set = false;
    for (key, value) in properties {
        let invalid = |reason: &str| misuse(format!("{key}={value}: {reason}"));
        let number = || match key.as_str() {
            "batch.size" | "buffer.memory" | "max.request.size" => {
                size_bytes(value).map_err(|reason| invalid(&reason))
            }
            _ => {
                let plain = config_value(key, value.trim()).map_err(|reason| invalid(&reason))?;
                plain.parse::<u64>().map_err(|_| invalid("expected a number"))
            }
        };
        match key.as_str() {
            "acks" => options.acks = parse_acks(value).map_err(|reason| invalid(&reason))?,
            "compression.type" => options.compression = value.parse().map_err(misuse_of)?,
            "batch.size" => options.batch_bytes = usize::try_from(number()?.max(1))?,
            "linger.ms" => options.linger_ms = number()?,
            "max.request.size" => options.request_bytes_max = usize::try_from(number()?)?,
            "buffer.memory" => options.buffer_bytes = usize::try_from(number()?)?,
            "delivery.timeout.ms" => options.delivery_timeout_ms = number()?,
            "max.in.flight.requests.per.connection" => {
                options.in_flight_max = usize::try_from(number()?)?;
            }
            "enable.idempotence" => {
                let is_on = value.trim().to_lowercase().parse();
                options.idempotent = is_on.map_err(|_| invalid("expected true or false"))?;
                idempotence_set = true;
            }
            "metadata.max.age.ms" => options.metadata_max_age_ms = number()?,
            "transaction.timeout.ms" => options.transaction_timeout_ms = i32::try_from(number()?)?,
            "transactional.id" => options.transactional_id = Some(value.clone()),
            _ => {}
        }
    }
    // Idempotence needs acks=all and at most 5 requests in flight. Unless it was asked for, it
    // yields to other settings, as in Kafka's producer.
    if !idempotence_set && (options.acks != Acks::All || options.in_flight_max > 5) {
        options.idempotent = false;
    }
    Ok(options)
}

fn misuse_of(error: impl std::fmt::Display) -> anyhow::Error {
    misuse(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_separator_may_have_escapes() {
        assert_eq!(unescaped("a\\tb\\\\t").unwrap(), "a\tb\\t");
        assert!(unescaped("").is_err());
    }

    #[test]
    fn an_error_of_a_transaction_says_what_may_have_happened() {
        let refused = |code| {
            let cause = ClientError::Refused { subject: "t-0".to_owned(), code, message: None };
            with_advice(TransactionError::Abortable(cause).into()).to_string()
        };
        assert!(refused(ErrorCode::ProducerFenced).contains("--transaction-timeout-ms"));
        assert!(!refused(ErrorCode::TopicAuthorizationFailed).contains("--transaction"));
    }

    #[test]
    fn properties_in_kafkas_names_set_options() {
        let pairs = |texts: &[(&str, &str)]| -> Vec<(String, String)> {
            texts.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let set = pairs(&[("acks", "1"), ("linger.ms", "20"), ("client.id", "me")]);
        let options = options_from_properties(ProducerOptions::default(), &set).unwrap();
        assert_eq!((options.acks, options.linger_ms), (Acks::Leader, 20));
        assert!(!options.idempotent, "as Kafka's producer: acks=1 switches it off");
        let set = pairs(&[("transactional.id", "t"), ("transaction.timeout.ms", "9")]);
        let options = options_from_properties(ProducerOptions::default(), &set).unwrap();
        assert_eq!(options.transactional_id.as_deref(), Some("t"));
        assert_eq!(options.transaction_timeout_ms, 9);
        let set = pairs(&[("linger.ms", "soon")]);
        assert!(options_from_properties(ProducerOptions::default(), &set).is_err());
    }
}
