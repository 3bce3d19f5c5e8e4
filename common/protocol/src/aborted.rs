//! Tells which batches of a `read_committed` read belong to aborted transactions. Consumers, share
//! groups, searches and the count of lag all use it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::record_batch::BatchHeader;

/// A transaction's batches are those of its producer from its first offset to the next marker.
#[derive(Debug)]
pub struct AbortedFilter {
    /// The transactions that have not begun yet, the next one last.
    upcoming: Vec<(i64, i64)>,
    /// The producers whose aborted transaction has begun and whose marker has not come yet.
    aborting: BTreeSet<i64>,
}

impl AbortedFilter {
    /// Takes the producer ID and first offset of each aborted transaction that the read lists.
    pub fn new(mut aborted: Vec<(i64, i64)>) -> Self {
        aborted.sort_unstable_by_key(|(_, first_offset)| Reverse(*first_offset));
        Self { upcoming: aborted, aborting: BTreeSet::new() }
    }

    /// Whether the batch is aborted or a control batch. Must see all batches of the read, in order.
    pub fn hides(&mut self, header: &BatchHeader) -> bool {
        while let Some((producer_id, _)) =
            self.upcoming.pop_if(|(_, first_offset)| *first_offset <= header.last_offset())
        {
            self.aborting.insert(producer_id);
        }
        if header.is_control() {
            // A producer has one transaction at a time, so this marker is the abort.
            self.aborting.remove(&header.producer_id);
            return true;
        }
        header.is_transactional() && self.aborting.contains(&header.producer_id)
    }
}
