//! ListOffsets: finds the first and last offset of a partition, and offsets by timestamp.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_offsets::{ListOffsetsRequest, ListOffsetsResponse};

use super::Cluster;

/// Requests the offset after the last record, or the last stable offset with `ReadCommitted`.
pub const LATEST_TIMESTAMP: i64 = -1;
/// Requests the first offset.
pub const EARLIEST_TIMESTAMP: i64 = -2;

/// Whether to return records of open and aborted transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

impl Isolation {
    pub fn wire(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    /// `None` if no record has the requested timestamp or a later one.
    pub offset: Option<i64>,
    /// The record's timestamp; -1 if the request was not for a timestamp.
    pub timestamp_ms: i64,
    /// The epoch of the leader that appended the record, or -1.
    pub leader_epoch: i32,
}

/// The result for one partition.
pub type OffsetAnswer = (TopicPartition, Result<ListedOffset, ClientError>);

impl Cluster {
    /// For each partition, requests the first offset with a timestamp (milliseconds since 1970) at
    /// or after the given one, or a special offset: -1 latest, -2 earliest, -3 largest timestamp,
    /// and so on. Sends one request to each leader and does not retry. The results are not in the
    /// order of `wanted`.
    pub async fn list_offsets(
        &self,
        wanted: &[(TopicPartition, i64)],
        isolation: Isolation,
    ) -> Vec<OffsetAnswer> {
        let mut answers = Vec::with_capacity(wanted.len());
        let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, i64)>> = BTreeMap::new();
        for (partition, timestamp) in wanted {
            match self.leader(&partition.topic, partition.partition).await {
                Ok(leader) => {
                    by_leader.entry(leader).or_default().push((partition.clone(), *timestamp));
                }
                Err(error) => answers.push((partition.clone(), Err(error))),
            }
        }
        let asked = by_leader.into_iter().map(|(leader, wanted)| async move {
            let answer = self.ask_leader(leader, &wanted, isolation).await;
            pick(wanted, answer)
        });
        answers.extend(join_all(asked).await.into_iter().flatten());
        answers
    }

    async fn ask_leader(
        &self,
        leader: BrokerId,
        wanted: &[(TopicPartition, i64)],
        isolation: Isolation,
    ) -> Result<ListOffsetsResponse, ClientError> {
        let metadata = self.metadata();
        let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (partition, timestamp) in wanted {
            let topic = metadata.topic(&partition.topic);
            let known = topic.and_then(|topic| topic.partition(partition.partition).ok());
            topics.entry(&partition.topic).or_default().push(ListOffsetsPartition {
                partition_index: partition.partition,
                current_leader_epoch: known.map_or(-1, |known| known.leader_epoch),
                timestamp: *timestamp,
                ..ListOffsetsPartition::default()
            });
        }
        let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
            name: name.into(),
            partitions,
            ..ListOffsetsTopic::default()
        });
        let timeout_ms = self.options().client.request_timeout_ms;
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: isolation.wire(),
            topics: topics.collect(),
            timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            ..ListOffsetsRequest::default()
        };
        let _waiting = self.waiting(format!("offsets from broker {leader}"));
        self.connection(leader).await?.send(&request).await
    }
}

/// Extracts the result of each requested partition.
fn pick(
    wanted: Vec<(TopicPartition, i64)>,
    answer: Result<ListOffsetsResponse, ClientError>,
) -> Vec<OffsetAnswer> {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => {
            return wanted.into_iter().map(|(tp, _)| (tp, Err(error.clone()))).collect();
        }
    };
    let mut found = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            found.insert((&*topic.name, partition.partition_index), partition);
        }
    }
    let of = |tp: &TopicPartition| {
        let subject = || format!("offsets of {tp}");
        let Some(found) = found.get(&(&*tp.topic, tp.partition)) else {
            let message = Some("missing in the broker's response".to_owned());
            let code = ErrorCode::NetworkException;
            return Err(ClientError::Refused { subject: subject(), code, message });
        };
        ClientError::check(subject, ErrorCode::from_code(found.error_code), None::<&str>)?;
        Ok(ListedOffset {
            offset: (found.offset >= 0).then_some(found.offset),
            timestamp_ms: found.timestamp,
            leader_epoch: found.leader_epoch,
        })
    };
    wanted.iter().map(|(tp, _)| (tp.clone(), of(tp))).collect()
}
