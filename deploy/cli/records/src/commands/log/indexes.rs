//! Prints and checks a segment's offset index, time index and index of aborted transactions. Each
//! `dump_*` function returns a description of the damage that it found, if any.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Context;
use bytes::{Buf, Bytes};
use ottla_protocol::messages::records::aborted_txn::AbortedTxn;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader};
use ottla_protocol::wire::{Decode, Reader};
use serde_json::json;

use super::{IndexDump, Printer, offset_in_name};

/// Bytes of an entry of an offset index: relative offset and position.
const OFFSET_ENTRY_SIZE: usize = 8;
/// Bytes of an entry of a time index: timestamp and relative offset.
const TIME_ENTRY_SIZE: usize = 12;
/// Bytes of an aborted transaction: version, producer id, first, last and last stable offset.
const ABORTED_ENTRY_SIZE: usize = 34;
/// How many mismatches are named one by one.
const MISMATCHES_MAX: usize = 10;

/// The entries of an index before the zeroes that fill up an index in use: each a key (position or
/// timestamp) and an offset.
struct Entries {
    entries: Vec<(i64, i64)>,
    /// Bytes after the last whole entry.
    rest: usize,
}

impl Entries {
    fn read(
        file: &Path,
        entry_size: usize,
        parse: fn(&[u8]) -> (i64, u32),
    ) -> anyhow::Result<Self> {
        let base_offset = offset_in_name(file)?;
        let bytes = std::fs::read(file)?;
        let entries = bytes.chunks_exact(entry_size).map(parse).enumerate();
        // Only the first entry can have the relative offset 0; a later one is padding.
        let used = entries.take_while(|(index, (_, relative))| *index == 0 || *relative > 0);
        let entries = used.map(|(_, (key, relative))| (key, base_offset + i64::from(relative)));
        Ok(Self { entries: entries.collect(), rest: bytes.len() % entry_size })
    }

    /// Describes damage that shows without the log: a partial entry at the end, or entries out of
    /// order. A broker's check at startup differs: it tests the last entry against the segment, but
    /// not the order.
    fn damage(&self) -> Option<String> {
        if self.rest != 0 {
            return Some(format!("{} bytes after the last whole entry", self.rest));
        }
        let unordered = self.entries.windows(2).find(|pair| match pair {
            [(key, offset), (next_key, next_offset)] => next_key < key || next_offset < offset,
            _ => false,
        });
        unordered
            .and_then(|pair| pair.last())
            .map(|(_, offset)| format!("the entry of offset {offset} is out of order"))
    }
}

/// Prints an offset index, and compares it with its log.
pub(super) fn dump_offsets(
    printer: &mut Printer,
    file: &Path,
    dump: IndexDump,
) -> anyhow::Result<Option<String>> {
    let index = Entries::read(file, OFFSET_ENTRY_SIZE, |mut entry| {
        let relative = entry.get_u32();
        (i64::from(entry.get_u32()), relative)
    })?;
    if dump == IndexDump::SanityCheck {
        return sanity_check(printer, file, &index);
    }
    if dump == IndexDump::Print {
        for (position, offset) in &index.entries {
            printer.text(format_args!("offset: {offset} position: {position}"))?;
            printer.entry(&json!({ "kind": "offset", "offset": offset, "position": position }))?;
        }
    }
    let Some(batches) = batches_of(file, dump)? else { return Ok(index.damage()) };
    // An empty log has an index with one entry of zeroes.
    let wrong = index.entries.iter().filter(|(position, offset)| {
        let found = batches.get(position);
        !batches.is_empty() && found.is_none_or(|batch| batch.last_offset() != *offset)
    });
    let wrong = wrong.map(|(position, offset)| match batches.get(position) {
        Some(batch) => format!("index offset: {offset}, log offset: {}", batch.last_offset()),
        None => format!("index offset: {offset}, no batch at position {position}"),
    });
    Ok(index.damage().or_else(|| mismatches(wrong.collect())))
}

/// Prints a time index, and compares it with its log.
pub(super) fn dump_times(
    printer: &mut Printer,
    file: &Path,
    dump: IndexDump,
) -> anyhow::Result<Option<String>> {
    let index = Entries::read(file, TIME_ENTRY_SIZE, |mut entry| {
        let timestamp = entry.get_i64();
        (timestamp, entry.get_u32())
    })?;
    if dump == IndexDump::SanityCheck {
        return sanity_check(printer, file, &index);
    }
    if dump == IndexDump::Print {
        for (timestamp, offset) in &index.entries {
            printer.text(format_args!("timestamp: {timestamp} offset: {offset}"))?;
            printer
                .entry(&json!({ "kind": "time", "timestamp_ms": timestamp, "offset": offset }))?;
        }
    }
    let Some(batches) = batches_of(file, dump)? else { return Ok(index.damage()) };
    let batch_of = |offset: i64| {
        let holds =
            |batch: &&BatchHeader| (batch.base_offset..=batch.last_offset()).contains(&offset);
        batches.values().find(holds)
    };
    let wrong = index.entries.iter().filter_map(|(timestamp, offset)| match batch_of(*offset) {
        _ if batches.is_empty() => None,
        Some(batch) if batch.max_timestamp == *timestamp => None,
        Some(batch) => Some(format!(
            "offset: {offset}, index timestamp: {timestamp}, log timestamp: {}",
            batch.max_timestamp
        )),
        None => Some(format!("index offset: {offset} is not in the log")),
    });
    let wrong = wrong.collect();
    Ok(index.damage().or_else(|| mismatches(wrong)))
}

fn sanity_check(
    printer: &mut Printer,
    file: &Path,
    index: &Entries,
) -> anyhow::Result<Option<String>> {
    let damage = index.damage();
    if damage.is_none() {
        printer.text(format_args!("{} passed sanity check.", file.display()))?;
        printer.entry(&json!({ "file": file, "sane": true }))?;
    }
    Ok(damage)
}

fn mismatches(wrong: Vec<String>) -> Option<String> {
    let more = match wrong.len().saturating_sub(MISMATCHES_MAX) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    let named: Vec<String> = wrong.iter().take(MISMATCHES_MAX).cloned().collect();
    (!wrong.is_empty()).then(|| format!("mismatches with the log: {}{more}", named.join("; ")))
}

/// The headers of the batches in the log beside an index, by position; `None` if the index is
/// printed without its log.
fn batches_of(file: &Path, dump: IndexDump) -> anyhow::Result<Option<BTreeMap<i64, BatchHeader>>> {
    let path = file.with_extension("log");
    let log = match File::open(&path) {
        Ok(log) => log,
        Err(error) if error.kind() == ErrorKind::NotFound && dump == IndexDump::Print => {
            return Ok(None);
        }
        Err(error) => return Err(error).with_context(|| format!("cannot open {}", path.display())),
    };
    let size = log.metadata()?.len();
    let (mut batches, mut position) = (BTreeMap::new(), 0);
    let mut bytes = [0; BATCH_HEADER_SIZE];
    while position + BATCH_HEADER_SIZE as u64 <= size {
        log.read_exact_at(&mut bytes, position)?;
        // The dump of the log itself reports invalid batches.
        let Ok(header) = BatchHeader::parse(&bytes) else { break };
        let at = i64::try_from(position)?;
        position += header.size_bytes() as u64;
        batches.insert(at, header);
    }
    Ok(Some(batches))
}

/// Prints an index of aborted transactions.
pub(super) fn dump_aborted(printer: &mut Printer, file: &Path) -> anyhow::Result<Option<String>> {
    let bytes = std::fs::read(file)?;
    for entry in bytes.as_chunks::<ABORTED_ENTRY_SIZE>().0 {
        let mut entry = Bytes::copy_from_slice(entry);
        let version = entry.get_i16();
        let aborted = AbortedTxn::decode(&mut Reader::new(entry), version)?;
        let AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset, .. } = aborted;
        printer.text(format_args!(
            "version: {version} producerId: {producer_id} firstOffset: {first_offset} \
             lastOffset: {last_offset} lastStableOffset: {last_stable_offset}"
        ))?;
        printer.entry(&json!({
            "kind": "aborted",
            "producer_id": producer_id,
            "first_offset": first_offset,
            "last_offset": last_offset,
            "last_stable_offset": last_stable_offset,
        }))?;
    }
    let rest = bytes.len() % ABORTED_ENTRY_SIZE;
    Ok((rest != 0).then(|| format!("{rest} bytes after the last whole entry")))
}
