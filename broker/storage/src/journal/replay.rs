//! Writes the commits that a crash left in a journal into their segments, before any log is opened.
//! Recovery then finds the files as if they had been synced. A crash during the replay does no
//! harm: the journal is removed only when the segments are on disk.
//!
//! Kafka, or a build without a journal, may have used the directory since the crash. So an entry is
//! skipped if it lies before the log's recovery point, or if its segment is gone or conflicts with
//! it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ottla_common::types::{TopicId, Uuid};
use ottla_protocol::record_batch::BatchHeader;
use tracing::{info, warn};

use super::super::error::StorageError;
use super::super::segment::segment_file;
use super::format::{BLOCK_BYTES, COMMIT_HEADER_BYTES, CommitHeader, EntryPlace, LapId};
use super::{Journal, file};
use crate::disk::files::{DataFile, FileSystem};
use crate::disk::folder_names::parse_folder;
use crate::disk::volume::sync_files;
use crate::formats::checkpoints::{CheckpointOffsets, Content, read_topic_id};
use crate::segment::batch_scan::{BatchScan, LOOKUP_PIECE_BYTES, ScanError};

impl Journal {
    /// Replays and removes the files that the last run left.
    ///
    /// # Errors
    /// If the disk fails. The files are kept for the next start.
    pub fn replay(&self, recovery_points: &CheckpointOffsets) -> Result<(), StorageError> {
        let mut laps = Vec::new();
        for path in file::paths(&self.dir).iter().filter(|path| self.file_system.exists(path)) {
            let found = LapReader::open(&self.file_system, path);
            laps.extend(found.map_err(StorageError::io("read", path))?);
        }
        // A lap is the commits in one file. The older goes first: an entry needs all bytes before
        // it.
        laps.sort_by_key(|lap| lap.id.number);
        let mut replay = Replay { journal: self, recovery_points, segments: BTreeMap::new() };
        for lap in &laps {
            lap.for_each_entry(|place, batches| replay.apply(place, batches))?;
        }
        let files: Vec<&DataFile> = replay.segments.values().flatten().map(|it| &it.file).collect();
        sync_files(self.volume.as_deref(), &files)?;
        if !files.is_empty() {
            info!(directory = %self.dir.display(), segments = files.len(), "replayed the journal");
        }
        self.remove_files()
    }

    /// Removes the files that lie beside the mark of a clean stop. Our own clean stop leaves none,
    /// so another program has recovered the logs without them.
    pub fn discard(&self) -> Result<(), StorageError> {
        if file::paths(&self.dir).iter().any(|path| self.file_system.exists(path)) {
            let directory = self.dir.display();
            warn!(%directory, "removing a journal: another program has used the directory since");
        }
        self.remove_files()
    }
}

struct LapReader {
    id: LapId,
    file: DataFile,
}

impl LapReader {
    /// `None` if the file has no commits.
    fn open(file_system: &FileSystem, path: &Path) -> io::Result<Option<Self>> {
        let file = file_system.open(path)?;
        Ok(header_at(&file, 0)?.map(|first| Self { id: first.lap, file }))
    }

    fn for_each_entry(
        &self,
        mut each: impl FnMut(&EntryPlace<'_>, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let unreadable = || StorageError::io("read", self.file.path());
        let (mut position, mut commit) = (0, Vec::new());
        while let Some(header) = header_at(&self.file, position).map_err(unreadable())?
            && header.lap == self.id
        {
            commit.resize(header.size, 0);
            let count = self.file.read_at(&mut commit, position).map_err(unreadable())?;
            commit.truncate(count);
            // A commit that is incomplete was not acknowledged.
            let Some(entries) = header.entries(&commit) else { break };
            entries.iter().try_for_each(|(place, batches)| each(place, batches))?;
            position += header.size.next_multiple_of(BLOCK_BYTES) as u64;
        }
        Ok(())
    }
}

fn header_at(file: &DataFile, position: u64) -> io::Result<Option<CommitHeader>> {
    let mut bytes = [0; COMMIT_HEADER_BYTES];
    let count = file.read_at(&mut bytes, position)?;
    Ok(bytes.get(..count).and_then(CommitHeader::parse))
}

struct Replay<'a> {
    journal: &'a Journal,
    recovery_points: &'a CheckpointOffsets,
    /// By path; `None` if the segment does not exist.
    segments: BTreeMap<PathBuf, Option<ReplayedSegment>>,
}

struct ReplayedSegment {
    file: DataFile,
    topic_id: TopicId,
    /// An entry did not fit, so the later ones do not either.
    is_skipped: bool,
}

impl Replay<'_> {
    fn apply(&mut self, place: &EntryPlace<'_>, batches: &[u8]) -> Result<(), StorageError> {
        let Some(topic_partition) = parse_folder(place.folder_name) else { return Ok(()) };
        let recovery_point = self.recovery_points.get(&topic_partition);
        if recovery_point.is_some_and(|offset| place.end_offset <= *offset) {
            return Ok(());
        }
        let folder = self.journal.dir.join(place.folder_name);
        let path = segment_file(&folder, place.base_offset, ".log");
        if !self.segments.contains_key(&path) {
            let opened = ReplayedSegment::open(&self.journal.file_system, &folder, &path)?;
            self.segments.insert(path.clone(), opened);
        }
        // Retention deletes segments without regard to the journal.
        let Some(Some(segment)) = self.segments.get_mut(&path) else { return Ok(()) };
        segment.write(place, batches).map_err(StorageError::io("replay the journal into", &path))
    }
}

impl ReplayedSegment {
    fn open(
        file_system: &FileSystem,
        folder: &Path,
        path: &Path,
    ) -> Result<Option<Self>, StorageError> {
        if !file_system.exists(path) {
            return Ok(None);
        }
        let topic_id = match read_topic_id(file_system, folder)? {
            Content::Found(topic_id) => topic_id,
            Content::Missing | Content::Damaged(_) => Uuid::ZERO,
        };
        let file = file_system.open(path).map_err(StorageError::io("open", path))?;
        Ok(Some(Self { file, topic_id, is_skipped: false }))
    }

    /// Writes even what the file seems to have: after a failed sync, the page cache shows data that
    /// is not on disk.
    fn write(&mut self, place: &EntryPlace<'_>, batches: &[u8]) -> io::Result<()> {
        if self.is_skipped {
            return Ok(());
        }
        if let Some(reason) = self.conflict(place, batches)? {
            let (file, position) = (self.file.path().display(), place.position);
            warn!(%file, position, reason, "not replaying the journal into a segment");
            self.is_skipped = true;
            return Ok(());
        }
        self.file.write_all_at(batches, place.position)
    }

    /// Why the batches do not belong into the file as it is.
    fn conflict(&self, place: &EntryPlace<'_>, batches: &[u8]) -> io::Result<Option<&'static str>> {
        let are_ids_known = !self.topic_id.is_zero() && !place.topic_id.is_zero();
        if are_ids_known && self.topic_id != place.topic_id {
            return Ok(Some("it belongs to another topic"));
        }
        let length = self.file.length()?;
        if length < place.position {
            return Ok(Some("it has lost batches that were on disk"));
        }
        let mut scan = BatchScan::new(&self.file, place.position, length, LOOKUP_PIECE_BYTES);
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
