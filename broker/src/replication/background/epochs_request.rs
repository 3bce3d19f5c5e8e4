//! Asks another replica for its leader epochs, and answers such a request. A start needs them for a
//! lost range in which an epoch has begun.
//!
//! This uses DescribeCluster with the tagged field 10013, which has JSON: an [`EpochsRequest`], and
//! in the response an [`EpochsReply`] or `null`.

use std::time::Duration;

use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::additions::{EPOCHS_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_storage::formats::leader_epochs::EpochEntry;
use serde::{Deserialize, Serialize};

use crate::peers::Peers;
use crate::replication::replica_manager::ReplicaManager;

/// The start waits for the answer, which needs no disk.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EpochsRequest {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: i32,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EpochsReply {
    /// Each with its start offset.
    epochs: Vec<(i32, i64)>,
    pub log_end_offset: i64,
}

impl EpochsReply {
    pub(super) fn epochs(&self) -> Vec<EpochEntry> {
        let entry = |&(leader_epoch, start_offset)| EpochEntry { leader_epoch, start_offset };
        self.epochs.iter().map(entry).collect()
    }
}

/// The broker does not answer.
pub(super) struct Unreachable;

impl EpochsRequest {
    /// `None` if the broker has no such log, or may not know its epochs either.
    pub(super) async fn send(
        &self,
        peers: &Peers,
        to: BrokerId,
    ) -> Result<Option<EpochsReply>, Unreachable> {
        let unknown_tagged_fields = vec![json_field(EPOCHS_TAG, self)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        match tokio::time::timeout(ANSWER_TIMEOUT, peers.send(to, &request)).await {
            Ok(Ok(response)) => Ok(json_of(&response.unknown_tagged_fields, EPOCHS_TAG).flatten()),
            _ => Err(Unreachable),
        }
    }

    pub(crate) fn answer(&self, replicas: &ReplicaManager) -> DescribeClusterResponse {
        let held = replicas.partition(&self.topic, self.partition).ok();
        let log = held.filter(|it| it.topic_id() == self.topic_id).map(|it| it.log().local());
        let log = log.filter(|log| log.damage().gaps_without_epochs().is_empty());
        let reply = log.and_then(|log| {
            let before = log.offsets();
            let epochs = log.leader_epochs().into_iter();
            let epochs = epochs.map(|entry| (entry.leader_epoch, entry.start_offset)).collect();
            let reply = EpochsReply { epochs, log_end_offset: before.end };
            (log.offsets().truncations == before.truncations).then_some(reply)
        });
        let unknown_tagged_fields = vec![json_field(EPOCHS_TAG, &reply)];
        DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
    }
}
