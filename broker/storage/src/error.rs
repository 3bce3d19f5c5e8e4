//! The errors of storage. The broker's `error.rs` maps them to protocol error codes.

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

/// A disk failure, invalid data on disk, or a directory or log that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// Verb and preposition or object, such as "append to".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A file has a bad block, is too short, or is gone. That is damage of this file, and its
    /// directory stays online.
    #[error(transparent)]
    Unreadable(UnreadableFile),
    /// An earlier failure took the directory offline. Nothing in it is read or written until the
    /// broker restarts.
    #[error("log directory {} is offline: {reason}", path.display())]
    DirectoryOffline {
        path: PathBuf,
        /// The first failure.
        reason: String,
    },
    /// Data on disk is damaged.
    #[error("{} is corrupt: {what}", path.display())]
    Corrupt {
        path: PathBuf,
        /// What is wrong, and where.
        what: String,
    },
    #[error("log directory {} is in use by another process (.lock is locked)", path.display())]
    Locked { path: PathBuf },
    /// The directory belongs to another broker or cluster, or `meta.properties` is invalid.
    #[error("{}: {what}", path.display())]
    WrongDirectory {
        path: PathBuf,
        /// What is wrong, and what to do.
        what: String,
    },
    /// The reason for discarding records does not hold.
    #[error("refusing to discard {what}, which this does not justify: {reason}")]
    Kept { what: String, reason: String },
    /// The log was closed or is being deleted.
    #[error("the log in {} is closed", path.display())]
    Closed {
        /// The log's folder.
        path: PathBuf,
    },
    /// No directory is online, or the log may be in one that is offline.
    #[error("no online log directory can take {what}")]
    NoDirectory {
        /// The partition, or `any log`.
        what: String,
    },
}

impl StorageError {
    /// For `map_err`: `map_err(StorageError::io("open", &path))`.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.downcast() {
            Ok(file) => Self::Unreadable(file),
            Err(source) => Self::Io { action, path: path.to_owned(), source },
        }
    }

    /// Whether the error is a shortage of space or file handles. It is temporary and damages no
    /// data, so the directory stays online and writes are retried.
    pub(crate) fn is_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_shortage(source))
    }

    /// See [`FolderInUse`].
    pub(crate) fn is_folder_in_use(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        source.get_ref().is_some_and(|inner| inner.is::<FolderInUse>())
    }

    /// Whether a read has missed the page cache, and was not allowed to wait for the disk.
    pub fn would_block(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::WouldBlock)
    }

    /// Whether the disk, or the user's quota on it, is full.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_disk_full(source))
    }

    /// Whether a file could not be opened because too many are open. The file is then unchanged.
    pub fn is_too_many_open(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_too_many_open(source))
    }
}

/// Travels inside an [`io::Error`] until [`StorageError::io`] takes it out.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {cause}", path.display())]
pub struct UnreadableFile {
    pub path: PathBuf,
    pub cause: io::Error,
}

impl UnreadableFile {
    pub(crate) fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

/// Travels inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("a file in it is open, and this file system does not rename such a directory")]
pub(crate) struct FolderInUse;

impl From<FolderInUse> for io::Error {
    fn from(error: FolderInUse) -> Self {
        Self::new(io::ErrorKind::ResourceBusy, error)
    }
}

/// Bad sectors and the checksums of Btrfs and ZFS give EIO. Direct reads also pass on the block
/// layer's codes for a medium error and a failed integrity check.
pub(super) fn is_bad_block(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::NODATA | Errno::ILSEQ))
}

pub(super) fn is_shortage(error: &io::Error) -> bool {
    is_disk_full(error) || is_too_many_open(error)
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub(super) fn is_too_many_open(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|e| error.raw_os_error() == Some(e.raw_os_error()))
}

/// An invalid record of a batch (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's place in its batch, from 0.
    pub batch_index: i32,
    pub message: String,
}

/// Why records were not appended. Each variant names its protocol error code.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// `MESSAGE_TOO_LARGE`
    #[error("the record batch of {size_bytes} bytes is larger than max.message.bytes, {max_bytes}")]
    MessageTooLarge { size_bytes: usize, max_bytes: usize },
    /// `RECORD_LIST_TOO_LARGE`
    #[error("{size_bytes} bytes of records do not fit into a segment of {max_bytes}")]
    RecordListTooLarge { size_bytes: usize, max_bytes: usize },
    /// `CORRUPT_MESSAGE`: the CRC or the framing is wrong.
    #[error("corrupt record batch: {0}")]
    CorruptMessage(String),
    /// `INVALID_RECORD`: well-formed, but not allowed here.
    #[error("{message}")]
    InvalidRecord {
        message: String,
        /// The invalid records; empty if the whole batch is refused.
        record_errors: Vec<RecordError>,
    },
    /// `INVALID_TIMESTAMP`
    #[error("{message}")]
    InvalidTimestamp { message: String, record_errors: Vec<RecordError> },
    /// `UNSUPPORTED_COMPRESSION_TYPE`
    #[error("unsupported compression: {0}")]
    UnsupportedCompression(String),
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`, `INVALID_PRODUCER_EPOCH` and so on.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// `UNKNOWN_SERVER_ERROR`, which no client sees: the batches that a follower fetched do not
    /// continue its log. The follower has to truncate to where it agrees with its leader.
    #[error(
        "records from offset {first_offset} do not continue a log that ends at {log_end_offset}"
    )]
    OffsetsOutOfOrder { first_offset: i64, log_end_offset: i64 },
    /// `KAFKA_STORAGE_ERROR`, or `NOT_LEADER_OR_FOLLOWER` if the log is closed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A write that an idempotent or transactional producer may not make (KIP-98, KIP-360).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`
    #[error(
        "out of order sequence number of producer {producer_id}: got {base_sequence}, expected \
         {expected}"
    )]
    OutOfOrderSequence { producer_id: i64, base_sequence: i32, expected: i32 },
    /// `UNKNOWN_PRODUCER_ID`, after which clients abort and take a new epoch. For librdkafka,
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER` would be fatal.
    #[error(
        "sequence number {base_sequence} of producer {producer_id} belongs to a transaction that \
         has ended"
    )]
    ReusedSequence { producer_id: i64, base_sequence: i32 },
    /// `INVALID_PRODUCER_EPOCH`: a newer instance of the producer has written.
    #[error("epoch {producer_epoch} of producer {producer_id} is older than {current_epoch}")]
    InvalidProducerEpoch { producer_id: i64, producer_epoch: i16, current_epoch: i16 },
    /// `INVALID_PRODUCER_EPOCH`: a marker that would end the producer's next transaction.
    #[error(
        "a marker of epoch {producer_epoch} does not end the open transaction of producer \
         {producer_id}, which has the same epoch"
    )]
    OutdatedMarker { producer_id: i64, producer_epoch: i16 },
    /// `INVALID_TXN_STATE`: a write outside of the producer's open transaction.
    #[error("producer {producer_id} has an open transaction and wrote outside of it")]
    InvalidTransactionState { producer_id: i64 },
    /// `INVALID_TXN_STATE`: the transaction has ended, or the coordinator never confirmed it.
    #[error("producer {producer_id} has no ongoing transaction of epoch {producer_epoch} here")]
    NotInTransaction { producer_id: i64, producer_epoch: i16 },
    /// `TRANSACTION_COORDINATOR_FENCED`: a marker from a former transaction coordinator.
    #[error("marker of coordinator epoch {coordinator_epoch}, which is older than {current_epoch}")]
    TransactionCoordinatorFenced { coordinator_epoch: i32, current_epoch: i32 },
}
