//! The children of a node by name: a B-tree. Clones share all blocks until one side changes them.
//!
//! Small nodes without children are packed: their leaf holds them as records (see [`Leaf`]). A leaf
//! refers to all other nodes by an `Arc`.
//!
//! A clone costs one reference count. A change copies the blocks on its path that a clone still
//! shares, and modifies the others in place. So it costs nothing to start a snapshot of the whole
//! state, or a multi that may fail halfway.

use std::sync::Arc;

use super::leaf::{Leaf, NodeRef, Place};
use super::node::Node;
use super::record;

/// Maximum number of branches in an inner block.
const BRANCHES_MAX: usize = 64;

/// Maximum combined size of two neighbouring leaves, in eighths of a leaf, at which an overfull one
/// gives records to the other instead of splitting. Fuller ones would soon overflow again.
const BALANCE_EIGHTHS: usize = 14;

/// Maximum combined size at which two blocks are merged, in eighths of a block.
const MERGE_EIGHTHS: usize = 6;

#[derive(Clone, Debug, Default)]
pub struct Children {
    root: Option<Arc<Block>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Block {
    Leaf(Leaf),
    Inner(Vec<Branch>),
}

#[derive(Clone, Debug)]
struct Branch {
    /// Lower bound of the names below; all names in the branch before are smaller. Ignored in the
    /// first branch, where the bound of the enclosing block applies.
    from: Box<str>,
    block: Arc<Block>,
}

impl Children {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn leaf_of(&self, name: &str) -> Option<&Leaf> {
        let mut block = self.root.as_ref()?;
        loop {
            match &**block {
                Block::Leaf(leaf) => return Some(leaf),
                Block::Inner(branches) => {
                    block = &branches.get(branch_index(branches, name))?.block;
                }
            }
        }
    }

    pub fn get(&self, name: &str) -> Option<NodeRef<'_>> {
        self.leaf_of(name)?.get(name)
    }

    /// The child if it is not packed. Every child with children of its own is such a node.
    pub(crate) fn get_shared(&self, name: &str) -> Option<&Arc<Node>> {
        self.leaf_of(name)?.get_shared(name)
    }

    /// Like [`Self::get_shared`], but mutable. The node must have children when the caller is done:
    /// one without may have to be packed, which only `change` does.
    pub(crate) fn get_shared_mut(&mut self, name: &str) -> Option<&mut Node> {
        // Without this check, a search in vain would copy the blocks on its path.
        self.get_shared(name)?;
        let mut block = self.root.as_mut()?;
        loop {
            match Arc::make_mut(block) {
                Block::Leaf(leaf) => return leaf.get_shared_mut(name).map(Arc::make_mut),
                Block::Inner(branches) => {
                    let index = branch_index(branches, name);
                    block = &mut branches.get_mut(index)?.block;
                }
            }
        }
    }

    pub fn insert(&mut self, name: &str, node: Arc<Node>) {
        let root = self.root.get_or_insert_with(|| Arc::new(Block::Leaf(Leaf::default())));
        self.len += usize::from(put_at_root(root, name, node));
    }

    /// Applies `change` to a child. Returns whether the child exists.
    pub fn change(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> bool {
        if let Some(node) = self.get_shared_mut(name) {
            change(node);
            // It may have lost its last child or become smaller.
            if record::is_packable(name, node) {
                let node = Arc::new(node.clone());
                self.insert(name, node);
            }
            return true;
        }
        let Some(mut node) = self.get(name).map(NodeRef::into_shared) else { return false };
        change(Arc::make_mut(&mut node));
        self.insert(name, node);
        true
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Node>> {
        // Without this check, a search in vain would copy the blocks on its path.
        self.leaf_of(name).filter(|leaf| leaf.contains(name))?;
        let root = self.root.as_mut()?;
        let removed = remove(root, name);
        self.len -= usize::from(removed.is_some());
        // A root with a single branch is replaced by that branch.
        while let Block::Inner(branches) = &mut *Arc::make_mut(root) {
            match branches.pop() {
                Some(only) if branches.is_empty() => *root = only.block,
                Some(last) => {
                    branches.push(last);
                    break;
                }
                None => break,
            }
        }
        if self.len == 0 {
            self.root = None;
        }
        removed
    }

    /// Calls `each` with the names in order.
    pub(crate) fn each_name(&self, each: &mut dyn FnMut(&str)) {
        self.each_leaf(&mut |leaf| leaf.names().for_each(&mut *each));
    }

    /// Calls `each` with the children that are not packed.
    pub(crate) fn each_shared(&self, each: &mut dyn FnMut(&Node)) {
        self.each_leaf(&mut |leaf| leaf.shared().iter().for_each(|node| each(node)));
    }

    fn each_leaf(&self, each: &mut dyn FnMut(&Leaf)) {
        if let Some(root) = &self.root {
            root.each_leaf(each);
        }
    }

    /// The children in the order of their names. Later changes do not affect the iterator.
    pub fn iter(&self) -> ChildrenIter {
        let mut iter = ChildrenIter { path: Vec::new(), leaf: None };
        if let Some(root) = &self.root {
            iter.descend(Arc::clone(root));
        }
        iter
    }
}

#[derive(Debug)]
pub struct ChildrenIter {
    /// The inner blocks above the leaf, each with the index of its next branch.
    path: Vec<(Arc<Block>, usize)>,
    leaf: Option<(Arc<Block>, Place)>,
}

impl ChildrenIter {
    fn descend(&mut self, block: Arc<Block>) {
        match &*block {
            Block::Leaf(_) => self.leaf = Some((block, Place::default())),
            Block::Inner(_) => self.path.push((block, 0)),
        }
    }

    fn next_in_leaf(&mut self) -> Option<(String, Arc<Node>)> {
        let (block, place) = self.leaf.as_mut()?;
        let Block::Leaf(leaf) = &**block else { return None };
        let (name, node, next) = leaf.child_at(*place)?;
        *place = next;
        Some((name.to_owned(), node.into_shared()))
    }
}

impl Iterator for ChildrenIter {
    type Item = (String, Arc<Node>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(child) = self.next_in_leaf() {
                return Some(child);
            }
            self.leaf = None;
            let (block, index) = self.path.last_mut()?;
            let Block::Inner(branches) = &**block else { return None };
            let next = branches.get(*index).map(|branch| Arc::clone(&branch.block));
            *index += 1;
            match next {
                Some(block) => self.descend(block),
                None => {
                    self.path.pop();
                }
            }
        }
    }
}

impl Block {
    fn each_leaf(&self, each: &mut dyn FnMut(&Leaf)) {
        match self {
            Self::Leaf(leaf) => each(leaf),
            Self::Inner(branches) => {
                branches.iter().for_each(|branch| branch.block.each_leaf(each))
            }
        }
    }

    fn is_overfull(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.is_overfull(),
            Self::Inner(branches) => branches.len() > BRANCHES_MAX,
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.is_empty(),
            Self::Inner(branches) => branches.is_empty(),
        }
    }

    /// Whether both would fit into one block that is filled to at most `eighths`.
    fn fits_with(&self, other: &Self, eighths: usize) -> bool {
        match (self, other) {
            (Self::Leaf(left), Self::Leaf(right)) => left.fits_with(right, eighths),
            (Self::Inner(left), Self::Inner(right)) => {
                left.len() + right.len() <= BRANCHES_MAX / 8 * eighths
            }
            _ => false,
        }
    }

    /// The smallest name below, or a lower bound of it.
    fn first(&self) -> Box<str> {
        match self {
            Self::Leaf(leaf) => leaf.names().next().unwrap_or_default().into(),
            Self::Inner(branches) => {
                branches.first().map_or_else(Box::default, |branch| branch.from.clone())
            }
        }
    }

    /// Splits off the end for a new neighbour. If `newest` is the last name, as when names are
    /// inserted in order, this block stays full.
    fn split_off(&mut self, newest: &str) -> Self {
        match self {
            Self::Leaf(leaf) if leaf.ends_with(newest) => {
                Self::Leaf(leaf.split_off(leaf.size_before(newest)))
            }
            Self::Leaf(leaf) => Self::Leaf(leaf.split_off(leaf.size() / 2)),
            Self::Inner(branches) => {
                let is_last = branch_index(branches, newest) + 1 == branches.len();
                let at = if is_last { branches.len() - 1 } else { branches.len() / 2 };
                Self::Inner(branches.split_off(at))
            }
        }
    }

    /// Appends the contents of the right neighbour.
    fn append(&mut self, right: Self) {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => left.append(right),
            (Self::Inner(left), Self::Inner(mut right)) => left.append(&mut right),
            _ => unreachable!("all leaves are equally deep"),
        }
    }
}

/// The index of the branch for a name.
fn branch_index(branches: &[Branch], name: &str) -> usize {
    branches.partition_point(|branch| *branch.from <= *name).saturating_sub(1)
}

fn branch(block: Block) -> Branch {
    Branch { from: block.first(), block: Arc::new(block) }
}

/// Sets a child, and adds a level to the tree if the root overflows. Returns whether the name is
/// new.
fn put_at_root(root: &mut Arc<Block>, name: &str, node: Arc<Node>) -> bool {
    let is_new = put(root, name, node);
    if root.is_overfull() {
        let left = std::mem::replace(root, Arc::new(Block::Inner(Vec::new())));
        let mut branches = vec![Branch { from: Box::default(), block: left }];
        resolve_overflow(&mut branches, 0, name);
        *root = Arc::new(Block::Inner(branches));
    }
    is_new
}

/// Sets a child below a block, which may be overfull afterwards. Returns whether the name is new.
fn put(block: &mut Arc<Block>, name: &str, node: Arc<Node>) -> bool {
    match Arc::make_mut(block) {
        Block::Leaf(leaf) => leaf.put(name, node),
        Block::Inner(branches) => {
            let index = branch_index(branches, name);
            let Some(branch) = branches.get_mut(index) else {
                unreachable!("a block is not empty")
            };
            let is_new = put(&mut branch.block, name, node);
            if branch.block.is_overfull() {
                resolve_overflow(branches, index, name);
            }
            is_new
        }
    }
}

/// Removes a child below a block, which may be empty afterwards.
fn remove(block: &mut Arc<Block>, name: &str) -> Option<Arc<Node>> {
    match Arc::make_mut(block) {
        Block::Leaf(leaf) => leaf.remove(name),
        Block::Inner(branches) => {
            let index = branch_index(branches, name);
            let removed = remove(&mut branches.get_mut(index)?.block, name);
            if branches.get(index)?.block.is_empty() {
                branches.remove(index);
            } else {
                merge(branches, index);
            }
            removed
        }
    }
}

/// Shrinks an overfull block: a neighbour with enough room takes a part of it, otherwise it is
/// split. This keeps blocks fuller than splitting every time.
fn resolve_overflow(branches: &mut Vec<Branch>, index: usize, newest: &str) {
    let has_room = |neighbour: usize| match (branches.get(index), branches.get(neighbour)) {
        (Some(full), Some(neighbour)) => match (&*full.block, &*neighbour.block) {
            (full @ Block::Leaf(_), neighbour) => full.fits_with(neighbour, BALANCE_EIGHTHS),
            _ => false,
        },
        _ => false,
    };
    if has_room(index + 1) {
        return balance(branches, index);
    }
    if let Some(left) = index.checked_sub(1).filter(|left| has_room(*left)) {
        return balance(branches, left);
    }
    let Some(full) = branches.get_mut(index) else { return };
    let right = Arc::make_mut(&mut full.block).split_off(newest);
    branches.insert(index + 1, branch(right));
    // One part may still be overfull, if it has a long record among many short ones.
    for index in [index + 1, index] {
        if branches.get(index).is_some_and(|branch| branch.block.is_overfull()) {
            resolve_overflow(branches, index, newest);
        }
    }
}

/// Distributes the records of two neighbouring leaves evenly.
fn balance(branches: &mut Vec<Branch>, left: usize) {
    if left + 1 >= branches.len() {
        return;
    }
    let right = Arc::unwrap_or_clone(branches.remove(left + 1).block);
    let Some(left_branch) = branches.get_mut(left) else { return };
    let (Block::Leaf(leaf), Block::Leaf(right)) = (Arc::make_mut(&mut left_branch.block), right)
    else {
        unreachable!("only leaves are balanced")
    };
    leaf.append(right);
    let right = Block::Leaf(leaf.split_off(leaf.size() / 2));
    branches.insert(left + 1, branch(right));
}

/// Merges a block with a neighbour if both have become small.
fn merge(branches: &mut Vec<Branch>, index: usize) {
    let fits = |left: usize| match (branches.get(left), branches.get(left + 1)) {
        (Some(left), Some(right)) => left.block.fits_with(&right.block, MERGE_EIGHTHS),
        _ => false,
    };
    let left = [Some(index), index.checked_sub(1)].into_iter().flatten().find(|left| fits(*left));
    let Some(left) = left else { return };
    let Branch { from, block } = branches.remove(left + 1);
    let mut right = Arc::unwrap_or_clone(block);
    if let Block::Inner(branches) = &mut right
        && let Some(first) = branches.first_mut()
    {
        // Its own bound was ignored while it was the first branch, and may be wrong.
        first.from = from;
    }
    if let Some(branch) = branches.get_mut(left) {
        Arc::make_mut(&mut branch.block).append(right);
    }
}

#[cfg(test)]
mod tests;
