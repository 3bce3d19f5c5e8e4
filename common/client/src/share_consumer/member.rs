//! The membership of a share consumer: a task that sends heartbeats and publishes the assignment.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, Uuid};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::PartitionId;
use crate::cluster::{Cluster, CoordinatorKind};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// Keeps a response without an interval from causing a busy loop.
const INTERVAL_MIN_MS: u64 = 50;

/// The member's partitions, or the error that has ended its membership.
pub(super) type Assignment = Result<BTreeSet<PartitionId>, ClientError>;

pub(super) struct ShareMember {
    cluster: Cluster,
    group: String,
    topics: Vec<String>,
    id: String,
    epoch: i32,
    coordinator: Option<BrokerId>,
}

impl ShareMember {
    pub(super) fn new(
        cluster: Cluster,
        group: &str,
        topics: Vec<String>,
    ) -> Result<Self, ClientError> {
        let id = Uuid::random().map_err(|_| ClientError::InvalidOption {
            option: "member ID:",
            reason: "cannot generate one without random numbers from the system",
        })?;
        let (group, id) = (group.to_owned(), id.to_string());
        Ok(Self { cluster, group, topics, id, epoch: JOIN_EPOCH, coordinator: None })
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Stays in the group until `stop`, then leaves it.
    pub(super) async fn run(
        mut self,
        assigned: watch::Sender<Assignment>,
        stop: CancellationToken,
    ) -> Result<(), ClientError> {
        if let Some(error) = stop.run_until_cancelled(self.stay(&assigned)).await {
            assigned.send_modify(|assignment| *assignment = Err(error.clone()));
            return Err(error);
        }
        match self.send(LEAVE_EPOCH).await {
            Err(error) if !is_forgotten(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn stay(&mut self, assigned: &watch::Sender<Assignment>) -> ClientError {
        loop {
            let response = match self.heartbeat().await {
                Ok(response) => response,
                Err(error) => return error,
            };
            self.epoch = response.member_epoch;
            if let Some(assignment) = &response.assignment {
                let mut partitions = BTreeSet::new();
                for topic in &assignment.topic_partitions {
                    partitions.extend(topic.partitions.iter().map(|it| (topic.topic_id, *it)));
                }
                assigned.send_modify(|assignment| *assignment = Ok(partitions));
            }
            let interval_ms = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
            sleep(Duration::from_millis(interval_ms.max(INTERVAL_MIN_MS))).await;
        }
    }

    /// Retries for as long as errors are transient.
    async fn heartbeat(&mut self) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let cluster = self.cluster.clone();
        let waiting = cluster.waiting(format!("the coordinator of group {}", self.group));
        let mut backoff = cluster.backoff();
        loop {
            let error = match self.send(self.epoch).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // For a member that joins, GROUP_ID_NOT_FOUND means a group of another kind.
            let may_rejoin = self.epoch != JOIN_EPOCH && is_forgotten(&error);
            if !may_rejoin && !error.is_retriable() {
                return Err(error);
            }
            waiting.failed(&error);
            // A lost response may have had an assignment, which only a join brings again.
            (self.epoch, self.coordinator) = (JOIN_EPOCH, None);
            sleep(backoff.next(fastrand::f64())).await;
            if let Err(error) = cluster.refresh(&[]).await {
                tracing::debug!(%error, "cannot refresh the metadata");
            }
        }
    }

    async fn send(&mut self, epoch: i32) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let coordinator = match self.coordinator {
            Some(coordinator) => coordinator,
            None => self.cluster.find_coordinator(CoordinatorKind::Group, &self.group).await?,
        };
        self.coordinator = Some(coordinator);
        let mut request = ShareGroupHeartbeatRequest {
            group_id: self.group.as_str().into(),
            member_id: self.id.as_str().into(),
            member_epoch: epoch,
            ..Default::default()
        };
        if epoch == JOIN_EPOCH {
            let topics = self.topics.iter().map(|topic| topic.as_str().into()).collect();
            request.subscribed_topic_names = Some(topics);
        }
        let connection = self.cluster.connection(coordinator).await?;
        let response = connection.send(&request).await?;
        let code = ErrorCode::from_code(response.error_code);
        let subject = || format!("share group {}", self.group);
        ClientError::check(subject, code, response.error_message.as_deref())?;
        Ok(response)
    }
}

/// Whether the group has removed the member, or was deleted afterwards.
fn is_forgotten(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound
        )
    )
}
