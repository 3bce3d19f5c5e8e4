//! The first step of `ottla coordinator import`: walks the tree that is imported (the source) and
//! the tree that receives it (the copy), and lists their differences.
//!
//! The `ImportRecord` holds the zxids of the changes that earlier imports made on the copy. Undoing
//! any other change is a conflict, which needs --overwrite.

use std::collections::{HashSet, VecDeque};

use indicatif::ProgressBar;
use ottla_common::coordination::protocol::Acl;

use super::super::zookeeper_client::ZooKeeperClient;
use super::nodes::{self, Found, Node, OWN, parent_of};
use super::record::ImportRecord;

/// How many znodes are read at once.
pub(crate) const BATCH: usize = 64;

/// A znode that differs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Difference {
    pub path: String,
    pub change: Change,
    /// The change that a client made on the copy, and that would be lost.
    pub conflict: Option<&'static str>,
}

/// The change that makes the copy equal to the source.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    Create,
    /// Replaces the znode that was last changed at this zxid. If `is_count_only`, only the number
    /// of the next sequential child differs.
    Replace {
        mzxid: i64,
        /// Its ACL and the version of that, which changes without a zxid.
        acl: Vec<Acl>,
        aversion: i32,
        is_count_only: bool,
    },
    /// Deletes the znode, if its data still has this version.
    Delete {
        version: Option<i32>,
    },
}

impl Change {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Replace { .. } => "replace",
            Self::Delete { .. } => "delete",
        }
    }
}

/// A path and a reason.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Named {
    pub path: String,
    pub what: String,
}

#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// Parents before their children.
    pub differences: Vec<Difference>,
    pub equal: u64,
    /// Ephemeral znodes of the source.
    pub ephemerals: Vec<String>,
    /// Znodes that exist only on the copy and were not imported. They are kept.
    pub only_on_copy: Vec<String>,
    pub unreadable: Vec<Named>,
    /// Ephemeral znodes of the copy's own clients.
    own_ephemerals: Vec<String>,
}

pub(crate) struct Trees<'a> {
    pub source: &'a mut ZooKeeperClient,
    pub copy: &'a mut ZooKeeperClient,
    pub record: &'a ImportRecord,
    pub progress: &'a ProgressBar,
}

/// A path to compare, and the trees that may have it.
struct Visit {
    path: String,
    at_source: bool,
    on_copy: bool,
}

impl Trees<'_> {
    /// Compares a znode and its descendants, and checks that its ancestors exist on the copy.
    pub(crate) async fn compare(&mut self, top: &str) -> anyhow::Result<Comparison> {
        let mut comparison = Comparison::default();
        for (at, _) in top.match_indices('/').filter(|(at, _)| *at > 0) {
            let above = vec![top.get(..at).unwrap_or_default().to_owned()];
            if nodes::read(self.copy, &above).await?.contains(&Found::Nothing) {
                let found = nodes::read(self.source, &above).await?;
                found
                    .into_iter()
                    .for_each(|found| self.judge(found, Found::Nothing, &mut comparison));
            }
        }
        let mut waiting =
            VecDeque::from([Visit { path: top.to_owned(), at_source: true, on_copy: true }]);
        while !waiting.is_empty() {
            let batch: Vec<Visit> = waiting.drain(..waiting.len().min(BATCH)).collect();
            self.progress.inc(batch.len() as u64);
            let source = read_some(self.source, &batch, |visit| visit.at_source).await?;
            let copy = read_some(self.copy, &batch, |visit| visit.on_copy).await?;
            for (visit, (source, copy)) in batch.into_iter().zip(source.into_iter().zip(copy)) {
                waiting.extend(below(&visit.path, &source, &copy));
                match (&source, &copy) {
                    (Found::Unreadable(why), _) => comparison.hide(visit.path, "the source", why),
                    (_, Found::Unreadable(why)) => comparison.hide(visit.path, "the copy", why),
                    _ => self.judge(source, copy, &mut comparison),
                }
            }
        }
        comparison.finish();
        Ok(comparison)
    }

    /// Adds the result for one path to `comparison`.
    fn judge(&self, source: Found, copy: Found, comparison: &mut Comparison) {
        let (source, copy) = (node_of(source), node_of(copy));
        // An ephemeral znode has no mode, and counts as missing at the source.
        let source = source.filter(|node| {
            let stays = node.mode().is_some();
            if !stays {
                comparison.ephemerals.push(node.path.clone());
            }
            stays
        });
        let (path, change, conflict) = match (source, copy) {
            (None, None) => return,
            (Some(source), None) => {
                let was_copied = self.record.covers(&source);
                (source.path, Change::Create, was_copied.then_some("deleted"))
            }
            (Some(source), Some(copy)) => {
                let is_same = copy.has_content_of(&source) && copy.has_stat_of(&source);
                if is_same && copy.has_sequence_of(&source) {
                    comparison.equal += 1;
                    return;
                }
                let change = Change::Replace {
                    mzxid: copy.stat.mzxid,
                    acl: copy.acl.clone(),
                    aversion: copy.stat.aversion,
                    is_count_only: is_same,
                };
                let conflict = self.written_on_copy(&source, &copy);
                (source.path, change, conflict)
            }
            (None, Some(copy)) => {
                if copy.mode().is_none() {
                    return comparison.own_ephemerals.push(copy.path);
                }
                // Only a znode that an import created is deleted along with its source.
                if !self.record.holds(copy.stat.czxid) || copy.path == "/" {
                    return comparison.only_on_copy.push(copy.path);
                }
                let is_untouched = self.record.holds(copy.stat.mzxid);
                let change = Change::Delete { version: Some(copy.stat.version) };
                (copy.path, change, (!is_untouched).then_some("changed"))
            }
        };
        comparison.differences.push(Difference { path, change, conflict });
    }

    /// The change of a client on the copy that a replacement would undo. A change of an ACL shows
    /// in its version, not in a zxid.
    fn written_on_copy(&self, source: &Node, copy: &Node) -> Option<&'static str> {
        if copy.mode().is_none() {
            return Some("created as an ephemeral node");
        }
        let is_imported = self.record.holds(copy.stat.mzxid);
        if !is_imported && !copy.has_content_of(source) {
            return Some("changed");
        }
        // The import copies `aversion`, so a lower one means that the source's ACL has changed.
        // An `mzxid` of 0 marks a znode of the initial tree, whose ACL no import has written.
        let is_newer = copy.stat.aversion.wrapping_sub(source.stat.aversion) >= 0;
        (is_imported && is_newer && !copy.has_acl_of(source) && copy.stat.mzxid != 0)
            .then_some("given another access list")
    }
}

impl Comparison {
    /// Whether both sides are empty.
    pub(crate) fn is_empty(&self) -> bool {
        let Self { differences, equal, ephemerals, only_on_copy, unreadable, .. } = self;
        let is_none = [ephemerals, only_on_copy].iter().all(|paths| paths.is_empty());
        is_none && *equal == 0 && differences.is_empty() && unreadable.is_empty()
    }

    /// Lists a znode as unreadable, with the flag that supplies credentials.
    fn hide(&mut self, path: String, whose: &str, why: &str) {
        let flag = if whose == "the copy" { "--auth" } else { "--zookeeper-auth" };
        self.unreadable.push(Named { path, what: format!("at {whose} {why}; see {flag}") });
    }

    /// Decides about znodes that exist only on the copy: below a deleted one they are deleted too,
    /// as conflicts; of the others only the topmost are listed.
    fn finish(&mut self) {
        let deleted = |difference: &&Difference| matches!(difference.change, Change::Delete { .. });
        let deleted: HashSet<String> =
            self.differences.iter().filter(deleted).map(|one| one.path.clone()).collect();
        let mut kept = std::mem::take(&mut self.only_on_copy);
        let doomed = kept.extract_if(.., |path| is_below(path, &deleted));
        let doomed =
            doomed.chain(self.own_ephemerals.extract_if(.., |one| is_below(one, &deleted)));
        self.differences.extend(doomed.map(|path| Difference {
            path,
            change: Change::Delete { version: None },
            conflict: Some("created, and its parent is gone at the source"),
        }));
        // Creating a child also sets the count of its parent.
        let created = self.differences.iter().filter(|one| one.change == Change::Create);
        let parents: HashSet<String> = created.map(|one| parent_of(&one.path).to_owned()).collect();
        let before = self.differences.len();
        self.differences.retain(|one| {
            let is_count_only = matches!(one.change, Change::Replace { is_count_only: true, .. });
            !(is_count_only && parents.contains(&one.path))
        });
        self.equal += (before - self.differences.len()) as u64;
        let all: HashSet<String> = kept.iter().cloned().collect();
        kept.retain(|path| !is_below(path, &all));
        self.only_on_copy = kept;
    }

    /// The znodes that would lose changes made on the copy.
    pub(crate) fn conflicts(&self) -> impl Iterator<Item = &Difference> {
        self.differences.iter().filter(|difference| difference.conflict.is_some())
    }
}

/// Whether a path is below one of these.
fn is_below(path: &str, tops: &HashSet<String>) -> bool {
    path.match_indices('/').any(|(at, _)| path.get(..at).is_some_and(|above| tops.contains(above)))
}

fn node_of(found: Found) -> Option<Node> {
    match found {
        Found::Node(node) => Some(*node),
        Found::Nothing | Found::Unreadable(_) => None,
    }
}

/// Reads the paths of a batch that may exist in this tree.
async fn read_some(
    client: &mut ZooKeeperClient,
    batch: &[Visit],
    is_there: fn(&Visit) -> bool,
) -> anyhow::Result<Vec<Found>> {
    let paths = batch.iter().filter(|visit| is_there(visit)).map(|visit| visit.path.clone());
    let paths: Vec<String> = paths.collect();
    let found = if paths.is_empty() { Vec::new() } else { nodes::read(client, &paths).await? };
    let mut found = found.into_iter();
    let take = |visit| if is_there(visit) { found.next() } else { None };
    Ok(batch.iter().map(take).map(|found| found.unwrap_or(Found::Nothing)).collect())
}

/// The children on either side. Skips the descendants of znodes that cannot be read.
fn below(path: &str, source: &Found, copy: &Found) -> Vec<Visit> {
    let children = |found: &Found| match found {
        Found::Node(node) => node.children.clone(),
        _ => Vec::new(),
    };
    if matches!(source, Found::Unreadable(_)) || matches!(copy, Found::Unreadable(_)) {
        return Vec::new();
    }
    let base = path.trim_end_matches('/');
    let mut names: Vec<(String, bool)> =
        children(source).into_iter().map(|name| (name, true)).collect();
    names.extend(children(copy).into_iter().map(|name| (name, false)));
    names.sort();
    let visits = names.chunk_by(|(one, _), (other, _)| one == other).map(|same| Visit {
        path: same.first().map(|(name, _)| format!("{base}/{name}")).unwrap_or_default(),
        at_source: same.iter().any(|(_, at_source)| *at_source),
        on_copy: same.iter().any(|(_, at_source)| !at_source),
    });
    visits.filter(|visit| visit.path != OWN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_of_both_sides_are_visited_once() {
        let node = |names: &[&str]| {
            let children = names.iter().map(|name| (*name).to_owned()).collect();
            Found::Node(Box::new(Node { children, ..Node::default() }))
        };
        let visits = below("/", &node(&["zookeeper", "b", "a"]), &node(&["zookeeper", "c", "b"]));
        let visits: Vec<_> = visits.iter().map(|v| (&*v.path, v.at_source, v.on_copy)).collect();
        assert_eq!(visits, [("/a", true, false), ("/b", true, true), ("/c", false, true)]);
        let hidden = Found::Unreadable(String::new());
        assert!(below("/", &hidden, &node(&["a"])).is_empty());
    }
}
