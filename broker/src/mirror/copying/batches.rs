//! Prepares the records of a source's fetch response for the log. Pure.

use bytes::Bytes;
use ottla_protocol::record_batch::{BatchError, BatchHeader, batches, set_partition_leader_epoch};
use ottla_protocol::records::{RecordLimits, upgrade_entries};

use crate::mirror::rules;
use crate::replication::rules::divergence::LogEnd;

#[derive(Debug, Default)]
pub(super) struct NewBatches {
    pub records: Bytes,
    pub headers: Vec<BatchHeader>,
    /// The epoch of the next batch, if it is above the leader's and has to wait.
    pub later_epoch: Option<i32>,
}

impl NewBatches {
    /// Whether the source has removed any of the records from `offset` up to the last of these.
    pub(super) fn have_gaps(&self, mut offset: i64) -> bool {
        self.headers.iter().any(|header| {
            let follows =
                header.base_offset <= std::mem::replace(&mut offset, header.next_offset());
            !follows || header.records_count <= header.last_offset_delta
        })
    }
}

/// The whole batches after the log's `end` that a leader of this epoch may append.
///
/// Message sets of formats 0 and 1 are converted. A batch without a leader epoch gets that of the
/// one before it, or 0: replicas find out by epochs where their logs differ. No CRC covers it.
pub(super) fn prepare(
    records: Bytes,
    end: LogEnd,
    leader_epoch: i32,
) -> Result<NewBatches, BatchError> {
    match select(records.clone(), end, leader_epoch) {
        Err(BatchError::UnsupportedMagic(0 | 1)) => {
            select(upgrade_entries(&records, RecordLimits::default())?, end, leader_epoch)
        }
        selected => selected,
    }
}

fn select(records: Bytes, end: LogEnd, leader_epoch: i32) -> Result<NewBatches, BatchError> {
    let mut new = NewBatches::default();
    let (mut known_size, mut size, mut epoch) = (0, 0, end.epoch.max(0));
    let mut unstamped = Vec::new();
    for batch in batches(records.clone()) {
        let header = batch?.header;
        if !rules::may_append(leader_epoch, header.partition_leader_epoch) {
            new.later_epoch = Some(header.partition_leader_epoch);
            break;
        }
        if header.next_offset() <= end.offset && new.headers.is_empty() {
            known_size += header.size_bytes();
            continue;
        }
        match header.partition_leader_epoch {
            ..0 => unstamped.push((size, epoch)),
            own => epoch = own,
        }
        size += header.size_bytes();
        new.headers.push(header);
    }
    new.records = records.slice(known_size..known_size + size);
    if !unstamped.is_empty() {
        let mut bytes = new.records.to_vec();
        for (position, epoch) in unstamped {
            set_partition_leader_epoch(bytes.get_mut(position..).unwrap_or_default(), epoch)?;
        }
        new.records = bytes.into();
    }
    Ok(new)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn batch(base_offset: i64, partition_leader_epoch: i32) -> Vec<u8> {
        let options = BatchOptions { base_offset, partition_leader_epoch, ..Default::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn known_and_later_batches_are_left_out_and_missing_epochs_filled_in() {
        let sent = [batch(3, 1), batch(4, -1), batch(6, 2), batch(7, -1), batch(8, 9)].concat();
        let new = prepare(sent.into(), LogEnd { offset: 4, epoch: 1 }, 5).unwrap();
        assert_eq!(new.records, [batch(4, 1), batch(6, 2), batch(7, 2)].concat());
        assert_eq!((new.headers.len(), new.later_epoch), (3, Some(9)));
        assert!(new.have_gaps(4));
        let whole = prepare(batch(4, 1).into(), LogEnd { offset: 4, epoch: 1 }, 5).unwrap();
        assert!(!whole.have_gaps(4) && whole.have_gaps(3));
    }

    #[test]
    fn a_message_of_format_1_becomes_a_batch_at_its_offset() {
        let body = [&[1, 0][..], &7_i64.to_be_bytes(), &[0xff; 4], &[0, 0, 0, 1, b'v']].concat();
        let crc = (0..body.len() * 8).fold(!0_u32, |crc, bit| {
            let is_odd = (crc ^ u32::from(body[bit / 8] >> (bit % 8))) & 1 == 1;
            (crc >> 1) ^ if is_odd { 0xedb8_8320 } else { 0 }
        });
        let size = i32::try_from(body.len() + 4).unwrap().to_be_bytes();
        let entry = [&12_i64.to_be_bytes()[..], &size, &(!crc).to_be_bytes(), &body].concat();
        let new = prepare(entry.into(), LogEnd { offset: 12, epoch: -1 }, 10).unwrap();
        let header = BatchHeader::parse(&new.records).unwrap();
        assert_eq!((header.base_offset, header.partition_leader_epoch), (12, 0));
    }
}
