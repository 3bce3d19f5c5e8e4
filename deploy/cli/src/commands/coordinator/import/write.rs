//! The writing step of `ottla coordinator import`. Applies the differences between the source (the
//! ensemble that is imported) and the copy (the target coordinator), many znodes per transaction.

use std::collections::HashSet;

use anyhow::{Context as _, bail};
use indicatif::ProgressBar;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, ImportedNode, Op};
use ottla_common::types::Zxid;

use super::super::zookeeper_client::ZooKeeperClient;
use super::compare::{BATCH, Change, Difference, Named};
use super::nodes::{self, Found, Node, parent_of};
use super::record::ImportRecord;

/// A transaction is full with this many znodes, or bytes of data.
const OPS_MAX: usize = 1_000;
const BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Debug, Default)]
pub(crate) struct Written {
    pub created: u64,
    pub replaced: u64,
    pub deleted: u64,
    pub failed: Vec<Named>,
}

pub(crate) struct Writer<'a> {
    pub source: &'a mut ZooKeeperClient,
    pub copy: &'a Client,
    pub record: &'a mut ImportRecord,
    pub progress: &'a ProgressBar,
    pub written: Written,
    /// Znodes that could not be written. Their descendants are skipped.
    pub blocked: HashSet<String>,
}

impl Writer<'_> {
    /// Deletes first, children before parents, so that paths can be reused; then writes, parents
    /// before children.
    pub(crate) async fn write(&mut self, differences: &[Difference]) -> anyhow::Result<()> {
        let (mut doomed, mut wanted) = (Vec::new(), Vec::new());
        for difference in differences {
            let path = difference.path.clone();
            match difference.change {
                Change::Delete { version } => doomed.push(Op::Delete { path, version }),
                Change::Create | Change::Replace { .. } => wanted.push((path, &difference.change)),
            }
        }
        doomed.sort_by(|one, other| path_of(other).cmp(path_of(one)));
        for ops in doomed.chunks(OPS_MAX) {
            self.progress.inc(ops.len() as u64);
            self.change(ops.to_vec()).await?;
        }
        let (mut ops, mut size) = (Vec::new(), 0);
        for batch in wanted.chunks(BATCH) {
            self.progress.inc(batch.len() as u64);
            let paths: Vec<String> = batch.iter().map(|(path, _)| path.clone()).collect();
            let found = nodes::read(self.source, &paths).await?;
            let parents = self.siblings_created(&paths).await?;
            for ((found, (_, change)), siblings) in found.into_iter().zip(batch).zip(parents) {
                // Deleted or no longer readable since the comparison: left to the next run.
                let Found::Node(node) = found else { continue };
                size += node.path.len() + node.data.as_ref().map_or(0, Vec::len);
                ops.extend(imported(*node, siblings, change));
                if ops.len() >= OPS_MAX || size >= BYTES_MAX {
                    self.change(std::mem::take(&mut ops)).await?;
                    size = 0;
                }
            }
        }
        self.change(ops).await
    }

    /// For each path, how many children its parent has ever had at the source. The copy raises the
    /// parent's counter to that, so that it reuses no sequential name.
    async fn siblings_created(&mut self, paths: &[String]) -> anyhow::Result<Vec<i32>> {
        let parents: Vec<String> = paths.iter().map(|path| parent_of(path).to_owned()).collect();
        let mut distinct = parents.clone();
        // Only saves reads: consecutive siblings need their parent once. Repeats are harmless.
        distinct.dedup();
        let found = nodes::read(self.source, &distinct).await?;
        let created: std::collections::HashMap<String, i32> = distinct
            .into_iter()
            .zip(found)
            .filter_map(|(path, found)| match found {
                Found::Node(node) => Some((path, node.children_created())),
                _ => None,
            })
            .collect();
        Ok(parents.iter().map(|parent| created.get(parent).copied().unwrap_or(0)).collect())
    }

    /// Applies the operations in one transaction. If one is refused, lists it as failed and tries
    /// again without it and its descendants.
    async fn change(&mut self, mut ops: Vec<Op>) -> anyhow::Result<()> {
        loop {
            ops.retain(|op| !self.is_blocked(path_of(op)));
            if ops.is_empty() {
                return Ok(());
            }
            let (index, error) = match self.record.write(self.copy, &ops).await {
                Ok(()) => {
                    ops.iter().for_each(|op| self.count(op));
                    return Ok(());
                }
                Err(CoordinationClientError::Refused(CoordinationError::MultiFailed {
                    index,
                    error,
                })) => (index, error),
                Err(error) => return Err(error).context("cannot write to the coordinator"),
            };
            // `ImportRecord::write` puts its own update at index 0, before `ops`. That update fails
            // if another import has changed the record.
            let Some(index) = index.checked_sub(1).filter(|index| *index < ops.len()) else {
                bail!("cannot write the record of imports ({error}); is another import running?");
            };
            let path = path_of(&ops.remove(index)).to_owned();
            // A replacement has two operations.
            ops.retain(|op| path_of(op) != path);
            self.written.failed.push(Named { path: path.clone(), what: error.to_string() });
            self.blocked.insert(path);
        }
    }

    fn is_blocked(&self, path: &str) -> bool {
        !self.blocked.is_empty()
            && path
                .match_indices('/')
                .any(|(at, _)| path.get(..at).is_some_and(|above| self.blocked.contains(above)))
    }

    fn count(&mut self, op: &Op) {
        let counted = match op {
            Op::Import(node) if node.replaces.is_none() => &mut self.written.created,
            Op::Import(_) => &mut self.written.replaced,
            Op::SetAcl { .. } => return,
            _ => &mut self.written.deleted,
        };
        *counted += 1;
    }
}

fn path_of(op: &Op) -> &str {
    match op {
        Op::Import(node) => &node.path,
        Op::Delete { path, .. } | Op::SetAcl { path, .. } => path,
        _ => "",
    }
}

/// The operations that write a znode of the source; none for an ephemeral one.
fn imported(node: Node, siblings_created: i32, change: &Change) -> Vec<Op> {
    let Some(mode) = node.mode() else { return Vec::new() };
    let (mut ops, mut replaces) = (Vec::new(), None);
    if let Change::Replace { mzxid, acl, aversion, .. } = change {
        // Fails if a client has changed the ACL since the comparison.
        ops.push(Op::SetAcl {
            path: node.path.clone(),
            acl: acl.clone(),
            version: Some(*aversion),
        });
        replaces = Some(Zxid(*mzxid));
    }
    ops.push(Op::Import(Box::new(ImportedNode {
        mode,
        children_created: node.children_created(),
        siblings_created,
        ctime_ms: node.stat.ctime,
        mtime_ms: node.stat.mtime,
        version: node.stat.version,
        aversion: node.stat.aversion,
        replaces,
        path: node.path,
        data: node.data,
        acl: node.acl,
    })));
    ops
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_common::coordination::client::ClientConfig;
    use ottla_common::coordination::protocol::{Acl, CreateMode};
    use ottla_common::shutdown::Shutdown;
    use ottla_coordinator::server::{Config, Server};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_acl_that_was_set_after_the_comparison_is_not_overwritten() {
        let (dir, shutdown) = (tempfile::tempdir().unwrap(), Shutdown::new());
        let config = Config { listen: "127.0.0.1:0".to_owned(), ..Config::new(dir.path()) };
        let address = Server::start(config, shutdown.clone()).await.unwrap().client_address;
        let copy = Client::connect(ClientConfig::new(vec![address.to_string()], "test")).await;
        let (copy, path, acl) = (copy.unwrap(), "/a".to_owned(), Acl::open());
        copy.create(&path, Vec::new(), CreateMode::Persistent).await.unwrap();
        let mzxid = copy.exists(&path).await.unwrap().unwrap().mzxid.0;
        let set_acl = Op::SetAcl { path: path.clone(), acl: acl.clone(), version: None };
        copy.multi(vec![set_acl]).await.unwrap();
        let source = Node { path: path.clone(), acl: acl.clone(), ..Node::default() };
        for (aversion, is_written) in [(0, false), (1, true)] {
            let change =
                Change::Replace { mzxid, acl: acl.clone(), aversion, is_count_only: false };
            let written = copy.multi(imported(source.clone(), 1, &change)).await;
            assert_eq!(written.is_ok(), is_written, "{written:?}");
        }
        assert_eq!(copy.exists(&path).await.unwrap().unwrap().aversion, 0, "that of the source");
        copy.close().await;
        shutdown.finish(Duration::from_secs(10)).await;
    }
}
