//! The native protocol between a coordinator member and its clients.
//!
//! A client opens a TCP connection and sends the eight bytes of [`PREAMBLE`], which distinguish
//! this protocol from the others on the same port. From then on both sides send frames: a 4-byte
//! big-endian length and that many bytes of MessagePack (with named fields, so that each side can
//! ignore fields that it does not know). The client's first frame is a [`ClientHello`], which the
//! member answers with a [`ServerHello`]. Then the client sends [`RequestFrame`]s and the member
//! [`ServerFrame`]s.
//!
//! A member guarantees to a session, like ZooKeeper:
//! - Replies come in the order of the requests (but see [`ClientHello::accepts_progress`]), and a
//!   read sees all earlier writes of the session.
//! - The zxids that a session sees never decrease, even across members.
//! - A watch event comes before any reply that shows the change.
//! - All changes of one zxid come together: in one [`ServerFrame::Changes`] or, if they do not fit
//!   into a frame, in several consecutive ones, the last of which is marked.
//!
//! Watches and subscriptions belong to the connection. After a reconnect the client sets them again
//! (a subscription from its last zxid). The outcome of a resumed session's earlier writes is final
//! when the hello is answered: those that were not executed by then never will be.

pub mod admin;

use serde::{Deserialize, Serialize};

pub use admin::MemberStatus;

use crate::types::{MemberId, SessionId, Zxid};

/// The first bytes of a native connection.
pub const PREAMBLE: [u8; 8] = *b"OTTLA\x00\x00\x01";

/// The newest protocol version that this build supports.
pub const PROTOCOL_VERSION: u16 = 1;

/// The maximum size of a frame in either direction, in bytes.
pub const FRAME_SIZE_MAX: usize = 16 * 1024 * 1024;

/// The maximum size of a request, in bytes. Smaller than a frame may be, since the reply to a multi
/// can be longer than its request.
pub const REQUEST_SIZE_MAX: usize = 8 * 1024 * 1024;

/// The maximum size of a node's data, in bytes (ZooKeeper's `jute.maxbuffer`).
pub const NODE_DATA_SIZE_MAX: usize = 1024 * 1024;

/// The client's first frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientHello {
    /// The oldest supported protocol version.
    pub version_min: u16,
    /// The newest supported protocol version.
    pub version_max: u16,
    /// Appears in logs and in the output of ZooKeeper's four-letter command `cons`.
    pub client_name: String,
    pub session: SessionRequest,
    /// The highest zxid that the client has seen. A member that is behind it refuses the session.
    pub last_zxid_seen: Zxid,
    /// Part of the hello, so that a member that requires a login grants strangers no session. Older
    /// members ignore it, so clients repeat it in an `Auth` request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<DigestCredential>,
    /// The client can tell a slow member from a dead one by two signs: hellos that are
    /// [pending](ServerHello::is_pending), and replies to pings that overtake other replies.
    #[serde(default)]
    pub accepts_progress: bool,
}

/// `user:password`, which proves an identity of the scheme `digest`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestCredential(pub String);

impl std::fmt::Debug for DigestCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DigestCredential")
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SessionRequest {
    /// Opens a new session.
    New {
        /// The session expires after this time without a request. The member clamps it to its
        /// limits and returns the result.
        session_timeout_ms: u32,
    },
    /// Resumes the session of an earlier connection.
    Resume {
        session_id: SessionId,
        /// From [`SessionGrant::password`].
        #[serde(with = "serde_bytes")]
        password: Vec<u8>,
    },
    /// An administrative connection (see [`admin`]), which needs no leader.
    None,
}

/// The member's reply to a [`ClientHello`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServerHello {
    /// The protocol version for this connection.
    pub version: u16,
    pub member_id: MemberId,
    /// After an error the member closes the connection.
    pub session: Result<SessionGrant, CoordinationError>,
    /// The session waits for disks. Nothing else in this hello counts, and another one follows.
    #[serde(default)]
    pub is_pending: bool,
    /// With a refusal: the newest members that this one knows, as in `/zookeeper/config`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<String>,
}

impl ServerHello {
    pub fn new(
        version: u16,
        member_id: MemberId,
        session: Result<SessionGrant, CoordinationError>,
    ) -> Self {
        Self { version, member_id, session, is_pending: false, members: None }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionGrant {
    pub session_id: SessionId,
    /// The secret for resuming the session.
    #[serde(with = "serde_bytes")]
    pub password: Vec<u8>,
    /// The actual timeout.
    pub session_timeout_ms: u32,
    /// How long the session survives a disconnect, if that is shorter than the timeout. The
    /// client's lease is then equally short.
    pub disconnect_grace_ms: u32,
    /// The member's last applied zxid.
    pub zxid: Zxid,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestFrame {
    /// Chosen by the client in ascending order; the reply repeats it.
    pub xid: u64,
    pub request: Request,
}

/// A frame from the member after its hello.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ServerFrame {
    Reply {
        xid: u64,
        /// The zxid of the write, or of the state that a read saw.
        zxid: Zxid,
        result: Result<Response, CoordinationError>,
    },
    Watch(WatchEvent),
    /// One page of a subscription's initial snapshot, sorted by path.
    Snapshot {
        /// The xid of the `Subscribe` request.
        subscription: u64,
        /// The same for all pages.
        zxid: Zxid,
        nodes: Vec<SnapshotNode>,
        last: bool,
    },
    /// The changes of one zxid below a subscription's prefix.
    Changes {
        /// The xid of the `Subscribe` request.
        subscription: u64,
        zxid: Zxid,
        /// In the order in which they were made.
        changes: Vec<Change>,
        /// Whether these are the last changes of this zxid. If not, the subscription's next frame
        /// has more.
        last: bool,
    },
    /// The last frame: the member closes the connection. After
    /// [`CoordinationError::SessionExpired`] the session is gone; after any other error it can be
    /// resumed.
    Closed {
        error: CoordinationError,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Keeps the session alive.
    Ping,
    Write(Op),
    /// Executes all operations or none.
    Multi(Vec<Op>),
    /// Returns the data and stat of a node.
    Get {
        path: String,
        /// Leaves a one-shot watch for a change or deletion.
        watch: bool,
        /// Reads at the leader, so that every write completed before is visible.
        linearizable: bool,
    },
    /// Returns the stat of a node, if it exists.
    Exists {
        path: String,
        /// Leaves a one-shot watch for a creation, change or deletion.
        watch: bool,
        /// As for `Get`.
        linearizable: bool,
    },
    /// Returns the stat of a node and the sorted names of its children.
    GetChildren {
        path: String,
        /// Leaves a one-shot watch for the creation or deletion of a child, or the deletion of the
        /// node.
        watch: bool,
        /// As for `Get`.
        linearizable: bool,
    },
    GetAcl {
        path: String,
    },
    /// Returns the paths of the session's ephemeral nodes below a prefix.
    GetEphemerals {
        /// `/` for all of them.
        prefix: String,
    },
    /// Completes when this member has applied everything that was committed at the time of the
    /// request.
    Sync,
    /// Leaves a watch that stays until it is removed or the connection ends.
    AddWatch {
        path: String,
        /// Whether to watch all nodes below as well.
        recursive: bool,
    },
    /// Removes the watches of this connection on a path.
    RemoveWatches {
        path: String,
    },
    /// Streams the nodes below a prefix (and the prefix itself), then every change of them with the
    /// data, until the connection ends. [`Response::Subscribed`] comes before the first frame of
    /// the subscription. Nodes that the session may not read are left out.
    Subscribe {
        /// `/` for the whole tree.
        prefix: String,
        /// The last zxid that the client has. The member only sends later changes if its history
        /// reaches back that far, else a snapshot.
        from_zxid: Option<Zxid>,
    },
    Unsubscribe {
        /// The xid of the `Subscribe` request.
        subscription: u64,
    },
    /// Adds an identity to the connection (for `digest`, the credential is `user:password`).
    Auth {
        /// A ZooKeeper scheme.
        scheme: String,
        #[serde(with = "serde_bytes")]
        credential: Vec<u8>,
    },
    Status,
    /// Reports the client's clock and returns those of others. A member that does not support this
    /// request replies with [`CoordinationError::Unimplemented`].
    CompareClocks {
        /// Milliseconds since 1970.
        wall_time_ms: i64,
    },
    /// Ends the session and deletes its ephemeral nodes.
    CloseSession,
}

/// An operation that changes the tree or, as part of a multi, guards it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Op {
    Create {
        /// For sequential nodes, the number is appended.
        path: String,
        #[serde(with = "serde_bytes")]
        data: Vec<u8>,
        mode: CreateMode,
        acl: Vec<Acl>,
    },
    /// Creates a node with null data, which ZooKeeper's clients distinguish from empty data.
    CreateWithoutData {
        /// For sequential nodes, the number is appended.
        path: String,
        mode: CreateMode,
        acl: Vec<Acl>,
    },
    /// Deletes a node without children.
    Delete {
        path: String,
        /// The expected version of its data.
        version: Option<i32>,
    },
    /// Deletes a node and everything below it.
    DeleteRecursive {
        path: String,
        /// The expected version of its data.
        version: Option<i32>,
    },
    SetData {
        path: String,
        #[serde(with = "serde_bytes")]
        data: Vec<u8>,
        /// The expected version of its data.
        version: Option<i32>,
    },
    /// Sets a node's data to null; see [`Op::CreateWithoutData`].
    ClearData {
        path: String,
        /// The expected version of its data.
        version: Option<i32>,
    },
    SetAcl {
        path: String,
        acl: Vec<Acl>,
        /// The expected version of its ACL.
        version: Option<i32>,
    },
    /// Changes nothing; fails unless the node exists and matches.
    Check {
        path: String,
        /// The expected version of its data.
        version: Option<i32>,
        /// The expected czxid, which distinguishes the node from a later one with the same path.
        czxid: Option<Zxid>,
    },
    /// Changes nothing; fails if the node exists.
    CheckAbsent { path: String },
    /// Writes a node as it was in another ensemble. Builds that support this report it in
    /// [`MemberStatus::applies_imports`]; an older member stops if it finds one in its log.
    Import(Box<ImportedNode>),
}

/// A node of another ensemble, with all fields of its stat that applications depend on. Its zxids
/// are those of this ensemble.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ImportedNode {
    pub path: String,
    /// `None` is null data; see [`Op::CreateWithoutData`].
    #[serde(with = "serde_bytes")]
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
    /// Neither ephemeral nor sequential. If this is [`CreateMode::Persistent`], an existing node
    /// keeps its mode, because ZooKeeper does not tell its clients which nodes have another one.
    pub mode: CreateMode,
    /// See [`Stat`] for these fields.
    pub ctime_ms: i64,
    pub mtime_ms: i64,
    pub version: i32,
    pub aversion: i32,
    /// The number of children ever created below the node, which the next sequential one gets. An
    /// existing node keeps its own count if that is higher.
    pub children_created: i32,
    /// Likewise for the parent, whose count is raised to at least this.
    pub siblings_created: i32,
    /// The expected [`Stat::mzxid`] of the existing node; `None` if there must be no node.
    pub replaces: Option<Zxid>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CreateMode {
    /// Stays until it is deleted.
    #[default]
    Persistent,
    /// Persistent, with a suffix of ten digits from the parent's counter.
    PersistentSequential,
    /// Deleted with the session that created it.
    Ephemeral,
    /// Ephemeral, with a suffix like that of `PersistentSequential`.
    EphemeralSequential,
    /// Deleted after its last child was deleted.
    Container,
    /// Deleted after it has had no changes and no children for some time.
    PersistentWithTtl { ttl_ms: u64 },
    /// Likewise, with a suffix like that of `PersistentSequential`.
    PersistentSequentialWithTtl { ttl_ms: u64 },
}

/// An entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// Bits of [`permission`].
    pub permissions: u32,
    /// The authentication scheme: `world`, `auth`, `digest`, `ip`, `x509` or `sasl`.
    pub scheme: String,
    pub id: String,
}

/// The permission bits of an [`Acl`].
pub mod permission {
    /// Read data and list children.
    pub const READ: u32 = 1;
    /// Change data.
    pub const WRITE: u32 = 2;
    /// Create children.
    pub const CREATE: u32 = 4;
    /// Delete children.
    pub const DELETE: u32 = 8;
    /// Change the ACL.
    pub const ADMIN: u32 = 16;
    pub const ALL: u32 = 31;
}

impl Acl {
    /// All permissions for everyone: the default.
    pub fn open() -> Vec<Self> {
        vec![Self {
            permissions: permission::ALL,
            scheme: "world".to_owned(),
            id: "anyone".to_owned(),
        }]
    }
}

/// The metadata of a node, like ZooKeeper's `Stat`. Encoded as an array without field names, since
/// there are so many of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StatFields", into = "StatFields")]
pub struct Stat {
    /// The zxid at which the node was created.
    pub czxid: Zxid,
    /// The zxid of the last change of its data.
    pub mzxid: Zxid,
    /// The zxid of the last change of its list of children.
    pub pzxid: Zxid,
    /// When it was created, in milliseconds since 1970.
    pub ctime_ms: i64,
    /// When its data last changed, in milliseconds since 1970.
    pub mtime_ms: i64,
    /// The number of changes of its data.
    pub version: i32,
    /// The number of changes of its list of children.
    pub cversion: i32,
    /// The number of changes of its ACL.
    pub aversion: i32,
    /// The owner of an ephemeral node, else 0. As in ZooKeeper, containers have `i64::MIN`, and
    /// nodes with a TTL have `0xff` in the highest byte and the TTL in the lowest five.
    pub ephemeral_owner: SessionId,
    /// In bytes.
    pub data_length: i32,
    pub num_children: i32,
}

type StatFields = (Zxid, Zxid, Zxid, i64, i64, i32, i32, i32, SessionId, i32, i32);

impl From<Stat> for StatFields {
    fn from(stat: Stat) -> Self {
        (
            stat.czxid,
            stat.mzxid,
            stat.pzxid,
            stat.ctime_ms,
            stat.mtime_ms,
            stat.version,
            stat.cversion,
            stat.aversion,
            stat.ephemeral_owner,
            stat.data_length,
            stat.num_children,
        )
    }
}

impl From<StatFields> for Stat {
    fn from(fields: StatFields) -> Self {
        let (czxid, mzxid, pzxid, ctime_ms, mtime_ms, version, cversion, aversion, ..) = fields;
        let (.., ephemeral_owner, data_length, num_children) = fields;
        Self {
            czxid,
            mzxid,
            pzxid,
            ctime_ms,
            mtime_ms,
            version,
            cversion,
            aversion,
            ephemeral_owner,
            data_length,
            num_children,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Response {
    /// Success, without data.
    Done,
    Written(OpResult),
    /// The results of a successful multi.
    Multi(Vec<OpResult>),
    Data {
        #[serde(with = "serde_bytes")]
        data: Vec<u8>,
        stat: Stat,
    },
    /// `None` if the node does not exist.
    Exists(Option<Stat>),
    Children {
        /// Sorted.
        names: Vec<String>,
        stat: Stat,
    },
    Acl {
        acl: Vec<Acl>,
        stat: Stat,
    },
    /// Sorted paths.
    Ephemerals(Vec<String>),
    Status(Box<MemberStatus>),
    /// The member's clock, followed by those of its other clients that have reported theirs.
    Clocks {
        /// Milliseconds since 1970.
        wall_times_ms: Vec<i64>,
    },
    /// The subscription has started. The reply's zxid is the state that it starts from.
    Subscribed {
        /// Whether changes follow from the requested zxid; otherwise a snapshot comes first.
        resumed: bool,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OpResult {
    Created {
        /// For sequential nodes, with the number.
        path: String,
        stat: Stat,
    },
    /// Data or ACL changed.
    Set {
        stat: Stat,
    },
    Deleted,
    /// A `Check` or `CheckAbsent` succeeded.
    Checked,
}

/// A change of the tree, with the data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    pub kind: ChangeKind,
    pub path: String,
    /// The data after the change; empty after a deletion.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    /// The stat after the change; for a deletion, the last one.
    pub stat: Stat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    Created,
    DataSet,
    AclSet,
    Deleted,
}

/// A node in a subscription's snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SnapshotNode {
    pub path: String,
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    pub stat: Stat,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchEvent {
    pub kind: WatchEventKind,
    /// The watched node, or for a recursive watch the one that changed.
    pub path: String,
    pub zxid: Zxid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchEventKind {
    NodeCreated,
    NodeDeleted,
    NodeDataChanged,
    /// A child was created or deleted.
    NodeChildrenChanged,
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CoordinationError {
    #[error("no node at {path}")]
    NoNode { path: String },
    #[error("the node at {path} already exists")]
    NodeExists { path: String },
    /// The version or czxid differs from the expected one.
    #[error("the node at {path} has changed since it was read")]
    BadVersion { path: String },
    #[error("the node at {path} has children")]
    NotEmpty { path: String },
    #[error("the node at {path} is ephemeral and cannot have children")]
    NoChildrenForEphemerals {
        /// The parent.
        path: String,
    },
    /// The session lacks the permission.
    #[error("permission denied at {path}")]
    NoAuth { path: String },
    /// This connection has no watch at the path.
    #[error("no watch at {path}")]
    NoWatch { path: String },
    /// The ACL is empty or contains an identity that cannot be authenticated.
    #[error("invalid ACL")]
    InvalidAcl,
    /// The path or another argument is invalid.
    #[error("{reason}")]
    BadArguments { reason: String },
    /// An operation of a multi failed, so none was executed.
    #[error("operation {index} of the multi failed: {error}")]
    MultiFailed {
        /// The index of the operation, from 0.
        index: usize,
        error: Box<CoordinationError>,
    },
    #[error("the session has expired")]
    SessionExpired,
    /// Another connection has resumed the session.
    #[error("the session has moved to another connection")]
    SessionMoved,
    #[error("authentication failed")]
    AuthFailed,
    /// The member only serves clients that have logged in.
    #[error("authentication is required")]
    SaslRequired,
    /// The member knows no leader, so it only serves reads.
    #[error("this member is read-only")]
    ReadOnly,
    /// Clients are not allowed to reconfigure the ensemble.
    #[error("reconfiguration of the ensemble by clients is disabled")]
    ReconfigDisabled,
    #[error("another reconfiguration of the ensemble is in progress")]
    ReconfigInProgress,
    /// Too few of the new members are up to date.
    #[error("the new members of the ensemble would have no quorum")]
    NewConfigNoQuorum,
    /// The member has not yet applied all changes that the client has seen.
    #[error("this member is behind what the client has seen")]
    MemberBehind,
    #[error("the quota of {path} is exceeded")]
    QuotaExceeded {
        /// The node that has the quota.
        path: String,
    },
    /// No leader or no quorum. A retry is possible, but a write may have been executed.
    #[error("the ensemble is unavailable: it has no leader or no quorum")]
    Unavailable,
    #[error("limit reached: {limit}")]
    LimitReached { limit: String },
    #[error("client and member support no common protocol version")]
    UnsupportedVersion,
    /// The member does not know this request.
    #[error("not implemented by this member")]
    Unimplemented,
}
