//! Requests to a partition and their results.

use bytes::Bytes;
use ottla_common::verification::Verification;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::Records;
use ottla_storage::error::{AppendError, RecordError};
use ottla_storage::formats::leader_epochs::EpochEnd;
pub use ottla_storage::segment::timestamps::TimestampedOffset;

use crate::error::append_error_code;

/// ListOffsets timestamp for the end offset: the high watermark or last stable offset.
pub(crate) const LATEST: i64 = -1;
/// ListOffsets timestamp for the log start offset.
pub(crate) const EARLIEST: i64 = -2;
/// ListOffsets timestamp for the record with the largest timestamp (KIP-734).
pub(crate) const MAX_TIMESTAMP: i64 = -3;
/// ListOffsets timestamp for the first offset on the broker's own disk (KIP-405).
pub(crate) const EARLIEST_LOCAL: i64 = -4;
/// ListOffsets timestamp for the last offset in the bucket (KIP-1005).
pub(crate) const LATEST_TIERED: i64 = -5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Everything committed, including records of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Everything before the first open transaction.
    ReadCommitted,
}

impl Isolation {
    /// Reads the wire's `isolation_level`; unknown levels mean read_uncommitted, as in Kafka.
    pub(crate) fn from_wire(level: i8) -> Self {
        if level == 1 { Self::ReadCommitted } else { Self::ReadUncommitted }
    }
}

#[derive(Clone, Debug)]
pub struct AppendRequest {
    /// One batch, as the producer sent it.
    pub records: Bytes,
    /// 0, 1 or -1 (all).
    pub acks: i16,
    pub verification: Verification,
    /// The batch may open a transaction with sequence numbers of one that has ended.
    pub may_reuse_sequence: bool,
}

/// The end of a transaction, as the transaction coordinator orders it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub is_committed: bool,
    pub coordinator_epoch: i32,
    /// `transaction.version` of the transaction: decides which epochs are accepted.
    pub transaction_version: i16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// For the retry of a batch that was appended before, the original offset.
    pub base_offset: i64,
    pub last_offset: i64,
    /// The broker's time if the topic uses LogAppendTime, else -1.
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
    pub leader_epoch: i32,
    /// Whether it may be acknowledged only once it is committed: with `acks=all`, and during a
    /// leadership transfer with `acks=1`.
    pub awaits_commit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRefused {
    pub code: ErrorCode,
    pub message: Option<String>,
    /// The invalid records, if the error is about individual ones (KIP-467).
    pub record_errors: Vec<RecordError>,
    pub log_start_offset: i64,
}

impl From<ErrorCode> for AppendRefused {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, -1)
    }
}

impl AppendRefused {
    pub fn new(code: ErrorCode, log_start_offset: i64) -> Self {
        Self { code, message: None, record_errors: Vec::new(), log_start_offset }
    }

    pub(crate) fn because(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..code.into() }
    }

    pub(crate) fn from_storage(error: AppendError, log_start_offset: i64) -> Self {
        let code = append_error_code(&error);
        let message = Some(error.to_string());
        let record_errors = match error {
            AppendError::InvalidRecord { record_errors, .. }
            | AppendError::InvalidTimestamp { record_errors, .. } => record_errors,
            _ => Vec::new(),
        };
        Self { code, message, record_errors, log_start_offset }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// Reads up to the end that its isolation level allows.
    Consumer(Isolation),
    /// Reads up to the log end, as followers and the loaders of internal topics do.
    Follower,
}

#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: i64,
    /// The read ends with the batch that holds the offset before this one, or else the next batch.
    pub end_offset: i64,
    /// The maximum size; only whole batches are returned.
    pub max_bytes: usize,
    /// Return the first batch even if it is larger than `max_bytes`.
    pub min_one_batch: bool,
    pub reader: Reader,
    pub purpose: ReadPurpose,
}

impl ReadRequest {
    /// A read for the broker itself, of at least one batch.
    pub(crate) const fn new(reader: Reader, offset: i64, max_bytes: usize) -> Self {
        let purpose = ReadPurpose::Records;
        Self { offset, end_offset: i64::MAX, max_bytes, min_one_batch: true, reader, purpose }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum ReadPurpose {
    /// To answer a Fetch. The replica checks its role and epochs, and large reads stay in the file.
    Fetch(Fetcher),
    /// To look at the records. Any replica answers, so the caller checks the role that it needs.
    Records,
    /// The same, but returns only the headers of the first few batches, one after another.
    Headers,
}

/// What the sender of a Fetch knows of the partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetcher {
    /// Whether a follower may answer (KIP-392).
    pub follower_allowed: bool,
    /// The reader's leader epoch; -1 if unknown.
    pub current_leader_epoch: i32,
    /// The leader epoch of the last record that the reader has; -1 if unknown.
    pub last_fetched_epoch: i32,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionRead {
    /// Whole batches; may be empty.
    pub records: Records,
    pub high_watermark: i64,
    /// The first offset that `read_committed` consumers cannot read.
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// The offset after the records; the one that was asked for if there are none.
    pub next_offset: i64,
    /// Producer ID and first offset of each aborted transaction; for `read_committed` only.
    pub aborted: Option<Vec<(i64, i64)>>,
    /// Set if the reader's log diverges from this one.
    pub diverging_epoch: Option<EpochEnd>,
}

impl PartitionRead {
    /// The records of a read that is not for a Fetch.
    pub(crate) fn bytes(&self) -> Bytes {
        self.records.as_bytes().cloned().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRefused {
    pub code: ErrorCode,
    /// -1 if unknown.
    pub high_watermark: i64,
    /// -1 if unknown.
    pub log_start_offset: i64,
}

impl From<ErrorCode> for ReadRefused {
    fn from(code: ErrorCode) -> Self {
        Self { code, high_watermark: -1, log_start_offset: -1 }
    }
}
