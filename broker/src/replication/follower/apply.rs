//! Applies a leader's answer for one partition to its log.

use bytes::Bytes;
use ottla_common::tasks;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::record_batch::{RecordBatch, batches};
use ottla_protocol::wire::Records;
use ottla_storage::error::AppendError;
use ottla_storage::formats::leader_epochs::EpochEnd;

use super::assignments::Recipient;
use crate::replication::fetch_fields::{LocalStart, cleaned_offset, continuation};
use crate::replication::partition::following::Fetched;
use crate::replication::partition::{FollowError, Partition};

pub(super) enum Problem {
    /// The leader answered with an error for the partition.
    Leader(ErrorCode),
    /// The leader's data could not be applied.
    Here(FollowError),
    /// The log does not end where the leader continues.
    BrokenStream,
}

impl Problem {
    pub(super) fn may_be_damage(&self) -> bool {
        matches!(
            self,
            Self::BrokenStream | Self::Here(FollowError::Append(AppendError::CorruptMessage(_)))
        )
    }
}

impl From<FollowError> for Problem {
    fn from(error: FollowError) -> Self {
        Self::Here(error)
    }
}

pub(super) fn take_data(recipient: &Recipient, data: PartitionData) -> Result<(), Problem> {
    let Recipient { ref partition, leader_epoch, .. } = *recipient;
    match ErrorCode::from_code(data.error_code) {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange if data.log_start_offset >= 0 => {
            // Check the current log end: the records may have arrived since the request was sent.
            if partition.log().log_end_offset() >= data.log_start_offset {
                return Err(Problem::Leader(ErrorCode::OffsetOutOfRange));
            }
            let start_over =
                || partition.following(leader_epoch)?.start_over_at(data.log_start_offset);
            return Ok(tasks::block_in_place(start_over)?);
        }
        error @ ErrorCode::OffsetMovedToTieredStorage => {
            let start =
                LocalStart::of(&data.unknown_tagged_fields).ok_or(Problem::Leader(error))?;
            return Ok(tasks::block_in_place(|| {
                partition.following(leader_epoch)?.start_at_local(&start)
            })?);
        }
        error => return Err(Problem::Leader(error)),
    }
    if data.diverging_epoch.epoch >= 0 {
        let at = &data.diverging_epoch;
        let diverging = EpochEnd { epoch: at.epoch, end_offset: at.end_offset };
        tasks::block_in_place(|| partition.following(leader_epoch)?.truncate_diverging(diverging))?;
        return Ok(());
    }
    // Before the high watermark moves, which may start a compaction.
    let cleaned = cleaned_offset(&data.unknown_tagged_fields);
    if cleaned > 0 {
        partition.following(leader_epoch)?.note_cleaned_everywhere(cleaned);
    }
    let records = match data.records {
        Some(Records::Bytes(bytes)) => bytes,
        _ => Bytes::new(),
    };
    // Kept, those records could include a transaction whose marker only the placeholder gets.
    if let Some(offset) = partition.log().start_of_leaders_gap(&records) {
        tasks::block_in_place(|| partition.following(leader_epoch)?.truncate_to(offset))?;
    }
    let named = continuation(&data.unknown_tagged_fields);
    let end = check_order(recipient, &records).map_err(FollowError::Append)?;
    // A deposed leader may have rewritten the file from which it was sending.
    if named.zip(end).is_some_and(|(named, end)| end > named.to) {
        return Err(Problem::BrokenStream);
    }
    let (high_watermark, log_start_offset) = (data.high_watermark, data.log_start_offset);
    let fetched = Fetched { records, high_watermark, log_start_offset };
    match partition.following(leader_epoch)?.append_fetched(fetched) {
        // Another response has brought these records already.
        Err(FollowError::Append(AppendError::OffsetsOutOfOrder { .. })) => {}
        taken => taken?,
    }
    // If batches were left out, no later response may come to show it.
    if named.is_some_and(|named| named.to != partition.log().log_end_offset()) {
        return Err(Problem::BrokenStream);
    }
    Ok(())
}

/// No CRC covers offsets and leader epochs, so damage there shows only in their order. Returns the
/// offset after the last batch.
fn check_order(recipient: &Recipient, records: &Bytes) -> Result<Option<i64>, AppendError> {
    if records.is_empty() {
        return Ok(None);
    }
    let log = recipient.partition.log().local();
    let (log_end_offset, mut end) = (log.log_end_offset(), None);
    let mut epoch = log.leader_epoch_for_offset(log_end_offset - 1).unwrap_or(-1);
    // Epochs that Kafka wrote can go back, so the leader's own check decides.
    let is_verified = recipient.damaged_offset == Some(log_end_offset);
    for RecordBatch { header, .. } in batches(records.clone()).flatten() {
        let is_new = header.next_offset() > log_end_offset;
        let goes_back = is_new && header.partition_leader_epoch < epoch;
        if Some(header.base_offset) < end || goes_back && !is_verified {
            let what = format!("the batch of offset {} is out of order", header.base_offset);
            return Err(AppendError::CorruptMessage(what));
        }
        epoch = if is_new { header.partition_leader_epoch } else { epoch };
        end = Some(header.next_offset());
    }
    Ok(end)
}

/// Brings the leader's log start offset to disk. Waits for syncs.
pub(super) fn take_start(
    partition: &Partition,
    leader_epoch: i32,
    offset: i64,
) -> Result<(), FollowError> {
    let log = partition.log();
    if offset > log.local().offsets().synced {
        // Before the role is locked.
        log.local().flush()?;
    }
    partition.following(leader_epoch)?.move_start(offset)?;
    Ok(log.local().write_start()?)
}
