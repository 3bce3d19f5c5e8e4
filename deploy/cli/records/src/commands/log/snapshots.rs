//! Prints snapshots of the producers' state. The text is that of `kafka-dump-log`, including Java's
//! `OptionalLong`.

use std::path::Path;

use bytes::{Buf, Bytes};
use ottla_protocol::messages::records::producer_snapshot::ProducerSnapshot;
use ottla_protocol::record_batch::increment_sequence;
use ottla_protocol::wire::{Decode, Reader};
use serde_json::json;

use super::Printer;

/// Prints a snapshot.
pub(super) fn dump(printer: &mut Printer, file: &Path) -> anyhow::Result<Option<String>> {
    let mut bytes = Bytes::from(std::fs::read(file)?);
    let version = bytes.try_get_i16()?;
    let snapshot = ProducerSnapshot::decode(&mut Reader::new(bytes), version)?;
    for entry in &snapshot.producer_entries {
        let first_offset = entry.current_txn_first_offset;
        let transaction = match first_offset {
            -1 => "OptionalLong.empty".to_owned(),
            offset => format!("OptionalLong[{offset}]"),
        };
        let first_sequence = first_sequence(entry.last_sequence, entry.offset_delta);
        printer.text(format_args!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} \
             currentTxnFirstOffset: {transaction} lastTimestamp: {} firstSequence: \
             {first_sequence} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
            entry.producer_id,
            entry.epoch,
            entry.coordinator_epoch,
            entry.timestamp,
            entry.last_sequence,
            entry.last_offset,
            entry.offset_delta,
            entry.timestamp,
        ))?;
        printer.entry(&json!({
            "kind": "producer",
            "producer_id": entry.producer_id,
            "producer_epoch": entry.epoch,
            "coordinator_epoch": entry.coordinator_epoch,
            "transaction_first_offset": (first_offset >= 0).then_some(first_offset),
            "last_sequence": entry.last_sequence,
            "last_offset": entry.last_offset,
            "offset_delta": entry.offset_delta,
            "timestamp_ms": entry.timestamp,
        }))?;
    }
    Ok(None)
}

/// Sequences wrap from `i32::MAX` to 0; -1 means that there is none.
fn first_sequence(last_sequence: i32, offset_delta: i32) -> i32 {
    if last_sequence < 0 {
        -1
    } else {
        increment_sequence(last_sequence, offset_delta.wrapping_neg())
    }
}

#[cfg(test)]
mod tests {
    use super::first_sequence;

    #[test]
    fn a_batch_may_begin_before_the_sequences_wrap() {
        assert_eq!(first_sequence(7, 5), 2);
        assert_eq!(first_sequence(2, 5), i32::MAX - 2);
        assert_eq!(first_sequence(-1, 0), -1);
    }
}
