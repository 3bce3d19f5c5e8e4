//! Validates the records of a produced batch as a stream: at most one buffer of decompressed data
//! is in memory at a time.

use std::cell::RefCell;
use std::io::Read;

use super::super::compression::{Compression, CompressionError, Decompressor};
use super::super::record_batch::{BATCH_HEADER_SIZE, BatchError, BatchHeader, RecordBatch};
use super::super::varint::{read_varint, read_varlong};
use super::{Reason, RecordLimits};

/// The size of the buffer for decompressed data: that of the LZ4 blocks of Kafka's clients, which
/// the decoder then writes straight into it.
const BUFFER_SIZE: usize = 64 * 1024;

thread_local! {
    /// Kept between batches: zeroing a new one takes longer than validating a small batch.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_SIZE]);
}

/// The result of [`validate_records`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsSummary {
    pub records_count: i32,
    /// The smallest timestamp, and the index of the first record that has it. These are the
    /// producer's timestamps, whatever the batch's timestamp type.
    pub min_timestamp: (i64, i32),
    /// The largest timestamp, likewise. If the header's differs, Kafka corrects the header.
    pub max_timestamp: (i64, i32),
    /// The index of the first record with a null key, which compacted topics refuse.
    pub first_without_key: Option<i32>,
    /// Whether the offsets are consecutive from the base offset. If not, the broker rebuilds the
    /// batch.
    pub is_numbered: bool,
    /// The size of the decompressed records, without the batch's header.
    pub uncompressed_bytes: usize,
}

/// Validates the records of a batch from a producer: their number matches the header, each is
/// well-formed, and no bytes follow them. In a compressed batch their offsets must be consecutive
/// from the base offset; in an uncompressed one, as in Kafka, they may be anything. Does not check
/// the CRC.
///
/// Returns `InvalidRecord` for the first invalid record and `Compression` for corrupt compressed
/// data.
pub fn validate_records(
    batch: &RecordBatch,
    limits: RecordLimits,
) -> Result<RecordsSummary, BatchError> {
    let header = &batch.header;
    if header.records_count < 1 {
        return Err(BatchError::InvalidHeader("the batch has no records"));
    }
    if i64::from(header.records_count) != i64::from(header.last_offset_delta) + 1 {
        return Err(BatchError::InvalidHeader("the record count does not match the offsets"));
    }
    let payload = batch.bytes.get(BATCH_HEADER_SIZE..).unwrap_or_default();
    let limit = limits.decompressed_bytes_max;
    match header.compression()? {
        Compression::None if payload.len() > limit => {
            Err(CompressionError::TooLarge { limit }.into())
        }
        Compression::None => scan(header, &mut SliceSource { rest: payload }, usize::MAX),
        codec => BUFFER.with_borrow_mut(|buffer| {
            let reader = codec.reader(payload, limit)?;
            let mut source = StreamSource { reader, buffer, start: 0, end: 0, failure: None };
            scan(header, &mut source, limits.decompressed_record_bytes_max)
        }),
    }
}

/// The source of the records' bytes: a slice, which is faster, or a decompressing stream.
trait Source {
    /// The next byte; `None` at the end or after a failure.
    fn byte(&mut self) -> Option<u8>;
    /// Skips `count` bytes; `None` if there are fewer.
    fn skip(&mut self, count: usize) -> Option<()>;
    /// The error, if the stream ended because of one.
    fn failure(&mut self) -> Option<CompressionError>;
}

struct SliceSource<'a> {
    rest: &'a [u8],
}

impl Source for SliceSource<'_> {
    #[inline]
    fn byte(&mut self) -> Option<u8> {
        let (&byte, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(byte)
    }

    #[inline]
    fn skip(&mut self, count: usize) -> Option<()> {
        self.rest = self.rest.get(count..)?;
        Some(())
    }

    fn failure(&mut self) -> Option<CompressionError> {
        None
    }
}

struct StreamSource<'a> {
    reader: Decompressor<'a>,
    /// From `start` to `end`, the decompressed bytes that were not consumed.
    buffer: &'a mut [u8],
    start: usize,
    end: usize,
    failure: Option<CompressionError>,
}

impl StreamSource<'_> {
    /// Replaces the content of the buffer. `None` at the end or after a failure.
    fn refill(&mut self) -> Option<()> {
        let read = self.reader.read(self.buffer).unwrap_or_else(|error| {
            self.failure = Some(self.reader.describe(error));
            0
        });
        (self.start, self.end) = (0, read);
        (read > 0).then_some(())
    }
}

impl Source for StreamSource<'_> {
    #[inline]
    fn byte(&mut self) -> Option<u8> {
        if self.start == self.end {
            self.refill()?;
        }
        let byte = *self.buffer.get(self.start)?;
        self.start += 1;
        Some(byte)
    }

    #[inline]
    fn skip(&mut self, mut count: usize) -> Option<()> {
        while count > self.end - self.start {
            count -= self.end - self.start;
            self.refill()?;
        }
        self.start += count;
        Some(())
    }

    fn failure(&mut self) -> Option<CompressionError> {
        self.failure.take()
    }
}

/// `limit` is the most bytes that a record may have.
fn scan(
    header: &BatchHeader,
    source: &mut impl Source,
    limit: usize,
) -> Result<RecordsSummary, BatchError> {
    let mut summary = RecordsSummary {
        records_count: header.records_count,
        min_timestamp: (i64::MAX, 0),
        max_timestamp: (i64::MIN, 0),
        first_without_key: None,
        is_numbered: true,
        uncompressed_bytes: 0,
    };
    let is_compressed = header.compression()? != Compression::None;
    for index in 0..header.records_count {
        let length = scan_length(source).map_err(|reason| fail(source, index, reason))?;
        if length.body > limit {
            return Err(BatchError::RecordTooLarge { index, size: length.body, limit });
        }
        let record = scan_body(source, length).map_err(|reason| fail(source, index, reason))?;
        if record.offset_delta != index {
            if is_compressed {
                let reason = "its offset is out of sequence";
                return Err(BatchError::InvalidRecord { index, reason });
            }
            summary.is_numbered = false;
        }
        let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
        if timestamp < summary.min_timestamp.0 {
            summary.min_timestamp = (timestamp, index);
        }
        if timestamp > summary.max_timestamp.0 {
            summary.max_timestamp = (timestamp, index);
        }
        if !record.has_key && summary.first_without_key.is_none() {
            summary.first_without_key = Some(index);
        }
        summary.uncompressed_bytes = summary.uncompressed_bytes.saturating_add(record.size);
    }
    if source.byte().is_some() {
        let index = header.records_count;
        return Err(BatchError::InvalidRecord {
            index,
            reason: "unexpected bytes after the last record",
        });
    }
    // Distinguishes the end of the data from a failure of the stream.
    match source.failure() {
        Some(error) => Err(error.into()),
        None => Ok(summary),
    }
}

/// The error for a record that cannot be read. A failure of the stream takes precedence, since it
/// makes the record look truncated.
fn fail(source: &mut impl Source, index: i32, reason: Reason) -> BatchError {
    match source.failure() {
        Some(error) => error.into(),
        None => BatchError::InvalidRecord { index, reason },
    }
}

/// The properties of a record that the summary needs.
struct Scanned {
    offset_delta: i32,
    timestamp_delta: i64,
    has_key: bool,
    /// In bytes, including the length field.
    size: usize,
}

/// The length of a record.
#[derive(Clone, Copy)]
struct Length {
    /// Bytes of the length field itself.
    field: usize,
    /// Bytes of what follows it.
    body: usize,
}

#[inline]
fn scan_length(source: &mut impl Source) -> Result<Length, Reason> {
    let mut field = 0;
    let length = read_varint(|| {
        field += 1;
        source.byte()
    });
    let length = length.ok_or("truncated length")?;
    let body = usize::try_from(length).map_err(|_| "negative length")?;
    Ok(Length { field, body })
}

fn scan_body(source: &mut impl Source, length: Length) -> Result<Scanned, Reason> {
    let size = length.field + length.body;
    let mut body = Body { source, left: length.body };
    // The record's attributes, which are unused.
    body.skip(1, "empty record")?;
    let timestamp_delta = body.varlong("truncated timestamp")?;
    let offset_delta = body.varint("truncated offset")?;
    let has_key = body.skip_nullable("truncated key")?;
    body.skip_nullable("truncated value")?;
    let headers = body.varint("truncated header count")?;
    let headers = usize::try_from(headers).map_err(|_| "negative header count")?;
    for _ in 0..headers {
        if !body.skip_nullable("null or truncated header key")? {
            return Err("null or truncated header key");
        }
        body.skip_nullable("truncated header value")?;
    }
    if body.left > 0 {
        return Err("unexpected bytes after the headers");
    }
    Ok(Scanned { offset_delta, timestamp_delta, has_key, size })
}

/// The body of a record, which its fields cannot exceed.
struct Body<'a, S> {
    source: &'a mut S,
    left: usize,
}

impl<S: Source> Body<'_, S> {
    /// Counts actual bytes, since an encoder may write longer varints than necessary.
    #[inline]
    fn byte(&mut self) -> Option<u8> {
        self.left = self.left.checked_sub(1)?;
        self.source.byte()
    }

    fn varint(&mut self, reason: Reason) -> Result<i32, Reason> {
        read_varint(|| self.byte()).ok_or(reason)
    }

    fn varlong(&mut self, reason: Reason) -> Result<i64, Reason> {
        read_varlong(|| self.byte()).ok_or(reason)
    }

    fn skip(&mut self, count: usize, reason: Reason) -> Result<(), Reason> {
        self.left = self.left.checked_sub(count).ok_or(reason)?;
        self.source.skip(count).ok_or(reason)
    }

    /// Skips a length and that many bytes. Returns `false` for null.
    fn skip_nullable(&mut self, reason: Reason) -> Result<bool, Reason> {
        let length = self.varint(reason)?;
        match usize::try_from(length) {
            Ok(length) => self.skip(length, reason).map(|()| true),
            Err(_) if length == -1 => Ok(false),
            Err(_) => Err(reason),
        }
    }
}
