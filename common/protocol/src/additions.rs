//! Everything that Ottla adds to Kafka's protocol and stored records: the numbers of its tagged
//! fields, and the table of its own requests. Kafka and its clients skip these fields.
//!
//! A tag is unique within the struct that carries it. Released numbers never change. The module
//! that writes a field describes its bytes.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::messages::ApiKey;
use super::wire::UnknownTaggedField;

// DescribeConfigs response.
/// In the documentation of a key that a broker accepts and ignores. The reason follows.
pub const NO_EFFECT_MARK: &str = " It has no effect in Ottla: ";

// ApiVersions response.
/// The URL of the broker's schema registry.
pub const REGISTRY_URL_TAG: u32 = 10_081;

// DescribeCluster. The answer to an own request has the tag of the request.
/// In the response: the age of the metadata, while the coordinators are unreachable.
pub const METADATA_AGE_TAG: u32 = 10_000;
/// In each broker of the response: its listeners that need no login.
pub const OPEN_LISTENERS_TAG: u32 = 10_000;
pub const TRAFFIC_TAG: u32 = 10_001;
pub const CATCH_UP_TAG: u32 = 10_003;
pub const PING_TAG: u32 = 10_004;
pub const COPY_TAG: u32 = 10_005;
/// In the response, beside [`COPY_TAG`].
pub const COPIED_BATCHES_TAG: u32 = 10_006;
pub const SCRUB_TAG: u32 = 10_007;
pub const MOVES_TAG: u32 = 10_008;
pub const LAG_TAG: u32 = 10_009;
pub const HOLDS_TAG: u32 = 10_011;
pub const RELIEF_TAG: u32 = 10_012;
pub const EPOCHS_TAG: u32 = 10_013;
pub const HASH_TAG: u32 = 10_014;
pub const LOSSES_TAG: u32 = 10_015;
pub const TRANSFER_TAG: u32 = 10_016;
pub const HISTORY_TAG: u32 = 10_020;
pub const ROLES_TAG: u32 = 10_048;
pub const REGISTRY_LOG_TAG: u32 = 10_081;
pub const MIRROR_TAG: u32 = 10_200;
pub const MIRROR_PEER_TAG: u32 = 10_201;
pub const BUCKET_TAG: u32 = 10_470;

// DescribeLogDirs response.
/// For brokers, as a `u64`. In each directory: the bytes that go without a loss when the disk needs
/// room. In a partition: its part of them.
pub const RECLAIMABLE_BYTES_TAG: u32 = 10_000;
/// In each directory, likewise: the bytes of the segments older than `retention.min.ms`.
pub const EXPENDABLE_BYTES_TAG: u32 = 10_001;
/// Empty, in a directory that has a topic with `retention.min.ms`.
pub const FLOOR_TAG: u32 = 10_002;
/// In a directory with a limit on inodes: the percentage that is used, as a `u64`.
pub const INODES_TAG: u32 = 10_003;
/// Likewise: their number. In a partition: an estimate of those that it takes.
pub const INODE_COUNT_TAG: u32 = 10_004;

// DeleteTopics.
pub const TRASH_TAG: u32 = 10_000;
pub const PURGE_TAG: u32 = 10_001;

// Fetch.
/// In each partition of a follower's request: how far its log is on disk.
pub const FLUSHED_OFFSET_TAG: u32 = 10_000;
/// In the response, and in the follower's next request: when the leader answered.
pub const ANSWERED_AT_TAG: u32 = 10_001;
/// In each forgotten topic: the newer leaders for which the follower has left.
pub const SUCCESSORS_TAG: u32 = 10_002;
/// In each partition: how far the follower, or all replicas, have compacted.
pub const CLEANED_OFFSET_TAG: u32 = 10_003;
/// In a follower's request: its unanswered fetches. In the response: how many the leader holds.
pub const PIPELINE_TAG: u32 = 10_004;
/// In each partition: the follower's stream, and in the response the offsets that continue it.
pub const STREAM_TAG: u32 = 10_005;
/// In a partition of a follower's request: the records from there on seemed damaged.
pub const DAMAGE_TAG: u32 = 10_006;
/// In a partition of a response to a follower: the bytes that count against the rate of its move.
pub const MOVE_GAIN_TAG: u32 = 10_007;
/// With OFFSET_MOVED_TO_TIERED_STORAGE: the leader's local start, and the producers there.
pub const LOCAL_START_TAG: u32 = 10_470;
/// In the request and in each partition: the filter, the end and the progress of a search.
pub const SEARCH_TAG: u32 = 10_010;

// WriteTxnMarkers request.
/// In each topic: its ID.
pub const TOPIC_ID_TAG: u32 = 10_000;
/// In a late marker: the leader epoch before which its transaction began.
pub const LATE_TAG: u32 = 10_001;

// The records of `__consumer_offsets`.
/// In an offset of a mirrored topic, one byte: 1 if the mirror has copied it, 0 if not.
pub const COPIED_TAG: u32 = 10_202;

// The records of `__transaction_state`.
/// The producer's previous epoch.
pub const LAST_EPOCH_TAG: u32 = 10_004;
/// The markers that partitions have yet to receive.
pub const OWED_TAG: u32 = 10_005;

// The records of `__share_group_state`, and the requests that read and write them.
/// The progress of delayed delivery.
pub const EXTENSION_TAG: u32 = 10_100;
/// In a batch: the time before which it is not delivered.
pub const NOT_BEFORE_TAG: u32 = 10_101;
/// In each partition of a request: the sequence number of the call.
pub const SEQUENCE_TAG: u32 = 10_102;

/// A request of Ottla's own. It travels in a tagged field of one of Kafka's requests, its carrier,
/// so a broker that does not know it serves the carrier and answers without the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnRequest {
    /// `MirrorRequest` and `MirrorReply`. Needs Describe on the cluster, or Alter for a change.
    Mirror,
    /// `PeerRequest` and `PeerReply`: a broker's part in the status or promotion of a mirror.
    MirrorPeer,
    /// `LogRequest` and `LogChunk`: reads the schema registry's log, or appends to it.
    RegistryLog,
    /// A zxid. The broker answers the carrier once its metadata includes that change.
    CatchUp,
    /// The wall times of the two brokers.
    Ping,
    /// `CopyRequest` and `CopyReply`: batches for the repair of a replica.
    Copy,
    /// `EpochsRequest` and `EpochsReply`: the leader epochs of a replica.
    Epochs,
    /// `HashRequest` and `HashReply`: the hash of some batches of a replica, for a scrub.
    Hash,
    /// `ScrubRequest` and `ScrubReport`. Needs Describe on the cluster, or Alter to start a scrub.
    Scrub,
    /// `LossRequest` and `LossListing`. Needs Describe on a topic; a change, Alter on the cluster.
    Losses,
    /// `MoveRequest` and `MoveReply`. Needs Describe on the cluster, and more for a change.
    Moves,
    /// `Probe`s and `ProbeAnswer`s: a group coordinator asks where partitions start and end.
    Lag,
    /// `Question`s and `Answer`s: a replica asks where the groups in `retention.groups` stand.
    Holds,
    /// `ReliefRequest` and `Refused`: a follower with a short disk asks its leader to delete early.
    Relief,
    /// `TransferRequest` and `TransferReply`: a leader pauses before it is replaced on purpose.
    Transfer,
    /// `HistoryQuery` and `HistoryReport`. The report has only what the client may describe.
    History,
    /// Empty, and `TrafficReport`. Needs Describe on the cluster.
    Traffic,
    /// `RoleRequest` and `RoleListing`. Needs Describe on the cluster, or Alter for a change.
    Roles,
    /// Empty, and `BucketReport`. Needs Describe on the cluster.
    Bucket,
    /// `TrashRequest` and `TrashReply`. Needs the permissions for the deleted topic's name.
    Trash,
    /// Empty. Deletes the carrier's topics without the trash, and needs Delete on them.
    Purge,
}

/// Who may send a request. From anyone else, the broker ignores the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    /// The handler checks the ACLs.
    Anyone,
    /// A connection that is authenticated as a broker of this cluster.
    Broker,
}

/// The request, its carrier, its tag and its sender. If a carrier has several of these tags, the
/// first row counts.
const OWN_REQUESTS: [(OwnRequest, ApiKey, u32, Sender); 21] = [
    (OwnRequest::Mirror, ApiKey::DescribeCluster, MIRROR_TAG, Sender::Anyone),
    (OwnRequest::MirrorPeer, ApiKey::DescribeCluster, MIRROR_PEER_TAG, Sender::Broker),
    (OwnRequest::RegistryLog, ApiKey::DescribeCluster, REGISTRY_LOG_TAG, Sender::Broker),
    (OwnRequest::CatchUp, ApiKey::DescribeCluster, CATCH_UP_TAG, Sender::Broker),
    (OwnRequest::Ping, ApiKey::DescribeCluster, PING_TAG, Sender::Broker),
    (OwnRequest::Copy, ApiKey::DescribeCluster, COPY_TAG, Sender::Broker),
    (OwnRequest::Epochs, ApiKey::DescribeCluster, EPOCHS_TAG, Sender::Broker),
    (OwnRequest::Hash, ApiKey::DescribeCluster, HASH_TAG, Sender::Broker),
    (OwnRequest::Scrub, ApiKey::DescribeCluster, SCRUB_TAG, Sender::Anyone),
    (OwnRequest::Losses, ApiKey::DescribeCluster, LOSSES_TAG, Sender::Anyone),
    (OwnRequest::Moves, ApiKey::DescribeCluster, MOVES_TAG, Sender::Anyone),
    (OwnRequest::Lag, ApiKey::DescribeCluster, LAG_TAG, Sender::Broker),
    (OwnRequest::Holds, ApiKey::DescribeCluster, HOLDS_TAG, Sender::Broker),
    (OwnRequest::Relief, ApiKey::DescribeCluster, RELIEF_TAG, Sender::Broker),
    (OwnRequest::Transfer, ApiKey::DescribeCluster, TRANSFER_TAG, Sender::Broker),
    (OwnRequest::History, ApiKey::DescribeCluster, HISTORY_TAG, Sender::Anyone),
    (OwnRequest::Traffic, ApiKey::DescribeCluster, TRAFFIC_TAG, Sender::Anyone),
    (OwnRequest::Roles, ApiKey::DescribeCluster, ROLES_TAG, Sender::Anyone),
    (OwnRequest::Bucket, ApiKey::DescribeCluster, BUCKET_TAG, Sender::Anyone),
    (OwnRequest::Trash, ApiKey::DeleteTopics, TRASH_TAG, Sender::Anyone),
    (OwnRequest::Purge, ApiKey::DeleteTopics, PURGE_TAG, Sender::Anyone),
];

impl OwnRequest {
    /// The request in the tagged fields of a carrier; `None` for an ordinary request.
    pub fn find(carrier: ApiKey, fields: &[UnknownTaggedField], is_broker: bool) -> Option<Self> {
        OWN_REQUESTS.into_iter().find_map(|(request, key, tag, sender)| {
            let is_sent = key == carrier && data_of(fields, tag).is_some();
            (is_sent && (is_broker || sender == Sender::Anyone)).then_some(request)
        })
    }
}

/// A field with a copy of `data`.
#[inline]
pub fn tagged_field(tag: u32, data: &[u8]) -> UnknownTaggedField {
    UnknownTaggedField { tag, data: Bytes::copy_from_slice(data) }
}

/// `message` has structs, numbers, and maps whose keys are text: nothing that JSON cannot hold.
pub fn json_field(tag: u32, message: &impl Serialize) -> UnknownTaggedField {
    UnknownTaggedField { tag, data: serde_json::to_vec(message).unwrap_or_default().into() }
}

#[inline]
pub fn data_of(fields: &[UnknownTaggedField], tag: u32) -> Option<&Bytes> {
    fields.iter().find(|field| field.tag == tag).map(|field| &field.data)
}

/// `None` if the field is missing or has another size.
pub fn array_of<const SIZE: usize>(fields: &[UnknownTaggedField], tag: u32) -> Option<[u8; SIZE]> {
    data_of(fields, tag)?.as_ref().try_into().ok()
}

/// `None` if the field is missing or invalid.
pub fn json_of<T: DeserializeOwned>(fields: &[UnknownTaggedField], tag: u32) -> Option<T> {
    serde_json::from_slice(data_of(fields, tag)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(carrier: ApiKey, tag: u32, is_broker: bool) -> Option<OwnRequest> {
        let field = UnknownTaggedField { tag, data: Bytes::new() };
        OwnRequest::find(carrier, &[field], is_broker)
    }

    #[test]
    fn requests_keep_their_released_tags_and_senders() {
        let released = [
            (OwnRequest::Traffic, ApiKey::DescribeCluster, 10_001, true),
            (OwnRequest::CatchUp, ApiKey::DescribeCluster, 10_003, false),
            (OwnRequest::History, ApiKey::DescribeCluster, 10_020, true),
            (OwnRequest::Roles, ApiKey::DescribeCluster, 10_048, true),
            (OwnRequest::RegistryLog, ApiKey::DescribeCluster, 10_081, false),
            (OwnRequest::Mirror, ApiKey::DescribeCluster, 10_200, true),
            (OwnRequest::MirrorPeer, ApiKey::DescribeCluster, 10_201, false),
            (OwnRequest::Trash, ApiKey::DeleteTopics, 10_000, true),
            (OwnRequest::Purge, ApiKey::DeleteTopics, 10_001, true),
        ];
        for (request, carrier, tag, is_for_clients) in released {
            assert_eq!(find(carrier, tag, true), Some(request));
            assert_eq!(find(carrier, tag, false), is_for_clients.then_some(request));
            assert_eq!(find(ApiKey::Fetch, tag, true), None);
        }
    }

    #[test]
    fn no_row_hides_another() {
        for (request, carrier, tag, _) in OWN_REQUESTS {
            assert_eq!(find(carrier, tag, true), Some(request));
        }
    }
}
