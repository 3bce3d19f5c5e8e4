//! Reads a file from the device itself. The page cache may have good bytes where the disk has bad
//! ones, and a scrub must not push out what consumers read.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use ottla_common::platform::platform;
use rustix::io::Errno;

use super::client_delay::JobStep;
use super::files::{FileSystem, ReadAt};

/// Direct reads need positions, lengths and memory in multiples of this.
const BLOCK_BYTES: usize = 4096;
/// Small enough that a flush does not wait long behind one read.
const WINDOW_BYTES: usize = 256 * 1024;

/// Called after each read from the device. It may sleep, and returns `false` to interrupt.
pub type Pace<'a> = &'a dyn Fn(JobStep) -> bool;

/// Blocks that the device cannot read come back as zeros, which no checksum accepts.
pub(crate) struct DeviceFile<'a> {
    file: File,
    pace: Pace<'a>,
    window: RefCell<Window>,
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
        let memory = vec![0; WINDOW_BYTES + BLOCK_BYTES];
        let window = RefCell::new(Window { memory, position: None, filled: 0..0 });
        Ok(Self { file, pace, window })
    }

    /// Returns fewer bytes if the file ends before.
    pub(crate) fn read_range(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let length = range.end.min(self.file.metadata()?.len()).saturating_sub(range.start);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        let count = self.read_at(&mut bytes, range.start)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    fn fill(&self, window: &mut Window, position: u64) -> io::Result<()> {
        let began = Instant::now();
        let start = window.memory.as_ptr().align_offset(BLOCK_BYTES);
        let memory = window.memory.get_mut(start..start + WINDOW_BYTES).unwrap_or_default();
        window.position = None;
        let count =
            read_around_errors(&|bytes, at| self.file.read_at(bytes, at), memory, position)?;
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

type Read<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<usize>;

fn read_around_errors(read: Read<'_>, memory: &mut [u8], position: u64) -> io::Result<usize> {
    let (mut filled, mut step) = (0, memory.len());
    while let Some(piece) = memory.get_mut(filled..).and_then(|rest| rest.chunks_mut(step).next()) {
        match read(piece, position + filled as u64) {
            Ok(count) if count == 0 || count % BLOCK_BYTES > 0 => return Ok(filled + count),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if !is_bad_block(&error) => return Err(error),
            Err(_) if step > BLOCK_BYTES => step = BLOCK_BYTES,
            Err(_) => {
                piece.fill(0);
                filled += piece.len();
            }
        }
    }
    Ok(filled)
}

/// Direct reads pass on the block layer's codes for a medium error and a failed integrity check.
fn is_bad_block(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::NODATA | Errno::ILSEQ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_block_costs_only_itself() {
        let read = |bytes: &mut [u8], at: u64| {
            if (at..at + bytes.len() as u64).contains(&5000) {
                return Err(Errno::IO.into());
            }
            bytes.fill(7);
            Ok(bytes.len())
        };
        let mut memory = vec![1; 3 * BLOCK_BYTES];
        assert_eq!(read_around_errors(&read, &mut memory, 0).unwrap(), memory.len());
        assert_eq!(memory, [[7; BLOCK_BYTES], [0; BLOCK_BYTES], [7; BLOCK_BYTES]].concat());
    }
}
