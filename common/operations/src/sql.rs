//! Topics as tables for DuckDB. A [`Spool`] copies a topic's committed records into a file of JSON
//! lines, and returns the statement that defines a typed view on it. A file can be read twice, as a
//! self-join needs, and the types are known only after the last record.

mod inference;
mod names;
mod row;
mod view;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use ottla_client::cluster::{Cluster, Isolation};
use ottla_common::kafka_client::ClientError;

use crate::record_text::Encoding;
use crate::registry::{Decoder, Encoder};
use crate::search::{Filter, Order, Progress, Search, SearchEvent, SearchOptions};
pub use names::topics_in;
use row::Rows;
pub use view::literal;
use view::{Content, View};

const BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum SqlError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot decode offset {offset} of {topic}-{partition}: {reason}")]
    Undecodable { topic: String, partition: i32, offset: i64, reason: String },
    #[error("not every record of {topic} could be read: {reason}")]
    Incomplete { topic: String, reason: String },
    #[error("the records of {topic} do not fit into the spool")]
    Full { topic: String },
    #[error("cannot write {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    pub topic: String,
    pub filter: Filter,
    /// Whether the table has only the last record of each key, and no tombstones.
    pub is_latest: bool,
    pub skips_undecodable: bool,
    pub key_encoding: Option<Encoding>,
    pub value_encoding: Option<Encoding>,
    pub decoder: Option<Decoder>,
}

#[derive(Debug)]
pub struct Table {
    /// `CREATE VIEW`, with the topic's name.
    pub definition: String,
    /// The undecodable records that were left out.
    pub skipped: u64,
    /// The records that were left out because `is_latest` needs a key.
    pub keyless: u64,
}

pub struct Spool {
    options: TableOptions,
    search: Search,
}

impl Spool {
    /// Fixes the end of each partition.
    pub async fn open(cluster: &Cluster, options: TableOptions) -> Result<Self, SqlError> {
        let wanted = SearchOptions {
            topic: options.topic.clone(),
            filter: options.filter.clone(),
            order: Order::OldestFirst,
            isolation: Isolation::ReadCommitted,
            decoder: options.decoder.clone(),
            ..SearchOptions::default()
        };
        Ok(Self { search: Search::start(cluster, wanted).await?, options })
    }

    /// Takes the size of the file from `room_bytes`.
    pub async fn fill(
        self,
        path: PathBuf,
        room_bytes: &mut u64,
        report: &mut dyn FnMut(&Progress),
    ) -> Result<Table, SqlError> {
        let Self { options, mut search } = self;
        let failed = |error| SqlError::Write { path: path.clone(), error };
        let file = File::create(&path).map_err(failed)?;
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        let (mut rows, mut warnings, mut line_bytes_max) = (Rows::new(&options), Vec::new(), 0);
        while let Some(event) = search.next().await? {
            match event {
                SearchEvent::Hit(hit) => {
                    let line = rows.line(&hit).await?;
                    let left = room_bytes.checked_sub(line.len() as u64);
                    *room_bytes =
                        left.ok_or_else(|| SqlError::Full { topic: options.topic.clone() })?;
                    line_bytes_max = line_bytes_max.max(line.len());
                    file.write_all(line).map_err(failed)?;
                }
                SearchEvent::Progress(progress) => report(&progress),
                SearchEvent::Warning(warning) => warnings.push(warning),
            }
        }
        file.flush().map_err(failed)?;
        check_complete(&options, search.progress(), warnings)?;
        let (skipped, keyless) = (rows.skipped(), rows.keyless);
        let content = match rows.content() {
            Some(content) => content,
            None => declared(&options).await,
        };
        let (topic, is_latest) = (options.topic.as_str(), options.is_latest);
        let view = View { topic, path: &path, content, is_latest, line_bytes_max };
        Ok(Table { definition: view.definition(), skipped, keyless })
    }
}

fn check_complete(
    options: &TableOptions,
    progress: Progress,
    mut warnings: Vec<String>,
) -> Result<(), SqlError> {
    // A filter reports the records that it could not decode as a gap.
    let has_only_undecodable = progress.offsets_searched == progress.offsets_total
        && !warnings.iter().any(|warning| warning.starts_with("cannot read"));
    if progress.is_complete || options.skips_undecodable && has_only_undecodable {
        return Ok(());
    }
    let reason = warnings.pop().unwrap_or_else(|| "a partition did not answer".to_owned());
    Err(SqlError::Incomplete { topic: options.topic.clone(), reason })
}

/// A table without values has the columns of the topic's latest schema.
async fn declared(options: &TableOptions) -> Content {
    let Some(decoder) = options.decoder.as_ref().filter(|_| options.value_encoding.is_none())
    else {
        return Content::Text;
    };
    let subject = format!("{}-value", options.topic);
    let latest = Encoder::new(decoder.client(), &subject, None, None).await;
    latest.map_or(Content::Text, |latest| Content::Shaped(latest.shape()))
}
