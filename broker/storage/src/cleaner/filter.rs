//! Decides what compaction keeps of a batch. Pure. Offsets and sequence numbers of records, and the
//! first and last offset of a batch, never change. A batch that keeps all its records stays byte
//! for byte.

use bytes::Bytes;
use ottla_protocol::compression::Compression;
use ottla_protocol::record_batch::{BatchError, BatchHeader, RecordBatch, checksum, set_crc};
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordLimits, RecordView};

use super::key_map::KeyMap;

/// What one run of the cleaner over a log (a pass) knows about the batch at hand.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Judge<'a> {
    pub keys: &'a KeyMap,
    /// Wall time.
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    /// Every replica has compacted past the batch, so none needs its tombstones or its marker.
    pub may_expire: bool,
    /// The batch belongs to an aborted transaction, or is the marker of a transaction without
    /// batches.
    pub discard: bool,
    /// Keep the batch even if it is empty: its offset or its producer's sequence number is needed.
    pub keep_empty: bool,
}

/// What remains of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Remains {
    Nothing,
    /// The unchanged batch.
    Original,
    /// A batch with fewer records, or with the time when its tombstones may be removed.
    Rewritten(Bytes),
}

impl Judge<'_> {
    /// # Errors
    /// If the records cannot be read.
    pub(crate) fn judge(&self, batch: &RecordBatch) -> Result<Remains, BatchError> {
        let header = &batch.header;
        // The delete horizon is the time from which the batch's tombstones, or its marker, may be
        // removed (KIP-534). The first pass that finds them removable sets it.
        let horizon_ms = header.delete_horizon_ms();
        let is_over = self.may_expire && horizon_ms.is_some_and(|ms| ms <= self.now_ms);
        // Like tombstones, a marker stays for a while so that readers see it.
        if self.discard && (!header.is_control() || is_over) {
            return self.emptied(header);
        }
        let buffer = batch.record_buffer(RecordLimits::default())?;
        let mut kept: Vec<RecordView<'_>> = Vec::new();
        let mut has_tombstone = false;
        for record in buffer.views() {
            let record = record?;
            if header.is_control() || self.keeps(&record, is_over) {
                has_tombstone |= record.value.is_none() && !header.is_control();
                kept.push(record);
            }
        }
        if kept.is_empty() {
            return self.emptied(header);
        }
        let sets_horizon = horizon_ms.is_none() && (has_tombstone || self.discard);
        let is_whole = kept.len() == usize::try_from(header.records_count).unwrap_or(0);
        if is_whole && !sets_horizon {
            return Ok(Remains::Original);
        }
        let new_horizon_ms = self.now_ms.saturating_add(self.delete_retention_ms);
        let horizon_ms = if sets_horizon { Some(new_horizon_ms) } else { horizon_ms };
        rewrite(header, &kept, horizon_ms).map(Remains::Rewritten)
    }

    /// Whether a record stays. `is_over`: the tombstones of its batch may be removed.
    fn keeps(&self, record: &RecordView<'_>, is_over: bool) -> bool {
        if record.offset > self.keys.latest_offset() {
            // This pass has not read the record's key; a later one will.
            return true;
        }
        let Some(key) = record.key else { return false };
        let is_newest = self.keys.get(key).is_none_or(|newest| record.offset >= newest);
        is_newest && (record.value.is_some() || !is_over)
    }

    fn emptied(&self, header: &BatchHeader) -> Result<Remains, BatchError> {
        if !self.keep_empty {
            return Ok(Remains::Nothing);
        }
        if header.records_count == 0 {
            return Ok(Remains::Original);
        }
        empty(header).map(Remains::Rewritten)
    }
}

fn options(header: &BatchHeader) -> Result<BatchOptions, BatchError> {
    Ok(BatchOptions {
        compression: header.compression()?,
        compression_level: None,
        timestamp_type: header.timestamp_type(),
        base_offset: header.base_offset,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        transactional: header.is_transactional(),
        control: header.is_control(),
        partition_leader_epoch: header.partition_leader_epoch,
    })
}

fn rewrite(
    header: &BatchHeader,
    records: &[RecordView<'_>],
    horizon_ms: Option<i64>,
) -> Result<Bytes, BatchError> {
    let mut builder = BatchBuilder::new(options(header)?);
    if let Some(horizon_ms) = horizon_ms {
        builder.set_delete_horizon_ms(horizon_ms);
    }
    for record in records {
        builder.append_view(record)?;
    }
    builder.set_last_offset(header.last_offset())?;
    builder.build()
}

/// The batch without its records. Recovery and readers still get what its header says.
fn empty(header: &BatchHeader) -> Result<Bytes, BatchError> {
    let options = BatchOptions { compression: Compression::None, ..options(header)? };
    let mut builder = BatchBuilder::new(options);
    builder.set_last_offset(header.last_offset())?;
    let built = builder.build()?;
    // The builder computes the largest timestamp from the records, so it has to be restored.
    let mut kept = BatchHeader::parse(&built)?;
    kept.max_timestamp = header.max_timestamp;
    let mut bytes = kept.to_bytes();
    let crc = checksum(&bytes);
    set_crc(&mut bytes, crc)?;
    Ok(Bytes::copy_from_slice(&bytes))
}
