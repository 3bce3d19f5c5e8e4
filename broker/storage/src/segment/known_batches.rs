//! Remembers where in a segment the next fetches are likely to begin: at the batch before which an
//! earlier fetch ended, or at the newest append. Such a fetch needs neither the index nor a read of
//! the file to find its position.

use super::batch_scan::ScannedBatch;

/// Few, since each segment has them. Readers that exceed them use the index.
const READERS: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct KnownBatches {
    newest_append: Option<ScannedBatch>,
    /// Oldest first.
    read_ends: Vec<ScannedBatch>,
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

    /// The segment was truncated: other batches may take these positions.
    pub(crate) fn clear(&mut self) {
        *self = Self { version: self.version + 1, ..Self::default() };
    }
}
