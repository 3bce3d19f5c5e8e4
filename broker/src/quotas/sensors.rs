//! A bounded table of per-client measurements. Pure: times are parameters.
//!
//! It has two generations. An access moves an entry to the young one. When the young generation
//! fills half of the capacity or is old enough, it becomes the old one, and the previous old one is
//! dropped. So the entries that were idle longest go first, and no operation slows down as the
//! table grows.

use std::collections::HashMap;
use std::hash::Hash;

#[derive(Debug)]
pub(crate) struct Sensors<K, T> {
    young: HashMap<K, T>,
    old: HashMap<K, T>,
    young_since_ms: u64,
    places_max: usize,
    idle_ms: u64,
}

impl<K: Eq + Hash, T: Default> Sensors<K, T> {
    /// Holds up to `places_max` entries, and each for at least `idle_ms` unless capacity runs out.
    pub(crate) fn new(places_max: usize, idle_ms: u64) -> Self {
        let (young, old) = (HashMap::new(), HashMap::new());
        Self { young, old, young_since_ms: 0, places_max, idle_ms }
    }

    /// Returns an entry, creating it if necessary.
    pub(crate) fn get(&mut self, key: K, now_ms: u64) -> &mut T {
        let is_old = now_ms.saturating_sub(self.young_since_ms) >= self.idle_ms;
        let is_full = self.young.len() >= self.places_max / 2 && !self.young.contains_key(&key);
        if is_old || is_full {
            self.old = std::mem::take(&mut self.young);
            self.young_since_ms = now_ms;
        }
        let remembered = self.old.remove(&key);
        let entry = self.young.entry(key);
        entry.or_insert_with(|| remembered.unwrap_or_default())
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_bounded_and_idle_entries_are_dropped_first() {
        let mut sensors: Sensors<u32, u32> = Sensors::new(10, 1000);
        for round in 0..100 {
            *sensors.get(0, 0) += 1;
            *sensors.get(1000 + round, 0) = 1;
            assert!(sensors.len() <= 10, "{}", sensors.len());
        }
        assert_eq!(*sensors.get(0, 0), 100, "a busy client is remembered");
        assert_eq!(*sensors.get(1000, 0), 0, "an idle one is not");
    }

    #[test]
    fn idle_entries_expire() {
        let mut sensors: Sensors<&str, u32> = Sensors::new(10, 1000);
        *sensors.get("a", 500) = 7;
        assert_eq!(*sensors.get("a", 1400), 7);
        assert_eq!(*sensors.get("a", 2500), 7);
        sensors.get("b", 3600);
        sensors.get("b", 4700);
        assert_eq!(*sensors.get("a", 4700), 0);
        assert_eq!(sensors.len(), 2);
    }
}
