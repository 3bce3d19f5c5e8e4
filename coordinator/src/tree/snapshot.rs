//! Converts the replicated state (znodes and sessions) to the records of a raft snapshot and back.
//! How records are stored in a file is up to `storage`.

use std::sync::Arc;

use ottla_common::coordination::protocol::Acl;
use ottla_common::types::{SessionId, Zxid};
use serde::{Deserialize, Serialize};

use super::{Node, NodeKind, Session, StateMachine, Tree, path};

/// One record of a snapshot, small enough to have its own frame and checksum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SnapshotRecord {
    Session(SessionRecord),
    /// A node. Its parent precedes it.
    Node(NodeRecord),
    /// The last record, to verify the whole.
    End {
        zxid: Zxid,
        /// The digest of the whole state.
        digest: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionRecord {
    session_id: SessionId,
    #[serde(with = "serde_bytes")]
    password: Vec<u8>,
    session_timeout_ms: u32,
    connection_epoch: u64,
    created_ms: i64,
}

/// A node in a snapshot. The fields are those of [`Node`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    pub path: String,
    #[serde(with = "serde_bytes")]
    pub data: Option<Vec<u8>>,
    /// `None` if it equals the parent's.
    pub acl: Option<Vec<Acl>>,
    pub kind: NodeKind,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime_ms: i64,
    pub mtime_ms: i64,
    pub version: i32,
    pub aversion: i32,
    pub children_created: i32,
}

/// Why the records of a snapshot are not a valid state.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The root node or the `End` record is missing, or records follow `End`.
    #[error("the snapshot is not complete")]
    Incomplete,
    /// The node is a duplicate, has no parent, or has an invalid path.
    #[error("the snapshot holds a node that cannot be: {0}")]
    BadNode(String),
    /// The restored state is not the one that was written.
    #[error("the snapshot's digest is {expected:#018x}, but what it holds comes to {actual:#018x}")]
    WrongDigest {
        /// The digest in the snapshot.
        expected: u64,
        /// The digest of the restored state.
        actual: u64,
    },
}

impl StateMachine {
    /// The state as records: sessions, then nodes with parents before children, then the end.
    pub fn snapshot_records(&self) -> impl Iterator<Item = SnapshotRecord> + use<'_> {
        let sessions = self.sessions.iter().map(|(session_id, session)| {
            SnapshotRecord::Session(SessionRecord {
                session_id,
                password: session.password.to_vec(),
                session_timeout_ms: session.session_timeout_ms,
                connection_epoch: session.connection_epoch,
                created_ms: session.created_ms,
            })
        });
        let nodes = self.tree.walk("/").map(|(path, node)| {
            SnapshotRecord::Node(NodeRecord {
                acl: self.own_acl(&path, &node),
                data: node.data_if_any().map(<[u8]>::to_vec),
                path,
                kind: node.kind,
                czxid: node.czxid,
                mzxid: node.mzxid,
                pzxid: node.pzxid,
                ctime_ms: node.ctime_ms,
                mtime_ms: node.mtime_ms,
                version: node.version,
                aversion: node.aversion,
                children_created: node.children_created,
            })
        });
        let end = SnapshotRecord::End { zxid: self.zxid, digest: self.digest() };
        sessions.chain(nodes).chain(std::iter::once(end))
    }

    /// The node's ACL, unless it equals the parent's.
    fn own_acl(&self, path: &str, node: &Node) -> Option<Vec<Acl>> {
        let parent = path::split(path).and_then(|(parent, _)| self.tree.node(parent));
        match parent {
            Some(parent) if parent.acl == node.acl => None,
            _ => Some(node.acl.to_vec()),
        }
    }

    /// Builds a state from sessions and nodes that have no digest to check, such as ZooKeeper's
    /// data. The root must come first, and parents must precede their children.
    pub fn from_parts(
        zxid: Zxid,
        sessions: impl IntoIterator<Item = (SessionId, Session)>,
        nodes: impl IntoIterator<Item = NodeRecord>,
    ) -> Result<Self, SnapshotError> {
        let mut nodes = nodes.into_iter();
        let root = nodes.next().filter(|root| root.path == "/").ok_or(SnapshotError::Incomplete)?;
        let tree = Tree::with_root(root.into_node(&super::acl::open()));
        let mut state = Self { zxid, tree, ..Self::new() };
        nodes.try_for_each(|node| state.tree.restore(node))?;
        sessions.into_iter().for_each(|(id, session)| state.sessions.insert(id, session));
        Ok(state)
    }

    /// Restores a state from [`StateMachine::snapshot_records`]. Stops at the first record that
    /// could not be read.
    pub fn from_snapshot<E: From<SnapshotError>>(
        records: impl IntoIterator<Item = Result<SnapshotRecord, E>>,
    ) -> Result<Self, E> {
        let mut records = records.into_iter();
        let mut state = Self::new();
        let mut has_root = false;
        for record in &mut records {
            match record? {
                SnapshotRecord::Session(record) => {
                    let session = Session {
                        password: record.password.into(),
                        session_timeout_ms: record.session_timeout_ms,
                        connection_epoch: record.connection_epoch,
                        created_ms: record.created_ms,
                    };
                    state.sessions.insert(record.session_id, session);
                }
                SnapshotRecord::Node(record) if !has_root => {
                    if record.path != "/" {
                        return Err(SnapshotError::BadNode(record.path).into());
                    }
                    has_root = true;
                    state.tree = Tree::with_root(record.into_node(&super::acl::open()));
                }
                SnapshotRecord::Node(record) => state.tree.restore(record)?,
                SnapshotRecord::End { zxid, digest } => {
                    if !has_root || records.next().is_some() {
                        return Err(SnapshotError::Incomplete.into());
                    }
                    state.zxid = zxid;
                    let actual = state.digest();
                    if actual != digest {
                        return Err(SnapshotError::WrongDigest { expected: digest, actual }.into());
                    }
                    return Ok(state);
                }
            }
        }
        Err(SnapshotError::Incomplete.into())
    }
}

impl Tree {
    fn restore(&mut self, record: NodeRecord) -> Result<(), SnapshotError> {
        let path = record.path.clone();
        let parent = path::split(&path).and_then(|(parent, _)| self.node(parent));
        let parent_acl = match parent {
            Some(parent) if self.node(&path).is_none() && path::validate(&path).is_ok() => {
                Arc::clone(&parent.acl)
            }
            _ => return Err(SnapshotError::BadNode(path)),
        };
        // The parent's `pzxid` and `children_created` come from its own record: do not change them.
        self.attach(&path, record.into_node(&parent_acl), |_| ());
        Ok(())
    }
}

impl NodeRecord {
    fn into_node(self, parent_acl: &Arc<[Acl]>) -> Node {
        let acl = self.acl.map_or_else(|| Arc::clone(parent_acl), Into::into);
        let mut node = Node::new(acl, self.kind, self.czxid, self.ctime_ms);
        node.set_data(self.data.as_deref());
        node.mzxid = self.mzxid;
        node.pzxid = self.pzxid;
        node.mtime_ms = self.mtime_ms;
        node.version = self.version;
        node.aversion = self.aversion;
        node.children_created = self.children_created;
        node
    }
}
