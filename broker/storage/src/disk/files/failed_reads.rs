//! What becomes of a read that fails because of its file and not because of the disk: the file has
//! a bad block, is too short, or was removed or replaced. The error is an [`UnreadableFile`], and
//! the segment that owns the file becomes suspect after any such read.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{COPY_PIECE_BYTES, DataFile, ReadAt};
use crate::disk::bad_blocks::read_around;
use crate::disk::stamp::Stamp;
use crate::error::{UnreadableFile, is_bad_block};

/// The segment that a file belongs to.
#[derive(Debug)]
pub(super) struct Owner {
    is_suspect: Arc<AtomicBool>,
    stamp: Option<Stamp>,
    /// A start reads a foreign file too, to move it to the trash.
    accepts_foreign: AtomicBool,
}

/// What a file's path leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    InPlace,
    Removed,
    Replaced,
}

impl DataFile {
    /// Has failed reads set `is_suspect`. A file with another stamp is not reopened as this one.
    pub(crate) fn owned_by(mut self, is_suspect: &Arc<AtomicBool>, stamp: Option<Stamp>) -> Self {
        let (is_suspect, accepts_foreign) = (is_suspect.clone(), AtomicBool::new(false));
        self.owner = Some(Owner { is_suspect, stamp, accepts_foreign });
        self
    }

    fn stamp(&self) -> Option<Stamp> {
        self.owner.as_ref()?.stamp
    }

    pub(crate) fn write_stamp(&self) -> io::Result<()> {
        self.stamp().map_or(Ok(()), |stamp| self.handle().map(|file| stamp.write(&file)))
    }

    /// Whether the file is another segment's. One without a stamp gets it.
    pub(crate) fn is_foreign(&self) -> io::Result<bool> {
        let Some(Owner { stamp: Some(own), accepts_foreign, .. }) = &self.owner else {
            return Ok(false);
        };
        accepts_foreign.store(true, Ordering::Relaxed);
        let is_foreign = match Stamp::read(&*self.handle()?) {
            None => self.write_stamp().map(|()| false)?,
            Some(found) => found != *own,
        };
        accepts_foreign.store(is_foreign, Ordering::Relaxed);
        Ok(is_foreign)
    }

    pub(super) fn check_reopened(&self, opened: io::Result<File>) -> io::Result<File> {
        let file = match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(self.unreadable(error));
            }
            opened => opened?,
        };
        if let Some(Owner { stamp: Some(own), accepts_foreign, .. }) = &self.owner
            && !accepts_foreign.load(Ordering::Relaxed)
            && Stamp::read(&file).is_some_and(|found| found != *own)
        {
            return Err(self.unreadable(io::Error::other("another segment has taken its place")));
        }
        Ok(file)
    }

    pub(crate) fn whereabouts(&self) -> io::Result<Whereabouts> {
        let found = match self.path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Whereabouts::Removed);
            }
            found => found?,
        };
        let held = match self.handle() {
            Err(error) if UnreadableFile::within(&error).is_some() => {
                return Ok(Whereabouts::Replaced);
            }
            file => file?.metadata()?,
        };
        let is_same = (held.dev(), held.ino()) == (found.dev(), found.ino());
        Ok(if is_same { Whereabouts::InPlace } else { Whereabouts::Replaced })
    }

    /// Whether [`DataFile::handle`] has returned this.
    pub(crate) fn is_open_as(&self, file: &Arc<File>) -> bool {
        self.slot.open_file().is_some_and(|own| Arc::ptr_eq(&own, file))
    }

    /// For `map_err`, after a read of bytes that the file must have.
    pub(crate) fn read_failed(&self, error: io::Error) -> io::Error {
        let is_short = error.kind() == io::ErrorKind::UnexpectedEof && error.get_ref().is_none();
        if is_short || self.file_system.activity.bad_files.tolerates(&self.path, &error) {
            return self.unreadable(error);
        }
        error
    }

    fn unreadable(&self, cause: io::Error) -> io::Error {
        if let Some(owner) = &self.owner {
            owner.is_suspect.store(true, Ordering::Release);
        }
        io::Error::new(cause.kind(), UnreadableFile { path: self.path.clone(), cause })
    }

    /// The kernel reads the file's last block before it writes a part of it. If that block is bad,
    /// the disk may still take writes.
    pub(super) fn cause_of_failed_append(&self, error: io::Error, end: u64) -> io::Error {
        let last = end.checked_sub(1).filter(|_| is_bad_block(&error));
        let failure = last.and_then(|last| self.read_at(&mut [0], last).err());
        failure.filter(|failure| UnreadableFile::within(failure).is_some()).unwrap_or(error)
    }

    pub(crate) fn first_failed_read(&self) -> Option<io::Error> {
        let mut piece = vec![0; COPY_PIECE_BYTES];
        let mut positions = (0..self.length().ok()?).step_by(COPY_PIECE_BYTES);
        let failure = positions.find_map(|position| self.read_at(&mut piece, position).err());
        failure.filter(|failure| UnreadableFile::within(failure).is_some())
    }
}

/// Reads a file with bytes that no checksum accepts in the place of its bad blocks.
pub(crate) struct AroundBadBlocks<'a> {
    file: &'a DataFile,
    has_bad_blocks: Cell<bool>,
}

impl<'a> AroundBadBlocks<'a> {
    pub(crate) fn new(file: &'a DataFile) -> Self {
        Self { file, has_bad_blocks: Cell::new(false) }
    }

    /// Of those that were read.
    pub(crate) fn has_bad_blocks(&self) -> bool {
        self.has_bad_blocks.get()
    }
}

impl ReadAt for AroundBadBlocks<'_> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let is_tolerated = |error: &io::Error| {
            UnreadableFile::within(error).is_some_and(|file| is_bad_block(&file.cause))
        };
        let read = |bytes: &mut [u8], position| self.file.read_at(bytes, position);
        let done = read_around(&read, &is_tolerated, buffer, position)?;
        self.has_bad_blocks.update(|earlier| earlier || done.bad_end.is_some());
        Ok(done.count)
    }
}
