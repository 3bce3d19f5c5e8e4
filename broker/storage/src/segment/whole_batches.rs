//! Reads the batches of a segment with their records, in few large reads. The key index is built
//! from them.

use bytes::Bytes;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader, RecordBatch};

use super::batch_scan::{LOOKUP_PIECE_BYTES, SEQUENTIAL_PIECE_BYTES, ScanError};
use crate::disk::files::DataFile;

#[derive(Debug)]
pub(crate) struct WholeBatches<'a> {
    file: &'a DataFile,
    /// Where the next batch begins, and so does `piece`.
    position: u64,
    end: u64,
    piece: Bytes,
    /// Grows with each read, since many callers want only a few batches.
    piece_bytes: usize,
}

impl<'a> WholeBatches<'a> {
    /// `from` and `end` must lie between batches.
    pub(crate) fn new(file: &'a DataFile, from: u64, end: u64) -> Self {
        Self { file, position: from, end, piece: Bytes::new(), piece_bytes: LOOKUP_PIECE_BYTES }
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// `None` at the end. Does not check the CRC.
    pub(crate) fn next_batch(&mut self) -> Result<Option<RecordBatch>, ScanError> {
        let position = self.position;
        let invalid = |what: String| ScanError::Invalid { position, what };
        let left = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok(None);
        }
        loop {
            let split = RecordBatch::split_from(&mut self.piece);
            if let Some(batch) = split.map_err(|error| invalid(error.to_string()))? {
                self.position += batch.bytes.len() as u64;
                return Ok(Some(batch));
            }
            let size = BatchHeader::parse(&self.piece).map_or(0, |header| header.size_bytes());
            // The cut-off batch at the end of a piece is read again, so it should be small.
            let is_large = size > self.piece_bytes / 4;
            let length = if is_large { size + BATCH_HEADER_SIZE } else { self.piece_bytes };
            let length = length.min(left);
            if size > left || length <= self.piece.len() {
                return Err(invalid("a record batch is cut off".to_owned()));
            }
            let mut piece = vec![0; length];
            self.file.read_exact_at(&mut piece, position)?;
            self.piece = Bytes::from(piece);
            self.piece_bytes = (self.piece_bytes * 4).min(SEQUENTIAL_PIECE_BYTES);
        }
    }
}
