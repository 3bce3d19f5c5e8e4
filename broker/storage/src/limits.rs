//! The limits of storage that are not configuration keys.

use std::time::Duration;

/// Log files that stay open without recent use.
pub(crate) const IDLE_FILES_MAX: usize = 16 * 1024;

/// Idle log files take at most one in this many of the process's file descriptors.
pub(crate) const IDLE_FILES_DIVISOR: usize = 4;

/// The share of file descriptors, as a divisor, above which logs are flushed so that files can be
/// closed.
pub(crate) const LOG_FILES_DIVISOR: usize = 2;
const _: () = assert!(LOG_FILES_DIVISOR < IDLE_FILES_DIVISOR);

/// Reads that wait for one log directory's disk at once, each on a thread. Enough to keep a disk
/// busy; a stalled one leaves threads for the others.
pub(crate) const DISK_READS_MAX: usize = 32;

/// The budget for the newest batches of all logs is the memory divided by this, within the bounds
/// below. It can be small, since a batch usually stays only for the milliseconds of its commit.
pub(crate) const RECENT_MEMORY_DIVISOR: u64 = 64;
pub(crate) const RECENT_MEMORY_MIN: usize = 2 << 20;
pub(crate) const RECENT_MEMORY_MAX: usize = 64 << 20;

/// One log's part of that, so that a log whose commits are stuck leaves memory to the others.
pub(crate) const RECENT_LOG_BYTES_MAX: usize = 1 << 20;

/// A larger append is not kept, and a larger read uses the file: the copy would cost more than the
/// system calls that it saves.
pub(crate) const RECENT_APPEND_BYTES_MAX: usize = 192 << 10;
const _: () = assert!(2 * RECENT_APPEND_BYTES_MAX < RECENT_LOG_BYTES_MAX);

/// A disk fails widely if it has bad blocks in more files than this within [`BAD_FILES_PERIOD`].
/// Single bad sectors stay far below that, and a dead disk must not have all its files rewritten.
pub(crate) const BAD_FILES_MAX: usize = 10;
pub(crate) const BAD_FILES_PERIOD: Duration = Duration::from_secs(10 * 60);

/// Records count as fresh for at least this long after their append, and at most twice as long.
/// Consumers that keep up read only those, and get large reads without a copy.
pub(crate) const FRESH_MS: i64 = 60_000;

/// The bytes that a scrub compares with another replica at once. That one reads them without a
/// pause, on a connection that repairs share.
pub(crate) const COMPARED_BYTES: u64 = 4 << 20;
/// Of one segment. Each costs a request, and compaction may leave millions of short ones.
pub(crate) const COMPARED_RUNS_MAX: usize = 512;

/// Replicas for which a log directory has been chosen before they exist here.
pub(crate) const PREFERRED_DIRECTORIES_MAX: usize = 100_000;

/// The difference at which two clocks disagree. Machines with a time service stay far below it, and
/// it is small compared to the hours and days for which records are kept.
pub(crate) const CLOCK_DIFFERENCE_MAX_MS: u64 = 5 * 60 * 1000;

/// How long the new time must persist after this machine's clock has jumped before it is used again
/// to delete records: enough for an operator to notice.
pub(crate) const CLOCK_JUMP_HOLD_MS: u64 = 60 * 60 * 1000;

/// The time between two warnings about the same clock.
pub(crate) const CLOCK_WARNING_INTERVAL_MS: u64 = 10 * 60 * 1000;
