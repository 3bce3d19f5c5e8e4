//! The bounds of the history, each with its cost.

/// How far the history reaches back: three times Kafka's default `max.poll.interval.ms`.
pub const HISTORY_MS: u64 = 15 * 60 * 1000;

/// The points of a series, 16 bytes each. A value that does not change has one.
pub const POINTS_MAX: usize = 16;

/// The connections that are remembered as readers of a partition, and as its writers: 128 bytes
/// each. The one that was silent for longest makes room, closed ones first.
pub const FLOWS_MAX: usize = 32;

/// The incidents of each kind, so that a flood of one kind does not displace the others. About 300
/// bytes each, and 1.5 kB at most.
pub const INCIDENTS_MAX: usize = 512;

/// The longest client ID, name or reason, in bytes.
pub const TEXT_SIZE_MAX: usize = 256;

/// The changes of leaders and ISRs, and those of the set of brokers: 48 bytes each.
pub const CLUSTER_EVENTS_MAX: usize = 2048;

/// The joins and departures of one group, about 200 bytes each.
pub const GROUP_EVENTS_MAX: usize = 32;

/// The groups with a history in one partition of `__consumer_offsets`.
pub const GROUPS_MAX: usize = 1024;

/// The series of committed offsets in one partition of `__consumer_offsets`: 1.5 MB.
pub const COMMIT_SERIES_MAX: usize = 4096;

/// The readers and writers in one report: about 6 MB of JSON.
pub const REPORTED_FLOWS_MAX: usize = 20_000;
