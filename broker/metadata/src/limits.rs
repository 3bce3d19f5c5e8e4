//! The limits of the broker that are not configuration keys, but for those of storage. Relations
//! between them are asserted in this file too, so that an invalid pair does not compile.
//!
//! A *multi* is an atomic write of several nodes of the coordinator's tree, as in ZooKeeper.
//! `ottla_machine` defines shards and turns.

use std::time::Duration;

/// How long a small request may take to arrive, counted from its first byte.
pub const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client of a SASL listener may take to log in. Until then anyone can hold the
/// connection.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory for the arrays and tagged fields of a request before a login. The requests that are
/// served then have no arrays.
pub const LOGIN_DECODED_SIZE_MAX: usize = 1024;

/// The minimum rate of a large request in bytes per second, on top of [`FRAME_TIMEOUT`]. Time is
/// granted for bytes that have arrived, never for announced ones.
pub const FRAME_RATE_MIN: u64 = 64 * 1024;

/// What a client must have sent of a large request before memory is reserved for all of it, unless
/// its connection has completed a request of half the size. An announced size alone takes nothing.
pub const FRAME_HEAD_SIZE: usize = 8 * 1024;

/// While requests wait for memory, one that has it must arrive in this many equal steps, each
/// within [`FRAME_STEP_TIMEOUT`]. A slower one would miss the 30 s that clients wait by default.
pub const FRAME_STEPS: usize = 10;
pub const FRAME_STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a client with unread responses in memory may accept no byte before it is disconnected.
pub const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// [`WRITE_STALL_TIMEOUT`] while half of the memory for unread responses is used.
pub const SCARCE_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// [`WRITE_STALL_TIMEOUT`] while all of that memory is used and other clients wait.
pub const EXHAUSTED_STALL_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(EXHAUSTED_STALL_TIMEOUT.as_secs() < SCARCE_STALL_TIMEOUT.as_secs());
const _: () = assert!(SCARCE_STALL_TIMEOUT.as_secs() < WRITE_STALL_TIMEOUT.as_secs());

/// Bytes that a client has to accept within the two shorter stall timeouts, so that reading a byte
/// now and then does not count as progress.
pub const STEADY_SIZE: usize = 16 * 1024;

/// How often connections check the memory for responses while it is scarce.
pub const SUPPLY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The share of the machine's memory for all unread responses, as a divisor.
pub const UNREAD_MEMORY_DIVISOR: u64 = 8;

/// The minimum memory for unread responses.
pub const UNREAD_MEMORY_MIN: usize = 16 * 1024 * 1024;

/// Records are read into the memory for responses only up to this share of it, so that they do not
/// stop other requests.
pub const RECORDS_MEMORY_PERCENT: usize = 75;

/// One response takes at most this fraction of what is left of that share, as a divisor. In a crowd
/// the responses get smaller, and all members are served.
pub const RECORDS_ALLOWANCE_DIVISOR: usize = 4;

/// Bytes of responses in memory, excluding log files, that a client may leave unread for as long as
/// it may be idle: as much as an idle connection may keep for reading. Consumers without a network
/// thread accept no data while they process records.
pub const UNREAD_REPLY_SIZE_MAX: usize = READ_SIZE;

/// How long an idle connection is kept (Kafka's `connections.max.idle.ms`).
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long pending responses may take to be sent before a connection closes.
pub const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a request for the end of a log waits until records written with `acks=1` are committed.
pub const TAIL_COMMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// What a write to an internal topic may take in addition while a disk is slow: four syncs of 5 s.
/// With the default timeouts it stays below the 30 s for which clients wait.
pub const SLOW_COMMIT_TIME: Duration = Duration::from_secs(20);

/// Requests larger than this must have a valid header before memory is reserved for the rest.
pub const UNCHECKED_FRAME_SIZE_MAX: usize = 64 * 1024;

/// The smallest request: API key, version and correlation ID.
pub const FRAME_SIZE_MIN: usize = 8;

/// The largest request (Kafka's `socket.request.max.bytes`).
pub const FRAME_SIZE_MAX: usize = 100 * 1024 * 1024;

/// The size of the read buffer, unless a large request is in flight.
pub const READ_SIZE: usize = 64 * 1024;

/// The smallest space in the read buffer that is worth a read; below that it is enlarged. An idle
/// connection keeps this much, which is enough for a heartbeat or a small fetch.
pub const READ_SIZE_MIN: usize = 512;

/// Requests up to this size are copied out of the read buffer, so that a small waiting request does
/// not keep the whole buffer.
pub const FRAME_COPY_SIZE_MAX: usize = 2 * 1024;

/// Requests in flight per connection. At this number, no more are read.
pub const IN_FLIGHT_MAX: usize = 100;

/// Unsent bytes of responses per connection, excluding log files, at which no more requests are
/// started. Records are in files, and a client that reads drains the rest quickly, so this only
/// slows down clients that request metadata repeatedly without reading it.
pub const REPLY_SIZE_QUEUED_MAX: usize = 128 * 1024;

/// The largest request of any API except Produce, the only one that carries records. Many of them
/// may wait for minutes, and no Kafka client sends requests close to this size.
pub const PLAIN_FRAME_SIZE_MAX: usize = 16 * 1024 * 1024;

/// A waiting fetch of up to this many partitions releases the memory reserved for its request.
pub const PARKED_FETCH_PARTITIONS_MAX: usize = 100;

/// Partitions in one consumer's fetch session. A larger fetch gets no session.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 100_000;

/// Partitions in all fetch sessions of consumers, about 200 bytes each.
pub const FETCH_SESSIONS_PARTITIONS_MAX: usize = 1_000_000;

/// How long a fetch session must be unused before another can replace it (Kafka's
/// `min.incremental.fetch.session.eviction.ms`).
pub const FETCH_SESSION_EVICTION_AGE_MS: u64 = 120_000;

pub use ottla_common::topic_name::TOPIC_NAME_SIZE_MAX;

/// Connections from this machine that are accepted beyond the other limits.
pub const CONNECTIONS_LOOPBACK_RESERVE: usize = 16;

/// The shares of the process's file descriptors for the connections of clients, for those of other
/// brokers once clients have taken theirs, and for `http.listen`. Idle log files take a quarter.
/// The rest is for logs that are being written, and for the connections that the broker opens.
pub const CLIENT_FILES_PERCENT: usize = 60;
pub const SPARE_FILES_PERCENT: usize = 6;
pub const HTTP_FILES_PERCENT: usize = 2;
const _: () = assert!(CLIENT_FILES_PERCENT + SPARE_FILES_PERCENT + HTTP_FILES_PERCENT <= 70);

/// How long a connection with a spare descriptor has to authenticate as a broker.
pub const SPARE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Host names in `max.connections.per.ip.overrides` that are resolved.
pub const LIMITED_HOSTS_MAX: usize = 100;

/// The share of the machine's memory for requests in flight, as a divisor.
pub const REQUEST_MEMORY_DIVISOR: u64 = 4;

/// The minimum memory for requests in flight.
pub const REQUEST_MEMORY_MIN: usize = 128 * 1024 * 1024;

/// Pieces of responses per system call.
pub const WRITE_PIECES_MAX: usize = 64;

/// Bytes of responses that are encrypted at once. With the overhead of TLS they just fit into two
/// of the kernel's largest TCP packets; 128 KiB would need a third for a few bytes. A client that
/// does not read keeps at most this much ciphertext in memory, which [`UNREAD_REPLY_SIZE_MAX`] does
/// not include.
pub const TLS_CHUNK_SIZE: usize = 130_000;

/// Bytes that a socket with TLS queues beyond what it may send. The kernel would take megabytes for
/// each client, which have left the processor's caches by the time they are sent.
pub const TLS_UNSENT_SIZE_MAX: u32 = 256 * 1024;

/// Bytes of one partition that may be written before a flush starts, even if no request waits for
/// one. Kept small, because the next request that waits for the disk waits for all of them.
pub const UNFLUSHED_SIZE_MAX: usize = 8 * 1024 * 1024;

/// Bytes of one partition whose flush a leader with distant followers may defer. A commit may wait
/// for all of them, and a larger flush would save little more.
pub const DEFERRED_SIZE_MAX: usize = 256 * 1024;
const _: () = assert!(DEFERRED_SIZE_MAX < UNFLUSHED_SIZE_MAX);

/// Bytes that a replica moves to another log directory per step. Once no more than this is left,
/// appends are blocked for the last step.
pub const MOVED_SIZE_AT_ONCE: usize = 1024 * 1024;

pub const REPLICATION_FACTOR_MAX: usize = 100;

/// ISR changes that a leader writes in one multi.
pub const ISR_CHANGES_PER_MULTI_MAX: usize = 500;

/// Bytes of a client's metrics after decompression.
pub const TELEMETRY_DECOMPRESSED_SIZE_MAX: usize = 4 * 1024 * 1024;

/// Clients whose metrics are kept. Beyond that, the one that was silent for longest is dropped.
pub const TELEMETRY_CLIENTS_MAX: usize = 4096;

pub const TELEMETRY_SERIES_PER_CLIENT_MAX: usize = 1000;

pub const TELEMETRY_SERIES_MAX: usize = 20_000;

pub const TELEMETRY_LABELS_MAX: usize = 16;

/// Bytes of a name, a label or a label's value in a client's series.
pub const TELEMETRY_TEXT_SIZE_MAX: usize = 200;

/// Metric prefixes that one client is asked for.
pub const TELEMETRY_PREFIXES_MAX: usize = 1000;

/// Bytes of a compiled pattern in a telemetry subscription.
pub const TELEMETRY_REGEX_SIZE_MAX: usize = 256 * 1024;

/// Connections to `http.listen`.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// Connections to the schema registry. Each client keeps one or a few for a minute.
pub const REGISTRY_CONNECTIONS_MAX: usize = 2048;

/// Topics, and client IDs, whose traffic is counted by name. The rest is counted together.
pub const METRICS_NAMES_MAX: usize = 10_000;

/// The longest of these names, in bytes. With the limit above, a table takes at most 4 MB.
pub const METRICS_NAME_SIZE_MAX: usize = 256;

/// After one to two of these periods without traffic, a name's counters are removed.
pub const METRICS_IDLE_PERIOD: Duration = Duration::from_secs(3600);

/// Partitions of one topic. One multi creates all its nodes, and has to fit into one request to the
/// coordinator.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 10_000;

/// Nodes that a controller writes in one multi, unless a single change needs more.
pub const ELECTIONS_PER_MULTI_MAX: usize = 1000;

/// The controller's multis in flight.
pub const ELECTION_MULTIS_IN_FLIGHT_MAX: usize = 4;

/// Topics that one Metadata request may create.
pub const AUTO_CREATED_TOPICS_MAX: usize = 100;

/// Requests that may wait for their responses in one shard of an internal topic.
pub const WAITING_REQUESTS_PER_SHARD_MAX: usize = 100_000;

/// Bytes of records that one turn of a shard may write.
pub const RECORDS_PER_TURN_SIZE_MAX: usize = 64 * 1024 * 1024;

/// Members of one group (Kafka's `group.max.size`, which is unlimited by default).
pub const MEMBERS_PER_GROUP_MAX: usize = 20_000;

/// Groups in one partition of `__consumer_offsets`.
pub const GROUPS_PER_SHARD_MAX: usize = 100_000;

/// Transactional ids in one partition of `__transaction_state`, about 500 bytes each. Ids that
/// nobody uses expire.
pub const TRANSACTIONAL_IDS_PER_SHARD_MAX: usize = 100_000;

/// Protocols that one member of a classic group may offer.
pub const PROTOCOLS_PER_MEMBER_MAX: usize = 100;

/// Bytes of metadata that one member of a classic group may send for all its protocols.
pub const MEMBER_METADATA_SIZE_MAX: usize = 1024 * 1024;

/// Subtopologies and topics that the topology of a streams group may name, together. Resolving
/// partition counts takes up to the square of it.
pub const TOPOLOGY_PARTS_MAX: usize = 5000;

/// Tasks of one streams group. Its assignor runs within a heartbeat.
pub const TASKS_PER_GROUP_MAX: usize = 100_000;

/// Client tags of one member of a streams group. Kafka Streams allows 5 for rack awareness.
pub const CLIENT_TAGS_MAX: usize = 100;

/// Internal topics of streams groups that a broker is creating, or whose failure it remembers.
pub const STREAMS_TOPIC_CREATIONS_MAX: usize = 10_000;

const _: () = assert!(READ_SIZE_MIN <= READ_SIZE && FRAME_COPY_SIZE_MAX < READ_SIZE);
const _: () = assert!(UNREAD_REPLY_SIZE_MAX < REPLY_SIZE_QUEUED_MAX);
const _: () = assert!(UNCHECKED_FRAME_SIZE_MAX <= READ_SIZE && READ_SIZE < FRAME_SIZE_MAX);
const _: () = assert!(FRAME_SIZE_MAX <= REQUEST_MEMORY_MIN);
const _: () = assert!(UNCHECKED_FRAME_SIZE_MAX < PLAIN_FRAME_SIZE_MAX);
const _: () = assert!(PLAIN_FRAME_SIZE_MAX <= FRAME_SIZE_MAX);
const _: () = assert!(FETCH_SESSION_PARTITIONS_MAX <= FETCH_SESSIONS_PARTITIONS_MAX);

/// Clients and addresses whose usage of one kind is remembered. Beyond that, those that have been
/// idle for longest are forgotten.
pub const QUOTA_SENSORS_MAX: usize = 20_000;

/// How long a client must be idle before its usage may be forgotten (as in Kafka).
pub const QUOTA_SENSOR_IDLE_MS: u64 = 60 * 60 * 1000;

/// How often a broker compares its clock with others.
pub const CLOCK_COMPARISON_INTERVAL: Duration = Duration::from_secs(5);

/// ACLs that one request may create or delete (as in Kafka).
pub const ACL_CHANGES_MAX: usize = 10_000;

/// The size of the resource name, the principal and the host of an ACL, in bytes. The name becomes
/// part of a znode's path, where escapes can triple it.
pub const ACL_FIELD_SIZE_MAX: usize = 1024;

/// Resource patterns whose ACLs one request writes at a time, so that they share the coordinators'
/// flushes.
pub const ACL_WRITES_IN_FLIGHT_MAX: usize = 64;

/// The roles of a cluster, and the stored size of one in bytes: half of what a znode holds, or some
/// 20,000 members. Every broker keeps all of them in memory.
pub const ROLES_MAX: usize = 10_000;
pub const ROLE_SIZE_MAX: usize = 512 * 1024;

/// The groups of one login, and the bytes of their names. Each connection keeps its own. Entra puts
/// at most 200 into a token.
pub const LOGIN_GROUPS_MAX: usize = 1_000;
pub const LOGIN_GROUPS_SIZE_MAX: usize = 64 * 1024;

/// How long a search runs before it answers and the next one has its turn.
pub const SEARCH_TIME_SLICE: Duration = Duration::from_millis(100);

/// The matches in one response to a search, which are held in memory. One batch may exceed it.
pub const SEARCH_RESULT_BYTES_MAX: usize = 8 << 20;

/// Searches that run at once: one for this many cores, and at least [`SEARCHES_MIN`]. Each may hold
/// a decompressed batch of up to 64 MiB.
pub const CORES_PER_SEARCH: usize = 4;
pub const SEARCHES_MIN: usize = 2;

/// How long a search, or a read with a slot of a disk, waits for the bucket. Its downloads
/// continue, and the client asks again.
pub const BUCKET_WAIT_IN_SLOT: Duration = Duration::from_secs(3);

/// The JSON that a search decodes one key or value to. Decoding takes a few times as much. A larger
/// record goes to the client undecoded.
pub const SEARCH_DECODED_BYTES_MAX: usize = 8 << 20;

/// How often topics with `key.index.enable` are checked for new records.
pub const KEY_INDEX_INTERVAL: Duration = Duration::from_secs(5);

/// The groups in one `retention.groups`. A leader asks the coordinator of each before it deletes.
pub const RETENTION_GROUPS_MAX: usize = 32;

/// Links of one cluster. Each keeps several connections from every broker to every broker of its
/// source.
pub const MIRROR_LINKS_MAX: usize = 64;

/// One response of a mirror's source, and one partition in it. A fetcher holds one at a time.
pub const MIRROR_FETCH_SIZE_MAX: i32 = 16 * 1024 * 1024;
pub const MIRROR_PARTITION_FETCH_SIZE_MAX: i32 = 4 * 1024 * 1024;

/// What a mirror's leader may have appended and not committed. Without a limit it would outrun its
/// followers, and they would leave the ISR.
pub const MIRROR_UNCOMMITTED_SIZE_MAX: u64 = 32 * 1024 * 1024;

/// For each mirrored partition: the direct producers that are remembered, and the forwarded batches
/// that wait to be recognized. About 50 bytes each.
pub const MIRROR_PRODUCERS_MAX: usize = 100;
pub const MIRROR_FORWARDED_BATCHES_MAX: usize = 4096;

/// The ACLs and quotas that one link copies. Their hashes must fit into a znode.
pub const MIRROR_ACCESS_RULES_MAX: usize = 40_000;

/// The problems that a broker reports for one duty of a link.
pub const MIRROR_PROBLEMS_MAX: usize = 20;
