//! Checks records before a leader appends them, and converts them to the topic's format. Pure, and
//! called before the writer's lock is taken: CRCs, decompression and recompression happen here.

use bytes::Bytes;
use ottla_protocol::compression::{Compression, CompressionError};
use ottla_protocol::record_batch::{
    BATCH_HEADER_SIZE, BatchError, BatchHeader, PatchedHeader, RecordBatch, TimestampType, checksum,
};
use ottla_protocol::records::{
    BatchBuilder, BatchOptions, RecordLimits, RecordsSummary, validate_records,
};

use super::producers::marker::{Marker, find_marker};
use crate::error::{AppendError, RecordError};
use crate::log_config::{LogConfig, TargetCompression};

/// A response names at most this many invalid records of a batch.
const RECORD_ERRORS_MAX: usize = 1000;

/// Where records come from, which decides how strictly they are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A Produce request: exactly one batch, no control batches, everything is checked.
    Client,
    /// The broker's own records, such as group offsets: no sequence check.
    Coordinator,
    /// A transaction marker. It is never too large, or the transaction could not end.
    Marker {
        /// `transaction.version` of the transaction, which decides the epochs that are accepted.
        transaction_version: i16,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct ValidBatch {
    /// Replaces the header in `bytes`. Lacks the offset and the leader epoch.
    pub head: PatchedHeader,
    pub bytes: Bytes,
    pub marker: Option<Marker>,
}

impl ValidBatch {
    #[cfg(test)]
    fn body(&self) -> &[u8] {
        self.bytes.get(BATCH_HEADER_SIZE..).unwrap_or_default()
    }
}

fn invalid(message: impl Into<String>) -> AppendError {
    AppendError::InvalidRecord { message: message.into(), record_errors: Vec::new() }
}

/// The protocol's error for a batch that cannot be parsed.
pub(crate) fn batch_error(error: BatchError) -> AppendError {
    match error {
        BatchError::Compression(
            error @ (CompressionError::UnknownCodec(_) | CompressionError::UnknownName(_)),
        ) => AppendError::UnsupportedCompression(error.to_string()),
        BatchError::CrcMismatch { .. }
        | BatchError::Truncated { .. }
        | BatchError::InvalidLength(_)
        | BatchError::Compression(_) => AppendError::CorruptMessage(error.to_string()),
        BatchError::RecordTooLarge { .. } => {
            invalid(format!("{error} by max.decompressed.message.bytes"))
        }
        _ => invalid(error.to_string()),
    }
}

/// Checks a client's batch as an append would, apart from its producer's state.
///
/// # Errors
/// The append's error.
pub fn check_client_batch(
    records: Bytes,
    config: &LogConfig,
    now_ms: i64,
) -> Result<(), AppendError> {
    validate_for_leader(records, config, AppendOrigin::Client, now_ms).map(drop)
}

pub(crate) fn validate_for_leader(
    mut records: Bytes,
    config: &LogConfig,
    origin: AppendOrigin,
    now_ms: i64,
) -> Result<Vec<ValidBatch>, AppendError> {
    let mut batches = Vec::with_capacity(1);
    while !records.is_empty() {
        if origin == AppendOrigin::Client && !batches.is_empty() {
            return Err(invalid(
                "a produce request has more than one record batch for a partition",
            ));
        }
        let available = records.len();
        let batch = RecordBatch::split_from(&mut records).map_err(batch_error)?;
        let batch = batch.ok_or_else(|| {
            AppendError::CorruptMessage(format!(
                "a record batch is cut off after {available} bytes"
            ))
        })?;
        if !matches!(origin, AppendOrigin::Marker { .. }) {
            check_size(batch.bytes.len(), config)?;
        }
        batch.validate().map_err(batch_error)?;
        batches.push(match origin {
            AppendOrigin::Client => prepare_client_batch(batch, config, now_ms)?,
            AppendOrigin::Coordinator | AppendOrigin::Marker { .. } => {
                prepare(batch, config, now_ms)?
            }
        });
    }
    if batches.is_empty() {
        return Err(invalid("there is no record batch"));
    }
    Ok(batches)
}

fn check_size(size_bytes: usize, config: &LogConfig) -> Result<(), AppendError> {
    let max_bytes = config.max_message_bytes as usize;
    if size_bytes > max_bytes {
        return Err(AppendError::MessageTooLarge { size_bytes, max_bytes });
    }
    Ok(())
}

fn prepare_client_batch(
    batch: RecordBatch,
    config: &LogConfig,
    now_ms: i64,
) -> Result<ValidBatch, AppendError> {
    let header = &batch.header;
    if header.is_control() {
        return Err(invalid("clients are not allowed to write control records"));
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(invalid(format!(
            "invalid sequence number {} in a batch of producer {}",
            header.base_sequence, header.producer_id
        )));
    }
    if header.has_producer_id() && header.producer_epoch < 0 {
        return Err(invalid(format!("producer {} has a negative epoch", header.producer_id)));
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(invalid("a transactional batch has no producer ID"));
    }
    let limits = RecordLimits {
        decompressed_record_bytes_max: config.max_decompressed_message_bytes as usize,
        ..RecordLimits::default()
    };
    let summary = validate_records(&batch, limits).map_err(batch_error)?;
    let batch = rebuild(batch, summary.is_numbered, config)?;
    check_keys(&batch, &summary, config)?;
    check_timestamps(&batch, &summary, config, now_ms)?;
    let batch = correct_max_timestamp(batch, &summary, config)?;
    prepare(batch, config, now_ms)
}

fn prepare(batch: RecordBatch, config: &LogConfig, now_ms: i64) -> Result<ValidBatch, AppendError> {
    let marker = find_marker(&batch).map_err(batch_error)?;
    let mut head = batch.patched_header();
    if config.message_timestamp_type == TimestampType::LogAppendTime && !batch.header.is_control() {
        head.set_log_append_time(now_ms);
    }
    Ok(ValidBatch { head, bytes: batch.bytes, marker })
}

fn check_keys(
    batch: &RecordBatch,
    summary: &RecordsSummary,
    config: &LogConfig,
) -> Result<(), AppendError> {
    if !config.cleanup_compact || summary.first_without_key.is_none() {
        return Ok(());
    }
    let message = "Compacted topic cannot accept message without key";
    let buffer = batch.record_buffer(RecordLimits::default()).map_err(batch_error)?;
    let mut record_errors = Vec::new();
    for (batch_index, record) in (0..).zip(buffer.views()) {
        if record.map_err(batch_error)?.key.is_none() && record_errors.len() < RECORD_ERRORS_MAX {
            record_errors.push(RecordError { batch_index, message: message.to_owned() });
        }
    }
    let message = "One or more records have been rejected".to_owned();
    Err(AppendError::InvalidRecord { message, record_errors })
}

fn check_timestamps(
    batch: &RecordBatch,
    summary: &RecordsSummary,
    config: &LogConfig,
    now_ms: i64,
) -> Result<(), AppendError> {
    if batch.header.timestamp_type() == TimestampType::LogAppendTime {
        let message = "producers must not set the timestamp type to LogAppendTime".to_owned();
        return Err(AppendError::InvalidTimestamp { message, record_errors: Vec::new() });
    }
    if config.message_timestamp_type == TimestampType::LogAppendTime {
        return Ok(());
    }
    let oldest = now_ms.saturating_sub(config.message_timestamp_before_max_ms);
    let newest = now_ms.saturating_add(config.message_timestamp_after_max_ms);
    // -1 means that the record has no timestamp, which is always taken.
    let is_bad = |timestamp| timestamp != -1 && !(oldest..=newest).contains(&timestamp);
    let (smallest, largest) = (summary.min_timestamp.0, summary.max_timestamp.0);
    if smallest >= oldest.max(0) && largest <= newest {
        return Ok(());
    }
    let buffer = batch.record_buffer(RecordLimits::default()).map_err(batch_error)?;
    let mut record_errors = Vec::new();
    for (batch_index, record) in (0..).zip(buffer.views()) {
        let timestamp = record.map_err(batch_error)?.timestamp;
        if is_bad(timestamp) && record_errors.len() < RECORD_ERRORS_MAX {
            let message = format!(
                "Timestamp {timestamp} is out of range. The timestamp should be within \
                 [{oldest}, {newest}]"
            );
            record_errors.push(RecordError { batch_index, message });
        }
    }
    if record_errors.is_empty() {
        return Ok(());
    }
    let message = "One or more records have been rejected due to invalid timestamp".to_owned();
    Err(AppendError::InvalidTimestamp { message, record_errors })
}

/// Rewrites the batch if the topic wants another codec than the producer used, or if its records
/// are not numbered in order: each must have an offset of its own in the log.
fn rebuild(
    batch: RecordBatch,
    is_numbered: bool,
    config: &LogConfig,
) -> Result<RecordBatch, AppendError> {
    let header = batch.header;
    let given = header.compression().map_err(batch_error)?;
    let compression = match config.compression_type {
        TargetCompression::Fixed(compression) => compression,
        TargetCompression::Producer => given,
    };
    if is_numbered && compression == given {
        return Ok(batch);
    }
    let compression_level = match compression {
        Compression::Gzip if config.compression_gzip_level < 0 => None,
        Compression::Gzip => Some(config.compression_gzip_level),
        Compression::Zstd => Some(config.compression_zstd_level),
        Compression::None | Compression::Snappy | Compression::Lz4 => None,
    };
    let options = BatchOptions {
        compression,
        compression_level,
        timestamp_type: header.timestamp_type(),
        base_offset: header.base_offset,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        transactional: header.is_transactional(),
        control: false,
        partition_leader_epoch: header.partition_leader_epoch,
    };
    let buffer = batch.record_buffer(RecordLimits::default()).map_err(batch_error)?;
    let mut builder = BatchBuilder::new(options);
    for record in buffer.renumbered_views() {
        builder.append_view(&record.map_err(batch_error)?).map_err(batch_error)?;
    }
    let bytes = builder.build().map_err(batch_error)?;
    check_size(bytes.len(), config)?;
    RecordBatch::parse_one(bytes).map_err(batch_error)
}

/// The largest timestamp in the header is what lookups go by, so it has to be true.
fn correct_max_timestamp(
    batch: RecordBatch,
    summary: &RecordsSummary,
    config: &LogConfig,
) -> Result<RecordBatch, AppendError> {
    let max_timestamp = summary.max_timestamp.0;
    if config.message_timestamp_type == TimestampType::LogAppendTime
        || batch.header.max_timestamp == max_timestamp
    {
        return Ok(batch);
    }
    let mut header = BatchHeader { max_timestamp, ..batch.header };
    let join = |header: &BatchHeader| {
        let body = batch.bytes.get(BATCH_HEADER_SIZE..).unwrap_or_default();
        [header.to_bytes().as_slice(), body].concat()
    };
    header.crc = checksum(&join(&header));
    RecordBatch::parse_one(Bytes::from(join(&header))).map_err(batch_error)
}

#[cfg(test)]
mod tests;
