//! The part of the log that is in memory, and how far the log is durable, committed and applied.

use std::collections::VecDeque;

use crate::storage::leader_history::{EntryId, LeaderHistory};
use crate::storage::membership::SnapshotMeta;
use crate::storage::wal_record::Entry;

/// The buffer keeps room for this many entries, even if it holds few. Most of the memory beyond
/// that, which a long log took at the start or for a lagging follower, is released.
const SPARE_MAX: usize = 4096;

/// How many times more is kept for a follower that is known to need it. One that loads a snapshot
/// must find the entries written meanwhile, or it would immediately need the next snapshot.
const LAGGING_FACTOR: usize = 32;

/// The most entries freed at a time, in addition to the number that was just applied.
const FREED_MAX: u64 = 10_000;

/// The index and term of an entry. They identify it as long as no member was restored from an older
/// copy: see [`EntryId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPosition {
    pub index: u64,
    pub term: u64,
}

/// The entries after `base_index`. [`Log::check`] has the order of its indexes.
#[derive(Debug)]
pub(crate) struct Log {
    base_index: u64,
    base_term: u64,
    entries: VecDeque<Entry>,
    /// The last index that was handed out to be persisted.
    handed_to_persist: u64,
    /// The last durable index.
    durable: u64,
    commit: u64,
    /// The last index that was handed out to be applied.
    handed_to_apply: u64,
    applied: u64,
    /// The size of the entries up to `applied`, in bytes.
    applied_size: usize,
    /// The first index of each recent term, and the random number that its leader chose. It tells
    /// entries apart if a term was used twice after a restore. Snapshots carry it, so it also
    /// covers entries that are no longer in memory.
    leader_history: LeaderHistory,
}

impl Log {
    /// Restores the log from disk. Panics if the entries have gaps or do not begin right after the
    /// snapshot.
    pub(crate) fn new(
        snapshot: Option<&SnapshotMeta>,
        restored: Vec<Entry>,
        committed: u64,
    ) -> Self {
        let (base_index, base_term) = snapshot.map_or((0, 0), |meta| (meta.index, meta.term));
        let follows = (base_index + 1..).zip(&restored).all(|(index, entry)| entry.index == index);
        assert!(follows, "the log of the disk has gaps, or does not begin behind the snapshot");
        let last = base_index + restored.len() as u64;
        let mut leader_history =
            snapshot.map(|meta| meta.leader_history.clone()).unwrap_or_default();
        restored.iter().for_each(|entry| leader_history.follow(entry));
        Self {
            base_index,
            base_term,
            entries: restored.into(),
            handed_to_persist: last,
            durable: last,
            commit: committed.clamp(base_index, last),
            handed_to_apply: base_index,
            applied: base_index,
            applied_size: 0,
            leader_history,
        }
    }

    /// Called after each change of an index.
    fn check(&self) {
        let applying = [self.base_index, self.applied, self.handed_to_apply, self.settled()];
        assert!(applying.is_sorted(), "base, applied, handed to apply, settled: {applying:?}");
        let persisting = [self.durable, self.handed_to_persist, self.last_index()];
        assert!(persisting.is_sorted(), "durable, handed to persist, last: {persisting:?}");
    }

    pub(crate) fn base_index(&self) -> u64 {
        self.base_index
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.base_index + self.entries.len() as u64
    }

    pub(crate) fn last_term(&self) -> u64 {
        self.entries.back().map_or(self.base_term, |entry| entry.term)
    }

    pub(crate) fn last_position(&self) -> LogPosition {
        LogPosition { index: self.last_index(), term: self.last_term() }
    }

    pub(crate) fn last_time_ms(&self) -> Option<i64> {
        self.entries.back().map(|entry| entry.time_ms)
    }

    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    pub(crate) fn commit(&self) -> u64 {
        self.commit
    }

    /// The last index that is both committed and durable.
    pub(crate) fn settled(&self) -> u64 {
        self.commit.min(self.durable)
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// The position of an index in `entries`, possibly past the end. `None` up to `base_index`.
    fn place(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base_index + 1)?).ok()
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(self.place(index)?)
    }

    /// Whether the log has exactly this entry. Entries that are no longer in memory are committed,
    /// and count as equal.
    pub(crate) fn holds(&self, entry: &Entry) -> bool {
        entry.index <= self.base_index || self.entry(entry.index) == Some(entry)
    }

    /// The ID of an entry, even if it is no longer in memory. `leadership` is 0 if unknown.
    pub(crate) fn entry_id(&self, index: u64) -> Option<EntryId> {
        let known = self.leader_history.entry_id(index).filter(|_| index <= self.last_index());
        let term = self.term(index);
        let by_term = term.map(|term| EntryId { index, term, leadership: 0 });
        known.filter(|known| term.is_none_or(|term| term == known.term)).or(by_term)
    }

    /// Whether the log has a different entry at this index.
    pub(crate) fn contradicts(&self, other: EntryId) -> bool {
        self.entry_id(other.index).is_some_and(|own| own.differs(other))
    }

    /// The newest committed entry.
    pub(crate) fn committed(&self) -> Option<EntryId> {
        self.entry_id(self.commit).filter(|entry| entry.index > 0)
    }

    /// The term of an entry that is in memory, or of the last one before those.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index == self.base_index {
            return Some(self.base_term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Whether a candidate's log that ends with this entry is at least as up-to-date as this one.
    pub(crate) fn is_up_to_date(&self, last: LogPosition) -> bool {
        (last.term, last.index) >= (self.last_term(), self.last_index())
    }

    /// Returns the newest entry at or before `index` whose term is at most `term`: the logs may
    /// match up to there. Returns the base if that entry is no longer in memory.
    pub(crate) fn newest_not_above(&self, index: u64, term: u64) -> LogPosition {
        let end = self.place(index.saturating_add(1)).unwrap_or(0).min(self.entries.len());
        // Terms never decrease along the log.
        let end = self.entries.partition_point(|entry| entry.term <= term).min(end);
        match end.checked_sub(1).and_then(|last| self.entries.get(last)) {
            Some(entry) => LogPosition { index: entry.index, term: entry.term },
            None => LogPosition { index: self.base_index, term: self.base_term },
        }
    }

    /// Appends an entry, which must be the next one.
    pub(crate) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.index, self.last_index() + 1, "the log has no gaps");
        self.leader_history.follow(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the entry at `from` and all later ones. None of them may be committed.
    pub(crate) fn truncate(&mut self, from: u64) {
        assert!(from > self.commit, "entry {from} is committed, and must stay");
        let Some(place) = self.place(from) else { return };
        self.entries.truncate(place);
        self.leader_history.truncate(from);
        let last = self.last_index();
        self.handed_to_persist = self.handed_to_persist.min(last);
        self.durable = self.durable.min(last);
        self.check();
    }

    /// Returns entries from `from` on, up to `size_max` bytes but at least one, if there is any.
    pub(crate) fn slice(&self, from: u64, size_max: usize) -> Vec<Entry> {
        let Some(start) = self.place(from).filter(|start| *start < self.entries.len()) else {
            return Vec::new();
        };
        let mut size = 0_usize;
        let fits = self.entries.range(start..).take_while(|entry| {
            let first = size == 0;
            size += entry.size();
            first || size <= size_max
        });
        let count = fits.count();
        self.entries.range(start..start + count).cloned().collect()
    }

    /// Returns the entries that were not handed out to be persisted yet.
    pub(crate) fn take_unpersisted(&mut self) -> Vec<Entry> {
        let from = self.handed_to_persist + 1;
        self.handed_to_persist = self.last_index();
        self.check();
        self.slice(from, usize::MAX)
    }

    /// All entries up to `index` are durable.
    pub(crate) fn persisted(&mut self, index: u64) {
        self.durable = self.durable.max(index.min(self.handed_to_persist));
        self.check();
    }

    /// All entries up to `index` are committed. Returns the previous commit index if it has
    /// changed.
    pub(crate) fn commit_to(&mut self, index: u64) -> Option<u64> {
        let before = self.commit;
        self.commit = before.max(index.min(self.last_index()));
        self.check();
        (self.commit > before).then_some(before)
    }

    /// Returns the entries that are committed and durable, and were not handed out to be applied
    /// yet.
    pub(crate) fn take_committed(&mut self) -> Vec<Entry> {
        let end = self.settled();
        let Some(start) = self.place(self.handed_to_apply + 1) else { return Vec::new() };
        let Some(stop) = self.place(end + 1).filter(|stop| *stop > start) else {
            return Vec::new();
        };
        self.handed_to_apply = end;
        self.check();
        self.entries.range(start..stop.min(self.entries.len())).cloned().collect()
    }

    /// All entries up to `index` are applied. Keeps up to `kept_size_max` bytes of them for slow
    /// followers, and up to [`LAGGING_FACTOR`] times as much of those after `wanted_from`. Frees
    /// the rest gradually, so that no call takes long.
    pub(crate) fn applied_to(&mut self, index: u64, kept_size_max: usize, wanted_from: u64) {
        let index = index.min(self.handed_to_apply);
        let mut freed_max = FREED_MAX + index.saturating_sub(self.applied);
        if index > self.applied {
            let start = self.place(self.applied + 1).unwrap_or(0);
            let stop = self.place(index + 1).unwrap_or(0).min(self.entries.len());
            let sizes = self.entries.range(start.min(stop)..stop).map(Entry::size);
            self.applied_size += sizes.sum::<usize>();
            self.applied = index;
        }
        while self.base_index < self.applied && self.applied_size > kept_size_max && freed_max > 0 {
            freed_max -= 1;
            let wanted = self.base_index >= wanted_from;
            if wanted && self.applied_size <= kept_size_max.saturating_mul(LAGGING_FACTOR) {
                break;
            }
            let Some(entry) = self.entries.pop_front() else { break };
            (self.base_index, self.base_term) = (entry.index, entry.term);
            self.applied_size -= entry.size();
        }
        if self.entries.capacity() > SPARE_MAX + 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
        self.check();
    }

    /// Replaces the log with a snapshot.
    pub(crate) fn reset(&mut self, meta: &SnapshotMeta) {
        let (index, term) = (meta.index, meta.term);
        *self = Self {
            base_index: index,
            base_term: term,
            entries: VecDeque::new(),
            handed_to_persist: index,
            durable: index,
            commit: index,
            handed_to_apply: index,
            applied: index,
            applied_size: 0,
            leader_history: meta.leader_history.clone(),
        };
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::storage::wal_record::EntryKind;

    fn entry(index: u64, term: u64) -> Entry {
        let payload = Bytes::from_static(b"0123456789");
        Entry { index, term, time_ms: 0, kind: EntryKind::Command, payload }
    }

    #[test]
    fn what_was_cut_is_persisted_anew() {
        let mut log = Log::new(None, vec![entry(1, 1), entry(2, 1), entry(3, 1)], 0);
        assert_eq!((log.durable(), log.take_unpersisted()), (3, vec![]));
        log.truncate(2);
        assert_eq!((log.last_index(), log.durable()), (1, 1));
        log.push(entry(2, 2));
        assert_eq!(log.take_unpersisted(), [entry(2, 2)]);
        log.persisted(3);
        assert_eq!(log.durable(), 2);
        let position = |index, term| LogPosition { index, term };
        assert_eq!(log.newest_not_above(9, 1), position(1, 1));
        assert_eq!(log.newest_not_above(9, 2), position(2, 2));
        assert_eq!(log.newest_not_above(1, 9), position(1, 1));
        assert_eq!(log.newest_not_above(9, 0), position(0, 0));
    }

    #[test]
    fn only_what_is_committed_and_durable_is_applied() {
        let mut log = Log::new(None, Vec::new(), 0);
        (1..=4).for_each(|index| log.push(entry(index, 1)));
        assert_eq!(log.take_unpersisted().len(), 4);
        assert_eq!(log.commit_to(3), Some(0));
        assert_eq!(log.take_committed(), []);
        log.persisted(2);
        assert_eq!(log.take_committed(), [entry(1, 1), entry(2, 1)]);
        log.persisted(4);
        assert_eq!(log.take_committed(), [entry(3, 1)]);
        assert_eq!(log.commit_to(9), Some(3));
        assert_eq!(log.take_committed(), [entry(4, 1)]);
    }

    #[test]
    fn what_is_kept_is_bounded_by_its_size() {
        let mut log = Log::new(None, Vec::new(), 0);
        (1..=2_000).for_each(|index| log.push(entry(index, 1)));
        log.take_unpersisted();
        log.persisted(2_000);
        log.commit_to(2_000);
        log.take_committed();
        log.applied_to(50, 740, u64::MAX);
        assert_eq!((log.base_index(), log.term(40), log.term(39)), (40, Some(1), None));
        log.applied_to(60, 740, 45);
        assert_eq!(log.base_index(), 45, "a snapshot is on its way");
        log.applied_to(1_000, 740, 45);
        assert_eq!(log.base_index(), 1_000 - 320, "but so many times as much at most");
        assert_eq!(log.slice(1_001, 150).len(), 2);
        assert_eq!(log.slice(1_001, 0).len(), 1);
        assert_eq!(log.slice(2_001, 150).len(), 0);
    }
}
