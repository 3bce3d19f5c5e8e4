//! Requests to the coordinators of a transaction: that of the transactional id, and those of the
//! groups whose offsets are committed with it.
//!
//! A coordinator is looked up again after each error that may mean that it has moved. Requests are
//! retried until `api_timeout_ms` has passed; all of them can be repeated without harm. The
//! exception is AddPartitionsToTxn, which is sent once and retried by the caller.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_common::kafka_client::{ClientError, Connection};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ApiKey;
use ottla_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use ottla_protocol::messages::add_partitions_to_txn::request::AddPartitionsToTxnTopic;
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};
use ottla_protocol::messages::end_txn::EndTxnRequest;
use ottla_protocol::messages::init_producer_id::InitProducerIdRequest;
use ottla_protocol::messages::txn_offset_commit::request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ottla_protocol::request::ApiRequest;
use ottla_protocol::wire::KafkaString;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::super::request::ProducerIdentity;
use super::state::{CurrentTransaction, TransactionProtocol, TransactionResult};
use crate::cluster::{Cluster, CoordinatorKind};
use crate::membership::ConsumerGroupMetadata;

/// The pause after CONCURRENT_TRANSACTIONS when a transaction begins: the previous one is usually
/// completed within milliseconds.
pub(crate) const CONCURRENT_PAUSE: Duration = Duration::from_millis(20);

/// The last version of AddPartitionsToTxn for clients; later ones are for brokers.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;

#[derive(Debug)]
pub(crate) struct Coordinators {
    cluster: Cluster,
    transactional_id: KafkaString,
    transaction_timeout_ms: i32,
    known: Mutex<KnownCoordinators>,
}

#[derive(Debug, Default)]
struct KnownCoordinators {
    /// By transactional id or group.
    brokers: BTreeMap<(CoordinatorKind, String), BrokerId>,
    /// According to the last transaction coordinator that was found.
    protocol: TransactionProtocol,
}

/// A request, and how to find its receiver and the error in its response.
struct Question<'a, R: ApiRequest> {
    kind: CoordinatorKind,
    /// The transactional id or the group.
    key: &'a str,
    version_max: i16,
    request: &'a R,
    error_of: fn(&R::Response) -> i16,
}

impl Coordinators {
    pub(crate) fn new(
        cluster: Cluster,
        transactional_id: &str,
        transaction_timeout_ms: i32,
    ) -> Self {
        let transactional_id = transactional_id.into();
        Self { cluster, transactional_id, transaction_timeout_ms, known: Mutex::default() }
    }

    /// The protocol that the cluster uses for transactions. Known after the first request.
    pub(crate) fn protocol(&self) -> TransactionProtocol {
        self.known.lock().protocol
    }

    /// Requests a producer id, or a new epoch of the `current` one. This also fences older
    /// producers, and aborts the transaction that one of them has left open.
    pub(crate) async fn init_producer_id(
        &self,
        current: Option<ProducerIdentity>,
    ) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transactional_id.clone()),
            transaction_timeout_ms: self.transaction_timeout_ms,
            producer_id: current.map_or(-1, |current| current.producer_id),
            producer_epoch: current.map_or(-1, |current| current.producer_epoch),
            ..InitProducerIdRequest::default()
        };
        let answer = self.ask(&self.question(&request, |answer| answer.error_code)).await?;
        let (producer_id, producer_epoch) = (answer.producer_id, answer.producer_epoch);
        Ok(ProducerIdentity { producer_id, producer_epoch })
    }

    /// Adds partitions to a transaction of the older protocol (before KIP-890). Does not retry.
    pub(crate) async fn add_partitions(
        &self,
        producer: ProducerIdentity,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            topics.entry(&partition.topic).or_default().push(partition.partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
            name: name.into(),
            partitions,
            ..AddPartitionsToTxnTopic::default()
        });
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.transactional_id.clone(),
            v3_and_below_producer_id: producer.producer_id,
            v3_and_below_producer_epoch: producer.producer_epoch,
            v3_and_below_topics: topics.collect(),
            ..AddPartitionsToTxnRequest::default()
        };
        let question = Question {
            version_max: ADD_PARTITIONS_VERSION_MAX,
            ..self.question(&request, error_of_partitions)
        };
        self.ask_once(&question).await?;
        Ok(())
    }

    /// Adds a group's offsets to a transaction of the older protocol.
    pub(crate) async fn add_offsets(
        &self,
        producer: ProducerIdentity,
        group: &str,
    ) -> Result<(), ClientError> {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            group_id: group.into(),
            ..AddOffsetsToTxnRequest::default()
        };
        self.ask(&self.question(&request, |answer| answer.error_code)).await?;
        Ok(())
    }

    /// Sends offsets to the group coordinator, which commits them with the transaction.
    pub(crate) async fn commit_offsets(
        &self,
        transaction: &CurrentTransaction,
        group: &ConsumerGroupMetadata,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let mut topics: Vec<TxnOffsetCommitRequestTopic> = Vec::new();
        for (name, offset) in offsets {
            let partition = TxnOffsetCommitRequestPartition {
                partition_index: name.partition,
                committed_offset: *offset,
                committed_metadata: Some(KafkaString::new()),
                ..TxnOffsetCommitRequestPartition::default()
            };
            match topics.last_mut().filter(|topic| topic.name.as_str() == &*name.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(TxnOffsetCommitRequestTopic {
                    name: (*name.topic).into(),
                    partitions: vec![partition],
                    ..TxnOffsetCommitRequestTopic::default()
                }),
            }
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: group.group.as_str().into(),
            producer_id: transaction.identity.producer_id,
            producer_epoch: transaction.identity.producer_epoch,
            generation_id_or_member_epoch: group.generation,
            member_id: group.member_id.as_str().into(),
            group_instance_id: group.instance_id.as_deref().map(KafkaString::from),
            topics,
            ..TxnOffsetCommitRequest::default()
        };
        let question = Question {
            kind: CoordinatorKind::Group,
            key: &group.group,
            // Version 5 adds the group to the transaction; 6 has topic ids.
            version_max: match transaction.protocol {
                TransactionProtocol::V1 => 4,
                TransactionProtocol::V2 => 5,
            },
            request: &request,
            error_of: error_of_offsets,
        };
        self.ask(&question).await?;
        Ok(())
    }

    /// Commits or aborts a transaction. Returns the producer id and epoch of the next one, in the
    /// newer protocol.
    pub(crate) async fn end(
        &self,
        transaction: &CurrentTransaction,
        result: TransactionResult,
    ) -> Result<Option<ProducerIdentity>, ClientError> {
        let request = EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: transaction.identity.producer_id,
            producer_epoch: transaction.identity.producer_epoch,
            committed: result == TransactionResult::Commit,
            ..EndTxnRequest::default()
        };
        // With version 5 and later, the coordinator bumps the epoch.
        let version_max = match transaction.protocol {
            TransactionProtocol::V1 => 4,
            TransactionProtocol::V2 => i16::MAX,
        };
        let question =
            Question { version_max, ..self.question(&request, |answer| answer.error_code) };
        let answer = self.ask(&question).await?;
        let (producer_id, producer_epoch) = (answer.producer_id, answer.producer_epoch);
        Ok((producer_id >= 0).then_some(ProducerIdentity { producer_id, producer_epoch }))
    }

    /// A request to the transaction coordinator.
    fn question<'a, R: ApiRequest>(
        &'a self,
        request: &'a R,
        error_of: fn(&R::Response) -> i16,
    ) -> Question<'a, R> {
        Question {
            kind: CoordinatorKind::Transaction,
            key: self.transactional_id.as_str(),
            version_max: i16::MAX,
            request,
            error_of,
        }
    }

    /// Repeats a request until it succeeds, fails permanently, or the time is over; then returns
    /// the last transient error.
    async fn ask<R>(&self, question: &Question<'_, R>) -> Result<R::Response, ClientError>
    where
        R: ApiRequest + Sync,
    {
        let timeout = Duration::from_millis(self.cluster.options().api_timeout_ms);
        let deadline = Instant::now() + timeout;
        let mut backoff = self.cluster.backoff();
        // On CONCURRENT_TRANSACTIONS, requests that may begin a transaction retry soon. The other
        // two wait for a transaction to end, which may take longer, so they back off.
        let begins = !matches!(R::KEY, ApiKey::InitProducerId | ApiKey::EndTxn);
        loop {
            let error = match self.ask_once(question).await {
                Err(error) if error.is_retriable() => error,
                result => return result,
            };
            let is_concurrent = error.code() == Some(ErrorCode::ConcurrentTransactions);
            let pause = match begins && is_concurrent {
                true => CONCURRENT_PAUSE,
                false => backoff.next(fastrand::f64()),
            };
            if Instant::now() + pause >= deadline {
                return Err(error);
            }
            tracing::debug!(%error, pause_ms = pause.as_millis(), "retrying");
            tokio::time::sleep(pause).await;
        }
    }

    async fn ask_once<R>(&self, question: &Question<'_, R>) -> Result<R::Response, ClientError>
    where
        R: ApiRequest + Sync,
    {
        let answer = self.exchange(question).await;
        if answer.as_ref().is_err_and(may_have_moved) {
            let key = (question.kind, question.key.to_owned());
            self.known.lock().brokers.remove(&key);
        }
        answer
    }

    async fn exchange<R>(&self, question: &Question<'_, R>) -> Result<R::Response, ClientError>
    where
        R: ApiRequest + Sync,
    {
        let Question { kind, key, version_max, request, error_of } = question;
        let connection = self.connection(*kind, key).await?;
        let answer = connection.dispatch(*version_max, *request).await?.await?;
        let code = ErrorCode::from_code(error_of(&answer));
        let subject = || format!("{} for {kind} {key}", R::KEY.name());
        ClientError::check(subject, code, None::<&str>)?;
        Ok(answer)
    }

    /// A connection to a coordinator, which is looked up if it is unknown.
    async fn connection(
        &self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Connection, ClientError> {
        let known = self.known.lock().brokers.get(&(kind, key.to_owned())).copied();
        if let Some(broker) = known {
            return self.cluster.connection(broker).await;
        }
        let broker = self.cluster.find_coordinator(kind, key).await?;
        // Refreshes the brokers even if this one is known: a restart may change its address.
        self.cluster.refresh(&[]).await?;
        let connection = self.cluster.connection(broker).await?;
        let protocol = match kind {
            CoordinatorKind::Group => None,
            CoordinatorKind::Transaction => {
                let level =
                    self.cluster.finalized_feature(&connection, "transaction.version").await?;
                Some(TransactionProtocol::of_level(level))
            }
        };
        let mut known = self.known.lock();
        known.brokers.insert((kind, key.to_owned()), broker);
        known.protocol = protocol.unwrap_or(known.protocol);
        Ok(connection)
    }
}

/// Whether another broker may be the coordinator after this error.
fn may_have_moved(error: &ClientError) -> bool {
    match error.code() {
        Some(code) => matches!(
            code,
            ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
        ),
        None => true,
    }
}

/// The error of a partition that made the coordinator refuse all of them.
fn error_of_partitions(answer: &AddPartitionsToTxnResponse) -> i16 {
    let topics = answer.results_by_topic_v3_and_below.iter();
    let partitions = topics.flat_map(|topic| &topic.results_by_partition);
    let codes = partitions.map(|partition| partition.partition_error_code);
    let not_attempted = ErrorCode::OperationNotAttempted.code();
    let mut errors: Vec<i16> = codes.filter(|code| *code != ErrorCode::None.code()).collect();
    // OPERATION_NOT_ATTEMPTED goes last: it only says that another partition has failed.
    errors.sort_by_key(|code| *code == not_attempted);
    errors.first().copied().unwrap_or(ErrorCode::None.code())
}

fn error_of_offsets(answer: &TxnOffsetCommitResponse) -> i16 {
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let mut codes = partitions.map(|partition| partition.error_code);
    codes.find(|code| *code != ErrorCode::None.code()).unwrap_or(ErrorCode::None.code())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::messages::add_partitions_to_txn::response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
    };

    #[test]
    fn the_refused_partition_explains_why_the_others_were_not_added() {
        let result = |code: ErrorCode| AddPartitionsToTxnPartitionResult {
            partition_error_code: code.code(),
            ..Default::default()
        };
        let answer = |codes: &[ErrorCode]| {
            let results_by_partition = codes.iter().map(|code| result(*code)).collect();
            let topic =
                AddPartitionsToTxnTopicResult { results_by_partition, ..Default::default() };
            AddPartitionsToTxnResponse {
                results_by_topic_v3_and_below: vec![topic],
                ..Default::default()
            }
        };
        let refused = ErrorCode::TopicAuthorizationFailed;
        let codes = [ErrorCode::OperationNotAttempted, refused];
        assert_eq!(error_of_partitions(&answer(&codes)), refused.code());
        assert_eq!(error_of_partitions(&answer(&[ErrorCode::None])), 0);
    }
}
