//! The bounds that have no config key.

use std::time::Duration;

/// The smallest download, and the unit of checksums and the cache. One answers a usual fetch.
pub const BLOCK_BYTES: usize = 1 << 20;
/// A reader that keeps going gets about so many blocks with one request.
pub const RUN_BLOCKS: usize = 4;
/// With 100 ms for such a request, so many blocks in flight give one reader 500 MB/s.
pub const READ_AHEAD_BLOCKS_MAX: usize = 48;
/// Requests for readers that are in flight. Each has a connection.
pub const DOWNLOADS_MAX: usize = 64;
/// Objects that a broker builds or sends at once. Each takes twice `bucket.object.bytes`.
pub const UPLOADS_MAX: usize = 8;
/// A backlog is committed in steps of so many objects, so that a failure wastes little.
pub const OBJECTS_PER_COMMIT_MAX: usize = 16;
/// A manifest is written with each upload, so it moves so many older extents to a page.
pub const PAGE_EXTENTS: usize = 256;
/// Small requests that a command or a background task has in flight.
pub const REQUESTS_AT_ONCE: usize = 64;
/// Small requests that a whole process has in flight, while the store does not push back.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 2 * REQUESTS_AT_ONCE;
/// A transfer of this size queues apart from the small requests, which it would hold up.
pub const LARGE_BYTES_MIN: u64 = 256 << 10;
/// A download that takes longer makes readers wait for their own read-ahead.
pub const DOWNLOAD_DURATION_MAX: Duration = Duration::from_secs(5);
/// After an outage of this length, a broker reports the failure and leaves it to its next round.
pub const BROKER_PATIENCE: Duration = Duration::from_secs(3);
/// A command that has found its bucket waits out an outage of this length.
pub const COMMAND_PATIENCE: Duration = Duration::from_secs(300);
/// A restore raises epochs by this much, since the backup may lack the last elections.
pub const EPOCH_STEP: i32 = 1000;
pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;
