//! The newest offset of each key, in a fixed amount of memory, like Kafka's `SkimpyOffsetMap`. A
//! compaction pass fills it from the dirty part of a log, then drops superseded records.
//!
//! The keys themselves are not stored: a slot of 24 bytes has a hash of 16 bytes, seeded at random
//! for each map, and the offset. The probability that two of n keys have the same hash is about
//! n² / 2^129. The map uses open addressing. When it is full, the pass compacts only up to
//! `latest_offset` and leaves the rest to a later pass.

use std::hash::{BuildHasher, RandomState};

pub(crate) const SLOT_BYTES: usize = 24;

/// The map is not filled beyond this if there is memory for more slots.
const LOAD_PERCENT_IF_ROOM: usize = 66;

/// The two halves of a hash, and the offset plus one; 0 if the slot is free.
type Slot = [u64; 3];

#[derive(Debug)]
pub(crate) struct KeyMap {
    slots: Vec<Slot>,
    count: usize,
    count_max: usize,
    hashers: [RandomState; 2],
    latest_offset: i64,
}

impl KeyMap {
    /// Allocates slots for `keys_max` keys, or as many as fit into `memory_bytes`, but at least 16.
    /// The map counts as full when `load_percent` of its slots are used.
    pub(crate) fn new(memory_bytes: usize, load_percent: usize, keys_max: usize) -> Self {
        // Below 100, because `place` needs a free slot to end its search.
        let load_percent = load_percent.clamp(1, 95);
        // A few more than necessary, since a map that is nearly full is slow.
        let needed = keys_max.saturating_mul(100) / load_percent.min(LOAD_PERCENT_IF_ROOM);
        let needed = needed.saturating_add(16);
        let slots = (memory_bytes / SLOT_BYTES).min(needed).max(16);
        Self {
            // Zeroed pages cost nothing until they are written to.
            slots: vec![[0; 3]; slots],
            count: 0,
            count_max: slots.saturating_mul(load_percent) / 100,
            hashers: [RandomState::new(), RandomState::new()],
            latest_offset: -1,
        }
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The keys of all dirty records up to this offset are in the map; initially -1. Compaction
    /// keeps every record above it.
    pub(crate) fn latest_offset(&self) -> i64 {
        self.latest_offset
    }

    /// Lets compaction proceed up to `offset`. `put` does not advance the latest offset: the caller
    /// does, once all keys of a batch are in the map.
    pub(crate) fn set_latest_offset(&mut self, offset: i64) {
        self.latest_offset = self.latest_offset.max(offset);
    }

    /// The slot of a key, or a free one for it; and the key's hash.
    fn place(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let [one, two] = &self.hashers;
        let hash = [one.hash_one(key), two.hash_one(key)];
        let count = self.slots.len() as u64;
        let mut place = usize::try_from(hash[0] % count.max(1)).unwrap_or(0);
        loop {
            match self.slots.get(place) {
                Some([a, b, offset]) if *offset == 0 || [*a, *b] == hash => return (place, hash),
                Some(_) => place += 1,
                None => place = 0,
            }
        }
    }

    /// Sets a key's newest offset. Returns `false`, and changes nothing, if the map is full.
    #[must_use]
    pub(crate) fn put(&mut self, key: &[u8], offset: i64) -> bool {
        if self.count >= self.count_max {
            return false;
        }
        let (place, [a, b]) = self.place(key);
        if let Some(slot) = self.slots.get_mut(place) {
            self.count += usize::from(slot[2] == 0);
            *slot = [a, b, offset.unsigned_abs().saturating_add(1)];
        }
        true
    }

    /// A key's newest offset.
    pub(crate) fn get(&self, key: &[u8]) -> Option<i64> {
        let (place, _) = self.place(key);
        let offset = self.slots.get(place)?[2].checked_sub(1)?;
        i64::try_from(offset).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_its_newest_offset() {
        let mut map = KeyMap::new(1 << 16, 90, 1000);
        assert_eq!((map.len(), map.get(b"a")), (0, None));
        for offset in 0..2000_i64 {
            assert!(map.put(&(offset % 700).to_be_bytes(), offset));
        }
        assert!(map.put(b"", 7));
        assert_eq!(map.len(), 701);
        for key in 0..700_i64 {
            let newest = if key < 600 { key + 1400 } else { key + 700 };
            assert_eq!(map.get(&key.to_be_bytes()), Some(newest));
        }
        assert_eq!((map.get(b""), map.get(&701_i64.to_be_bytes())), (Some(7), None));
    }

    #[test]
    fn a_full_map_says_so_and_is_as_large_as_it_may_be() {
        let mut map = KeyMap::new(100 * SLOT_BYTES, 90, usize::MAX);
        let taken = (0..200_i64).take_while(|key| map.put(&key.to_be_bytes(), *key)).count();
        assert_eq!((taken, map.slots.len()), (90, 100));
        assert_eq!(map.get(&90_i64.to_be_bytes()), None);
        assert_eq!(KeyMap::new(1 << 40, 90, 10).slots.len(), 31, "no more than there are keys");
        assert_eq!(KeyMap::new(0, 90, 0).slots.len(), 16);
    }

    #[test]
    fn there_is_room_for_all_keys_however_empty_the_map_is_to_stay() {
        for load_percent in [0, 1, 10, 50, 66, 90, 100] {
            for keys in [1, 10, 1000] {
                let mut map = KeyMap::new(1 << 24, load_percent, keys);
                let fit = (0..keys).all(|key| map.put(&key.to_be_bytes(), 1));
                assert!(fit, "{keys} keys at {load_percent} %");
            }
        }
    }
}
