//! Asks the leaders of a source where their partitions begin and end, and where epochs end.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::TopicPartition;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::list_offsets::ListOffsetsRequest;
use ottla_protocol::messages::list_offsets::request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::offset_for_leader_epoch::OffsetForLeaderEpochRequest;
use ottla_protocol::messages::offset_for_leader_epoch::request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use super::{Lane, Source};
use crate::replication::divergence::DivergingEpoch;
use crate::replication::outcome::LATEST;

const CONSUMER: i32 = -1;

pub(in crate::mirror) type Answered<T> = BTreeMap<TopicPartition, Result<T, ErrorCode>>;

/// Groups neighbours of the same topic.
pub(in crate::mirror) fn by_topic<'a, T>(
    items: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> Vec<(&'a str, Vec<T>)> {
    let mut topics: Vec<(&str, Vec<T>)> = Vec::new();
    for (name, item) in items {
        match topics.last_mut().filter(|(topic, _)| **topic == *name.topic) {
            Some((_, items)) => items.push(item),
            None => topics.push((&name.topic, vec![item])),
        }
    }
    topics
}

fn checked<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(value),
        error => Err(error),
    }
}

/// ListOffsets for partitions with their current leader epochs at the source.
pub(in crate::mirror) async fn list(
    connection: &Connection,
    partitions: &BTreeMap<TopicPartition, i32>,
    timestamp: i64,
) -> Result<Answered<i64>, ClientError> {
    let asked = by_topic(partitions.iter().map(|(name, epoch)| {
        let partition = ListOffsetsPartition {
            partition_index: name.partition,
            current_leader_epoch: *epoch,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        (name, partition)
    }));
    let topics = asked.into_iter().map(|(name, partitions)| ListOffsetsTopic {
        name: name.into(),
        partitions,
        ..ListOffsetsTopic::default()
    });
    let request = ListOffsetsRequest {
        replica_id: CONSUMER,
        topics: topics.collect(),
        timeout_ms: 10_000,
        ..ListOffsetsRequest::default()
    };
    let mut answers = Answered::new();
    for topic in connection.send(&request).await?.topics {
        for found in topic.partitions {
            let name = TopicPartition::new(topic.name.as_str(), found.partition_index);
            answers.insert(name, checked(found.error_code, found.offset));
        }
    }
    Ok(answers)
}

/// OffsetForLeaderEpoch for partitions with their current leader epoch and the epoch in question.
pub(in crate::mirror) async fn ends_of_epochs(
    connection: &Connection,
    partitions: &BTreeMap<TopicPartition, (i32, i32)>,
) -> Result<Answered<DivergingEpoch>, ClientError> {
    let asked = by_topic(partitions.iter().map(|(name, (current, epoch))| {
        let partition = OffsetForLeaderPartition {
            partition: name.partition,
            current_leader_epoch: *current,
            leader_epoch: *epoch,
            ..OffsetForLeaderPartition::default()
        };
        (name, partition)
    }));
    let topics = asked.into_iter().map(|(name, partitions)| OffsetForLeaderTopic {
        topic: name.into(),
        partitions,
        ..OffsetForLeaderTopic::default()
    });
    let request = OffsetForLeaderEpochRequest {
        replica_id: CONSUMER,
        topics: topics.collect(),
        ..OffsetForLeaderEpochRequest::default()
    };
    let mut answers = Answered::new();
    for topic in connection.send(&request).await?.topics {
        for found in topic.partitions {
            let name = TopicPartition::new(topic.topic.as_str(), found.partition);
            let end = DivergingEpoch { epoch: found.leader_epoch, end_offset: found.end_offset };
            answers.insert(name, checked(found.error_code, end));
        }
    }
    Ok(answers)
}

impl Source {
    /// The high watermarks of partitions, by the known leaders. Omits those that do not answer.
    pub(in crate::mirror) async fn ends(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, i64> {
        let mut by_leader: BTreeMap<i32, BTreeMap<TopicPartition, i32>> = BTreeMap::new();
        for name in partitions {
            if let Some(leader) = self.topic(&name.topic).and_then(|it| it.leader(name.partition)) {
                by_leader.entry(leader.broker).or_default().insert(name.clone(), leader.epoch);
            }
        }
        let asked = by_leader.into_iter().map(|(broker, partitions)| async move {
            list(&self.to(broker, Lane::Leaders).await?, &partitions, LATEST).await
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await.into_iter().flatten().flatten();
        answers.filter_map(|(name, end)| Some((name, end.ok()?))).collect()
    }
}
