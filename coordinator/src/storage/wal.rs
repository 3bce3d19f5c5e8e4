//! The write-ahead log: segments of records, appended and flushed in batches.
//!
//! When [`Wal::append`] returns, its entries are durable. After it has failed, the content of the
//! disk is unknown, and the log accepts no more entries: a second flush that succeeds says nothing
//! about what the first one lost.

use std::path::{Path, PathBuf};

use super::StorageError;
use super::files::{DataFile, Files, numbered_path};
use super::wal_reader::{LogReader, SEGMENT_EXTENSION, SegmentReader, Step, find_later_record};
use super::wal_record::{
    Entry, Fields, SEGMENT_HEADER_SIZE, SegmentHeader, encode_record, record_size, with_checksum,
};

/// The encoding buffer keeps up to this capacity between batches, in bytes.
const BUFFER_SIZE_KEPT: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalOptions {
    /// The size at which a segment is full, in bytes. A longer record gets its own segment.
    pub segment_size: u64,
    /// How much space to reserve at a time, in bytes. A flush is cheaper if it changes neither the
    /// file's length nor its allocation.
    pub allocate_step: u64,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_size: 64 * 1024 * 1024, allocate_step: 1024 * 1024 }
    }
}

/// The log of one member, open for appending.
#[derive(Debug)]
pub struct Wal {
    folder: PathBuf,
    files: Files,
    options: WalOptions,
    /// The first index of each segment, ascending. The last segment is open.
    segments: Vec<u64>,
    active: Active,
    next_index: u64,
    /// The encoded records of the current batch that are not written yet.
    buffer: Vec<u8>,
    /// Set during each change and cleared when it succeeds. If it stays set, the log refuses all
    /// further changes.
    failed: bool,
}

/// The segment that is being written.
#[derive(Debug)]
struct Active {
    file: DataFile,
    /// The random seed of this segment's record checksums; see [`SegmentHeader`].
    salt: u32,
    /// The offset for the next record.
    position: u64,
    /// The end of the reserved space; `u64::MAX` if the file system cannot reserve any.
    allocated: u64,
}

impl Wal {
    /// Whether `folder` contains a log, or remains of one.
    pub fn exists(folder: &Path, files: &Files) -> Result<bool, StorageError> {
        if !files.is_folder(folder) {
            return Ok(false);
        }
        let has_segments = !files.numbered(folder, SEGMENT_EXTENSION)?.is_empty();
        Ok(has_segments || files.read(&Extent::path(folder))?.is_some())
    }

    /// Opens the log in `folder`, or creates one that begins at index 1. Truncates a tail that was
    /// never flushed. Other damage is an error: here for the newest segment, and for older ones
    /// when they are read.
    pub fn open(folder: &Path, files: &Files, options: WalOptions) -> Result<Self, StorageError> {
        CheckedWal::read(folder, files)?.open(options)
    }

    /// The index of the oldest record, or of the first one to come if the log is empty.
    pub(crate) fn first_index(&self) -> u64 {
        self.segments.first().copied().unwrap_or(self.next_index)
    }

    /// The index of the newest record; one less than [`Wal::first_index`] if there is none.
    pub fn last_index(&self) -> u64 {
        self.next_index - 1
    }

    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The approximate size of the log in bytes. Assumes that full segments have the configured
    /// size.
    pub fn size(&self) -> u64 {
        let full = self.segments.len().saturating_sub(1) as u64;
        full * self.options.segment_size + self.active.position
    }

    #[cfg(test)]
    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Appends entries and flushes them: one flush for all, and another for each segment that
    /// becomes full. The entries must continue the log without a gap.
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        // Reset only if everything succeeds, so that nothing is appended after a failure.
        self.failed = true;
        // Each record stores the first index of its batch. All records before that index were
        // flushed, which lets recovery distinguish a torn tail from damage in the middle.
        let mut batch_first = self.next_index;
        for entry in entries {
            assert_eq!(entry.index, self.next_index, "the log has no gaps");
            let size = record_size(entry.payload.len()) as u64;
            let end = self.active.position + self.buffer.len() as u64 + size;
            // An empty segment takes a record of any size.
            let empty = batch_first == self.next_index
                && self.active.position == SEGMENT_HEADER_SIZE as u64;
            if end > self.options.segment_size && !empty {
                self.flush()?;
                self.roll()?;
                batch_first = self.next_index;
            }
            encode_record(self.active.salt, entry, batch_first, &mut self.buffer);
            self.next_index += 1;
        }
        self.flush()?;
        self.failed = false;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let end = self.active.position + self.buffer.len() as u64;
        self.active.reserve(end, self.options)?;
        self.active.file.write_all_at(&self.buffer, self.active.position)?;
        self.active.file.sync()?;
        self.active.position = end;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_SIZE_KEPT);
        Ok(())
    }

    /// Starts a new segment.
    fn roll(&mut self) -> Result<(), StorageError> {
        let first_index = self.next_index;
        self.active = create_segment(&self.folder, &self.files, first_index)?;
        self.segments.push(first_index);
        // Must happen before the first record is written to the segment: then the loss of a segment
        // with records is always noticed.
        self.write_extent()
    }

    /// Reads the records from `from` on, which must not be older than [`Wal::first_index`].
    pub fn read_from(&self, from: u64) -> LogReader {
        assert!(from >= self.first_index(), "record {from} is not kept any more");
        LogReader::new(&self.folder, &self.files, &self.segments, from, self.last_index())
    }

    /// Drops the segments whose records are all below `index`. Returns their files, oldest first.
    /// The caller must delete them in this order, on any thread.
    pub(crate) fn forget_before(&mut self, index: u64) -> Vec<PathBuf> {
        // A segment is still needed unless the next one begins at or below `index`.
        let kept = self.segments.partition_point(|first| *first <= index).saturating_sub(1);
        let forgotten = self.segments.drain(..kept);
        forgotten.map(|first| numbered_path(&self.folder, first, SEGMENT_EXTENSION)).collect()
    }

    /// Stores how far the log is flushed, so that the next start notices missing records.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        self.write_extent()
    }

    fn write_extent(&self) -> Result<(), StorageError> {
        let newest_segment = self.segments.last().copied().unwrap_or_default();
        Extent { newest_segment, flushed: self.next_index - 1 }.store(&self.folder, &self.files)
    }
}

impl Active {
    /// Reserves space up to at least `end`, in whole steps.
    fn reserve(&mut self, end: u64, options: WalOptions) -> Result<(), StorageError> {
        if end <= self.allocated {
            return Ok(());
        }
        let wanted = end.next_multiple_of(options.allocate_step);
        let wanted = wanted.min(options.segment_size).max(end);
        let reserved = self.file.allocate(self.allocated, wanted)?;
        self.allocated = if reserved { wanted } else { u64::MAX };
        Ok(())
    }
}

/// Creates a segment durably, by way of a temporary file.
fn create_segment(folder: &Path, files: &Files, first_index: u64) -> Result<Active, StorageError> {
    let path = numbered_path(folder, first_index, SEGMENT_EXTENSION);
    let salt = files.random(&path)?;
    let header = SegmentHeader { salt, first_index }.encode();
    files.replace(&path, &header)?;
    let position = header.len() as u64;
    Ok(Active { file: files.open(&path)?, salt, position, allocated: position })
}

/// A log that was checked. Its records are untouched, so that a refused start loses none.
#[derive(Debug)]
pub(crate) struct CheckedWal {
    folder: PathBuf,
    files: Files,
    segments: Vec<u64>,
    newest: NewestSegment,
}

/// The intact part of the newest segment.
#[derive(Debug)]
struct NewestSegment {
    path: PathBuf,
    salt: u32,
    /// The offset of the last batch, in bytes.
    batch_position: u64,
    /// The end of the last intact record, in bytes.
    end_position: u64,
    next_index: u64,
    /// Why the bytes after it are no record; `None` if there are none.
    torn: Option<String>,
}

impl CheckedWal {
    /// Reads the end of the log in `folder`, or creates a log that begins at index 1.
    pub(crate) fn read(folder: &Path, files: &Files) -> Result<Self, StorageError> {
        files.create_folder(folder)?;
        files.remove_temporary_files(folder)?;
        let mut segments = files.numbered(folder, SEGMENT_EXTENSION)?;
        let extent = Extent::read(folder, files)?;
        if segments.is_empty() && extent.is_none() {
            create_segment(folder, files, 1)?;
            segments.push(1);
        }
        let (Some(first), Some(newest)) = (segments.first().copied(), segments.last().copied())
        else {
            return Err(StorageError::inconsistent(folder, "the log's segments are missing"));
        };
        let newest = NewestSegment::read(folder, files, newest)?;
        match extent {
            // The process died while it created the first segment.
            None if (first, newest.next_index) == (1, 1) => {}
            None => return Err(StorageError::inconsistent(folder, "the file `extent` is missing")),
            Some(extent) => extent.check(folder, &segments, newest.next_index - 1)?,
        }
        Ok(Self { folder: folder.to_owned(), files: files.clone(), segments, newest })
    }

    /// As [`Wal::first_index`].
    pub(crate) fn first_index(&self) -> u64 {
        self.segments.first().copied().unwrap_or(self.newest.next_index)
    }

    /// As [`Wal::last_index`].
    pub(crate) fn last_index(&self) -> u64 {
        self.newest.next_index - 1
    }

    /// Opens it for appending. Truncates a tail that was never flushed.
    pub(crate) fn open(self, options: WalOptions) -> Result<Wal, StorageError> {
        let Self { folder, files, segments, newest } = self;
        let next_index = newest.next_index;
        let active = newest.open(&files, options)?;
        let buffer = Vec::new();
        let wal =
            Wal { folder, files, options, segments, active, next_index, buffer, failed: false };
        wal.write_extent()?;
        Ok(wal)
    }
}

impl NewestSegment {
    fn read(folder: &Path, files: &Files, first_index: u64) -> Result<Self, StorageError> {
        let mut reader = SegmentReader::open(folder, files, first_index)?;
        let invalid = loop {
            match reader.step()? {
                Step::Record(_) => {}
                Step::End => break "it is missing".to_owned(),
                Step::Invalid(reason) => break reason,
            }
        };
        let (position, missing) = (reader.position(), reader.next_index());
        let rest = reader.read_rest()?;
        if let Some((place, later)) = find_later_record(&rest, reader.salt(), missing) {
            let later_position = position + place as u64;
            let reason = format!(
                "record {missing} was flushed, but {invalid}, while the later record {later} at \
                 byte {later_position} is whole"
            );
            return Err(StorageError::corrupt(reader.path(), position, reason));
        }
        Ok(Self {
            path: reader.path().to_owned(),
            salt: reader.salt(),
            batch_position: reader.batch_position(),
            end_position: position,
            next_index: missing,
            torn: rest.iter().any(|byte| *byte != 0).then_some(invalid),
        })
    }

    /// Opens the segment and truncates what was never flushed.
    fn open(self, files: &Files, options: WalOptions) -> Result<Active, StorageError> {
        let position = self.end_position;
        let file = files.open(&self.path)?;
        let mut allocated = file.length()?;
        if let Some(reason) = self.torn {
            tracing::warn!(
                file = %self.path.display(),
                position,
                reason,
                "cut the end of the log, which was being written and never acknowledged"
            );
            file.truncate(position)?;
            allocated = position;
        }
        // What was read may exist only in the page cache, but counts as flushed from here on. After
        // a failed flush, the kernel considers the pages of the batch clean although they are not
        // on the disk. So write the last batch again, which makes this flush include it.
        let batch_size = usize::try_from(position - self.batch_position).unwrap_or(usize::MAX);
        let batch = file.read_up_to(self.batch_position, batch_size)?;
        file.write_all_at(&batch, self.batch_position)?;
        file.sync()?;
        let mut active = Active { file, salt: self.salt, position, allocated };
        active.reserve(position, options)?;
        Ok(active)
    }
}

/// The guaranteed extent of the log, in a file next to its segments. The segments alone would not
/// show that the newest of them is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Extent {
    /// The first index of the newest segment.
    newest_segment: u64,
    /// The last index that was flushed when this was written.
    flushed: u64,
}

impl Extent {
    const MAGIC: [u8; 8] = *b"OTTLAEXT";

    fn path(folder: &Path) -> PathBuf {
        folder.join("extent")
    }

    fn encode(self) -> Vec<u8> {
        with_checksum(&[
            &Self::MAGIC,
            &self.newest_segment.to_le_bytes(),
            &self.flushed.to_le_bytes(),
        ])
    }

    fn store(self, folder: &Path, files: &Files) -> Result<(), StorageError> {
        files.replace(&Self::path(folder), &self.encode())
    }

    fn read(folder: &Path, files: &Files) -> Result<Option<Self>, StorageError> {
        let path = Self::path(folder);
        let Some(bytes) = files.read(&path)? else { return Ok(None) };
        let mut fields = Fields(&bytes);
        let magic: [u8; 8] = fields.take();
        let newest_segment = u64::from_le_bytes(fields.take());
        let extent = Self { newest_segment, flushed: u64::from_le_bytes(fields.take()) };
        if magic != Self::MAGIC || bytes != extent.encode() {
            return Err(StorageError::corrupt(&path, 0, "it is not as it was written"));
        }
        Ok(Some(extent))
    }

    fn check(self, folder: &Path, segments: &[u64], last_index: u64) -> Result<(), StorageError> {
        if !segments.contains(&self.newest_segment) {
            let path = numbered_path(folder, self.newest_segment, SEGMENT_EXTENSION);
            let reason = format!("the log segment {} is missing", path.display());
            return Err(StorageError::inconsistent(folder, reason));
        }
        if last_index < self.flushed {
            let flushed = self.flushed;
            let reason =
                format!("the log ends at record {last_index}, but was flushed up to {flushed}");
            return Err(StorageError::inconsistent(folder, reason));
        }
        Ok(())
    }
}

mod cut;

#[cfg(test)]
mod tests;
