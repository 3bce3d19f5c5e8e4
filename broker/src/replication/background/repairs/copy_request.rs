//! Asks another replica for the batches of a repair, and answers such a request.
//!
//! This uses DescribeCluster with tagged fields that Kafka does not have. 10005 has JSON: a
//! [`CopyRequest`], and in the response a [`CopyReply`]. 10006 in the response has the batches.

use std::time::Duration;

use bytes::Bytes;
use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::additions::{COPIED_BATCHES_TAG, COPY_TAG, data_of, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_protocol::wire::UnknownTaggedField;
use ottla_storage::log::Log;
use ottla_storage::repair::{CopiedBatches, CopyRefusal, WantedBatches, copy_for_repair};
use serde::{Deserialize, Serialize};

use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::repair::{Refusal, WantedRecords};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// See [`WantedBatches`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopyRequest {
    topic: String,
    topic_id: TopicId,
    partition: i32,
    pub(super) records: WantedRecords,
    size_bytes: u64,
    decided_offset: i64,
}

/// See [`CopiedBatches`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum CopyReply {
    Copied { end_offset: i64, aborted: Vec<i64> },
    Refused(Refused),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Refused {
    pub reason: Refusal,
    /// The replica may have the records from here on.
    pub end_offset: i64,
}

impl From<Refusal> for Refused {
    fn from(reason: Refusal) -> Self {
        Self { reason, end_offset: i64::MAX }
    }
}

impl CopyRequest {
    pub(super) fn new(partition: &Partition, log: &Log, wanted: &WantedBatches) -> Self {
        let WantedBatches { offsets, size_bytes, decided_offset } = wanted.clone();
        Self {
            topic: partition.topic_partition().topic.to_string(),
            topic_id: partition.topic_id(),
            partition: partition.topic_partition().partition,
            records: WantedRecords::of(offsets, &log.leader_epochs()),
            size_bytes,
            decided_offset,
        }
    }

    pub(super) async fn send(&self, peers: &Peers, to: BrokerId) -> Result<CopiedBatches, Refused> {
        let unknown_tagged_fields = vec![json_field(COPY_TAG, self)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, peers.send(to, &request)).await;
        let Ok(Ok(response)) = answer else { return Err(Refusal::Unavailable.into()) };
        let fields = &response.unknown_tagged_fields;
        match (json_of(fields, COPY_TAG), data_of(fields, COPIED_BATCHES_TAG)) {
            (Some(CopyReply::Copied { end_offset, aborted }), Some(batches)) => {
                Ok(CopiedBatches { batches: batches.clone(), end_offset, aborted })
            }
            (Some(CopyReply::Refused(refusal)), _) => Err(refusal),
            _ => Err(Refusal::Unavailable.into()),
        }
    }

    /// Waits for the disk on the calling thread.
    pub(crate) fn answer(&self, replicas: &ReplicaManager) -> DescribeClusterResponse {
        let (reply, data) = match self.copy(replicas) {
            Ok(CopiedBatches { batches, end_offset, aborted }) => {
                (CopyReply::Copied { end_offset, aborted }, batches)
            }
            Err(refusal) => (CopyReply::Refused(refusal), Bytes::new()),
        };
        let batches = UnknownTaggedField { tag: COPIED_BATCHES_TAG, data };
        let unknown_tagged_fields = vec![json_field(COPY_TAG, &reply), batches];
        DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
    }

    fn copy(&self, replicas: &ReplicaManager) -> Result<CopiedBatches, Refused> {
        let held = replicas.partition(&self.topic, self.partition).ok();
        let held = held.filter(|held| held.topic_id() == self.topic_id && !held.log().is_stalled());
        let log = held.ok_or(Refusal::Unavailable)?.log().local();
        let before = log.offsets();
        let shared = self.records.shared_with(before.end, &log.leader_epochs());
        let copied = copy_for_repair(
            &log,
            &WantedBatches {
                offsets: shared.ok_or(Refusal::Absent)?,
                size_bytes: self.size_bytes,
                decided_offset: self.decided_offset,
            },
        );
        match copied {
            _ if log.offsets().truncations != before.truncations => {
                Err(Refusal::Unavailable.into())
            }
            Ok(copied) => Ok(copied),
            Err(CopyRefusal::Damaged { end_offset }) => {
                Err(Refused { reason: Refusal::Damaged, end_offset })
            }
            Err(CopyRefusal::Absent) => Err(Refusal::Absent.into()),
            Err(CopyRefusal::Undecided | CopyRefusal::Failed(_)) => {
                Err(Refusal::Unavailable.into())
            }
        }
    }
}
