//! The input and output types of the raft core.

use bytes::Bytes;
use ottla_common::types::{MemberId, Uuid};
use serde::{Deserialize, Serialize};

use super::message::Message;
use crate::storage::hard_state::HardState;
use crate::storage::leader_history::EntryId;
use crate::storage::membership::{Member, Membership, SnapshotMeta};
use crate::storage::wal_record::Entry;

/// The configuration of a member. Start from [`RaftConfig::new`].
#[derive(Clone, Debug)]
pub struct RaftConfig {
    pub member_id: MemberId,
    /// The shortest election timeout; the longest is twice this. Also how long members reject other
    /// candidates after they have heard from a leader. Must be equal on all members.
    pub election_timeout_ms: u64,
    /// How often a leader sends heartbeats.
    pub heartbeat_interval_ms: u64,
    /// How much earlier than the followers' election timeout a leader's lease ends. Must exceed the
    /// drift between two members' clocks within one election timeout.
    pub lease_margin_ms: u64,
    /// The most bytes of entries in one message. A single entry may be larger.
    pub append_size_max: usize,
    /// The most messages with entries in flight to one member.
    pub appends_in_flight_max: usize,
    /// The size of a snapshot chunk in one message, in bytes.
    pub snapshot_chunk_size: usize,
    /// How many bytes of applied entries stay in memory for slightly lagging followers; 32 times as
    /// much while a recently heard follower needs them. Followers that lag further receive a
    /// snapshot.
    pub kept_entries_size_max: usize,
    /// How long after its start a member's pre-vote needs the responses of all voters, unless it
    /// has found a leader. Its disk may be an older copy, and another voter may know of later
    /// commits.
    pub all_asked_ms: u64,
    /// Seeds the election timeouts.
    pub seed: u64,
    /// The ID for a new ensemble, if this member becomes its first leader.
    pub new_cluster_id: Uuid,
}

impl RaftConfig {
    /// The defaults. Set `seed`, which is the member's ID here, and `new_cluster_id`, which is
    /// zero.
    pub fn new(member_id: MemberId) -> Self {
        Self {
            member_id,
            election_timeout_ms: 300,
            heartbeat_interval_ms: 50,
            lease_margin_ms: 50,
            append_size_max: 1024 * 1024,
            appends_in_flight_max: 64,
            snapshot_chunk_size: 1024 * 1024,
            kept_entries_size_max: 8 * 1024 * 1024,
            all_asked_ms: 0,
            seed: member_id.0,
            new_cluster_id: Uuid::ZERO,
        }
    }
}

/// The content of a member's disk at its start.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The default if the disk was empty.
    pub hard_state: HardState,
    /// The newest snapshot, which the caller has loaded.
    pub snapshot: Option<SnapshotMeta>,
    /// The snapshot's membership, or the configured one if there is no snapshot.
    pub membership: Membership,
    /// All log entries after the snapshot. They are durable.
    pub entries: Vec<Entry>,
    /// The persisted commit index; 0 if there is none.
    pub committed: u64,
}

/// What the caller has to do next. Its duties are listed in the module documentation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ready {
    /// Starts at 1 and increases by one.
    pub number: u64,
    /// To be made durable before or together with the entries.
    pub hard_state: Option<HardState>,
    /// To be appended to the log and made durable. If the first index is within the log, the log is
    /// truncated before it.
    pub entries: Vec<Entry>,
    /// To be sent immediately.
    pub messages: Vec<Message>,
    /// To be sent when this `Ready` and all earlier ones are durable.
    pub messages_after_persist: Vec<Message>,
    /// To be applied in this order. They are committed, and durable on this member.
    pub committed: Vec<Entry>,
    /// The results of [`request_read`](super::Raft::request_read).
    pub reads: Vec<ReadDone>,
    /// Members that need a snapshot at [`snapshot_index_min`](super::Raft::snapshot_index_min) or
    /// later.
    pub snapshots_wanted: Vec<MemberId>,
    /// Snapshot chunks to be read and passed to [`send_chunk`](super::Raft::send_chunk).
    pub chunks_wanted: Vec<ChunkWanted>,
    /// Chunks of a received snapshot to be stored.
    pub chunks_received: Vec<ChunkReceived>,
    /// The new role, term or leader, if it has changed.
    pub role: Option<RoleChange>,
    /// If set, this member must stop and leave its disk unchanged.
    pub fork: Option<Fork>,
}

/// The result of a read request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadDone {
    pub id: u64,
    /// Once this index is applied, the state is as new as the request. `None` means that this
    /// member is no longer the leader, or has too many reads waiting: ask again.
    pub index: Option<u64>,
}

/// A chunk of a snapshot to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkWanted {
    pub to: MemberId,
    /// The snapshot's index.
    pub index: u64,
    /// The offset of the chunk in the snapshot file.
    pub offset: u64,
    /// The length in bytes. Only the last chunk is shorter than the configured size.
    pub length: usize,
}

/// A received chunk of a snapshot. A chunk at offset 0 starts the file over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkReceived {
    pub from: MemberId,
    pub meta: SnapshotMeta,
    /// The offset of the chunk in the snapshot file.
    pub offset: u64,
    pub bytes: Bytes,
    /// Whether the file is complete: make it durable, load it, and notify the core.
    pub last: bool,
    /// The size of the complete file, in bytes.
    pub size: u64,
}

/// Another member's history conflicts with entries that this member knows to be committed. Raft
/// rules that out unless a majority has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member's log is known to be committed up to record {} (term {}), but member {other} has \
     a different record {at}. The other members were probably restored from older copies. This \
     member's data is unchanged. To keep it, stop the other members and run `ottla coordinator \
     new-ensemble --dir <this member's data directory>`; changes that they acknowledged since then \
     are lost. To discard it instead, empty this member's data directory and start the member \
     again",
    .committed.index, .committed.term
)]
pub struct Fork {
    /// The newest entry that this member knows to be committed.
    pub committed: EntryId,
    /// The member with the other history.
    pub other: MemberId,
    /// An index that is committed here and has a different entry there.
    pub at: u64,
}

/// A change of this member's role, the term or the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    Leader {
        term: u64,
    },
    /// Another member is the leader, or none is known.
    Follower {
        term: u64,
        leader_id: Option<MemberId>,
    },
}

impl std::fmt::Display for RoleChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Leader { term } => write!(f, "became the leader in term {term}"),
            Self::Follower { term, leader_id: Some(leader) } => {
                write!(f, "following member {leader} in term {term}")
            }
            Self::Follower { term, leader_id: None } => write!(f, "no leader in term {term}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it would be elected.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    Leader,
}

/// A snapshot of a member's raft state.
#[derive(Clone, Debug, PartialEq)]
pub struct RaftStatus {
    pub role: Role,
    /// Includes the ensemble's ID once that is committed.
    pub hard_state: HardState,
    /// The leader, if it is known.
    pub leader_id: Option<MemberId>,
    pub commit_index: u64,
    pub applied_index: u64,
    /// The index up to which this member's log is durable.
    pub durable_index: u64,
    /// The index of the newest entry in the log.
    pub last_index: u64,
    /// The term of that entry.
    pub last_term: u64,
    /// The newest membership in the log.
    pub membership: Membership,
    /// On the leader: the replication progress of each other member.
    pub progress: Vec<ProgressStatus>,
}

/// The replication progress of a member, as seen by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressStatus {
    pub member_id: MemberId,
    /// The member's log is known to match the leader's, durably, up to this index.
    pub match_index: u64,
    /// The index of the next entry to send.
    pub next_index: u64,
    /// `probe`, `replicate` or `snapshot`.
    pub state: &'static str,
    /// When the newest heartbeat that the member answered was sent, on the leader's clock.
    pub acked_ms: Option<u64>,
    /// Whether that is less than an election timeout ago.
    pub is_alive: bool,
    /// The time since then, or since the leader began to send to a member that has not answered.
    pub silent_ms: u64,
}

/// A change to one member. The membership changes one member at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Adds a member. A future voter joins as a learner, and is promoted when it has caught up.
    Add {
        id: MemberId,
        /// Its addresses and its final role.
        member: Member,
    },
    /// Makes a learner that has caught up a voter.
    Promote {
        id: MemberId,
    },
    /// Makes a voter a learner.
    Demote {
        id: MemberId,
        /// Whether it is promoted again when it has caught up.
        rejoining: bool,
    },
    Remove {
        id: MemberId,
    },
    /// Changes a member's addresses but not its role.
    Readdress {
        id: MemberId,
        /// The new addresses.
        member: Member,
    },
}

/// This member is not the leader, or is transferring leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("this member does not lead")]
pub struct NotLeader {
    /// The leader, if it is known and not this member.
    pub leader_id: Option<MemberId>,
}

/// Why a membership change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeRefused {
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// The leader has not committed an entry of its term yet.
    #[error("the leader is new, try again")]
    LeaderIsNew,
    /// An earlier change is not committed yet.
    #[error("another change of the members is under way")]
    Pending,
    #[error("there is no such member")]
    NotMember,
    #[error("it is a member already")]
    AlreadyMember,
    /// The change would have no effect.
    #[error("the member already has this role and address")]
    NothingToDo,
    /// The change would leave no voter.
    #[error("the last voter cannot go")]
    LastVoter,
    /// The learner lacks too many log entries.
    #[error("the learner has not caught up")]
    NotCaughtUp,
    /// Too few of the remaining voters are alive and allowed to vote.
    #[error("the voters that would be left cannot decide")]
    WouldStop,
    #[error("there are too many members")]
    TooMany,
}

/// Why a leadership transfer is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TransferRefused {
    #[error(transparent)]
    NotLeader(#[from] NotLeader),
    /// Another transfer is in progress.
    #[error("leadership is being handed over already")]
    Pending,
    /// The member is no voter, has lost its data, or is the leader already.
    #[error("that member cannot lead")]
    NotEligible,
    /// No other voter is alive.
    #[error("no other member can lead")]
    NobodyElse,
}
