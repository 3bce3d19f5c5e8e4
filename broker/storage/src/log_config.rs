//! The topic configs that storage uses, decoded, with Kafka's defaults. `config/` parses them and
//! decides which value applies.

pub use ottla_protocol::compression::TargetCompression;
use ottla_protocol::record_batch::TimestampType;
use ottla_retention::disk;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The fields are named for Kafka's topic configs.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// The largest size of a segment file; at most `i32::MAX`.
    pub segment_bytes: u32,
    /// A segment is closed when a record arrives that is this much newer than its first one.
    pub segment_ms: i64,
    /// `segment_ms` is shortened by up to this much, so that not all partitions roll at once.
    pub segment_jitter_ms: i64,
    /// The largest size of an offset index.
    pub segment_index_bytes: u32,
    /// An index has an entry for about every this many bytes.
    pub index_interval_bytes: u32,
    /// Segments whose newest record is older are deleted; -1 for never.
    pub retention_ms: i64,
    /// The oldest segments are deleted as long as the rest is at least this large; -1 for never.
    pub retention_bytes: i64,
    /// Only `retention_bytes` deletes what one of these groups still needs.
    pub retention_groups: Vec<String>,
    /// Older segments may go early when a disk is short; -1 for never.
    pub retention_min_ms: i64,
    /// Whether `cleanup.policy` has `delete`.
    pub cleanup_delete: bool,
    /// Whether `cleanup.policy` has `compact`.
    pub cleanup_compact: bool,
    /// The share of a log that must be dirty before it is compacted.
    pub min_cleanable_dirty_ratio: f64,
    /// Records younger than this are not compacted.
    pub min_compaction_lag_ms: i64,
    /// Records older than this are compacted, however small the dirty part is.
    pub max_compaction_lag_ms: i64,
    /// Tombstones and markers stay for this long after they were first compacted.
    pub delete_retention_ms: i64,
    /// The largest size of a batch, with its header.
    pub max_message_bytes: u32,
    /// The largest record of a compressed batch, decompressed.
    pub max_decompressed_message_bytes: u32,
    pub message_timestamp_type: TimestampType,
    /// How far a producer's timestamp may be behind the broker's clock.
    pub message_timestamp_before_max_ms: i64,
    /// How far a producer's timestamp may be ahead of the broker's clock.
    pub message_timestamp_after_max_ms: i64,
    pub compression_type: TargetCompression,
    /// -1 for the codec's default.
    pub compression_gzip_level: i32,
    pub compression_zstd_level: i32,
    /// A flush is due when this many records are not on disk.
    pub flush_messages: i64,
    /// A flush is due when the last one was this long ago.
    pub flush_ms: i64,
    /// How long the files of a deleted segment stay, for readers that still use them.
    pub file_delete_delay_ms: i64,
    /// Whether disk space for a whole segment is reserved when it is created.
    pub preallocate: bool,
    /// Whether keys are indexed before a search asks for it.
    pub key_index_enable: bool,
    /// An idempotent producer whose last batch precedes this leader epoch may skip sequence
    /// numbers: another topic had the name then, and took the batches in between.
    pub sequence_gaps_before_epoch: Option<i32>,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: 7 * DAY_MS,
            retention_bytes: -1,
            retention_groups: Vec::new(),
            retention_min_ms: -1,
            cleanup_delete: true,
            cleanup_compact: false,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: DAY_MS,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: i32::MAX as u32 - 8,
            message_timestamp_type: TimestampType::CreateTime,
            message_timestamp_before_max_ms: i64::MAX,
            message_timestamp_after_max_ms: 60 * 60 * 1000,
            compression_type: TargetCompression::Producer,
            compression_gzip_level: -1,
            compression_zstd_level: 3,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            file_delete_delay_ms: 60_000,
            preallocate: false,
            sequence_gaps_before_epoch: None,
            key_index_enable: false,
        }
    }
}

impl LogConfig {
    /// Whether a short disk may delete segments early.
    pub fn has_min_age(&self) -> bool {
        self.cleanup_delete && self.retention_min_ms >= 0
    }

    /// About how large a segment gets in a log of this size.
    pub(crate) fn planned_segment_bytes(&self, log_bytes: u64) -> u64 {
        let bytes_max = u64::from(self.segment_bytes);
        if self.has_min_age() { bytes_max.min(disk::segment_bytes(log_bytes)) } else { bytes_max }
    }

    /// The groups for which retention waits.
    pub fn named_groups(&self) -> &[String] {
        if self.cleanup_delete { &self.retention_groups } else { &[] }
    }

    /// When a segment is closed: after `segment.ms`, but early enough for `max.compaction.lag.ms`,
    /// since only closed segments are compacted.
    pub(crate) fn segment_age_max_ms(&self) -> i64 {
        match self.cleanup_compact && self.max_compaction_lag_ms > 0 {
            true => self.segment_ms.min(self.max_compaction_lag_ms),
            false => self.segment_ms,
        }
    }
}
