//! A client that watches a node receives the event before it sees any effect of the change (Z5),
//! even if it changes members in between (Z6), and receives no event without a watch. The
//! [parent module](super) lists the numbered guarantees.
//!
//! While a connection lasts, every change is reported. When a client restores its watches on a new
//! connection, it is notified only if the node's state differs then. A node that was created and
//! deleted in between may go unnoticed, as in ZooKeeper.

use std::collections::BTreeMap;

use super::{Check, violation};

/// The history of each node's changes.
#[derive(Debug, Default)]
pub struct Changes {
    /// For each path the zxids of its changes. With each, the zxid of the last write of its data,
    /// or none if the change deleted the node.
    by_path: BTreeMap<String, Vec<(i64, Option<i64>)>>,
}

impl Changes {
    /// Records that a node was created, set or deleted. `mzxid` is `None` for a deletion.
    pub fn changed(&mut self, path: &str, zxid: i64, mzxid: Option<i64>) {
        let changes = match self.by_path.get_mut(path) {
            Some(changes) => changes,
            None => self.by_path.entry(path.to_owned()).or_default(),
        };
        match changes.last_mut() {
            // One multi may change the node several times.
            Some(last) if last.0 == zxid => last.1 = mzxid,
            _ => changes.push((zxid, mzxid)),
        }
    }

    /// The first change of the node in `(from, to]`.
    fn first(&self, path: &str, from: i64, to: i64) -> Option<i64> {
        let changes = self.by_path.get(path)?;
        let next = changes.partition_point(|(zxid, _)| *zxid <= from);
        changes.get(next).map(|(zxid, _)| *zxid).filter(|zxid| *zxid <= to)
    }

    /// The last write of the node's data as of a zxid, or none if there was no node.
    fn at(&self, path: &str, zxid: i64) -> Option<i64> {
        let changes = self.by_path.get(path)?;
        let next = changes.partition_point(|(changed, _)| *changed <= zxid);
        changes.get(next.checked_sub(1)?)?.1
    }
}

/// A client's watch.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    /// The client knows all changes up to this zxid.
    pub since: i64,
    /// Whether the node existed when the watch was set.
    pub exists: bool,
    /// The zxid at which the watch was restored on a new connection. Only the difference between
    /// then and `since` counts, not every change in between.
    pub reset_at: Option<i64>,
}

impl Watch {
    /// The change that the client should have been notified of before it saw the state of `zxid`,
    /// if there was one.
    pub fn missed(&self, path: &str, zxid: i64, changes: &Changes) -> Option<i64> {
        let Some(reset_at) = self.reset_at else { return changes.first(path, self.since, zxid) };
        let then = changes.at(path, reset_at);
        let differs = match then {
            None => self.exists,
            Some(mzxid) => !self.exists || mzxid > self.since,
        };
        if differs { Some(reset_at) } else { changes.first(path, reset_at, zxid) }
    }
}

/// Checks the pending watches of a client that sees the state of `zxid`.
pub fn check<'a>(
    client: usize,
    zxid: i64,
    watches: impl Iterator<Item = (&'a String, &'a Watch)>,
    changes: &Changes,
) -> Check {
    for (path, watch) in watches {
        if let Some(changed) = watch.missed(path, zxid, changes) {
            let what = format!(
                "client {client} watches {path} ({watch:?}), which changed at zxid {changed}, and \
                 saw the state of {zxid} without an event"
            );
            return Err(violation("watch_order", what));
        }
    }
    Ok(())
}

/// Checks that a client watches the node that it received an event for.
pub fn event(client: usize, path: &str, watch: Option<&Watch>) -> Check {
    if watch.is_some() {
        return Ok(());
    }
    let what = format!("client {client} got an event for {path}, which it does not watch");
    Err(violation("watch_order", what))
}
