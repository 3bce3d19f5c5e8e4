//! Reads a file from the device itself. The page cache may have good bytes where the disk has bad
//! ones, and a scrub must not push out what consumers read.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use ottla_common::platform::platform;

use super::bad_blocks::{BLOCK_BYTES, read_around};
use super::client_delay::JobStep;
use super::files::{DataFile, FileSystem, ReadAt, Whereabouts};
use crate::error::UnreadableFile;

/// Small enough that a flush does not wait long behind one read.
const WINDOW_BYTES: usize = 256 * 1024;

/// Called after each read from the device. It may sleep, and returns `false` to interrupt.
pub type Pace<'a> = &'a dyn Fn(JobStep) -> bool;

/// Blocks that the device cannot read come back as bytes that no checksum accepts.
pub(crate) struct DeviceFile<'a> {
    /// `None` for a file that is gone, which reads as an empty one.
    file: Option<Arc<File>>,
    path: PathBuf,
    file_system: FileSystem,
    pace: Pace<'a>,
    window: RefCell<Window>,
    is_displaced: bool,
    bad_end: Cell<Option<u64>>,
}

/// The last read.
struct Window {
    memory: Vec<u8>,
    position: Option<u64>,
    /// Where its bytes are in `memory`.
    filled: Range<usize>,
}

impl<'a> DeviceFile<'a> {
    /// Reads through the page cache if the file system offers nothing else.
    pub(crate) fn open(file_system: &FileSystem, path: &Path, pace: Pace<'a>) -> io::Result<Self> {
        let file = file_system.open_cache(path, false)?;
        platform().bypass_cache(&file)?;
        Ok(Self::new(Some(Arc::new(file)), file_system, path, pace))
    }

    /// A file that was removed or replaced is read through its descriptor, if that is still open.
    pub(crate) fn of(file: &DataFile, pace: Pace<'a>) -> io::Result<Self> {
        if file.whereabouts()? == Whereabouts::InPlace {
            return Self::open(file.file_system(), file.path(), pace);
        }
        let held = match file.handle() {
            Err(error) if UnreadableFile::within(&error).is_some() => None,
            held => Some(held?),
        };
        Ok(Self { is_displaced: true, ..Self::new(held, file.file_system(), file.path(), pace) })
    }

    fn new(file: Option<Arc<File>>, file_system: &FileSystem, path: &Path, pace: Pace<'a>) -> Self {
        let memory = vec![0; WINDOW_BYTES + BLOCK_BYTES];
        let window = RefCell::new(Window { memory, position: None, filled: 0..0 });
        let (path, file_system) = (path.to_owned(), file_system.clone());
        Self {
            file,
            path,
            file_system,
            pace,
            window,
            is_displaced: false,
            bad_end: Cell::new(None),
        }
    }

    /// Whether the file has lost its name, or reads have met a bad block. Writing over it would
    /// not mend it then.
    pub(crate) fn is_unfit(&self) -> bool {
        self.is_displaced || self.bad_end().is_some()
    }

    /// The position behind the last bad block that was read.
    pub(crate) fn bad_end(&self) -> Option<u64> {
        self.bad_end.get()
    }

    pub(crate) fn length(&self) -> io::Result<u64> {
        self.file.as_ref().map_or(Ok(0), |file| Ok(file.metadata()?.len()))
    }

    /// Returns fewer bytes if the file ends before.
    pub(crate) fn read_range(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let length = range.end.min(self.length()?).saturating_sub(range.start);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        let count = self.read_at(&mut bytes, range.start)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    fn read_blocks(&self, blocks: &mut [u8], position: u64) -> io::Result<usize> {
        let Some(file) = &self.file else { return Ok(0) };
        self.file_system.before_read(file, position, blocks.len())?;
        file.read_at(blocks, position)
    }

    fn fill(&self, window: &mut Window, position: u64) -> io::Result<()> {
        let began = Instant::now();
        let start = window.memory.as_ptr().align_offset(BLOCK_BYTES);
        let memory = window.memory.get_mut(start..start + WINDOW_BYTES).unwrap_or_default();
        window.position = None;
        let is_tolerated =
            |error: &io::Error| self.file_system.activity().bad_files.tolerates(&self.path, error);
        let done =
            read_around(&|bytes, at| self.read_blocks(bytes, at), &is_tolerated, memory, position)?;
        self.bad_end.update(|earlier| earlier.max(done.bad_end));
        let count = done.count;
        (window.position, window.filled) = (Some(position), start..start + count);
        if (self.pace)(JobStep { took: began.elapsed(), bytes: count as u64 }) {
            Ok(())
        } else {
            Err(io::ErrorKind::Interrupted.into())
        }
    }
}

impl ReadAt for DeviceFile<'_> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let (mut window, mut filled) = (self.window.borrow_mut(), 0);
        while let Some(rest @ [_, ..]) = buffer.get_mut(filled..) {
            let position = position + filled as u64;
            let within = position % WINDOW_BYTES as u64;
            if window.position != Some(position - within) {
                self.fill(&mut window, position - within)?;
            }
            let start = window.filled.start + usize::try_from(within).map_err(io::Error::other)?;
            let mut bytes = window.memory.get(start..window.filled.end).unwrap_or_default();
            match io::Read::read(&mut bytes, rest)? {
                0 => break,
                count => filled += count,
            }
        }
        Ok(filled)
    }
}
