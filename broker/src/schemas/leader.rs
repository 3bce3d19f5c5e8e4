//! Reads the registry's log at its leader, and appends to it on the condition that it has not
//! grown. Every broker does the leader's part, whether or not it serves the registry.
//!
//! Another broker asks with tagged field 10081 of DescribeCluster, and gets the same field back.
//! All numbers are big-endian.
//!
//! - Request: topic id (16 bytes), leader epoch (4), offset (8), the claimant's id or -1 (4), a
//!   batch to append or nothing.
//! - Response: error code (2), the offset after the batches (8), the log's end (8), batches.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ottla_common::types::{BrokerId, TopicId, Uuid};
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::ApiRequest;
use ottla_protocol::additions::{REGISTRY_LOG_TAG, data_of};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_protocol::wire::UnknownTaggedField;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::peers::{PeerError, Peers};
use crate::replication::partition::{Isolation, Partition, ReadRequest, Reader, Verification};
use crate::replication::replica_manager::ReplicaManager;

const READ_SIZE: usize = 1 << 20;

/// How long a read waits for the commit of the log's last records, and an append for its own.
const TAIL_TIMEOUT: Duration = Duration::from_secs(1);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long another broker may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the log waits for the next append of a claimant.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);

/// One leadership of the log. Within it, committed records never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub topic_id: TopicId,
    pub leader_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogRequest {
    pub origin: Origin,
    /// Where to read from, or where the batch must begin.
    pub offset: i64,
    /// The sender, if others have overtaken it so often that it claims the next append. Without
    /// that, the leader's own requests would win every race.
    pub claimant: Option<BrokerId>,
    /// Empty for a read.
    pub batch: Bytes,
}

/// Committed records. Empty after an append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogChunk {
    pub next_offset: i64,
    /// The end of the log when the request arrived, committed or not.
    pub end_offset: i64,
    pub batches: Bytes,
}

pub(crate) struct Leader {
    image: ImageHandle,
    replicas: Arc<ReplicaManager>,
    peers: Peers,
    /// Who has claimed the next append, and when. Held from the look at the log's end to the
    /// append.
    claim: Mutex<Option<(BrokerId, Instant)>>,
}

impl Leader {
    pub(super) fn new(image: ImageHandle, replicas: Arc<ReplicaManager>, peers: Peers) -> Self {
        Self { image, replicas, peers, claim: Mutex::new(None) }
    }

    pub(super) fn own_id(&self) -> BrokerId {
        self.peers.own_id()
    }

    /// Sends a request to the log's leader, which may be this broker.
    ///
    /// # Errors
    /// OFFSET_OUT_OF_RANGE if the log does not end at the offset of an append, or ends before that
    /// of a read. THROTTLING_QUOTA_EXCEEDED if another broker has claimed the next append.
    /// REQUEST_TIMED_OUT if the outcome of an append is unknown.
    pub(super) async fn send(&self, request: LogRequest) -> Result<LogChunk, ErrorCode> {
        let image = self.image.load_for_routing();
        let topic = image.topic_by_id(request.origin.topic_id);
        let leader = topic.and_then(|topic| topic.partition(0)?.leader);
        let leader = leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        if leader == self.own_id() {
            return self.serve(request).await;
        }
        let fields = vec![request.to_field()];
        let asking = DescribeClusterRequest { unknown_tagged_fields: fields, ..Default::default() };
        let response = self.ask(leader, &asking).await?;
        let data = data_of(&response.unknown_tagged_fields, REGISTRY_LOG_TAG);
        data.cloned().and_then(decode).unwrap_or(Err(ErrorCode::UnsupportedVersion))
    }

    pub(super) async fn ask<R: ApiRequest>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        match timeout(PEER_TIMEOUT, self.peers.send(broker, request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(PeerError::NotThere(_))) => Err(ErrorCode::BrokerNotAvailable),
            Ok(Err(error)) => {
                debug!(%broker, %error, "cannot reach a broker for the schema registry");
                Err(ErrorCode::RequestTimedOut)
            }
            Err(_) => Err(ErrorCode::RequestTimedOut),
        }
    }

    /// Serves another broker's request, and returns the field of the response.
    pub(crate) async fn serve_peer(&self, request: LogRequest) -> UnknownTaggedField {
        encode(self.serve(request).await)
    }

    async fn serve(&self, request: LogRequest) -> Result<LogChunk, ErrorCode> {
        let LogRequest { origin, offset, .. } = request;
        let (image, epoch) = (self.image.load(), origin.leader_epoch);
        let topic = image.topic_by_id(origin.topic_id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let partition = self.replicas.partition(&topic.name, 0)?;
        let is_meant =
            || partition.topic_id() == origin.topic_id && partition.leadership() == Some(epoch);
        if !is_meant() || !partition.leads_for_sure() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if !request.batch.is_empty() {
            return self.append(&partition, request).await;
        }
        let end_offset = partition.log().log_end_offset();
        if offset > end_offset {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        // A new leader's high watermark may lag behind what its predecessor has acknowledged. The
        // first call flushes what a client has written without waiting.
        let _ = partition.uncommitted_end();
        let _ = partition.committed(end_offset, epoch, Instant::now() + TAIL_TIMEOUT).await;
        let offset = offset.max(partition.log().log_start_offset());
        let request =
            ReadRequest::new(Reader::Consumer(Isolation::ReadUncommitted), offset, READ_SIZE);
        let read = partition.read(request).await.map_err(|_| ErrorCode::KafkaStorageError)?;
        let batches = read.bytes();
        // Compaction may have removed all committed records from the offset on.
        let next_offset =
            if batches.is_empty() { offset.max(read.high_watermark) } else { read.next_offset };
        let chunk = LogChunk { next_offset, end_offset, batches };
        if is_meant() { Ok(chunk) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    async fn append(
        &self,
        partition: &Partition,
        request: LogRequest,
    ) -> Result<LogChunk, ErrorCode> {
        let LogRequest { origin: Origin { leader_epoch, .. }, offset, claimant, batch } = request;
        let appended = {
            let mut claim = self.claim.lock();
            let holder = claim.filter(|(_, since)| since.elapsed() < CLAIM_TIMEOUT);
            if holder.is_some_and(|(holder, _)| Some(holder) != claimant) {
                return Err(ErrorCode::ThrottlingQuotaExceeded);
            }
            if partition.log().log_end_offset() != offset {
                *claim = claimant.map(|claimant| (claimant, Instant::now()));
                return Err(ErrorCode::OffsetOutOfRange);
            }
            *claim = None;
            partition.append_own(batch, leader_epoch, Verification::NotNeeded)
        };
        let appended = appended.map_err(|refused| refused.code)?;
        let (end_offset, deadline) = (appended.last_offset + 1, Instant::now() + COMMIT_TIMEOUT);
        let committed = partition.committed(end_offset, leader_epoch, deadline).await;
        // A client's records may have slipped in. Then only the replay tells what ours have done.
        if committed.is_err() || appended.base_offset != offset {
            return Err(ErrorCode::RequestTimedOut);
        }
        Ok(LogChunk::default())
    }
}

impl LogRequest {
    /// The request in a DescribeCluster, if it has one.
    pub(crate) fn of(request: &DescribeClusterRequest) -> Option<Self> {
        let mut data = data_of(&request.unknown_tagged_fields, REGISTRY_LOG_TAG)?.clone();
        let topic_id = Uuid(data.try_get_u128().ok()?.to_be_bytes());
        let origin = Origin { topic_id, leader_epoch: data.try_get_i32().ok()? };
        let (offset, claimant) = (data.try_get_i64().ok()?, data.try_get_i32().ok()?);
        Some(Self {
            origin,
            offset,
            claimant: (claimant >= 0).then_some(BrokerId(claimant)),
            batch: data,
        })
    }

    fn to_field(&self) -> UnknownTaggedField {
        let mut data = self.origin.topic_id.0.to_vec();
        data.put_i32(self.origin.leader_epoch);
        data.put_i64(self.offset);
        data.put_i32(self.claimant.map_or(-1, |broker| broker.0));
        data.put_slice(&self.batch);
        UnknownTaggedField { tag: REGISTRY_LOG_TAG, data: data.into() }
    }
}

fn encode(result: Result<LogChunk, ErrorCode>) -> UnknownTaggedField {
    let mut data = Vec::new();
    data.put_i16(result.as_ref().err().map_or(0, |error| error.code()));
    let chunk = result.unwrap_or_default();
    data.put_i64(chunk.next_offset);
    data.put_i64(chunk.end_offset);
    data.put_slice(&chunk.batches);
    UnknownTaggedField { tag: REGISTRY_LOG_TAG, data: data.into() }
}

fn decode(mut data: Bytes) -> Option<Result<LogChunk, ErrorCode>> {
    let error = ErrorCode::from_code(data.try_get_i16().ok()?);
    let (next_offset, end_offset) = (data.try_get_i64().ok()?, data.try_get_i64().ok()?);
    let chunk = LogChunk { next_offset, end_offset, batches: data };
    Some(if error.is_none() { Ok(chunk) } else { Err(error) })
}
