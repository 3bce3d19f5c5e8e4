//! Encodes, decodes and validates the records in a batch.
//!
//! A record is its length, then attributes (unused), timestamp delta, offset delta, key, value and
//! headers. Lengths and deltas are zigzag varints, with -1 for null. Deltas are relative to the
//! batch's base timestamp and base offset.
//!
//! There are three ways to read: [`RecordBatch::records`] returns records that share the batch's
//! (decompressed) bytes; [`RecordBuffer::views`] borrows and allocates nothing;
//! [`validate_records`] streams through a batch and stores nothing, for the produce path. None of
//! them trusts the batch: counts and lengths are compared with the actual bytes and never determine
//! how much is allocated.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

mod builder;
mod legacy;
mod validation;

use bytes::Bytes;

use super::compression::{Compression, CompressionError};
use super::record_batch::{BatchError, BatchHeader, RecordBatch, TimestampType};
use super::varint::{take_varint, take_varlong};

pub use builder::{BatchBuilder, BatchOptions, EndTransactionMarker};
pub use legacy::{entry_format, upgrade_entries, upgrade_message};
pub use validation::{RecordsSummary, validate_records};

/// The end of an LZ4 frame: a block of length zero.
const LZ4_END_MARK: &[u8] = &[0; 4];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordLimits {
    /// The maximum size of the decompressed records.
    pub decompressed_bytes_max: usize,
    /// The most bytes that a single record of a compressed batch may have when decompressed, its
    /// length field not counted. Only [`validate_records`] enforces it.
    pub decompressed_record_bytes_max: usize,
}

impl Default for RecordLimits {
    fn default() -> Self {
        Self { decompressed_bytes_max: 256 << 20, decompressed_record_bytes_max: usize::MAX }
    }
}

/// A header of a record (KIP-82).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// UTF-8, but not guaranteed.
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl RecordHeader {
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: Some(value.into()) }
    }
}

/// A record that shares the bytes of its batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// Milliseconds since 1970, or -1.
    pub timestamp: i64,
    pub key: Option<Bytes>,
    /// Null is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// In order; a key may occur more than once.
    pub headers: Vec<RecordHeader>,
}

/// A record that borrows the bytes of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    pub offset: i64,
    /// Milliseconds since 1970, or -1.
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: HeadersView<'a>,
}

/// The headers of a [`RecordView`], already validated. Iteration decodes them lazily.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadersView<'a> {
    encoded: &'a [u8],
    count: usize,
}

impl<'a> HeadersView<'a> {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Keys and values.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut encoded = self.encoded;
        std::iter::from_fn(move || take_header(&mut encoded).ok())
    }
}

/// The reason why a record is invalid.
type Reason = &'static str;

impl RecordBatch {
    /// Iterates over the records, which share the (decompressed) bytes. Ends after the first error.
    /// A number of records that differs from the header's count is also an error. Does not check
    /// the CRC.
    pub fn records(&self, limits: RecordLimits) -> RecordIter {
        match self.record_buffer(limits) {
            Ok(buffer) => RecordIter { cursor: Cursor::new(&buffer), buffer, failure: None },
            Err(error) => RecordIter {
                cursor: Cursor::ended(&self.header),
                buffer: RecordBuffer { header: self.header, bytes: Bytes::new() },
                failure: Some(error),
            },
        }
    }

    /// Decompresses the records, for reading them without an allocation each. Fails if the data is
    /// corrupt or exceeds the limit.
    pub fn record_buffer(&self, limits: RecordLimits) -> Result<RecordBuffer, BatchError> {
        let codec = self.header.compression()?;
        let (payload, limit) = (self.payload(), limits.decompressed_bytes_max);
        let bytes = codec.decompress(&payload, limit).or_else(|error| match error {
            // Produce refuses a frame that lacks only its end mark, but an older broker may have
            // stored one, and its log must stay readable.
            CompressionError::Corrupt { codec: Compression::Lz4, .. } => {
                let ended = [&payload, LZ4_END_MARK].concat();
                codec.decompress(&ended.into(), limit).map_err(|_| error)
            }
            _ => Err(error),
        })?;
        Ok(RecordBuffer { header: self.header, bytes })
    }
}

#[derive(Clone, Debug)]
pub struct RecordBuffer {
    header: BatchHeader,
    bytes: Bytes,
}

impl RecordBuffer {
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    pub fn views(&self) -> impl Iterator<Item = Result<RecordView<'_>, BatchError>> {
        let mut cursor = Cursor::new(self);
        std::iter::from_fn(move || cursor.next(&self.bytes))
    }

    /// The records with consecutive offsets from the base offset, whatever offsets they contain.
    /// The broker uses this when it rebuilds a produced batch.
    pub fn renumbered_views(&self) -> impl Iterator<Item = Result<RecordView<'_>, BatchError>> {
        let mut cursor = Cursor { renumbers: true, ..Cursor::new(self) };
        std::iter::from_fn(move || cursor.next(&self.bytes))
    }
}

#[derive(Debug)]
pub struct RecordIter {
    buffer: RecordBuffer,
    cursor: Cursor,
    failure: Option<BatchError>,
}

impl Iterator for RecordIter {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.failure.take() {
            return Some(Err(error));
        }
        let view = self.cursor.next(&self.buffer.bytes)?;
        Some(view.map(|view| share(&self.buffer.bytes, &view)))
    }
}

/// Converts a view, whose slices lie in `bytes`, to a record that shares `bytes`.
fn share(bytes: &Bytes, view: &RecordView<'_>) -> Record {
    let share = |slice: &[u8]| bytes.slice_ref(slice);
    let headers = view.headers.iter();
    Record {
        offset: view.offset,
        timestamp: view.timestamp,
        key: view.key.map(share),
        value: view.value.map(share),
        headers: headers
            .map(|(key, value)| RecordHeader { key: share(key), value: value.map(share) })
            .collect(),
    }
}

/// A position in the records of a batch.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    position: usize,
    index: i32,
    count: i32,
    base_offset: i64,
    last_offset_delta: i32,
    /// One more than the previous record's. Offsets may have gaps but must increase.
    offset_delta_min: i32,
    /// Whether to count offsets instead of reading them.
    renumbers: bool,
    base_timestamp: i64,
    log_append_time: Option<i64>,
}

impl Cursor {
    fn new(buffer: &RecordBuffer) -> Self {
        Self { count: buffer.header.records_count, ..Self::ended(&buffer.header) }
    }

    /// A cursor that expects no records.
    fn ended(header: &BatchHeader) -> Self {
        let append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        Self {
            position: 0,
            index: 0,
            count: 0,
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta,
            offset_delta_min: 0,
            renumbers: false,
            base_timestamp: header.base_timestamp,
            log_append_time: append_time.then_some(header.max_timestamp),
        }
    }

    fn next<'a>(&mut self, bytes: &'a [u8]) -> Option<Result<RecordView<'a>, BatchError>> {
        let index = self.index;
        let rest = bytes.get(self.position..).unwrap_or_default();
        let result = if index < self.count {
            self.decode(rest)
        } else if rest.is_empty() {
            return None;
        } else {
            Err("unexpected bytes after the last record")
        };
        if result.is_err() {
            // Ends the iteration: neither records nor bytes remain.
            self.count = 0;
            self.position = usize::MAX;
        }
        Some(result.map_err(|reason| BatchError::InvalidRecord { index, reason }))
    }

    fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<RecordView<'a>, Reason> {
        let mut rest = bytes;
        let length = take_varint(&mut rest).ok_or("truncated length")?;
        let length = usize::try_from(length).map_err(|_| "negative length")?;
        let (body, rest) = rest.split_at_checked(length).ok_or("truncated record")?;
        let fields = take_fields(body)?;
        let offset_delta = if self.renumbers { self.index } else { fields.offset_delta };
        if offset_delta < self.offset_delta_min {
            return Err("its offset is not larger than the previous one");
        }
        if offset_delta > self.last_offset_delta {
            return Err("its offset is beyond the last offset of the batch");
        }
        self.position += bytes.len() - rest.len();
        self.index += 1;
        self.offset_delta_min = offset_delta.saturating_add(1);
        let create_time = self.base_timestamp.wrapping_add(fields.timestamp_delta);
        Ok(RecordView {
            offset: self.base_offset.saturating_add(i64::from(offset_delta)),
            timestamp: self.log_append_time.unwrap_or(create_time),
            key: fields.key,
            value: fields.value,
            headers: fields.headers,
        })
    }
}

/// The decoded fields of a record.
struct Fields<'a> {
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    headers: HeadersView<'a>,
}

fn take_fields(body: &[u8]) -> Result<Fields<'_>, Reason> {
    let (_attributes, mut rest) = body.split_first().ok_or("empty record")?;
    let rest = &mut rest;
    let timestamp_delta = take_varlong(rest).ok_or("truncated timestamp")?;
    let offset_delta = take_varint(rest).ok_or("truncated offset")?;
    let key = take_nullable(rest).ok_or("truncated key")?;
    let value = take_nullable(rest).ok_or("truncated value")?;
    let count = take_varint(rest).ok_or("truncated header count")?;
    let count = usize::try_from(count).map_err(|_| "negative header count")?;
    let encoded = *rest;
    for _ in 0..count {
        take_header(rest)?;
    }
    if !rest.is_empty() {
        return Err("unexpected bytes after the headers");
    }
    let headers = HeadersView { encoded, count };
    Ok(Fields { timestamp_delta, offset_delta, key, value, headers })
}

fn take_header<'a>(rest: &mut &'a [u8]) -> Result<(&'a [u8], Option<&'a [u8]>), Reason> {
    let key = take_nullable(rest).flatten().ok_or("null or truncated header key")?;
    let value = take_nullable(rest).ok_or("truncated header value")?;
    Ok((key, value))
}

/// Removes a length and that many bytes from the front. `None` if they are truncated, `Some(None)`
/// for null.
fn take_nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = take_varint(rest)?;
    let Ok(length) = usize::try_from(length) else {
        return (length == -1).then_some(None);
    };
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(Some(bytes))
}

#[cfg(test)]
mod tests;
