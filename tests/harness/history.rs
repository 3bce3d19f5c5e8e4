//! Histories of what clients observed, and checkers for them.
//!
//! The simulator and the fault tests record a history of requests to an ensemble. In a file it has
//! one JSON object per line, see [`Entry`]. Times are nanoseconds of a single clock. An outcome is
//! `ok`, `refused` (certainly not executed) or `unknown` (no response: it may have been executed at
//! any time after the request, or never).
//!
//! [`registers`] checks that reads and writes of nodes are linearizable, with the search in
//! [`linearizability`]. [`sequences`] and [`ephemerals`] check sequential and ephemeral nodes.
//! [`records`] and [`readings`] check the records of a topic and what consumers saw of them.

pub mod ephemerals;
pub mod linearizability;
pub mod readings;
pub mod records;
pub mod registers;
pub mod sequences;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::Context;
use serde::{Deserialize, Serialize};

/// A line of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The client. It sends one request after the other, and gets a new number after an unknown
    /// outcome.
    #[serde(default)]
    pub process: u64,
    /// The path of the node, or of the parent of sequential nodes.
    pub key: String,
    #[serde(flatten)]
    pub op: HistoryOp,
    /// When the request was sent.
    #[serde(default)]
    pub start_ns: u64,
    /// When the response arrived or the client gave up.
    #[serde(default)]
    pub end_ns: u64,
    #[serde(default)]
    pub outcome: Outcome,
}

/// A request of a client, or an observation at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum HistoryOp {
    /// A linearizable read of a node, such as a read after `sync`.
    Get {
        #[serde(default)]
        value: String,
        #[serde(default)]
        version: i64,
    },
    /// A write of a node.
    Set {
        /// The new data, unique among all writes of the node.
        value: String,
        /// The expected version, or -1 for an unconditional write.
        expected_version: i64,
        /// The new version, if the outcome is known.
        #[serde(default)]
        version: i64,
    },
    /// Creation of a sequential node below the key.
    CreateSequential {
        /// The number in its name, if the outcome is known.
        #[serde(default)]
        number: u64,
    },
    /// The numbers of all sequential nodes below the key at the end.
    Numbers { numbers: Vec<u64> },
    /// Creation of an ephemeral node.
    CreateEphemeral { session: i64 },
    /// The final state of a session.
    Session {
        session: i64,
        /// False if the session was closed, or fell silent for longer than its timeout.
        lives: bool,
    },
    /// The ephemeral nodes that a member (the key) shows at the end.
    Ephemerals { paths: Vec<String> },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    #[default]
    Ok,
    /// Not executed, since the node was not as expected.
    Refused,
    /// No response: it may have been executed or not.
    Unknown,
}

/// Parses a history with one JSON object per line.
pub fn from_json_lines(text: &str) -> anyhow::Result<Vec<Entry>> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let entries = lines.map(|(number, line)| {
        serde_json::from_str(line)
            .with_context(|| format!("line {} of the history is invalid", number + 1))
    });
    entries.collect()
}

/// Describes everything that is wrong with a history.
pub fn problems(history: &[Entry]) -> Vec<String> {
    let mut problems = registers::problems(history);
    problems.extend(sequences::problems(history));
    problems.extend(ephemerals::problems(history));
    problems
}

/// Groups the entries for which `wanted` returns a value by their keys.
fn by_key<'h, T>(
    history: &'h [Entry],
    wanted: impl Fn(&'h Entry) -> Option<T>,
) -> BTreeMap<&'h str, Vec<(&'h Entry, T)>> {
    let mut keys: BTreeMap<&str, Vec<(&Entry, T)>> = BTreeMap::new();
    for entry in history {
        if let Some(found) = wanted(entry) {
            keys.entry(&entry.key).or_default().push((entry, found));
        }
    }
    keys
}
