//! Writes markers to partitions that this broker leads. The marker sender calls this for its own
//! broker, and the handler of WriteTxnMarkers for other coordinators.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::messages::MarkerGuard;
use crate::groups::Groups;
use crate::internal_topics::{CONSUMER_OFFSETS, UncommittedReply};
use crate::replication::partition::{Partition, TransactionMarker};
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::divergence::LogEnd;

/// How long a marker may take to be committed; then the coordinator writes it again. Below the
/// timeout of requests between brokers, which closes the connection.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The parts of a broker that take markers.
#[derive(Clone)]
pub struct LocalMarkers {
    pub groups: Groups,
    pub replicas: Arc<ReplicaManager>,
}

/// A marker that may not be committed in all its partitions yet.
#[must_use]
pub(crate) struct UncommittedMarker {
    partitions: Vec<PartitionMarker>,
    deadline: Instant,
}

enum PartitionMarker {
    Refused(ErrorCode),
    Log {
        partition: Arc<Partition>,
        end_offset: i64,
        leader_epoch: i32,
    },
    /// A marker of `__consumer_offsets`, which the group coordinator also applies.
    Offsets(UncommittedReply<()>),
}

/// Appends a marker to partitions.
pub(crate) fn append_markers(
    parts: &LocalMarkers,
    marker: TransactionMarker,
    partitions: &[(TopicPartition, MarkerGuard)],
) -> UncommittedMarker {
    let append = |(partition, guard): &(TopicPartition, MarkerGuard)| {
        parts.append(marker, partition, *guard).unwrap_or_else(PartitionMarker::Refused)
    };
    let partitions = partitions.iter().map(append).collect();
    UncommittedMarker { partitions, deadline: Instant::now() + COMMIT_TIMEOUT }
}

impl LocalMarkers {
    fn append(
        &self,
        marker: TransactionMarker,
        TopicPartition { topic, partition }: &TopicPartition,
        guard: MarkerGuard,
    ) -> Result<PartitionMarker, ErrorCode> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            return Err(ErrorCode::InvalidRequest);
        }
        let (number, found) = (*partition, self.replicas.partition(topic, *partition));
        if let Ok(partition) = &found {
            if guard.topic_id.is_some_and(|id| id != partition.topic_id()) {
                return Err(ErrorCode::UnknownTopicOrPartition);
            }
            if let Some(epoch) = guard.began_before_epoch
                && let Some(LogEnd { offset: end_offset, epoch: leader_epoch }) =
                    partition.ended_by(marker, epoch)?
            {
                let partition = partition.clone();
                return Ok(PartitionMarker::Log { partition, end_offset, leader_epoch });
            }
        }
        if **topic == *CONSUMER_OFFSETS {
            let appended = self.groups.append_marker(number, marker);
            return appended.map(PartitionMarker::Offsets).map_err(group_error);
        }
        let partition = found?;
        let appended = partition.append_marker(marker, None).map_err(|refused| refused.code)?;
        let (end_offset, leader_epoch) = (appended.last_offset + 1, appended.leader_epoch);
        Ok(PartitionMarker::Log { partition, end_offset, leader_epoch })
    }
}

impl UncommittedMarker {
    /// Waits for the commits. Returns one error code for each partition.
    pub(crate) async fn committed(self) -> Vec<ErrorCode> {
        let Self { partitions, deadline } = self;
        let mut codes = Vec::with_capacity(partitions.len());
        for partition in partitions {
            codes.push(partition.committed(deadline).await.err().unwrap_or(ErrorCode::None));
        }
        codes
    }
}

impl PartitionMarker {
    async fn committed(self, deadline: Instant) -> Result<(), ErrorCode> {
        match self {
            Self::Refused(code) => Err(code),
            Self::Log { partition, end_offset, leader_epoch } => {
                partition.committed(end_offset, leader_epoch, deadline).await
            }
            Self::Offsets(reply) => reply.wait().await.map_err(group_error),
        }
    }
}

/// Translates an error of the group coordinator into one that a transaction coordinator expects of
/// a partition's leader.
fn group_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_coordinator_that_moves_looks_like_a_leader_that_moves() {
        for code in [14, 15, 16] {
            let answered = group_error(ErrorCode::from_code(code));
            assert_eq!(answered, ErrorCode::NotLeaderOrFollower, "error {code}");
        }
        for code in [ErrorCode::InvalidProducerEpoch, ErrorCode::TransactionCoordinatorFenced] {
            assert_eq!(group_error(code), code);
        }
    }
}
