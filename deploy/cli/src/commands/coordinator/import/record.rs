//! What earlier runs of `ottla coordinator import` wrote to the copy, the ensemble that they import
//! into. It is kept there in the znode `RECORD`, so that a later run does not undo the changes of
//! the copy's clients without --overwrite.
//!
//! The record has the zxids of all changes that imports made: a znode whose last change is not
//! among them was changed by a client. It also has the subtrees that were copied: a znode that was
//! copied and is now missing on the copy was deleted by a client.

use anyhow::Context as _;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Op, OpResult, Stat};
use serde::{Deserialize, Serialize};

use super::nodes::Node;

/// The znode of the record, below ZooKeeper's own, where no application looks.
pub(crate) const RECORD: &str = "/zookeeper/import";

/// How many znodes that it could not copy a run records. A run with more is not recorded.
const MISSING_MAX: usize = 1_000;

/// The record, with the version of its znode.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImportRecord {
    content: Content,
    version: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Content {
    /// Ranges of zxids, ascending, both ends included.
    zxids: Vec<(i64, i64)>,
    /// The newest complete run for each path.
    runs: Vec<Run>,
    /// A random number that tells this write from that of another import.
    #[serde(default)]
    writer: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// The root of the copied subtree.
    pub path: String,
    /// The source's zxid when the run started.
    pub source_zxid: i64,
    /// The znodes that could not be copied.
    pub missing: Vec<String>,
}

impl ImportRecord {
    /// Reads the record. If there is none, returns an empty one, and creates its znode unless this
    /// is a dry run.
    pub(crate) async fn load(copy: &Client, is_dry: bool) -> anyhow::Result<Self> {
        if let Some((data, stat)) = copy.get(RECORD).await? {
            let content =
                serde_json::from_slice(&data).context("cannot read the record of imports")?;
            let mut record = Self { content, version: stat.version };
            record.add(stat.mzxid.0);
            return Ok(record);
        }
        let record = Self::default();
        if !is_dry {
            copy.create(RECORD, record.encode(), CreateMode::Persistent).await?;
        }
        Ok(record)
    }

    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&self.content).unwrap_or_default()
    }

    /// Whether the change with this zxid is an import's, or part of the initial tree (zxid 0).
    pub(crate) fn holds(&self, zxid: i64) -> bool {
        let before = self.content.zxids.partition_point(|(_, to)| *to < zxid);
        zxid == 0 || self.content.zxids.get(before).is_some_and(|(from, _)| *from <= zxid)
    }

    /// Whether an earlier run copied this znode of the source: it existed when a run that includes
    /// its path started, and that run did not miss it.
    pub(crate) fn covers(&self, node: &Node) -> bool {
        let is_within = |top: &str| is_within(&node.path, top);
        self.content.runs.iter().any(|run| {
            is_within(&run.path)
                && node.stat.czxid <= run.source_zxid
                && !run.missing.iter().any(|missing| is_within(missing))
        })
    }

    /// Records a complete run.
    pub(crate) fn add_run(&mut self, run: Run) {
        if run.missing.len() <= MISSING_MAX {
            self.content.runs.retain(|known| !is_within(&known.path, &run.path));
            self.content.runs.push(run);
        }
    }

    /// Carries out operations and records them, in one transaction. Fails if another import runs.
    pub(crate) async fn write(
        &mut self,
        copy: &Client,
        ops: &[Op],
    ) -> Result<(), CoordinationClientError> {
        let (path, version) = (RECORD.to_owned(), Some(self.version));
        self.content.writer = fastrand::u64(1..);
        // The zxid of this transaction is not known yet: it will be that of the record's znode.
        let keep = Op::SetData { path, data: self.encode(), version };
        let written = copy.multi(std::iter::once(keep).chain(ops.iter().cloned()).collect()).await;
        let stat = match written {
            Ok(results) => match results.into_iter().next() {
                Some(OpResult::Set { stat }) => stat,
                _ => return Err(CoordinationClientError::WrongAnswer),
            },
            Err(CoordinationClientError::Unknown) => {
                let (data, stat) = copy.get(RECORD).await?.unwrap_or_default();
                if !self.was_written(&data, &stat)? {
                    return Box::pin(self.write(copy, ops)).await;
                }
                stat
            }
            Err(error) => return Err(error),
        };
        self.version = stat.version;
        self.add(stat.mzxid.0);
        Ok(())
    }

    /// Whether a transaction without a response was applied, according to the record's znode. Its
    /// version keeps the transaction from being applied twice. Fails if another import has written.
    fn was_written(&self, data: &[u8], stat: &Stat) -> Result<bool, CoordinationError> {
        if stat.version != self.version && data != self.encode() {
            let error = Box::new(CoordinationError::BadVersion { path: RECORD.to_owned() });
            return Err(CoordinationError::MultiFailed { index: 0, error });
        }
        Ok(stat.version != self.version)
    }

    /// Adds the zxid of the record's own last change, which its data cannot contain.
    fn add(&mut self, zxid: i64) {
        match self.content.zxids.last_mut() {
            Some((_, to)) if *to + 1 >= zxid => *to = zxid.max(*to),
            _ => self.content.zxids.push((zxid, zxid)),
        }
    }
}

/// Whether a path is `top` or lies below it.
pub(crate) fn is_within(path: &str, top: &str) -> bool {
    let top = top.trim_end_matches('/');
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::frontends::zookeeper::messages;

    use super::*;

    #[test]
    fn changes_of_imports_are_told_from_others() {
        let mut record = ImportRecord::default();
        for zxid in [5, 6, 7, 11, 12, 20] {
            record.add(zxid);
        }
        assert_eq!(record.content.zxids, [(5, 7), (11, 12), (20, 20)]);
        let held: Vec<i64> = (0..25).filter(|zxid| record.holds(*zxid)).collect();
        assert_eq!(held, [0, 5, 6, 7, 11, 12, 20]);
    }

    #[test]
    fn after_a_lost_response_the_write_of_another_import_is_not_taken_for_ours() {
        let (mut ours, mut other) = (ImportRecord::default(), ImportRecord::default());
        let before = ours.encode();
        (ours.content.writer, other.content.writer) = (1, 2);
        let written = Stat { version: 1, ..Stat::default() };
        assert_eq!(ours.was_written(&before, &Stat::default()), Ok(false));
        assert_eq!(ours.was_written(&ours.encode(), &written), Ok(true));
        assert!(ours.was_written(&other.encode(), &written).is_err());
    }

    #[test]
    fn a_run_covers_what_it_copied_and_nothing_newer() {
        let mut record = ImportRecord::default();
        let missing = vec!["/a/secret".to_owned()];
        record.add_run(Run { path: "/a".to_owned(), source_zxid: 10, missing });
        let covers = |record: &ImportRecord, path: &str, czxid| {
            let stat = messages::Stat { czxid, ..messages::Stat::default() };
            record.covers(&Node { path: path.to_owned(), stat, ..Node::default() })
        };
        assert!(covers(&record, "/a/b", 10) && covers(&record, "/a", 1));
        assert!(!covers(&record, "/a/b", 11) && !covers(&record, "/ab", 1));
        assert!(!covers(&record, "/a/secret/b", 1));
        record.add_run(Run { path: "/".to_owned(), source_zxid: 12, missing: Vec::new() });
        assert!(covers(&record, "/a/secret/b", 12) && covers(&record, "/c", 1));
        assert_eq!(record.content.runs.len(), 1);
        let missing = vec!["/c".to_owned(); MISSING_MAX + 1];
        record.add_run(Run { path: "/".to_owned(), source_zxid: 14, missing });
        assert!(covers(&record, "/a", 12) && !covers(&record, "/a", 13));
    }
}
