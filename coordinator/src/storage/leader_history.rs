//! The first index of each term, like Kafka's leader epoch cache.
//!
//! Raft tells entries apart by index and term. That fails after several members were restored from
//! older copies: they forget terms that they took part in, and a new leader can use the same term
//! again. So each leader writes a random number into the first entry of its term, and an entry is
//! identified by index, term and that number ([`EntryId`]).

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::wal_record::{Entry, EntryKind};

/// How many terms are kept. Each takes about 30 bytes in every snapshot chunk sent to a follower.
const LEADERSHIPS_MAX: usize = 1_000;

/// Identifies an entry across all histories of an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryId {
    pub index: u64,
    pub term: u64,
    /// The random number of the term's leader; 0 if unknown, as in entries of older builds.
    pub leadership: u64,
}

impl EntryId {
    /// Whether two entries with the same index are known to be different.
    pub fn differs(self, other: Self) -> bool {
        let are_known = self.leadership != 0 && other.leadership != 0;
        self.term != other.term || (are_known && self.leadership != other.leadership)
    }
}

/// The first entry of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Leadership {
    first_index: u64,
    term: u64,
    /// The leader's random number, from the payload of its blank entry; 0 if unknown.
    number: u64,
}

/// The terms of a log, ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LeaderHistory(VecDeque<Leadership>);

impl LeaderHistory {
    /// Adds the next entry of the log.
    pub fn follow(&mut self, entry: &Entry) {
        if self.0.back().is_some_and(|newest| newest.term >= entry.term) {
            return;
        }
        let number = match entry.kind {
            EntryKind::Blank => entry.payload.first_chunk().map_or(0, |it| u64::from_le_bytes(*it)),
            _ => 0,
        };
        self.0.push_back(Leadership { first_index: entry.index, term: entry.term, number });
        if self.0.len() > LEADERSHIPS_MAX {
            self.0.pop_front();
        }
    }

    /// Removes the terms that begin at or after `from`.
    pub fn truncate(&mut self, from: u64) {
        while self.0.back().is_some_and(|newest| newest.first_index >= from) {
            self.0.pop_back();
        }
    }

    /// The ID of the entry at an index up to the log's end. None if its term is no longer kept.
    pub(crate) fn entry_id(&self, index: u64) -> Option<EntryId> {
        let behind = self.0.partition_point(|leadership| leadership.first_index <= index);
        let Leadership { term, number, .. } = *self.0.get(behind.checked_sub(1)?)?;
        Some(EntryId { index, term, leadership: number })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn blank(index: u64, term: u64, number: u64) -> Entry {
        let payload = Bytes::copy_from_slice(&number.to_le_bytes());
        Entry { index, term, time_ms: 0, kind: EntryKind::Blank, payload }
    }

    #[test]
    fn the_same_term_of_two_leaders_is_told_apart() {
        let (mut one, mut other) = (LeaderHistory::default(), LeaderHistory::default());
        for leader_history in [&mut one, &mut other] {
            leader_history.follow(&blank(1, 1, 10));
            leader_history.follow(&Entry { kind: EntryKind::Command, ..blank(2, 1, 11) });
        }
        one.follow(&blank(3, 2, 20));
        other.follow(&blank(3, 2, 21));
        let differs = |index| one.entry_id(index).unwrap().differs(other.entry_id(index).unwrap());
        assert_eq!([1, 2, 3, 4].map(differs), [false, false, true, true]);
        one.truncate(3);
        assert_eq!(one.entry_id(3), Some(EntryId { index: 3, term: 1, leadership: 10 }));
        assert_eq!(one.entry_id(0), None);
    }

    #[test]
    fn only_the_newest_terms_are_kept() {
        let mut leader_history = LeaderHistory::default();
        (1..=LEADERSHIPS_MAX as u64 + 1)
            .for_each(|term| leader_history.follow(&blank(term, term, 5)));
        assert_eq!(leader_history.entry_id(1), None);
        assert!(leader_history.entry_id(2).is_some());
    }
}
