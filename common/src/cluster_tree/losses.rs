//! The znode that remembers what a partition has lost. It outlasts the replicas that noticed the
//! loss, and tells all replicas how the transactions ended whose markers may be among the records.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{codec, decode, encode};
use crate::types::TopicId;

/// Keeps the znode small. Further ranges widen the last one.
const RANGES_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionLosses {
    /// In the order in which they were noticed.
    pub records: Vec<LostRecords>,
    pub transactions: Vec<InterruptedTransaction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRecords {
    pub first_offset: i64,
    /// `None` if the log may have lost its end. New records reuse those offsets.
    pub next_offset: Option<i64>,
    pub noticed_at_ms: i64,
    pub is_acknowledged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionOutcome {
    Committed,
    Aborted,
    /// It gets no marker in the gap, and so ends with its producer's next one.
    Continued,
}

/// A transaction that was open where a gap of lost records begins. It has all that its marker is
/// made of, so that every replica builds the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterruptedTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    /// Of its last batch before the gap.
    pub timestamp: i64,
    /// From its first record to behind its last one before the gap.
    pub offsets: Range<i64>,
    pub gap: Range<i64>,
    /// `None` until an operator decides.
    pub outcome: Option<TransactionOutcome>,
}

impl InterruptedTransaction {
    pub fn is_same(&self, other: &Self) -> bool {
        (self.producer_id, &self.gap) == (other.producer_id, &other.gap)
    }

    pub fn needs_marker(&self) -> bool {
        matches!(self.outcome, Some(TransactionOutcome::Committed | TransactionOutcome::Aborted))
    }

    /// Whether the gap has an offset for the marker of each of its transactions that needs one.
    pub fn markers_fit<'a>(all: impl IntoIterator<Item = &'a Self>, gap: &Range<i64>) -> bool {
        let markers = all.into_iter().filter(|it| it.gap == *gap && it.needs_marker()).count();
        i64::try_from(markers).is_ok_and(|markers| markers <= gap.end - gap.start)
    }
}

impl LostRecords {
    /// Follows the partition's name.
    pub fn sentence(&self) -> String {
        let first = self.first_offset;
        match self.next_offset {
            Some(next) => format!("has lost the records at offsets {first} to {}", next - 1),
            None => format!("may have lost records from offset {first} on"),
        }
    }

    fn covers(&self, other: &Self) -> bool {
        match (self.next_offset, other.next_offset) {
            (Some(next), Some(other_next)) => {
                self.first_offset <= other.first_offset && other_next <= next
            }
            // A log may lose its end again at the same offset.
            (None, None) => self.first_offset == other.first_offset && !self.is_acknowledged,
            _ => false,
        }
    }
}

impl PartitionLosses {
    pub const PARENT: &str = "/brokers/losses";

    pub fn path(topic_id: TopicId, partition: i32) -> String {
        format!("{}/{topic_id}.{partition}", Self::PARENT)
    }

    codec!(encode, decode);

    pub fn unacknowledged(&self) -> impl Iterator<Item = &LostRecords> {
        self.records.iter().filter(|lost| !lost.is_acknowledged)
    }

    /// Whether this very report is among them, acknowledged or not.
    pub fn knows(&self, lost: &LostRecords) -> bool {
        let key = |it: &LostRecords| (it.first_offset, it.next_offset, it.noticed_at_ms);
        self.records.iter().any(|known| key(known) == key(lost))
    }

    /// Does nothing if the loss is known.
    pub fn add_records(&mut self, lost: LostRecords) {
        if self.records.iter().any(|known| known.covers(&lost)) {
            return;
        }
        if lost.next_offset.is_none() {
            // New records reuse these offsets, and may be lost too.
            let is_reused = |known: &LostRecords| known.next_offset > Some(lost.first_offset);
            self.records.retain(|known| !known.is_acknowledged || !is_reused(known));
        }
        let is_full = self.records.len() >= RANGES_MAX && lost.next_offset.is_some();
        match self.records.iter_mut().rfind(|last| is_full && last.next_offset.is_some()) {
            Some(last) => {
                let first_offset = last.first_offset.min(lost.first_offset);
                let next_offset = last.next_offset.max(lost.next_offset);
                *last = LostRecords { first_offset, next_offset, ..lost };
            }
            None => self.records.push(lost),
        }
    }

    /// The first outcome stands.
    pub fn add_transaction(&mut self, transaction: &InterruptedTransaction) {
        match self.transactions.iter_mut().find(|known| known.is_same(transaction)) {
            Some(known) => known.outcome = known.outcome.or(transaction.outcome),
            None => self.transactions.push(transaction.clone()),
        }
    }

    /// Forgets what retention has passed, except for losses that nobody has acknowledged.
    pub fn forget_before(&mut self, log_start_offset: i64) {
        self.transactions.retain(|known| known.gap.start > log_start_offset);
        self.records.retain(|known| {
            !known.is_acknowledged
                || known.next_offset.unwrap_or(known.first_offset) >= log_start_offset
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(first_offset: i64, next_offset: Option<i64>) -> LostRecords {
        LostRecords { first_offset, next_offset, noticed_at_ms: 1, is_acknowledged: false }
    }

    fn acknowledge(losses: &mut PartitionLosses) {
        losses.records.iter_mut().for_each(|lost| lost.is_acknowledged = true);
    }

    #[test]
    fn an_acknowledged_range_is_not_reported_again_but_a_new_loss_is() {
        let mut losses = PartitionLosses::default();
        [lost(10, Some(20)), lost(30, None), lost(30, None)]
            .into_iter()
            .for_each(|each| losses.add_records(each));
        assert_eq!(losses.records.len(), 2);
        acknowledge(&mut losses);
        [lost(10, Some(19)), lost(30, Some(31)), lost(10, Some(21)), lost(30, None)]
            .into_iter()
            .for_each(|each| losses.add_records(each));
        let open: Vec<_> = losses.unacknowledged().copied().collect();
        assert_eq!(open, [lost(30, Some(31)), lost(10, Some(21)), lost(30, None)]);
        losses.forget_before(100);
        assert_eq!(losses.records, open);
    }

    #[test]
    fn ranges_beyond_the_limit_are_still_reported() {
        let mut losses = PartitionLosses::default();
        (0..100).for_each(|number| losses.add_records(lost(10 * number, Some(10 * number + 1))));
        acknowledge(&mut losses);
        losses.add_records(lost(2000, Some(2001)));
        assert_eq!(losses.records.len(), RANGES_MAX);
        assert_eq!(losses.unacknowledged().collect::<Vec<_>>(), [&lost(990, Some(2001))]);
    }

    #[test]
    fn version_1_is_read() {
        let data = include_bytes!("../../../tests/released/partition-losses.json");
        let losses = PartitionLosses::decode(data).unwrap();
        assert_eq!(losses.encode(), data.trim_ascii());
        assert_eq!(losses.transactions[0].outcome, Some(TransactionOutcome::Aborted));
    }
}
