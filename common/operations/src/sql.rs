//! Topics as tables for DuckDB. A [`Spool`] copies a topic's committed records into a file of JSON
//! lines, and returns the statement that defines a typed view on it. A file can be read twice, as a
//! self-join needs, and the types are known only after the last record.

mod column;
mod numbers;
mod plain_numbers;
mod renames;
mod rewrite;
mod row;
mod scanner;
mod spool;
mod statements;
mod types;
mod values;
mod view;

use std::io;
use std::path::PathBuf;

use ottla_common::kafka_client::ClientError;

use crate::record_text::Encoding;
use crate::registry::Decoder;
use crate::search::Filter;
pub use spool::Spool;
pub use statements::Statements;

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
    /// Whether it has the column `_type` even if all its records have the same type.
    pub has_type: bool,
    pub key_encoding: Option<Encoding>,
    pub value_encoding: Option<Encoding>,
    pub decoder: Option<Decoder>,
}

#[derive(Debug)]
pub struct Table {
    /// `CREATE VIEW`, with the topic's name.
    pub definition: String,
    /// The rows, values and types that it lacks.
    pub warnings: Vec<String>,
}

/// Where a record is in its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Place {
    partition: i32,
    offset: i64,
}

impl Place {
    fn in_topic(self, topic: &str) -> String {
        format!("offset {} of {topic}-{}", self.offset, self.partition)
    }
}

/// A string in SQL.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
