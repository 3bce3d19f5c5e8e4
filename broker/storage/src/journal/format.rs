//! The bytes of a journal file: commits, one after another, each padded to whole blocks. Numbers
//! are big-endian.
//!
//! | commit | bytes | |
//! |---|---|---|
//! | magic | 4 | `OJN1`; the digit is the version |
//! | CRC-32C | 4 | of everything behind it, without the padding |
//! | lap number | 8 | orders the files |
//! | lap salt | 8 | random |
//! | length | 4 | of the entries, which follow |
//!
//! | entry | bytes | |
//! |---|---|---|
//! | topic ID | 16 | zero if the log has none |
//! | base offset | 8 | of the segment |
//! | position | 8 | of the batches in the segment |
//! | end offset | 8 | the offset after the last batch |
//! | name length, batches length | 2, 4 | |
//! | name, batches | | the log's folder; whole batches |
//!
//! A lap is one use of a file, which overwrites it from its start. So older commits lie behind the
//! newest one. Only commits with the salt of the first one count, and none if the file begins with
//! zeros. Records in older commits cannot pass for a commit, since producers do not know the salt.

use std::io;

use bytes::{Buf, BufMut};
use ottla_common::types::{TopicId, Uuid};
use ottla_protocol::crc32c;

/// Direct I/O needs addresses, positions and lengths that are multiples of the disk's block.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// The largest commit, with its header and padding. Small in tests, so that they fill files.
pub(crate) const COMMIT_BYTES_MAX: usize = if cfg!(test) { 16 * 1024 } else { 1024 * 1024 };

pub(crate) const COMMIT_HEADER_BYTES: usize = 28;
const ENTRY_HEADER_BYTES: usize = 46;
const MAGIC: [u8; 4] = *b"OJN1";
const CRC_COVERS_FROM: usize = 8;

/// Identifies one pass over a journal file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LapId {
    pub number: u64,
    pub salt: u64,
}

impl LapId {
    /// The lap in the header of a commit, even if the rest of the header is invalid.
    pub(crate) fn claimed_by(commit: &[u8]) -> Self {
        let mut fields = commit.get(CRC_COVERS_FROM..).unwrap_or_default();
        let mut field = || fields.try_get_u64().unwrap_or(0);
        Self { number: field(), salt: field() }
    }
}

/// Where the batches of an entry belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPlace<'a> {
    pub folder_name: &'a str,
    pub topic_id: TopicId,
    pub base_offset: i64,
    pub position: u64,
    pub end_offset: i64,
}

/// Zeroed memory that begins at a block boundary.
#[derive(Debug, Default)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
}

impl AlignedBuffer {
    pub(crate) fn new(size: usize) -> Self {
        Self { memory: vec![0; size + BLOCK_BYTES] }
    }

    pub(crate) fn bytes(&mut self) -> &mut [u8] {
        let size = self.memory.len().saturating_sub(BLOCK_BYTES);
        let start = self.memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        self.memory.get_mut(start..start + size).unwrap_or_default()
    }
}

/// Collects the entries of one commit after another.
#[derive(Debug)]
pub(crate) struct CommitBuffer {
    buffer: AlignedBuffer,
    /// Where the next entry begins.
    end: usize,
}

impl Default for CommitBuffer {
    fn default() -> Self {
        Self { buffer: AlignedBuffer::new(COMMIT_BYTES_MAX), end: COMMIT_HEADER_BYTES }
    }
}

impl CommitBuffer {
    pub(crate) fn clear(&mut self) {
        self.end = COMMIT_HEADER_BYTES;
    }

    /// The space that the commit takes in a file.
    pub(crate) fn padded_size(&self) -> usize {
        self.end.next_multiple_of(BLOCK_BYTES)
    }

    /// Drops the entries that `add` has added, unless it returns `true`.
    pub(crate) fn all_or_none(
        &mut self,
        add: impl FnOnce(&mut Self) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let end = self.end;
        let added = add(self);
        if !matches!(added, Ok(true)) {
            self.end = end;
        }
        added
    }

    /// Adds an entry with `length` bytes of batches, which `read` fills in. Returns `false` if the
    /// commit has no room for it.
    pub(crate) fn add(
        &mut self,
        place: &EntryPlace<'_>,
        length: usize,
        read: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let name = place.folder_name.as_bytes();
        let end = self.end + ENTRY_HEADER_BYTES + name.len() + length;
        let Some(mut entry) = self.buffer.bytes().get_mut(self.end..end) else { return Ok(false) };
        entry.put_slice(&place.topic_id.0);
        entry.put_i64(place.base_offset);
        entry.put_u64(place.position);
        entry.put_i64(place.end_offset);
        entry.put_u16(u16::try_from(name.len()).map_err(io::Error::other)?);
        entry.put_u32(u32::try_from(length).map_err(io::Error::other)?);
        entry.put_slice(name);
        read(entry)?;
        self.end = end;
        Ok(true)
    }

    /// Completes the commit. Returns the blocks to write.
    pub(crate) fn seal(&mut self, lap: LapId) -> &[u8] {
        let (end, padded_size) = (self.end, self.padded_size());
        let (blocks, _) = self.buffer.bytes().split_at_mut(padded_size);
        let (commit, padding) = blocks.split_at_mut(end);
        padding.fill(0);
        let (mut head, covered) = commit.split_at_mut(CRC_COVERS_FROM);
        let mut fields = &mut *covered;
        fields.put_u64(lap.number);
        fields.put_u64(lap.salt);
        fields.put_u32(u32::try_from(end - COMMIT_HEADER_BYTES).unwrap_or(u32::MAX));
        head.put_slice(&MAGIC);
        head.put_u32(crc32c::checksum(covered));
        blocks
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitHeader {
    pub lap: LapId,
    /// The bytes of header and entries.
    pub size: usize,
    crc: u32,
}

impl CommitHeader {
    /// `None` if no commit begins with these bytes.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.strip_prefix(&MAGIC)?;
        let crc = fields.try_get_u32().ok()?;
        let lap = LapId { number: fields.try_get_u64().ok()?, salt: fields.try_get_u64().ok()? };
        let size = COMMIT_HEADER_BYTES + fields.try_get_u32().ok()? as usize;
        (size <= COMMIT_BYTES_MAX).then_some(Self { lap, size, crc })
    }

    /// The entries of the commit with this header; `None` if it was not written completely.
    pub(crate) fn entries<'a>(&self, commit: &'a [u8]) -> Option<Vec<(EntryPlace<'a>, &'a [u8])>> {
        if crc32c::checksum(commit.get(CRC_COVERS_FROM..self.size)?) != self.crc {
            return None;
        }
        let mut rest = commit.get(COMMIT_HEADER_BYTES..self.size)?;
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let mut fields = rest.split_off(..ENTRY_HEADER_BYTES)?;
            let topic_id = Uuid(fields.get_u128().to_be_bytes());
            let (base_offset, position) = (fields.get_i64(), fields.get_u64());
            let end_offset = fields.get_i64();
            let folder_name = str::from_utf8(rest.split_off(..usize::from(fields.get_u16()))?);
            let batches = rest.split_off(..fields.get_u32() as usize)?;
            let folder_name = folder_name.ok()?;
            let place = EntryPlace { folder_name, topic_id, base_offset, position, end_offset };
            entries.push((place, batches));
        }
        Some(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAP: LapId = LapId { number: 3, salt: 0x0102_0304_0506_0708 };
    const PLACE: EntryPlace<'_> = EntryPlace {
        folder_name: "t-0",
        topic_id: Uuid([9; 16]),
        base_offset: 100,
        position: 7,
        end_offset: 105,
    };

    fn add(buffer: &mut CommitBuffer, batches: &[u8]) -> bool {
        let fill = |room: &mut [u8]| {
            room.copy_from_slice(batches);
            Ok(())
        };
        buffer.add(&PLACE, batches.len(), fill).unwrap()
    }

    #[test]
    fn a_commit_is_read_as_written_and_not_at_all_with_any_byte_changed() {
        let mut buffer = CommitBuffer::default();
        assert!(add(&mut buffer, b"first") && add(&mut buffer, b"second"));
        let blocks = buffer.seal(LAP);
        assert_eq!((blocks.as_ptr().addr() % BLOCK_BYTES, blocks.len()), (0, BLOCK_BYTES));
        let header = CommitHeader::parse(blocks).unwrap();
        assert_eq!(header.lap, LAP);
        let expected = [(PLACE, &b"first"[..]), (PLACE, &b"second"[..])];
        assert_eq!(header.entries(blocks).unwrap(), expected);
        for position in 0..header.size {
            let mut changed = blocks.to_vec();
            changed[position] ^= 1;
            let entries = CommitHeader::parse(&changed).and_then(|found| found.entries(&changed));
            assert_eq!(entries, None, "byte {position}");
        }
    }

    #[test]
    fn an_entry_that_does_not_fit_or_cannot_be_read_leaves_the_commit_as_it_was() {
        let mut buffer = CommitBuffer::default();
        assert!(add(&mut buffer, b"first"));
        assert!(!add(&mut buffer, &vec![0; COMMIT_BYTES_MAX]));
        assert!(buffer.add(&PLACE, 5, |_| Err(io::ErrorKind::Other.into())).is_err());
        let blocks = buffer.seal(LAP);
        assert_eq!(CommitHeader::parse(blocks).unwrap().entries(blocks).unwrap().len(), 1);
    }
}
