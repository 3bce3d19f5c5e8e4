//! A leader's part in `retention.min.ms`: deletes what a short disk asks for, as far as its own
//! clock, config and holds permit. Followers learn the new start from their fetches.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::types::{BrokerId, TopicId};
use ottla_protocol::additions::{RELIEF_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_retention::choice::Unwanted;
use ottla_retention::disk::DiskUsage;
use serde::{Deserialize, Serialize};

use super::on_thread;
use crate::peers::Peers;
use crate::replication::replica_manager::ReplicaManager;

/// It names offsets and not amounts, so that a repetition deletes nothing more.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReliefRequest {
    pub(super) disk: DiskUsage,
    pub(super) partitions: Vec<WantedStart>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WantedStart {
    pub topic: String,
    pub id: (TopicId, i32),
    pub offset: i64,
}

pub(super) type Refused = HashSet<(TopicId, i32)>;

#[derive(Clone)]
pub(crate) struct EarlyDeletion {
    replicas: Arc<ReplicaManager>,
    deleted_bytes: Arc<AtomicU64>,
}

impl EarlyDeletion {
    pub(super) fn new(replicas: Arc<ReplicaManager>) -> Self {
        Self { replicas, deleted_bytes: Arc::default() }
    }

    pub(super) fn deleted_bytes(&self) -> u64 {
        self.deleted_bytes.load(Ordering::Relaxed)
    }

    /// Returns the partitions that still start earlier; `None` without an answer.
    pub(super) async fn request(
        self,
        peers: Peers,
        leader: BrokerId,
        request: ReliefRequest,
    ) -> Option<Refused> {
        if leader == peers.own_id() {
            return self.grant(request).await;
        }
        let unknown_tagged_fields = vec![json_field(RELIEF_TAG, &request)];
        let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
        json_of(&peers.send(leader, &request).await.ok()?.unknown_tagged_fields, RELIEF_TAG)?
    }

    pub(crate) async fn grant(&self, request: ReliefRequest) -> Option<Refused> {
        let (deletion, ReliefRequest { disk, mut partitions }) = (self.clone(), request);
        let deleting = on_thread(move || {
            partitions.retain(|wanted| !deletion.reach(wanted, disk));
            partitions.iter().map(|wanted| wanted.id).collect()
        });
        deleting.await
    }

    fn reach(&self, wanted: &WantedStart, disk: DiskUsage) -> bool {
        let Ok(partition) = self.replicas.partition(&wanted.topic, wanted.id.1) else {
            return false;
        };
        if partition.topic_id() != wanted.id.0 || partition.log().is_stalled() {
            return false;
        }
        let bytes = partition.apply_retention(Some(Unwanted { before: wanted.offset, disk }));
        self.deleted_bytes.fetch_add(bytes, Ordering::Relaxed);
        partition.log().log_start_offset() >= wanted.offset
    }
}
