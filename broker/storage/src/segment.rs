//! One segment of a log: a `.log` file of record batches, one after another, and its indexes.
//!
//! The log's writer appends to the newest segment only, the active one; fetches and flushes use all
//! segments meanwhile. They share [`SegmentState`], whose lock is not held while batches are
//! written.

pub mod aborted_index;
pub(crate) mod batch_scan;
pub(crate) mod damage;
pub(crate) mod digest;
mod fingerprint;
pub(crate) mod index_check;
pub(crate) mod index_file;
pub(crate) mod key_index;
pub(crate) mod known_batches;
pub(crate) mod offset_index;
pub mod recent_batches;
pub(crate) mod state;
pub(crate) mod time_index;
pub mod timestamps;
pub(crate) mod verification;
pub(crate) mod whole_batches;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aborted_index::{AbortedEntry, AbortedIndex};
use batch_scan::{BatchScan, LOOKUP_PIECE_BYTES, SEQUENTIAL_PIECE_BYTES, ScanError, ScannedBatch};
use damage::{DamageState, Extent};
use key_index::KeyIndexState;
use known_batches::KnownBatches;
use offset_index::OffsetIndex;
use ottla_protocol::record_batch::BatchHeader;
use parking_lot::{Mutex, MutexGuard, RwLock};
use recent_batches::RecentBatches;
use state::{SegmentIndexes, SegmentState};
use time_index::TimeIndex;

use super::error::StorageError;
use super::log_config::LogConfig;
use crate::disk::discard::Discard;
use crate::disk::files::{AppendFailure, DataFile, FileSystem};
pub use crate::disk::folder_names::DELETED_SUFFIX;
use crate::disk::stamp::Stamp;

/// The files of a segment, the batches first. Each is named for the base offset, in 20 digits.
pub(crate) const SEGMENT_SUFFIXES: [&str; 4] = [".log", ".index", ".timeindex", ".txnindex"];

/// Follows the usual names of a compacted segment that is not complete.
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";
/// Follows the usual names of a compacted segment that is complete and has not replaced its
/// sources.
pub(crate) const SWAP_SUFFIX: &str = ".swap";

pub(crate) fn segment_file(folder: &Path, base_offset: i64, suffix: &str) -> PathBuf {
    folder.join(format!("{base_offset:020}{suffix}"))
}

/// The end of a run of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchesEnd {
    pub position: u64,
    pub next_offset: i64,
}

/// Names the files of a segment that is being opened.
#[derive(Clone, Copy)]
struct SegmentName<'a> {
    folder: &'a Path,
    base_offset: i64,
    /// [`CLEANED_SUFFIX`] for the output of compaction, empty for a segment of the log.
    extra_suffix: &'a str,
}

impl SegmentName<'_> {
    fn file(&self, suffix: &str) -> PathBuf {
        segment_file(self.folder, self.base_offset, &format!("{suffix}{}", self.extra_suffix))
    }
}

#[derive(Debug)]
pub struct Segment {
    base_offset: i64,
    folder: PathBuf,
    file_system: FileSystem,
    file: DataFile,
    state: RwLock<SegmentState>,
    /// The positions at which the next fetches probably begin. Locked after `state`.
    known: Mutex<KnownBatches>,
    /// Locked after `state`.
    recent: Mutex<RecentBatches>,
    /// The indexes are on disk. The recovery point may not pass them before.
    indexes_synced: AtomicBool,
    /// Kept while the segment is closed. Locked after `state`.
    fingerprint: Mutex<Option<u32>>,
    damage: DamageState,
    key_index: KeyIndexState,
    /// The newest lap of the journal with batches of this segment; 0 if there is none.
    last_lap: AtomicU64,
}

impl Segment {
    /// Opens or creates the files. Nothing is checked, and the state is that of an empty segment;
    /// [`Segment::adopt`] or recovery fill it in.
    pub fn open(
        file_system: &FileSystem,
        folder: &Path,
        base_offset: i64,
        now_ms: i64,
    ) -> io::Result<Self> {
        Self::open_as(file_system, SegmentName { folder, base_offset, extra_suffix: "" }, now_ms)
    }

    fn open_as(file_system: &FileSystem, name: SegmentName<'_>, now_ms: i64) -> io::Result<Self> {
        let base_offset = name.base_offset;
        let damage = DamageState::default();
        let open = |suffix, stamp| damage.open(file_system, &name.file(suffix), stamp);
        let file = open(".log", Stamp::new(name.folder, base_offset))?;
        let offset_file = open(".index", None)?;
        let time_file = open(".timeindex", None)?;
        let indexes = SegmentIndexes {
            offset_index: OffsetIndex::open(offset_file, base_offset)?,
            time_index: TimeIndex::open(time_file, base_offset)?,
            aborted: AbortedIndex::open(file_system, &name.file(".txnindex"))?,
        };
        Ok(Self {
            base_offset,
            folder: name.folder.to_owned(),
            file_system: file_system.clone(),
            file,
            state: RwLock::new(SegmentState::new(indexes, base_offset, now_ms)),
            known: Mutex::default(),
            recent: Mutex::default(),
            indexes_synced: AtomicBool::new(false),
            fingerprint: Mutex::default(),
            damage,
            key_index: KeyIndexState::default(),
            last_lap: AtomicU64::new(0),
        })
    }

    /// A new, empty segment. Overwrites indexes of the same names, but no records.
    pub fn create(
        file_system: &FileSystem,
        folder: &Path,
        base_offset: i64,
        now_ms: i64,
    ) -> io::Result<Self> {
        Self::create_as(file_system, SegmentName { folder, base_offset, extra_suffix: "" }, now_ms)
    }

    /// A new segment for the output of compaction. It is not part of the log yet.
    pub(crate) fn create_cleaned(
        file_system: &FileSystem,
        folder: &Path,
        base_offset: i64,
        now_ms: i64,
    ) -> io::Result<Self> {
        let name = SegmentName { folder, base_offset, extra_suffix: CLEANED_SUFFIX };
        Self::create_as(file_system, name, now_ms)
    }

    fn create_as(file_system: &FileSystem, name: SegmentName<'_>, now_ms: i64) -> io::Result<Self> {
        let segment = Self::open_as(file_system, name, now_ms)?;
        segment.file.set_length(0)?;
        segment.file.write_stamp()?;
        {
            let mut state = segment.state.write();
            state.reset(name.base_offset)?;
            state.aborted = AbortedIndex::create(file_system, &name.file(".txnindex"))?;
        }
        Ok(segment)
    }

    /// Uses the files of a closed segment, whose batches end at `end_offset`, as they are, and
    /// counts its indexes as synced. The caller rebuilds them if they may be wrong.
    pub(crate) fn adopt(&self, end_offset: i64) -> io::Result<()> {
        let mut state = self.state.write();
        state.size = self.file.length()?;
        state.end_offset = end_offset;
        if let Some(last) = state.time_index.last()? {
            state.max = last;
        }
        self.indexes_synced.store(true, Ordering::Release);
        Ok(())
    }

    /// Makes a closed segment ready for appends, which need the indexes in memory.
    pub fn activate(&self) -> io::Result<()> {
        self.indexes_synced.store(false, Ordering::Release);
        self.state.write().load()
    }

    /// A checksum of the files. `None`, so that the next start checks the segment, if it is active
    /// or damaged, or they cannot be read.
    pub(crate) fn fingerprint(&self) -> Option<u32> {
        let state = self.state.read();
        if state.is_loaded() || self.is_damaged() || self.is_suspect() {
            return None;
        }
        let mut known = self.fingerprint.lock();
        *known = known.or_else(|| fingerprint::of(&self.file, &state).ok());
        *known
    }

    /// The smallest offset that may be in the segment, which is named for it.
    pub fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub(crate) fn note_lap(&self, lap: u64) {
        self.last_lap.fetch_max(lap, Ordering::Relaxed);
    }

    pub(crate) fn last_lap(&self) -> u64 {
        self.last_lap.load(Ordering::Relaxed)
    }

    /// The `.log` file.
    pub fn file(&self) -> &DataFile {
        &self.file
    }

    pub fn state(&self) -> &RwLock<SegmentState> {
        &self.state
    }

    pub(crate) fn recent(&self) -> MutexGuard<'_, RecentBatches> {
        self.recent.lock()
    }

    pub fn size(&self) -> u64 {
        self.state.read().size
    }

    /// The offset after the last batch.
    pub fn end_offset(&self) -> i64 {
        self.state.read().end_offset
    }

    /// The largest timestamp, -1 if there is none.
    pub fn max_timestamp(&self) -> i64 {
        self.state.read().max.timestamp
    }

    /// When the newest record was written: its timestamp, or else when the file was modified.
    pub(crate) fn newest_ms(&self) -> i64 {
        match self.max_timestamp() {
            timestamp if timestamp >= 0 => timestamp,
            _ => self.written_ms(),
        }
    }

    /// If the time is unknown, the segment counts as new, so that retention keeps it.
    pub(crate) fn written_ms(&self) -> i64 {
        self.file_system.modified_ms(self.file.path()).unwrap_or(i64::MAX)
    }

    /// For `map_err`: an error of one of the segment's files.
    pub fn error(&self, action: &'static str) -> impl FnOnce(io::Error) -> StorageError {
        StorageError::io(action, self.file.path())
    }

    /// Whether a batch should begin a new segment. A single batch may exceed `segment.bytes`: an
    /// empty segment only rolls if its indexes cannot express the batch's offsets.
    pub(crate) fn should_roll(&self, batch: &BatchHeader, config: &LogConfig, now_ms: i64) -> bool {
        let state = self.state.read();
        let size = state.size.saturating_add(batch.size_bytes() as u64);
        state.size > 0
            && (size > u64::from(config.segment_bytes)
                || state.age_ms(batch, now_ms) > self.age_max_ms(config)
                || state.offset_index.is_full(config.segment_index_bytes)
                || state.time_index.is_full(config.segment_index_bytes))
            || !state.offset_index.can_hold(batch.last_offset())
    }

    /// Whether the segment should be closed for its age, although no batch arrives.
    pub(crate) fn is_overdue(&self, config: &LogConfig, now_ms: i64) -> bool {
        self.state.read().is_overdue(self.age_max_ms(config), now_ms)
    }

    /// When this process has created or opened it, in wall time.
    pub(crate) fn created_ms(&self) -> i64 {
        self.state.read().created_ms
    }

    fn age_max_ms(&self, config: &LogConfig) -> i64 {
        let age_max_ms = config.segment_age_max_ms();
        let jitter_max_ms = config.segment_jitter_ms.min(age_max_ms);
        age_max_ms - roll_jitter_ms(&self.folder, self.base_offset, jitter_max_ms)
    }

    /// Writes batches at the end: all of them or, if it fails, none, unless the failure says that
    /// it could not be undone. Returns the position of the first.
    pub fn append(
        &self,
        headers: &[BatchHeader],
        buffers: &mut [IoSlice<'_>],
        index_interval_bytes: u32,
    ) -> Result<u64, AppendFailure> {
        let (start, is_loaded) = {
            let state = self.state.read();
            (state.size, state.is_loaded())
        };
        if !is_loaded {
            // The segment was closed, and the one that was to follow could not be created.
            self.activate().map_err(|source| AppendFailure { source, is_undone: true })?;
        }
        self.file.append_at(buffers, start)?;
        let mut state = self.state.write();
        if let Some(&header) = headers.first() {
            self.known.lock().note_append(ScannedBatch { position: start, header });
        }
        let mut position = start;
        for header in headers {
            // Index entries go to memory, which does not fail.
            let added = state.add_batch(header, position, index_interval_bytes);
            added.map_err(|source| AppendFailure { source, is_undone: false })?;
            position += header.size_bytes() as u64;
        }
        Ok(start)
    }

    /// Adds an aborted transaction whose marker is in this segment.
    pub(crate) fn append_aborted(&self, entry: AbortedEntry) -> io::Result<()> {
        self.state.write().aborted.append(&self.file_system, entry)
    }

    /// Writes intact batches over as many damaged bytes. A crash meanwhile leaves them damaged.
    pub(crate) fn overwrite(&self, position: u64, batches: &[u8]) -> io::Result<()> {
        let modified_ms = self.file_system.modified_ms(self.file.path())?;
        self.recent().clear();
        self.file.write_all_at(batches, position)?;
        self.file.sync_data()?;
        // Retention uses the file's time where records have no timestamps.
        let _ = self.file_system.set_modified_ms(self.file.path(), modified_ms);
        self.note_overwritten(position);
        self.known.lock().clear();
        *self.fingerprint.lock() = None;
        self.remove_key_index();
        Ok(())
    }

    /// All of the segment at this moment.
    pub(crate) fn extent(&self) -> Extent {
        let state = self.state.read();
        Extent { positions: 0..state.size, offsets: self.base_offset..state.end_offset }
    }

    /// Reads the batches from a position on, and checks the order of their offsets.
    pub(crate) fn scan_from(&self, position: u64) -> BatchScan<'_> {
        let Extent { positions, offsets } = self.extent();
        BatchScan::new(&self.file, position, positions.end, SEQUENTIAL_PIECE_BYTES)
            .in_order(offsets)
    }

    /// Checks the batches around an offset. One whose own offset is damaged looks like a gap that
    /// compaction has left, but is out of order with its neighbours.
    pub(crate) fn check_order_at(&self, offset: i64) -> Result<(), ScanError> {
        let (whole, intact) = (self.extent(), self.intact_around(offset)?);
        if offset >= whole.offsets.end {
            return Ok(());
        }
        let entry = self.state.read().offset_index.lookup(offset - 1)?;
        let from = u64::from(entry.position).max(intact.positions.start);
        let end = whole.positions.end.min(intact.positions.end);
        let scan = BatchScan::new(&self.file, from, end, LOOKUP_PIECE_BYTES);
        let mut scan = scan.in_order(whole.offsets);
        while scan.next_batch()?.is_some_and(|batch| batch.header.base_offset <= offset) {}
        scan.next_batch().map(drop)
    }

    /// Whether the read that begins with this batch has to be verified.
    pub(crate) fn note_read(&self, first: &ScannedBatch) -> bool {
        self.is_distrusted(first.position) || self.known.lock().note_read(first)
    }

    /// The first batch whose last offset is at least `offset`. Fails if that is known to be
    /// damaged.
    pub(crate) fn find_batch(&self, offset: i64) -> Result<Option<ScannedBatch>, ScanError> {
        let intact = self.intact_around(offset)?;
        let (start, size) = {
            let state = self.state.read();
            if offset >= state.end_offset {
                return Ok(None);
            }
            if let Some(known) = self.known.lock().find(offset) {
                return Ok(Some(known));
            }
            (state.offset_index.lookup(offset)?, state.size)
        };
        let (lowest, end) = (intact.positions.start, size.min(intact.positions.end));
        let scan_from = |position| BatchScan::new(&self.file, position, end, LOOKUP_PIECE_BYTES);
        let mut scan = scan_from(u64::from(start.position).max(lowest));
        let mut next = scan.next_batch();
        let is_misled = match &next {
            Ok(Some(batch)) => batch.header.base_offset > start.offset,
            Ok(None) | Err(ScanError::Invalid { .. }) => true,
            Err(ScanError::Io(_)) => false,
        };
        if is_misled && u64::from(start.position) > lowest {
            // A damaged entry of the index must not make a reader skip records.
            scan = scan_from(lowest);
            next = scan.next_batch();
        }
        while let Some(batch) = next? {
            if batch.header.last_offset() >= offset {
                return Ok(Some(batch));
            }
            next = scan.next_batch();
        }
        if end < size {
            return self.intact_around(intact.offsets.end).map(|_| None);
        }
        Ok(None)
    }

    /// Changes when the segment is truncated or repaired.
    pub fn version(&self) -> u64 {
        self.known.lock().version()
    }

    /// The end of the run of whole batches that begins with `first`, lies before `upper_bound`, and
    /// has at most `max_bytes`; the first batch may be larger. `version` is [`Segment::version`]
    /// from before `first` was found.
    pub(crate) fn batches_end(
        &self,
        first: &ScannedBatch,
        max_bytes: usize,
        upper_bound: i64,
        version: u64,
    ) -> Result<BatchesEnd, ScanError> {
        let limit = first.position.saturating_add(max_bytes as u64);
        let intact = self.intact_around(first.header.base_offset)?;
        let (start, size, end_offset) = {
            let state = self.state.read();
            let size = state.size.min(intact.positions.end);
            let end_offset = state.end_offset.min(intact.offsets.end);
            if limit >= size && upper_bound >= end_offset {
                return Ok(BatchesEnd { position: size, next_offset: end_offset });
            }
            // Skips the batches that the index shows to be within both limits.
            let by_position = state.offset_index.lookup_position(limit.min(size))?.position;
            let by_offset = state.offset_index.lookup(upper_bound.saturating_sub(1))?.position;
            (u64::from(by_position.min(by_offset)), size, end_offset)
        };
        let start = start.max(first.end());
        let (mut position, mut next_offset) = (start, None);
        let scan = BatchScan::new(&self.file, start, size, LOOKUP_PIECE_BYTES);
        let mut scan = scan.in_order(first.header.next_offset()..end_offset);
        while let Some(batch) = scan.next_batch()? {
            if batch.end() > limit || batch.header.last_offset() >= upper_bound {
                // Without a batch in the run so far, the run ends where this one begins.
                next_offset = next_offset.or(Some(batch.header.base_offset));
                // The reader's next fetch begins with this batch.
                self.known.lock().note_read_end(first.position, batch, version);
                break;
            }
            (position, next_offset) = (batch.end(), Some(batch.header.next_offset()));
        }
        let next_offset = next_offset.unwrap_or(end_offset).min(upper_bound);
        Ok(BatchesEnd { position, next_offset })
    }

    /// What a truncation to `offset` cuts: whole batches, and whole damaged parts.
    pub(crate) fn tail_from(&self, offset: i64) -> Result<Option<Extent>, StorageError> {
        let first = match self.find_batch(offset) {
            Ok(batch) => batch.map(|batch| batch.extent()),
            Err(error @ ScanError::Invalid { position, .. }) => {
                let known =
                    self.damage().into_iter().find(|known| known.positions.start == position);
                Some(known.ok_or_else(|| self.scan_failed(error))?)
            }
            Err(error) => return Err(self.scan_failed(error)),
        };
        let whole = self.extent();
        Ok(first.map(|first| Extent {
            positions: first.positions.start..whole.positions.end,
            offsets: first.offsets.start..whole.offsets.end,
        }))
    }

    /// Cuts [`Segment::tail_from`], which it returns, and makes the segment active.
    pub(crate) fn truncate_to(
        &self,
        offset: i64,
        index_interval_bytes: u32,
        discard: &mut Discard<'_>,
    ) -> Result<Option<Extent>, StorageError> {
        let cut = self.tail_from(offset)?;
        self.activate().map_err(self.error("load the indexes of"))?;
        let mut state = self.state.write();
        self.recent().clear();
        if let Some(cut) = &cut {
            discard.tail(&self.file, cut.positions.start, cut.offsets.clone())?;
            let mut damage = self.damage();
            damage.retain(|known| known.positions.start < cut.positions.start);
            self.set_damage(damage);
            self.known.lock().clear();
            self.remove_key_index();
            // Otherwise a crash could bring back the old end, partly overwritten by newer batches.
            self.file.sync_data().map_err(self.error("flush"))?;
            state.size = cut.positions.start;
        }
        state.offset_index.truncate_to(offset).map_err(self.error("truncate the index of"))?;
        state.time_index.truncate_to(offset).map_err(self.error("truncate the index of"))?;
        let aborted = &mut state.aborted;
        aborted.truncate_to(&self.file_system, offset).map_err(self.error("truncate"))?;
        state.rescan_tail(&self.file, self.base_offset, index_interval_bytes)?;
        Ok(cut)
    }

    /// Continues a segment that was active when the log was closed cleanly.
    pub fn resume(&self, index_interval_bytes: u32) -> Result<(), StorageError> {
        self.activate().map_err(self.error("load the indexes of"))?;
        let mut state = self.state.write();
        state.size = self.file.length().map_err(self.error("read"))?;
        state.rescan_tail(&self.file, self.base_offset, index_interval_bytes)
    }

    /// Completes the indexes and frees their memory, after the last append.
    pub(crate) fn seal(&self) -> io::Result<()> {
        let mut state = self.state.write();
        *self.fingerprint.lock() = None;
        self.known.lock().forget_append();
        self.recent().clear();
        state.aborted.complete(&self.file_system)?;
        let max = state.max;
        state.time_index.entries_mut().load()?;
        // A restart takes the largest timestamp from the last entry, see `adopt`.
        state.time_index.push(max)?;
        state.offset_index.entries_mut().seal()?;
        state.time_index.entries_mut().seal()
    }

    /// Whether a flush has to sync the file, if the log is synced up to `synced_offset`.
    pub(crate) fn needs_sync(&self, synced_offset: i64) -> bool {
        self.end_offset() > synced_offset || self.file.has_unsynced_writes()
    }

    /// Syncs the indexes of a closed segment, once.
    pub(crate) fn sync_indexes(&self) -> io::Result<()> {
        if self.indexes_synced.load(Ordering::Acquire) {
            return Ok(());
        }
        // A closed segment has no writer that could wait for this lock.
        let state = self.state.read();
        state.offset_index.entries().sync()?;
        state.time_index.entries().sync()?;
        state.aborted.sync(&self.file_system)?;
        self.indexes_synced.store(true, Ordering::Release);
        Ok(())
    }

    /// Calls `each` for the files that are opened when they are read. `.txnindex` is in memory.
    pub(crate) fn for_each_file(&self, each: fn(&DataFile)) {
        let state = self.state.read();
        each(&self.file);
        each(state.offset_index.entries().file());
        each(state.time_index.entries().file());
    }

    /// Takes the files out of the log. Returns those that are now named `*.deleted`, to be removed
    /// when no reader needs them.
    pub(crate) fn discard(&self, discard: &mut Discard<'_>) -> Result<Vec<PathBuf>, StorageError> {
        let offsets = self.base_offset..self.end_offset();
        let mut renamed = Vec::from_iter(discard.segment(&self.file, offsets)?);
        self.remove_key_index();
        {
            // Fetches that have found this segment can still use its indexes.
            let state = self.state.read();
            state.offset_index.entries().file().keep_open();
            state.time_index.entries().file().keep_open();
        }
        let name = |suffix: &str| segment_file(&self.folder, self.base_offset, suffix);
        for suffix in SEGMENT_SUFFIXES.into_iter().skip(1) {
            let (from, to) = (name(suffix), name(&format!("{suffix}{DELETED_SUFFIX}")));
            match self.file_system.rename(&from, &to) {
                Ok(()) => renamed.push(to),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(StorageError::io("rename", &from)(error)),
            }
        }
        Ok(renamed)
    }
}

/// How much earlier than `segment.ms` a segment rolls, so that partitions that were created
/// together do not roll together. Less than `jitter_max_ms`, and always the same for a segment.
fn roll_jitter_ms(folder: &Path, base_offset: i64, jitter_max_ms: i64) -> i64 {
    if jitter_max_ms <= 0 {
        return 0;
    }
    let mut hasher = DefaultHasher::new();
    (folder, base_offset).hash(&mut hasher);
    fastrand::Rng::with_seed(hasher.finish()).i64(0..jitter_max_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_that_began_together_do_not_roll_together() {
        let jitter_ms = |number| roll_jitter_ms(Path::new(&format!("t-{number}")), 0, 100);
        assert!((0..100).all(|number| (0..100).contains(&jitter_ms(number))));
        assert!((1..100).any(|number| jitter_ms(number) != jitter_ms(0)));
        assert_eq!(roll_jitter_ms(Path::new("t-0"), 0, 0), 0);
    }
}
