//! A share session with one broker. It has a connection of its own, because the broker ends the
//! session with its connection, and releases the member's records then.

use std::collections::BTreeSet;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_acknowledge::request::AcknowledgeTopic;
use ottla_protocol::messages::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ottla_protocol::messages::share_fetch::request::{FetchPartition, FetchTopic, ForgottenTopic};
use ottla_protocol::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::wire::KafkaString;

use super::PartitionId;
use crate::cluster::Cluster;

const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
/// The acquire mode in which a broker keeps to `max_records` (KIP-1206).
const RECORD_LIMIT: i8 = 1;
/// A larger first batch is returned all the same.
const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// After an error of one of its methods the session's state is unknown, and it must be dropped.
pub(super) struct Session {
    connection: Connection,
    group: KafkaString,
    member_id: KafkaString,
    /// Of the next request.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
}

impl Session {
    /// The first fetch opens the session.
    pub(super) async fn connect(
        cluster: &Cluster,
        broker: BrokerId,
        group: &str,
        member_id: &str,
    ) -> Result<Self, ClientError> {
        let metadata = cluster.metadata();
        let node = metadata.brokers.get(&broker);
        let address = node.ok_or(ClientError::UnknownBroker { broker: broker.0 })?.address();
        let _waiting = cluster.waiting(format!("a connection to broker {broker} at {address}"));
        let connection = cluster.own_connection(broker).await?;
        Ok(Self {
            connection,
            group: group.into(),
            member_id: member_id.into(),
            epoch: INITIAL_EPOCH,
            partitions: BTreeSet::new(),
        })
    }

    pub(super) async fn fetch(
        &mut self,
        partitions: BTreeSet<PartitionId>,
        records_max: i32,
        wait_ms: i32,
    ) -> Result<ShareFetchResponse, ClientError> {
        let mut request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES_MAX,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: RECORD_LIMIT,
            ..Default::default()
        };
        for &(topic_id, partition_index) in &partitions {
            let partition = FetchPartition { partition_index, ..Default::default() };
            match request.topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => request.topics.push(FetchTopic {
                    topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        for &(topic_id, partition) in self.partitions.difference(&partitions) {
            let forgotten =
                ForgottenTopic { topic_id, partitions: vec![partition], ..Default::default() };
            request.forgotten_topics_data.push(forgotten);
        }
        self.partitions = partitions;
        let response = self.connection.send(&request).await?;
        self.check("fetch", response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    /// The inner result is that of the first partition that refused; the session continues.
    pub(super) async fn acknowledge(
        &mut self,
        topics: Vec<AcknowledgeTopic>,
    ) -> Result<Result<(), ClientError>, ClientError> {
        let epoch = self.next_epoch();
        let response = self.send_acknowledgements(epoch, topics).await?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.try_for_each(|it| {
            self.check("acknowledgement", it.error_code, it.error_message.as_deref())
        }))
    }

    pub(super) async fn close(self) -> Result<(), ClientError> {
        self.send_acknowledgements(FINAL_EPOCH, Vec::new()).await.map(drop)
    }

    async fn send_acknowledgements(
        &self,
        epoch: i32,
        topics: Vec<AcknowledgeTopic>,
    ) -> Result<ShareAcknowledgeResponse, ClientError> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member_id.clone()),
            share_session_epoch: epoch,
            topics,
            ..Default::default()
        };
        let response = self.connection.send(&request).await?;
        self.check("acknowledgement", response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    fn next_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        std::mem::replace(&mut self.epoch, next)
    }

    fn check(&self, what: &str, code: i16, message: Option<&str>) -> Result<(), ClientError> {
        let subject = || format!("{what} for share group {}", self.group);
        ClientError::check(subject, ErrorCode::from_code(code), message)
    }
}
