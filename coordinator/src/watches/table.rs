//! Which connection watches which node. Local to a member, not replicated. No I/O.
//!
//! The kinds of watches and their triggers are ZooKeeper's: data and child watches fire once,
//! persistent and recursive ones until they are removed. A change sends each watcher a single
//! event, even if it triggers several of its watches.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use ottla_common::coordination::protocol::{ChangeKind, WatchEventKind};

use crate::tree::{AclList, Change, path};

/// A connection of this member. IDs are not reused while the process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WatchKind {
    /// Fires once, when the node is created, changed or deleted.
    Data,
    /// Fires once, when a child is created or deleted, or the node is deleted.
    Child,
    /// Fires on each of the events above.
    Persistent,
    /// Fires whenever the node or any of its descendants is created, changed or deleted.
    Recursive,
}

impl WatchKind {
    pub const ALL: [Self; 4] = [Self::Data, Self::Child, Self::Persistent, Self::Recursive];
}

/// Identifies a watch among those of its connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct WatchKey {
    kind: WatchKind,
    path: Arc<str>,
}

impl WatchKey {
    fn new(kind: WatchKind, path: &str) -> Self {
        Self { kind, path: path.into() }
    }
}

/// A watch event and its receivers.
#[derive(Clone, Debug, PartialEq)]
pub struct FiredWatch {
    pub watchers: BTreeSet<ConnectionId>,
    pub kind: WatchEventKind,
    /// The node that the event is about.
    pub path: Arc<str>,
    /// The node's access list. Watchers that may not read the node receive no event.
    pub acl: AclList,
}

/// The watches of all connections.
#[derive(Debug, Default)]
pub struct WatchTable {
    /// The same watches as `by_watcher`, indexed for firing. Neither map keeps empty entries.
    by_node: HashMap<WatchKey, BTreeSet<ConnectionId>>,
    by_watcher: HashMap<ConnectionId, Watches>,
    count: usize,
}

/// The watches of one connection.
#[derive(Debug, Default)]
struct Watches {
    keys: BTreeSet<WatchKey>,
    /// The total length of their paths, in bytes.
    size: usize,
}

impl WatchTable {
    /// Adds a watch. Does nothing if it exists.
    pub fn add(&mut self, watcher: ConnectionId, kind: WatchKind, path: &str) {
        let key = WatchKey::new(kind, path);
        let watches = self.by_watcher.entry(watcher).or_default();
        if watches.keys.insert(key.clone()) {
            watches.size += path.len();
            self.by_node.entry(key).or_default().insert(watcher);
            self.count += 1;
        }
    }

    /// Removes a connection's watches of these kinds on a node. Returns how many there were.
    pub fn remove(&mut self, watcher: ConnectionId, path: &str, kinds: &[WatchKind]) -> usize {
        let keys = kinds.iter().map(|kind| WatchKey::new(*kind, path));
        keys.filter(|key| self.remove_one(watcher, key)).count()
    }

    /// Whether a connection has a watch of one of these kinds on a node.
    pub fn has(&self, watcher: ConnectionId, path: &str, kinds: &[WatchKind]) -> bool {
        let Some(watches) = self.by_watcher.get(&watcher) else { return false };
        kinds.iter().any(|kind| watches.keys.contains(&WatchKey::new(*kind, path)))
    }

    /// Removes all watches of a closed connection.
    pub(crate) fn remove_watcher(&mut self, watcher: ConnectionId) {
        for key in self.by_watcher.remove(&watcher).unwrap_or_default().keys {
            self.count -= 1;
            if let Some(watchers) = self.by_node.get_mut(&key) {
                watchers.remove(&watcher);
                if watchers.is_empty() {
                    self.by_node.remove(&key);
                }
            }
        }
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn iter(&self) -> impl Iterator<Item = (ConnectionId, &Arc<str>)> {
        let watchers = self.by_watcher.iter();
        watchers.flat_map(|(id, watches)| watches.keys.iter().map(|key| (*id, &key.path)))
    }

    /// The number of connections with a watch, and the number of watched nodes.
    pub(crate) fn watchers_and_paths(&self) -> (usize, usize) {
        let paths: HashSet<&Arc<str>> = self.by_node.keys().map(|key| &key.path).collect();
        (self.by_watcher.len(), paths.len())
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The number of a connection's watches, and the total length of their paths in bytes.
    pub(crate) fn extent_of(&self, watcher: ConnectionId) -> (usize, usize) {
        let watches = self.by_watcher.get(&watcher);
        watches.map_or((0, 0), |watches| (watches.keys.len(), watches.size))
    }

    /// Returns the events for a change, in ZooKeeper's order, and removes the watches that fire
    /// once.
    pub(crate) fn fire(&mut self, change: &Change) -> Vec<FiredWatch> {
        let mut fired = Vec::new();
        if self.is_empty() {
            return fired;
        }
        let kind = match change.kind {
            ChangeKind::Created => WatchEventKind::NodeCreated,
            ChangeKind::DataSet => WatchEventKind::NodeDataChanged,
            ChangeKind::Deleted => WatchEventKind::NodeDeleted,
            ChangeKind::AclSet => return fired,
        };
        let mut watchers = self.take(WatchKind::Data, &change.path);
        if change.kind == ChangeKind::Deleted {
            watchers.append(&mut self.take(WatchKind::Child, &change.path));
        }
        watchers.extend(self.watchers(WatchKind::Persistent, &change.path));
        // `ancestors` starts with the node itself.
        for path in path::ancestors(&change.path) {
            watchers.extend(self.watchers(WatchKind::Recursive, path));
        }
        if !watchers.is_empty() {
            let (path, acl) = (Arc::clone(&change.path), Arc::clone(&change.acl));
            fired.push(FiredWatch { watchers, kind, path, acl });
        }
        if let (ChangeKind::Created | ChangeKind::Deleted, Some((parent, _))) =
            (change.kind, path::split(&change.path))
        {
            let mut watchers = self.take(WatchKind::Child, parent);
            watchers.extend(self.watchers(WatchKind::Persistent, parent));
            if !watchers.is_empty() {
                let (path, acl) = (parent.into(), Arc::clone(&change.parent_acl));
                let kind = WatchEventKind::NodeChildrenChanged;
                fired.push(FiredWatch { watchers, kind, path, acl });
            }
        }
        fired
    }

    fn watchers(&self, kind: WatchKind, path: &str) -> impl Iterator<Item = ConnectionId> {
        self.by_node.get(&WatchKey::new(kind, path)).into_iter().flatten().copied()
    }

    /// Removes the watches of a kind on a node, and returns their connections.
    fn take(&mut self, kind: WatchKind, path: &str) -> BTreeSet<ConnectionId> {
        let key = WatchKey::new(kind, path);
        let watchers = self.by_node.remove(&key).unwrap_or_default();
        for watcher in &watchers {
            self.count -= 1;
            self.take_from(*watcher, &key);
        }
        watchers
    }

    fn remove_one(&mut self, watcher: ConnectionId, key: &WatchKey) -> bool {
        if !self.take_from(watcher, key) {
            return false;
        }
        self.count -= 1;
        if let Some(watchers) = self.by_node.get_mut(key) {
            watchers.remove(&watcher);
            if watchers.is_empty() {
                self.by_node.remove(key);
            }
        }
        true
    }

    /// Removes a watch from its connection's set. Returns whether it existed.
    fn take_from(&mut self, watcher: ConnectionId, key: &WatchKey) -> bool {
        let Some(watches) = self.by_watcher.get_mut(&watcher) else { return false };
        if !watches.keys.remove(key) {
            return false;
        }
        watches.size -= key.path.len();
        if watches.keys.is_empty() {
            self.by_watcher.remove(&watcher);
        }
        true
    }
}
