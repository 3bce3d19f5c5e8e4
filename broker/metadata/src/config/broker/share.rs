//! The configs of share groups (KIP-932), and of the topic that stores their state.

use super::membership::{GroupOverrides, MembershipConfig};
use super::{BrokerConfig, Read};
use crate::config::Overrides;
use crate::config::group_bounds::capped;
use crate::config::keys::OffsetReset;
use crate::config::typed_values::TypedValues as _;
use crate::image::MetadataImage;

/// How the group coordinator treats share groups. Fields are named like their keys, without
/// `group.share.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupsConfig {
    pub membership: MembershipConfig,
    pub initialize_retry_interval_ms: i32,
}

impl ShareGroupsConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        Self {
            membership: MembershipConfig::read(read, "share"),
            initialize_retry_interval_ms: read.i32("group.share.initialize.retry.interval.ms"),
        }
    }

    /// With the configs of one group on top.
    #[must_use]
    pub fn with(&self, overrides: &Overrides) -> Self {
        Self { membership: self.membership.with(GroupOverrides(overrides), "share"), ..*self }
    }
}

/// Kafka's defaults.
impl Default for ShareGroupsConfig {
    fn default() -> Self {
        Read::defaults(Self::read)
    }
}

/// How partition leaders deliver records to one share group. Fields are named like their keys,
/// without `share.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareDeliveryConfig {
    pub record_lock_duration_ms: i32,
    pub delivery_count_limit: i32,
    pub partition_max_record_locks: i32,
    pub auto_offset_reset: OffsetReset,
    /// Whether `share.isolation.level` is `read_committed`.
    pub is_read_committed: bool,
    pub renew_acknowledge_enable: bool,
    /// `errors.deadletterqueue.topic.name`.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub dead_letter_copy_record: bool,
    pub delay_header: Option<String>,
    pub redelivery_backoff_ms: i32,
    pub redelivery_backoff_max_ms: i32,
    /// Whether `share.delivery.order` is `key`.
    pub is_ordered_by_key: bool,
}

impl ShareDeliveryConfig {
    /// The effective configs of a group.
    pub fn of(image: &MetadataImage, broker: &BrokerConfig, group_id: &str) -> Self {
        // The bounds cannot change at run time.
        let none = Overrides::new();
        let overrides = capped(image.group_overrides(group_id), &broker.layers(&none, &none));
        broker.share.delivery.with(&overrides)
    }

    fn read(read: &Read<'_>) -> Self {
        Self {
            record_lock_duration_ms: read.i32("group.share.record.lock.duration.ms"),
            delivery_count_limit: read.i32("group.share.delivery.count.limit"),
            partition_max_record_locks: read.i32("group.share.partition.max.record.locks"),
            auto_offset_reset: OffsetReset::Latest,
            is_read_committed: false,
            renew_acknowledge_enable: true,
            dead_letter_topic: None,
            dead_letter_copy_record: false,
            delay_header: None,
            redelivery_backoff_ms: 0,
            redelivery_backoff_max_ms: 900_000,
            is_ordered_by_key: false,
        }
    }

    /// With the configs of one group on top.
    #[must_use]
    pub fn with(&self, overrides: &Overrides) -> Self {
        let own = GroupOverrides(overrides);
        let is = |name, word: &str| own.text(name).map(|text| text.eq_ignore_ascii_case(word));
        let reset = own.text("share.auto.offset.reset").and_then(|text| OffsetReset::parse(&text));
        Self {
            record_lock_duration_ms: own
                .number("share.record.lock.duration.ms", self.record_lock_duration_ms),
            delivery_count_limit: own
                .number("share.delivery.count.limit", self.delivery_count_limit),
            partition_max_record_locks: own
                .number("share.partition.max.record.locks", self.partition_max_record_locks),
            auto_offset_reset: reset.unwrap_or(self.auto_offset_reset),
            is_read_committed: is("share.isolation.level", "read_committed")
                .unwrap_or(self.is_read_committed),
            renew_acknowledge_enable: is("share.renew.acknowledge.enable", "true")
                .unwrap_or(self.renew_acknowledge_enable),
            dead_letter_topic: own.text("errors.deadletterqueue.topic.name"),
            dead_letter_copy_record: is("errors.deadletterqueue.copy.record.enable", "true")
                .unwrap_or(self.dead_letter_copy_record),
            delay_header: own.text("share.delay.header"),
            redelivery_backoff_ms: own
                .number("share.redelivery.backoff.ms", self.redelivery_backoff_ms),
            redelivery_backoff_max_ms: own
                .number("share.redelivery.backoff.max.ms", self.redelivery_backoff_max_ms),
            is_ordered_by_key: is("share.delivery.order", "key").unwrap_or(self.is_ordered_by_key),
        }
    }
}

/// The defaults of the keys.
impl Default for ShareDeliveryConfig {
    fn default() -> Self {
        Read::defaults(Self::read)
    }
}

/// The configs of share partitions and of the share coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    /// For groups without configs of their own; see [`ShareDeliveryConfig::of`].
    pub delivery: ShareDeliveryConfig,
    /// `group.share.max.share.sessions`.
    pub max_share_sessions: u32,
    /// `errors.deadletterqueue.topic.name.prefix`, which can change at run time.
    pub dead_letter_topic_prefix: String,
    /// `errors.deadletterqueue.auto.create.topics.enable`, which can change at run time.
    pub dead_letter_auto_create: bool,
    pub coordinator: ShareCoordinatorConfig,
}

impl ShareConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        Self {
            delivery: ShareDeliveryConfig::read(read),
            max_share_sessions: read.u32("group.share.max.share.sessions"),
            dead_letter_topic_prefix: read.text("errors.deadletterqueue.topic.name.prefix"),
            dead_letter_auto_create: read
                .boolean("errors.deadletterqueue.auto.create.topics.enable"),
            coordinator: ShareCoordinatorConfig::read(read),
        }
    }
}

/// Fields are named like their keys, without `share.coordinator.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareCoordinatorConfig {
    pub state_topic_num_partitions: i32,
    pub state_topic_replication_factor: i16,
    pub state_topic_min_isr: i32,
    pub state_topic_segment_bytes: u32,
    /// The codec's number in record batches.
    pub state_topic_compression_codec: i16,
    pub state_topic_prune_interval_ms: u64,
    pub snapshot_update_records_per_snapshot: u32,
    pub cold_partition_snapshot_interval_ms: u64,
    pub write_timeout_ms: u32,
    /// In bytes.
    pub load_buffer_size: u32,
}

impl ShareCoordinatorConfig {
    fn read(read: &Read<'_>) -> Self {
        let short = |name| i16::try_from(read.i64(name)).unwrap_or(i16::MAX);
        Self {
            state_topic_num_partitions: read.i32("share.coordinator.state.topic.num.partitions"),
            state_topic_replication_factor: short(
                "share.coordinator.state.topic.replication.factor",
            ),
            state_topic_min_isr: read.i32("share.coordinator.state.topic.min.isr"),
            state_topic_segment_bytes: read.u32("share.coordinator.state.topic.segment.bytes"),
            state_topic_compression_codec: short("share.coordinator.state.topic.compression.codec"),
            state_topic_prune_interval_ms: read
                .u64("share.coordinator.state.topic.prune.interval.ms"),
            snapshot_update_records_per_snapshot: read
                .u32("share.coordinator.snapshot.update.records.per.snapshot"),
            cold_partition_snapshot_interval_ms: read
                .u64("share.coordinator.cold.partition.snapshot.interval.ms"),
            write_timeout_ms: read.u32("share.coordinator.write.timeout.ms"),
            load_buffer_size: read.u32("share.coordinator.load.buffer.size"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::keys;

    #[test]
    fn a_group_that_sets_the_defaults_changes_nothing() {
        let defaults = keys::group_keys().filter_map(|key| Some((key.name, key.default?)));
        let all: Overrides = defaults.map(|(key, text)| (key.into(), text.into())).collect();
        assert_eq!(ShareDeliveryConfig::default().with(&all), ShareDeliveryConfig::default());
        assert_eq!(ShareGroupsConfig::default().with(&all), ShareGroupsConfig::default());
    }

    #[test]
    fn a_group_overrides_the_broker_with_valid_values_only() {
        let own = [
            ("share.delivery.count.limit", " 7 "),
            ("share.record.lock.duration.ms", "soon"),
            ("share.auto.offset.reset", "by_duration:PT1M"),
            ("share.renew.acknowledge.enable", "FALSE"),
            ("share.delivery.order", "Key"),
            ("share.delay.header", "due"),
        ];
        let own = Overrides::from(own.map(|(key, text)| (key.to_owned(), text.to_owned())));
        let expected = ShareDeliveryConfig {
            delivery_count_limit: 7,
            auto_offset_reset: OffsetReset::ByDuration(60_000),
            renew_acknowledge_enable: false,
            is_ordered_by_key: true,
            delay_header: Some("due".to_owned()),
            ..ShareDeliveryConfig::default()
        };
        assert_eq!(ShareDeliveryConfig::default().with(&own), expected);
    }
}
