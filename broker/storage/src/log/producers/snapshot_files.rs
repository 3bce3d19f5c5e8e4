//! Tracks the producer snapshots (`<offset>.snapshot`) in a log's folder. Recovery and truncation
//! rebuild the producer state from a snapshot and the batches after it, instead of the whole log.
//!
//! Writing a snapshot does not fsync it. `LogSync` does that later, for the offsets in `unsynced`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use tracing::{info, warn};

use super::super::segments::segments_from;
use super::snapshot::{self, snapshot_file};
use super::state::{ProducerState, Producers};
use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::segment::{DELETED_SUFFIX, Segment};

/// A snapshot, and the offset that it was taken at.
#[derive(Debug, Default)]
struct ProducerSnapshot {
    offset: i64,
    producers: Producers,
}

#[derive(Debug)]
pub struct SnapshotFiles {
    file_system: FileSystem,
    folder: PathBuf,
    /// With the CRC that each must have, if that is known.
    offsets: BTreeMap<i64, Option<u32>>,
    /// The offsets of snapshots that were written and may still need an fsync.
    unsynced: BTreeSet<i64>,
}

impl SnapshotFiles {
    /// `offsets` are those of the files in the folder.
    pub fn new(file_system: FileSystem, folder: PathBuf, offsets: BTreeSet<i64>) -> Self {
        let offsets = offsets.into_iter().map(|offset| (offset, None)).collect();
        Self { file_system, folder, offsets, unsynced: BTreeSet::new() }
    }

    /// A snapshot with another CRC is damaged: it is the file of another offset or another log.
    pub(crate) fn expect(&mut self, checksums: impl Iterator<Item = (i64, u32)>) {
        for (offset, crc) in checksums {
            self.offsets.entry(offset).and_modify(|known| *known = Some(crc));
        }
    }

    pub(crate) fn checksums(&self) -> BTreeMap<i64, u32> {
        self.offsets.iter().filter_map(|(offset, crc)| Some((*offset, (*crc)?))).collect()
    }

    /// Returns `Ok(Err(what))` if the snapshot is damaged or missing.
    pub(crate) fn read(&mut self, offset: i64) -> Result<Result<Producers, String>, StorageError> {
        let read = snapshot::read(&self.file_system, &self.folder, offset)?;
        Ok(read.and_then(|(producers, crc)| {
            let expected = self.offsets.get_mut(&offset).map(|known| *known.get_or_insert(crc));
            if expected.is_some_and(|expected| expected != crc) {
                return Err("it is not the file that was written".to_owned());
            }
            Ok(producers)
        }))
    }

    pub(crate) fn newest(&self) -> Option<i64> {
        self.offsets.keys().next_back().copied()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.offsets.contains_key(&offset)
    }

    pub fn write(&mut self, offset: i64, producers: &Producers) -> Result<(), StorageError> {
        let crc = snapshot::write(&self.file_system, &self.folder, offset, producers)?;
        self.offsets.insert(offset, Some(crc));
        self.unsynced.insert(offset);
        Ok(())
    }

    /// The newest snapshot at `offset` or before it; no producers at offset 0 if there is none.
    /// Removes damaged ones.
    fn newest_until(&mut self, offset: i64) -> Result<ProducerSnapshot, StorageError> {
        while let Some((&offset, _)) = self.offsets.range(..=offset).next_back() {
            match self.read(offset)? {
                Ok(producers) => return Ok(ProducerSnapshot { offset, producers }),
                Err(what) => {
                    let file = snapshot_file(&self.folder, offset);
                    // A power cut often empties a snapshot that was not synced yet.
                    if file.metadata().is_ok_and(|found| found.len() == 0) {
                        info!(file = %file.display(), "removing an empty producer snapshot");
                    } else {
                        let file = file.display();
                        warn!(%file, %what, "removing a damaged producer snapshot");
                    }
                    self.remove(offset)?;
                }
            }
        }
        Ok(ProducerSnapshot::default())
    }

    /// Rebuilds the producer state: loads the newest snapshot at or before `offset`, then replays
    /// the batches from there to the end of `segments`, even if that is after `offset`.
    pub fn replay(
        &mut self,
        segments: &[Arc<Segment>],
        offset: i64,
    ) -> Result<ProducerState, StorageError> {
        self.replay_range(segments, offset..i64::MAX)
    }

    /// [`SnapshotFiles::replay`] from the start of `offsets`, without batches beyond their end.
    pub(crate) fn replay_range(
        &mut self,
        segments: &[Arc<Segment>],
        offsets: Range<i64>,
    ) -> Result<ProducerState, StorageError> {
        let snapshot = self.newest_until(offsets.start)?;
        let mut state = ProducerState::new(snapshot.producers);
        for segment in segments_from(segments, snapshot.offset) {
            state.replay(segment, snapshot.offset..offsets.end)?;
        }
        Ok(state)
    }

    fn remove(&mut self, offset: i64) -> Result<(), StorageError> {
        let path = snapshot_file(&self.folder, offset);
        self.file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
        self.offsets.remove(&offset);
        self.unsynced.remove(&offset);
        Ok(())
    }

    /// Deletes the snapshots whose offsets match. After a truncation, a snapshot beyond the log's
    /// end must go: it describes batches that no longer exist, and a later replay could load it.
    pub(crate) fn remove_if(
        &mut self,
        is_unwanted: impl Fn(i64) -> bool,
    ) -> Result<(), StorageError> {
        let unwanted: Vec<i64> =
            self.offsets.keys().copied().filter(|&offset| is_unwanted(offset)).collect();
        unwanted.into_iter().try_for_each(|offset| self.remove(offset))
    }

    /// Renames the snapshot of a segment that is being deleted. Returns the file to remove later.
    pub(crate) fn rename_deleted(&mut self, offset: i64) -> Result<Option<PathBuf>, StorageError> {
        if self.offsets.remove(&offset).is_none() {
            return Ok(None);
        }
        self.unsynced.remove(&offset);
        let from = snapshot_file(&self.folder, offset);
        if !self.file_system.exists(&from) {
            return Ok(None);
        }
        let mut to = from.clone().into_os_string();
        to.push(DELETED_SUFFIX);
        let renamed = self.file_system.rename(&from, to.as_ref());
        renamed.map_err(StorageError::io("rename", &from))?;
        Ok(Some(to.into()))
    }

    pub(crate) fn unsynced(&self) -> &BTreeSet<i64> {
        &self.unsynced
    }

    pub(crate) fn note_synced(&mut self, offset: i64) {
        self.unsynced.remove(&offset);
    }
}
