//! Finds topic names that differ only in dots and underscores.
//!
//! Kafka's metric names do not distinguish the two characters, so two such topics may not coexist.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdSet;

const INTERCHANGEABLE: [char; 2] = ['.', '_'];

/// The names with a dot or an underscore, ordered so that colliding names are neighbours: finding
/// one does not visit the others.
#[derive(Clone, Debug, Default)]
pub struct CollidingNames(OrdSet<Unified>);

/// A topic name, ordered first by its form with underscores for dots, then by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Unified(Arc<str>);

impl Unified {
    fn key(&self) -> impl Iterator<Item = u8> {
        self.0.bytes().map(|byte| if byte == b'.' { b'_' } else { byte })
    }
}

impl Ord for Unified {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key()).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for Unified {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl CollidingNames {
    pub fn add(&mut self, name: &Arc<str>) {
        if name.contains(INTERCHANGEABLE) {
            self.0.insert(Unified(name.clone()));
        }
    }

    pub fn remove(&mut self, name: &Arc<str>) {
        if name.contains(INTERCHANGEABLE) {
            self.0.remove(&Unified(name.clone()));
        }
    }

    /// The first name that collides with `name`, possibly `name` itself.
    pub fn find(&self, name: &str) -> Option<&Arc<str>> {
        // The form with dots only sorts before all names that collide with it.
        let first = Unified(name.replace('_', ".").into());
        let next = self.0.range::<_, Unified>(&first..).next()?;
        next.key().eq(first.key()).then_some(&next.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_collide_if_only_dots_and_underscores_differ() {
        let mut names = CollidingNames::default();
        for name in ["a.b_c", "a.b", "ab", "a_b_c_d", "a-b-c"] {
            names.add(&name.into());
        }
        let find = |names: &CollidingNames, name| names.find(name).map(ToString::to_string);
        assert_eq!(find(&names, "a_b.c").as_deref(), Some("a.b_c"));
        assert_eq!(find(&names, "a_b").as_deref(), Some("a.b"));
        for free in ["ab", "a_bc", "a-b_c", "a_b_c_d_", "a", "_", "z.z"] {
            assert_eq!(find(&names, free), None, "{free}");
        }
        names.remove(&"a.b".into());
        assert_eq!(find(&names, "a_b"), None);
    }
}
