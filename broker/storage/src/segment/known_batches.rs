//! Remembers where in a segment the next fetches are likely to begin: at the batch before which an
//! earlier fetch ended, or at the newest append. Such a fetch needs neither the index nor a read of
//! the file to find its position.

use super::batch_scan::ScannedBatch;

/// Few, since each segment has them. Readers that exceed them use the index.
const READERS: usize = 3;

/// Of this many lookups of the same batch in a row, one is verified.
const LOOKUPS_PER_CHECK: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct KnownBatches {
    newest_append: Option<ScannedBatch>,
    /// Oldest first.
    read_ends: Vec<ScannedBatch>,
    /// The position that the last lookups in the index have found, and how many did.
    looked_up: (u64, u32),
    /// Counts calls of [`KnownBatches::clear`].
    version: u64,
}

impl KnownBatches {
    /// The batch that holds `offset`, if it is known.
    pub(crate) fn find(&self, offset: i64) -> Option<ScannedBatch> {
        let mut known = self.newest_append.iter().chain(&self.read_ends);
        known
            .find(|it| (it.header.base_offset..=it.header.last_offset()).contains(&offset))
            .copied()
    }

    /// Returns whether the read is due for verification. A consumer that fails at a bad checksum
    /// tells nobody, but keeps asking for the same offset.
    pub(crate) fn note_read(&mut self, first: &ScannedBatch) -> bool {
        if self.find(first.header.base_offset).is_some() {
            return false;
        }
        let (position, count) = self.looked_up;
        let count = if position == first.position { count.wrapping_add(1) } else { 1 };
        self.looked_up = (first.position, count);
        count % LOOKUPS_PER_CHECK == 2
    }

    pub(crate) fn note_append(&mut self, first: ScannedBatch) {
        self.newest_append = Some(first);
    }

    /// The segment is complete. Later readers find its last batch in the file, and so check it.
    pub(crate) fn forget_append(&mut self) {
        self.newest_append = None;
    }

    /// To be read before the file is, for [`KnownBatches::note_read_end`].
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// A fetch that began at position `start` ended before `next`, which replaces that reader's
    /// earlier entry. Ignored if the segment was truncated since `version` was read.
    pub(crate) fn note_read_end(&mut self, start: u64, next: ScannedBatch, version: u64) {
        if version != self.version {
            return;
        }
        self.read_ends.retain(|it| it.position != start && it.position != next.position);
        if self.read_ends.len() == READERS {
            self.read_ends.remove(0);
        }
        self.read_ends.push(next);
    }

    /// The segment was truncated or repaired: other batches may take these positions.
    pub(crate) fn clear(&mut self) {
        *self = Self { version: self.version + 1, ..Self::default() };
    }
}
