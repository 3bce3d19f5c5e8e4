//! A leaf of `Children`: neighbouring children of a node, stored as records in one allocation, in
//! the order of their names.
//!
//! A leaf holds some thirty nodes. With a separate allocation for each, and a pointer to it, a
//! small node would need twice the memory. So a small node without children is *packed*: its record
//! holds the whole node. Any other node is *shared*: it lives in an `Arc`, and its record holds
//! only the name. See [`record`] for the format.

use std::ops::Deref;
use std::sync::Arc;

use super::command::AclList;
use super::node::Node;
use super::record::{self, Record};

/// Maximum total size of the records in a leaf, in bytes (a single record may be larger). The
/// allocator fits eighteen such blocks into its pages of 64 KiB, but only fifteen of 4 KiB.
const LEAF_SIZE_MAX: usize = 3584;

/// Maximum number of records in a leaf. They are searched linearly.
const LEAF_RECORDS_MAX: usize = 64;

/// Number of ACLs in a leaf at which unused ones are dropped. Keeps an ACL's index within a `u8`.
const ACLS_MAX: usize = 128;

/// A node, packed or not.
#[derive(Clone, Debug)]
pub enum NodeRef<'a> {
    /// A node that is not packed.
    Shared(&'a Arc<Node>),
    /// A copy, unpacked from a record.
    Packed(Arc<Node>),
}

impl NodeRef<'_> {
    /// The node, for use beyond the lifetime of the borrowed tree.
    pub(crate) fn into_shared(self) -> Arc<Node> {
        match self {
            Self::Shared(node) => Arc::clone(node),
            Self::Packed(node) => node,
        }
    }
}

impl Deref for NodeRef<'_> {
    type Target = Node;

    fn deref(&self) -> &Node {
        match self {
            Self::Shared(node) => node,
            Self::Packed(node) => node,
        }
    }
}

/// A run of a node's children: at most one record for each name, in the order of names.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaf {
    records: Vec<u8>,
    count: usize,
    /// The nodes that are not packed, in the order of their records.
    shared: Vec<Arc<Node>>,
    /// The ACLs of the packed nodes. Records refer to them by index.
    acls: Vec<AclList>,
}

/// The position of a record, or of the end.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Place {
    /// Offset in `records`, in bytes.
    at: usize,
    /// The number of records before this one whose nodes are in `shared`.
    shared: usize,
    /// The number of records before this one.
    count: usize,
}

impl Place {
    /// The position after `record`, which starts at this position.
    fn behind(self, record: &Record<'_>) -> Self {
        Self {
            at: self.at + record.size,
            shared: self.shared + usize::from(record.is_shared()),
            count: self.count + 1,
        }
    }
}

impl Leaf {
    /// Total size of the records in bytes.
    pub(crate) fn size(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether it has to shrink.
    pub(crate) fn is_overfull(&self) -> bool {
        self.count > 1 && (self.size() > LEAF_SIZE_MAX || self.count > LEAF_RECORDS_MAX)
    }

    /// Whether both would fit into one leaf that is at most `eighths`/8 full.
    pub(crate) fn fits_with(&self, other: &Self, eighths: usize) -> bool {
        self.size() + other.size() <= LEAF_SIZE_MAX / 8 * eighths
            && self.count + other.count <= LEAF_RECORDS_MAX / 8 * eighths
    }

    /// The record at a position, and its node if that is not packed; `None` at the end.
    fn at(&self, place: Place) -> Option<(Record<'_>, Option<&Arc<Node>>)> {
        let record = Record::first_of(self.records.get(place.at..)?)?;
        let shared = if record.is_shared() { self.shared.get(place.shared) } else { None };
        Some((record, shared))
    }

    /// The name and the node at a position, and the next position; `None` at the end.
    pub(crate) fn child_at(&self, place: Place) -> Option<(&str, NodeRef<'_>, Place)> {
        let (record, shared) = self.at(place)?;
        let node = match shared {
            Some(node) => NodeRef::Shared(node),
            None => NodeRef::Packed(Arc::new(record.unpack(&self.acls))),
        };
        Some((record.name_text(), node, place.behind(&record)))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let mut place = Place::default();
        std::iter::from_fn(move || {
            let (record, _) = self.at(place)?;
            place = place.behind(&record);
            Some(record.name_text())
        })
    }

    /// The nodes that are not packed.
    pub(crate) fn shared(&self) -> &[Arc<Node>] {
        &self.shared
    }

    /// The position of a name's record, or where it belongs, and whether it exists.
    fn place_of(&self, name: &str) -> (Place, bool) {
        let mut place = Place::default();
        while let Some((record, _)) = self.at(place) {
            match record.name().cmp(name.as_bytes()) {
                std::cmp::Ordering::Less => place = place.behind(&record),
                std::cmp::Ordering::Equal => return (place, true),
                std::cmp::Ordering::Greater => break,
            }
        }
        (place, false)
    }

    pub(crate) fn get(&self, name: &str) -> Option<NodeRef<'_>> {
        match self.place_of(name) {
            (place, true) => self.child_at(place).map(|(_, node, _)| node),
            (_, false) => None,
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.place_of(name).1
    }

    /// The node of a name if it is not packed.
    pub(crate) fn get_shared(&self, name: &str) -> Option<&Arc<Node>> {
        let (place, is_there) = self.place_of(name);
        if is_there { self.at(place)?.1 } else { None }
    }

    /// Like [`Self::get_shared`], but mutable.
    pub(crate) fn get_shared_mut(&mut self, name: &str) -> Option<&mut Arc<Node>> {
        let (place, is_there) = self.place_of(name);
        let is_shared = is_there && self.at(place)?.1.is_some();
        if is_shared { self.shared.get_mut(place.shared) } else { None }
    }

    /// Returns whether the name is new.
    pub(crate) fn put(&mut self, name: &str, node: Arc<Node>) -> bool {
        let (place, is_there) = self.place_of(name);
        let before = if is_there { self.at(place) } else { None };
        let (old_size, was_shared) =
            before.map_or((0, false), |(record, shared)| (record.size, shared.is_some()));
        let record = if record::is_packable(name, &node) {
            if was_shared {
                self.shared.remove(place.shared);
            }
            let acl = self.number_of(&node.acl);
            record::of_packed(name, &node, acl)
        } else {
            match self.shared.get_mut(place.shared).filter(|_| was_shared) {
                Some(shared) => *shared = node,
                None => self.shared.insert(place.shared, node),
            }
            record::of_shared(name)
        };
        self.replace(place.at, old_size, &record);
        self.count += usize::from(!is_there);
        !is_there
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Arc<Node>> {
        let (place, is_there) = self.place_of(name);
        if !is_there {
            return None;
        }
        let (record, shared) = self.at(place)?;
        let (size, is_shared) = (record.size, shared.is_some());
        let node = if is_shared {
            self.shared.remove(place.shared)
        } else {
            self.child_at(place)?.1.into_shared()
        };
        self.replace(place.at, size, &[]);
        self.count -= 1;
        Some(node)
    }

    /// Like `Vec::splice`, but grows the buffer by size class instead of doubling it.
    fn replace(&mut self, at: usize, old_size: usize, new: &[u8]) {
        let size = self.records.len();
        let size_then = size - old_size + new.len();
        if size_then > self.records.capacity() {
            self.records.reserve_exact(good_size(size_then) - size);
        }
        if size_then > size {
            self.records.resize(size_then, 0);
        }
        self.records.copy_within(at + old_size..size, at + new.len());
        self.records.truncate(size_then);
        if let Some(place) = self.records.get_mut(at..at + new.len()) {
            place.copy_from_slice(new);
        }
    }

    /// The index of an ACL, which is added if it is missing.
    fn number_of(&mut self, acl: &AclList) -> u8 {
        if self.acls.len() >= ACLS_MAX {
            self.forget_acls();
        }
        let known = self.acls.iter().position(|known| Arc::ptr_eq(known, acl) || known == acl);
        let number = known.unwrap_or_else(|| {
            self.acls.reserve_exact(1);
            self.acls.push(Arc::clone(acl));
            self.acls.len() - 1
        });
        u8::try_from(number).unwrap_or_else(|_| unreachable!("there are fewer records than that"))
    }

    /// Drops the ACLs that no record refers to.
    fn forget_acls(&mut self) {
        let before = std::mem::take(&mut self.acls);
        let mut place = Place::default();
        while let Some((record, _)) = self.at(place) {
            let next = place.behind(&record);
            if let Some((number, offset)) = record.acl()
                && let Some(acl) = before.get(usize::from(number))
            {
                let number = self.number_of(acl);
                if let Some(byte) = self.records.get_mut(place.at + offset) {
                    *byte = number;
                }
            }
            place = next;
        }
    }

    /// Splits off the records after about `size` bytes. At least one record stays, and if there are
    /// two, at least one is split off.
    pub(crate) fn split_off(&mut self, size: usize) -> Self {
        let mut place = Place::default();
        while let Some((record, _)) = self.at(place) {
            let next = place.behind(&record);
            if place.count > 0 && (next.at > size || next.count == self.count) {
                break;
            }
            place = next;
        }
        let taken = self.records.split_off(place.at);
        let mut taken = Self {
            records: taken,
            count: self.count - place.count,
            shared: self.shared.split_off(place.shared),
            acls: self.acls.clone(),
        };
        self.count = place.count;
        self.tidy();
        taken.tidy();
        taken
    }

    /// The size of the records before a name's, in bytes.
    pub(crate) fn size_before(&self, name: &str) -> usize {
        self.place_of(name).0.at
    }

    /// Whether this is the last name.
    pub(crate) fn ends_with(&self, name: &str) -> bool {
        let (place, is_there) = self.place_of(name);
        is_there && place.count + 1 == self.count
    }

    /// Appends the records of the right neighbour. Their ACL indexes are rewritten to refer to this
    /// leaf's list.
    pub(crate) fn append(&mut self, mut right: Self) {
        let acls = std::mem::take(&mut right.acls);
        self.forget_acls();
        let mut place = Place::default();
        while let Some((record, _)) = right.at(place) {
            let next = place.behind(&record);
            if let Some((number, offset)) = record.acl()
                && let Some(acl) = acls.get(usize::from(number))
            {
                let number = self.number_of(acl);
                if let Some(byte) = right.records.get_mut(place.at + offset) {
                    *byte = number;
                }
            }
            place = next;
        }
        self.replace(self.size(), 0, &right.records);
        self.count += right.count;
        self.shared.append(&mut right.shared);
        self.shared.shrink_to_fit();
    }

    /// Releases unused memory.
    fn tidy(&mut self) {
        self.forget_acls();
        let size = good_size(self.records.len());
        if self.records.capacity() > size {
            // Copied, since an allocator does not shrink a block in place by a small amount.
            let mut records = Vec::with_capacity(size);
            records.extend_from_slice(&self.records);
            self.records = records;
        }
        self.shared.shrink_to_fit();
    }
}

/// Rounds up to the allocator's next size class. There are four from one power of two to the next.
fn good_size(size: usize) -> usize {
    let step = (size.next_power_of_two() / 8).max(16);
    size.next_multiple_of(step)
}
