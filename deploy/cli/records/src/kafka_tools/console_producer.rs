//! `kafka-console-producer`.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Parser;
use ottla_client::producer::{ProducerOptions, ProducerRecord};
use ottla_client::units::{duration_ms, size_bytes};
use ottla_protocol::records::RecordHeader;

use super::client_options::CommonArguments;
use crate::commands::produce::{Chunks, Delimiter, PRODUCER_KEYS, Sender, options_from_properties};
use crate::output::{Output, misuse, refuse};
use crate::properties::Properties;

/// This tool helps to read data from standard input and publish it to Kafka.
#[derive(Debug, Parser)]
#[command(name = "kafka-console-producer", version)]
pub(crate) struct ConsoleProducer {
    #[command(flatten)]
    common: CommonArguments,
    /// The topic name to produce messages to.
    #[arg(long)]
    topic: String,
    /// A property of the reader: parse.key, key.separator, parse.headers, headers.delimiter,
    /// headers.separator, headers.key.separator, ignore.error, null.marker.
    #[arg(long, value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// The old name of --reader-property.
    #[arg(long, value_name = "KEY=VALUE")]
    property: Vec<String>,
    /// A property file for the reader.
    #[arg(long)]
    reader_config: Option<std::path::PathBuf>,
    /// A property of the producer.
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// The old name of --command-property.
    #[arg(long, value_name = "KEY=VALUE")]
    producer_property: Vec<String>,
    /// The compression codec; gzip if none is named.
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// The required acks of the producer requests.
    #[arg(long, allow_hyphen_values = true)]
    request_required_acks: Option<String>,
    /// Bytes of a batch.
    #[arg(long, value_parser = size_bytes)]
    batch_size: Option<u64>,
    /// The old name of --batch-size, which it overrides.
    #[arg(long, value_parser = size_bytes)]
    max_partition_memory_bytes: Option<u64>,
    /// How long messages wait for a batch, in milliseconds.
    #[arg(long, value_parser = duration_ms)]
    timeout: Option<u64>,
    /// Wait for each message before the next.
    #[arg(long)]
    sync: bool,
    /// The class that reads lines; LineMessageReader alone.
    #[arg(long)]
    line_reader: Option<String>,
    /// Bytes that may wait to be sent.
    #[arg(long, alias = "buffer-memory", value_parser = size_bytes)]
    max_memory_bytes: Option<u64>,
    /// How long brokers may take to acknowledge a request.
    #[arg(long, value_parser = duration_ms)]
    request_timeout_ms: Option<u64>,
    /// Refused: a message is retried until its delivery timeout expires.
    #[arg(long, hide = true)]
    message_send_max_retries: Option<u32>,
    /// The time between two attempts to send a message, in milliseconds.
    #[arg(long, value_parser = duration_ms)]
    retry_backoff_ms: Option<u64>,
    /// How often to look for new partitions and leaders, in milliseconds.
    #[arg(long, value_parser = duration_ms)]
    metadata_expiry_ms: Option<u64>,
    /// How long to wait for room in the buffer, in milliseconds.
    #[arg(long, default_value_t = 60_000, value_parser = duration_ms)]
    max_block_ms: u64,
}

/// The format of lines.
#[derive(Debug)]
struct LineReader {
    parse_key: bool,
    key_separator: String,
    parse_headers: bool,
    headers_delimiter: String,
    headers_separator: String,
    headers_key_separator: String,
    ignore_error: bool,
    null_marker: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
struct Line<'a> {
    headers: Vec<RecordHeader>,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

pub(crate) async fn run(arguments: &ConsoleProducer) -> anyhow::Result<()> {
    if !arguments.property.is_empty() {
        Output { json: false }.line(
            "Warning: --property is deprecated and will be removed in a future version. \
             Use --reader-property instead.",
        )?;
    }
    let texts = arguments.property.iter().chain(&arguments.reader_property);
    let reader = LineReader::new(&Properties::new(arguments.reader_config.as_deref(), texts)?);
    let properties = producer_properties(arguments)?;
    let options = options(arguments, &properties)?;
    let mut used = PRODUCER_KEYS.to_vec();
    used.retain(|key| *key != "transaction.timeout.ms");
    let cluster = arguments.common.connect_producer(&properties, &used).await?;
    let block_max = Duration::from_millis(arguments.max_block_ms);
    let mut sender = Sender::new(&cluster, options)?.with_block_max(block_max);
    sender.run(async |sender| send_lines(sender, arguments, &reader).await).await
}

async fn send_lines(
    sender: &mut Sender,
    arguments: &ConsoleProducer,
    reader: &LineReader,
) -> anyhow::Result<()> {
    let prompts = std::io::stdin().is_terminal();
    prompt(prompts)?;
    let mut chunks = Chunks::open(Vec::new(), Delimiter::Line);
    let mut number = 0_u64;
    while let Some(chunk) = chunks.next().await? {
        chunk.check_is_text()?;
        for text in chunk.records() {
            number += 1;
            let line = reader.parse(text, number)?;
            let topic = arguments.topic.as_str();
            let Line { key, value, headers } = &line;
            let (key, value) = (*key, *value);
            sender
                .send(ProducerRecord { topic, key, value, headers, ..ProducerRecord::default() })
                .await?;
            if arguments.sync {
                sender.settle().await?;
            }
        }
        prompt(prompts)?;
    }
    Ok(())
}

fn prompt(prompts: bool) -> anyhow::Result<()> {
    if prompts {
        let mut stdout = std::io::stdout();
        stdout.write_all(b">")?;
        stdout.flush()?;
    }
    Ok(())
}

/// The properties of the producer, including those that flags set. As in Kafka's tool, flags win.
fn producer_properties(arguments: &ConsoleProducer) -> anyhow::Result<Properties> {
    let text = |number: Option<u64>| number.map(|number| number.to_string());
    let flags = [
        ("acks", arguments.request_required_acks.clone()),
        ("batch.size", text(arguments.max_partition_memory_bytes.or(arguments.batch_size))),
        ("buffer.memory", text(arguments.max_memory_bytes)),
        ("compression.type", arguments.compression_codec.clone()),
        ("linger.ms", text(arguments.timeout)),
        ("metadata.max.age.ms", text(arguments.metadata_expiry_ms)),
        ("retry.backoff.ms", text(arguments.retry_backoff_ms)),
    ];
    let flags = flags.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value?)));
    let flags: Vec<String> = flags.collect();
    let texts = arguments.producer_property.iter().chain(&arguments.command_property);
    Properties::new(arguments.common.command_config.as_deref(), texts.chain(&flags))
}

fn options(
    arguments: &ConsoleProducer,
    properties: &Properties,
) -> anyhow::Result<ProducerOptions> {
    let reader = arguments.line_reader.as_deref().unwrap_or("LineMessageReader");
    if reader.rsplit('.').next() != Some("LineMessageReader") {
        return Err(misuse(format!(
            "--line-reader {reader} is not offered, only Kafka's own LineMessageReader"
        )));
    }
    let advice = "a message is retried until --command-property delivery.timeout.ms=… expires";
    let retries = arguments.message_send_max_retries.is_some();
    refuse("--message-send-max-retries", retries, advice)?;
    let mut options = ProducerOptions { linger_ms: 5, ..ProducerOptions::default() };
    if let Some(ms) = arguments.request_timeout_ms {
        options.replication_timeout_ms = i32::try_from(ms).unwrap_or(i32::MAX);
    }
    let options = options_from_properties(options, &properties.pairs())?;
    let advice = "this tool writes no transactions, but \"ottla produce --transactional-id\" does";
    refuse("transactional.id", options.transactional_id.is_some(), advice)?;
    Ok(options)
}

impl LineReader {
    fn new(properties: &Properties) -> Self {
        let mut used = vec!["ignore.error", "null.marker", "parse.headers", "parse.key"];
        let reader = Self {
            parse_key: properties.is_true("parse.key", false),
            key_separator: properties.text("key.separator", "\t"),
            parse_headers: properties.is_true("parse.headers", false),
            headers_delimiter: properties.text("headers.delimiter", "\t"),
            headers_separator: properties.text("headers.separator", ","),
            headers_key_separator: properties.text("headers.key.separator", ":"),
            ignore_error: properties.is_true("ignore.error", false),
            null_marker: properties.get("null.marker"),
        };
        if reader.parse_key {
            used.push("key.separator");
        }
        if reader.parse_headers {
            used.extend(["headers.delimiter", "headers.key.separator", "headers.separator"]);
        }
        properties.warn_of_others(&used);
        reader
    }

    fn parse<'a>(&self, text: &'a [u8], number: u64) -> anyhow::Result<Line<'a>> {
        let mut line = Line { headers: Vec::new(), key: None, value: None };
        let mut rest = text;
        let missing = |name: &str| {
            let text = String::from_utf8_lossy(text);
            anyhow::anyhow!("No {name} found on line number {number}: '{text}'")
        };
        if self.parse_headers {
            match split_at(rest, &self.headers_delimiter) {
                Some((before, after)) => (line.headers, rest) = (self.headers(before)?, after),
                None if self.ignore_error => {}
                None => return Err(missing("headers delimiter")),
            }
        }
        if self.parse_key {
            match split_at(rest, &self.key_separator) {
                Some((before, after)) => (line.key, rest) = (Some(before), after),
                None if self.ignore_error => {}
                None => return Err(missing("key separator")),
            }
        }
        let null = self.null_marker.as_deref().map(str::as_bytes);
        line.key = line.key.filter(|key| Some(*key) != null);
        line.value = Some(rest).filter(|value| Some(*value) != null);
        Ok(line)
    }

    fn headers(&self, text: &[u8]) -> anyhow::Result<Vec<RecordHeader>> {
        let text = std::str::from_utf8(text)?;
        let pairs = text.split(self.headers_separator.as_str()).filter(|pair| !pair.is_empty());
        let null = self.null_marker.as_deref();
        let headers = pairs.map(|pair| match pair.split_once(&self.headers_key_separator) {
            Some((key, _)) if Some(key) == null => {
                Err(anyhow::anyhow!("Header keys should not be equal to the null marker '{key}'"))
            }
            Some((key, value)) if Some(value) == null => {
                Ok(RecordHeader { key: key.to_owned().into(), value: None })
            }
            Some((key, value)) => Ok(RecordHeader::new(key.to_owned(), value.to_owned())),
            None if self.ignore_error => {
                Ok(RecordHeader { key: pair.to_owned().into(), value: None })
            }
            None => Err(anyhow::anyhow!("No header key separator found in pair '{pair}'")),
        });
        headers.collect()
    }
}

fn split_at<'a>(text: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let separator = separator.as_bytes();
    let at = text.windows(separator.len().max(1)).position(|window| window == separator)?;
    Some((&text[..at], &text[at + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(texts: &[&str]) -> LineReader {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
        LineReader::new(&Properties::new(None, &texts).unwrap())
    }

    #[test]
    fn a_line_has_headers_a_key_and_a_value() {
        let all = reader(&["parse.key=true", "parse.headers=true", "key.separator=:"]);
        let line = all.parse(b"h1:a,h2:b\tk:v:w", 1).unwrap();
        assert_eq!(line.headers, [RecordHeader::new("h1", "a"), RecordHeader::new("h2", "b")]);
        assert_eq!((line.key, line.value), (Some(&b"k"[..]), Some(&b"v:w"[..])));
        let plain = reader(&["null.marker=NULL"]);
        assert_eq!(plain.parse(b"k\tv", 1).unwrap().value, Some(&b"k\tv"[..]));
        assert_eq!(plain.parse(b"NULL", 1).unwrap().value, None);
    }

    #[test]
    fn flags_for_sending_have_an_effect_or_are_refused() {
        let options = |flags: &str| {
            let line = format!("kafka-console-producer --topic t {flags}");
            let arguments = ConsoleProducer::try_parse_from(line.split_whitespace()).unwrap();
            let properties = producer_properties(&arguments).unwrap();
            options(&arguments, &properties).map(|options| (options, properties))
        };
        let (options_, properties) =
            options("--retry-backoff-ms 7 --timeout 9 --command-property linger.ms=1").unwrap();
        assert_eq!(options_.linger_ms, 9);
        assert_eq!(properties.get("retry.backoff.ms").as_deref(), Some("7"));
        let refused = options("--message-send-max-retries 3").unwrap_err().to_string();
        assert!(refused.contains("delivery.timeout.ms"), "{refused}");
    }

    #[test]
    fn a_missing_separator_is_an_error_unless_it_is_ignored() {
        let error = reader(&["parse.key=true"]).parse(b"nokey", 3).unwrap_err();
        assert_eq!(error.to_string(), "No key separator found on line number 3: 'nokey'");
        let ignoring = reader(&["parse.key=true", "ignore.error=true"]);
        assert_eq!(ignoring.parse(b"nokey", 3).unwrap().key, None);
    }
}
