//! The binary format of the log: segment headers, and records with their checksums. All numbers are
//! little-endian.

use bytes::Bytes;
use ottla_protocol::crc32c;

/// The size of a segment header in bytes.
pub(crate) const SEGMENT_HEADER_SIZE: usize = 32;

/// The size of a record header in bytes.
pub(crate) const RECORD_HEADER_SIZE: usize = 40;

/// Records begin at multiples of this, so that the search for intact records after a damaged one
/// only needs to check those offsets.
pub(crate) const RECORD_ALIGNMENT: usize = 8;

/// The longest payload of a record, in bytes. A request has at most
/// [`ottla_common::coordination::protocol::FRAME_SIZE_MAX`], and its command is hardly longer.
pub const PAYLOAD_SIZE_MAX: usize = 16 * 1024 * 1024;

/// The first index of a batch occupies seven bytes of a record header.
const BATCH_FIRST_MAX: u64 = (1 << 56) - 1;

const SEGMENT_MAGIC: [u8; 8] = *b"OTTLALOG";
const SEGMENT_VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The position in the log, starting at 1, without gaps.
    pub index: u64,
    /// The term of the leader that appended the entry.
    pub term: u64,
    /// That leader's wall clock at the time, in milliseconds since 1970.
    pub time_ms: i64,
    pub kind: EntryKind,
    /// Depends on `kind`. The log does not interpret it.
    pub payload: Bytes,
}

impl Entry {
    /// The approximate size in memory, in bytes.
    pub fn size(&self) -> usize {
        const OVERHEAD: usize = 64;
        self.payload.len() + OVERHEAD
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryKind {
    /// A command for the state machine.
    #[default]
    Command = 0,
    /// The membership from this index on.
    Membership = 1,
    /// The first entry of a leader's term, which commits the entries before it. Has no command. Its
    /// payload is the leader's random number; see `leader_history.rs`.
    Blank = 2,
}

impl EntryKind {
    /// Decodes the kind; `None` if this build does not know it.
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Command, Self::Membership, Self::Blank].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The header of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// A random number that is part of every record's checksum in this segment. So neither a record
    /// of another file nor a payload that imitates a record can be mistaken for one.
    pub salt: u32,
    /// The index of the first record.
    pub first_index: u64,
}

impl SegmentHeader {
    /// Layout: magic, version, salt, first index, four zero bytes, checksum.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SEGMENT_HEADER_SIZE);
        bytes.extend_from_slice(&SEGMENT_MAGIC);
        bytes.extend_from_slice(&SEGMENT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&self.salt.to_le_bytes());
        bytes.extend_from_slice(&self.first_index.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        let checksum = crc32c::checksum(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the header, or returns what is wrong with it.
    pub(crate) fn parse(bytes: &[u8; SEGMENT_HEADER_SIZE]) -> Result<Self, String> {
        let (content, checksum) = bytes.split_at(SEGMENT_HEADER_SIZE - 4);
        let mut fields = Fields(content);
        if fields.take() != SEGMENT_MAGIC {
            return Err("it does not begin as a log segment".to_owned());
        }
        let version = u32::from_le_bytes(fields.take());
        if version != SEGMENT_VERSION {
            return Err(format!("its format {version} is not one that this build reads"));
        }
        let salt = u32::from_le_bytes(fields.take());
        let first_index = u64::from_le_bytes(fields.take());
        if crc32c::checksum(content) != u32::from_le_bytes(Fields(checksum).take()) {
            return Err("the checksum of the segment's header is wrong".to_owned());
        }
        Ok(Self { salt, first_index })
    }
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// CRC-32C over the rest of the header and the payload, starting from the segment's salt.
    pub checksum: u32,
    /// The size of the payload in bytes.
    pub length: u32,
    pub index: u64,
    pub term: u64,
    pub time_ms: i64,
    /// The index of the first record in the same flush. All records before it were already durable
    /// when this one was written. That distinguishes a torn tail from damage in the middle.
    pub batch_first: u64,
    /// The unchecked byte of an [`EntryKind`].
    pub kind: u8,
}

impl RecordHeader {
    pub fn parse(bytes: &[u8; RECORD_HEADER_SIZE]) -> Self {
        let mut fields = Fields(bytes);
        let mut header = Self {
            checksum: u32::from_le_bytes(fields.take()),
            length: u32::from_le_bytes(fields.take()),
            index: u64::from_le_bytes(fields.take()),
            term: u64::from_le_bytes(fields.take()),
            time_ms: i64::from_le_bytes(fields.take()),
            batch_first: u64::from_le_bytes(fields.take()),
            kind: bytes.last().copied().unwrap_or_default(),
        };
        header.batch_first &= BATCH_FIRST_MAX;
        header
    }

    /// The size of the payload, if it is within the limit.
    pub(crate) fn payload_size(&self) -> Option<usize> {
        usize::try_from(self.length).ok().filter(|length| *length <= PAYLOAD_SIZE_MAX)
    }

    /// Whether the checksum matches header and payload.
    pub(crate) fn verifies(
        &self,
        salt: u32,
        bytes: &[u8; RECORD_HEADER_SIZE],
        payload: &[u8],
    ) -> bool {
        self.checksum == record_checksum(salt, bytes, payload)
    }
}

fn record_checksum(salt: u32, header: &[u8], payload: &[u8]) -> u32 {
    let covered = header.get(4..RECORD_HEADER_SIZE).unwrap_or_default();
    crc32c::append(crc32c::append(salt, covered), payload)
}

/// The size of a record including its header and padding.
pub fn record_size(payload_size: usize) -> usize {
    (RECORD_HEADER_SIZE + payload_size).next_multiple_of(RECORD_ALIGNMENT)
}

/// Appends an encoded record to `target`.
pub fn encode_record(salt: u32, entry: &Entry, batch_first: u64, target: &mut Vec<u8>) {
    let length = entry.payload.len();
    assert!(length <= PAYLOAD_SIZE_MAX, "a payload of {length} bytes");
    assert!(entry.index > 0 && batch_first > 0 && batch_first <= entry.index);
    assert!(batch_first <= BATCH_FIRST_MAX, "a batch that begins at {batch_first}");
    let mut header = [0_u8; RECORD_HEADER_SIZE];
    let length_field = u32::try_from(length).unwrap_or(u32::MAX);
    let mut rest = header.as_mut_slice();
    put(&mut rest, &[0; 4]);
    put(&mut rest, &length_field.to_le_bytes());
    put(&mut rest, &entry.index.to_le_bytes());
    put(&mut rest, &entry.term.to_le_bytes());
    put(&mut rest, &entry.time_ms.to_le_bytes());
    let kind = u64::from(entry.kind as u8) << 56;
    put(&mut rest, &(batch_first | kind).to_le_bytes());
    let checksum = record_checksum(salt, &header, &entry.payload);
    put(&mut header.as_mut_slice(), &checksum.to_le_bytes());
    let start = target.len();
    target.extend_from_slice(&header);
    target.extend_from_slice(&entry.payload);
    target.resize(start + record_size(length), 0);
}

fn put(target: &mut &mut [u8], bytes: &[u8]) {
    let taken = std::mem::take(target);
    let (place, rest) = taken.split_at_mut(bytes.len());
    place.copy_from_slice(bytes);
    *target = rest;
}

/// The fields one after the other, and their checksum.
pub(super) fn with_checksum(fields: &[&[u8]]) -> Vec<u8> {
    let mut bytes = fields.concat();
    bytes.extend(crc32c::checksum(&bytes).to_le_bytes());
    bytes
}

/// Reads consecutive fields of fixed size. Returns zeros beyond the end, which callers exclude by
/// the length of their arrays.
pub struct Fields<'a>(pub &'a [u8]);

impl Fields<'_> {
    pub fn take<const N: usize>(&mut self) -> [u8; N] {
        match self.0.split_first_chunk::<N>() {
            Some((field, rest)) => {
                self.0 = rest;
                *field
            }
            None => [0; N],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_is_not_as_written_does_not_verify() {
        let payload = Bytes::from_static(b"payload");
        let kind = EntryKind::Membership;
        let entry = Entry { index: 7, term: 2, time_ms: -5, kind, payload };
        let mut record = Vec::new();
        encode_record(99, &entry, 6, &mut record);
        assert_eq!(record.len(), 48);
        let parsed = RecordHeader::parse(record.first_chunk().unwrap());
        assert_eq!((parsed.batch_first, EntryKind::from_byte(parsed.kind)), (6, Some(kind)));
        assert_eq!(EntryKind::from_byte(3), None);
        let verifies = |salt, record: &[u8]| {
            let (header, rest) = record.split_first_chunk::<RECORD_HEADER_SIZE>().unwrap();
            let parsed = RecordHeader::parse(header);
            let payload = parsed.payload_size().and_then(|size| rest.get(..size));
            payload.is_some_and(|payload| parsed.verifies(salt, header, payload))
        };
        assert!(verifies(99, &record));
        assert!(!verifies(98, &record), "a record of another segment");
        for bit in 0..(RECORD_HEADER_SIZE + 7) * 8 {
            let mut flipped = record.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!verifies(99, &flipped), "bit {bit}");
        }
    }

    #[test]
    fn a_segment_header_that_is_not_as_written_is_refused() {
        let header = SegmentHeader { salt: 5, first_index: 1000 };
        let bytes: [u8; SEGMENT_HEADER_SIZE] = header.encode().try_into().unwrap();
        assert_eq!(SegmentHeader::parse(&bytes), Ok(header));
        for bit in 0..SEGMENT_HEADER_SIZE * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(SegmentHeader::parse(&flipped).is_err(), "bit {bit}");
        }
    }
}
