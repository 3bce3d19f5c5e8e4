//! `ottla sql`: answers a statement from topics, with the `duckdb` binary as the engine.

mod cleaning;
mod engine;
mod export;
mod input;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use ottla_client::units::size_bytes;
use ottla_common::text::did_you_mean;
use ottla_operations::registry::Decoder;
use ottla_operations::search::{Filter, Progress};
use ottla_operations::sql::{Spool, SqlError, Statements, Table, TableOptions};
use tokio::signal::unix::{SignalKind, signal};

use super::encoding::{Encoding, encodings};
use super::search::parse_filter;
use super::status_line::{self, StatusLine};
use crate::context::Context;
use crate::flag_values::time;
use crate::output::{Interrupted, misuse, printable, refuse};
use crate::registry::RegistryArguments;
use crate::waiting::SILENCE_MAX;
use engine::{Engine, UnknownTable};
use export::Export;
use input::Input;

/// Between two lines of progress in a log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The value of `--latest` without topics.
const ALL: &str = "*";

/// Flags of `ottla sql`.
#[derive(Args, Debug)]
pub struct SqlArguments {
    /// Statements in DuckDB's SQL, or a .sql file with them. Their tables are topics; a name with a
    /// dot or a dash needs double quotes [default: those on standard input, or DuckDB's shell]
    statement: Option<String>,
    /// Read this topic, also if no statement names it; can be repeated.
    #[arg(short, long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Keep only the last record of each key, and no tombstones: in all topics, or with
    /// --latest=TOPIC,TOPIC… in these. --from and --filter do not apply to them.
    #[arg(
        long,
        value_name = "TOPICS",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = ALL,
        value_delimiter = ','
    )]
    latest: Vec<String>,
    /// Only records from this time on, in every topic: 2h (ago), yesterday, 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    from: Option<i64>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time)]
    until: Option<i64>,
    /// Only records that this filter of "ottla search" matches, in every topic. The brokers apply
    /// it.
    #[arg(long, value_name = "FILTER", allow_hyphen_values = true)]
    filter: Option<String>,
    /// Write the last result to a file: .parquet, .csv or .json. It replaces an existing one.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Leave out records that cannot be decoded, and say how many.
    #[arg(long)]
    skip_undecodable: bool,
    /// How to read the keys of all topics [default: by their schema, or else as text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    key_encoding: Option<Encoding>,
    /// How to read the values of all topics [default: by their schema, or else as JSON or text]
    #[arg(long, value_name = "ENCODING", value_parser = encodings())]
    value_encoding: Option<Encoding>,
    /// The most that the records may take in $TMPDIR.
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = size_bytes)]
    spool_max: u64,
    #[command(flatten)]
    registry: RegistryArguments,
}

/// Runs `ottla sql`. A signal drops the work, which ends DuckDB and removes the spools.
pub(crate) async fn run(context: &Context, arguments: &SqlArguments) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (mut terminate, mut hangup) =
        (signal(SignalKind::terminate())?, signal(SignalKind::hangup())?);
    let is_json = context.output.json;
    let advice = "the extension of --output chooses the format";
    refuse("--json", is_json && arguments.output.is_some(), advice)?;
    let export = arguments.output.as_deref().map(Export::new).transpose()?;
    let work = async {
        let engine = Engine::new().await?;
        let has_topics = !arguments.topics.is_empty() && export.is_none();
        let prepared = async {
            let input = Input::read(arguments.statement.as_deref(), has_topics).await?;
            anyhow::Ok((load(context, arguments, &input, &engine).await?, input))
        };
        let (existing, input) = tokio::select! {
            prepared = prepared => prepared?,
            _ = interrupt.recv() => return Err(Interrupted.into()),
        };
        let ran = async {
            match export.zip(input.text()) {
                Some((export, text)) => export.run(&engine, text).await,
                None => engine.run(&input, is_json).await,
            }
        };
        tokio::select! {
            biased;
            // In the shell, Ctrl-C cancels only a statement.
            _ = interrupt.recv(), if !matches!(input, Input::Shell) => Err(Interrupted.into()),
            ran = ran => ran.map_err(|error| as_topic(error, &existing)),
        }
    };
    tokio::select! {
        done = work => done,
        _ = terminate.recv() => Err(Interrupted.into()),
        _ = hangup.recv() => Err(Interrupted.into()),
    }
}

impl SqlArguments {
    fn is_latest(&self, topic: &str) -> bool {
        self.latest.iter().any(|name| name == ALL || name == topic)
    }

    fn topics(&self, statements: &Statements<'_>, all: &[String]) -> anyhow::Result<Vec<String>> {
        let mut topics = statements.topics(all).map_err(misuse)?;
        topics.extend(self.topics.iter().cloned());
        topics.sort_by_key(|topic| topic.to_lowercase());
        topics.dedup();
        if let Some(pair) = topics.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(&pair[1])) {
            return Err(misuse(format!("SQL cannot tell {} from {}", pair[0], pair[1])));
        }
        if let Some(name) = self.latest.iter().find(|it| *it != ALL && !topics.contains(it)) {
            return Err(misuse(format!(
                "--latest names {name}, which is no topic of the statement"
            )));
        }
        let has_only_latest = !topics.is_empty() && topics.iter().all(|it| self.is_latest(it));
        let advice = "the latest value of a key needs all records; use WHERE";
        refuse("--from", has_only_latest && self.from.is_some(), advice)?;
        refuse("--filter", has_only_latest && self.filter.is_some(), advice)?;
        Ok(topics)
    }

    /// A flag that was meant for the events of a join also takes rows from its lookup table.
    fn warning_of_shared_flags(&self, topics: &[String]) -> Option<String> {
        let flags = match (self.from.is_some(), self.filter.is_some()) {
            (true, true) => "--from and --filter apply",
            (true, false) => "--from applies",
            (false, true) => "--filter applies",
            (false, false) => return None,
        };
        let names = topics.iter().map(String::as_str);
        let narrowed: Vec<&str> = names.filter(|topic| !self.is_latest(topic)).collect();
        (narrowed.len() > 1).then(|| {
            format!(
                "{flags} to each of the topics {}, so a join may lose rows. To narrow only one \
                 topic, use WHERE, or read the lookup table with --latest=TOPIC",
                narrowed.join(", ")
            )
        })
    }

    /// A filter could hide the record that replaces or deletes the value of a key.
    fn filter(&self, is_latest: bool) -> anyhow::Result<Filter> {
        let own = self.filter.as_deref().filter(|text| !is_latest && !text.trim().is_empty());
        // First alone, so that a complaint is about what was typed.
        let alone = own.map(parse_filter).transpose()?;
        if self.from.zip(self.until).is_some_and(|(from, until)| from > until) {
            return Err(misuse("--from is later than --until"));
        }
        if self.until.is_none() && (is_latest || self.from.is_none()) {
            return Ok(alone.unwrap_or_default());
        }
        let meaning = |text: &str| Filter::parse(text, 0).ok().map(|filter| filter.explanation());
        if own.is_some_and(|text| meaning(text) != meaning(&format!("({text})"))) {
            return Err(misuse("with --from or --until, text with a ) needs quotes in --filter"));
        }
        let conditions = [
            self.from.filter(|_| !is_latest).map(|time| format!("since:@{time}")),
            self.until.map(|time| format!("until:@{time}")),
            own.map(|text| format!("({text})")),
        ];
        parse_filter(&conditions.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }
}

/// Copies the topics into the engine's directory, and defines a view on each. Returns the names of
/// all topics in the cluster.
async fn load(
    context: &Context,
    arguments: &SqlArguments,
    input: &Input,
    engine: &Engine,
) -> anyhow::Result<Vec<String>> {
    let cluster = context.cluster().await?;
    let metadata = cluster.refresh_all().await?;
    let existing: Vec<String> = metadata.topics().map(|topic| topic.name.to_string()).collect();
    let statements = Statements::new(input.text().unwrap_or_default());
    let decoder = arguments.registry.find(context, Some(&cluster)).await?.map(Decoder::new);
    // All ends are fixed first, so that a join sees its topics at about the same moment.
    let mut spools = Vec::new();
    let topics = arguments.topics(&statements, &existing)?;
    if let Some(warning) = arguments.warning_of_shared_flags(&topics) {
        eprintln!("Warning: {}", printable(&warning));
    }
    for topic in topics {
        let is_latest = arguments.is_latest(&topic);
        let options = TableOptions {
            topic: topic.clone(),
            filter: arguments.filter(is_latest)?,
            is_latest,
            skips_undecodable: arguments.skip_undecodable,
            has_type: statements.name("_type"),
            key_encoding: arguments.key_encoding,
            value_encoding: arguments.value_encoding,
            decoder: decoder.clone(),
        };
        spools.push((topic, Spool::open(&cluster, options).await.map_err(with_advice)?));
    }
    let (mut room_bytes, mut definitions) = (arguments.spool_max, String::new());
    let (mut status, mut report_at) = (StatusLine::default(), Instant::now() + SILENCE_MAX);
    let is_terminal = io::stderr().is_terminal();
    for (number, (topic, spool)) in spools.into_iter().enumerate() {
        let verb = format!("read from {topic}");
        let mut report = |progress: &Progress| {
            if is_terminal {
                status.show(progress, &verb);
            } else if Instant::now() >= report_at {
                eprintln!("{}", status_line::text(progress, &verb));
                report_at = Instant::now() + LOG_INTERVAL;
            }
        };
        let file = engine.file(&format!("{number}.jsonl"));
        let table = spool.fill(file, &mut room_bytes, &mut report).await.map_err(with_advice)?;
        status.clear();
        let Table { definition, warnings } = table;
        for warning in warnings {
            eprintln!("Warning: {}", printable(&warning));
        }
        definitions += &definition;
        definitions.push('\n');
    }
    engine.define(&definitions).await?;
    Ok(existing)
}

/// Explains a table that DuckDB lacks.
fn as_topic(error: anyhow::Error, existing: &[String]) -> anyhow::Error {
    let Some(UnknownTable(name)) = error.downcast_ref() else { return error };
    let shown = printable(name);
    if let Some(topic) = existing.iter().find(|topic| topic.eq_ignore_ascii_case(name)) {
        return anyhow!("the topic {topic} was not read; name it with --topic {topic}");
    }
    match did_you_mean(name, existing.iter().map(String::as_str)) {
        Some(hint) => anyhow!("there is no topic {shown}{hint}"),
        None => anyhow!(
            "there is no topic {shown} (\"ottla topics list\" shows those that you may see)"
        ),
    }
}

fn with_advice(error: SqlError) -> anyhow::Error {
    let advice = match error {
        SqlError::Client(error) => return error.into(),
        SqlError::Undecodable { .. } => {
            "--skip-undecodable leaves such records out; --key-encoding and --value-encoding read \
             numbers, UUIDs and bytes"
        }
        SqlError::Incomplete { .. } => "the result would be wrong",
        SqlError::Full { .. } => "raise --spool-max, or read less with --from or --filter",
        SqlError::Write { .. } => "TMPDIR names another place; --from and --filter read less",
    };
    anyhow!("{} ({advice})", printable(&error.to_string()))
}
