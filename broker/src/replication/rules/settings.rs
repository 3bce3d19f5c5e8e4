//! Converts a topic's configs into the settings of its partitions and logs.

pub use ottla_metadata::config::topic::AcksAllDurability as Durability;
use ottla_metadata::config::topic::TopicConfig;
use ottla_storage::log_config::LogConfig;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionSettings {
    /// `min.insync.replicas`, limited to the replication factor.
    pub min_insync: usize,
    pub durability: Durability,
    /// `unclean.leader.election.enable`: replicas without all committed records may lead.
    pub unclean_allowed: bool,
}

impl PartitionSettings {
    pub fn of(config: &TopicConfig, replicas: usize) -> Self {
        let min_insync = usize::try_from(config.min_insync_replicas).unwrap_or(1);
        Self {
            min_insync: min_insync.clamp(1, replicas.max(1)),
            durability: config.acks_all_durability,
            unclean_allowed: config.unclean_leader_election_enable,
        }
    }
}

pub fn log_config(config: &TopicConfig) -> LogConfig {
    let size = |bytes: i32| u32::try_from(bytes).unwrap_or(0);
    LogConfig {
        segment_bytes: size(config.segment_bytes),
        segment_ms: config.segment_ms,
        segment_jitter_ms: config.segment_jitter_ms,
        segment_index_bytes: size(config.segment_index_bytes),
        index_interval_bytes: size(config.index_interval_bytes),
        retention_ms: config.retention_ms,
        retention_bytes: config.retention_bytes,
        retention_groups: config.retention_groups.clone(),
        retention_min_ms: config.retention_min_ms,
        cleanup_delete: config.cleanup_delete,
        cleanup_compact: config.cleanup_compact,
        min_cleanable_dirty_ratio: config.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: config.min_compaction_lag_ms,
        max_compaction_lag_ms: config.max_compaction_lag_ms,
        delete_retention_ms: config.delete_retention_ms,
        max_message_bytes: size(config.max_message_bytes),
        max_decompressed_message_bytes: size(config.max_decompressed_message_bytes),
        message_timestamp_type: config.message_timestamp_type,
        message_timestamp_before_max_ms: config.message_timestamp_before_max_ms,
        message_timestamp_after_max_ms: config.message_timestamp_after_max_ms,
        compression_type: config.compression_type,
        compression_gzip_level: config.compression_gzip_level,
        compression_zstd_level: config.compression_zstd_level,
        flush_messages: config.flush_messages,
        flush_ms: config.flush_ms,
        file_delete_delay_ms: config.file_delete_delay_ms,
        preallocate: config.preallocate,
        key_index_enable: config.key_index_enable,
        sequence_gaps_before_epoch: None,
    }
}
