//! Converts messages of formats 0 and 1 (before Kafka 0.11) to batches of format 2, for adoption
//! and mirroring. Offsets, timestamps, keys and values stay; producer ID and leader epoch are -1.
//!
//! | field | type |
//! |---|---|
//! | offset, then the length of the rest | i64, i32 |
//! | CRC-32 of the rest | u32 |
//! | magic, attributes (bits 0–2 compression, 3 timestamp type) | i8, i8 |
//! | timestamp, in format 1 only | i64 |
//! | key, value | each an i32 length (-1 for null) and bytes |
//!
//! A compressed message wraps further messages in its value, and has the offset of the last. Their
//! own offsets are absolute in format 0, and relative in format 1.

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

use super::{BatchBuilder, BatchOptions, HeadersView, RecordLimits, RecordView};
use crate::compression::Compression;
use crate::record_batch::{BatchError, LOG_OVERHEAD, MAGIC, TimestampType};

/// The same in all formats.
const MAGIC_POSITION: usize = 16;
const COMPRESSION_MASK: u8 = 0x07;
const LOG_APPEND_TIME_MASK: u8 = 0x08;
const NO_TIMESTAMP: i64 = -1;

/// The format (magic) and the size in bytes of the message or batch that `bytes` begins with.
/// `None` if fewer than 17 bytes are there, or the length cannot be one.
pub fn entry_format(bytes: &[u8]) -> Option<(i8, usize)> {
    let length = i32::from_be_bytes(*bytes.get(8..)?.first_chunk()?);
    let size = usize::try_from(length).ok()?.checked_add(LOG_OVERHEAD)?;
    let magic = i8::from_be_bytes([*bytes.get(MAGIC_POSITION)?]);
    (size > MAGIC_POSITION).then_some((magic, size))
}

/// Converts the old messages among `entries`, which a log file or a fetch response holds, each to
/// one batch. Batches of format 2 keep their bytes. An incomplete last entry is left out.
pub fn upgrade_entries(entries: &Bytes, limits: RecordLimits) -> Result<Bytes, BatchError> {
    let (mut upgraded, mut rest) = (Vec::with_capacity(entries.len()), entries.clone());
    while rest.len() > MAGIC_POSITION {
        let (magic, size) = entry_format(&rest).ok_or(invalid("its length is impossible"))?;
        if size > rest.len() {
            break;
        }
        let entry = rest.split_to(size);
        let batch = if magic == MAGIC { entry } else { upgrade_message(&entry, limits)? };
        upgraded.extend_from_slice(&batch);
    }
    Ok(upgraded.into())
}

/// Converts one whole message, compressed or not, to a batch with the same codec. Checks its CRC
/// and those of the messages inside.
pub fn upgrade_message(entry: &[u8], limits: RecordLimits) -> Result<Bytes, BatchError> {
    let mut rest = entry;
    let outer = take_message(&mut rest)?;
    if !rest.is_empty() {
        return Err(BatchError::TrailingBytes(rest.len()));
    }
    let compression = Compression::from_id((outer.attributes & COMPRESSION_MASK).into())?;
    if compression == Compression::None {
        return build(&outer, compression, &[outer]);
    }
    let mut compressed = outer.value.ok_or(invalid("it is compressed and has no value"))?.to_vec();
    if compression == Compression::Lz4 && outer.magic == 0 {
        correct_lz4_header(&mut compressed);
    }
    let inner = compression.decompress(&compressed.into(), limits.decompressed_bytes_max)?;
    let (mut rest, mut messages) = (&inner[..], Vec::new());
    while !rest.is_empty() {
        let message = take_message(&mut rest)?;
        if message.attributes & COMPRESSION_MASK != 0 {
            return Err(invalid("it is compressed twice"));
        }
        messages.push(message);
    }
    let last = messages.last().ok_or(invalid("it is compressed and empty"))?.offset;
    // Some producers left the wrapper's offset at 0; Kafka then takes the inner ones as they are.
    if outer.magic == 1 && outer.offset != 0 {
        let base = outer.offset.checked_sub(last).filter(|base| *base >= 0);
        let base = base.ok_or(invalid("its offset is below those inside of it"))?;
        messages.iter_mut().for_each(|it| it.offset = it.offset.saturating_add(base));
    }
    build(&outer, compression, &messages)
}

#[derive(Clone, Copy)]
struct Message<'a> {
    offset: i64,
    magic: u8,
    attributes: u8,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

fn invalid(reason: &'static str) -> BatchError {
    BatchError::InvalidRecord { index: 0, reason }
}

fn build(
    outer: &Message<'_>,
    compression: Compression,
    messages: &[Message<'_>],
) -> Result<Bytes, BatchError> {
    let is_append_time = outer.magic == 1 && outer.attributes & LOG_APPEND_TIME_MASK != 0;
    let base_offset = messages.first().map_or(outer.offset, |first| first.offset);
    if base_offset < 0 {
        return Err(invalid("its offset is negative"));
    }
    let timestamp_type =
        if is_append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
    let options = BatchOptions { compression, timestamp_type, base_offset, ..Default::default() };
    let mut builder = BatchBuilder::new(options);
    for message in messages {
        let record = RecordView {
            offset: message.offset,
            timestamp: if is_append_time { outer.timestamp } else { message.timestamp },
            key: message.key,
            value: message.value,
            headers: HeadersView { encoded: &[], count: 0 },
        };
        builder.append_view(&record).map_err(|_| invalid("its offsets do not increase"))?;
    }
    builder.build()
}

fn take_message<'a>(rest: &mut &'a [u8]) -> Result<Message<'a>, BatchError> {
    let cut_off = || invalid("the message is cut off");
    let offset = i64::from_be_bytes(take(rest).ok_or_else(cut_off)?);
    let mut body = take_bytes(rest).flatten().ok_or_else(cut_off)?;
    let stored = u32::from_be_bytes(take(&mut body).ok_or_else(cut_off)?);
    let computed = crc32(body);
    let [magic, attributes] = take(&mut body).ok_or_else(cut_off)?;
    if magic > 1 {
        return Err(BatchError::UnsupportedMagic(i8::from_be_bytes([magic])));
    }
    if stored != computed {
        return Err(BatchError::CrcMismatch { stored, computed });
    }
    let timestamp = match magic {
        0 => NO_TIMESTAMP,
        _ => i64::from_be_bytes(take(&mut body).ok_or_else(cut_off)?),
    };
    let key = take_bytes(&mut body).ok_or_else(cut_off)?;
    let value = take_bytes(&mut body).ok_or_else(cut_off)?;
    if !body.is_empty() {
        return Err(invalid("unexpected bytes after the value"));
    }
    Ok(Message { offset, magic, attributes, timestamp, key, value })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*bytes)
}

/// `None` if the bytes are truncated, `Some(None)` for null.
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(rest)?)) else { return Some(None) };
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(Some(bytes))
}

fn crc32(bytes: &[u8]) -> u32 {
    u32::try_from(crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, bytes)).unwrap_or_default()
}

/// In format 0, Kafka computed the checksum of an LZ4 frame's descriptor over the frame's magic
/// number too (KIP-57). The message's CRC has already vouched for these bytes.
fn correct_lz4_header(frame: &mut [u8]) {
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let has_size = frame.get(4).is_some_and(|flags| flags & HAS_CONTENT_SIZE != 0);
    let end = if has_size { 14 } else { 6 };
    let [_, checksum, ..] = short_xxh32(frame.get(4..end).unwrap_or_default()).to_le_bytes();
    if let Some(place) = frame.get_mut(end) {
        *place = checksum;
    }
}

/// XXH32 with seed 0, of fewer than 16 bytes.
fn short_xxh32(mut bytes: &[u8]) -> u32 {
    const PRIMES: [u32; 5] = [0x9e37_79b1, 0x85eb_ca77, 0xc2b2_ae3d, 0x27d4_eb2f, 0x1656_67b1];
    let [p1, p2, p3, p4, p5] = PRIMES;
    let mut hash = p5.wrapping_add(u32::try_from(bytes.len()).unwrap_or_default());
    while let Some(word) = take(&mut bytes) {
        let sum = hash.wrapping_add(u32::from_le_bytes(word).wrapping_mul(p3));
        hash = sum.rotate_left(17).wrapping_mul(p4);
    }
    for byte in bytes {
        let sum = hash.wrapping_add(u32::from(*byte).wrapping_mul(p5));
        hash = sum.rotate_left(11).wrapping_mul(p1);
    }
    hash = (hash ^ (hash >> 15)).wrapping_mul(p2);
    hash = (hash ^ (hash >> 13)).wrapping_mul(p3);
    hash ^ (hash >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_batch::batches;

    fn message(offset: i64, magic: u8, attributes: u8, value: &[u8]) -> Vec<u8> {
        let length = |bytes: &[u8]| i32::try_from(bytes.len()).unwrap().to_be_bytes();
        let timestamp = (1000 + offset).to_be_bytes();
        let timestamp: &[u8] = if magic == 1 { &timestamp } else { &[] };
        let covered = [&[magic, attributes], timestamp, &[0xff; 4], &length(value), value].concat();
        let body = [&crc32(&covered).to_be_bytes(), &covered[..]].concat();
        [&offset.to_be_bytes()[..], &length(&body), &body].concat()
    }

    /// Offsets 10 and 12, as compaction leaves them.
    fn wrapper(magic: u8, codec: Compression, flags: u8) -> Vec<u8> {
        let base = if magic == 0 { 10 } else { 0 };
        let inner = [message(base, magic, 0, b"a"), message(base + 2, magic, 0, b"b")].concat();
        let mut value = Vec::new();
        codec.compress(&inner, None, &mut value).unwrap();
        if magic == 0 && codec == Compression::Lz4 {
            let [_, wrong, ..] = short_xxh32(value.get(..6).unwrap()).to_le_bytes();
            assert_ne!(std::mem::replace(value.get_mut(6).unwrap(), wrong), wrong);
        }
        message(12, magic, u8::try_from(codec.id()).unwrap() | flags, &value)
    }

    fn upgraded(entries: Vec<u8>) -> Vec<(i64, i64, Bytes)> {
        let limits = RecordLimits::default();
        let all = batches(upgrade_entries(&entries.into(), limits).unwrap()).flat_map(|batch| {
            let batch = batch.unwrap();
            batch.validate().unwrap();
            assert_eq!((batch.header.producer_id, batch.header.partition_leader_epoch), (-1, -1));
            batch.records(limits).map(Result::unwrap)
        });
        all.map(|record| (record.offset, record.timestamp, record.value.unwrap())).collect()
    }

    #[test]
    fn compressed_messages_keep_offsets_and_timestamps() {
        let expected = |first, second| [(10, first, "a".into()), (12, second, "b".into())];
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4] {
            assert_eq!(upgraded(wrapper(0, codec, 0)), expected(-1, -1), "{codec}");
            assert_eq!(upgraded(wrapper(1, codec, 0)), expected(1000, 1002), "{codec}");
            assert_eq!(upgraded(wrapper(1, codec, LOG_APPEND_TIME_MASK)), expected(1012, 1012));
        }
    }

    #[test]
    fn formats_may_be_mixed_and_the_last_entry_incomplete() {
        let mut new = BatchBuilder::new(BatchOptions { base_offset: 5, ..Default::default() });
        new.append(7, None, Some(b"c"), &[]).unwrap();
        let (new, last) = (new.build().unwrap().to_vec(), message(6, 1, 0, b"d"));
        let mut entries = [message(3, 0, 0, b"a"), message(4, 1, 0, b"b"), new, last].concat();
        entries.pop();
        let expected = [(3, -1, "a".into()), (4, 1004, "b".into()), (5, 7, "c".into())];
        assert_eq!(upgraded(entries), expected);
    }

    #[test]
    fn a_changed_message_is_refused() {
        let mut entry = message(3, 1, 0, b"a");
        *entry.last_mut().unwrap() ^= 1;
        let refusal = upgrade_message(&entry, RecordLimits::default());
        assert!(matches!(refusal, Err(BatchError::CrcMismatch { .. })), "{refusal:?}");
    }
}
