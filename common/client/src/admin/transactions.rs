//! Admin calls that list and describe transactions, find and abort hanging ones, and fence
//! producers.
//!
//! A transaction *hangs* if a partition holds it open although no coordinator will end it.
//! Consumers with `read_committed` then wait at its first record for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_common::clock;
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_producers::DescribeProducersRequest;
use ottla_protocol::messages::describe_producers::request::TopicRequest;
use ottla_protocol::messages::describe_producers::response::ProducerState;
use ottla_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::list_transactions::ListTransactionsRequest;
use ottla_protocol::messages::write_txn_markers::WriteTxnMarkersRequest;
use ottla_protocol::messages::write_txn_markers::request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};

use super::{Admin, check, missing, partitions_of};
use crate::cluster::CoordinatorKind;
use crate::producer::ProducerIdentity;

/// The transactions to list; by default all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// As the broker names them, such as `Ongoing`. Empty: all.
    pub states: Vec<String>,
    /// Empty: all.
    pub producer_ids: Vec<i64>,
    /// Only those that have been open for longer, in milliseconds. Requires Kafka 3.8.
    pub min_duration_ms: Option<i64>,
    /// A regular expression for the whole transactional id. Requires Kafka 4.1.
    pub pattern: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedTransaction {
    pub transactional_id: String,
    pub coordinator: BrokerId,
    pub producer_id: i64,
    /// As the broker names it.
    pub state: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    pub transactional_id: String,
    pub coordinator: BrokerId,
    /// As the broker names it.
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    /// Milliseconds since 1970; `None` unless a transaction is open.
    pub started_at_ms: Option<i64>,
    /// Those that are part of the open transaction and have no marker yet.
    pub partitions: BTreeSet<TopicPartition>,
}

/// A transaction that is open in a partition's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Of the producer's last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    pub start_offset: i64,
    /// Of the producer's last batch, in milliseconds since 1970.
    pub last_timestamp_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HangingTransaction {
    pub open: OpenTransaction,
    /// `None` if no coordinator knows the producer.
    pub transactional_id: Option<String>,
}

impl Admin {
    /// Lists the transactions of all coordinators, sorted by transactional id. Fails if the filter
    /// has an unknown state.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<ListedTransaction>, ClientError> {
        let request = ListTransactionsRequest {
            state_filters: filter.states.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: filter.producer_ids.clone(),
            duration_filter: filter.min_duration_ms.unwrap_or(-1),
            transactional_id_pattern: filter.pattern.as_deref().map(Into::into),
            ..ListTransactionsRequest::default()
        };
        let mut transactions = Vec::new();
        let request = &request;
        let listed = self.cluster.ask_all(|broker| {
            self.cluster.retry(move || async move {
                let response = self.cluster.connection(broker).await?.send(request).await?;
                check(&format!("transactions of broker {broker}"), response.error_code, None)?;
                Ok(response)
            })
        });
        for (broker, response) in listed.await? {
            if let Some(unknown) = response.unknown_state_filters.first() {
                return Err(ClientError::Refused {
                    subject: format!("transactions in state {unknown:?}"),
                    code: ErrorCode::InvalidRequest,
                    message: Some("the brokers do not know this state".to_owned()),
                });
            }
            transactions.extend(response.transaction_states.into_iter().map(|listed| {
                ListedTransaction {
                    transactional_id: listed.transactional_id.to_string(),
                    coordinator: broker,
                    producer_id: listed.producer_id,
                    state: listed.transaction_state.to_string(),
                }
            }));
        }
        transactions.sort();
        Ok(transactions)
    }

    /// Describes the last transaction of an id. Fails with `TransactionalIdNotFound` if the
    /// coordinator does not know the id.
    pub async fn describe_transaction(
        &self,
        transactional_id: &str,
    ) -> Result<TransactionDescription, ClientError> {
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![transactional_id.into()],
            ..DescribeTransactionsRequest::default()
        };
        let subject = format!("transactional ID {transactional_id}");
        self.cluster
            .retry(|| async {
                let kind = CoordinatorKind::Transaction;
                let coordinator = self.cluster.find_coordinator(kind, transactional_id).await?;
                let connection = self.cluster.connection(coordinator).await?;
                let mut answer = connection.send(&request).await?;
                let found = answer.transaction_states.pop().ok_or_else(|| missing(&subject))?;
                check(&subject, found.error_code, None)?;
                let topics = found.topics.iter();
                let partitions =
                    topics.flat_map(|topic| partitions_of(&topic.topic, &topic.partitions));
                let started_at_ms = found.transaction_start_time_ms;
                Ok(TransactionDescription {
                    transactional_id: found.transactional_id.to_string(),
                    coordinator,
                    state: found.transaction_state.to_string(),
                    producer_id: found.producer_id,
                    producer_epoch: found.producer_epoch,
                    timeout_ms: found.transaction_timeout_ms,
                    started_at_ms: (started_at_ms >= 0).then_some(started_at_ms),
                    partitions: partitions.collect(),
                })
            })
            .await
    }

    /// The idempotent producers that the partition's leader knows, or the replica on `broker`.
    pub async fn describe_producers(
        &self,
        partition: &TopicPartition,
        broker: Option<BrokerId>,
    ) -> Result<Vec<ProducerState>, ClientError> {
        let topic = TopicRequest {
            name: (*partition.topic).into(),
            partition_indexes: vec![partition.partition],
            ..Default::default()
        };
        let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
        let subject = format!("producers of {partition}");
        self.cluster
            .retry_refreshing(&[&*partition.topic], || async {
                let broker = match broker {
                    Some(broker) => broker,
                    None => self.cluster.leader(&partition.topic, partition.partition).await?,
                };
                let answer = self.cluster.connection(broker).await?.send(&request).await?;
                let mut partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
                let answer = partitions.next().ok_or_else(|| missing(&subject))?;
                check(&subject, answer.error_code, answer.error_message.as_ref())?;
                Ok(answer.active_producers)
            })
            .await
    }

    /// The transactions that are open in a partition, according to its leader or to `broker`.
    pub async fn open_transactions(
        &self,
        partition: &TopicPartition,
        broker: Option<BrokerId>,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let producers = self.describe_producers(partition, broker).await?;
        let open = producers.iter().filter(|producer| producer.current_txn_start_offset >= 0);
        let open = open.map(|producer| OpenTransaction {
            partition: partition.clone(),
            producer_id: producer.producer_id,
            // The protocol has 32 bits here, and 16 everywhere else.
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            coordinator_epoch: producer.coordinator_epoch,
            start_offset: producer.current_txn_start_offset,
            last_timestamp_ms: producer.last_timestamp,
        });
        Ok(open.collect())
    }

    /// Finds the hanging transactions among those whose producer has been silent for longer than
    /// `min_age`, which must exceed the longest transaction timeout in use.
    pub async fn find_hanging_transactions(
        &self,
        partitions: &[TopicPartition],
        broker: Option<BrokerId>,
        min_age: Duration,
    ) -> Result<Vec<HangingTransaction>, ClientError> {
        let min_age_ms = i64::try_from(min_age.as_millis()).unwrap_or(i64::MAX);
        let latest_ms = clock::wall_time_ms().saturating_sub(min_age_ms);
        let mut candidates = Vec::new();
        for partition in partitions {
            let open = self.open_transactions(partition, broker).await?;
            candidates.extend(open.into_iter().filter(|open| open.last_timestamp_ms < latest_ms));
        }
        if candidates.is_empty() {
            return Ok(Vec::new());
        }
        let producer_ids: BTreeSet<i64> = candidates.iter().map(|open| open.producer_id).collect();
        let filter = TransactionFilter {
            producer_ids: producer_ids.into_iter().collect(),
            ..TransactionFilter::default()
        };
        let mut known = BTreeMap::new();
        for listed in self.list_transactions(&filter).await? {
            match self.describe_transaction(&listed.transactional_id).await {
                Ok(description) => {
                    known.insert(listed.producer_id, description);
                }
                // It has expired meanwhile.
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(hanging(candidates, &known))
    }

    /// Writes an abort marker for a transaction at the partition leader, bypassing the coordinator.
    /// Only for hanging transactions: others lose records that their producer believes committed.
    pub async fn abort_hanging_transaction(
        &self,
        open: &OpenTransaction,
    ) -> Result<(), ClientError> {
        let OpenTransaction { partition, producer_id, producer_epoch, .. } = open;
        let marker = WritableTxnMarker {
            producer_id: *producer_id,
            producer_epoch: *producer_epoch,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: (*partition.topic).into(),
                partition_indexes: vec![partition.partition],
                ..WritableTxnMarkerTopic::default()
            }],
            coordinator_epoch: open.coordinator_epoch.max(0),
            // The marker has the producer epoch of the open transaction. With transaction version 2
            // (KIP-890), the leader would require a higher one.
            transaction_version: 0,
            ..WritableTxnMarker::default()
        };
        let request =
            WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() };
        let subject = format!("aborting the transaction of producer {producer_id} in {partition}");
        self.cluster
            .retry_refreshing(&[&*partition.topic], || async {
                let leader = self.cluster.leader(&partition.topic, partition.partition).await?;
                let answer = self.cluster.connection(leader).await?.send(&request).await?;
                let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
                let mut partitions = topics.flat_map(|topic| &topic.partitions);
                let found = partitions.next().ok_or_else(|| missing(&subject))?;
                check(&subject, found.error_code, None)
            })
            .await
    }

    /// Fences the producers with a transactional id, and waits until their open transaction is
    /// aborted.
    pub async fn fence_producer(
        &self,
        transactional_id: &str,
    ) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(transactional_id.into()),
            transaction_timeout_ms: self.timeout_ms(),
            ..InitProducerIdRequest::default()
        };
        let subject = format!("fencing transactional ID {transactional_id}");
        self.cluster
            .retry(|| async {
                let kind = CoordinatorKind::Transaction;
                let coordinator = self.cluster.find_coordinator(kind, transactional_id).await?;
                let answer = self.cluster.connection(coordinator).await?.send(&request).await?;
                check(&subject, answer.error_code, None)?;
                let (producer_id, producer_epoch) = (answer.producer_id, answer.producer_epoch);
                Ok(ProducerIdentity { producer_id, producer_epoch })
            })
            .await
    }
}

/// The candidates that no coordinator will end: a coordinator writes markers only to the partitions
/// that it lists for a transaction. `known` has the coordinators' transactions by producer id.
fn hanging(
    candidates: Vec<OpenTransaction>,
    known: &BTreeMap<i64, TransactionDescription>,
) -> Vec<HangingTransaction> {
    let hanging = candidates.into_iter().filter_map(|open| {
        let found = known.get(&open.producer_id);
        if found.is_some_and(|found| found.partitions.contains(&open.partition)) {
            return None;
        }
        let transactional_id = found.map(|found| found.transactional_id.clone());
        Some(HangingTransaction { open, transactional_id })
    });
    hanging.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(producer_id: i64, partition: i32) -> OpenTransaction {
        OpenTransaction {
            partition: TopicPartition::new("t", partition),
            producer_id,
            producer_epoch: 3,
            coordinator_epoch: 0,
            start_offset: 10,
            last_timestamp_ms: 0,
        }
    }

    #[test]
    fn a_transaction_hangs_unless_its_coordinator_lists_the_partition() {
        let description = TransactionDescription {
            transactional_id: "id".to_owned(),
            coordinator: BrokerId(1),
            state: "Ongoing".to_owned(),
            producer_id: 7,
            producer_epoch: 3,
            timeout_ms: 60_000,
            started_at_ms: Some(0),
            partitions: [TopicPartition::new("t", 0)].into(),
        };
        let known = BTreeMap::from([(7, description)]);
        let found = hanging(vec![open(7, 0), open(7, 1), open(8, 0)], &known);
        let id = Some("id".to_owned());
        let expected = [
            HangingTransaction { open: open(7, 1), transactional_id: id },
            HangingTransaction { open: open(8, 0), transactional_id: None },
        ];
        assert_eq!(found, expected);
    }
}
