//! The times and sizes of this crate, each with its reason.

/// A record is at risk if retention would delete it with this share of its limits.
pub const RISK_PERCENT: u8 = 80;

/// How long a member may take to commit what it has read. Kafka Connect commits once a minute.
pub(crate) const COMMIT_DELAY_MS: u64 = 65_000;

/// How long a loss stays visible after the group has continued, so that a night does not hide it.
pub(crate) const LOSS_MEMORY_MS: u64 = 24 * 3_600_000;

/// How long a leader remembers its deletions and the readers that have missed records.
pub(crate) const LEADER_MEMORY_MS: u64 = 3_600_000;

/// A follower cannot tell a trim from retention, so it remembers only enough for a failover.
pub(crate) const FOLLOWER_MEMORY_MS: u64 = 60_000;

/// The deletions, and the misses, that one replica remembers: about 5 KB if it has them all.
pub(crate) const EVENTS_MAX: usize = 64;

/// How far two ages can be off that were measured on different clocks.
pub(crate) const ROUNDING_MS: u64 = 20;
