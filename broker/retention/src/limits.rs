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

/// How long a group's offset counts after it was asked for. The group may be reset at any time.
pub(crate) const ANSWER_LIFETIME_MS: u64 = 5_000;

/// A group's coordinator may be silent for this long without a warning: it may be failing over.
pub(crate) const SILENCE_MS: u64 = 20_000;

/// A disk is short from this usage on.
pub const SHORT_PERCENT: u64 = 85;

/// The usage down to which a short disk deletes.
pub const TARGET_PERCENT: u64 = 80;

/// From this usage on, a disk does not wait for the upload of tiered segments.
pub(crate) const URGENT_PERCENT: u64 = 90;

/// A disk that cannot end its shortage still deletes down to this usage once, to take writes.
pub(crate) const WRITABLE_PERCENT: u64 = 95;

/// How long a disk above that usage waits for evictions, and for moves to be reverted.
pub(crate) const RECLAIMING_MS: u64 = 30_000;

/// How long a file system may take to show freed space. Btrfs commits every 30 seconds.
pub(crate) const FREEING_MS: u64 = 40_000;
