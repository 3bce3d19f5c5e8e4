//! The end of a key index, which says what it covers and where its filters are.
//!
//! All numbers are big-endian: the magic with the version (4 bytes), a random salt (4), the topic
//! ID (16), the position (8) and the header (61) of the last covered batch; for each filter the
//! offset after its last batch (8), its blocks (4) and whether it is a group's (1); then the length
//! (4) and the CRC-32C (4) of all that.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::{Buf, BufMut};
use ottla_common::types::TopicId;
use ottla_protocol::crc32c;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader};

use super::bloom::BLOCK_BYTES;
use crate::segment::Segment;
use crate::segment::batch_scan::ScannedBatch;

const MAGIC: &[u8; 4] = b"OKI1";

/// Room for a filter for every 2 KiB of the largest segment.
const DIRECTORY_BYTES_MAX: u32 = 16 << 20;

/// The batches that one filter stands for.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub offsets: Range<i64>,
    /// Of the filter, in the index.
    pub position: u64,
    pub blocks: u32,
    pub is_group: bool,
}

impl Span {
    /// A chunk with a batch that could not be read has none, and may hold any key.
    pub(super) fn has_filter(&self) -> bool {
        self.blocks > 0
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    /// Differs between two indexes of one segment.
    salt: u32,
    topic_id: TopicId,
    base_offset: i64,
    pub last_batch: Option<ScannedBatch>,
    pub spans: Vec<Span>,
    /// Where the chunks begin that have no group yet.
    group_offset: i64,
}

impl Directory {
    pub(super) fn new(topic_id: TopicId, base_offset: i64) -> Self {
        let (salt, spans) = (fastrand::u32(..), Vec::new());
        Self { salt, topic_id, base_offset, last_batch: None, spans, group_offset: base_offset }
    }

    /// `None` unless the file has an intact directory that fits the segment.
    pub(super) fn read(file: &File, segment: &Segment, topic_id: TopicId) -> Option<Self> {
        let (end, mut tail) = (file.metadata().ok()?.len().checked_sub(8)?, [0; 8]);
        file.read_exact_at(&mut tail, end).ok()?;
        let mut tail = tail.as_slice();
        let length = Some(tail.get_u32()).filter(|length| *length <= DIRECTORY_BYTES_MAX)?;
        let (position, mut bytes) = (end.checked_sub(length.into())?, vec![0; length as usize]);
        file.read_exact_at(&mut bytes, position).ok()?;
        let bytes = Some(bytes).filter(|bytes| crc32c::checksum(bytes) == tail.get_u32())?;
        let directory = Self::decode(&bytes, topic_id, segment.base_offset())?;
        let (last, mut header) = (directory.last_batch?, [0; BATCH_HEADER_SIZE]);
        segment.file().read_exact_at(&mut header, last.position).ok()?;
        let fits = header == last.header.to_bytes() && last.end() <= segment.size();
        (fits && directory.filters_bytes() == position).then_some(directory)
    }

    fn decode(bytes: &[u8], topic_id: TopicId, base_offset: i64) -> Option<Self> {
        let mut rest = bytes.strip_prefix(MAGIC)?;
        let mut directory =
            Self { salt: rest.try_get_u32().ok()?, ..Self::new(topic_id, base_offset) };
        rest = rest.strip_prefix(&topic_id.0)?;
        let position = rest.try_get_u64().ok()?;
        let (header, mut rest) = rest.split_at_checked(BATCH_HEADER_SIZE)?;
        let header = BatchHeader::parse(header).ok()?;
        directory.last_batch = Some(ScannedBatch { position, header });
        while !rest.is_empty() {
            let (end_offset, blocks) = (rest.try_get_i64().ok()?, rest.try_get_u32().ok()?);
            directory.add(end_offset, blocks, rest.try_get_u8().ok()? == 1);
        }
        (directory.group_offset == header.next_offset()).then_some(directory)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Some(last) = &self.last_batch else { return };
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(self.salt);
        bytes.put_slice(&self.topic_id.0);
        bytes.put_u64(last.position);
        bytes.put_slice(&last.header.to_bytes());
        for span in &self.spans {
            bytes.put_i64(span.offsets.end);
            bytes.put_u32(span.blocks);
            bytes.put_u8(u8::from(span.is_group));
        }
        out.put_slice(&bytes);
        out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        out.put_u32(crc32c::checksum(&bytes));
    }

    /// Adds the next filter. Returns the seed of its checksums.
    pub(super) fn add(&mut self, end_offset: i64, blocks: u32, is_group: bool) -> u32 {
        let start = match is_group {
            true => std::mem::replace(&mut self.group_offset, end_offset),
            false => self.covered_offset(),
        };
        let position = self.filters_bytes();
        let span = Span { offsets: start..end_offset, position, blocks, is_group };
        let seed = self.seed(&span);
        self.spans.push(span);
        seed
    }

    pub(super) fn seed(&self, span: &Span) -> u32 {
        let Range { start, end } = span.offsets;
        let place = [start.to_be_bytes(), end.to_be_bytes(), span.position.to_be_bytes()];
        crc32c::append(self.salt, place.as_flattened())
    }

    pub(super) fn filters_bytes(&self) -> u64 {
        let end = |span: &Span| span.position + u64::from(span.blocks) * BLOCK_BYTES as u64;
        self.spans.last().map_or(0, end)
    }

    pub(super) fn covered_offset(&self) -> i64 {
        self.spans.last().map_or(self.base_offset, |span| span.offsets.end)
    }

    pub(super) fn covered_bytes(&self) -> u64 {
        self.last_batch.map_or(0, |last| last.end())
    }
}
