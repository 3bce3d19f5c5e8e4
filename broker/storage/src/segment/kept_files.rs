//! Bytes that are taken out of a log but not deleted, in files beside it: `*.damaged` are invalid
//! bytes, `*.kept` are segments or parts of them with intact batches. Nothing reads or removes
//! these files; they are for operators.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use tracing::warn;

use super::Segment;
use super::batch_scan::{SEQUENTIAL_PIECE_BYTES, ScannedBatch};
use crate::disk::files::{DataFile, FileSystem};
use crate::error::StorageError;

const DAMAGED_SUFFIX: &str = ".damaged";
/// Follows the usual name of a `.log` file.
const KEPT_SUFFIX: &str = ".kept";

/// Renames the `.log` file of a segment that leaves its log.
pub(crate) fn keep_segment(
    file_system: &FileSystem,
    folder: &Path,
    segment: &Segment,
) -> Result<(), StorageError> {
    let from = segment.file().path();
    let name = format!("{:020}.log{KEPT_SUFFIX}", segment.base_offset());
    let to = unused_path(file_system, &folder.join(name));
    warn!(from = %from.display(), to = %to.display(), "keeping a segment of a damaged log");
    segment.file().keep_open();
    file_system.rename(from, &to).map_err(StorageError::io("rename", from))
}

/// Copies the batches of a segment, beginning with `from`, to a file.
pub(crate) fn keep_batches(
    file_system: &FileSystem,
    folder: &Path,
    segment: &Segment,
    from: &ScannedBatch,
) -> Result<(), StorageError> {
    let name = format!("{:020}.log{KEPT_SUFFIX}", from.header.base_offset);
    keep_bytes(file_system, segment.file(), from.position..segment.size(), &folder.join(name))
}

/// Copies invalid bytes to a file. `end_offset` is that of the last valid batch before them.
pub(crate) fn keep_damaged(
    file_system: &FileSystem,
    folder: &Path,
    file: &DataFile,
    range: Range<u64>,
    end_offset: i64,
) -> Result<(), StorageError> {
    let name = format!("{end_offset:020}{DAMAGED_SUFFIX}");
    keep_bytes(file_system, file, range, &folder.join(name))
}

fn keep_bytes(
    file_system: &FileSystem,
    file: &DataFile,
    range: Range<u64>,
    path: &Path,
) -> Result<(), StorageError> {
    let path = unused_path(file_system, path);
    let keep = || {
        let kept = file_system.open(&path)?;
        copy(file, range, &kept, 0)?;
        kept.sync_data()
    };
    warn!(from = %file.path().display(), to = %path.display(), "keeping bytes of a damaged log");
    keep().map_err(StorageError::io("write", &path))
}

/// The path, or one with a number appended if that exists.
fn unused_path(file_system: &FileSystem, path: &Path) -> PathBuf {
    let numbered = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{number}"));
        PathBuf::from(name)
    };
    let mut candidates = std::iter::once(path.to_owned()).chain((1..1000).map(numbered));
    candidates.find(|path| !file_system.exists(path)).unwrap_or_else(|| path.to_owned())
}

/// Copies a part of a file to position `at` of another one.
pub(crate) fn copy(
    from: &DataFile,
    range: Range<u64>,
    to: &DataFile,
    mut at: u64,
) -> io::Result<()> {
    let mut position = range.start;
    let mut piece = vec![0; SEQUENTIAL_PIECE_BYTES];
    while position < range.end {
        let left = usize::try_from(range.end - position).unwrap_or(usize::MAX);
        let piece = piece.get_mut(..left.min(SEQUENTIAL_PIECE_BYTES)).unwrap_or_default();
        from.read_exact_at(piece, position)?;
        to.write_all_at(piece, at)?;
        position += piece.len() as u64;
        at += piece.len() as u64;
    }
    Ok(())
}
