//! Reads the batches of a segment file one after another. Recovery, lookups and compaction use it.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::crc32c;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader, RecordBatch};

use super::damage::Extent;
use crate::disk::files::{DataFile, ReadAt};
use crate::error::StorageError;

/// Read size for finding one batch near an index entry.
pub(crate) const LOOKUP_PIECE_BYTES: usize = 4 * 1024;
/// Read size for a whole file.
pub(crate) const SEQUENTIAL_PIECE_BYTES: usize = 256 * 1024;

/// A batch's CRC covers everything from this byte on.
const CRC_COVERS_FROM: u64 = 21;

#[derive(Debug)]
pub(crate) enum ScanError {
    Io(io::Error),
    /// The bytes at `position` are not a whole batch.
    Invalid {
        position: u64,
        what: String,
    },
}

impl ScanError {
    pub(crate) fn damaged(position: u64, offsets: &Range<i64>) -> Self {
        let what = format!("offsets {} to {} are damaged", offsets.start, offsets.end - 1);
        Self::Invalid { position, what }
    }

    /// For files whose batches must all be valid.
    pub(crate) fn into_storage_error(self, file: &DataFile) -> StorageError {
        match self {
            Self::Io(source) => StorageError::io("read", file.path())(file.read_failed(source)),
            Self::Invalid { position, what } => {
                let path = file.path().to_owned();
                StorageError::Corrupt { path, what: format!("{what}, at byte {position}") }
            }
        }
    }
}

impl From<io::Error> for ScanError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// A batch in a file, of which only the header was read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScannedBatch {
    pub position: u64,
    pub header: BatchHeader,
}

impl ScannedBatch {
    pub(crate) fn extent(&self) -> Extent {
        let offsets = self.header.base_offset..self.header.next_offset();
        Extent { positions: self.position..self.end(), offsets }
    }

    /// The position after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position.saturating_add(self.header.size_bytes() as u64)
    }
}

pub(crate) struct BatchScan<'a> {
    file: &'a dyn ReadAt,
    /// Where the next batch's offsets must lie; see [`BatchScan::in_order`].
    offsets: Option<Range<i64>>,
    next: u64,
    end: u64,
    piece_bytes: usize,
    /// The last read: the file's bytes from `piece_position` on.
    piece: Vec<u8>,
    piece_position: u64,
}

impl<'a> BatchScan<'a> {
    /// `from` must be the start of a batch. `piece_bytes` is the size of each read.
    pub(crate) fn new(file: &'a dyn ReadAt, from: u64, end: u64, piece_bytes: usize) -> Self {
        let piece_bytes = piece_bytes.max(BATCH_HEADER_SIZE);
        Self {
            file,
            offsets: None,
            next: from,
            end,
            piece_bytes,
            piece: Vec::new(),
            piece_position: from,
        }
    }

    /// A batch is also invalid if it overlaps the one before it or is outside of `offsets`. No CRC
    /// would show that.
    pub(crate) fn in_order(self, offsets: Range<i64>) -> Self {
        Self { offsets: Some(offsets), ..self }
    }

    /// Returns fewer bytes only at the end.
    fn bytes(&mut self, position: u64, length: usize) -> io::Result<&[u8]> {
        let available = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
        let length = length.min(available);
        let at_hand = position
            .checked_sub(self.piece_position)
            .and_then(|start| usize::try_from(start).ok())
            .filter(|&start| start.saturating_add(length) <= self.piece.len());
        let start = match at_hand {
            Some(start) => start,
            None => {
                self.piece.resize(self.piece_bytes.max(length).min(available), 0);
                self.piece_position = position;
                let count = self.file.read_at(&mut self.piece, position)?;
                self.piece.truncate(count);
                0
            }
        };
        let piece = self.piece.get(start..).unwrap_or_default();
        Ok(piece.get(..length).unwrap_or(piece))
    }

    /// `None` at the end.
    pub(crate) fn next_batch(&mut self) -> Result<Option<ScannedBatch>, ScanError> {
        let position = self.next;
        if position >= self.end {
            return Ok(None);
        }
        let end = self.end;
        let invalid = |what: String| ScanError::Invalid { position, what };
        let bytes = self.bytes(position, BATCH_HEADER_SIZE)?;
        let header = BatchHeader::parse(bytes).map_err(|error| invalid(error.to_string()))?;
        let batch = ScannedBatch { position, header };
        if batch.end() > end {
            return Err(invalid(format!(
                "a record batch of {} bytes is cut off after {}",
                header.size_bytes(),
                end - position
            )));
        }
        if let Some(offsets) = &mut self.offsets {
            if header.base_offset < offsets.start || header.next_offset() > offsets.end {
                let offset = header.base_offset;
                return Err(invalid(format!("a record batch of offset {offset} is out of order")));
            }
            offsets.start = header.next_offset();
        }
        self.next = batch.end();
        Ok(Some(batch))
    }

    /// [`BatchScan::next_batch`] for callers that act on the header: a wrong CRC is an error.
    pub(crate) fn next_verified(&mut self) -> Result<Option<ScannedBatch>, ScanError> {
        match self.next_batch()? {
            Some(batch) if !self.has_right_crc(&batch)? => {
                Err(ScanError::damaged(batch.position, &batch.extent().offsets))
            }
            batch => Ok(batch),
        }
    }

    /// Reads the whole batch to check its CRC.
    pub(crate) fn has_right_crc(&mut self, batch: &ScannedBatch) -> io::Result<bool> {
        let mut position = batch.position + CRC_COVERS_FROM;
        let mut crc = 0;
        while position < batch.end() {
            let wanted = usize::try_from(batch.end() - position).unwrap_or(usize::MAX);
            // First the rest of the last read, which would otherwise be read again.
            let read = self.piece_position..self.piece_position + self.piece.len() as u64;
            let at_hand = read.contains(&position).then(|| usize::try_from(read.end - position));
            let length = at_hand.and_then(Result::ok).unwrap_or(SEQUENTIAL_PIECE_BYTES);
            let bytes = self.bytes(position, wanted.min(length))?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            crc = crc32c::append(crc, bytes);
            position += bytes.len() as u64;
        }
        Ok(crc == batch.header.crc)
    }
}

pub(crate) fn read_batch(file: &DataFile, batch: &ScannedBatch) -> io::Result<RecordBatch> {
    let mut bytes = vec![0; batch.header.size_bytes()];
    file.read_exact_at(&mut bytes, batch.position)?;
    Ok(RecordBatch { header: batch.header, bytes: Bytes::from(bytes) })
}
