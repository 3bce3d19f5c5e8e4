//! Rebuilds the state of an Apache ZooKeeper server from its snapshot and transaction log, and
//! converts it to our [`StateMachine`]. A member uses this when it takes over ZooKeeper's files.
//!
//! ZooKeeper writes a snapshot while it continues to apply changes, so a snapshot can contain parts
//! of changes whose transactions follow in the log. Applying a transaction again must therefore
//! have no effect: existing nodes stay, and counters only increase.

use std::collections::BTreeMap;

use ottla_common::coordination::protocol::{Acl, permission};
use ottla_common::types::{SessionId, Zxid};

use super::Fault;
use super::transaction::{Created, LoggedChange, Transaction};
use crate::tree::{AclList, NodeKind, NodeRecord, Session, SnapshotError, StateMachine, path};

const CONFIG: &str = "/zookeeper/config";
const QUOTAS: &str = "/zookeeper/quota";
const QUOTA_STATS: &str = "/zookeeper_stats";

/// ZooKeeper derives a session's password from this and the session ID.
const PASSWORD_SEED: i64 = 0xb341_5c00;

/// A node with the fields that ZooKeeper stores.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DataNode {
    pub data: Option<Vec<u8>>,
    pub acl: AclList,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime_ms: i64,
    pub mtime_ms: i64,
    pub version: i32,
    pub aversion: i32,
    /// `cversion` in the files. Clients see another value, computed from this and the number of
    /// children.
    pub children_created: i32,
    /// ZooKeeper's `ephemeralOwner`, which also encodes containers and TTLs; see `kind_of`.
    pub owner: i64,
}

/// The nodes and sessions after a transaction.
#[derive(Debug)]
pub(crate) struct DataTree {
    pub zxid: i64,
    /// Sorted by path, so that parents precede their children.
    pub nodes: BTreeMap<String, DataNode>,
    /// The timeouts of all sessions, in milliseconds.
    pub sessions: BTreeMap<i64, i32>,
    /// Time of the last transaction, in milliseconds since 1970.
    time_ms: i64,
}

impl DataTree {
    pub(crate) fn new(zxid: i64) -> Self {
        Self { zxid, nodes: BTreeMap::new(), sessions: BTreeMap::new(), time_ms: 0 }
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn apply(&mut self, transaction: Transaction) {
        let Transaction { zxid, time_ms, session_id, changes } = transaction;
        (self.zxid, self.time_ms) = (zxid, time_ms);
        for change in changes {
            match change {
                LoggedChange::Create(created) => self.create(created),
                LoggedChange::Delete(path) => self.delete(&path),
                LoggedChange::SetData { path, data, version } => {
                    if let Some(node) = self.nodes.get_mut(&path) {
                        (node.data, node.version) = (data, version);
                        (node.mzxid, node.mtime_ms) = (zxid, time_ms);
                    }
                }
                LoggedChange::SetAcl { path, acl, version } => {
                    if let Some(node) = self.nodes.get_mut(&path) {
                        (node.acl, node.aversion) = (acl.into(), version);
                    }
                }
                LoggedChange::OpenSession { timeout_ms } => {
                    self.sessions.insert(session_id, timeout_ms);
                }
                LoggedChange::CloseSession(paths) => {
                    self.sessions.remove(&session_id);
                    paths.iter().for_each(|path| self.delete(path));
                    // ZooKeeper before 3.6 does not list the session's ephemeral nodes.
                    self.delete_owned_by(|owner| owner == session_id);
                }
            }
        }
    }

    fn create(&mut self, created: Created) {
        let Created { path, data, acl, owner, siblings_created } = created;
        let Some((parent, _)) = path::split(&path) else { return };
        let Some(parent) = self.nodes.get_mut(parent) else { return };
        let count = match siblings_created {
            // Old versions of ZooKeeper do not log the count.
            -1 => parent.children_created.wrapping_add(1),
            count => count,
        };
        if count.wrapping_sub(parent.children_created) > 0 {
            (parent.children_created, parent.pzxid) = (count, self.zxid);
        }
        if let Some(node) = self.nodes.get_mut(&path) {
            node.acl = acl.into();
            return;
        }
        let node = DataNode {
            data,
            acl: acl.into(),
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime_ms: self.time_ms,
            mtime_ms: self.time_ms,
            version: 0,
            aversion: 0,
            children_created: 0,
            owner,
        };
        self.nodes.insert(path, node);
    }

    fn delete(&mut self, path: &str) {
        let parent = path::split(path).and_then(|(parent, _)| self.nodes.get_mut(parent));
        if let Some(parent) = parent {
            parent.pzxid = parent.pzxid.max(self.zxid);
        }
        self.nodes.remove(path);
    }

    fn delete_owned_by(&mut self, is_doomed: impl Fn(i64) -> bool) {
        let doomed = self.nodes.iter().filter(|(_, node)| node.owner != 0 && is_doomed(node.owner));
        let doomed: Vec<String> = doomed.map(|(path, _)| path.clone()).collect();
        doomed.iter().for_each(|path| self.delete(path));
    }

    /// Fails if the snapshot contains parts of changes that are not in any log: then the logs end
    /// too early.
    pub(crate) fn check_end(&self) -> Result<(), Fault> {
        let zxids = self.nodes.values().flat_map(|node| [node.czxid, node.mzxid, node.pzxid]);
        match zxids.max() {
            Some(newest) if newest > self.zxid => {
                Err(Fault::Gap { after: self.zxid, before: newest })
            }
            _ => Ok(()),
        }
    }

    /// Converts the state to ours.
    pub(crate) fn into_machine(mut self) -> Result<StateMachine, SnapshotError> {
        // Deletes the ephemeral nodes of sessions that no longer exist, as ZooKeeper does at a
        // start.
        let sessions = std::mem::take(&mut self.sessions);
        self.delete_owned_by(|owner| {
            kind_of(owner) == NodeKind::Ephemeral(SessionId(owner))
                && !sessions.contains_key(&owner)
        });
        self.add_own_nodes();
        self.count_for_quotas();
        let created_ms = self.time_ms;
        let sessions = sessions.into_iter().map(|(session_id, timeout_ms)| {
            let session = Session {
                password: password_of(session_id).into(),
                session_timeout_ms: u32::try_from(timeout_ms).unwrap_or_default(),
                connection_epoch: 0,
                created_ms,
            };
            (SessionId(session_id), session)
        });
        let nodes = self.nodes.into_iter().map(|(path, node)| NodeRecord {
            path,
            data: node.data,
            acl: Some(node.acl.to_vec()),
            kind: kind_of(node.owner),
            czxid: Zxid(node.czxid),
            mzxid: Zxid(node.mzxid),
            pzxid: Zxid(node.pzxid),
            ctime_ms: node.ctime_ms,
            mtime_ms: node.mtime_ms,
            version: node.version,
            aversion: node.aversion,
            children_created: node.children_created,
        });
        StateMachine::from_parts(Zxid(self.zxid), sessions, nodes)
    }

    /// Adds the nodes that always exist. Old versions lack some of them. The content of
    /// `/zookeeper/config` is replaced, since it describes the old ensemble.
    fn add_own_nodes(&mut self) {
        let node = DataNode {
            data: Some(Vec::new()),
            acl: crate::tree::acl::open(),
            czxid: 0,
            mzxid: 0,
            pzxid: 0,
            ctime_ms: 0,
            mtime_ms: 0,
            version: 0,
            aversion: 0,
            children_created: 0,
            owner: 0,
        };
        for path in ["/", "/zookeeper", QUOTAS] {
            self.nodes.entry(path.to_owned()).or_insert_with(|| node.clone());
        }
        let readable = |acl: Acl| Acl { permissions: permission::READ, ..acl };
        let acl = Acl::open().into_iter().map(readable).collect();
        self.nodes.insert(CONFIG.to_owned(), DataNode { acl, aversion: -1, ..node });
    }

    /// Counts the usage below each node with a quota. ZooKeeper does not log it, and counts again
    /// when it starts.
    fn count_for_quotas(&mut self) {
        let stats = self.nodes.keys().filter(|path| path.starts_with(QUOTAS));
        let stats: Vec<String> =
            stats.filter(|path| path.ends_with(QUOTA_STATS)).cloned().collect();
        for stats in stats {
            let limited =
                stats.strip_prefix(QUOTAS).and_then(|path| path.strip_suffix(QUOTA_STATS));
            let Some(limited) = limited else { continue };
            let (mut count, mut bytes) = (0_u64, 0);
            let counted = self.nodes.range(limited.to_owned()..);
            for (path, node) in counted.take_while(|(path, _)| path.starts_with(limited)) {
                if path::is_within(path, limited) {
                    count += 1;
                    bytes += node.data.as_ref().map_or(0, Vec::len);
                }
            }
            if let Some(node) = self.nodes.get_mut(&stats) {
                node.data = Some(format!("count={count},bytes={bytes}").into_bytes());
            }
        }
    }
}

/// The kind of a node, from ZooKeeper's `ephemeralOwner`. For a TTL node, the top byte is 0xff and
/// the low 40 bits are the TTL.
fn kind_of(owner: i64) -> NodeKind {
    match owner {
        0 => NodeKind::Persistent,
        i64::MIN => NodeKind::Container,
        owner if owner.cast_unsigned() >> 40 == 0x00ff_0000 => {
            NodeKind::Ttl { ttl_ms: owner.cast_unsigned() & 0xff_ffff_ffff }
        }
        owner => NodeKind::Ephemeral(SessionId(owner)),
    }
}

/// The password of a session. ZooKeeper does not store it, but derives it from the session ID with
/// Java's random number generator (a 48-bit linear congruential generator).
pub(crate) fn password_of(session_id: i64) -> [u8; 16] {
    const MULTIPLIER: u64 = 0x5_deec_e66d;
    const MASK: u64 = (1 << 48) - 1;
    let mut state = ((session_id ^ PASSWORD_SEED).cast_unsigned() ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for chunk in password.as_chunks_mut().0 {
        state = state.wrapping_mul(MULTIPLIER).wrapping_add(0xb) & MASK;
        let [_, _, low @ .., _, _] = state.to_le_bytes();
        *chunk = low;
    }
    password
}
