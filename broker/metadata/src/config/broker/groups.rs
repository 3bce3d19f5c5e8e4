//! The configs of groups and of the offsets topic.

use super::membership::{GroupOverrides, MembershipConfig};
use super::share::ShareGroupsConfig;
use super::{Problem, Read};
use crate::config::Overrides;
use crate::config::keys::Value;
use crate::config::typed_values::TypedValues as _;

/// Fields are named like their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsConfig {
    pub group_initial_rebalance_delay_ms: u64,
    pub group_min_session_timeout_ms: i32,
    pub group_max_session_timeout_ms: i32,
    pub group_max_size: u32,
    /// Whether `group.coordinator.rebalance.protocols` has `consumer`.
    pub offers_consumer: bool,
    /// Whether it has `streams`.
    pub offers_streams: bool,
    /// `group.consumer.*`.
    pub consumer: ConsumerGroupsConfig,
    pub share: ShareGroupsConfig,
    pub streams: StreamsGroupsConfig,
    pub offset_metadata_max_bytes: u32,
    pub offsets_commit_timeout_ms: u32,
    /// In bytes.
    pub offsets_load_buffer_size: u32,
    pub offsets_retention_minutes: u32,
    pub offsets_retention_check_interval_ms: u64,
    /// The codec's number in record batches.
    pub offsets_topic_compression_codec: i16,
    pub offsets_topic_num_partitions: i32,
    pub offsets_topic_replication_factor: i16,
    pub offsets_topic_segment_bytes: u32,
}

impl GroupsConfig {
    /// The types and ranges of the keys are in `config/keys/groups.rs`. Valid values fit the `i16`
    /// fields.
    pub(super) fn read(read: &Read<'_>) -> Self {
        let protocols = read.list("group.coordinator.rebalance.protocols");
        let offers = |name: &str| protocols.iter().any(|it| it.eq_ignore_ascii_case(name));
        Self {
            offers_consumer: offers("consumer"),
            offers_streams: offers("streams"),
            group_initial_rebalance_delay_ms: read.u64("group.initial.rebalance.delay.ms"),
            group_min_session_timeout_ms: read.i32("group.min.session.timeout.ms"),
            group_max_session_timeout_ms: read.i32("group.max.session.timeout.ms"),
            group_max_size: read.u32("group.max.size"),
            consumer: ConsumerGroupsConfig::read(read),
            share: ShareGroupsConfig::read(read),
            streams: StreamsGroupsConfig::read(read),
            offset_metadata_max_bytes: read.u32("offset.metadata.max.bytes"),
            offsets_commit_timeout_ms: read.u32("offsets.commit.timeout.ms"),
            offsets_load_buffer_size: read.u32("offsets.load.buffer.size"),
            offsets_retention_minutes: read.u32("offsets.retention.minutes"),
            offsets_retention_check_interval_ms: read.u64("offsets.retention.check.interval.ms"),
            offsets_topic_compression_codec: {
                i16::try_from(read.i64("offsets.topic.compression.codec")).unwrap_or(0)
            },
            offsets_topic_num_partitions: read.i32("offsets.topic.num.partitions"),
            offsets_topic_replication_factor: {
                let factor = read.i64("offsets.topic.replication.factor");
                i16::try_from(factor).unwrap_or(i16::MAX)
            },
            offsets_topic_segment_bytes: read.u32("offsets.topic.segment.bytes"),
        }
    }
}

/// The configs of groups with the consumer protocol (KIP-848). Fields are named like their keys,
/// without `group.consumer.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupsConfig {
    /// Names of the assignors; the first one is the default.
    pub assignors: Vec<String>,
    pub assignment_interval_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub session_timeout_ms: i32,
    pub max_size: u32,
    /// Whether `migration.policy` allows a classic group to become a consumer group.
    pub may_upgrade: bool,
    /// Whether `migration.policy` allows a consumer group to become a classic group.
    pub may_downgrade: bool,
}

impl ConsumerGroupsConfig {
    fn read(read: &Read<'_>) -> Self {
        let policy = read.text("group.consumer.migration.policy").to_ascii_lowercase();
        Self {
            assignors: read.checked(assignors(read)),
            assignment_interval_ms: read.i32("group.consumer.assignment.interval.ms"),
            heartbeat_interval_ms: read.i32("group.consumer.heartbeat.interval.ms"),
            session_timeout_ms: read.i32("group.consumer.session.timeout.ms"),
            max_size: read.u32("group.consumer.max.size"),
            may_upgrade: ["upgrade", "bidirectional"].contains(&policy.as_str()),
            may_downgrade: ["downgrade", "bidirectional"].contains(&policy.as_str()),
        }
    }
}

fn assignors(read: &Read<'_>) -> Result<Vec<String>, Problem> {
    let key = "group.consumer.assignors";
    let named = read.list(key).into_iter().map(|name| {
        // Kafka also accepts the names of its own classes.
        let name = match name.rsplit('.').next() {
            Some("UniformAssignor") => "uniform".to_owned(),
            Some("RangeAssignor") => "range".to_owned(),
            _ => name,
        };
        if ["uniform", "range"].contains(&name.as_str()) {
            return Ok(name);
        }
        let reason = format!("there is no assignor {name:?}; uniform and range are built in");
        Err(Problem::new(key, reason))
    });
    let named: Vec<String> = named.collect::<Result<_, _>>()?;
    if named.is_empty() {
        return Err(Problem::new(key, "must name an assignor: uniform, range or both"));
    }
    Ok(named)
}

/// The configs of streams groups (KIP-1071). Fields are named like their keys, without
/// `group.streams.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupsConfig {
    pub membership: MembershipConfig,
    pub initial_rebalance_delay_ms: i32,
    pub num_standby_replicas: usize,
    pub rack_aware_assignment_tags: Vec<String>,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
}

impl StreamsGroupsConfig {
    fn read(read: &Read<'_>) -> Self {
        let standby_replicas = read.i64("group.streams.num.standby.replicas");
        Self {
            membership: MembershipConfig::read(read, "streams"),
            initial_rebalance_delay_ms: read.i32("group.streams.initial.rebalance.delay.ms"),
            num_standby_replicas: usize::try_from(standby_replicas).unwrap_or(0),
            rack_aware_assignment_tags: read.list("group.streams.rack.aware.assignment.tags"),
            task_offset_interval_ms: read.i32("group.streams.task.offset.interval.ms"),
            acceptable_recovery_lag: read.i64("group.streams.acceptable.recovery.lag"),
        }
    }

    /// With the configs of one group on top.
    #[must_use]
    pub fn with(&self, overrides: &Overrides) -> Self {
        let own = GroupOverrides(overrides);
        let tags = match own.value("streams.rack.aware.assignment.tags") {
            Some(Value::List(tags)) => tags.into_iter().filter(|tag| !tag.is_empty()).collect(),
            _ => self.rack_aware_assignment_tags.clone(),
        };
        Self {
            membership: self.membership.with(own, "streams"),
            initial_rebalance_delay_ms: own
                .number("streams.initial.rebalance.delay.ms", self.initial_rebalance_delay_ms),
            num_standby_replicas: own
                .number("streams.num.standby.replicas", self.num_standby_replicas),
            rack_aware_assignment_tags: tags,
            task_offset_interval_ms: own
                .number("streams.task.offset.interval.ms", self.task_offset_interval_ms),
            acceptable_recovery_lag: own
                .number("streams.acceptable.recovery.lag", self.acceptable_recovery_lag),
        }
    }
}

/// Kafka's defaults.
impl Default for StreamsGroupsConfig {
    fn default() -> Self {
        Read::defaults(Self::read)
    }
}
