//! The commands in the raft log, which every member applies to its copy of the ZooKeeper tree and
//! sessions, and the results of applying them.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use ottla_common::coordination::codec::{CodecError, append_message, decode_message};
use ottla_common::coordination::protocol::{
    Acl, ChangeKind, CoordinationError, NODE_DATA_SIZE_MAX, Op, OpResult, Stat,
};
use ottla_common::types::{MemberId, SessionId};
use serde::{Deserialize, Serialize};

use super::path::QUOTAS;

/// Identifies the proposal that a command comes from. It precedes the command in the log, so that
/// the member that proposed it recognizes it when it is applied, and can answer the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Origin {
    pub member_id: MemberId,
    /// Sequence number of the proposal on that member. Each process starts at a random number.
    pub number: u64,
}

impl Origin {
    /// Encoded size in bytes.
    pub(crate) const SIZE: usize = 16;

    /// Reads the origin at the start of a log entry's payload.
    pub(crate) fn of_payload(payload: &[u8]) -> Option<Self> {
        let (member_id, rest) = payload.split_first_chunk()?;
        let (number, _) = rest.split_first_chunk()?;
        let member_id = MemberId(u64::from_le_bytes(*member_id));
        Some(Self { member_id, number: u64::from_le_bytes(*number) })
    }
}

/// A log entry: a request and its sender. Nothing in it has been checked yet. Every member checks
/// it when applying it, and comes to the same result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The session that sent the request. [`Command::ENSEMBLE`] for requests of the ensemble
    /// itself, and for [`Action::CreateSession`].
    pub session_id: SessionId,
    /// Which of the session's connections sent the request, counted from 0. Requests from any but
    /// the newest are refused: once a session has moved, a write from its old connection has either
    /// been applied already or never will be.
    pub connection_epoch: u64,
    /// The identities that the connection has proved, for ACL checks.
    pub identities: Vec<Identity>,
    /// Whether hard quotas are enforced, as configured on the proposing member.
    #[serde(default)]
    pub enforces_quota: bool,
    pub action: Action,
}

impl Command {
    /// The session ID in commands of the ensemble itself.
    pub(crate) const ENSEMBLE: SessionId = SessionId(0);

    pub fn by_ensemble(action: Action) -> Self {
        Self {
            session_id: Self::ENSEMBLE,
            connection_epoch: 0,
            identities: Vec::new(),
            enforces_quota: false,
            action,
        }
    }

    /// The payload of a log entry: the origin, then the command in MessagePack.
    pub fn to_payload(&self, origin: Origin) -> Vec<u8> {
        let mut payload = Vec::with_capacity(Origin::SIZE + self.about_size());
        payload.put_u64_le(origin.member_id.0);
        payload.put_u64_le(origin.number);
        let encoded = append_message(self, &mut payload);
        // Cannot fail: a `Vec` accepts every write, and no size limit applies here. Ignoring an
        // error would put a truncated command into the log.
        encoded.unwrap_or_else(|error| unreachable!("encode a command: {error}"));
        payload
    }

    /// Estimates the encoded size in bytes, rather too high than too low.
    fn about_size(&self) -> usize {
        // An allowance for field names and small fields, per command and per operation.
        const HEAD: usize = 112;
        let identities = self.identities.iter();
        let proved: usize = identities.map(|one| one.scheme.len() + one.id.len() + 4).sum();
        HEAD + proved + self.action.ops().iter().map(|op| HEAD + about_size_of(op)).sum::<usize>()
    }

    pub fn from_payload(payload: &[u8]) -> Result<(Origin, Self), PayloadError> {
        let origin = Origin::of_payload(payload).ok_or(PayloadError::TooShort)?;
        let command = payload.get(Origin::SIZE..).ok_or(PayloadError::TooShort)?;
        Ok((origin, decode_message(command)?))
    }
}

fn about_size_of(op: &Op) -> usize {
    let path_size = match op {
        Op::Create { path, .. } | Op::SetData { path, .. } => path.len(),
        Op::Import(node) => node.path.len(),
        _ => 0,
    };
    path_size + data_size_of(op)
}

#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("it is too short")]
    TooShort,
    /// It is not a command, or a newer build wrote it.
    #[error(transparent)]
    Codec(#[from] CodecError),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    /// No change. The first entry of a new leader.
    Nothing,
    Write(Op),
    /// Several operations, all or nothing.
    Multi(Vec<Op>),
    /// Opens a session. Its ID is the command's zxid.
    CreateSession {
        /// The secret for resuming the session.
        #[serde(with = "serde_bytes")]
        password: Vec<u8>,
        /// Already clamped to the limits of the proposing member.
        session_timeout_ms: u32,
    },
    /// Moves the command's session to a new connection. Its older connections are fenced.
    ResumeSession {
        #[serde(with = "serde_bytes")]
        password: Vec<u8>,
    },
    /// Closes the command's session and deletes its ephemeral nodes.
    CloseSession,
    /// Closes sessions that timed out and deletes their ephemeral nodes, all in one zxid.
    ExpireSessions(Vec<Expiry>),
    /// Deletes those of the given nodes that are idle: containers that have lost their last child,
    /// and nodes whose TTL has passed.
    RemoveIdle(Vec<String>),
    /// The ensemble's members have changed. Holds the new text of `/zookeeper/config`. Not logged:
    /// derived from a log entry with the new membership.
    SetConfig(String),
    /// An action with more data in a node than [`NODE_DATA_SIZE_MAX`], which the proposing member's
    /// configuration allows. The limit is in the log so that all members apply the same one. It is
    /// a variant so that older builds fail to decode it and stop, instead of refusing an action
    /// that the other members apply.
    WithLargeNodes {
        /// Maximum data size of a node, in bytes.
        data_size_max: u32,
        action: Box<Action>,
    },
}

impl Action {
    pub fn ops(&self) -> &[Op] {
        match self {
            Self::Write(op) => std::slice::from_ref(op),
            Self::Multi(ops) => ops,
            Self::WithLargeNodes { action, .. } => action.ops(),
            _ => &[],
        }
    }

    /// Whether the work of applying this is in proportion to its size, whatever the tree holds.
    pub(crate) fn is_quick(&self) -> bool {
        match self {
            // These delete all ephemeral nodes of their sessions.
            Self::CloseSession | Self::ExpireSessions(_) => false,
            _ => self.ops().iter().all(|op| match op {
                Op::DeleteRecursive { .. } | Op::Import(_) => false,
                // A new quota counts the nodes that it covers.
                Op::Create { path, .. } | Op::CreateWithoutData { path, .. } => {
                    !path.starts_with(QUOTAS)
                }
                _ => true,
            }),
        }
    }

    pub fn ops_mut(&mut self) -> &mut [Op] {
        match self {
            Self::Write(op) => std::slice::from_mut(op),
            Self::Multi(ops) => ops,
            Self::WithLargeNodes { action, .. } => action.ops_mut(),
            _ => &mut [],
        }
    }

    /// Wraps the action in [`Action::WithLargeNodes`] if it needs the higher limit.
    pub fn within(self, data_size_max: usize) -> Self {
        let needs_more = self.ops().iter().any(|op| data_size_of(op) > NODE_DATA_SIZE_MAX);
        match u32::try_from(data_size_max) {
            Ok(size_max) if needs_more && data_size_max > NODE_DATA_SIZE_MAX => {
                Self::WithLargeNodes { data_size_max: size_max, action: Box::new(self) }
            }
            _ => self,
        }
    }
}

fn data_size_of(op: &Op) -> usize {
    match op {
        Op::Create { data, .. } | Op::SetData { data, .. } => data.len(),
        Op::Import(node) => node.data.as_ref().map_or(0, Vec::len),
        _ => 0,
    }
}

/// A session that the leader has not heard from within its timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    pub session_id: SessionId,
    /// The newest of the session's connections that the leader knew of. If there is a newer one
    /// when this is applied, the client has resumed the session, and it stays open.
    pub connection_epoch: u64,
}

/// An identity that a connection has proved.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// `ip`, `digest`, `x509`, `sasl`, or `super`, which bypasses all ACLs.
    pub scheme: String,
    /// The ID within the scheme, as it appears in ACLs.
    pub id: String,
}

/// The result of a command. An error is a result too, and the same on every member.
pub type Outcome = Result<Effect, CoordinationError>;

/// What a successful command did.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    Nothing,
    Written(OpResult),
    Multi(Vec<OpResult>),
    SessionGranted {
        session_id: SessionId,
        /// Its timeout in milliseconds.
        session_timeout_ms: u32,
        /// The epoch of the connection that holds the session now.
        connection_epoch: u64,
    },
    /// The sessions that were closed. Those that did not exist any more are left out.
    SessionsEnded(Vec<SessionId>),
    /// The number of deleted nodes.
    IdleRemoved(usize),
}

/// An ACL. Nodes share it with their parent where both are equal.
pub type AclList = Arc<[Acl]>;

/// A change of the tree, with everything that watches and subscriptions report about it.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub kind: ChangeKind,
    pub path: Arc<str>,
    /// The data after the change; empty for a deletion.
    pub data: Bytes,
    /// The stat after the change; for a deletion, before it.
    pub stat: Stat,
    /// The ACL after the change; for a deletion, before it.
    pub acl: AclList,
    /// The previous ACL, if the change replaced it.
    pub acl_before: Option<AclList>,
    /// The parent's ACL; for the root, its own.
    pub parent_acl: AclList,
}

impl Change {
    /// Approximate size in bytes, on the wire and in memory.
    pub fn size(&self) -> usize {
        /// Includes its allocations and its slot in a list.
        const HEAD: usize = size_of::<Change>() + 128;
        HEAD + self.path.len() + self.data.len()
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::protocol::CreateMode;

    use super::*;

    #[test]
    fn a_small_command_that_can_touch_many_nodes_is_not_quick() {
        let create = |path: &str| Op::CreateWithoutData {
            path: path.to_owned(),
            mode: CreateMode::Persistent,
            acl: Acl::open(),
        };
        let delete_all = Op::DeleteRecursive { path: "/a".to_owned(), version: None };
        assert!(Action::Multi(vec![create("/a"), create("/a/b")]).is_quick());
        assert!(!Action::Multi(vec![create("/a"), delete_all]).is_quick());
        assert!(!Action::Write(create("/zookeeper/quota/a/zookeeper_stats")).is_quick());
        assert!(!Action::CloseSession.is_quick());
    }
}
