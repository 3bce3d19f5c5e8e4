//! Decides which batches belong to aborted transactions, and which markers are still needed. Pure.
//!
//! A pass shows all batches in log order. Batches of aborted transactions are removed. A marker may
//! be removed when none of its transaction's batches is left, but only `delete.retention.ms` later,
//! so that a reader who has seen a batch sees its marker too.

use std::collections::{BTreeMap, BTreeSet};

use crate::log::producers::marker::Marker;
use crate::segment::aborted_index::AbortedEntry;

/// A transaction whose marker comes later in the log.
#[derive(Clone, Copy, Debug)]
struct Aborted {
    entry: AbortedEntry,
    /// The log still has a batch of it.
    was_seen: bool,
}

/// The transactions at the current position of a pass.
#[derive(Debug, Default)]
pub(crate) struct CleanedTransactions {
    /// Aborted transactions that begin later, by first offset and producer ID.
    ahead: BTreeMap<(i64, i64), AbortedEntry>,
    /// Open aborted transactions, by producer ID.
    aborted: BTreeMap<i64, Aborted>,
    /// Producers with batches of a transaction that was not aborted.
    committed: BTreeSet<i64>,
}

/// What happens to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchDecision {
    /// The batch stays, or only some of its records do.
    Keep,
    /// The batch belongs to an aborted transaction, or is a marker that is not needed any more.
    Discard,
    /// An abort marker that is still needed, with its `.txnindex` entry.
    KeepAborted(AbortedEntry),
}

impl CleanedTransactions {
    /// Starts before all of these transactions.
    pub(crate) fn new(aborted: impl IntoIterator<Item = AbortedEntry>) -> Self {
        let ahead =
            aborted.into_iter().map(|entry| ((entry.first_offset, entry.producer_id), entry));
        Self { ahead: ahead.collect(), ..Self::default() }
    }

    /// Opens the aborted transactions that begin at or before `offset`.
    fn pass(&mut self, offset: i64) {
        while let Some(first) = self.ahead.first_entry()
            && first.key().0 <= offset
        {
            let entry = first.remove();
            self.aborted.entry(entry.producer_id).or_insert(Aborted { entry, was_seen: false });
        }
    }

    /// The next batch has data.
    pub(crate) fn see_data(
        &mut self,
        producer_id: i64,
        last_offset: i64,
        transactional: bool,
    ) -> BatchDecision {
        self.pass(last_offset);
        if !transactional {
            return BatchDecision::Keep;
        }
        if let Some(aborted) = self.aborted.get_mut(&producer_id) {
            aborted.was_seen = true;
            return BatchDecision::Discard;
        }
        self.committed.insert(producer_id);
        BatchDecision::Keep
    }

    /// The next batch is a control batch.
    pub(crate) fn see_control(
        &mut self,
        producer_id: i64,
        offset: i64,
        control: Control,
    ) -> BatchDecision {
        self.pass(offset);
        match control {
            // An earlier pass has emptied the batch.
            Control::Empty => BatchDecision::Discard,
            Control::Other => BatchDecision::Keep,
            Control::Marker(marker) if marker.aborted => match self.aborted.remove(&producer_id) {
                Some(Aborted { entry, was_seen: true }) => BatchDecision::KeepAborted(entry),
                _ => BatchDecision::Discard,
            },
            Control::Marker(_) => match self.committed.remove(&producer_id) {
                true => BatchDecision::Keep,
                false => BatchDecision::Discard,
            },
        }
    }
}

/// The content of a control batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    Marker(Marker),
    Other,
    Empty,
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABORT: Control = Control::Marker(Marker { aborted: true, coordinator_epoch: 0 });
    const COMMIT: Control = Control::Marker(Marker { aborted: false, coordinator_epoch: 0 });

    fn entry(producer_id: i64, first_offset: i64, last_offset: i64) -> AbortedEntry {
        AbortedEntry { producer_id, first_offset, last_offset, last_stable_offset: last_offset + 1 }
    }

    #[test]
    fn aborted_batches_go_and_their_marker_stays_while_there_are_any() {
        let aborted = entry(7, 10, 30);
        let mut log = CleanedTransactions::new([aborted]);
        assert_eq!(log.see_data(7, 5, true), BatchDecision::Keep, "an earlier one, committed");
        assert_eq!(log.see_control(7, 6, COMMIT), BatchDecision::Keep);
        assert_eq!(log.see_data(7, 10, true), BatchDecision::Discard);
        assert_eq!(log.see_data(8, 12, true), BatchDecision::Keep, "another producer");
        assert_eq!(log.see_data(7, 20, true), BatchDecision::Discard);
        assert_eq!(log.see_control(7, 30, ABORT), BatchDecision::KeepAborted(aborted));
        assert_eq!(log.see_control(8, 31, COMMIT), BatchDecision::Keep);
        assert_eq!(log.see_data(7, 40, true), BatchDecision::Keep, "a later one");
        assert_eq!(log.see_data(9, 41, false), BatchDecision::Keep, "no transaction");
    }

    #[test]
    fn markers_of_transactions_without_batches_go() {
        let mut log = CleanedTransactions::new([entry(7, 10, 30)]);
        assert_eq!(log.see_control(7, 30, ABORT), BatchDecision::Discard);
        assert_eq!(log.see_control(8, 31, COMMIT), BatchDecision::Discard);
        assert_eq!(log.see_control(8, 32, Control::Empty), BatchDecision::Discard);
        assert_eq!(log.see_control(8, 33, Control::Other), BatchDecision::Keep);
    }
}
