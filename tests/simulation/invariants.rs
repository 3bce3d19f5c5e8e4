//! The invariants, one file for each. The simulator reports events to them, and the first
//! violation ends the run.
//!
//! Z1 to Z15 are the guarantees of ZooKeeper: linearizable writes (Z1) and reads after a `sync`
//! (Z2), ordered requests in a session (Z3), zxids that never go back for a client (Z4), watch
//! events before the changed data (Z5), no lost watch (Z6), sessions that end at one zxid for
//! everyone (Z7), not before their timeout (Z8), and never live again (Z9), increasing sequential
//! names (Z10), atomic multis (Z11), raft (Z12), snapshots (Z13), increasing zxids (Z14), ACLs
//! (Z15).

pub mod access;
pub mod commit_quorum;
pub mod commit_stays;
pub mod election_safety;
pub mod kept_commits;
pub mod leader_completeness;
pub mod lease;
pub mod linearizability;
pub mod log_matching;
pub mod multi_atomicity;
pub mod sequential_names;
pub mod session_life;
pub mod session_order;
pub mod state_machine_safety;
pub mod tree_digest;
pub mod watch_order;
pub mod zxid_order;

use ottla_coordinator::storage::wal_record::{Entry, EntryKind};

/// A member's ID.
pub type Id = u64;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of its file in this folder, or `liveness`, `slowness`, `storage` or `panic`.
    pub invariant: &'static str,
    pub what: String,
}

pub type Check = Result<(), Violation>;

pub fn violation(invariant: &'static str, what: impl Into<String>) -> Violation {
    Violation { invariant, what: what.into() }
}

/// A digest of a log entry. The raft invariants compare digests to detect different entries at the
/// same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryDigest {
    pub term: u64,
    /// A checksum of the entry's kind, time and payload.
    pub content: u32,
}

impl EntryDigest {
    pub fn of(entry: &Entry) -> Self {
        let kind = match entry.kind {
            EntryKind::Command => 0,
            EntryKind::Membership => 1,
            EntryKind::Blank => 2,
        };
        let mut content = fnv(0x811c_9dc5, &[kind]);
        content = fnv(content, &entry.time_ms.to_le_bytes());
        content = fnv(content, &entry.payload);
        Self { term: entry.term, content }
    }
}

/// The FNV-1a hash with 32 bits.
fn fnv(start: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(start, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}
