//! Every limit of the coordinator that is not configurable.
//!
//! A *node* is a znode, and a *member* is a server of the ensemble. A *command* is a request as an
//! entry of the raft log, and a *proposal* is a command that waits for its outcome. A *barrier* is
//! raft's read index request, which precedes a linearizable read.

use std::ops::RangeInclusive;

use ottla_common::coordination::protocol::{FRAME_SIZE_MAX, NODE_DATA_SIZE_MAX};

/// Maximum length of a node's path, in bytes.
pub(crate) const PATH_LENGTH_MAX: usize = 8 * 1024;

/// Maximum depth of a node below the root. Bounds the stack, since nodes are dropped recursively.
pub(crate) const PATH_DEPTH_MAX: usize = 128;

/// Maximum number of operations in a multi.
pub(crate) const MULTI_OPS_MAX: usize = 65_536;

/// Maximum number of nodes that one recursive delete removes.
pub(crate) const DELETE_RECURSIVE_NODES_MAX: usize = 1_000_000;

/// Once a command has counted this many nodes to initialise new quotas, it may not create another
/// quota.
pub(crate) const QUOTA_NODES_COUNTED_MAX: u64 = 1_000_000;

/// Maximum number of entries in an ACL.
pub(crate) const ACL_ENTRIES_MAX: usize = 256;

/// Maximum size of an ACL: the total length of its schemes and IDs, in bytes.
pub(crate) const ACL_SIZE_MAX: usize = 256 * 1024;

/// Upper bound, in bytes, on the data of a node that `zookeeper.message.size.max` can allow.
/// Without that option the limit is [`NODE_DATA_SIZE_MAX`].
pub(crate) const NODE_DATA_SIZE_CEILING: usize = 15 * 1024 * 1024;

/// What a node, or the command that creates it, needs in addition to path, data and ACL: numbers,
/// and the identities of the client.
const NODE_OVERHEAD: usize = 256 * 1024;

// A node must fit into one snapshot record and into one frame; both have the same maximum size.
// Frames between members may be twice as large.
const _: () = {
    let node = NODE_DATA_SIZE_CEILING + ACL_SIZE_MAX + PATH_LENGTH_MAX + NODE_OVERHEAD;
    assert!(NODE_DATA_SIZE_MAX <= NODE_DATA_SIZE_CEILING);
    assert!(node <= FRAME_SIZE_MAX && FRAME_SIZE_MAX < PEER_FRAME_SIZE_MAX);
    assert!(PEER_FRAME_SIZE_MAX <= PEER_BYTES_QUEUED_MAX);
    // A received message waits until its whole size is free, so a larger one would wait forever.
    assert!(PEER_FRAME_SIZE_MAX <= PEER_BYTES_RECEIVED_MAX);
    // Otherwise the largest writes would always be refused as busy, even with an empty queue.
    assert!(FRAME_SIZE_MAX <= PROPOSAL_BYTES_MAX);
};

/// Maximum number of idle nodes (emptied containers, nodes past their TTL) that one command
/// removes.
pub(crate) const IDLE_REMOVALS_MAX: usize = 1_000;

/// Maximum TTL of a node in milliseconds: what fits next to ZooKeeper's TTL marker in
/// `ephemeralOwner`.
pub(crate) const TTL_MAX_MS: u64 = 0x00ff_ffff_ffff;

/// Maximum number of members in an ensemble.
pub(crate) const MEMBERS_MAX: usize = 64;

/// Maximum number of reads that wait for the leader to confirm its leadership.
pub(crate) const READS_PENDING_MAX: usize = 65_536;

/// Maximum number of proposals that are queued on a member.
pub(crate) const PROPOSALS_MAX: usize = 65_536;

/// Maximum number of watches per connection.
pub(crate) const WATCHES_PER_CONNECTION_MAX: usize = 100_000;

/// Maximum total length of the paths that one connection watches, in bytes. Paths can be long, and
/// watched nodes need not exist.
pub(crate) const WATCHED_PATHS_SIZE_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of watch events queued for one connection. Events must not be lost, so a client
/// that reads more slowly is disconnected.
pub(crate) const WATCH_EVENTS_QUEUED_MAX: usize = 100_000;

/// Once this many bytes are queued for a connection, its next request waits.
pub(crate) const OUTBOX_SIZE_MAX: usize = 8 * 1024 * 1024;

/// Divisor of the machine's memory: the outboxes (send queues) of all connections may use this
/// share of it.
pub(crate) const OUTBOXES_MEMORY_DIVISOR: u64 = 8;

/// Minimum memory for all outboxes, in bytes, regardless of the machine.
pub(crate) const OUTBOXES_MEMORY_MIN: usize = 32 * 1024 * 1024;

/// While that memory is exhausted, a client with more unread bytes than this is disconnected when
/// one of its watches fires.
pub(crate) const WATCH_BACKLOG_MAX: usize = 1024 * 1024;

/// While that memory is exhausted, a client that reads nothing for this long is disconnected, in
/// milliseconds.
pub(crate) const READER_STALL_MS: u64 = 5_000;

/// Maximum number of subscriptions per connection.
pub(crate) const SUBSCRIPTIONS_PER_CONNECTION_MAX: usize = 64;

/// Size at which a frame of a subscription ends, in bytes (a single node may be larger).
pub(crate) const SUBSCRIPTION_PAGE_SIZE: usize = 1024 * 1024;

/// Number of commands whose changes are kept, so that subscriptions can resume. A subscriber that
/// falls further behind is disconnected and starts again from a snapshot.
pub(crate) const HISTORY_COMMANDS_MAX: usize = 100_000;

/// Maximum size of the kept changes, in bytes (the newest command's are always kept). Larger than
/// [`OUTBOX_SIZE_MAX`], so that a slow connection with a full outbox can still catch up.
pub(crate) const HISTORY_SIZE_MAX: usize = 12 * 1024 * 1024;

/// How long a member serves ZooKeeper clients without a known leader, in milliseconds. Longer than
/// an election takes.
pub(crate) const LEADERLESS_TIMEOUT_MS: u64 = 2_000;

/// How long a proposal waits for the disks while there is a leader, in milliseconds. A commit takes
/// up to three syncs.
pub(crate) const COMMIT_TIMEOUT_MS: u64 = 60_000;

/// A leader hands over when its flush takes this many times as long as a majority's, and an
/// election timeout more. An election and its first commit take as many.
pub(crate) const HANDOVER_FLUSHES: u64 = 5;

/// A single member writes its log on the driver's thread only while flushes take less than this, in
/// microseconds. Pings wait meanwhile.
pub(crate) const INLINE_FLUSH_MAX_MICROS: u64 = 50_000;

/// How often a client whose hello waits for the disks hears so, in milliseconds.
pub(crate) const HELLO_PROGRESS_MS: u64 = 100;

/// Maximum number of pings of one connection that wait for the leader's confirmation.
pub(crate) const PINGS_QUEUED_MAX: usize = 16;

/// Maximum number of silent sessions that a leader passes on to the next: about 80 bytes each.
pub(crate) const UNHEARD_SESSIONS_MAX: usize = 100_000;

/// How long a committed entry may stay unapplied before a member gives up its clients, in
/// milliseconds. Their view of the tree is that old, so a failover may take that much longer.
pub(crate) const STALL_AFTER_MS: u64 = 3_000;

/// The ensemble's slowest recent commit is added to that this many times. On equally slow disks a
/// member is at most two flushes behind, and flushes vary.
pub(crate) const STALL_COMMITS: u64 = 4;

/// The lag at which a stalled member takes clients again, in milliseconds, with half as many
/// commits added. Well below [`STALL_AFTER_MS`], so that it does not flap.
pub(crate) const STALL_ENDS_MS: u64 = 500;

/// Maximum size of a request in ZooKeeper's protocol, in bytes: ZooKeeper's default for
/// `jute.maxbuffer`.
pub(crate) const ZOOKEEPER_MESSAGE_SIZE_MAX: usize = 0xfffff;

/// The range that can be configured for it.
pub(crate) const ZOOKEEPER_MESSAGE_SIZES: RangeInclusive<usize> = 4_096..=64 * 1024 * 1024;

/// Once the results of a `multiRead` reach this size, in bytes, its remaining reads fail. Without a
/// limit, a small request could read the same large node thousands of times.
pub(crate) const MULTI_READ_SIZE_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of unanswered requests per connection.
pub(crate) const REQUESTS_IN_FLIGHT_MAX: usize = 1_000;

/// Maximum size of all unanswered requests of a connection, in bytes.
pub(crate) const REQUEST_BYTES_IN_FLIGHT_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of identities per connection.
pub(crate) const IDENTITIES_MAX: usize = 32;

/// Maximum number of sessions that one command expires.
pub const EXPIRIES_PER_COMMAND_MAX: usize = 10_000;

/// Maximum size of the native protocol's hello, in bytes.
pub(crate) const HELLO_SIZE_MAX: usize = 64 * 1024;

/// How long a new connection may stay silent, in milliseconds.
pub(crate) const FIRST_BYTE_DEADLINE_MS: u64 = 5_000;

/// How long to wait until a membership change that the leader has appended is committed and
/// applied, in milliseconds.
pub(crate) const MEMBERSHIP_TIMEOUT_MS: u64 = 10_000;

/// Maximum size of an admin request, in bytes.
pub(crate) const ADMIN_REQUEST_SIZE_MAX: usize = 64 * 1024;

/// How long an admin connection may be idle, or read nothing, in milliseconds.
pub(crate) const ADMIN_DEADLINE_MS: u64 = 60_000;

/// Maximum number of HTTP connections.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 64;

/// How long a new connection may take for its handshake, in milliseconds.
pub(crate) const HELLO_DEADLINE_MS: u64 = 5_000;

/// How long a connection that is being closed may take to read what is still queued, in
/// milliseconds.
pub(crate) const CLOSE_DEADLINE_MS: u64 = 2_000;

/// Delay before a client of ZooKeeper's protocol learns that authentication failed, in
/// milliseconds. Slows down password guessing; also, some clients mistake an error during
/// connection setup for a lost connection. Kafka's `connection.failed.authentication.delay.ms`.
pub(crate) const FAILED_AUTHENTICATION_DELAY_MS: u64 = 100;

/// Length of a session password in bytes, as in ZooKeeper.
pub(crate) const PASSWORD_SIZE: usize = 16;

/// Maximum total size of the proposals that are queued or in flight, in bytes.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of commands per log flush.
pub(crate) const BATCH_COMMANDS_MAX: usize = 4_096;

/// Once a batch reaches this size, in bytes, the log is flushed without adding more commands.
pub(crate) const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum size of a Kafka request, in bytes.
pub(crate) const KAFKA_REQUEST_SIZE_MAX: usize = 64 * 1024;

/// How long a Kafka client for which there is no room may stay to ask for the brokers, in
/// milliseconds.
pub(crate) const KAFKA_NO_ROOM_MS: u64 = 2_000;

/// How long a Kafka client's request waits for a broker to start, in milliseconds. Most clients
/// wait 30 s for a response.
pub(crate) const KAFKA_BROKER_WAIT_MS: u64 = 25_000;

/// The same before a login, for which clients wait 10 s; ours tries twice in that time. Without the
/// wait, librdkafka makes 20 TLS handshakes a second.
pub(crate) const KAFKA_LOGIN_WAIT_MS: u64 = 3_000;

/// How often such a request looks for brokers, in milliseconds.
pub(crate) const KAFKA_BROKER_CHECK_MS: u64 = 250;

/// How long a connection stays open that neither a broker nor the member will serve, in
/// milliseconds. Brokers slow down a client over its quota of connections in this way (KIP-612).
pub(crate) const KAFKA_BARRED_MS: u64 = 1_000;

/// How long a Kafka client may take to send a request or to read a response, in milliseconds.
pub(crate) const KAFKA_STALL_MS: u64 = 30_000;

/// How long a Kafka client may keep sending requests after it received the brokers' addresses, in
/// milliseconds.
pub(crate) const KAFKA_LINGER_MS: u64 = 500;

/// How many brokers are tried for one Kafka client. Each costs a descriptor while it is dialled.
pub(crate) const HANDOVER_BROKERS_MAX: usize = 4;

/// How long a broker may take to answer before the next one is dialled too, in milliseconds.
pub(crate) const HANDOVER_HESITATION_MS: u64 = 250;

/// How long each step of a handover may take, in milliseconds.
pub(crate) const HANDOVER_TIMEOUT_MS: u64 = 5_000;

/// How long connecting to a broker may take if the member could answer the client itself, in
/// milliseconds. Some clients wait only two seconds for their first response.
pub(crate) const HANDOVER_OPTIONAL_CONNECT_MS: u64 = 1_100;

/// The buffer for each direction of a connection that is handed over, in bytes.
pub(crate) const RELAY_BUFFER_SIZE: usize = 8 * 1024;

/// How often such a connection checks whether it has to end, in milliseconds.
pub(crate) const RELAY_CHECK_MS: u64 = 1_000;

/// How long it may be idle while there is little room for further ones, in milliseconds.
pub(crate) const KAFKA_CROWDED_IDLE_MS: u64 = 5_000;

/// Maximum size of a message between members, in bytes: several log entries, or one of the maximum
/// size.
pub(crate) const PEER_FRAME_SIZE_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of messages queued for one member.
pub(crate) const PEER_MESSAGES_QUEUED_MAX: usize = 8_192;

/// Maximum size of the messages queued for one member, in bytes.
pub(crate) const PEER_BYTES_QUEUED_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of members that are answered although this member does not know yet that they
/// belong to the ensemble.
pub(crate) const UNLISTED_PEERS_MAX: usize = 16;

/// How long the handshake between two members may take, in milliseconds.
pub(crate) const PEER_HANDSHAKE_DEADLINE_MS: u64 = 2_000;

/// Maximum number of peer connections in the handshake at a time.
pub(crate) const PEER_HANDSHAKES_MAX: usize = 64;

/// How long another member may take to read a message, in milliseconds.
pub(crate) const PEER_WRITE_DEADLINE_MS: u64 = 5_000;

/// `TCP_USER_TIMEOUT` of peer connections, in milliseconds: how long sent data may stay
/// unacknowledged before the member reconnects. A few election timeouts, so that a member rejoins
/// soon after a network failure is repaired. Members that read nothing for this long are
/// reconnected as well.
pub(crate) const PEER_SILENCE_MAX_MS: u32 = 2_000;

/// Maximum size of the proposals in one message to the leader, in bytes (a larger proposal is sent
/// alone).
pub(crate) const FORWARD_SIZE_MAX: usize = 1024 * 1024;

/// Number of process runs per member for which a leader remembers, within its term, which proposals
/// it has accepted.
pub(crate) const RUNS_REMEMBERED_MAX: usize = 64;

/// Maximum number of closed connections that a member remembers until it has reported them to the
/// leader.
pub(crate) const DISCONNECTS_REMEMBERED_MAX: usize = 65_536;

/// Maximum number of orders (requests that only the leader can carry out) of one member that wait
/// for the leader's reply.
pub(crate) const ORDERS_WAITING_MAX: usize = 64;

/// Maximum number of read barriers that a leader handles for other members at a time.
pub(crate) const READS_ASKED_MAX: usize = 1_024;

/// Number of batches in flight to the disk at which a leader stops appending proposals.
pub(crate) const PERSISTS_UNDER_WAY_MAX: usize = 2;

/// Maximum number of barriers and pings of one member that wait for a reply.
pub(crate) const PENDING_REQUESTS_MAX: usize = 262_144;

/// Maximum size of the inputs from all other members that are queued for the consensus thread, in
/// bytes. Beyond that, peer connections are not read.
pub(crate) const PEER_BYTES_RECEIVED_MAX: usize = 64 * 1024 * 1024;

/// Maximum size of committed entries that wait to be applied, in bytes. Beyond that, no more are
/// accepted.
pub(crate) const APPLY_BACKLOG_MAX: usize = 64 * 1024 * 1024;

/// Maximum size of the response to a four-letter word, in bytes.
pub(crate) const FOUR_LETTER_ANSWER_SIZE_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of connections, sessions or watches that a four-letter word lists.
pub(crate) const FOUR_LETTER_ENTRIES_MAX: usize = 100_000;

/// How long a client's clock reading is kept, in milliseconds. Brokers report theirs every few
/// seconds.
pub(crate) const CLIENT_CLOCK_AGE_MAX_MS: u64 = 60_000;

/// Maximum number of client clocks that a member keeps, and sends to each client that asks: 9 bytes
/// each.
pub(crate) const CLIENT_CLOCKS_MAX: usize = 1_000;
