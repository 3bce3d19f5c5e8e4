//! The replicated state machine: a tree of nodes and a table of sessions, which change only by
//! applying commands.
//!
//! Everything here is pure: no clock, no I/O, no randomness. The same commands produce the same
//! state, the same outcomes and the same changes on every member. Whether a command is allowed is
//! decided only when it is applied; a refusal is an ordinary outcome.
//!
//! - `state_machine` combines the tree with the table of `sessions`; `command` has its input and
//!   output.
//! - `ops`, `import` and `multi` change the [`Tree`], subject to `acl`, `path` and `quota`.
//! - The tree consists of `node`s, whose `children` are in `leaf`s of packed `record`s. Everything
//!   else that is sorted is in a `map`.
//! - `snapshot` converts a state to records and back; `digest` compares states.

pub mod acl;
mod children;
mod command;
mod digest;
mod import;
mod leaf;
mod map;
mod multi;
mod node;
mod ops;
pub(crate) mod path;
mod quota;
mod record;
mod sessions;
mod snapshot;
mod state_machine;
mod walk;

use std::sync::Arc;

use ottla_common::coordination::protocol::{Acl, permission};
use ottla_common::types::{SessionId, Zxid};

pub use children::Children;
pub use command::{
    AclList, Action, Change, Command, Effect, Expiry, Identity, Origin, Outcome, PayloadError,
};
pub use digest::Hasher;
pub use leaf::NodeRef;
pub use map::PersistentMap;
pub use node::{Node, NodeKind};
pub use quota::ExceededQuota;
pub use sessions::{Session, SessionTable};
pub use snapshot::{NodeRecord, SnapshotError, SnapshotRecord};
pub use state_machine::StateMachine;
pub use walk::Walk;

/// The nodes that cannot be deleted, parents first.
const RESERVED: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

/// The tree of nodes. Clones share everything that neither side has changed since.
#[derive(Clone, Debug)]
pub struct Tree {
    root: Arc<Node>,
    node_count: u64,
    /// Total size of all paths and data, in bytes.
    size: usize,
    /// The wrapping sum of the hashes of all nodes; every change keeps it up to date.
    digest: u64,
    /// The ephemeral nodes of each session that has any.
    ephemerals: PersistentMap<SessionId, PersistentMap<Arc<str>, ()>>,
    /// Containers and nodes with a TTL.
    expiring: PersistentMap<Arc<str>, ()>,
    /// The nodes with a quota.
    quotas: PersistentMap<Arc<str>, ()>,
}

/// The context of the command that is being applied, and its changes so far.
#[derive(Debug)]
struct CommandContext<'a> {
    zxid: Zxid,
    time_ms: i64,
    session_id: SessionId,
    identities: &'a [Identity],
    enforces_quota: bool,
    /// Maximum data size of a node, in bytes.
    data_size_max: usize,
    /// How many nodes this command has counted to initialise quotas.
    nodes_counted: u64,
    changes: Vec<Change>,
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

impl Tree {
    /// The initial tree, with the nodes that ZooKeeper has from the start.
    pub fn new() -> Self {
        let node = |acl| Node::new(acl, NodeKind::Persistent, Zxid(0), 0);
        let mut tree = Self::with_root(node(acl::open()));
        for path in &RESERVED[1..] {
            let mut node = node(acl::open());
            if *path == "/zookeeper/config" {
                let anyone = Acl::open().into_iter();
                node.acl = anyone.map(|acl| Acl { permissions: permission::READ, ..acl }).collect();
                // The value that this node has in ZooKeeper.
                node.aversion = -1;
            }
            tree.attach(path, node, |_| ());
        }
        tree
    }

    /// A tree with only a root.
    fn with_root(root: Node) -> Self {
        Self {
            digest: root.digest("/"),
            size: size_of("/", &root),
            root: Arc::new(root),
            node_count: 1,
            ephemerals: PersistentMap::default(),
            expiring: PersistentMap::default(),
            quotas: PersistentMap::default(),
        }
    }

    pub fn node(&self, path: &str) -> Option<NodeRef<'_>> {
        let Some((parent, name)) = path::split(path) else {
            return Some(NodeRef::Shared(&self.root));
        };
        let mut node = &self.root;
        for name in path::names(parent) {
            node = node.children.get_shared(name)?;
        }
        node.children.get(name)
    }

    /// The nodes at and below a path: parents before children, siblings by name. Later changes do
    /// not affect the iterator.
    pub fn walk(&self, path: &str) -> Walk {
        Walk::new(path, self.node(path).map(NodeRef::into_shared))
    }

    /// Includes the reserved nodes.
    pub fn node_count(&self) -> u64 {
        self.node_count
    }

    /// Total size of all paths and data, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// The sum of the hashes of all nodes.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The paths of a session's ephemeral nodes, sorted.
    pub fn ephemerals_of(&self, session_id: SessionId) -> impl Iterator<Item = &Arc<str>> {
        self.ephemerals.get(&session_id).into_iter().flat_map(|paths| paths.iter().map(|(k, ())| k))
    }

    pub(crate) fn ephemeral_count(&self) -> usize {
        self.ephemerals.iter().map(|(_, paths)| paths.len()).sum()
    }

    /// The paths of nodes that are idle at a time: containers that have lost their last child, and
    /// nodes whose TTL has passed.
    pub fn idle_nodes(&self, time_ms: i64) -> impl Iterator<Item = &Arc<str>> {
        let paths = self.expiring.iter().map(|(path, ())| path);
        paths.filter(move |path| self.node(path).is_some_and(|node| is_idle(&node, time_ms)))
    }

    /// The paths of containers that never had a child, and whose data last changed more than
    /// `unused_max_ms` before `time_ms`.
    pub(crate) fn unused_containers(
        &self,
        time_ms: i64,
        unused_max_ms: u64,
    ) -> impl Iterator<Item = String> {
        let is_unused = move |node: &NodeRef<'_>| {
            let unused_ms = u64::try_from(time_ms.saturating_sub(node.mtime_ms)).unwrap_or(0);
            node.kind == NodeKind::Container
                && node.children_created == 0
                && unused_ms > unused_max_ms
        };
        let paths = self.expiring.iter().map(|(path, ())| path);
        let unused = paths.filter(move |path| self.node(path).is_some_and(|node| is_unused(&node)));
        unused.map(|path| path.to_string())
    }

    /// Changes an existing node, and updates digest and size.
    fn update(&mut self, path: &str, change: impl FnOnce(&mut Node)) {
        let (mut digest, mut size) = (self.digest, self.size);
        let change = |node: &mut Node| {
            digest = digest.wrapping_sub(node.digest(path));
            size -= size_of(path, node);
            change(node);
            digest = digest.wrapping_add(node.digest(path));
            size += size_of(path, node);
        };
        let root = Arc::make_mut(&mut self.root);
        let is_there = match path::split(path) {
            None => {
                change(root);
                true
            }
            Some((parent, name)) => {
                let mut names = path::names(parent);
                let parent = names.try_fold(root, |node, name| node.children.get_shared_mut(name));
                parent.is_some_and(|parent| parent.children.change(name, change))
            }
        };
        assert!(is_there, "a node to be changed is there: {path}");
        (self.digest, self.size) = (digest, size);
    }

    /// Replaces a node by a changed copy. `old_digest` and `old_size` are those of the node before
    /// the change. The indexes (`ephemerals`, `expiring`) are up to the caller.
    fn replace(&mut self, path: &str, old_digest: u64, old_size: usize, node: Arc<Node>) {
        self.size = self.size - old_size + size_of(path, &node);
        self.digest = self.digest.wrapping_sub(old_digest).wrapping_add(node.digest(path));
        let Some((parent, name)) = path::split(path) else {
            self.root = node;
            return;
        };
        let root = Arc::make_mut(&mut self.root);
        let mut names = path::names(parent);
        match names.try_fold(root, |node, name| node.children.get_shared_mut(name)) {
            Some(parent) => parent.children.insert(name, node),
            None => unreachable!("a node to be changed is there: {path}"),
        }
    }

    /// Adds a node to the tree, and changes its parent with it.
    fn attach(&mut self, path: &str, node: Node, change_parent: impl FnOnce(&mut Node)) {
        let Some((parent, name)) = path::split(path) else { unreachable!("the root is attached") };
        self.digest = self.digest.wrapping_add(node.digest(path));
        self.size += size_of(path, &node);
        self.node_count += 1;
        if let Some(path) = quota::path_of_limits(path) {
            self.quotas.insert(path.into(), ());
        }
        match node.kind {
            NodeKind::Persistent => {}
            NodeKind::Ephemeral(session_id) => {
                if !self.ephemerals.contains_key(&session_id) {
                    self.ephemerals.insert(session_id, PersistentMap::default());
                }
                if let Some(paths) = self.ephemerals.get_mut(&session_id) {
                    paths.insert(path.into(), ());
                }
            }
            NodeKind::Container | NodeKind::Ttl { .. } => {
                self.expiring.insert(path.into(), ());
            }
        }
        self.update(parent, |parent| {
            parent.children.insert(name, Arc::new(node));
            change_parent(parent);
        });
    }

    /// Removes a node from its parent's children, with everything below it. The caller must call
    /// [`Tree::forget`] for each of the removed nodes.
    fn detach(&mut self, path: &str, zxid: Zxid) -> Arc<Node> {
        let mut detached = None;
        if let Some((parent, name)) = path::split(path) {
            self.update(parent, |parent| {
                detached = parent.children.remove(name);
                parent.pzxid = zxid;
            });
        }
        match detached {
            Some(node) => node,
            None => unreachable!("a node to be removed is there: {path}"),
        }
    }

    /// Removes a detached node from the counters and indexes.
    fn forget(&mut self, path: &str, node: &Node) {
        self.digest = self.digest.wrapping_sub(node.digest(path));
        self.size -= size_of(path, node);
        self.node_count -= 1;
        if let Some(path) = quota::path_of_limits(path) {
            self.quotas.remove(path);
        }
        match node.kind {
            NodeKind::Persistent => {}
            NodeKind::Ephemeral(session_id) => {
                let paths = self.ephemerals.get_mut(&session_id);
                let is_last = paths.is_some_and(|paths| {
                    paths.remove(path);
                    paths.is_empty()
                });
                if is_last {
                    self.ephemerals.remove(&session_id);
                }
            }
            NodeKind::Container | NodeKind::Ttl { .. } => {
                self.expiring.remove(path);
            }
        }
    }
}

/// The size of a node's path and data, in bytes.
fn size_of(path: &str, node: &Node) -> usize {
    path.len() + node.data().len()
}

/// Whether a container or a node with a TTL is due for deletion.
fn is_idle(node: &Node, time_ms: i64) -> bool {
    if !node.children.is_empty() {
        return false;
    }
    match node.kind {
        NodeKind::Persistent | NodeKind::Ephemeral(_) => false,
        NodeKind::Container => node.children_created != 0,
        NodeKind::Ttl { ttl_ms } => {
            let idle_ms = time_ms.saturating_sub(node.mtime_ms);
            u64::try_from(idle_ms).is_ok_and(|idle_ms| idle_ms > ttl_ms)
        }
    }
}

#[cfg(test)]
mod model_tests;
