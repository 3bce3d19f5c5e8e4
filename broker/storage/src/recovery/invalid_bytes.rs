//! What bytes that are not a valid batch look like: sectors that a power cut left unwritten, or
//! intact messages of a format that we do not read.

use std::io;
use std::ops::Range;

use crc_fast::CrcAlgorithm;

use crate::disk::files::{DataFile, SECTOR_BYTES};
use crate::error::StorageError;

/// The offset and the length that begin a batch or a message.
const PREFIX_BYTES: usize = 12;

/// Whether a range that begins where the batch of `base_offset` should has zeros as a power cut
/// leaves them: whole sectors, the rest of the sector in which the file once ended, or its end.
pub(super) fn has_unwritten(
    file: &DataFile,
    range: Range<u64>,
    base_offset: i64,
) -> io::Result<bool> {
    let mut sector = [0; SECTOR_BYTES];
    let mut are_zeros = |position: u64, length: usize| -> io::Result<bool> {
        let bytes = sector.get_mut(..length).unwrap_or_default();
        let count = file.read_at(bytes, position)?;
        Ok(bytes.iter().take(count).all(|byte| *byte == 0))
    };
    let boundary = range.start.next_multiple_of(SECTOR_BYTES as u64);
    let rest = usize::try_from(boundary - range.start).map_err(io::Error::other)?;
    // The first bytes of an offset are zeros anyway, and so is the last byte of most records.
    let would_differ =
        rest >= PREFIX_BYTES || base_offset.to_be_bytes().iter().take(rest).any(|byte| *byte != 0);
    if would_differ && are_zeros(range.start, rest)?
        || range.end == file.length()? && are_zeros(range.end.saturating_sub(2), 2)?
    {
        return Ok(true);
    }
    for position in (boundary..range.end).step_by(SECTOR_BYTES) {
        if are_zeros(position, SECTOR_BYTES)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// # Errors
/// If an intact message of format 0 or 1 begins at `position`. A repair would drop it.
pub(super) fn refuse_old_format(file: &DataFile, position: u64) -> Result<(), StorageError> {
    let path = file.path();
    match old_format_at(file, position).map_err(StorageError::io("read", path))? {
        None => Ok(()),
        Some(format) => Err(StorageError::WrongDirectory {
            path: path.to_owned(),
            what: format!(
                "it has messages of format v{format} (before Kafka 0.11) at byte {position}, which \
                 this broker cannot serve and leaves unchanged. To convert them, give the cluster \
                 back with \"ottla adopt --back\" and run \"ottla adopt --convert\""
            ),
        }),
    }
}

/// Such a message has an offset (8 bytes), a length (4), a CRC-32 of the rest (4) and the format.
fn old_format_at(file: &DataFile, position: u64) -> io::Result<Option<u8>> {
    let mut head = [0; PREFIX_BYTES + 5];
    let count = file.read_at(&mut head, position)?;
    let [.., a, b, c, d, e, f, g, h, format] = head;
    let (length, crc) = (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h]));
    if count < head.len() || format > 1 || length <= 4 {
        return Ok(None);
    }
    let start = position + PREFIX_BYTES as u64;
    if start + u64::from(length) > file.length()? {
        return Ok(None);
    }
    let mut covered = vec![0; length as usize - 4];
    file.read_exact_at(&mut covered, start + 4)?;
    let is_intact = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, &covered) == u64::from(crc);
    Ok(is_intact.then_some(format))
}
