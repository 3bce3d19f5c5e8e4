//! A node of the tree, with its stat.
//!
//! To save memory, a small node without children is stored *packed*, as a record of bytes in its
//! parent. Any other node is *shared*: it lives in an `Arc`. See `leaf`.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::coordination::protocol::Stat;
use ottla_common::types::{SessionId, Zxid};
use ottla_protocol::crc32c;
use serde::{Deserialize, Serialize};

use super::children::Children;
use super::command::AclList;
use super::digest;
use super::record::PACKED_DATA_MAX;

/// A node. Its name is not stored here: the parent knows it.
#[derive(Clone, Debug)]
pub struct Node {
    data: Arc<[u8]>,
    /// False if the data is null; `data` is empty then.
    has_data: bool,
    /// Cached, so that the digest can be updated without reading the data again.
    data_crc: u32,
    pub acl: AclList,
    pub kind: NodeKind,
    pub czxid: Zxid,
    /// Zxid of the last change of the data.
    pub mzxid: Zxid,
    /// Zxid of the last change of the list of children.
    pub pzxid: Zxid,
    /// Time of creation, in milliseconds since 1970.
    pub ctime_ms: i64,
    /// Time of the last change of the data, in milliseconds since 1970.
    pub mtime_ms: i64,
    /// Number of changes of the data.
    pub version: i32,
    /// Number of changes of the ACL.
    pub aversion: i32,
    /// Number of children ever created, from which sequential nodes get their numbers. Wraps
    /// around, as in ZooKeeper.
    pub children_created: i32,
    pub children: Children,
}

/// When a node is deleted without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeKind {
    /// Never.
    Persistent,
    /// When the session ends.
    Ephemeral(SessionId),
    /// When it has lost its last child.
    Container,
    /// When it has no children and its data has not changed for some time.
    Ttl {
        /// That time in milliseconds.
        ttl_ms: u64,
    },
}

impl NodeKind {
    /// ZooKeeper's `ephemeralOwner` for this kind of node.
    pub fn ephemeral_owner(self) -> SessionId {
        SessionId(match self {
            Self::Persistent => 0,
            Self::Ephemeral(session_id) => session_id.0,
            Self::Container => i64::MIN,
            Self::Ttl { ttl_ms } => (0xff00_0000_0000_0000 | ttl_ms).cast_signed(),
        })
    }
}

impl Node {
    /// A new node with empty data.
    pub fn new(acl: AclList, kind: NodeKind, zxid: Zxid, time_ms: i64) -> Self {
        Self {
            data_crc: crc32c::checksum(&[]),
            data: Arc::default(),
            has_data: true,
            acl,
            kind,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime_ms: time_ms,
            mtime_ms: time_ms,
            version: 0,
            aversion: 0,
            children_created: 0,
            children: Children::default(),
        }
    }

    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// The data, for use beyond the lifetime of the node. It is not stored as `Bytes`, which need
    /// more memory.
    pub(crate) fn shared_data(&self) -> Bytes {
        match self.data.len() {
            0 => Bytes::new(),
            // Such data is usually in a packed record, so there is nothing to share.
            1..=PACKED_DATA_MAX => Bytes::copy_from_slice(&self.data),
            _ => Bytes::from_owner(Arc::clone(&self.data)),
        }
    }

    /// `None` if the node's data is null, which ZooKeeper's clients distinguish from empty data.
    pub(crate) fn data_if_any(&self) -> Option<&[u8]> {
        self.has_data.then_some(&*self.data)
    }

    pub(crate) fn set_data(&mut self, data: Option<&[u8]>) {
        self.has_data = data.is_some();
        self.data = data.map_or_else(Arc::default, Arc::from);
        self.data_crc = crc32c::checksum(&self.data);
    }

    pub fn stat(&self) -> Stat {
        // Neither overflows: data is limited, and so many children do not fit into memory.
        let data_length = i32::try_from(self.data.len()).unwrap_or(i32::MAX);
        let num_children = i32::try_from(self.children.len()).unwrap_or(i32::MAX);
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            pzxid: self.pzxid,
            ctime_ms: self.ctime_ms,
            mtime_ms: self.mtime_ms,
            version: self.version,
            // ZooKeeper stores only the number of creations, and computes `cversion`, the number of
            // creations and deletions, in this way.
            cversion: self.children_created.wrapping_mul(2).wrapping_sub(num_children),
            aversion: self.aversion,
            ephemeral_owner: self.kind.ephemeral_owner(),
            data_length,
            num_children,
        }
    }

    pub(crate) fn descendant_count(&self) -> u64 {
        // The recursion is no deeper than a path may be.
        let mut count = self.children.len() as u64;
        self.children.each_shared(&mut |child| count += child.descendant_count());
        count
    }

    /// Whether both are certainly the same unchanged node, including everything below it. Always
    /// true if the node has not changed while the caller held a reference to it.
    pub(crate) fn is_still(self: &Arc<Self>, other: &Arc<Self>) -> bool {
        // A node without children may be unpacked into a new `Arc` by every lookup (see `leaf`), so
        // its contents are compared instead.
        let is_packed = |node: &Self| node.children.is_empty();
        Arc::ptr_eq(self, other)
            || (is_packed(self) && is_packed(other))
                && self.stat() == other.stat()
                && self.data_if_any() == other.data_if_any()
                && self.acl == other.acl
    }

    /// The node's share of the tree's digest, which the ensemble's members compare to detect
    /// diverging states. A difference in a field that is not hashed here goes unnoticed.
    pub fn digest(&self, path: &str) -> u64 {
        let mut hash = digest::Hasher::new(path);
        let stat = self.stat();
        hash.add(u64::from(self.data_crc) | u64::from(!self.has_data) << 32);
        for field in [stat.czxid.0, stat.mzxid.0, stat.pzxid.0, stat.ctime_ms, stat.mtime_ms] {
            hash.add(field.cast_unsigned());
        }
        hash.add(stat.ephemeral_owner.0.cast_unsigned());
        for field in [self.version, self.children_created, self.aversion, stat.data_length] {
            hash.add(u64::from(field.cast_unsigned()));
        }
        hash.add(u64::from(stat.num_children.cast_unsigned()));
        for entry in &*self.acl {
            hash.add(u64::from(entry.permissions));
            hash.add_text(&entry.scheme);
            hash.add_text(&entry.id);
        }
        hash.finish()
    }
}
