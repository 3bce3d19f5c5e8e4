//! Requests to the brokers of a partition: offsets, deletion of records and log directories.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::messages::alter_replica_log_dirs::AlterReplicaLogDirsRequest;
use ottla_protocol::messages::alter_replica_log_dirs::request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ottla_protocol::messages::delete_records::request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ottla_protocol::messages::delete_records::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs::request::DescribableLogDirTopic;
use ottla_protocol::messages::describe_log_dirs::response::DescribeLogDirsResult;
use tokio::time::Instant;

use super::{Admin, Results, check, missing};
use crate::cluster::{Isolation, ListedOffset};

impl Admin {
    /// For each partition, the first offset with a timestamp at or after the given one, or a
    /// special offset; see [`crate::cluster::Cluster::list_offsets`]. Retries after
    /// transient errors. Each partition may occur only once.
    pub async fn list_offsets(
        &self,
        wanted: &[(TopicPartition, i64)],
        isolation: Isolation,
    ) -> Results<TopicPartition, ListedOffset> {
        self.for_partitions(wanted, |wanted| {
            Box::pin(async move { self.cluster.list_offsets(&wanted, isolation).await })
        })
        .await
    }

    /// Deletes the records before the given offsets (-1: before the high watermark). Returns the
    /// first remaining offset. Each partition may occur only once.
    pub async fn delete_records(
        &self,
        before: &[(TopicPartition, i64)],
    ) -> Results<TopicPartition, i64> {
        self.for_partitions(before, |before| Box::pin(self.delete_records_once(before))).await
    }

    async fn delete_records_once(
        &self,
        before: Vec<(TopicPartition, i64)>,
    ) -> Results<TopicPartition, i64> {
        let mut results = Vec::new();
        let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, i64)>> = BTreeMap::new();
        for (tp, offset) in before {
            match self.cluster.leader(&tp.topic, tp.partition).await {
                Ok(leader) => by_leader.entry(leader).or_default().push((tp, offset)),
                Err(error) => results.push((tp, Err(error))),
            }
        }
        for (leader, before) in by_leader {
            let topics = before.iter().map(|(tp, offset)| DeleteRecordsTopic {
                name: (*tp.topic).into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: tp.partition,
                    offset: *offset,
                    ..Default::default()
                }],
                ..Default::default()
            });
            let request = DeleteRecordsRequest {
                topics: topics.collect(),
                timeout_ms: self.timeout_ms(),
                ..Default::default()
            };
            // Not `send_to`, which retries on the same broker: the leader may have changed.
            let answer = async { self.cluster.connection(leader).await?.send(&request).await };
            let answer = answer.await;
            for (tp, _) in before {
                let deleted = answer.as_ref().map_err(Clone::clone);
                let deleted = deleted.and_then(|answer| low_watermark(answer, &tp));
                results.push((tp, deleted));
            }
        }
        results
    }

    /// Runs `attempt` for these partitions, then repeats it for those with a transient error after
    /// a pause and with new metadata, until `api_timeout_ms` has passed. The results are not in the
    /// order of `wanted`.
    async fn for_partitions<'a, T: Copy, U>(
        &'a self,
        wanted: &[(TopicPartition, T)],
        attempt: impl Fn(Vec<(TopicPartition, T)>) -> BoxFuture<'a, Results<TopicPartition, U>>,
    ) -> Results<TopicPartition, U> {
        let timeout = Duration::from_millis(self.cluster.options().api_timeout_ms);
        let deadline = Instant::now() + timeout;
        let mut backoff = self.cluster.backoff();
        let arguments: BTreeMap<TopicPartition, T> = wanted.iter().cloned().collect();
        let mut wanted = wanted.to_vec();
        let mut results = Vec::new();
        let waiting = self.cluster.waiting("the leaders of partitions");
        loop {
            let pause = backoff.next(fastrand::f64());
            let last = Instant::now() + pause >= deadline;
            let answers = attempt(std::mem::take(&mut wanted)).await;
            for (tp, answer) in answers {
                match (&answer, arguments.get(&tp)) {
                    (Err(error), Some(&argument)) if error.is_retriable() && !last => {
                        waiting.failed(error);
                        wanted.push((tp, argument));
                    }
                    _ => results.push((tp, answer)),
                }
            }
            if wanted.is_empty() {
                return results;
            }
            tokio::time::sleep(pause).await;
            let topics: Vec<&str> = wanted.iter().map(|(tp, _)| &*tp.topic).collect();
            if let Err(error) = self.cluster.refresh(&topics).await {
                tracing::debug!(%error, "cannot refresh the metadata");
            }
        }
    }

    /// The contents of a broker's log directories, for these topics or for all. Errors of single
    /// directories are in the result.
    pub async fn describe_log_dirs(
        &self,
        broker: BrokerId,
        topics: Option<&[&str]>,
    ) -> Result<Vec<DescribeLogDirsResult>, ClientError> {
        let topics = match topics {
            None => None,
            Some(names) => {
                let mut topics = Vec::new();
                for name in names {
                    let topic = self.cluster.topic(name).await?;
                    topics.push(DescribableLogDirTopic {
                        topic: (*topic.name).into(),
                        partitions: topic.partitions.iter().map(|p| p.partition).collect(),
                        ..Default::default()
                    });
                }
                Some(topics)
            }
        };
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        let response = self.cluster.send_to(broker, &request).await?;
        check(&format!("log directories of broker {broker}"), response.error_code, None)?;
        Ok(response.results)
    }

    /// Moves replicas to other log directories of their broker, or determines where future replicas
    /// are created. Returns when the moves have started; [`Admin::describe_log_dirs`] reports their
    /// progress.
    pub async fn alter_replica_log_dirs(
        &self,
        broker: BrokerId,
        moves: &[(TopicPartition, String)],
    ) -> Result<Results<TopicPartition, ()>, ClientError> {
        let mut dirs: BTreeMap<&str, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for (name, dir) in moves {
            let topics = dirs.entry(dir).or_default();
            topics.entry(&name.topic).or_default().push(name.partition);
        }
        let topic = |(name, partitions): (&str, Vec<i32>)| AlterReplicaLogDirTopic {
            name: name.into(),
            partitions,
            ..Default::default()
        };
        let dirs = dirs.into_iter().map(|(path, topics)| AlterReplicaLogDir {
            path: path.into(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..Default::default() };
        let response = self.cluster.send_to(broker, &request).await?;
        let mut results = Vec::new();
        for topic in &response.results {
            for partition in &topic.partitions {
                let name = TopicPartition::new(&*topic.topic_name, partition.partition_index);
                let subject = format!("moving {name} on broker {broker}");
                results.push((name, check(&subject, partition.error_code, None)));
            }
        }
        Ok(results)
    }
}

fn low_watermark(answer: &DeleteRecordsResponse, tp: &TopicPartition) -> Result<i64, ClientError> {
    let subject = format!("deleting records of {tp}");
    let topics = answer.topics.iter().filter(|topic| *topic.name == *tp.topic);
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    let found = partitions.find(|found| found.partition_index == tp.partition);
    let found = found.ok_or_else(|| missing(&subject))?;
    check(&subject, found.error_code, None)?;
    Ok(found.low_watermark)
}
