//! The consumer protocol (KIP-848): the broker computes the assignment, and heartbeat responses
//! carry the changes.

use std::collections::BTreeMap;

use ottla_common::kafka_client::ClientError;
use ottla_common::types::{TopicId, TopicPartition, Uuid};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::request::TopicPartitions;
use ottla_protocol::messages::consumer_group_heartbeat::response::Assignment;
use ottla_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::{HeartbeatResult, Membership};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The epoch with which a static member leaves temporarily.
const LEAVE_STATIC_EPOCH: i32 = -2;

impl Membership {
    pub(super) async fn join_consumer(&mut self) -> Result<(), ClientError> {
        if self.id.is_empty() {
            // From version 1 on, members choose their ids themselves.
            let id = Uuid::random().map_err(|_| ClientError::InvalidOption {
                option: "member ID:",
                reason: "cannot generate one without random numbers from the system",
            })?;
            self.id = id.to_string().as_str().into();
        }
        let request = self.full_request(JOIN_EPOCH, Vec::new());
        let answer = self.connection.send(&request).await?;
        let code = ErrorCode::from_code(answer.error_code);
        self.check("ConsumerGroupHeartbeat", code, answer.error_message.as_ref())?;
        self.take(answer).await?;
        Ok(())
    }

    pub(super) async fn heartbeat_consumer(
        &mut self,
        confirms: bool,
    ) -> Result<HeartbeatResult, ClientError> {
        let mut request = self.request(self.epoch);
        if confirms && self.may_have_missed {
            request = self.full_request(self.epoch, self.owned().await?);
        } else if confirms && self.tells_owned {
            request.topic_partitions = Some(self.owned().await?);
        }
        let answer = self.connection.send(&request).await?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => {
                return Ok(self.forgotten());
            }
            code => {
                self.check("ConsumerGroupHeartbeat", code, answer.error_message.as_ref())?;
            }
        }
        if confirms {
            (self.tells_owned, self.may_have_missed) = (false, false);
        }
        self.take(answer).await
    }

    pub(super) async fn leave_consumer(&mut self) -> Result<(), ClientError> {
        let is_static = self.options.instance_id.is_some();
        let epoch = if is_static { LEAVE_STATIC_EPOCH } else { LEAVE_EPOCH };
        let request = ConsumerGroupHeartbeatRequest {
            instance_id: self.instance_id(),
            ..self.request(epoch)
        };
        let answer = self.connection.send(&request).await?;
        let code = ErrorCode::from_code(answer.error_code);
        self.check("ConsumerGroupHeartbeat", code, answer.error_message.as_ref())
    }

    fn request(&self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.group(),
            member_id: self.id.clone(),
            member_epoch: epoch,
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    /// The broker answers it with the whole assignment.
    fn full_request(
        &self,
        epoch: i32,
        owned: Vec<TopicPartitions>,
    ) -> ConsumerGroupHeartbeatRequest {
        let topics = self.options.topics.iter().map(|topic| topic.as_str().into());
        ConsumerGroupHeartbeatRequest {
            instance_id: self.instance_id(),
            rebalance_timeout_ms: self.options.rebalance_timeout_ms,
            subscribed_topic_names: Some(topics.collect()),
            topic_partitions: Some(owned),
            ..self.request(epoch)
        }
    }

    /// Applies a heartbeat response. The next heartbeat confirms a new assignment: until then the
    /// broker does not give the revoked partitions to other members.
    async fn take(
        &mut self,
        answer: ConsumerGroupHeartbeatResponse,
    ) -> Result<HeartbeatResult, ClientError> {
        self.epoch = answer.member_epoch;
        if let Ok(interval_ms) = u64::try_from(answer.heartbeat_interval_ms)
            && interval_ms > 0
        {
            self.heartbeat_interval_ms = interval_ms;
        }
        let Some(assignment) = answer.assignment else { return Ok(HeartbeatResult::Steady) };
        self.assignment = self.named(assignment).await?;
        self.tells_owned = true;
        Ok(HeartbeatResult::Changed)
    }

    /// Resolves the topic ids of an assignment to names.
    async fn named(&self, assignment: Assignment) -> Result<Vec<TopicPartition>, ClientError> {
        let mut partitions = Vec::new();
        for topic in assignment.topic_partitions {
            let mut known = self.cluster.metadata().topic_by_id(topic.topic_id).cloned();
            if known.is_none() {
                let topics: Vec<&str> = self.options.topics.iter().map(String::as_str).collect();
                let metadata = self.cluster.refresh(&topics).await?;
                known = metadata.topic_by_id(topic.topic_id).cloned();
            }
            // The topic was deleted in the meantime.
            let Some(known) = known else { continue };
            let numbers = topic.partitions.into_iter();
            partitions
                .extend(numbers.map(|number| TopicPartition::new(known.name.clone(), number)));
        }
        Ok(partitions)
    }

    /// The owned partitions by topic id.
    async fn owned(&self) -> Result<Vec<TopicPartitions>, ClientError> {
        let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for name in &self.assignment {
            let topic = match self.cluster.topic(&name.topic).await {
                // The topic was deleted in the meantime.
                Err(ClientError::UnknownTopic { .. }) => continue,
                topic => topic?,
            };
            topics.entry(topic.id).or_default().push(name.partition);
        }
        let topics = topics.into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..TopicPartitions::default()
        });
        Ok(topics.collect())
    }
}
