//! Asks another replica for the hash of some batches, and answers such a request.
//!
//! This uses DescribeCluster with the tagged field 10014, which has JSON: a [`HashRequest`], and in
//! the response a [`HashReply`].

use std::ops::Range;
use std::time::Duration;

use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::additions::{HASH_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_storage::scrub::comparison::hash_of;
use serde::{Deserialize, Serialize};

use crate::peers::Peers;
use crate::replication::replica_manager::ReplicaManager;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HashRequest {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offsets: Range<i64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HashReply {
    Hash(u64),
    /// The replica has deleted or compacted some of the batches, or they are damaged.
    Incomparable,
    /// Also from a broker that is silent, or of an older version.
    Unavailable,
}

impl HashRequest {
    pub(super) async fn send(&self, peers: &Peers, to: BrokerId) -> HashReply {
        let unknown_tagged_fields = vec![json_field(HASH_TAG, self)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, peers.send(to, &request)).await;
        let Ok(Ok(response)) = answer else { return HashReply::Unavailable };
        json_of(&response.unknown_tagged_fields, HASH_TAG).unwrap_or(HashReply::Unavailable)
    }

    /// Waits for the disk on the calling thread.
    pub(crate) fn answer(&self, replicas: &ReplicaManager) -> DescribeClusterResponse {
        let held = replicas.partition(&self.topic, self.partition).ok();
        let held = held.filter(|held| held.topic_id() == self.topic_id && !held.log().is_stalled());
        let reply = held.map_or(HashReply::Unavailable, |held| {
            hash_of(&held.log().local(), &self.offsets)
                .map_or(HashReply::Incomparable, HashReply::Hash)
        });
        let unknown_tagged_fields = vec![json_field(HASH_TAG, &reply)];
        DescribeClusterResponse { unknown_tagged_fields, ..Default::default() }
    }
}
