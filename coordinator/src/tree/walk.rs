//! Iterates over a subtree, for snapshots, quotas, subscriptions and recursive deletes.

use std::sync::Arc;

use super::children;
use super::node::Node;
use super::path;

/// The nodes of a subtree as it was when the iteration began, parents before children. The tree
/// is copy-on-write, so later changes do not affect the nodes that the iterator holds.
#[derive(Debug)]
pub struct Walk {
    /// The root of the subtree with its path, until it has been returned.
    top: Option<(String, Arc<Node>)>,
    /// The stack of the depth-first search: the path of each ancestor, and its remaining children.
    way: Vec<(String, children::ChildrenIter)>,
}

impl Walk {
    pub(super) fn new(path: &str, node: Option<Arc<Node>>) -> Self {
        Self { top: node.map(|node| (path.to_owned(), node)), way: Vec::new() }
    }
}

impl Iterator for Walk {
    type Item = (String, Arc<Node>);

    fn next(&mut self) -> Option<Self::Item> {
        let (path, node) = match self.top.take() {
            Some(top) => top,
            None => loop {
                let (parent, children) = self.way.last_mut()?;
                match children.next() {
                    Some((name, node)) => break (path::join(parent, &name), node),
                    None => {
                        self.way.pop();
                    }
                }
            },
        };
        if !node.children.is_empty() {
            self.way.push((path.clone(), node.children.iter()));
        }
        Some((path, node))
    }
}
