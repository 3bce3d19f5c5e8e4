//! Opens a log. What a clean stop left is used as it is; after a crash, everything behind the
//! recovery point is read, checked, and cut where it stops being valid.
//!
//! What lies before the recovery point was on disk. Invalid or missing batches there are damage,
//! not an incomplete write, and everything else is kept (see [`damage`]). Side files (indexes,
//! epochs, snapshots) only repeat what the batches say. They are rebuilt unless the directory's
//! inventory vouches for them ([`expected`]); without an inventory, unless they are plausible.

mod damage;
mod epochs;
mod evidence;
mod expected;
mod gaps;
mod indexes;
mod invalid_bytes;
mod unchecked;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evidence::Evidence;
use expected::Expected;
use ottla_common::types::{TopicId, TopicPartition};
use tracing::warn;

use super::error::{StorageError, is_bad_block};
use super::log::{LoadedLog, Log};
use super::log_config::LogConfig;
use super::offsets::LogOffsets;
use super::segment::{Segment, segment_file};
use crate::dir::log_dirs::LogDir;
use crate::dir::open_options::{OpenOptions, StartMarks};
use crate::disk::discard::{Discard, Reason};
use crate::disk::files::{FileSystem, Syncing};
use crate::disk::salvage::salvage;
use crate::disk::trash::Trash;
use crate::formats::checkpoints::{
    Content, DAMAGED_OFFSETS_FILE, MISSING_OFFSETS_FILE, OffsetRange, PARTITION_METADATA_FILE,
    read_ranges, read_topic_id, write_ranges, write_topic_id,
};
use crate::formats::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::log::damage::{DamageRecord, Difference, EpochDoubts, Unresolved};
use crate::log::epoch_note;
use crate::log::folder::LogFolder;
use crate::log::producers::{ProducerState, ProducerStateManager, SnapshotFiles};
use crate::log::start_mark::StartMark;
use crate::log::temporary_files;
use crate::log::temporary_files::FolderContents;

/// Opens or creates the log of a partition.
///
/// # Errors
/// If the disk fails, or the log is damaged beyond repair.
pub(crate) fn open(
    dir: &Arc<LogDir>,
    topic_partition: TopicPartition,
    config: Arc<LogConfig>,
    options: OpenOptions,
) -> Result<Log, StorageError> {
    let folder = dir.path().join(topic_partition.to_string());
    open_in(dir, folder, topic_partition, config, options)
}

/// Opens or creates a log in a folder that is not named for its partition.
///
/// # Errors
/// If the disk fails, or the log is damaged beyond repair.
pub(super) fn open_in(
    dir: &Arc<LogDir>,
    folder: PathBuf,
    topic_partition: TopicPartition,
    config: Arc<LogConfig>,
    options: OpenOptions,
) -> Result<Log, StorageError> {
    let file_system = dir.file_system();
    let is_new = !file_system.exists(&folder);
    if is_new {
        file_system.create_folder(&folder).map_err(StorageError::io("create", &folder))?;
    }
    dir.note_folder(&folder);
    let stored_id = read_topic_id(file_system, &folder, &topic_partition)?;
    let expected = dir.inventory().known(&topic_partition).map(|known| {
        let topic_id = if let Content::Found(id) = stored_id { Some(id) } else { None };
        Expected::new(known, dir.inventory().is_exact(), topic_id, &options)
    });
    // A folder that is gone takes everything with it; the recovery point tells how much.
    let expected = expected.filter(|_| !is_new);
    let options = expected.as_ref().map_or(options, |expected| expected.complete(options));
    // After a clean stop the note is not needed, and the next append replaces it.
    let is_from_other_version = options.start_marks == StartMarks::Outdated;
    let noted_epoch = if is_new || options.was_clean && !is_from_other_version {
        None
    } else {
        epoch_note::take(file_system, &folder, is_from_other_version || !options.is_same_boot)?
    };
    let evidence = RefCell::new(Evidence::read(file_system, &folder)?);
    let recover = |options| {
        let recovery = Recovery {
            file_system: file_system.clone(),
            trash: dir.trash(),
            name: &topic_partition,
            folder: &folder,
            config: &config,
            options,
            expected: expected.as_ref(),
            stored_id: &stored_id,
            evidence: &evidence,
            missing: RefCell::default(),
            repairable: RefCell::default(),
            epochs_checked_until: Cell::new(0),
            last_gap: Cell::default(),
            marked_start: Cell::default(),
            gapless_from: Cell::default(),
            doubted_from: Cell::default(),
            noted_epoch,
            unconfirmed_epoch: Cell::default(),
            gaps_without_epochs: RefCell::default(),
            suspects: RefCell::default(),
            has_lost_ranges: Cell::default(),
            is_compacted: Cell::new(dir.cleaner_offset(&topic_partition).is_some()),
        };
        recovery.run(is_new)
    };
    let (mut options, mut salvaged) = (options, BTreeSet::new());
    let recovered = loop {
        match recover(options) {
            Err(StorageError::Unreadable(file))
                if is_bad_block(&file.cause) && salvaged.insert(file.path.clone()) =>
            {
                let topic_id = if let Content::Found(id) = stored_id { Some(id) } else { None };
                let discard =
                    |reason| Discard::new(dir.trash(), &topic_partition, topic_id, reason);
                let has_lost_end = salvage(file_system, &file.path, &discard)?;
                options.may_lack_end |= has_lost_end && !options.was_clean;
            }
            Err(error @ StorageError::Corrupt { .. }) if !options.is_distrusting => {
                warn!(%error, "a log is damaged: reading all of it, to keep what is intact");
                options = options.distrusting();
            }
            recovered => break recovered?,
        }
    };
    let Recovered { topic_id, has_new_files, log } = recovered;
    let folder = LogFolder::new(topic_partition, dir.clone(), folder, topic_id, has_new_files);
    Ok(Log::new(folder, config, log))
}

struct Recovered {
    topic_id: Option<TopicId>,
    /// Names in the folder, or its own, may not be on disk.
    has_new_files: bool,
    log: LoadedLog,
}

/// Where a log starts and ends after recovery.
struct Bounds {
    start: i64,
    end: i64,
}

struct Recovery<'a> {
    file_system: FileSystem,
    trash: &'a Trash,
    name: &'a TopicPartition,
    folder: &'a Path,
    config: &'a LogConfig,
    options: OpenOptions,
    /// `None` if the directory has no inventory.
    expected: Option<&'a Expected>,
    /// The content of `partition.metadata`.
    stored_id: &'a Content<TopicId>,
    evidence: &'a RefCell<Evidence>,
    /// Records that the log has lost.
    missing: RefCell<Vec<OffsetRange>>,
    /// Those of them that another replica can supply without a truncation.
    repairable: RefCell<Vec<OffsetRange>>,
    /// The inventory confirms the stored epochs up to here.
    epochs_checked_until: Cell<i64>,
    /// Where a gap before the last batch begins, unless other signs of compaction explain it.
    /// The batch's offset may be damaged, so it is fetched again if another replica has it.
    last_gap: Cell<Option<i64>>,
    is_compacted: Cell<bool>,
    /// The records before it were removed on purpose.
    marked_start: Cell<i64>,
    /// Behind the last gap between segments that were to be deleted. The log starts no earlier.
    gapless_from: Cell<i64>,
    /// From here on the log may be wrong, and is fetched again if another replica has it.
    doubted_from: Cell<Option<i64>>,
    /// See [`epoch_note`].
    noted_epoch: Option<EpochEntry>,
    /// An epoch that neither that note nor a second batch confirms.
    unconfirmed_epoch: Cell<Option<EpochEntry>>,
    /// See [`EpochDoubts::gaps`].
    gaps_without_epochs: RefCell<Vec<OffsetRange>>,
    /// The base offsets of segments with a batch whose epoch is not the log's.
    suspects: RefCell<BTreeSet<i64>>,
    /// `missing-offsets` or `damaged-offsets` is damaged.
    has_lost_ranges: Cell<bool>,
}

impl Recovery<'_> {
    fn run(&self, is_new: bool) -> Result<Recovered, StorageError> {
        self.missing.replace(self.known_ranges(MISSING_OFFSETS_FILE)?);
        self.repairable.replace(self.known_ranges(DAMAGED_OFFSETS_FILE)?);
        let discard = |reason| self.discard(reason);
        let mut contents = temporary_files::resolve(&self.file_system, self.folder, &discard)?;
        self.restore_start(&mut contents)?;
        let mut segments = self.open_segments(&contents)?;
        self.evidence.borrow_mut().note_segments(&segments);
        self.take_out_replaced(&mut segments)?;
        let (file_system, folder) = (self.file_system.clone(), self.folder.to_owned());
        let mut snapshots = SnapshotFiles::new(file_system, folder, contents.snapshots);
        snapshots.expect(self.expected.into_iter().flat_map(Expected::snapshots));
        let stored_epochs = self.load_epochs(&segments)?;
        let mut epochs = stored_epochs.epochs.clone();
        // Two passes: take the segments before the recovery point as they are, and read the rest.
        let first_unchecked = self.adopt_checked(&segments, &mut snapshots)?;
        let mut producers =
            self.read_unchecked(&mut segments, first_unchecked, &mut snapshots, &mut epochs)?;
        // After a clean stop, or if the whole volume is synced, unchanged files are on disk.
        let may_be_unsynced = !self.options.was_clean && self.options.syncing == Syncing::Each;
        let epochs_are_dirty =
            stored_epochs.are_rebuilt || may_be_unsynced || epochs != stored_epochs.epochs;

        let Bounds { start, end } =
            self.settle_bounds(&mut segments, &mut producers, &mut snapshots, &epochs)?;
        // A truncation into damage was interrupted before it wrote the placeholders.
        let lacks_placeholder =
            self.repairable.borrow().iter().any(|range| (range.first..range.next).contains(&end));
        // A marker is indexed after it is written, which only a power cut can reverse.
        let lacks_marker =
            self.options.is_same_boot && self.evidence.borrow().has_abort_from(end, &segments);
        if self.options.may_lack_end || lacks_marker {
            self.note_lost_end(end)?;
        } else if lacks_placeholder || self.has_lost_ranges.get() {
            self.note_doubtful_end(end)?;
        }
        let has_new_files = is_new || segments.is_empty() || may_be_unsynced;
        self.add_active_segment(&mut segments, end)?;
        // Each segment keeps its snapshot, as rolling makes them, and so does the log's end.
        let bases: BTreeSet<i64> = segments.iter().map(|segment| segment.base_offset()).collect();
        snapshots.remove_if(|offset| offset != end && !bases.contains(&offset))?;
        epochs.truncate_from_end(end);
        epochs.truncate_from_start(start);
        let mut offsets = LogOffsets::opened(start, self.options.high_watermark, end);
        // The rebuilt side files are not synced yet; the next checkpoint advances this.
        offsets.recovery_point = start.max(end.min(self.options.recovery_point));
        let mut producers = ProducerStateManager::new(producers, snapshots);
        producers.find_unreplicated(&segments, offsets.high_watermark)?;
        let mut missing = self.forget_outdated_missing(start, end)?;
        if self.has_lost_ranges.get() {
            let repairable = self.repairable.borrow();
            write_ranges(&self.file_system, self.folder, DAMAGED_OFFSETS_FILE, &repairable)?;
        }
        let unresolved = self.evidence.borrow_mut().finish(&missing, end, self.expected)?;
        let unresolved = Unresolved::new(unresolved, producers.has_transactions());
        let doubts = self.last_gap.get().into_iter().chain(self.doubted_from.get());
        missing.extend(doubts.map(|first| OffsetRange { first, next: first }));
        let suspects = self.suspects.take();
        let suspects = segments.iter().filter(|segment| suspects.contains(&segment.base_offset()));
        suspects.for_each(|segment| segment.suspect());
        let unconfirmed = self.unconfirmed_epoch.get().filter(|it| epochs.latest() == Some(*it));
        let unconfirmed = unconfirmed.map(|entry| (entry, end));
        let doubts = EpochDoubts { unconfirmed, gaps: self.gaps_without_epochs.take() };
        let start_mark = StartMark::open(&self.file_system, self.folder, contents.start_marks)?;
        let first = segments.first().map_or(start, |first| first.base_offset());
        unless_full(start_mark.write(first.max(self.gapless_from.get())))?;
        let differences = Difference::read_all(&self.file_system, self.folder, start..end)?;
        let repairable = self.repairable.take();
        let log = LoadedLog {
            segments,
            producers,
            epochs,
            epochs_are_dirty,
            offsets,
            damage: DamageRecord::new(missing, repairable, unresolved, differences, doubts, end),
            start_mark,
        };
        Ok(Recovered { topic_id: self.load_topic_id(start == end)?, has_new_files, log })
    }

    /// The only way to drop records of this log.
    fn discard(&self, reason: Reason) -> Discard<'_> {
        let topic_id = if let Content::Found(id) = self.stored_id { Some(*id) } else { None };
        Discard::new(self.trash, self.name, topic_id, reason)
    }

    /// Decides where the log starts and ends. It never ends before an offset that it has reached
    /// once: a new record must not get the offset of a lost one.
    fn settle_bounds(
        &self,
        segments: &mut Vec<Arc<Segment>>,
        producers: &mut ProducerState,
        snapshots: &mut SnapshotFiles,
        epochs: &LeaderEpochs,
    ) -> Result<Bounds, StorageError> {
        let first = segments.first().map_or(self.marked_start.get(), |it| it.base_offset());
        let mut start = self.options.log_start_offset.max(first).max(self.gapless_from.get());
        let mut end = segments.last().map_or(first, |segment| segment.end_offset());
        if end < start {
            // The records after the start are lost. The log continues where its readers expect it.
            warn!(folder = %self.folder.display(), start, end, "the log ends before its start");
            if self.options.start_marks == StartMarks::Required {
                self.note_lost_end(start)?;
            }
            self.take_out(segments)?;
            segments.clear();
            snapshots.remove_if(|_| true)?;
            *producers = ProducerState::default();
            end = start;
        }
        let known_end = self.options.known_end;
        if end < known_end {
            match segments.last() {
                Some(last) => self.fill(last, known_end, epochs)?,
                None => {
                    self.note_missing(OffsetRange { first: end, next: known_end })?;
                    start = known_end;
                }
            }
            end = known_end;
        }
        Ok(Bounds { start, end })
    }

    /// Creates a segment at the log's end, unless the last one reaches it.
    fn add_active_segment(
        &self,
        segments: &mut Vec<Arc<Segment>>,
        end: i64,
    ) -> Result<(), StorageError> {
        if segments.last().is_some_and(|last| last.end_offset() >= end) {
            return Ok(());
        }
        if let Some(last) = segments.last() {
            last.seal().map_err(last.error("close the indexes of"))?;
        }
        let created = Segment::create(&self.file_system, self.folder, end, self.options.now_ms);
        let segment = created.map_err(StorageError::io("create a segment in", self.folder))?;
        segments.push(Arc::new(segment));
        Ok(())
    }

    /// What earlier starts found to be missing.
    fn known_ranges(&self, name: &str) -> Result<Vec<OffsetRange>, StorageError> {
        match read_ranges(&self.file_system, self.folder, name)? {
            Content::Missing => Ok(Vec::new()),
            Content::Found(missing) => Ok(missing),
            Content::Damaged(_) if self.options.is_distrusting => {
                self.has_lost_ranges.set(true);
                Ok(Vec::new())
            }
            Content::Damaged(what) => {
                // Without this file, the gaps would pass for complete data. The next attempt finds
                // them by their placeholders.
                let path = self.folder.join(name);
                Err(StorageError::Corrupt { path, what })
            }
        }
    }

    /// Forgets missing records before the log's start, which would be deleted by now, and a doubt
    /// about an end that the log has since grown past. Returns the others.
    fn forget_outdated_missing(
        &self,
        start: i64,
        end: i64,
    ) -> Result<Vec<OffsetRange>, StorageError> {
        let mut missing = self.missing.take();
        let count = missing.len();
        // A range that ends right at the start stays: it marks a log that has lost all its records.
        missing.retain(|range| range.next >= if range.first < range.next { start } else { end });
        if missing.len() < count {
            write_ranges(&self.file_system, self.folder, MISSING_OFFSETS_FILE, &missing)?;
        }
        Ok(missing)
    }

    fn load_topic_id(&self, is_empty: bool) -> Result<Option<TopicId>, StorageError> {
        let path = self.folder.join(PARTITION_METADATA_FILE);
        match (self.stored_id, self.expected.and_then(Expected::topic_id)) {
            (Content::Found(topic_id), _) => Ok(Some(*topic_id)),
            (_, Some(topic_id)) => {
                warn!(file = %path.display(), %topic_id, "restoring the topic ID");
                write_topic_id(&self.file_system, self.folder, self.name, topic_id)?;
                let synced = self.file_system.open(&path).and_then(|file| file.sync_data());
                synced.map_err(StorageError::io("flush", &path))?;
                Ok(Some(topic_id))
            }
            (Content::Missing, None) => Ok(None),
            // The file is synced with the first records.
            (Content::Damaged(_), None) if is_empty => Ok(None),
            (Content::Damaged(what), None) => {
                let what = format!(
                    "{what}, so the records may be those of an earlier topic of this name. If not, \
                     remove the file; otherwise move the partition's directory away"
                );
                Err(StorageError::Corrupt { path, what })
            }
        }
    }

    fn open_segments(&self, contents: &FolderContents) -> Result<Vec<Arc<Segment>>, StorageError> {
        let open = |&base_offset: &i64| {
            let path = segment_file(self.folder, base_offset, ".log");
            let open = || {
                let now_ms = self.options.now_ms;
                let opened = Segment::open(&self.file_system, self.folder, base_offset, now_ms);
                opened.map_err(StorageError::io("open", &path))
            };
            let mut segment = open()?;
            if segment.file().is_foreign().map_err(segment.error("open"))? {
                self.take_out_foreign(
                    &segment,
                    contents.base_offsets.last() == Some(&base_offset),
                )?;
                segment = open()?;
                segment.file().write_stamp().map_err(segment.error("open"))?;
            }
            if self.expected.is_none() {
                invalid_bytes::refuse_old_format(segment.file(), 0)?;
            }
            Ok(Arc::new(segment))
        };
        contents.base_offsets.iter().map(open).collect()
    }
}

/// For writing indexes and snapshots. On a full disk the log is served with what is in memory, and
/// the next start rebuilds the files.
fn unless_full(written: Result<(), StorageError>) -> Result<(), StorageError> {
    written.or_else(|error| if error.is_disk_full() { Ok(()) } else { Err(error) })
}
