//! The format of `<offset>.snapshot`: all producers of a log as of that offset, so that recovery
//! need not read the log from its start.
//!
//! Big-endian: version (i16, 1), CRC-32C of the rest (u32), number of entries (i32), then 46 bytes
//! for each entry: producer ID (i64), producer epoch (i16), last sequence (i32), last offset
//! (i64), last offset minus first offset of the batch (i32), timestamp (i64), coordinator
//! epoch (i32), first offset of the open transaction (i64). -1 stands for "none".
//!
//! This is Apache Kafka's format. Kafka writes only a producer's last batch. We write an entry for
//! each remembered batch, oldest first, so that all batches in flight are recognized after a
//! restart. Kafka keeps the last entry of each producer.
//!
//! Files of older versions of Ottla end with four more bytes for each entry, which are ignored.

use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use ottla_protocol::crc32c;

use super::entry::{BatchMetadata, RestoredProducer};
use super::state::Producers;
use crate::disk::files::FileSystem;
use crate::error::StorageError;
use crate::segment::segment_file;

const VERSION: i16 = 1;
const CRC_COVERS_FROM: usize = 6;
const ENTRY_BYTES: usize = 46;
const IGNORED_BYTES: usize = 4;

pub(crate) const SNAPSHOT_SUFFIX: &str = ".snapshot";

pub(crate) fn snapshot_file(folder: &Path, offset: i64) -> PathBuf {
    segment_file(folder, offset, SNAPSHOT_SUFFIX)
}

pub(crate) fn encode(producers: &Producers) -> Vec<u8> {
    let entries = producers.entries();
    let count: usize = entries.values().map(|entry| entry.batches().len().max(1)).sum();
    let mut bytes = Vec::with_capacity(4 + count * ENTRY_BYTES);
    bytes.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
    for (&producer_id, entry) in entries {
        let timestamp = entry.last_timestamp;
        let none =
            [BatchMetadata { last_sequence: -1, last_offset: -1, offset_delta: 0, timestamp }];
        let batches = if entry.batches().is_empty() { &none } else { entry.batches() };
        for batch in batches {
            bytes.put_i64(producer_id);
            bytes.put_i16(entry.producer_epoch);
            bytes.put_i32(batch.last_sequence);
            bytes.put_i64(batch.last_offset);
            bytes.put_i32(batch.offset_delta);
            bytes.put_i64(batch.timestamp);
            bytes.put_i32(entry.coordinator_epoch);
            bytes.put_i64(entry.current_txn_first_offset.unwrap_or(-1));
        }
    }
    let mut file = Vec::with_capacity(CRC_COVERS_FROM + bytes.len());
    file.put_i16(VERSION);
    file.put_u32(crc32c::checksum(&bytes));
    file.extend_from_slice(&bytes);
    file
}

pub(crate) fn decode(mut bytes: &[u8]) -> Result<Producers, String> {
    if bytes.len() < CRC_COVERS_FROM + 4 {
        return Err(format!("it has {} bytes", bytes.len()));
    }
    let version = bytes.get_i16();
    if version != VERSION {
        return Err(format!("its version is {version}, not {VERSION}"));
    }
    if bytes.get_u32() != crc32c::checksum(bytes) {
        return Err("its CRC is wrong".to_owned());
    }
    let count = usize::try_from(bytes.get_i32()).unwrap_or(usize::MAX);
    let has_entries_of = |size| count.checked_mul(size) == Some(bytes.len());
    if !has_entries_of(ENTRY_BYTES) && !has_entries_of(ENTRY_BYTES + IGNORED_BYTES) {
        return Err(format!("it says it has {count} entries and has {} bytes", bytes.len()));
    }
    let (mut bytes, _ignored) = bytes.split_at(count * ENTRY_BYTES);
    let mut producers = Producers::default();
    while bytes.has_remaining() {
        let producer_id = bytes.get_i64();
        let producer_epoch = bytes.get_i16();
        let (last_sequence, last_offset) = (bytes.get_i32(), bytes.get_i64());
        let (offset_delta, timestamp) = (bytes.get_i32(), bytes.get_i64());
        let batch = BatchMetadata { last_sequence, last_offset, offset_delta, timestamp };
        let coordinator_epoch = bytes.get_i32();
        let first_offset = bytes.get_i64();
        let restored = RestoredProducer {
            producer_epoch,
            coordinator_epoch,
            last_timestamp: timestamp,
            current_txn_first_offset: (first_offset >= 0).then_some(first_offset),
            batch: (last_offset >= 0).then_some(batch),
        };
        producers.restore(producer_id, restored);
    }
    Ok(producers)
}

/// Writes a snapshot without syncing it. Returns its CRC, which detects one that was cut short.
pub(crate) fn write(
    file_system: &FileSystem,
    folder: &Path,
    offset: i64,
    producers: &Producers,
) -> Result<u32, StorageError> {
    let (path, bytes) = (snapshot_file(folder, offset), encode(producers));
    let write = || {
        let file = file_system.open(&path)?;
        file.set_length(0)?;
        file.write_all_at(&bytes, 0)
    };
    write().map_err(StorageError::io("write", &path))?;
    Ok(crc_of(&bytes))
}

fn crc_of(file: &[u8]) -> u32 {
    file.get(2..CRC_COVERS_FROM).map_or(0, |mut bytes| bytes.get_u32())
}

/// Reads a snapshot and its CRC. Returns `Ok(Err(what))` if it is damaged.
pub(crate) fn read(
    file_system: &FileSystem,
    folder: &Path,
    offset: i64,
) -> Result<Result<(Producers, u32), String>, StorageError> {
    let path = snapshot_file(folder, offset);
    let content = file_system.read(&path).map_err(StorageError::io("read", &path))?;
    let content = content.ok_or_else(|| "it is gone".to_owned());
    Ok(content.and_then(|content| Ok((decode(&content)?, crc_of(&content)))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::record_batch::BatchHeader;

    #[test]
    fn producers_survive_their_file_and_damage_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let files = FileSystem::real();
        let mut producers = Producers::default();
        for producer_id in 0..3 {
            let header = BatchHeader {
                base_offset: 5 * producer_id,
                last_offset_delta: 4,
                attributes: 0x10,
                producer_id,
                producer_epoch: 2,
                base_sequence: 0,
                max_timestamp: 99,
                ..BatchHeader::default()
            };
            producers.append(&header, None);
        }
        write(&files, folder.path(), 15, &producers).unwrap();
        let path = folder.path().join("00000000000000000015.snapshot");
        let good = std::fs::read(&path).unwrap();
        assert_eq!(good.len(), 2 + 4 + 4 + 3 * 46);
        assert_eq!(read(&files, folder.path(), 15).unwrap().unwrap().0, producers);
        for position in 0..good.len() {
            let mut bad = good.clone();
            bad[position] ^= 4;
            std::fs::write(&path, &bad).unwrap();
            assert!(read(&files, folder.path(), 15).unwrap().is_err(), "byte {position}");
            std::fs::write(&path, &good[..position]).unwrap();
            assert!(read(&files, folder.path(), 15).unwrap().is_err(), "cut at {position}");
        }
        assert!(read(&files, folder.path(), 16).unwrap().is_err());
    }

    fn batch(base_sequence: i32, base_offset: i64) -> BatchHeader {
        BatchHeader { base_offset, producer_id: 7, base_sequence, ..BatchHeader::default() }
    }

    #[test]
    fn every_remembered_batch_is_recognized_after_a_restart() {
        let mut producers = Producers::default();
        for number in 0..8 {
            producers.append(&batch(number, i64::from(number) + 100), None);
        }
        let restored = decode(&encode(&producers)).unwrap();
        assert_eq!(restored, producers);
        let offset_of = |sequence| {
            restored.entries()[&7]
                .find_duplicate(&batch(sequence, 0))
                .map(|found| found.last_offset)
        };
        assert_eq!([2, 3, 7].map(offset_of), [None, Some(103), Some(107)]);
    }

    #[test]
    fn the_bytes_that_older_versions_added_are_ignored() {
        let mut producers = Producers::default();
        producers.append(&batch(50, 9), None);
        let body = [&encode(&producers)[CRC_COVERS_FROM..], &50_i32.to_be_bytes()].concat();
        let file = [&VERSION.to_be_bytes()[..], &crc32c::checksum(&body).to_be_bytes(), &body];
        assert_eq!(decode(&file.concat()), Ok(producers));
    }
}
