//! `ottla search`: prints the records of a topic that a filter matches.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::time::Instant;

use clap::Args;
use ottla_client::cluster::Isolation;
use ottla_common::clock::wall_time_ms;
use ottla_common::quantities::{count_of, count_text, size_text};
use ottla_common::types::TopicPartition;
use ottla_operations::search::{
    Cursor, Filter, Hit, Order, Progress, Search, SearchEvent, SearchOptions,
};
use ottla_protocol::record_batch::RecordBatch;
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordLimits};
use serde_json::json;

use super::consume::{Shown, Template, write_json};
use super::decoding::Decoding;
use super::encoding::{Encoding, encodings};
use super::status_line::StatusLine;
use crate::context::Context;
use crate::output::{misuse, printable, refuse};
use crate::registry::RegistryArguments;

const FILTERS: &str = "\
Filters:
  timeout \"not found\"   text in the key, the value or a header, in any case
  /err(or)?\\d+/         a regular expression
  key:42                this key, found by the index; also key:user* key~part key:null
  header.trace:abc      a header's value; header.trace:* for any
  value.total>100       a field of JSON or of a decoded value, with : != < <= > >= ~
  partition:3 offset>=1200 since:1h until:2026-01-31T12:00
  All conditions must hold. Combine them with OR, NOT and parentheses: value.state:(a OR b).";

/// Flags of `ottla search`.
#[derive(Args, Debug)]
#[command(after_long_help = FILTERS)]
pub struct SearchArguments {
    /// The topic.
    topic: String,
    /// What to look for, such as 'key:42 since:1h' (see --help) [default: every record]
    filter: Vec<String>,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    max_records: Option<u64>,
    /// Begin with the oldest records instead of the newest.
    #[arg(long)]
    oldest_first: bool,
    /// Print records as they arrive, from now on or from since: or offset>=.
    #[arg(long, conflicts_with = "oldest_first")]
    follow: bool,
    /// Continue a search that --max-records has stopped.
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<Cursor>,
    /// Read only committed transactions (isolation.level=read_committed).
    #[arg(long)]
    committed: bool,
    /// The format of a record, as for "ottla consume" [default: time, partition/offset, key, value]
    #[arg(long, value_name = "TEXT")]
    format: Option<String>,
    /// How to print keys [default: by their schema, or else as text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    key_encoding: Option<Encoding>,
    /// How to print values [default: by their schema, or else as text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    value_encoding: Option<Encoding>,
    /// Do not decode keys and values that have a schema.
    #[arg(long, conflicts_with = "registry")]
    raw: bool,
    #[command(flatten)]
    registry: RegistryArguments,
    /// Print neither the progress nor what was searched.
    #[arg(short, long)]
    quiet: bool,
}

/// Runs `ottla search`.
pub(crate) async fn run(context: &Context, arguments: &SearchArguments) -> anyhow::Result<()> {
    let is_json = context.output.json;
    let template = arguments.template(is_json)?;
    let filter = parse_filter(&arguments.filter.join(" "))?;
    let cluster = context.cluster().await?;
    let registry = match arguments.raw {
        true => None,
        false => arguments.registry.find(context, Some(&cluster)).await?,
    };
    let (mut decoding, started) = (Decoding::new(registry, is_json), Instant::now());
    let encodings = [arguments.key_encoding, arguments.value_encoding];
    decoding.keeps_bytes = encodings.map(|encoding| encoding.is_some());
    let explanation = filter.explanation();
    let options =
        SearchOptions { filter, decoder: decoding.decoder.clone(), ..arguments.options() };
    let mut search = Search::start(&cluster, options).await?;
    let write = |to: &mut dyn Write, shown: &Shown<'_>| match &template {
        Some(template) => template.write(to, shown),
        None if is_json => write_json(to, shown),
        None => write_line(to, shown, encodings.map(Option::unwrap_or_default)),
    };
    let mut to = BufWriter::new(io::stdout().lock());
    let mut status = StatusLine::default();
    let shows_status = !arguments.quiet && !arguments.follow && io::stderr().is_terminal();
    while let Some(event) = search.next().await? {
        status.clear();
        match event {
            SearchEvent::Hit(hit) => {
                with_shown(&arguments.topic, &hit, |shown| decoding.write(&mut to, shown, &write))?;
                // The next round may take a while.
                if !search.has_hit() {
                    to.flush()?;
                }
            }
            SearchEvent::Progress(progress) if shows_status => status.show(&progress, "searched"),
            SearchEvent::Progress(_) => {}
            SearchEvent::Warning(warning) => eprintln!("Warning: {}", printable(&warning)),
        }
    }
    status.clear();
    to.flush()?;
    let progress = search.progress();
    let is_stopped = arguments.max_records == Some(progress.hits);
    if !arguments.quiet {
        let cursor = search.cursor().filter(|_| is_stopped);
        report(&progress, cursor, explanation.filter(|_| progress.hits == 0), started, is_json);
    }
    anyhow::ensure!(progress.is_complete || is_stopped, "not every record could be searched");
    Ok(())
}

impl SearchArguments {
    fn template(&self, is_json: bool) -> anyhow::Result<Option<Template>> {
        let (has_key, has_value) = (self.key_encoding.is_some(), self.value_encoding.is_some());
        for (flag, is_given) in [
            ("--format", self.format.is_some()),
            ("--key-encoding", has_key),
            ("--value-encoding", has_value),
        ] {
            refuse(flag, is_json && is_given, "--json prints all fields")?;
        }
        let Some(format) = &self.format else { return Ok(None) };
        let mut template = Template::new(format).map_err(misuse)?;
        refuse("--key-encoding", has_key && !template.has_key(), "--format has no %k")?;
        refuse("--value-encoding", has_value && !template.has_value(), "--format has no %s")?;
        template.key_encoding = self.key_encoding.unwrap_or_default();
        template.value_encoding = self.value_encoding.unwrap_or_default();
        Ok(Some(template))
    }

    fn options(&self) -> SearchOptions {
        SearchOptions {
            topic: self.topic.clone(),
            order: match (self.follow, self.oldest_first) {
                (true, _) => Order::Live,
                (_, true) => Order::OldestFirst,
                _ => Order::NewestFirst,
            },
            limit: self.max_records,
            isolation: match self.committed {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            cursor: self.cursor.clone(),
            ..SearchOptions::default()
        }
    }
}

pub(super) fn parse_filter(text: &str) -> anyhow::Result<Filter> {
    Filter::parse(text, wall_time_ms()).map_err(|error| {
        let column = printable(text.get(..error.position).unwrap_or_default()).chars().count();
        misuse(format!("invalid filter: {error}\n  {}\n  {:column$}^", printable(text), ""))
    })
}

/// Passes a hit in the form that the formats of `ottla consume` take, which is part of a batch.
fn with_shown(
    topic: &str,
    hit: &Hit,
    print: impl FnOnce(&Shown<'_>) -> io::Result<()>,
) -> anyhow::Result<()> {
    let Hit { partition, record } = hit;
    let options = BatchOptions { base_offset: record.offset, ..BatchOptions::default() };
    let (mut builder, key) = (BatchBuilder::new(options), record.key.as_deref());
    builder.append(record.timestamp, key, record.value.as_deref(), &record.headers)?;
    let batch = RecordBatch::parse_one(builder.build()?)?;
    let buffer = batch.record_buffer(RecordLimits::default())?;
    let partition = &TopicPartition::new(topic, *partition);
    let Some(record) = buffer.views().next() else { return Ok(()) };
    Ok(print(&Shown { partition, batch: &batch.header, record: record?, delivery_count: None })?)
}

fn write_line(to: &mut dyn Write, shown: &Shown<'_>, encodings: [Encoding; 2]) -> io::Result<()> {
    let record = &shown.record;
    let key = record.key.map(|bytes| encodings[0].show(bytes));
    let value = record.value.map(|bytes| encodings[1].show(bytes));
    let time = jiff::Timestamp::from_millisecond(record.timestamp).ok();
    let time =
        time.filter(|_| record.timestamp >= 0).map_or("-".to_owned(), |it| format!("{it:.3}"));
    let text = |part: Option<&[u8]>| match part.map(|bytes| (bytes, str::from_utf8(bytes))) {
        None => "null".to_owned(),
        Some((_, Ok(text))) => printable(text).into_owned(),
        Some((bytes, Err(_))) => bytes.escape_ascii().to_string(),
    };
    let (partition, key, value) =
        (shown.partition.partition, text(key.as_deref()), text(value.as_deref()));
    writeln!(to, "{time}\t{partition}/{}\t{key}\t{value}", record.offset)
}

fn report(
    progress: &Progress,
    cursor: Option<Cursor>,
    explanation: Option<String>,
    started: Instant,
    is_json: bool,
) {
    let seconds = started.elapsed().as_secs_f64();
    if is_json {
        let report = json!({
            "records": progress.hits, "seconds": seconds, "complete": progress.is_complete,
            "offsets_searched": progress.offsets_searched, "offsets_total": progress.offsets_total,
            "bytes_scanned": progress.bytes_scanned, "bytes_received": progress.bytes_received,
            "in_broker": progress.in_broker, "used_index": progress.used_index,
            "cursor": cursor.map(|cursor| cursor.to_string()), "explanation": explanation,
        });
        return eprintln!("{report}");
    }
    let covered = match progress.offsets_searched == progress.offsets_total {
        true => count_of(progress.offsets_total, "offset"),
        false => {
            let searched = count_text(progress.offsets_searched);
            format!("{searched} of {}", count_of(progress.offsets_total, "offset"))
        }
    };
    let how = match (progress.used_index, progress.in_broker) {
        (true, _) => "scanned in the brokers, with the key index",
        (_, true) => "scanned in the brokers",
        _ => "fetched",
    };
    let (found, bytes) =
        (count_of(progress.hits, "record"), size_text(progress.bytes_scanned as f64));
    eprintln!("Found {found} in {covered} ({seconds:.2} s, {bytes} {how})");
    if let Some(explanation) = explanation {
        eprintln!("{}", printable(&explanation));
    }
    if let Some(cursor) = cursor {
        eprintln!("Continue with --cursor {cursor}");
    }
}
