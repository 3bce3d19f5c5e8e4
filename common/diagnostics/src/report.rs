//! What a client asks a broker about its history, and the answer.
//!
//! Times are ages in milliseconds, so the clocks of brokers and clients need not agree. Missing
//! fields get defaults and unknown kinds become `Unknown`, so that versions can differ.

use serde::{Deserialize, Serialize};

use crate::losses::LossReport;
use crate::scrub::DamageReport;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryQuery {
    /// Asks for these topics' replicas, with their readers and writers.
    pub topics: Vec<String>,
    /// Asks the group's coordinator for its history and its losses.
    pub group: Option<String>,
    /// Asks for the replicas that such a client uses: see [`ClientName::is`].
    pub client: Option<String>,
    /// Asks for the replicas of any topic whose high watermark or last stable offset is held back.
    pub troubled: bool,
    /// Omits everything but the replicas.
    pub replicas_only: bool,
    /// Has the broker ask the coordinators how they are, which may take seconds.
    pub coordinators: bool,
    /// Asks for the losses of all groups that the broker coordinates, and for all its holds.
    pub losses: bool,
    /// Has the broker check its groups first, which may take seconds.
    pub refreshes_losses: bool,
    /// Has the broker wait for followers that lack `acks=1` records, which may take seconds.
    pub awaits_backlogs: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryReport {
    pub uptime_ms: u64,
    /// The client that asked, as the broker sees it.
    pub asker: ClientName,
    /// Whether the asker may describe the cluster. If not, it gets only the flows and incidents of
    /// its own principal, and nothing about disks.
    pub is_privileged: bool,
    pub replicas: Vec<ReplicaReport>,
    pub incidents: Vec<IncidentReport>,
    /// The oldest first.
    pub events: Vec<ClusterEvent>,
    pub group: Option<GroupReport>,
    pub dirs: Vec<DirReport>,
    /// Some of the broker's replicas that it cannot open or read, as topic and partition.
    pub unusable: Vec<(String, i32)>,
    /// Some of the damage in those.
    pub damage: Vec<DamageReport>,
    /// Some of the other reasons why acknowledged records cannot be read.
    pub faults: Vec<Fault>,
    /// Some of the followers of its leaders that are in sync, but far behind.
    pub backlogs: Vec<BacklogReport>,
    /// From the controller: brokers that lack a service, and partitions in too few racks.
    pub misplacements: Vec<String>,
    /// Why the broker cannot read the records that its replicas have only in the bucket.
    pub unreadable_bucket: Option<String>,
    /// Unless most clocks agree with the broker's: how far it is ahead of the others.
    pub clock_ahead_ms: Option<i64>,
    pub unreachable: Vec<UnreachableBroker>,
    /// Whether a listener has no key of its OAuth provider, so that no token logs in there.
    pub lacks_oauth_keys: bool,
    /// The number of syncs of all log directories, and the sum of their durations.
    pub syncs: Vec<Point>,
    pub sync_ms: Vec<Point>,
    /// Negative if a listener's certificate has expired.
    pub certificate_left_ms: Option<i64>,
    pub warnings: Vec<String>,
    /// The members that are silent or stalled; `None` if that was not asked, or none answers.
    pub coordinators: Option<Vec<CoordinatorReport>>,
    pub losses: Option<LossReport>,
}

/// A follower that lacks records which were acknowledged with `acks=1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BacklogReport {
    pub topic: String,
    pub partition: i32,
    pub broker: i32,
    pub lag_ms: u64,
}

/// Brokers that see the same fault use the same words.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Fault {
    pub kind: FaultKind,
    /// A sentence without a capital or a full stop, with the next step.
    pub text: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    MetadataDamaged,
    TransactionUndecided,
    ReplicasDiffer,
    BucketDamaged,
    RecordsLost,
    #[default]
    #[serde(other)]
    Unknown,
}

/// Words for [`HistoryReport::clock_ahead_ms`], to follow "the clock is".
pub fn clock_difference(ahead_ms: i64) -> String {
    let minutes = (ahead_ms.unsigned_abs() + 30_000) / 60_000;
    let amount = match minutes {
        ..120 => format!("{minutes} minutes"),
        120..2_880 => format!("{} hours", (minutes + 30) / 60),
        2_880.. => format!("{} days", (minutes + 720) / 1_440),
    };
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{amount} {side} other clocks of the cluster")
}

/// A registered broker that the reporting one cannot reach.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnreachableBroker {
    pub broker: i32,
    pub reason: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CoordinatorReport {
    pub id: u64,
    pub address: String,
    /// Why it does not answer; `None` if it does, and is missing or else stalled.
    pub failure: Option<String>,
    /// Whether it answers clients, but it and a leader do not hear each other.
    pub is_missing: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub ago_ms: u64,
    pub value: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientName {
    pub id: String,
    /// Such as `User:alice`. Empty for members of groups, and before a login.
    pub principal: String,
    /// An IP address.
    pub host: String,
}

impl ClientName {
    /// Whether `name` is the client's ID, principal, user name or address.
    pub fn is(&self, name: &str) -> bool {
        let user = self.principal.strip_prefix("User:").unwrap_or(&self.principal);
        let names = [self.id.as_str(), &self.principal, user, &self.host];
        !name.is_empty() && names.contains(&crate::clipped(name))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaReport {
    pub topic: String,
    pub partition: i32,
    pub high_watermarks: Vec<Point>,
    /// On the leader: it has had the records before offset `value` for so long, and not all of them
    /// are committed yet.
    pub uncommitted: Option<Point>,
    /// The in-sync replicas that have not stored these records.
    pub awaited: Vec<i32>,
    pub readers: Vec<FlowReport>,
    pub writers: Vec<FlowReport>,
    /// Whether readers may be missing because there are too many.
    pub is_crowded: bool,
}

/// One connection's use of one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FlowReport {
    pub client: ClientName,
    pub is_connected: bool,
    pub bytes_per_second: u64,
    pub first_ago_ms: u64,
    pub first_offset: i64,
    pub last_ago_ms: u64,
    /// The offset of the last fetch or append.
    pub offset: i64,
    pub is_read_committed: bool,
    /// The last offset to which the reader went back, when, and how often in a row.
    pub repeated_offset: i64,
    pub repeated_ago_ms: u64,
    pub repeats: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentKind {
    /// `what` is the quota's key, `message` its value and entity, `delay_ms` the last delay.
    Throttled,
    /// The authorizer denied the operation `what`. `message` names a resource that is neither a
    /// topic nor a group.
    Denied,
    /// A SASL login or TLS handshake failed for the reason `what`.
    LoginFailed,
    /// The broker rejected or closed a connection for the reason `what`.
    Disconnected,
    /// A batch was refused with the error `what`.
    WriteRefused,
    /// A fetch has met damaged bytes in a segment; `what` is the partition, `message` the offset.
    Unreadable,
    /// A fetch was outside of the log; `what` is the partition, `message` has the offsets.
    OutOfRange,
    /// A connection asked for metadata for the first time; `what` is the address that this broker
    /// advertises to it.
    Bootstrapped,
    /// A connection sent its first request that goes beyond finding brokers.
    Worked,
    /// A producer asked for an ID.
    ProducerId,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentReport {
    pub kind: IncidentKind,
    pub client: ClientName,
    pub topic: Option<String>,
    pub group: Option<String>,
    pub what: String,
    /// Of the last occurrence.
    pub message: String,
    pub delay_ms: u64,
    pub count: u64,
    pub first_ago_ms: u64,
    pub last_ago_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterChange {
    /// After a controlled shutdown.
    BrokerStopped,
    /// Without one.
    BrokerLost,
    BrokerJoined,
    LeftIsr,
    /// `broker` was the leader, and there is none now.
    LostLeader,
    /// `broker` leads without all committed records.
    UncleanElection,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterEvent {
    pub ago_ms: u64,
    pub change: ClusterChange,
    pub broker: i32,
    /// Empty for changes of brokers.
    pub topic: String,
    pub partition: i32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirReport {
    pub path: String,
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    pub offline_reason: Option<String>,
    /// Whether writes fail for lack of space.
    pub is_full: bool,
    /// For how long a call has waited, if the disk hangs.
    pub stalled_ms: Option<u64>,
    /// How long syncs take, if they have been slow for a while.
    pub slow_sync_ms: Option<u64>,
    pub trash_bytes: u64,
    /// The used bytes that go without a loss when the disk needs room.
    pub reclaimable_bytes: u64,
    /// `None` on file systems without a limit.
    pub total_inodes: Option<u64>,
    pub free_inodes: Option<u64>,
    /// Records older than their topics' `retention.min.ms`, which go if the disk runs short.
    pub expendable_bytes: u64,
    /// The net growth of its logs, and for how long that was measured.
    pub growth_bytes_per_second: i64,
    pub growth_span_ms: u64,
    /// The part of that growth in topics with `retention.min.ms`.
    pub floor_growth_bytes_per_second: i64,
    /// The topics that grow fastest, with their bytes per second.
    pub growing: Vec<(String, i64)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupReport {
    /// For how long the group has been empty, or in its phase of a rebalance.
    pub state_ms: Option<u64>,
    /// Some of the members for which a rebalance waits.
    pub awaited: Vec<ClientName>,
    /// The oldest first.
    pub events: Vec<GroupEvent>,
    pub commits: Vec<CommitReport>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupChange {
    Joined,
    /// A member of a stable group has started a rebalance.
    Rejoined,
    Left,
    SessionExpired,
    /// A member was removed because it did not take part in a rebalance in time.
    MissedRebalance,
    OffsetsExpired,
    /// Offsets were removed with their topic.
    TopicDeleted,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupEvent {
    pub ago_ms: u64,
    pub change: GroupChange,
    pub client: ClientName,
    /// As the member gave it (KIP-800).
    pub reason: String,
    /// The member's rebalance timeout, which consumers set to `max.poll.interval.ms`.
    pub poll_interval_ms: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitReport {
    pub topic: String,
    pub partition: i32,
    /// The committed offsets. The last point is when the current one was first committed.
    pub offsets: Vec<Point>,
    /// The age of the oldest offset that waits in an open transaction.
    pub pending_ms: Option<u64>,
}
