//! Recovery's first step: removes the temporary files that a crash left in a partition's folder, or
//! finishes what they were for, and lists the rest.
//!
//! | suffix | what it is | what becomes of it |
//! |---|---|---|
//! | `.deleted` | files of a deleted segment | removed |
//! | `.cleaned` | output of compaction or of a split, incomplete | removed |
//! | `.swap` | complete output that has not replaced its sources | replaces them |
//! | `.tmp` | a small file that was to replace another | removed |
//!
//! Output is complete once its `.log` file has the suffix `.swap`. Its indexes are renamed after
//! that, so they are kept even if they still end in `.cleaned`.
//!
//! An empty segment that begins inside the one before it is removed too: see [`find_overlapped`].

use std::collections::BTreeSet;
use std::path::Path;

use tracing::info;

use super::producers::snapshot::SNAPSHOT_SUFFIX;
use super::start_mark::START_SUFFIX;
use crate::disk::discard::{Discard, Reason};
use crate::disk::files::{FileSystem, FolderEntry};
use crate::error::StorageError;
use crate::segment::batch_scan::{
    BatchScan, LOOKUP_PIECE_BYTES, SEQUENTIAL_PIECE_BYTES, ScanError,
};
use crate::segment::key_index::KEY_INDEX_SUFFIX;
use crate::segment::offset_index::OffsetIndex;
use crate::segment::{CLEANED_SUFFIX, DELETED_SUFFIX, SEGMENT_SUFFIXES, SWAP_SUFFIX, segment_file};

const ASIDE_SUFFIX: &str = ".tmp";
const TEMPORARY_SUFFIXES: [&str; 4] = [DELETED_SUFFIX, CLEANED_SUFFIX, SWAP_SUFFIX, ASIDE_SUFFIX];
const INDEX_SUFFIXES: [&str; 3] = [".index", ".timeindex", ".txnindex"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FolderContents {
    /// One for each segment.
    pub base_offsets: BTreeSet<i64>,
    /// The offsets of the producer snapshots.
    pub snapshots: BTreeSet<i64>,
    pub start_marks: BTreeSet<i64>,
    /// Base offsets before the first segment that have indexes but no `.log` file of any suffix:
    /// somebody has removed it. The indexes stay until recovery has recorded that.
    pub removed: BTreeSet<i64>,
}

fn offset_of(name: &str, suffix: &str) -> Option<i64> {
    let digits = name.strip_suffix(suffix)?;
    let is_offset = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_offset { digits.parse().ok() } else { None }
}

/// Cleans up a log's folder as the table above says, also removes indexes without a segment, and
/// lists what remains.
pub(crate) fn resolve<'a>(
    file_system: &FileSystem,
    folder: &Path,
    discard: &dyn Fn(Reason) -> Discard<'a>,
) -> Result<FolderContents, StorageError> {
    let mut files = list_files(file_system, folder)?;
    let removed = find_removed(&files);
    let is_temporary = |name: &str| TEMPORARY_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    if files.iter().any(|file| is_temporary(&file.name)) {
        resolve_temporary(file_system, folder, &names_of(&files), discard)?;
        files = list_files(file_system, folder)?;
    }
    let remove = |name: &str| remove_file(file_system, folder, name);
    let names = names_of(&files);
    let mut contents = FolderContents { removed, ..FolderContents::default() };
    contents.base_offsets.extend(names.iter().filter_map(|name| offset_of(name, ".log")));
    contents.snapshots.extend(names.iter().filter_map(|name| offset_of(name, SNAPSHOT_SUFFIX)));
    contents.start_marks.extend(names.iter().filter_map(|name| offset_of(name, START_SUFFIX)));
    for base_offset in find_overlapped(file_system, folder, &files)? {
        remove(&format!("{base_offset:020}.log"))?;
        contents.base_offsets.remove(&base_offset);
    }
    for name in &names {
        let of_index = INDEX_SUFFIXES.iter().find_map(|suffix| offset_of(name, suffix));
        let of_index = of_index.or_else(|| offset_of(name, KEY_INDEX_SUFFIX));
        let is_orphan = of_index.is_some_and(|base| {
            !contents.base_offsets.contains(&base) && !contents.removed.contains(&base)
        });
        // A `.swap` file that is still here belongs to no segment.
        if is_orphan || name.ends_with(SWAP_SUFFIX) {
            remove(name)?;
        }
    }
    Ok(contents)
}

/// See [`FolderContents::removed`]. `files` must be sorted by name.
fn find_removed(files: &[FolderEntry]) -> BTreeSet<i64> {
    let first = files.iter().find_map(|file| offset_of(&file.name, ".log")).unwrap_or(0);
    let has = |base: i64, suffix: &str| {
        let name = format!("{base:020}{suffix}");
        files.iter().any(|file| file.name.starts_with(&name))
    };
    let indexed = files.iter().filter_map(|file| offset_of(&file.name, ".index"));
    indexed.filter(|&base| base < first && has(base, ".timeindex") && !has(base, ".log")).collect()
}

fn resolve_temporary<'a>(
    file_system: &FileSystem,
    folder: &Path,
    names: &[String],
    discard: &dyn Fn(Reason) -> Discard<'a>,
) -> Result<(), StorageError> {
    let swaps = complete_swaps(names);
    for name in names {
        // Whether this is a file of complete output, with the temporary suffix `kind`.
        // `finish_swap` needs those, so they must not be removed.
        let is_of = |kind: &str| {
            let base = SEGMENT_SUFFIXES.iter().find_map(|s| offset_of(name, &format!("{s}{kind}")));
            base.is_some_and(|base| swaps.contains(&base))
        };
        let is_unfinished = name.ends_with(CLEANED_SUFFIX) && !is_of(CLEANED_SUFFIX);
        let is_invalid_swap = name.ends_with(&format!(".log{SWAP_SUFFIX}")) && !is_of(SWAP_SUFFIX);
        let is_obsolete = name.ends_with(DELETED_SUFFIX) || name.ends_with(ASIDE_SUFFIX);
        if is_obsolete || is_unfinished || is_invalid_swap {
            remove_file(file_system, folder, name)?;
        }
    }
    for base_offset in swaps {
        finish_swap(file_system, folder, base_offset, discard)?;
    }
    finish_renames(file_system, folder, &names_of(&list_files(file_system, folder)?))
}

fn list_files(file_system: &FileSystem, folder: &Path) -> Result<Vec<FolderEntry>, StorageError> {
    let entries = file_system.list(folder).map_err(StorageError::io("list", folder))?;
    Ok(entries.into_iter().filter(|entry| !entry.is_folder).collect())
}

fn names_of(files: &[FolderEntry]) -> Vec<String> {
    files.iter().map(|file| file.name.clone()).collect()
}

fn remove_file(file_system: &FileSystem, folder: &Path, name: &str) -> Result<(), StorageError> {
    let path = folder.join(name);
    info!(file = %path.display(), "removing a file that a crash left");
    file_system.remove(&path).map_err(StorageError::io("remove", &path))
}

/// Empty segments that begin inside the one before them. The disk was full when such a segment was
/// created, and the log continued without it. As a part of the log, it would hide the records that
/// the one before has from there on. `files` must be sorted by name, and so by base offset.
fn find_overlapped(
    file_system: &FileSystem,
    folder: &Path,
    files: &[FolderEntry],
) -> Result<Vec<i64>, StorageError> {
    let mut overlapped = Vec::new();
    let mut previous: Option<SegmentFile> = None;
    for file in files {
        let Some(base_offset) = offset_of(&file.name, ".log") else { continue };
        if file.length == 0
            && let Some(previous) = &previous
            && reaches(file_system, folder, previous, base_offset)?
        {
            overlapped.push(base_offset);
        } else {
            previous = Some(SegmentFile { base_offset, length: file.length });
        }
    }
    Ok(overlapped)
}

struct SegmentFile {
    base_offset: i64,
    length: u64,
}

/// Whether a segment has `offset` or a later one.
fn reaches(
    file_system: &FileSystem,
    folder: &Path,
    segment: &SegmentFile,
    offset: i64,
) -> Result<bool, StorageError> {
    let SegmentFile { base_offset, length } = *segment;
    let path = segment_file(folder, base_offset, ".log");
    let failed = |source| StorageError::io("read", &path)(source);
    let file = file_system.open(&path).map_err(failed)?;
    let index_file = file_system.open(&segment_file(folder, base_offset, ".index"));
    let index = OffsetIndex::open(index_file.map_err(failed)?, base_offset).map_err(failed)?;
    let near = match index.is_sane(length).map_err(failed)? {
        true => u64::from(index.lookup(offset).map_err(failed)?.position),
        false => 0,
    };
    // After a crash the index may be wrong and point to where no batch begins.
    for start in [near, 0] {
        let mut scan = BatchScan::new(&file, start, length, LOOKUP_PIECE_BYTES);
        loop {
            match scan.next_batch() {
                Ok(Some(batch)) if batch.header.last_offset() >= offset => return Ok(true),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(false),
                Err(ScanError::Io(source)) => return Err(failed(source)),
                Err(ScanError::Invalid { .. }) => break,
            }
        }
    }
    Ok(false)
}

/// The base offsets of complete output. Kafka also splits segments, and renames the parts from the
/// last to the first: while one is not renamed, the parts after it do not count.
fn complete_swaps(names: &[String]) -> BTreeSet<i64> {
    let bases = |kind: &str| {
        let suffix = format!(".log{kind}");
        names.iter().filter_map(|name| offset_of(name, &suffix)).collect::<BTreeSet<i64>>()
    };
    let first_incomplete = bases(CLEANED_SUFFIX).first().copied().unwrap_or(i64::MAX);
    bases(SWAP_SUFFIX).into_iter().filter(|base| *base < first_incomplete).collect()
}

/// Replaces the segments whose offsets a complete `.swap` segment covers. `.log.swap` is renamed
/// last: while it exists, another crash repeats all of this; after that, only the indexes remain to
/// be renamed.
fn finish_swap<'a>(
    file_system: &FileSystem,
    folder: &Path,
    base_offset: i64,
    discard: &dyn Fn(Reason) -> Discard<'a>,
) -> Result<(), StorageError> {
    let swap = segment_file(folder, base_offset, &format!(".log{SWAP_SUFFIX}"));
    let end_offset = {
        let file = file_system.open(&swap).map_err(StorageError::io("open", &swap))?;
        let length = file.length().map_err(StorageError::io("read", &swap))?;
        let mut scan = BatchScan::new(&file, 0, length, SEQUENTIAL_PIECE_BYTES);
        let mut end_offset = base_offset.saturating_add(1);
        let invalid = |error: ScanError| error.into_storage_error(&file);
        while let Some(batch) = scan.next_batch().map_err(invalid)? {
            end_offset = batch.header.next_offset();
        }
        end_offset
    };
    info!(file = %swap.display(), end_offset, "replacing segments by their compacted one");
    let rename = |from: &Path, to: &Path| {
        file_system.rename(from, to).map_err(StorageError::io("rename", from))
    };
    let sync = || file_system.sync_folder(folder).map_err(StorageError::io("flush", folder));
    let named =
        |suffix: &str, more: &str| segment_file(folder, base_offset, &format!("{suffix}{more}"));
    for suffix in INDEX_SUFFIXES {
        if file_system.exists(&named(suffix, CLEANED_SUFFIX)) {
            rename(&named(suffix, CLEANED_SUFFIX), &named(suffix, SWAP_SUFFIX))?;
        }
    }
    let entries = file_system.list(folder).map_err(StorageError::io("list", folder))?;
    let mut discard = discard(Reason::Compaction { replacement: swap.clone() });
    for entry in entries {
        let replaced = SEGMENT_SUFFIXES.iter().find_map(|suffix| offset_of(&entry.name, suffix));
        let Some(base) = replaced.filter(|base| (base_offset..end_offset).contains(base)) else {
            continue;
        };
        let mut path = folder.join(&entry.name);
        if entry.name.ends_with(".log") {
            let file = file_system.open(&path).map_err(StorageError::io("open", &path))?;
            path = discard.segment(&file, base..end_offset)?.unwrap_or(path);
        }
        file_system.remove(&path).map_err(StorageError::io("remove", &path))?;
    }
    sync()?;
    rename(&swap, &named(".log", ""))?;
    sync()
}

/// Renames the indexes of compacted segments whose `.log` file has been renamed.
fn finish_renames(
    file_system: &FileSystem,
    folder: &Path,
    names: &[String],
) -> Result<(), StorageError> {
    let mut has_renamed = false;
    for suffix in INDEX_SUFFIXES {
        let swapped = format!("{suffix}{SWAP_SUFFIX}");
        for base_offset in names.iter().filter_map(|name| offset_of(name, &swapped)) {
            if file_system.exists(&segment_file(folder, base_offset, ".log")) {
                let from = segment_file(folder, base_offset, &swapped);
                let to = segment_file(folder, base_offset, suffix);
                file_system.rename(&from, &to).map_err(StorageError::io("rename", &from))?;
                has_renamed = true;
            }
        }
    }
    if !has_renamed {
        return Ok(());
    }
    file_system.sync_folder(folder).map_err(StorageError::io("flush", folder))
}
