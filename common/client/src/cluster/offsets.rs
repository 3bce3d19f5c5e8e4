//! Finds offsets: the first and last of a partition and those of timestamps (ListOffsets), and the
//! ends of leader epochs (OffsetForLeaderEpoch).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch::request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ottla_protocol::messages::offset_for_leader_epoch::response::EpochEndOffset;

use super::{Cluster, by_topic};

/// The replica ID of a client that is no follower.
const CONSUMER: i32 = -1;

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

#[derive(Clone, Debug)]
pub struct OffsetQuery {
    pub partition: TopicPartition,
    /// The leader refuses the query in any other epoch, unless this is -1.
    pub current_leader_epoch: i32,
    pub timestamp: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct EpochQuery {
    /// As in [`OffsetQuery`].
    pub current_leader_epoch: i32,
    /// The epoch whose end is wanted.
    pub epoch: i32,
}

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
        let asked = by_leader
            .into_iter()
            .map(|(leader, wanted)| self.ask_leader(leader, wanted, isolation));
        answers.extend(join_all(asked).await.into_iter().flatten());
        answers
    }

    async fn ask_leader(
        &self,
        leader: BrokerId,
        wanted: Vec<(TopicPartition, i64)>,
        isolation: Isolation,
    ) -> Vec<OffsetAnswer> {
        let metadata = self.metadata();
        let queries = wanted.into_iter().map(|(partition, timestamp)| {
            let topic = metadata.topic(&partition.topic);
            let known = topic.and_then(|topic| topic.partition(partition.partition).ok());
            let current_leader_epoch = known.map_or(-1, |known| known.leader_epoch);
            OffsetQuery { partition, current_leader_epoch, timestamp }
        });
        let queries: Vec<_> = queries.collect();
        let timeout_ms = self.options().client.request_timeout_ms;
        let _waiting = self.waiting(format!("offsets from broker {leader}"));
        let listed = async {
            list_offsets_at(&self.connection(leader).await?, &queries, isolation, timeout_ms).await
        };
        let listed = listed.await;
        listed.unwrap_or_else(|error| {
            queries.into_iter().map(|query| (query.partition, Err(error.clone()))).collect()
        })
    }
}

/// Sends one ListOffsets request to a leader. Returns a result for each query, in their order.
pub async fn list_offsets_at(
    leader: &Connection,
    queries: &[OffsetQuery],
    isolation: Isolation,
    timeout_ms: u64,
) -> Result<Vec<OffsetAnswer>, ClientError> {
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for query in queries {
        topics.entry(&query.partition.topic).or_default().push(ListOffsetsPartition {
            partition_index: query.partition.partition,
            current_leader_epoch: query.current_leader_epoch,
            timestamp: query.timestamp,
            ..ListOffsetsPartition::default()
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
        name: name.into(),
        partitions,
        ..ListOffsetsTopic::default()
    });
    let request = ListOffsetsRequest {
        replica_id: CONSUMER,
        isolation_level: isolation.wire(),
        topics: topics.collect(),
        timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
        ..ListOffsetsRequest::default()
    };
    let answer = leader.send(&request).await?;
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
    Ok(queries.iter().map(|query| (query.partition.clone(), of(&query.partition))).collect())
}

/// Asks a leader where epochs end, which shows whether its log continues what a client has read
/// (KIP-320). Partitions that the response lacks are missing from the result.
pub async fn ends_of_epochs(
    leader: &Connection,
    queries: &BTreeMap<TopicPartition, EpochQuery>,
) -> Result<BTreeMap<TopicPartition, Result<EpochEndOffset, ErrorCode>>, ClientError> {
    let partitions = queries.iter().map(|(name, query)| {
        let partition = OffsetForLeaderPartition {
            partition: name.partition,
            current_leader_epoch: query.current_leader_epoch,
            leader_epoch: query.epoch,
            ..OffsetForLeaderPartition::default()
        };
        (name, partition)
    });
    let topics = by_topic(partitions).map(|(name, partitions)| OffsetForLeaderTopic {
        topic: name.into(),
        partitions,
        ..OffsetForLeaderTopic::default()
    });
    let request = OffsetForLeaderEpochRequest {
        replica_id: CONSUMER,
        topics: topics.collect(),
        ..OffsetForLeaderEpochRequest::default()
    };
    let mut answers = BTreeMap::new();
    for topic in leader.send(&request).await?.topics {
        for found in topic.partitions {
            let code = ErrorCode::from_code(found.error_code);
            let name = TopicPartition::new(topic.topic.as_str(), found.partition);
            answers.insert(name, if code.is_none() { Ok(found) } else { Err(code) });
        }
    }
    Ok(answers)
}
