//! A checksum that changes when the files of a closed segment do, and that takes three small reads
//! whatever their size. The directory's inventory keeps it for the next start.
//!
//! It covers the length, the time of the last change and the end of each file, and all aborted
//! transactions. So it notices every change made through the file system. Of bits that flip on the
//! disk itself, it notices those that could delete records or show aborted ones.

use std::io;
use std::os::unix::fs::MetadataExt;

use ottla_protocol::crc32c;

use super::state::SegmentState;
use crate::disk::files::DataFile;

const BATCH_BYTES: u64 = 4 * 1024;
/// The whole index of a segment of about 10 MiB.
const INDEX_BYTES: u64 = 32 * 1024;

pub(super) fn of(file: &DataFile, state: &SegmentState) -> io::Result<u32> {
    let crc = append_file(state.aborted.checksum(), file, BATCH_BYTES)?;
    let crc = append_file(crc, state.offset_index.entries().file(), INDEX_BYTES)?;
    append_file(crc, state.time_index.entries().file(), INDEX_BYTES)
}

fn append_file(crc: u32, file: &DataFile, end_bytes: u64) -> io::Result<u32> {
    let metadata = file.handle()?.metadata()?;
    let length = metadata.len();
    let mut bytes = vec![0; usize::try_from(length.min(end_bytes)).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, length.saturating_sub(end_bytes))?;
    bytes.extend(length.to_be_bytes());
    bytes.extend(metadata.mtime().to_be_bytes());
    bytes.extend(metadata.mtime_nsec().to_be_bytes());
    Ok(crc32c::append(crc, &bytes))
}
