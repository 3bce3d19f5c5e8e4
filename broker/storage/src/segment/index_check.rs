//! Compares a segment's indexes with its batches, and rebuilds them while the segment is in use.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;

use super::aborted_index::AbortedEntry;
use super::batch_scan::ScannedBatch;
use super::damage::Extent;
use super::offset_index::{OffsetEntry, OffsetIndex};
use super::time_index::{TimeEntry, TimeIndex};
use super::{Segment, segment_file};
use crate::disk::device::{DeviceFile, Pace};
use crate::error::StorageError;

/// Has to see all batches of its [`IndexCheck::extent`], in order.
pub(crate) struct IndexCheck {
    pub extent: Extent,
    /// The entries that no batch has confirmed yet. Any spacing is right: the config may change.
    offsets: VecDeque<OffsetEntry>,
    times: VecDeque<TimeEntry>,
    are_files_intact: bool,
    /// What retention takes for the largest timestamp.
    claimed_timestamp: i64,
    max: TimeEntry,
    interval_bytes: u32,
    rebuilt: Vec<(OffsetEntry, TimeEntry)>,
}

impl IndexCheck {
    pub(crate) fn begin(
        segment: &Segment,
        interval_bytes: u32,
        pace: Pace<'_>,
    ) -> io::Result<Self> {
        let state = segment.state.read();
        let offsets = segment.base_offset..state.end_offset;
        let extent = Extent { positions: 0..state.size, offsets };
        let offsets = state.offset_index.entries().contents();
        let times = state.time_index.entries().contents();
        let (aborted, claimed_timestamp) = (state.aborted.content(), state.max.timestamp);
        drop(state);
        let read = |suffix| {
            let path = segment_file(&segment.folder, segment.base_offset, suffix);
            match DeviceFile::open(&segment.file_system, &path, pace) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                opened => opened?.read_range(0..u64::MAX).map(Some),
            }
        };
        let offsets = read(".index")?.and_then(|file| offsets.entries(&file));
        let times = read(".timeindex")?.and_then(|file| times.entries(&file));
        let in_file = read(".txnindex")?.unwrap_or_default();
        let has_aborted = aborted.is_none_or(|aborted| in_file.starts_with(&aborted));
        let are_files_intact = offsets.is_some() && times.is_some() && has_aborted;
        let (offsets, times) = (offsets.into_iter().flatten(), times.into_iter().flatten());
        let state = segment.state.read();
        Ok(Self {
            extent,
            offsets: offsets.map(|entry| state.offset_index.decode(entry)).collect(),
            times: times.map(|entry| state.time_index.decode(entry)).collect(),
            are_files_intact,
            claimed_timestamp,
            max: TimeEntry { timestamp: -1, offset: segment.base_offset },
            interval_bytes,
            rebuilt: Vec::new(),
        })
    }

    pub(crate) fn see(&mut self, batch: &ScannedBatch) {
        let (header, offset) = (&batch.header, batch.header.last_offset());
        if header.max_timestamp > self.max.timestamp && header.records_count > 0 {
            self.max = TimeEntry { timestamp: header.max_timestamp, offset };
        }
        if self.times.front() == Some(&self.max) {
            self.times.pop_front();
        }
        let Ok(position) = u32::try_from(batch.position) else { return };
        let entry = OffsetEntry { offset, position };
        if self.offsets.front() == Some(&entry) {
            self.offsets.pop_front();
        }
        let indexed = self.rebuilt.last().map_or(0, |(last, _)| last.position);
        if position - indexed > self.interval_bytes {
            self.rebuilt.push((entry, self.max));
        }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.are_files_intact
            && self.offsets.is_empty()
            && self.times.is_empty()
            && self.claimed_timestamp == self.max.timestamp
    }
}

impl Segment {
    /// Replaces the indexes by those that the check has made. Needs the writer's lock. After a
    /// crash meanwhile, the files differ from the inventory and are rebuilt again.
    pub(crate) fn rebuild_indexes(&self, check: &IndexCheck) -> Result<(), StorageError> {
        let failed = || self.error("rebuild the indexes of");
        let base_offset = self.base_offset;
        let open = |suffix| {
            let path = segment_file(&self.folder, base_offset, suffix);
            // A new file, since this one may have a bad block, or belong elsewhere.
            self.file_system.remove(&path)?;
            self.damage.open(&self.file_system, &path, None)
        };
        let offsets = open(".index").and_then(|file| OffsetIndex::open(file, base_offset));
        let times = open(".timeindex").and_then(|file| TimeIndex::open(file, base_offset));
        let indexes = (offsets.map_err(failed())?, times.map_err(failed())?);
        let mut state = self.state.write();
        let (size, end_offset, was_closed) = (state.size, state.end_offset, !state.is_loaded());
        (state.offset_index, state.time_index) = indexes;
        self.indexes_synced.store(false, Ordering::Release);
        let mut refill = || {
            state.reset(base_offset).map_err(failed())?;
            for (entry, max) in &check.rebuilt {
                state.offset_index.push(entry.offset, entry.position);
                state.time_index.push(*max).map_err(failed())?;
            }
            state.size = size;
            state.rescan_tail(&self.file, base_offset, check.interval_bytes)
        };
        let refilled = refill();
        (state.size, state.end_offset) = (size, end_offset);
        let aborted = state.aborted.entries().to_vec();
        drop(state);
        refilled?;
        if was_closed {
            self.seal().and_then(|()| self.sync_indexes()).map_err(failed())?;
        }
        let path = segment_file(&self.folder, base_offset, ".txnindex");
        if aborted.is_empty() && !self.file_system.exists(&path) {
            return Ok(());
        }
        self.replace_aborted(aborted)
    }

    /// Needs the writer's lock.
    pub(crate) fn replace_aborted(&self, entries: Vec<AbortedEntry>) -> Result<(), StorageError> {
        let mut state = self.state.write();
        *self.fingerprint.lock() = None;
        let replaced = state.aborted.replace(&self.file_system, entries);
        replaced.map_err(self.error("write the aborted transactions of"))
    }
}
