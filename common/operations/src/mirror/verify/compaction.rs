//! Decides whether compaction explains a record that only one side has. Pure.
//!
//! Compaction removes a record that a later one with its key replaces, a record of an aborted
//! transaction, a tombstone and a marker. It never removes the latest value of a key.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::{EndTransactionMarker, Record};

use super::report::{Difference, Side};

/// How many keys of a partition are followed, at some 50 bytes each. Further records that only one
/// side has count as not compared, like all others, but a lost one among them goes unnoticed.
const KEYS_MAX: usize = 1 << 20;

struct Lack {
    side: Side,
    offset: i64,
}

/// The records that one side lacks and for which no reason has turned up yet.
#[derive(Default)]
pub(super) struct Unmatched {
    hasher: RandomState,
    /// By the hash of the key.
    records: HashMap<u64, Lack>,
    /// The hashes of those whose transaction has not ended, by producer id.
    in_transaction: HashMap<i64, Vec<u64>>,
}

impl Unmatched {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.in_transaction.clear();
    }

    /// Takes note of a record, in the order of offsets, that `side` lacks.
    pub(super) fn add(&mut self, side: Side, header: &BatchHeader, record: &Record) {
        self.see(header, record);
        let (Some(key), Some(_)) = (&record.key, &record.value) else { return };
        if header.is_control() || self.records.len() >= KEYS_MAX {
            return;
        }
        let hash = self.hasher.hash_one(key);
        self.records.insert(hash, Lack { side, offset: record.offset });
        if header.is_transactional() {
            self.in_transaction.entry(header.producer_id).or_default().push(hash);
        }
    }

    /// Forgets the records whose removal this later one explains.
    pub(super) fn see(&mut self, header: &BatchHeader, record: &Record) {
        let Some(key) = &record.key else { return };
        if !header.is_control() {
            self.records.remove(&self.hasher.hash_one(key));
            return;
        }
        let marker = record.value.as_ref().and_then(|it| EndTransactionMarker::parse(key, it));
        let ended = self.in_transaction.remove(&header.producer_id).unwrap_or_default();
        if marker.is_some_and(|marker| !marker.commit) {
            for hash in ended {
                self.records.remove(&hash);
            }
        }
    }

    pub(super) fn first(&self) -> Option<Difference> {
        let first = self.records.values().min_by_key(|lack| lack.offset)?;
        Some(Difference::Missing { side: first.side, offset: first.offset })
    }
}
