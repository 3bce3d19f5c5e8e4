//! Removes duplicate keys from requests, so that a small request cannot demand a huge response: a
//! response may be ten thousand times as large as the bytes that ask for it. Real clients send no
//! duplicates.

use std::collections::{BTreeMap, BTreeSet};

/// Keeps the first item of each key. Returns the keys that had duplicates.
pub(crate) fn keep_first<T, K: Ord + Clone>(
    items: &mut Vec<T>,
    key: impl Fn(&T) -> K,
) -> BTreeSet<K> {
    let (mut seen, mut duplicates) = (BTreeSet::new(), BTreeSet::new());
    items.retain(|item| {
        let key = key(item);
        if seen.contains(&key) {
            duplicates.insert(key);
            return false;
        }
        seen.insert(key)
    });
    duplicates
}

/// Returns the keys that occur more than once.
pub(crate) fn duplicates<K: Ord + Clone>(keys: impl IntoIterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.into_iter().filter(|key| !seen.insert(key.clone())).collect()
}

/// Keeps the first occurrence of each partition. `parts` returns a topic's key and partitions.
/// Topics are not merged, since some clients send one topic entry for each partition.
pub(crate) fn keep_first_partitions<T, K: Ord>(
    topics: &mut [T],
    parts: impl Fn(&mut T) -> (K, &mut Vec<i32>),
) {
    let mut seen: BTreeMap<K, BTreeSet<i32>> = BTreeMap::new();
    for topic in topics {
        let (key, partitions) = parts(topic);
        let seen = seen.entry(key).or_default();
        partitions.retain(|partition| seen.insert(*partition));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_named_again_is_told_of_once() {
        let mut names = vec!["a", "b", "a", "c", "a", "b"];
        let duplicates = keep_first(&mut names, |name| *name);
        assert_eq!(names, ["a", "b", "c"], "in the order of the request");
        assert_eq!(duplicates, BTreeSet::from(["a", "b"]));
        assert_eq!(super::duplicates(["a", "b", "a", "c", "a", "b"]), duplicates);
    }

    #[test]
    fn a_topic_may_be_named_for_each_of_its_partitions() {
        let mut topics =
            vec![("a", vec![0, 0, 1]), ("b", vec![0]), ("a", vec![1, 2]), ("b", vec![])];
        keep_first_partitions(&mut topics, |(name, partitions)| (*name, partitions));
        assert_eq!(topics, [("a", vec![0, 1]), ("b", vec![0]), ("a", vec![2]), ("b", vec![])]);
    }
}
