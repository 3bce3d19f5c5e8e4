//! The transactions that hold back a log's last stable offset.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::entry::{CompletedTransaction, ProducerEntry};

/// The transactions of one log that are not final yet. The writer records them; fetches ask for the
/// first unstable offset without waiting for an append.
#[derive(Debug, Default)]
pub struct UnstableTransactions {
    transactions: Mutex<Transactions>,
}

#[derive(Debug, Default)]
struct Transactions {
    /// Without a marker: first offset → timestamp of the first batch. After a restart or a
    /// truncation, it is that of the last one.
    open: BTreeMap<i64, i64>,
    /// The marker is not below the high watermark yet: first offset → offset of the marker.
    unreplicated: BTreeMap<i64, i64>,
}

impl UnstableTransactions {
    pub fn begin(&self, first_offset: i64, timestamp: i64) {
        self.transactions.lock().open.insert(first_offset, timestamp);
    }

    /// Records a marker. Returns the last stable offset regardless of the high watermark, which is
    /// what `.txnindex` stores.
    pub fn complete(&self, completed: &CompletedTransaction) -> i64 {
        let mut transactions = self.transactions.lock();
        transactions.open.remove(&completed.first_offset);
        transactions.unreplicated.insert(completed.first_offset, completed.last_offset);
        transactions.open.keys().next().copied().unwrap_or(completed.last_offset + 1)
    }

    /// Markers below the high watermark are final.
    pub fn advance_high_watermark(&self, high_watermark: i64) {
        self.transactions.lock().unreplicated.retain(|_, marker| *marker >= high_watermark);
    }

    /// Where the oldest transaction begins that is open or whose marker is not replicated.
    pub fn first_unstable_offset(&self) -> Option<i64> {
        let transactions = self.transactions.lock();
        let open = transactions.open.keys().next();
        let unreplicated = transactions.unreplicated.keys().next();
        open.into_iter().chain(unreplicated).min().copied()
    }

    /// How many transactions have no marker.
    pub(crate) fn open_count(&self) -> usize {
        self.transactions.lock().open.len()
    }

    /// Whether a transaction has been open for longer than `max_age_ms`, by the timestamps of its
    /// records. Transactions without timestamps do not count.
    pub(crate) fn has_late(&self, now_ms: i64, max_age_ms: i64) -> bool {
        let transactions = self.transactions.lock();
        let mut started = transactions.open.values().filter(|timestamp| **timestamp >= 0);
        started.any(|timestamp| now_ms.saturating_sub(*timestamp) > max_age_ms)
    }

    /// Starts over with the transactions that are open in `producers`. Of those that have ended,
    /// keeps the ones whose marker is before `end`.
    pub fn reset(&self, producers: &BTreeMap<i64, ProducerEntry>, end: i64) {
        let open = producers.values();
        let open =
            open.filter_map(|entry| Some((entry.current_txn_first_offset?, entry.last_timestamp)));
        let mut transactions = self.transactions.lock();
        transactions.open = open.collect();
        transactions.unreplicated.retain(|_, marker| *marker < end);
    }

    /// Takes over the transactions of `other` that have ended and are not final.
    pub(crate) fn adopt_unreplicated(&self, other: &Self) {
        let unreplicated = std::mem::take(&mut other.transactions.lock().unreplicated);
        self.transactions.lock().unreplicated = unreplicated;
    }
}
