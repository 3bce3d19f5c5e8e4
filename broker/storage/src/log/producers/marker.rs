//! Transaction markers: the record in a control batch that commits or aborts a transaction.

use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::{EndTransactionMarker, RecordLimits};

/// From this `transaction.version` on, each transaction has a producer epoch of its own, and its
/// marker already has that of the next one.
pub const EPOCH_BUMPS_FROM: i16 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub aborted: bool,
    pub coordinator_epoch: i32,
}

/// The marker in a batch; `None` for data, and for control batches without one.
///
/// # Errors
/// If the batch's record cannot be read.
pub(crate) fn find_marker(batch: &RecordBatch) -> Result<Option<Marker>, BatchError> {
    if !batch.header.is_control() {
        return Ok(None);
    }
    let Some(record) = batch.records(RecordLimits::default()).next().transpose()? else {
        return Ok(None);
    };
    let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap_or_default());
    let marker = EndTransactionMarker::parse(&key, &value);
    Ok(marker.map(|marker| Marker {
        aborted: !marker.commit,
        coordinator_epoch: marker.coordinator_epoch,
    }))
}
