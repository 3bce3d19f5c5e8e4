//! Pairs the branches of two combinators one to one, as many as possible.

use std::collections::VecDeque;

/// A matching in a bipartite graph, grown along shortest augmenting paths.
pub(super) struct Matching {
    /// By right vertex: its partner.
    left_of: Vec<Option<usize>>,
    right_of: Vec<Option<usize>>,
}

impl Matching {
    pub(super) fn new(lefts: usize, rights: usize) -> Matching {
        Matching { left_of: vec![None; rights], right_of: vec![None; lefts] }
    }

    /// Finds a partner for a left vertex, changing other pairs if that helps. Edges are expensive,
    /// so it asks for few, beginning with the right vertex of the same index. It gives up if
    /// `has_edge` returns `None`.
    pub(super) fn add(
        &mut self,
        start: usize,
        has_edge: &mut dyn FnMut(usize, usize) -> Option<bool>,
    ) -> Option<bool> {
        let rights = self.left_of.len();
        // By right vertex: the left one from which the search has reached it.
        let mut reached_from = vec![None; rights];
        let mut queue = VecDeque::from([start]);
        while let Some(left) = queue.pop_front() {
            for right in (0..rights).map(|step| (left + step) % rights) {
                if reached_from[right].is_some() || !has_edge(left, right)? {
                    continue;
                }
                reached_from[right] = Some(left);
                if let Some(partner) = self.left_of[right] {
                    queue.push_back(partner);
                    continue;
                }
                let mut next = Some(right);
                while let Some((right, left)) = next.and_then(|r| Some((r, reached_from[r]?))) {
                    self.left_of[right] = Some(left);
                    next = self.right_of[left].replace(right);
                }
                return Some(true);
            }
        }
        Some(false)
    }

    pub(super) fn is_right_free(&self, right: usize) -> bool {
        self.left_of[right].is_none()
    }
}
