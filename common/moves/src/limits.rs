//! The bounds of moving replicas.

/// The moves into one broker copy what its rate allows in a second, but at most this much.
pub(crate) const WINDOW_BYTES_MAX: i64 = 64 << 20;

/// Whatever their size, this many replicas move into a broker at a time. It is low, so that a
/// cancellation wastes little.
pub(crate) const MOVES_PER_BROKER_MIN: i64 = 2;

/// For small replicas, so that thousands do not take hours.
pub(crate) const MOVES_PER_BROKER_MAX: i64 = 64;

/// The moves in progress in a cluster, and the reassignments of one round. Each takes about 200
/// bytes of a znode that every round writes.
pub const MOVES_MAX: usize = 500;

/// The partitions of the topics that one round changes. It writes their znodes in one request,
/// with about 20 bytes for each partition.
pub(crate) const WRITTEN_PARTITIONS_MAX: usize = 50_000;

/// What a replica takes besides its records: a folder, indexes and checkpoints.
pub(crate) const REPLICA_OVERHEAD_BYTES: i64 = 32 * 1024;

/// Logs may always take one part in this many of a disk, if that leaves half of its free space.
/// Otherwise nothing could move on a workstation whose disk is filled by other files.
pub(crate) const NEGLIGIBLE_SHARE: i64 = 1000;

/// A move is reverted once its disk would end this far above the limit. Without the margin, logs
/// that grow and shrink would start and revert the same move again and again.
pub(crate) const OVERRUN_PERCENT: i64 = 2;

/// A move whose copy has not changed for this long is stalled. A restart usually takes less.
pub const STALL_MS: u64 = 60_000;

/// At a low rate, a move also gets the time for this many bytes: it waits for whole fetches, its
/// own and those of other moves.
pub(crate) const STALL_BYTES: u64 = 16 << 20;

/// How many partitions or disks a message names.
pub(crate) const NAMED_MAX: usize = 5;

/// A relief ends this far below the disk limit, and fills other disks only up to there. They are
/// filled up to the limit for a disk that is this far above it.
pub(crate) const RELIEF_MARGIN_PERCENT: i64 = 5;

/// A broker is filled only up to this far below the disk limit, so that no relief follows soon.
pub(crate) const FILL_MARGIN_PERCENT: i64 = 10;

/// How many replicas one round chooses to fill brokers, or to spread. The size of the others is
/// estimated.
pub(crate) const FILL_CHOICES_MAX: usize = 4000;

/// How many partitions of a topic are compared for each of these choices.
pub(crate) const FILL_SAMPLE_SIZE: usize = 16;

/// How long healing pauses when an operator cancels one of its plans.
pub(crate) const CANCELLATION_PAUSE_MS: u64 = 3_600_000;

/// The longest pause: a week. A mistyped unit must not turn healing off for good.
pub const PAUSE_MS_MAX: u64 = 7 * 24 * 3_600_000;

/// Moves fill no disk beyond this while a topic has `retention.min.ms`. From 5 points above it, a
/// disk deletes that topic's older records.
pub(crate) const FLOOR_PERCENT_MAX: i64 = 80;

/// A broker is in a crash loop once it has started this often without a lasting run in between.
pub(crate) const CRASH_LOOP_STARTS_MIN: u32 = 5;

/// A run of this length ends a crash loop, or one of the replacement's delay if that is shorter.
pub(crate) const LASTING_RUN_MS: u64 = 5 * 60_000;

/// How many other orders a round tries if the replicas of its drains do not all fit.
pub(crate) const PLACEMENT_RETRIES: usize = 4;
