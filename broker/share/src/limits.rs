//! The bounds of share partitions and sessions that are not configs.

/// The unfinished records that a share partition tracks one by one, about 200 bytes each. With
/// order by key, this is how far it looks for a record whose key is free. Also the most records of
/// one batch that enter at once. A snapshot needs up to 33 bytes for each, and must fit into a
/// batch of 1 MiB.
pub const TRACKED_RECORDS_MAX: i64 = 10_000;

/// The offsets that one read inspects, where keys or headers are needed. Also the extent of a new
/// zone of delayed records.
pub const INSPECTED_OFFSETS: i64 = 1024;

/// The bytes of one read for inspection.
pub const INSPECTED_SIZE_MAX: usize = 1024 * 1024;

/// The bytes that one acquisition may read or decode without delivering them. It holds the share
/// partition's lock and a thread meanwhile.
pub const SKIPPED_SIZE_MAX: usize = 4 * 1024 * 1024;

/// The bytes of one fetch, unless its first batch is larger. Unlike those of a Fetch they are read
/// into memory, and clients ask for 50 MiB.
pub const FETCH_SIZE_MAX: u32 = 8 * 1024 * 1024;

/// Available records that are at most this many offsets apart are read together.
pub const READ_GAP_MAX: i64 = 256;

/// Above this many zones of delayed records, neighbors are merged. Larger zones take longer to
/// read again; each takes about 50 bytes and the header's name in a snapshot.
pub const ZONES_MERGED_FROM: usize = 512;

/// All zones of a share partition, including those from before a change of configs, which cannot
/// be merged. Further delayed records are tracked one by one.
pub const ZONES_MAX: usize = 1024;

/// The delayed records that a zone may always keep in memory, the earliest first, about 30 bytes
/// each. A zone is read again when they are used up.
pub const UPCOMING_PER_ZONE_MIN: usize = 64;

/// The most that one zone keeps.
pub const UPCOMING_PER_ZONE_MAX: usize = 4096;

/// What all zones of a share partition keep beyond their minimum.
pub const UPCOMING_MAX: usize = 65_536;

/// The partitions of one share session, 20 bytes each. They need not exist, so a client could add
/// more with every request.
pub const SESSION_PARTITIONS_MAX: usize = 20_000;

/// The snapshots or tombstones that one turn of the coordinator writes, in bytes. Requests wait
/// meanwhile.
pub const ROUND_SIZE_MAX: usize = 1024 * 1024;

const _: () = assert!(ZONES_MERGED_FROM < ZONES_MAX);
const _: () = assert!(UPCOMING_PER_ZONE_MIN <= UPCOMING_PER_ZONE_MAX);
