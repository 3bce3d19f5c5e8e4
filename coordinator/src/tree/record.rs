//! The in-memory encoding of one znode in a `Leaf`, the lowest block of the B-tree that holds a
//! node's children. Small nodes without children, which are the majority, are *packed*: the record
//! holds the whole node, which saves an allocation and a pointer. All other nodes are *shared*: the
//! leaf keeps them in an `Arc`, and the record ends after the name.
//!
//! ```text
//! length of the rest u16 | flags u8 | length of the name, the name
//!   | index of the ACL u8 | czxid | ctime | by flags: owner or TTL;
//!     mzxid, mtime, version; pzxid, children created; aversion | the data, up to the end
//! ```
//!
//! Numbers are varints; signed ones are zigzag encoded, so that those near zero are short. Later
//! zxids are relative to czxid, and mtime is relative to ctime.

use std::sync::Arc;

use ottla_common::types::{SessionId, Zxid};
use ottla_protocol::varint::{put_varlong, take_varlong};

use super::command::AclList;
use super::node::{Node, NodeKind};

/// Maximum data size of a packed node, in bytes.
pub(crate) const PACKED_DATA_MAX: usize = 512;

/// Maximum length of a packed node's name, in bytes.
const PACKED_NAME_MAX: usize = 256;

/// The node is not packed.
const SHARED: u8 = 1;
/// Distinguishes empty data from null data.
const HAS_DATA: u8 = 1 << 1;
/// This flag and the next two mark groups of fields that differ from those of a new node. A group
/// is stored only if its flag is set.
const DATA_CHANGED: u8 = 1 << 2;
const CHILDREN_CHANGED: u8 = 1 << 3;
const ACL_CHANGED: u8 = 1 << 4;
const EPHEMERAL: u8 = 1 << 5;
const CONTAINER: u8 = 2 << 5;
const TTL: u8 = 3 << 5;
/// The mask of the two bits that hold one of the three values above, or 0 for a persistent node.
const KIND: u8 = 3 << 5;

const LENGTH_SIZE: usize = 2;

pub(crate) fn is_packable(name: &str, node: &Node) -> bool {
    node.children.is_empty()
        && node.data().len() <= PACKED_DATA_MAX
        && name.len() <= PACKED_NAME_MAX
}

/// The record of a node that is not packed.
pub(crate) fn of_shared(name: &str) -> Vec<u8> {
    let mut record = begin(name, SHARED, 0);
    end(&mut record);
    record
}

/// The record of a packed node. `acl` is the index of its ACL in the leaf.
pub(crate) fn of_packed(name: &str, node: &Node, acl: u8) -> Vec<u8> {
    let mut flags = match node.kind {
        NodeKind::Persistent => 0,
        NodeKind::Ephemeral(_) => EPHEMERAL,
        NodeKind::Container => CONTAINER,
        NodeKind::Ttl { .. } => TTL,
    };
    let mut flag = |flag, is_set| flags |= if is_set { flag } else { 0 };
    let data_changed = (node.mzxid, node.mtime_ms, node.version) != (node.czxid, node.ctime_ms, 0);
    let children_changed = (node.pzxid, node.children_created) != (node.czxid, 0);
    flag(HAS_DATA, node.data_if_any().is_some());
    flag(DATA_CHANGED, data_changed);
    flag(CHILDREN_CHANGED, children_changed);
    flag(ACL_CHANGED, node.aversion != 0);
    let mut record = begin(name, flags, node.data().len());
    record.push(acl);
    put_varlong(&mut record, node.czxid.0);
    put_varlong(&mut record, node.ctime_ms);
    match node.kind {
        NodeKind::Persistent | NodeKind::Container => {}
        NodeKind::Ephemeral(session_id) => put_varlong(&mut record, session_id.0),
        NodeKind::Ttl { ttl_ms } => put(ttl_ms, &mut record),
    }
    if data_changed {
        put_varlong(&mut record, node.mzxid.0.wrapping_sub(node.czxid.0));
        put_varlong(&mut record, node.mtime_ms.wrapping_sub(node.ctime_ms));
        put_varlong(&mut record, i64::from(node.version));
    }
    if children_changed {
        put_varlong(&mut record, node.pzxid.0.wrapping_sub(node.czxid.0));
        put_varlong(&mut record, i64::from(node.children_created));
    }
    if node.aversion != 0 {
        put_varlong(&mut record, i64::from(node.aversion));
    }
    record.extend_from_slice(node.data());
    end(&mut record);
    record
}

fn begin(name: &str, flags: u8, data_size: usize) -> Vec<u8> {
    const HEAD: usize = 64;
    let mut record = Vec::with_capacity(HEAD + name.len() + data_size);
    record.extend_from_slice(&[0; LENGTH_SIZE]);
    record.push(flags);
    put(name.len() as u64, &mut record);
    record.extend_from_slice(name.as_bytes());
    record
}

/// Fills in the length prefix that `begin` reserved.
fn end(record: &mut [u8]) {
    let length = u16::try_from(record.len().saturating_sub(LENGTH_SIZE));
    match (record.first_chunk_mut(), length) {
        (Some(place), Ok(length)) => *place = length.to_le_bytes(),
        _ => unreachable!("neither a path nor packed data is so long"),
    }
}

/// A record, parsed up to the name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    flags: u8,
    name: &'a [u8],
    /// Everything after the name.
    body: &'a [u8],
    /// Size of the whole record in bytes.
    pub size: usize,
}

impl<'a> Record<'a> {
    /// Parses the first record in `bytes`; `None` at their end.
    pub(crate) fn first_of(bytes: &'a [u8]) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk()?;
        let length = usize::from(u16::from_le_bytes(*length));
        let mut fields = Fields(rest.get(..length)?);
        let flags = fields.byte()?;
        let name_length = usize::try_from(fields.number()?).ok()?;
        let (name, body) = fields.0.split_at_checked(name_length)?;
        Some(Self { flags, name, body, size: LENGTH_SIZE + length })
    }

    pub(crate) fn name(&self) -> &'a [u8] {
        self.name
    }

    pub(crate) fn name_text(&self) -> &'a str {
        std::str::from_utf8(self.name).unwrap_or_else(|_| unreachable!("a name is text"))
    }

    /// Whether the node is not packed.
    pub(crate) fn is_shared(&self) -> bool {
        self.flags & SHARED != 0
    }

    /// The index of the ACL, and its offset within the record; `None` if the node is not packed.
    pub(crate) fn acl(&self) -> Option<(u8, usize)> {
        if self.is_shared() {
            return None;
        }
        self.body.first().map(|number| (*number, self.size - self.body.len()))
    }

    pub(crate) fn unpack(&self, acls: &[AclList]) -> Node {
        self.try_unpack(acls).unwrap_or_else(|| unreachable!("a record was packed whole"))
    }

    fn try_unpack(&self, acls: &[AclList]) -> Option<Node> {
        let mut fields = Fields(self.body);
        let acl = Arc::clone(acls.get(usize::from(fields.byte()?))?);
        let czxid = fields.signed()?;
        let ctime_ms = fields.signed()?;
        let kind = match self.flags & KIND {
            EPHEMERAL => NodeKind::Ephemeral(SessionId(fields.signed()?)),
            CONTAINER => NodeKind::Container,
            TTL => NodeKind::Ttl { ttl_ms: fields.number()? },
            _ => NodeKind::Persistent,
        };
        let mut node = Node::new(acl, kind, Zxid(czxid), ctime_ms);
        if self.flags & DATA_CHANGED != 0 {
            node.mzxid = Zxid(czxid.wrapping_add(fields.signed()?));
            node.mtime_ms = ctime_ms.wrapping_add(fields.signed()?);
            node.version = fields.small()?;
        }
        if self.flags & CHILDREN_CHANGED != 0 {
            node.pzxid = Zxid(czxid.wrapping_add(fields.signed()?));
            node.children_created = fields.small()?;
        }
        if self.flags & ACL_CHANGED != 0 {
            node.aversion = fields.small()?;
        }
        let has_data = self.flags & HAS_DATA != 0;
        node.set_data(has_data.then_some(fields.0));
        Some(node)
    }
}

fn put(mut value: u64, out: &mut Vec<u8>) {
    loop {
        let [low, ..] = value.to_le_bytes();
        value >>= 7;
        if value == 0 {
            return out.push(low & 0x7f);
        }
        out.push(low | 0x80);
    }
}

/// The bytes that have not been read yet.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*byte)
    }

    fn number(&mut self) -> Option<u64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn signed(&mut self) -> Option<i64> {
        take_varlong(&mut self.0)
    }

    fn small(&mut self) -> Option<i32> {
        i32::try_from(self.signed()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::acl;
    use super::*;

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![Just(0), Just(1), Just(-1), Just(i64::MIN), Just(i64::MAX), any::<i64>()]
    }

    fn kind() -> impl Strategy<Value = NodeKind> {
        prop_oneof![
            Just(NodeKind::Persistent),
            Just(NodeKind::Container),
            number().prop_map(|id| NodeKind::Ephemeral(SessionId(id))),
            any::<u64>().prop_map(|ttl_ms| NodeKind::Ttl { ttl_ms }),
        ]
    }

    /// A new node, without data.
    fn fresh_node() -> impl Strategy<Value = Node> {
        (kind(), number(), number())
            .prop_map(|(kind, czxid, ctime_ms)| Node::new(acl::open(), kind, Zxid(czxid), ctime_ms))
    }

    /// A node that was changed since its creation, without data.
    fn changed_node() -> impl Strategy<Value = Node> {
        let data_change = (number(), number(), any::<i32>());
        let other_changes = (number(), 0..3_i32, -1..2_i32);
        (fresh_node(), data_change, other_changes).prop_map(|(mut node, data_change, others)| {
            let (mzxid, mtime_ms, version) = data_change;
            (node.mzxid, node.mtime_ms, node.version) = (Zxid(mzxid), mtime_ms, version);
            let (pzxid, children_created, aversion) = others;
            (node.pzxid, node.children_created) = (Zxid(pzxid), children_created);
            node.aversion = aversion;
            node
        })
    }

    proptest! {
        #[test]
        fn what_is_packed_comes_out_again(
            mut node in prop_oneof![fresh_node(), changed_node()],
            data in proptest::option::of(proptest::collection::vec(any::<u8>(), 0..300)),
            name in "[a-zä日]{1,80}",
        ) {
            let acls = [acl::open(), acl::open()];
            node.set_data(data.as_deref());
            prop_assert!(is_packable(&name, &node));
            let mut bytes = of_packed(&name, &node, 1);
            let size = bytes.len();
            bytes.extend(of_shared("next"));
            let record = Record::first_of(&bytes).unwrap();
            prop_assert_eq!((record.name_text(), record.size), (name.as_str(), size));
            let unpacked = record.unpack(&acls);
            prop_assert_eq!(unpacked.data_if_any(), data.as_deref());
            prop_assert_eq!(unpacked.stat(), node.stat());
            prop_assert_eq!(unpacked.digest("/a"), node.digest("/a"));
            let next = Record::first_of(&bytes[size..]).unwrap();
            prop_assert!(next.is_shared() && next.name() == b"next" && next.acl().is_none());
            prop_assert!(Record::first_of(&bytes[size + next.size..]).is_none());
        }
    }
}
