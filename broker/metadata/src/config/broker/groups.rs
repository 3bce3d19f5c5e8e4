//! The configs of groups and of the offsets topic.

use super::{Problem, Read};

/// Fields are named like their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupsConfig {
    pub group_initial_rebalance_delay_ms: u64,
    pub group_min_session_timeout_ms: i32,
    pub group_max_session_timeout_ms: i32,
    pub group_max_size: u32,
    /// `group.consumer.*`.
    pub consumer: ConsumerGroupsConfig,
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
        Self {
            group_initial_rebalance_delay_ms: read.u64("group.initial.rebalance.delay.ms"),
            group_min_session_timeout_ms: read.i32("group.min.session.timeout.ms"),
            group_max_session_timeout_ms: read.i32("group.max.session.timeout.ms"),
            group_max_size: read.u32("group.max.size"),
            consumer: ConsumerGroupsConfig::read(read),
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
