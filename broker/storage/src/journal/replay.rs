//! Writes the commits that a crash left in a journal into their segments, before any log is opened.
//! Recovery then finds the files as if they had been synced. A crash during the replay does no
//! harm: the journal is removed only when the segments are on disk.
//!
//! The entries of a log that cannot be written to move to `journal.pending`, and that log stays
//! closed until a later start has replayed them. A damaged file is replayed as far as it is intact,
//! and kept.
//!
//! The first entry of a segment may have reached the disk before the segment's name. Replay then
//! creates the file. Retention deletes the oldest segments, and only once the name of the next one
//! is on disk. So a missing segment is new if an earlier one exists, and was deleted if none does.
//!
//! Kafka, or a build without a journal, may have used the directory since the crash. So an entry is
//! skipped if it lies before the log's recovery point, or if its segment conflicts with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use ottla_common::types::{TopicId, TopicPartition, Uuid};
use ottla_protocol::record_batch::BatchHeader;
use tracing::{error, info, warn};

use super::super::error::StorageError;
use super::super::segment::segment_file;
use super::Journal;
use super::file::{DAMAGED_FILE, EARLIER_FILES, FILES, KEPT_FILE, PENDING_FILE};
use super::format::{CommitBuffer, EntryPlace, LapId};
use super::lap_reader::LapReader;
use crate::disk::discard::Discard;
use crate::disk::files::{AroundBadBlocks, DataFile, copy};
use crate::disk::folder_names::parse_folder;
use crate::disk::salvage::salvage;
use crate::disk::trash::Trash;
use crate::disk::volume::{Unsynced, sync_all};
use crate::formats::checkpoints::{CheckpointOffsets, Content, read_topic_id};
use crate::segment::batch_scan::{
    BatchScan, LOOKUP_PIECE_BYTES, SEQUENTIAL_PIECE_BYTES, ScanError,
};

/// What the journal tells about the logs of its directory.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// Offsets that logs had reached on disk.
    pub ends: CheckpointOffsets,
    /// Logs that still lack their entries, and why. They must not be opened.
    pub failed: BTreeMap<TopicPartition, String>,
    /// Entries are lost, and they may have belonged to any log. Call [`Journal::forget_damage`]
    /// once each log has recorded that.
    pub is_damaged: bool,
    /// Logs whose last block was bad, and where it ends unless the journal has supplied it.
    pub bad_ends: BTreeMap<TopicPartition, (PathBuf, u64)>,
}

impl Journal {
    /// Whether the last run left anything to replay.
    pub(crate) fn is_left_over(&self) -> Result<bool, StorageError> {
        let names = [[PENDING_FILE, DAMAGED_FILE], FILES, EARLIER_FILES].concat();
        Ok(!self.present(&names)?.is_empty())
    }

    /// Those of the files that exist. A folder of an earlier name is the log of a topic.
    pub(super) fn present(&self, names: &[&str]) -> Result<Vec<PathBuf>, StorageError> {
        let mut present = Vec::new();
        for path in names.iter().map(|name| self.dir.join(name)) {
            if self.file_system.is_file(&path).map_err(StorageError::io("find", &path))? {
                present.push(path);
            }
        }
        Ok(present)
    }

    /// Replays and removes the files that the last run left.
    ///
    /// # Errors
    /// If the disk fails. The files are kept for the next start.
    pub(crate) fn replay(
        &self,
        recovery_points: &CheckpointOffsets,
        trash: &Trash,
    ) -> Result<Replayed, StorageError> {
        let mut laps = Vec::new();
        // Oldest first. Files of both names are left by an earlier version that ran after this one.
        for names in [[PENDING_FILE].as_slice(), &FILES, &EARLIER_FILES] {
            let open = |path: &PathBuf| {
                LapReader::open(&self.file_system, path).map_err(StorageError::io("read", path))
            };
            let mut found = self.present(names)?.iter().map(open).collect::<Result<Vec<_>, _>>()?;
            found.sort_by_key(LapReader::lap_number);
            laps.extend(found);
        }
        let (segments, rolled_folders, outcome) = Default::default();
        let mut replay =
            Replay { journal: self, trash, recovery_points, segments, rolled_folders, outcome };
        for lap in &laps {
            lap.for_each_entry(|place, batches| {
                replay.apply(place, batches);
                Ok(())
            })?;
        }
        let files = replay.segments.values().flat_map(|it| &it.file);
        let files: Vec<_> = files.map(Unsynced::File).collect();
        sync_all(self.volume.as_deref(), &files)?;
        for folder in &replay.rolled_folders {
            self.file_system.sync_folder(folder).map_err(StorageError::io("flush", folder))?;
        }
        if !files.is_empty() {
            info!(directory = %self.dir.display(), segments = files.len(), "replayed the journal");
        }
        let mut outcome = replay.outcome;
        self.retire_replayed(&laps, &outcome.failed.keys().map(ToString::to_string).collect())?;
        outcome.is_damaged = !self.present(&[DAMAGED_FILE])?.is_empty();
        Ok(outcome)
    }

    /// Removes the files, but keeps the entries for the folders in `failed`, and a damaged file.
    fn retire_replayed(
        &self,
        laps: &[LapReader],
        failed: &BTreeSet<String>,
    ) -> Result<(), StorageError> {
        let (pending, aside) = (self.dir.join(PENDING_FILE), format!("{PENDING_FILE}.tmp"));
        let mut files: Vec<PathBuf> = laps.iter().map(|lap| lap.path().to_owned()).collect();
        let damaged = laps.iter().find(|lap| lap.is_damaged()).map(LapReader::path);
        if let Some(path) = damaged {
            error!(
                file = %path.display(),
                "the journal is damaged: any log of its directory may lack its newest records"
            );
            // A copy, since a crash may make the next start need the intact entries again.
            let kept = self.dir.join(DAMAGED_FILE);
            self.copy_file(path, &kept).map_err(StorageError::io("write", &kept))?;
        }
        if !failed.is_empty() {
            let aside = self.dir.join(aside);
            self.copy_entries(laps, failed, &aside)?;
            let renamed = self.file_system.rename(&aside, &pending);
            let synced = renamed.and_then(|()| self.file_system.sync_folder(&self.dir));
            synced.map_err(StorageError::io("write", &pending))?;
            files.retain(|path| *path != pending);
        }
        self.remove_files(&files)
    }

    /// After a crash, `to` is as it was or complete.
    fn copy_file(&self, from: &Path, to: &Path) -> io::Result<()> {
        let aside = self.dir.join(format!("{DAMAGED_FILE}.tmp"));
        let (source, target) = (self.file_system.open(from)?, self.file_system.open(&aside)?);
        target.set_length(0)?;
        copy(&AroundBadBlocks::new(&source), 0..source.length()?, &target, 0)?;
        target.sync_data()?;
        self.file_system.rename(&aside, to)?;
        self.file_system.sync_folder(&self.dir)
    }

    /// Writes the entries for some folders to a file of their own, as one lap.
    fn copy_entries(
        &self,
        laps: &[LapReader],
        folders: &BTreeSet<String>,
        path: &Path,
    ) -> Result<(), StorageError> {
        let unwritable = || StorageError::io("write", path);
        let file = self.file_system.open(path).map_err(unwritable())?;
        file.set_length(0).map_err(unwritable())?;
        let salt = getrandom::u64().map_err(io::Error::other).map_err(unwritable())?;
        let (mut commit, mut position) = (CommitBuffer::default(), 0);
        let mut write = |commit: &mut CommitBuffer| -> io::Result<()> {
            let blocks = commit.seal(LapId { number: 1, salt });
            file.write_all_at(blocks, position)?;
            position += blocks.len() as u64;
            commit.clear();
            Ok(())
        };
        for lap in laps {
            lap.for_each_entry(|place, batches| {
                if !folders.contains(place.folder_name) {
                    return Ok(());
                }
                let fill = |room: &mut [u8]| -> io::Result<()> {
                    room.copy_from_slice(batches);
                    Ok(())
                };
                // It fits into an empty commit, since it came from one.
                if !commit.add(place, batches.len(), fill)? {
                    write(&mut commit)?;
                    commit.add(place, batches.len(), fill)?;
                }
                Ok(())
            })?;
        }
        write(&mut commit).and_then(|()| file.sync_data()).map_err(unwritable())
    }

    /// Renames the copy of a damaged file, so that later starts do not report it again.
    pub(crate) fn forget_damage(&self) -> Result<(), StorageError> {
        let from = self.dir.join(DAMAGED_FILE);
        let renamed = self.file_system.rename(&from, &self.dir.join(KEPT_FILE));
        renamed.map_err(StorageError::io("rename", &from))
    }
}

struct Replay<'a> {
    journal: &'a Journal,
    trash: &'a Trash,
    recovery_points: &'a CheckpointOffsets,
    /// By path.
    segments: BTreeMap<PathBuf, ReplayedSegment>,
    /// Those with a segment whose name may not be on disk.
    rolled_folders: BTreeSet<PathBuf>,
    outcome: Replayed,
}

struct ReplayedSegment {
    /// `None` if the segment does not exist. Retention deletes without regard to the journal.
    file: Option<DataFile>,
    /// Of the log; zero if unknown.
    topic_id: TopicId,
    /// An entry did not fit, so the later ones do not either.
    is_skipped: bool,
}

impl Replay<'_> {
    fn apply(&mut self, place: &EntryPlace<'_>, batches: &[u8]) {
        let Some(name) = parse_folder(place.folder_name) else { return };
        let recovery_point = self.recovery_points.get(&name);
        if recovery_point.is_some_and(|offset| place.end_offset <= *offset)
            || self.outcome.failed.contains_key(&name)
        {
            return;
        }
        match self.write(&name, place, batches) {
            Ok(true) => {
                let end = self.outcome.ends.entry(name).or_default();
                *end = place.end_offset.max(*end);
            }
            Ok(false) => {}
            Err(error) => drop(self.outcome.failed.insert(name, error.to_string())),
        }
    }

    /// Returns whether the batches belong to the log.
    fn write(
        &mut self,
        name: &TopicPartition,
        place: &EntryPlace<'_>,
        batches: &[u8],
    ) -> Result<bool, StorageError> {
        let folder = self.journal.dir.join(place.folder_name);
        let path = segment_file(&folder, place.base_offset, ".log");
        if !self.segments.contains_key(&path) {
            let mut opened = ReplayedSegment::open(self.journal, name, &folder, &path)?;
            if place.position == 0 && opened.file.is_none() && !opened.is_of_other_topic(place) {
                let created = self.create_if_new(&mut opened, &folder, &path, place.base_offset);
                created.map_err(StorageError::io("replay the journal into", &path))?;
            }
            if place.position == 0 && opened.file.is_some() {
                self.rolled_folders.insert(folder);
            }
            self.segments.insert(path.clone(), opened);
        }
        let Some(segment) = self.segments.get_mut(&path) else { return Ok(false) };
        let mut written = segment.write(place, batches);
        // A write of a part of a block reads that block too.
        if written.is_err() && segment.file.as_ref().and_then(DataFile::first_failed_read).is_some()
        {
            let (file_system, topic_id) = (&self.journal.file_system, Some(place.topic_id));
            let discard = |reason| Discard::new(self.trash, name, topic_id, reason);
            let has_bad_end = salvage(file_system, &path, &discard)?;
            let file = file_system.open(&path).map_err(StorageError::io("open", &path))?;
            if has_bad_end {
                let length = file.length().map_err(StorageError::io("read", &path))?;
                self.outcome.bad_ends.insert(name.clone(), (path.clone(), length));
            }
            segment.file = Some(file);
            written = segment.write(place, batches);
        }
        let end = place.position + batches.len() as u64;
        if self.outcome.bad_ends.get(name).is_some_and(|bad| bad.0 == path && bad.1 <= end) {
            self.outcome.bad_ends.remove(name);
        }
        written.map_err(StorageError::io("replay the journal into", &path))
    }

    /// Creates a missing segment, unless retention has deleted it or the log has another history.
    fn create_if_new(
        &self,
        missing: &mut ReplayedSegment,
        folder: &Path,
        path: &Path,
        base_offset: i64,
    ) -> io::Result<()> {
        let file_system = &self.journal.file_system;
        if !file_system.exists(folder) {
            return Ok(());
        }
        let files = file_system.list(folder)?.into_iter().map(|file| folder.join(file.name));
        let mut earlier =
            files.filter(|it| it.extension() == path.extension() && it.as_path() < path);
        let Some(previous) = earlier.next_back() else { return Ok(()) };
        let is_continued = !self.segments.get(&previous).is_some_and(|it| it.is_skipped)
            && !has_offsets_from(&file_system.open(&previous)?, base_offset)?;
        if is_continued {
            missing.file = Some(file_system.open(path)?);
        } else {
            let file = path.display();
            warn!(%file, "not replaying the journal into a segment: the log has other batches");
            missing.is_skipped = true;
        }
        Ok(())
    }
}

/// Whether a segment has an intact batch that reaches `offset`.
fn has_offsets_from(file: &DataFile, offset: i64) -> io::Result<bool> {
    let readable = AroundBadBlocks::new(file);
    let mut scan = BatchScan::new(&readable, 0, file.length()?, SEQUENTIAL_PIECE_BYTES);
    loop {
        match scan.next_batch() {
            Ok(Some(batch)) if batch.header.last_offset() >= offset => {
                return scan.has_right_crc(&batch);
            }
            Ok(Some(_)) => {}
            Ok(None) | Err(ScanError::Invalid { .. }) => return Ok(false),
            Err(ScanError::Io(error)) => return Err(error),
        }
    }
}

impl ReplayedSegment {
    fn open(
        journal: &Journal,
        name: &TopicPartition,
        folder: &Path,
        path: &Path,
    ) -> Result<Self, StorageError> {
        let file_system = &journal.file_system;
        let file = match file_system.is_file(path).map_err(StorageError::io("find", path))? {
            true => Some(file_system.open(path).map_err(StorageError::io("open", path))?),
            false => None,
        };
        if file.is_none() && file_system.exists(folder) {
            // The folder may be a link to a disk that is not mounted.
            file_system.list(folder).map_err(StorageError::io("list", folder))?;
        }
        if let Some(volume) = &journal.volume {
            volume.note_folder(folder);
        }
        let topic_id = match read_topic_id(file_system, folder, name)? {
            Content::Found(topic_id) => topic_id,
            Content::Missing | Content::Damaged(_) => Uuid::ZERO,
        };
        Ok(Self { file, topic_id, is_skipped: false })
    }

    /// Writes even what the file seems to have: after a failed sync, the page cache shows data that
    /// is not on disk. If the file ends before the batches, recovery finds the hole and reports it.
    fn write(&mut self, place: &EntryPlace<'_>, batches: &[u8]) -> io::Result<bool> {
        if self.is_skipped {
            return Ok(false);
        }
        if let Some(reason) = self.conflict(place, batches)? {
            let (log, position) = (place.folder_name, place.position);
            warn!(log, position, reason, "not replaying the journal into a segment");
            self.is_skipped = true;
            return Ok(false);
        }
        if let Some(file) = &self.file {
            file.write_all_at(batches, place.position)?;
        }
        Ok(true)
    }

    fn is_of_other_topic(&self, place: &EntryPlace<'_>) -> bool {
        let are_ids_known = !self.topic_id.is_zero() && !place.topic_id.is_zero();
        are_ids_known && self.topic_id != place.topic_id
    }

    /// Why the batches do not belong into the file as it is.
    fn conflict(&self, place: &EntryPlace<'_>, batches: &[u8]) -> io::Result<Option<&'static str>> {
        if self.is_of_other_topic(place) {
            return Ok(Some("it belongs to another topic"));
        }
        let Some(file) = &self.file else { return Ok(None) };
        let mut scan = BatchScan::new(file, place.position, file.length()?, LOOKUP_PIECE_BYTES);
        let mut rest = batches;
        while let Ok(expected) = BatchHeader::parse(rest) {
            let found = match scan.next_batch() {
                Ok(Some(found)) => found,
                Ok(None) | Err(ScanError::Invalid { .. }) => break,
                Err(ScanError::Io(error)) => return Err(error),
            };
            // The CRC does not cover the first fields of a batch, which a torn write may have left
            // as zeros. So only the CRC itself tells other batches from torn ones.
            if found.header.crc != expected.crc {
                return Ok(scan.has_right_crc(&found)?.then_some("it has other batches there"));
            }
            rest = rest.get(expected.size_bytes()..).unwrap_or_default();
        }
        Ok(None)
    }
}
