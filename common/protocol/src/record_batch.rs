//! The header of record batches of format 2 (KIP-98), which are the same in requests, responses and
//! log files: 61 bytes, then the records, which `records` decodes.
//!
//! | position | field | type |
//! |---|---|---|
//! | 0 | base offset | i64 |
//! | 8 | batch length: bytes after this field | i32 |
//! | 12 | partition leader epoch | i32 |
//! | 16 | magic, always 2 | i8 |
//! | 17 | CRC-32C of everything from the attributes to the end | u32 |
//! | 21 | attributes | i16 |
//! | 23 | last offset delta | i32 |
//! | 27 | base timestamp (the delete horizon, if attribute bit 6 is set) | i64 |
//! | 35 | max timestamp | i64 |
//! | 43 | producer id | i64 |
//! | 51 | producer epoch | i16 |
//! | 53 | base sequence | i32 |
//! | 57 | records count | i32 |
//!
//! The fields that a broker sets on append (base offset, partition leader epoch) precede the part
//! that the CRC covers. The log append time is inside of it, so setting it updates the CRC.
#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

use bytes::{Buf, Bytes};

use super::compression::{Compression, CompressionError};
use crate::crc32c;

/// In bytes. The records follow.
pub const BATCH_HEADER_SIZE: usize = 61;
/// The bytes that the batch length does not count: the base offset and the length itself.
pub const LOG_OVERHEAD: usize = 12;
/// The only supported value.
pub const MAGIC: i8 = 2;

const LENGTH_POSITION: usize = 8;
const LEADER_EPOCH_POSITION: usize = 12;
const MAGIC_POSITION: usize = 16;
const CRC_POSITION: usize = 17;
const ATTRIBUTES_POSITION: usize = 21;
const MAX_TIMESTAMP_POSITION: usize = 35;

const COMPRESSION_MASK: i16 = 0x07;
const TIMESTAMP_TYPE_MASK: i16 = 0x08;
const TRANSACTIONAL_MASK: i16 = 0x10;
const CONTROL_MASK: i16 = 0x20;
pub(super) const DELETE_HORIZON_MASK: i16 = 0x40;

/// An invalid batch or record.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error("truncated record batch: {available} of {needed} bytes")]
    Truncated {
        /// The size that the header claims.
        needed: usize,
        available: usize,
    },
    /// A message set of format 0 or 1, which Kafka 4 no longer supports, or garbage.
    #[error("unsupported record batch magic {0}: only 2 is supported")]
    UnsupportedMagic(i8),
    #[error("invalid record batch length {0}: less than a batch header")]
    InvalidLength(i32),
    #[error("invalid record batch header: {0}")]
    InvalidHeader(&'static str),
    #[error("corrupt record batch: its CRC is {computed:08x}, its header has {stored:08x}")]
    CrcMismatch { stored: u32, computed: u32 },
    #[error("{0} unexpected bytes after the record batch")]
    TrailingBytes(usize),
    /// A record that is malformed or contradicts the header of its batch.
    #[error("invalid record {index} in the batch: {reason}")]
    InvalidRecord {
        /// The record's index in the batch, from 0.
        index: i32,
        reason: &'static str,
    },
    #[error("record {index} has {size} bytes when decompressed, {limit} are allowed")]
    RecordTooLarge { index: i32, size: usize, limit: usize },
    #[error("the record batch exceeds 2 GiB")]
    TooLarge,
    #[error(transparent)]
    Compression(#[from] CompressionError),
}

/// The clock that the timestamps of a batch come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// Each record has the producer's time.
    #[default]
    CreateTime,
    /// All records have the broker's time, which is the batch's max timestamp.
    LogAppendTime,
}

/// A decoded header. Changing it does not change the batch's bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record. Compaction keeps it even if that record is removed.
    pub base_offset: i64,
    /// The size of the batch without its first [`LOG_OVERHEAD`] bytes.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch; -1 in a producer's request.
    pub partition_leader_epoch: i32,
    /// CRC-32C of everything from the attributes to the end.
    pub crc: u32,
    /// Bits 0–2 compression, 3 timestamp type, 4 transactional, 5 control, 6 delete horizon.
    pub attributes: i16,
    /// The last record's offset minus the base offset. Compaction does not change it.
    pub last_offset_delta: i32,
    /// The base of the records' timestamp deltas, or the delete horizon (bit 6).
    pub base_timestamp: i64,
    /// The largest timestamp of the records, or -1.
    pub max_timestamp: i64,
    /// The idempotent producer, or -1.
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// As the sender claims: never allocate memory for this many records.
    pub records_count: i32,
}

impl BatchHeader {
    /// Decodes the header at the beginning of `bytes`. Fails if there are fewer than 61 bytes, if
    /// the magic is not 2, or if a length or count is impossible.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        // The magic is at the same position in all formats, so an old format is reported as such
        // even if its batch is shorter than our header.
        if let Some(&magic) = bytes.get(MAGIC_POSITION) {
            let magic = i8::from_be_bytes([magic]);
            if magic != MAGIC {
                return Err(BatchError::UnsupportedMagic(magic));
            }
        }
        let Some(header) = bytes.first_chunk::<BATCH_HEADER_SIZE>() else {
            let available = bytes.len();
            return Err(BatchError::Truncated { needed: BATCH_HEADER_SIZE, available });
        };
        let header = Self::decode(header);
        header.check()?;
        Ok(header)
    }

    fn decode(bytes: &[u8; BATCH_HEADER_SIZE]) -> Self {
        let mut fields = bytes.as_slice();
        let base_offset = fields.get_i64();
        let batch_length = fields.get_i32();
        let partition_leader_epoch = fields.get_i32();
        let _magic = fields.get_i8();
        Self {
            base_offset,
            batch_length,
            partition_leader_epoch,
            crc: fields.get_u32(),
            attributes: fields.get_i16(),
            last_offset_delta: fields.get_i32(),
            base_timestamp: fields.get_i64(),
            max_timestamp: fields.get_i64(),
            producer_id: fields.get_i64(),
            producer_epoch: fields.get_i16(),
            base_sequence: fields.get_i32(),
            records_count: fields.get_i32(),
        }
    }

    fn check(&self) -> Result<(), BatchError> {
        let length = usize::try_from(self.batch_length)
            .map_err(|_| BatchError::InvalidLength(self.batch_length))?;
        if length < BATCH_HEADER_SIZE - LOG_OVERHEAD {
            return Err(BatchError::InvalidLength(self.batch_length));
        }
        if self.base_offset < 0 {
            return Err(BatchError::InvalidHeader("negative base offset"));
        }
        if self.last_offset_delta < 0 {
            return Err(BatchError::InvalidHeader("negative last offset delta"));
        }
        if self.base_offset.checked_add(i64::from(self.last_offset_delta) + 1).is_none() {
            return Err(BatchError::InvalidHeader("the end offset exceeds 64 bits"));
        }
        // Compaction removes records but keeps the last offset, so the count may be lower but never
        // higher.
        if self.records_count < 0
            || i64::from(self.records_count) > i64::from(self.last_offset_delta) + 1
        {
            return Err(BatchError::InvalidHeader("the record count does not match the offsets"));
        }
        Ok(())
    }

    /// Encodes the header as it is, without updating CRC and length.
    pub fn to_bytes(&self) -> [u8; BATCH_HEADER_SIZE] {
        let mut bytes = [0; BATCH_HEADER_SIZE];
        bytes[..8].copy_from_slice(&self.base_offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.batch_length.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.partition_leader_epoch.to_be_bytes());
        bytes[16..17].copy_from_slice(&MAGIC.to_be_bytes());
        bytes[17..21].copy_from_slice(&self.crc.to_be_bytes());
        bytes[21..23].copy_from_slice(&self.attributes.to_be_bytes());
        bytes[23..27].copy_from_slice(&self.last_offset_delta.to_be_bytes());
        bytes[27..35].copy_from_slice(&self.base_timestamp.to_be_bytes());
        bytes[35..43].copy_from_slice(&self.max_timestamp.to_be_bytes());
        bytes[43..51].copy_from_slice(&self.producer_id.to_be_bytes());
        bytes[51..53].copy_from_slice(&self.producer_epoch.to_be_bytes());
        bytes[53..57].copy_from_slice(&self.base_sequence.to_be_bytes());
        bytes[57..].copy_from_slice(&self.records_count.to_be_bytes());
        bytes
    }

    /// The size of the whole batch in bytes.
    pub fn size_bytes(&self) -> usize {
        usize::try_from(self.batch_length).unwrap_or(0).saturating_add(LOG_OVERHEAD)
    }

    pub fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    /// The offset after the last record.
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// The sequence number of the last record; -1 if the batch has none. Sequence numbers wrap from
    /// `i32::MAX` to 0.
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return self.base_sequence;
        }
        increment_sequence(self.base_sequence, self.last_offset_delta)
    }

    /// Fails if the attributes contain an unknown codec.
    pub fn compression(&self) -> Result<Compression, BatchError> {
        Ok(Compression::from_id(self.attributes & COMPRESSION_MASK)?)
    }

    pub fn timestamp_type(&self) -> TimestampType {
        match self.attributes & TIMESTAMP_TYPE_MASK {
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        }
    }

    /// Also true for transaction markers.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_MASK != 0
    }

    /// Whether the batch holds control records (transaction markers), which consumers skip.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_MASK != 0
    }

    /// When the cleaner may remove the batch's tombstones (KIP-534), in milliseconds since 1970.
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        (self.attributes & DELETE_HORIZON_MASK != 0).then_some(self.base_timestamp)
    }

    pub fn has_producer_id(&self) -> bool {
        self.producer_id >= 0
    }
}

/// Adds to a sequence number, which wraps from `i32::MAX` to 0.
pub fn increment_sequence(sequence: i32, increment: i32) -> i32 {
    sequence.wrapping_add(increment) & i32::MAX
}

/// Encodes [`BatchHeader::attributes`], without a delete horizon.
pub fn attributes(
    compression: Compression,
    timestamp_type: TimestampType,
    transactional: bool,
    control: bool,
) -> i16 {
    let mut attributes = compression.id();
    if timestamp_type == TimestampType::LogAppendTime {
        attributes |= TIMESTAMP_TYPE_MASK;
    }
    if transactional {
        attributes |= TRANSACTIONAL_MASK;
    }
    if control {
        attributes |= CONTROL_MASK;
    }
    attributes
}

/// A whole batch. `bytes` includes the header, and its length is `header.size_bytes()`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    pub header: BatchHeader,
    /// Shares the memory of the buffer that it was split from.
    pub bytes: Bytes,
}

impl RecordBatch {
    /// Splits the first batch off `bytes` without copying. Returns `None` and leaves `bytes`
    /// unchanged if the batch is incomplete, as the last one of a fetch response may be.
    pub fn split_from(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        let header = match BatchHeader::parse(bytes) {
            Ok(header) => header,
            Err(BatchError::Truncated { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        if header.size_bytes() > bytes.len() {
            return Ok(None);
        }
        Ok(Some(Self { header, bytes: bytes.split_to(header.size_bytes()) }))
    }

    /// Parses `bytes` that must hold exactly one batch, as each partition of a Produce request
    /// does. Does not check the CRC.
    pub fn parse_one(mut bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        let available = bytes.len();
        let Some(after) = available.checked_sub(header.size_bytes()) else {
            return Err(BatchError::Truncated { needed: header.size_bytes(), available });
        };
        if after > 0 {
            return Err(BatchError::TrailingBytes(after));
        }
        Ok(Self { header, bytes: bytes.split_to(available) })
    }

    /// Checks the header's offsets and counts, the codec and the CRC.
    /// [`validate_records`](super::records::validate_records) checks the records.
    pub fn validate(&self) -> Result<(), BatchError> {
        self.header.check()?;
        self.header.compression()?;
        let computed = checksum(&self.bytes);
        if computed != self.header.crc {
            return Err(BatchError::CrcMismatch { stored: self.header.crc, computed });
        }
        Ok(())
    }

    /// The records, compressed or not.
    pub fn payload(&self) -> Bytes {
        let mut bytes = self.bytes.clone();
        bytes.advance(bytes.len().min(BATCH_HEADER_SIZE));
        bytes
    }

    /// A copy of the header for patching.
    pub fn patched_header(&self) -> PatchedHeader {
        match self.bytes.first_chunk() {
            Some(&bytes) => PatchedHeader { bytes },
            None => PatchedHeader { bytes: self.header.to_bytes() },
        }
    }
}

/// The CRC-32C of a batch from the attributes to the end, as its header should have it.
pub fn checksum(batch: &[u8]) -> u32 {
    crc32c::checksum(batch.get(ATTRIBUTES_POSITION..).unwrap_or_default())
}

/// Iterates over the batches in `bytes` without copying. Ends at an incomplete batch, as the last
/// one of a fetch response may be (see [`Batches::rest`]), and after the first error.
pub fn batches(bytes: Bytes) -> Batches {
    Batches { bytes, failed: false }
}

/// Batches that were read from `offset` on have a record for each offset from the returned one on.
/// `None` if they lack none.
pub fn last_gap_end(bytes: Bytes, mut offset: i64) -> Option<i64> {
    let mut gap_end = None;
    for RecordBatch { header, .. } in batches(bytes).flatten() {
        if header.records_count <= header.last_offset_delta {
            gap_end = Some(header.next_offset());
        } else if header.base_offset > offset {
            gap_end = Some(header.base_offset);
        }
        offset = header.next_offset();
    }
    gap_end
}

#[derive(Clone, Debug)]
pub struct Batches {
    bytes: Bytes,
    failed: bool,
}

impl Batches {
    /// The unread bytes: at the end, those of an incomplete last batch, if any.
    pub fn rest(&self) -> &Bytes {
        &self.bytes
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let next = RecordBatch::split_from(&mut self.bytes).transpose();
        self.failed = matches!(next, Some(Err(_)));
        next
    }
}

/// A copy of a batch's header with the fields that the broker sets. It is written in place of the
/// original header, whose batch stays unchanged and is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PatchedHeader {
    bytes: [u8; BATCH_HEADER_SIZE],
}

impl PatchedHeader {
    pub fn as_bytes(&self) -> &[u8; BATCH_HEADER_SIZE] {
        &self.bytes
    }

    pub fn header(&self) -> BatchHeader {
        BatchHeader::decode(&self.bytes)
    }

    /// The CRC does not cover this field, and stays valid.
    pub fn set_base_offset(&mut self, base_offset: i64) {
        put_base_offset(&mut self.bytes, base_offset);
    }

    /// The CRC does not cover this field, and stays valid.
    pub fn set_partition_leader_epoch(&mut self, partition_leader_epoch: i32) {
        put_partition_leader_epoch(&mut self.bytes, partition_leader_epoch);
    }

    /// Gives all records the broker's time. Updates the CRC from its old value without reading the
    /// records: a corrupt batch stays detectably corrupt.
    pub fn set_log_append_time(&mut self, time_ms: i64) {
        put_log_append_time(&mut self.bytes, time_ms);
    }
}

/// Sets the base offset of the batch at the beginning of `batch`, in place. Fails if it is shorter
/// than a header.
pub fn set_base_offset(batch: &mut [u8], base_offset: i64) -> Result<(), BatchError> {
    put_base_offset(header_bytes(batch)?, base_offset);
    Ok(())
}

/// Sets the partition leader epoch of the batch at the beginning of `batch`, in place. Fails if it
/// is shorter than a header.
pub fn set_partition_leader_epoch(
    batch: &mut [u8],
    partition_leader_epoch: i32,
) -> Result<(), BatchError> {
    put_partition_leader_epoch(header_bytes(batch)?, partition_leader_epoch);
    Ok(())
}

/// Sets the producer of the batch at the beginning of `batch`, in place, and updates the CRC. Fails
/// if it is shorter than a header.
pub fn set_producer(
    batch: &mut [u8],
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
) -> Result<(), BatchError> {
    let header = BatchHeader {
        producer_id,
        producer_epoch,
        base_sequence,
        ..BatchHeader::decode(header_bytes(batch)?)
    };
    *header_bytes(batch)? = header.to_bytes();
    let crc = checksum(batch.get(..header.size_bytes()).unwrap_or(batch));
    set_crc(batch, crc)
}

/// Sets the CRC of the batch at the beginning of `batch`, in place. Fails if it is shorter than a
/// header.
pub fn set_crc(batch: &mut [u8], crc: u32) -> Result<(), BatchError> {
    put_crc(header_bytes(batch)?, crc);
    Ok(())
}

fn header_bytes(batch: &mut [u8]) -> Result<&mut [u8; BATCH_HEADER_SIZE], BatchError> {
    let available = batch.len();
    batch.first_chunk_mut().ok_or(BatchError::Truncated { needed: BATCH_HEADER_SIZE, available })
}

fn put_base_offset(header: &mut [u8; BATCH_HEADER_SIZE], base_offset: i64) {
    header[..LENGTH_POSITION].copy_from_slice(&base_offset.to_be_bytes());
}

fn put_partition_leader_epoch(header: &mut [u8; BATCH_HEADER_SIZE], leader_epoch: i32) {
    header[LEADER_EPOCH_POSITION..MAGIC_POSITION].copy_from_slice(&leader_epoch.to_be_bytes());
}

fn put_log_append_time(header: &mut [u8; BATCH_HEADER_SIZE], time_ms: i64) {
    let before = BatchHeader::decode(header);
    let attributes = before.attributes | TIMESTAMP_TYPE_MASK;
    let checksum_before = crc32c::checksum(&header[ATTRIBUTES_POSITION..]);
    header[ATTRIBUTES_POSITION..ATTRIBUTES_POSITION + 2].copy_from_slice(&attributes.to_be_bytes());
    header[MAX_TIMESTAMP_POSITION..MAX_TIMESTAMP_POSITION + 8]
        .copy_from_slice(&time_ms.to_be_bytes());
    let checksum_after = crc32c::checksum(&header[ATTRIBUTES_POSITION..]);
    // CRCs are linear: crc(header ‖ records) = shift(crc(header), length of records) ^
    // crc(records), and `crc32c::combine(a, b, n)` is shift(a, n) ^ b. So the XOR of both headers'
    // CRCs, shifted, turns the old CRC of the batch into the new one.
    let records_length = before.size_bytes().saturating_sub(BATCH_HEADER_SIZE);
    let crc = crc32c::combine(checksum_before ^ checksum_after, before.crc, records_length);
    put_crc(header, crc);
}

fn put_crc(header: &mut [u8; BATCH_HEADER_SIZE], crc: u32) {
    header[CRC_POSITION..ATTRIBUTES_POSITION].copy_from_slice(&crc.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A batch with `payload` in place of its records.
    fn batch(base_offset: i64, last_offset_delta: i32, payload: &[u8]) -> Vec<u8> {
        let mut header = BatchHeader {
            base_offset,
            batch_length: i32::try_from(BATCH_HEADER_SIZE - LOG_OVERHEAD + payload.len()).unwrap(),
            partition_leader_epoch: -1,
            last_offset_delta,
            base_timestamp: 1_000,
            max_timestamp: 2_000,
            producer_id: 7,
            producer_epoch: 1,
            base_sequence: i32::MAX - 1,
            records_count: last_offset_delta + 1,
            ..BatchHeader::default()
        };
        let mut bytes = [&header.to_bytes()[..], payload].concat();
        header.crc = checksum(&bytes);
        bytes[..BATCH_HEADER_SIZE].copy_from_slice(&header.to_bytes());
        bytes
    }

    #[test]
    fn a_batch_is_read_without_looking_into_its_records() {
        // One record, key "k", value "v".
        let mut bytes = batch(0, 0, b"\x10\0\0\0\x02k\x02v\0");
        bytes[12..16].copy_from_slice(&5i32.to_be_bytes());
        let read = RecordBatch::parse_one(Bytes::from(bytes)).unwrap();
        read.validate().unwrap();
        assert_eq!(read.header.partition_leader_epoch, 5);
        assert_eq!(read.header.compression().unwrap(), Compression::None);
        assert_eq!(read.header.timestamp_type(), TimestampType::CreateTime);
        assert!(!read.header.is_transactional() && !read.header.is_control());
        assert_eq!(&read.payload()[..], b"\x10\0\0\0\x02k\x02v\0");
    }

    #[test]
    fn the_batch_header_survives_a_round_trip() {
        let bytes = batch(40, 2, b"records");
        let header = BatchHeader::parse(&bytes).unwrap();
        assert_eq!(header.to_bytes()[..], bytes[..BATCH_HEADER_SIZE]);
        assert_eq!((header.last_offset(), header.next_offset()), (42, 43));
        assert_eq!(header.size_bytes(), bytes.len());
        assert_eq!(header.last_sequence(), 0, "i32::MAX - 1, i32::MAX, 0");
        assert!(header.has_producer_id());
        assert_eq!(header.delete_horizon_ms(), None);
        assert_eq!(BatchHeader { base_sequence: -1, ..header }.last_sequence(), -1);
    }

    #[test]
    fn iteration_ends_at_a_truncated_batch() {
        let first = batch(0, 0, b"a");
        let second = batch(1, 4, b"bcd");
        let all = Bytes::from([&first[..], &second, &second[..second.len() - 1]].concat());
        let mut iterator = batches(all);
        assert_eq!(iterator.next().unwrap().unwrap().bytes[..], first);
        assert_eq!(iterator.next().unwrap().unwrap().header.base_offset, 1);
        assert!(iterator.next().is_none());
        assert_eq!(iterator.rest().len(), second.len() - 1);
    }

    #[test]
    fn an_error_ends_the_batches() {
        let mut bytes = batch(0, 0, b"a");
        bytes[MAGIC_POSITION] = 1;
        let mut iterator = batches(Bytes::from(bytes));
        assert!(matches!(iterator.next(), Some(Err(BatchError::UnsupportedMagic(1)))));
        assert!(iterator.next().is_none());
    }

    #[test]
    fn patching_the_header_keeps_the_crc_valid() {
        let bytes = batch(0, 2, b"some records");
        let mut patched = RecordBatch::parse_one(bytes.clone().into()).unwrap().patched_header();
        patched.set_base_offset(1_234);
        patched.set_partition_leader_epoch(9);
        assert_eq!(patched.header().crc, BatchHeader::parse(&bytes).unwrap().crc);
        patched.set_log_append_time(77_777);

        let whole = [&patched.as_bytes()[..], &bytes[BATCH_HEADER_SIZE..]].concat();
        let read = RecordBatch::parse_one(Bytes::from(whole.clone())).unwrap();
        read.validate().unwrap();
        assert_eq!((read.header.base_offset, read.header.partition_leader_epoch), (1_234, 9));
        assert_eq!(read.header.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!((read.header.base_timestamp, read.header.max_timestamp), (1_000, 77_777));
        assert_eq!(read.patched_header().as_bytes()[..], whole[..BATCH_HEADER_SIZE]);

        let mut in_place = bytes;
        put_log_append_time(header_bytes(&mut in_place).unwrap(), 77_777);
        set_base_offset(&mut in_place, 1_234).unwrap();
        set_partition_leader_epoch(&mut in_place, 9).unwrap();
        assert_eq!(in_place, whole);
    }

    #[test]
    fn a_batch_can_change_its_producer() {
        let mut bytes = batch(0, 2, b"some records");
        set_producer(&mut bytes, 99, 3, 17).unwrap();
        let read = RecordBatch::parse_one(Bytes::from(bytes)).unwrap();
        read.validate().unwrap();
        let header = read.header;
        assert_eq!((header.producer_id, header.producer_epoch), (99, 3));
        assert_eq!(header.base_sequence, 17);
    }

    #[test]
    fn setting_the_log_append_time_does_not_hide_corruption() {
        let mut bytes = batch(0, 2, b"some records");
        *bytes.last_mut().unwrap() ^= 1;
        put_log_append_time(header_bytes(&mut bytes).unwrap(), 5);
        let read = RecordBatch::parse_one(Bytes::from(bytes)).unwrap();
        assert!(matches!(read.validate(), Err(BatchError::CrcMismatch { .. })));
    }

    #[test]
    fn every_flipped_bit_is_detected_by_the_crc() {
        let bytes = batch(0, 0, b"payload");
        for position in CRC_POSITION..bytes.len() {
            for bit in 0..8 {
                let mut bytes = bytes.clone();
                bytes[position] ^= 1 << bit;
                let result = RecordBatch::parse_one(Bytes::from(bytes)).and_then(|b| b.validate());
                assert!(result.is_err(), "byte {position}, bit {bit}");
            }
        }
    }

    #[test]
    fn impossible_headers_are_refused() {
        let good = batch(3, 1, b"xy");
        let with = |position: usize, field: &[u8]| {
            let mut bytes = good.clone();
            bytes[position..position + field.len()].copy_from_slice(field);
            RecordBatch::parse_one(Bytes::from(bytes)).map(drop).unwrap_err().to_string()
        };
        assert!(with(LENGTH_POSITION, &48i32.to_be_bytes()).contains("less than a batch"));
        assert!(with(LENGTH_POSITION, &(-1i32).to_be_bytes()).contains("less than a batch"));
        assert!(
            with(LENGTH_POSITION, &i32::MAX.to_be_bytes())
                .contains("truncated record batch: 63 of")
        );
        assert!(with(LENGTH_POSITION, &50i32.to_be_bytes()).contains("1 unexpected bytes"));
        assert!(with(0, &i64::MAX.to_be_bytes()).contains("exceeds 64 bits"));
        assert!(with(0, &(i64::MAX - 1).to_be_bytes()).contains("exceeds 64 bits"));
        assert!(with(0, &(-1i64).to_be_bytes()).contains("negative base offset"));
        assert!(with(23, &(-1i32).to_be_bytes()).contains("negative last offset delta"));
        assert!(with(57, &3i32.to_be_bytes()).contains("does not match"));
        assert!(with(57, &(-1i32).to_be_bytes()).contains("does not match"));
        for length in 0..BATCH_HEADER_SIZE {
            assert!(matches!(
                BatchHeader::parse(&good[..length]),
                Err(BatchError::Truncated { needed: BATCH_HEADER_SIZE, .. })
            ));
        }
    }
}
