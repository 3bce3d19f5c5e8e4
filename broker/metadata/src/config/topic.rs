//! The typed topic configs.

use ottla_protocol::compression::{Compression, TargetCompression};
use ottla_protocol::record_batch::TimestampType;

use super::keys::{self, Value};
use super::typed_values::TypedValues;
use super::{BrokerLayers, Overrides, own_value, topic_value};

/// When a produce with `acks=all` is acknowledged (`acks.all.durability`). Kafka only has
/// `PageCache`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AcksAllDurability {
    /// When it is on disk on all in-sync replicas. Survives a power failure of all brokers.
    #[default]
    Disk,
    /// When it is in the page cache of all in-sync replicas.
    PageCache,
}

/// The effective configs of a topic. Fields are named like their keys.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// Whether `cleanup.policy` contains `delete`. Without `delete` and `compact`, records are kept
    /// forever.
    pub cleanup_delete: bool,
    /// Whether `cleanup.policy` contains `compact`.
    pub cleanup_compact: bool,
    /// -1 for gzip's default.
    pub compression_gzip_level: i32,
    pub compression_zstd_level: i32,
    pub compression_type: TargetCompression,
    /// How long tombstones are kept after compaction.
    pub delete_retention_ms: i64,
    /// Whether share groups may write dead letters to the topic.
    pub errors_deadletterqueue_group_enable: bool,
    /// How long deleted files are kept.
    pub file_delete_delay_ms: i64,
    /// The number of records after which the log is flushed.
    pub flush_messages: i64,
    /// The time after which records are flushed.
    pub flush_ms: i64,
    /// Bytes of the log between two index entries.
    pub index_interval_bytes: i32,
    /// Whether keys are indexed before a search asks for it.
    pub key_index_enable: bool,
    /// The maximum time before a record is compacted.
    pub max_compaction_lag_ms: i64,
    /// The maximum size of a record in a compressed batch after decompression.
    pub max_decompressed_message_bytes: i32,
    /// The maximum size of a batch.
    pub max_message_bytes: i32,
    /// How far a timestamp may be ahead of the broker's clock.
    pub message_timestamp_after_max_ms: i64,
    /// How far a timestamp may be behind the broker's clock.
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_type: TimestampType,
    /// The fraction of the log that must be dirty before it is cleaned.
    pub min_cleanable_dirty_ratio: f64,
    /// The minimum time before a record is compacted.
    pub min_compaction_lag_ms: i64,
    /// The number of in-sync replicas that `acks=all` requires.
    pub min_insync_replicas: i32,
    /// Whether new segment files are allocated at their full size.
    pub preallocate: bool,
    /// The size of a partition beyond which its oldest segments are deleted; -1 for no limit.
    pub retention_bytes: i64,
    /// The groups whose unread records only `retention_bytes` deletes.
    pub retention_groups: Vec<String>,
    /// The age from which a short disk may delete segments; -1 for never.
    pub retention_min_ms: i64,
    /// The age at which segments are deleted; -1 for no limit.
    pub retention_ms: i64,
    /// The maximum size of a segment.
    pub segment_bytes: i32,
    /// The maximum size of an offset index, in bytes.
    pub segment_index_bytes: i32,
    /// The maximum random reduction of `segment_ms`.
    pub segment_jitter_ms: i64,
    /// The age at which a new segment is started.
    pub segment_ms: i64,
    /// Whether a replica outside the ISR may become the leader.
    pub unclean_leader_election_enable: bool,
    pub acks_all_durability: AcksAllDurability,
    pub tiering: TieringConfig,
}

/// The topic configs of tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieringConfig {
    /// `remote.storage.enable`.
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    pub downloads_on_disable: bool,
    /// -1 for no limit. The total retention has taken the place of -2.
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
}

impl TopicConfig {
    /// The effective configs of a topic with these settings, on a broker with those layers.
    pub fn effective(topic: &Overrides, layers: &BrokerLayers<'_>) -> Self {
        let read = Read { topic, layers };
        let cleanup = read.list("cleanup.policy");
        let cleanup_delete = cleanup.iter().any(|policy| policy == "delete");
        // As in Kafka, this key for tests overrides segment.bytes and has no minimum.
        let is_internal = read.value("internal.segment.bytes").is_some();
        let segment_bytes =
            read.i32(if is_internal { "internal.segment.bytes" } else { "segment.bytes" });
        Self {
            cleanup_delete,
            cleanup_compact: cleanup.iter().any(|policy| policy == "compact"),
            compression_gzip_level: read.i32("compression.gzip.level"),
            compression_zstd_level: read.i32("compression.zstd.level"),
            compression_type: compression_type(&read.text("compression.type")),
            delete_retention_ms: read.i64("delete.retention.ms"),
            errors_deadletterqueue_group_enable: read
                .boolean("errors.deadletterqueue.group.enable"),
            file_delete_delay_ms: read.i64("file.delete.delay.ms"),
            flush_messages: read.i64("flush.messages"),
            flush_ms: read.i64("flush.ms"),
            index_interval_bytes: read.i32("index.interval.bytes"),
            key_index_enable: read.boolean("key.index.enable"),
            max_compaction_lag_ms: read.i64("max.compaction.lag.ms"),
            max_decompressed_message_bytes: read.i32("max.decompressed.message.bytes"),
            max_message_bytes: read.i32("max.message.bytes"),
            message_timestamp_after_max_ms: read.i64("message.timestamp.after.max.ms"),
            message_timestamp_before_max_ms: read.i64("message.timestamp.before.max.ms"),
            message_timestamp_type: match read.text("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_cleanable_dirty_ratio: read.double("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: read.i64("min.compaction.lag.ms"),
            min_insync_replicas: read.i32("min.insync.replicas"),
            preallocate: read.boolean("preallocate"),
            retention_bytes: read.i64("retention.bytes"),
            retention_groups: if cleanup_delete {
                read.list("retention.groups")
            } else {
                Vec::new()
            },
            retention_min_ms: if cleanup_delete { read.floor_ms() } else { -1 },
            retention_ms: read.i64("retention.ms"),
            segment_bytes,
            segment_index_bytes: read.i32("segment.index.bytes"),
            segment_jitter_ms: read.i64("segment.jitter.ms"),
            segment_ms: read.i64("segment.ms"),
            unclean_leader_election_enable: read.boolean("unclean.leader.election.enable"),
            tiering: read.tiering(),
            acks_all_durability: match read.text("acks.all.durability").as_str() {
                "page-cache" => AcksAllDurability::PageCache,
                _ => AcksAllDurability::Disk,
            },
        }
    }
}

/// Kafka's defaults.
impl Default for TopicConfig {
    fn default() -> Self {
        let none = Overrides::new();
        Self::effective(&none, &BrokerLayers { own: &none, all: &none, file: &none })
    }
}

fn compression_type(text: &str) -> TargetCompression {
    match text {
        "uncompressed" => TargetCompression::Fixed(Compression::None),
        "gzip" => TargetCompression::Fixed(Compression::Gzip),
        "snappy" => TargetCompression::Fixed(Compression::Snappy),
        "lz4" => TargetCompression::Fixed(Compression::Lz4),
        "zstd" => TargetCompression::Fixed(Compression::Zstd),
        _ => TargetCompression::Producer,
    }
}

/// The values of one topic, by key.
struct Read<'a> {
    topic: &'a Overrides,
    layers: &'a BrokerLayers<'a>,
}

impl TypedValues for Read<'_> {
    fn value(&self, name: &str) -> Option<Value> {
        topic_value(keys::topic_key(name)?, self.topic, self.layers)
    }
}

impl Read<'_> {
    fn floor_ms(&self) -> i64 {
        // A default must not delete from a topic whose owner has asked to keep it for ever.
        let is_kept = own_value(self.topic, "retention.ms") == Some(Value::Integer(-1))
            && own_value(self.topic, "retention.min.ms").is_none();
        // A short disk evicts the segments of a tiered topic instead.
        if is_kept || self.boolean("remote.storage.enable") {
            return -1;
        }
        self.i64("retention.min.ms")
    }

    fn tiering(&self) -> TieringConfig {
        let local = |name: &str, total: &str| match self.i64(name) {
            -2 => self.i64(total),
            limit => limit,
        };
        TieringConfig {
            is_enabled: self.boolean("remote.storage.enable"),
            is_copy_disabled: self.boolean("remote.log.copy.disable"),
            deletes_on_disable: self.boolean("remote.log.delete.on.disable"),
            downloads_on_disable: self.boolean("remote.log.download.on.disable"),
            local_retention_ms: local("local.retention.ms", "retention.ms"),
            local_retention_bytes: local("local.retention.bytes", "retention.bytes"),
        }
    }

    fn text(&self, name: &str) -> String {
        match self.value(name) {
            Some(Value::Text(text)) => text,
            other => unreachable!("{name} is {other:?}"),
        }
    }

    fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(list)) => list,
            other => unreachable!("{name} is {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effective(entries: &[(&str, &str)]) -> TopicConfig {
        let none = Overrides::new();
        let topic = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let layers = BrokerLayers { own: &none, all: &none, file: &none };
        TopicConfig::effective(&topic.collect(), &layers)
    }

    #[test]
    fn defaults_are_kafkas() {
        let config = TopicConfig::default();
        assert!(config.cleanup_delete && !config.cleanup_compact && !config.preallocate);
        assert_eq!(config.compression_type, TargetCompression::Producer);
        assert_eq!(config.max_message_bytes, 1_048_588);
        assert_eq!(config.segment_bytes, 1 << 30);
        assert_eq!((config.retention_ms, config.retention_bytes), (604_800_000, -1));
        assert_eq!((config.flush_messages, config.flush_ms), (i64::MAX, i64::MAX));
        assert_eq!(config.message_timestamp_type, TimestampType::CreateTime);
        assert_eq!(config.acks_all_durability, AcksAllDurability::Disk);
        assert_eq!(config.min_insync_replicas, 1);
    }

    #[test]
    fn a_topic_overrides_them() {
        let config = effective(&[
            ("cleanup.policy", "compact"),
            ("compression.type", "uncompressed"),
            ("message.timestamp.type", "LogAppendTime"),
            ("acks.all.durability", "page-cache"),
            ("internal.segment.bytes", "4096"),
        ]);
        assert!(config.cleanup_compact && !config.cleanup_delete);
        assert_eq!(config.compression_type, TargetCompression::Fixed(Compression::None));
        assert_eq!(config.message_timestamp_type, TimestampType::LogAppendTime);
        assert_eq!(config.acks_all_durability, AcksAllDurability::PageCache);
        assert_eq!(config.segment_bytes, 4096);
    }

    #[test]
    fn an_unreadable_value_in_the_tree_leaves_the_segment_size_alone() {
        for key in keys::topic_keys() {
            assert_eq!(effective(&[(key.name, "x")]).segment_bytes, 1 << 30, "{}", key.name);
        }
    }
}
