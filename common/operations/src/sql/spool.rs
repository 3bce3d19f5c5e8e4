//! Copies the records of a topic into a file, and defines its table.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use ottla_client::cluster::{Cluster, Isolation};
use ottla_common::quantities::count_of;

use super::row::Rows;
use super::types::Type;
use super::view::View;
use super::{SqlError, Table, TableOptions};
use crate::registry::Encoder;
use crate::search::{
    Filter, MissCause, Missed, Order, Progress, Search, SearchEvent, SearchOptions,
};

const BUFFER_BYTES: usize = 1 << 20;

/// A table without values takes its columns from this many of the topic's newest records.
const SAMPLE_RECORDS: u64 = 1000;

/// About the columns of one table.
const WARNINGS_MAX: usize = 20;

pub struct Spool {
    cluster: Cluster,
    options: TableOptions,
    search: Search,
}

impl Spool {
    /// Fixes the end of each partition.
    pub async fn open(cluster: &Cluster, options: TableOptions) -> Result<Self, SqlError> {
        let search = Search::start(cluster, wanted(&options)).await?;
        Ok(Self { cluster: cluster.clone(), options, search })
    }

    /// Takes the size of the file from `room_bytes`.
    pub async fn fill(
        self,
        path: PathBuf,
        room_bytes: &mut u64,
        report: &mut dyn FnMut(&Progress),
    ) -> Result<Table, SqlError> {
        let Self { cluster, options, mut search } = self;
        let topic = options.topic.as_str();
        let mut file = LineFile::create(topic, path, *room_bytes)?;
        let (mut rows, mut gaps) = (Rows::new(&options), Vec::new());
        while let Some(event) = search.next().await? {
            match event {
                SearchEvent::Hit(hit) => file.write(rows.line(&hit).await?)?,
                SearchEvent::Progress(progress) => report(&progress),
                SearchEvent::Warning(warning) => gaps.push(warning),
            }
        }
        file.flush()?;
        let mut warnings = rows.warnings();
        warnings.extend(check_complete(&options, search.progress(), gaps)?);
        warnings.extend(missed(topic, search.missed()));
        let (has_framed_keys, has_own_values) = (rows.has_framed_key, rows.has_values);
        let has_own_texts = rows.has_texts();
        let lenient = TableOptions { skips_undecodable: true, ..options.clone() };
        if !rows.has_values && !rows.has_texts() {
            rows = sample(&cluster, &lenient).await?;
        }
        let mut decision = rows.values.decide(topic);
        if has_own_values {
            warnings.extend(shortened(topic, std::mem::take(&mut decision.warnings)));
            if decision.needs_rewrite {
                file = file.rewritten(&mut rows, &decision.ty).await?;
            }
        } else if !rows.has_values && !rows.has_texts() {
            warnings
                .push(format!("{topic} has no values and no schema, so its fields are unknown"));
        }
        let (text_type, of_texts) = rows.plain_numbers.decide(topic);
        if has_own_texts && !has_own_values {
            warnings.extend(of_texts);
        }
        *room_bytes -= file.bytes;
        let has_type = rows.values.has_several_names() || options.has_type;
        let view = View {
            topic,
            path: &file.path,
            ty: rows.has_values.then_some(&decision.ty),
            text_type: text_type.as_ref(),
            type_names: Some(rows.values.names())
                .filter(|names| has_type && names.iter().any(Option::is_some))
                .unwrap_or_default(),
            has_framed_keys,
            is_latest: options.is_latest,
            line_bytes_max: file.line_bytes_max,
        };
        Ok(Table { definition: view.definition(), warnings })
    }
}

fn wanted(options: &TableOptions) -> SearchOptions {
    SearchOptions {
        topic: options.topic.clone(),
        filter: options.filter.clone(),
        order: Order::OldestFirst,
        isolation: Isolation::ReadCommitted,
        decoder: options.decoder.clone(),
        ..SearchOptions::default()
    }
}

/// Learns the columns from the topic's latest schema and its newest records.
async fn sample<'a>(cluster: &Cluster, options: &'a TableOptions) -> Result<Rows<'a>, SqlError> {
    let mut rows = Rows::new(options);
    if let Some(decoder) = options.decoder.as_ref().filter(|_| options.value_encoding.is_none()) {
        let subject = format!("{}-value", options.topic);
        if let Ok(latest) = Encoder::new(decoder.client(), &subject, None, None).await {
            rows.values.declare(latest.shape(), latest.record_name());
            rows.has_values = true;
        }
    }
    let (filter, order, limit) = (Filter::default(), Order::NewestFirst, Some(SAMPLE_RECORDS));
    let newest = SearchOptions { filter, order, limit, ..wanted(options) };
    let mut search = Search::start(cluster, newest).await?;
    while let Some(event) = search.next().await? {
        if let SearchEvent::Hit(hit) = event {
            rows.line(&hit).await?;
        }
    }
    Ok(rows)
}

/// Returns a warning if the user has allowed what is missing.
fn check_complete(
    options: &TableOptions,
    progress: Progress,
    mut gaps: Vec<String>,
) -> Result<Option<String>, SqlError> {
    if progress.is_complete {
        return Ok(None);
    }
    // A filter reports the records that it could not decode as a gap.
    let has_only_undecodable = progress.offsets_searched == progress.offsets_total
        && !gaps.iter().any(|gap| gap.starts_with("cannot read"));
    let reason = gaps.pop().unwrap_or_else(|| "a partition did not answer".to_owned());
    if options.skips_undecodable && has_only_undecodable {
        return Ok(Some(format!(
            "the filter may have missed records of {}: {reason}",
            options.topic
        )));
    }
    Err(SqlError::Incomplete { topic: options.topic.clone(), reason })
}

fn missed(topic: &str, all: &[Missed]) -> Vec<String> {
    let warning = |cause: MissCause| {
        let mut same = all.iter().filter(|missed| missed.cause == cause);
        let count = same.clone().map(|it| it.offsets.end.abs_diff(it.offsets.start)).sum::<u64>();
        let (count, Missed { partition, offsets, .. }) = (count_of(count, "offset"), same.next()?);
        let first = format!("first at offset {} of {topic}-{partition}", offsets.start);
        Some(match cause {
            MissCause::OpenTransaction => format!(
                "left out {count} of {topic} from an open transaction on, which may hold committed \
                 records ({first}; see \"ottla transactions list\")"
            ),
            MissCause::Deleted => {
                format!("left out {count} of {topic}, deleted while it was being read ({first})")
            }
        })
    };
    [MissCause::OpenTransaction, MissCause::Deleted].into_iter().filter_map(warning).collect()
}

fn shortened(topic: &str, mut warnings: Vec<String>) -> Vec<String> {
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.split_off(WARNINGS_MAX - 1).len();
        warnings.push(format!("{more} more columns of {topic} lose a type or a value"));
    }
    warnings
}

/// A file that may take up to `room_bytes`.
struct LineFile<'a> {
    topic: &'a str,
    path: PathBuf,
    writer: BufWriter<File>,
    room_bytes: u64,
    bytes: u64,
    line_bytes_max: usize,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> SqlError {
    move |error| SqlError::Write { path: path.to_owned(), error }
}

impl<'a> LineFile<'a> {
    fn create(topic: &'a str, path: PathBuf, room_bytes: u64) -> Result<Self, SqlError> {
        let file = File::create(&path).map_err(failed(&path))?;
        let writer = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(Self { topic, path, writer, room_bytes, bytes: 0, line_bytes_max: 0 })
    }

    fn write(&mut self, line: &[u8]) -> Result<(), SqlError> {
        self.bytes += line.len() as u64;
        if self.bytes > self.room_bytes {
            return Err(SqlError::Full { topic: self.topic.to_owned() });
        }
        self.line_bytes_max = self.line_bytes_max.max(line.len());
        self.writer.write_all(line).map_err(failed(&self.path))
    }

    fn flush(&mut self) -> Result<(), SqlError> {
        self.writer.flush().map_err(failed(&self.path))
    }

    /// Both files count against the room until this one is removed.
    async fn rewritten(self, rows: &mut Rows<'_>, ty: &Type) -> Result<Self, SqlError> {
        let path = self.path.with_extension("typed.jsonl");
        let mut copy = Self::create(self.topic, path, self.room_bytes - self.bytes)?;
        let failed = failed(&self.path);
        let file = File::open(&self.path).map_err(&failed)?;
        let (mut file, mut line) = (BufReader::with_capacity(BUFFER_BYTES, file), String::new());
        while file.read_line(&mut line).map_err(&failed)? > 0 {
            let rewritten = rows.rewritten(&line, ty);
            copy.write(rewritten.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?)?;
            line.clear();
            // Lets a signal end the command.
            tokio::task::consume_budget().await;
        }
        copy.flush()?;
        std::fs::remove_file(&self.path).map_err(&failed)?;
        Ok(copy)
    }
}
