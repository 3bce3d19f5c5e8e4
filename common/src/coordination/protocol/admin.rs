//! Administrative requests to a single member, on a connection without a session. Such a connection
//! needs neither a leader nor a quorum, which is when administrators need it most.
//!
//! The client's hello contains [`SessionRequest::None`](super::SessionRequest::None), and the
//! member replies with a grant of session 0. Then the client sends [`AdminRequestFrame`]s, and the
//! member answers each with an [`AdminReply`], in order.
//!
//! Everyone who can connect may read. Changes require authentication as the superuser
//! ([`AdminRequest::Auth`]) or, if no superuser is configured, a connection from the member's own
//! machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::CoordinationError;
use crate::types::{MemberId, Zxid};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminRequestFrame {
    /// Chosen by the client; the reply repeats it.
    pub xid: u64,
    pub request: AdminRequest,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdminReply {
    pub xid: u64,
    pub result: Result<AdminResponse, CoordinationError>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    Status,
    /// The ensemble's members, as this member knows them.
    Members,
    /// The digests of recent states of the member.
    Digests,
    /// Authenticates the connection (for `digest`, the credential is `user:password`).
    Auth {
        /// A ZooKeeper scheme.
        scheme: String,
        #[serde(with = "serde_bytes")]
        credential: Vec<u8>,
    },
    /// Adds a member or changes its addresses.
    AddMember {
        id: MemberId,
        member: MemberInfo,
    },
    RemoveMember {
        id: MemberId,
    },
    TransferLeadership {
        /// `None` leaves the choice to the leader.
        to: Option<MemberId>,
    },
    /// Writes a snapshot immediately.
    TakeSnapshot,
    /// Returns the next part of a backup of the tree, or the first one of a new backup.
    Backup,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AdminResponse {
    /// Success, without data.
    Done,
    Status(Box<MemberStatus>),
    Members(Members),
    /// Sorted by zxid.
    Digests(Vec<StateDigest>),
    Backup(BackupPiece),
}

/// A part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPiece {
    /// The zxid of the backed-up state.
    pub zxid: Zxid,
    pub term: u64,
    /// Framed records of a snapshot. The parts are split at arbitrary positions.
    #[serde(with = "serde_bytes")]
    pub records: Vec<u8>,
    pub is_last: bool,
}

/// The digest of the state at a zxid: the same on all members unless their states have diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    pub zxid: Zxid,
    /// Covers the tree and the sessions.
    pub digest: u64,
}

/// The members of the ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    pub leader_id: Option<MemberId>,
    /// `None` until the ensemble has one.
    pub cluster_id: Option<String>,
    pub members: BTreeMap<MemberId, MemberInfo>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberInfo {
    /// Receives the log but does not vote.
    pub is_learner: bool,
    /// A learner only until it has caught up.
    pub rejoining: bool,
    /// `host:port` for the other members.
    pub peer_address: String,
    /// `host:port` for clients; may be empty.
    pub client_address: String,
    /// The last log entry that the member has acknowledged. Only the leader knows it.
    pub acknowledged: Option<Zxid>,
    /// For how long the member has not answered the leader, if that is more than an election
    /// timeout. Only the leader knows it.
    pub silent_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub member_id: MemberId,
    pub leader_id: Option<MemberId>,
    /// The last applied zxid.
    pub zxid: Zxid,
    /// The number of nodes in the tree.
    pub node_count: u64,
    pub session_count: u64,
    /// The number of watches on this member.
    pub watch_count: u64,
    /// The digest of the tree, independent of the order of changes.
    pub tree_digest: u64,
    pub build_version: String,
    #[serde(default)]
    pub figures: MemberFigures,
    /// Whether the member supports [`Op::Import`](super::Op::Import); older builds do not.
    #[serde(default)]
    pub applies_imports: bool,
    /// The listeners that serve other machines without a login.
    #[serde(default)]
    pub open_listeners: Vec<String>,
}

/// Figures about a member's log and clients. Counters start with the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFigures {
    /// `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// Whether it is too far behind to serve clients.
    pub is_stalled: bool,
    /// Whether it has been without a leader for so long that it turns clients away.
    pub is_leaderless: bool,
    pub term: u64,
    /// The first entry of its log.
    pub first: Zxid,
    /// The last entry that it knows to be committed.
    pub committed: Zxid,
    /// The last entry that its newest snapshot covers; 0 if there is none.
    pub snapshot: Zxid,
    /// The size of its log on disk, in bytes.
    pub log_size: u64,
    /// The number of log flushes.
    pub flushes: u64,
    /// The duration of the last flush, in microseconds.
    pub flush_micros_last: u64,
    /// The median duration of flushes, in microseconds.
    pub flush_micros_p50: u64,
    /// The 99th percentile of the duration of flushes, in microseconds.
    pub flush_micros_p99: u64,
    /// The number of connections with a session.
    pub connections: u64,
    /// The number of answered requests.
    pub requests: u64,
    /// The number of its clients' proposals in progress.
    pub outstanding: u64,
    pub ephemerals: u64,
    /// The size of all paths and data, in bytes.
    pub data_size: u64,
    pub uptime_ms: u64,
    /// Why its log no longer accepts entries, if it has failed.
    pub failure: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_an_older_build_reports_no_support_for_imports() {
        let status = serde_json::json!({
            "member_id": 1, "leader_id": null, "zxid": 7, "node_count": 4, "session_count": 0,
            "watch_count": 0, "tree_digest": 5, "build_version": "0.1.0",
        });
        let status: MemberStatus = serde_json::from_value(status).unwrap();
        assert!(!status.applies_imports);
    }
}
