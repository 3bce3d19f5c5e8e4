//! Works out a log's leader epochs: from their file as far as the inventory vouches for it, and
//! from the batches behind that. No CRC covers a batch's epoch, so its neighbours or the
//! [`epoch_note`](crate::log::epoch_note) have to agree.

use std::sync::Arc;

use ottla_protocol::record_batch::BatchHeader;
use tracing::{debug, info, warn};

use super::{Expected, Recovery};
use crate::error::StorageError;
use crate::formats::checkpoints::{Content, read_epochs};
use crate::formats::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::segment::Segment;
use crate::segment::batch_scan::{BatchScan, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch};

#[derive(Default)]
pub(super) struct StoredEpochs {
    pub epochs: LeaderEpochs,
    /// The batches have epochs that the file lacks.
    pub are_rebuilt: bool,
}

impl Recovery<'_> {
    /// Leaves out the segments that are read later in any case.
    pub(super) fn load_epochs(
        &self,
        segments: &[Arc<Segment>],
    ) -> Result<StoredEpochs, StorageError> {
        let folder = self.folder.display();
        let (mut epochs, right_until) = match read_epochs(&self.file_system, self.folder)? {
            Content::Found(epochs) => {
                match self.expected.and_then(|it| it.vouches_until(&epochs)) {
                    Some(right_until) => (epochs, right_until),
                    None => {
                        self.epochs_checked_until.set(self.expected.map_or(0, Expected::end));
                        return Ok(StoredEpochs { epochs, are_rebuilt: false });
                    }
                }
            }
            Content::Missing if are_empty(segments)? => return Ok(StoredEpochs::default()),
            Content::Missing => {
                // Usual after a crash: the file is first written by the next checkpoint.
                debug!(%folder, "rebuilding the missing leader epoch file");
                (LeaderEpochs::default(), 0)
            }
            Content::Damaged(what) => {
                info!(%folder, %what, "rebuilding the leader epoch file");
                (LeaderEpochs::default(), 0)
            }
        };
        self.epochs_checked_until.set(right_until);
        epochs.truncate_from_end(right_until);
        let in_file = epochs.clone();
        let mut rest = segments;
        while let [segment, later @ ..] = rest {
            let end_offset = later.first().map_or(i64::MAX, |next| next.base_offset());
            let is_read_later = !self.options.was_clean && end_offset > self.options.recovery_point;
            if end_offset > right_until && !is_read_later {
                let read = self.read_epochs_of(segment, later, &mut epochs);
                read.map_err(|error| error.into_storage_error(segment.file()))?;
            }
            rest = later;
        }
        Ok(StoredEpochs { are_rebuilt: in_file != epochs, epochs })
    }

    fn read_epochs_of(
        &self,
        segment: &Segment,
        later: &[Arc<Segment>],
        epochs: &mut LeaderEpochs,
    ) -> Result<(), ScanError> {
        let offsets = segment.base_offset()..later.first().map_or(i64::MAX, |it| it.base_offset());
        let length = segment.file().length()?;
        let mut scan =
            BatchScan::new(segment.file(), 0, length, SEQUENTIAL_PIECE_BYTES).in_order(offsets);
        while let Some(batch) = scan.next_verified()? {
            self.note_epoch(epochs, segment, &batch, later);
        }
        Ok(())
    }

    /// An epoch that damage has raised would hide all later ones, so it does not count against the
    /// checked file, nor if the next batch has a lower one. The segment of a batch whose epoch does
    /// not count is checked before it is served.
    pub(super) fn note_epoch(
        &self,
        epochs: &mut LeaderEpochs,
        segment: &Segment,
        batch: &ScannedBatch,
        later: &[Arc<Segment>],
    ) {
        let BatchHeader { partition_leader_epoch: leader_epoch, base_offset, .. } = batch.header;
        let latest = epochs.latest().map(|latest| latest.leader_epoch);
        let known = epochs.epoch_for_offset(base_offset).or(latest).unwrap_or(-1);
        let is_unchecked = base_offset >= self.epochs_checked_until.get();
        let noted = self.noted_epoch.filter(|noted| noted.start_offset <= base_offset);
        let noted = noted.map(|it| it.leader_epoch).filter(|it| is_unchecked && *it >= known);
        // Batches that were converted from old formats have the epoch -1.
        if leader_epoch == -1 {
            return;
        }
        if let Some(noted) = noted.filter(|noted| *noted != leader_epoch)
            && let next = epochs_behind(segment, batch, later).next()
            && next.is_none_or(|next| next == noted)
        {
            let folder = self.folder.display();
            warn!(%folder, base_offset, leader_epoch, noted, "a batch has a wrong leader epoch");
            if next.is_none() {
                // It is one witness against another.
                self.doubt_from(base_offset);
            }
            epochs.assign(noted, base_offset);
        } else if leader_epoch == known {
            return;
        } else if leader_epoch > known && is_unchecked {
            let mut following = epochs_behind(segment, batch, later);
            let next = following.next();
            let is_lower = |epoch| (known.max(0)..leader_epoch).contains(&epoch);
            // If the one after it agrees with this batch, the next one is the damaged one.
            if !next.is_some_and(is_lower) || following.next() == Some(leader_epoch) {
                epochs.assign(leader_epoch, base_offset);
                let entry = EpochEntry { leader_epoch, start_offset: base_offset };
                self.unconfirmed_epoch.set((next.is_none() && noted.is_none()).then_some(entry));
                return;
            }
        }
        if !self.is_deleted_before(batch.header.next_offset()) {
            self.suspects.borrow_mut().insert(segment.base_offset());
        }
    }
}

/// The epochs in the headers behind a batch, in its segment and the `later` ones.
fn epochs_behind<'a>(
    segment: &'a Segment,
    batch: &ScannedBatch,
    later: &'a [Arc<Segment>],
) -> impl Iterator<Item = i32> + 'a {
    let starts = later.iter().map(|segment| (&**segment, 0));
    std::iter::once((segment, batch.end())).chain(starts).flat_map(|(segment, position)| {
        let mut scan = BatchScan::new(segment.file(), position, u64::MAX, 0);
        std::iter::from_fn(move || Some(scan.next_batch().ok()??.header.partition_leader_epoch))
    })
}

fn are_empty(segments: &[Arc<Segment>]) -> Result<bool, StorageError> {
    for segment in segments {
        if segment.file().length().map_err(segment.error("read"))? > 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
