//! Tells single bad blocks from a disk that fails widely, and reads around the former.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use parking_lot::Mutex;
use tracing::error;

use crate::error::is_bad_block;
use crate::limits::{BAD_FILES_MAX, BAD_FILES_PERIOD};

/// What is lost with one bad sector. Direct reads need positions, lengths and memory in multiples
/// of this.
pub(super) const BLOCK_BYTES: usize = 4096;

/// Repeated in the place of a bad block. Zeros would not do: records may have them, and a power cut
/// leaves them.
pub(super) const FILLER: &[u8] = b"\xffUNREADABLE BLOCK";

/// The files of one disk in which reads have met bad blocks lately.
#[derive(Debug, Default)]
pub(crate) struct BadFiles(Mutex<BTreeMap<PathBuf, Instant>>);

impl BadFiles {
    /// Whether a failed read has met a bad block of a disk that works otherwise.
    pub(super) fn tolerates(&self, path: &Path, error: &io::Error) -> bool {
        if !is_bad_block(error) {
            return false;
        }
        let mut files = self.0.lock();
        files.retain(|_, failed_at| failed_at.elapsed() < BAD_FILES_PERIOD);
        if files.len() <= BAD_FILES_MAX && files.insert(path.to_owned(), Instant::now()).is_none() {
            error!(file = %path.display(), %error, "a file has a bad block: check the disk");
        }
        files.len() <= BAD_FILES_MAX
    }
}

/// The result of [`read_around`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartialRead {
    pub count: usize,
    /// The position behind the last bad block, if there is one.
    pub bad_end: Option<u64>,
}

type Read<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<usize>;

/// Reads until `buffer` is full or the file ends, with [`FILLER`] for each block whose error
/// `is_tolerated`. A bad last block is filled beyond the file's end.
pub(super) fn read_around(
    read: Read<'_>,
    is_tolerated: &dyn Fn(&io::Error) -> bool,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<PartialRead> {
    let (mut done, mut is_by_blocks) = (PartialRead::default(), false);
    while let Some(rest @ [_, ..]) = buffer.get_mut(done.count..) {
        let at = position + done.count as u64;
        let within = usize::try_from(at % BLOCK_BYTES as u64).map_err(io::Error::other)?;
        let length = if is_by_blocks { rest.len().min(BLOCK_BYTES - within) } else { rest.len() };
        let piece = rest.get_mut(..length).unwrap_or_default();
        match read(piece, at) {
            Ok(count) => {
                done.count += count;
                // A direct read cannot continue inside a block.
                if count == 0 || count < length && !(within + count).is_multiple_of(BLOCK_BYTES) {
                    break;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if !is_tolerated(&error) => return Err(error),
            Err(_) if !is_by_blocks => is_by_blocks = true,
            Err(_) => {
                piece.iter_mut().zip(FILLER.iter().cycle()).for_each(|(to, from)| *to = *from);
                done.count += length;
                done.bad_end = Some(at + length as u64);
            }
        }
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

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
        let mut buffer = vec![1; 3 * BLOCK_BYTES];
        let done = read_around(&read, &is_bad_block, &mut buffer, 96).unwrap();
        assert_eq!(done, PartialRead { count: buffer.len(), bad_end: Some(8192) });
        let lost: Vec<usize> = (0..buffer.len()).filter(|at| buffer[*at] != 7).collect();
        assert_eq!(lost, (4000..8096).collect::<Vec<_>>());
    }

    #[test]
    fn bad_blocks_in_many_files_are_a_failed_disk() {
        let (files, error) = (BadFiles::default(), io::Error::from(Errno::IO));
        let tolerates = |number: usize| files.tolerates(Path::new(&number.to_string()), &error);
        assert!((0..BAD_FILES_MAX).chain(0..BAD_FILES_MAX).all(tolerates));
        assert!(!tolerates(BAD_FILES_MAX) && !tolerates(0));
        assert!(!BadFiles::default().tolerates(Path::new("a"), &Errno::ACCESS.into()));
    }
}
