//! Asks the coordinator of a transaction whether it is ongoing, before its first write to a
//! partition that this broker leads (KIP-890). Otherwise a late batch could open a transaction that
//! nobody ends, and hold up all consumers that read committed records.
//!
//! Older clients have added the partition to the transaction themselves, and the coordinator only
//! confirms that. For newer clients, the question adds it.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::metrics::Histogram;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_machine::Producer;
use ottla_metadata::config::broker::TransactionsConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{TransactionRefusal, TransactionalProducer, Transactions, partition_of};
use crate::internal_topics::TRANSACTION_STATE;
use crate::metrics::Counter;
use crate::peers::Peers;

/// How long a coordinator may take. Below the default timeout of clients, so that they get an
/// answer and repeat the request themselves.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The first delay before a coordinator is asked again.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);

/// The first version of Produce that knows TRANSACTION_ABORTABLE.
const PRODUCE_ABORTABLE_FROM: i16 = 11;

/// The first version of Produce that adds partitions to transactions.
const PRODUCE_ADDS_FROM: i16 = 12;

/// The first version of TxnOffsetCommit that knows TRANSACTION_ABORTABLE.
const OFFSET_COMMIT_ABORTABLE_FROM: i16 = 4;

pub struct Verifier {
    /// The broker's current snapshot of the cluster metadata.
    image: ImageHandle,
    transactions: Transactions,
    peers: Peers,
    retries: Retries,
    /// The time that verifications take.
    pub took: Histogram,
    /// Partitions for which the answer was an error.
    pub failures: Counter,
}

#[derive(Clone, Copy, Debug)]
pub struct VerificationRequest<'a> {
    pub transactional_id: &'a str,
    pub producer: Producer,
    pub partitions: &'a [TopicPartition],
    /// Adds the partitions to the transaction instead of only asking.
    pub adds: bool,
}

/// `add.partitions.to.txn.retry.backoff.ms` and `add.partitions.to.txn.retry.backoff.max.ms`.
#[derive(Clone, Copy, Debug)]
struct Retries {
    /// The longest delay between two attempts.
    interval: Duration,
    /// For all attempts together.
    time_max: Duration,
}

impl Retries {
    /// The delay before the coordinator is asked again. The client may begin its next transaction
    /// while the markers of the last one are written, which usually takes a few milliseconds. The
    /// delay grows with the time that has passed, so that the next transaction begins at most a
    /// quarter later than it could.
    fn delay(&self, adds: bool, codes: &[ErrorCode], elapsed: Duration) -> Option<Duration> {
        let is_early = adds && codes.contains(&ErrorCode::ConcurrentTransactions);
        let delay = self.interval.min(RETRY_DELAY_MIN.max(elapsed / 4));
        (is_early && elapsed < self.time_max).then_some(delay)
    }
}

impl Verifier {
    pub fn new(
        image: ImageHandle,
        transactions: Transactions,
        peers: Peers,
        config: &TransactionsConfig,
    ) -> Arc<Self> {
        let retries = Retries {
            interval: Duration::from_millis(config.retry_backoff_ms),
            time_max: Duration::from_millis(config.retry_backoff_max_ms),
        };
        let (took, failures) = (Histogram::default(), Counter::default());
        Arc::new(Self { image, transactions, peers, retries, took, failures })
    }

    /// Asks the transaction's coordinator. Returns one result for each partition;
    /// [`produce_error`] and [`offset_commit_error`] translate them for clients.
    pub async fn verify(&self, request: &VerificationRequest<'_>) -> Vec<ErrorCode> {
        let began = Instant::now();
        let codes = loop {
            let codes = match timeout(ANSWER_TIMEOUT, self.ask(request)).await {
                Ok(Ok(codes)) => codes,
                Ok(Err(code)) => vec![code; request.partitions.len()],
                Err(_) => vec![ErrorCode::NetworkException; request.partitions.len()],
            };
            match self.retries.delay(request.adds, &codes, began.elapsed()) {
                Some(delay) => sleep(delay).await,
                None => break codes,
            }
        };
        self.took.observe_micros(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX));
        self.failures.add(codes.iter().filter(|code| !code.is_none()).count() as u64);
        codes
    }

    /// The delay before another attempt to add partitions, after the error `code`. `None` if the
    /// client should get the error.
    pub(crate) fn retry_delay(&self, code: ErrorCode, elapsed: Duration) -> Option<Duration> {
        self.retries.delay(true, &[code], elapsed)
    }

    async fn ask(&self, request: &VerificationRequest<'_>) -> Result<Vec<ErrorCode>, ErrorCode> {
        let state_partition = partition_of(&self.transactions, request.transactional_id)?;
        let coordinator = self.leader_of(state_partition)?;
        if coordinator == self.peers.own_id() {
            return self.ask_here(state_partition, request).await;
        }
        let response = self.peers.send(coordinator, &message(request)).await.map_err(|error| {
            debug!(%coordinator, %error, "cannot ask a transaction's coordinator");
            ErrorCode::NetworkException
        })?;
        results(request, &response)
    }

    fn leader_of(&self, state_partition: i32) -> Result<BrokerId, ErrorCode> {
        let image = self.image.load_for_routing();
        let topic = image.topic(TRANSACTION_STATE);
        let partition = topic.and_then(|topic| topic.partition(state_partition));
        partition.and_then(|found| found.leader).ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    /// Asks this broker's own state machine (shard) for the partition of `__transaction_state`.
    /// `wait` holds the answer back until the state behind it is committed.
    async fn ask_here(
        &self,
        state_partition: i32,
        request: &VerificationRequest<'_>,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let VerificationRequest { transactional_id, producer, partitions, adds } = *request;
        let change = TransactionalProducer { transactional_id, producer };
        if !adds {
            let image = self.image.load();
            let verified = self.transactions.read(state_partition, |shard| {
                shard.verify_partitions(&change, partitions, &image)
            })?;
            return verified.wait().await?;
        }
        let added = self.transactions.write(state_partition, |shard, turn| {
            shard.add_partitions(&change, partitions, turn)
        })?;
        match added.wait().await? {
            Ok(()) => Ok(vec![ErrorCode::None; partitions.len()]),
            Err(TransactionRefusal::Code(code)) => Err(code),
            // Only InitProducerId and EndTxn need one.
            Err(TransactionRefusal::NeedsProducerId) => Err(ErrorCode::CoordinatorLoadInProgress),
        }
    }
}

fn message(request: &VerificationRequest<'_>) -> AddPartitionsToTxnRequest {
    let mut topics: Vec<AddPartitionsToTxnTopic> = Vec::new();
    for TopicPartition { topic, partition } in request.partitions {
        match topics.iter_mut().find(|known| known.name == **topic) {
            Some(known) => known.partitions.push(*partition),
            None => topics.push(AddPartitionsToTxnTopic {
                name: (&**topic).into(),
                partitions: vec![*partition],
                ..AddPartitionsToTxnTopic::default()
            }),
        }
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: request.transactional_id.into(),
        producer_id: request.producer.id,
        producer_epoch: request.producer.epoch,
        verify_only: !request.adds,
        topics,
        ..AddPartitionsToTxnTransaction::default()
    };
    let transactions = vec![transaction];
    AddPartitionsToTxnRequest { transactions, ..AddPartitionsToTxnRequest::default() }
}

/// One result for each partition of the request.
fn results(
    request: &VerificationRequest<'_>,
    response: &AddPartitionsToTxnResponse,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let code = ErrorCode::from_code(response.error_code);
    if !code.is_none() {
        return Err(code);
    }
    let mut transactions = response.results_by_transaction.iter();
    let found = transactions.find(|found| found.transactional_id == *request.transactional_id);
    let topics = &found.ok_or(ErrorCode::UnknownServerError)?.topic_results;
    let result = |TopicPartition { topic, partition }: &TopicPartition| {
        let mut results = topics
            .iter()
            .filter(|found| found.name == **topic)
            .flat_map(|found| &found.results_by_partition);
        let result = results.find(|result| result.partition_index == *partition);
        result.map_or(ErrorCode::UnknownServerError, |result| {
            ErrorCode::from_code(result.partition_error_code)
        })
    };
    Ok(request.partitions.iter().map(result).collect())
}

/// The error that a producer gets for the result of a verification. Producers do not know the
/// coordinator's errors in a response of a partition's leader, and repeat the request without new
/// metadata after NOT_ENOUGH_REPLICAS.
pub(crate) fn produce_error(code: ErrorCode, api_version: i16) -> ErrorCode {
    match code {
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        // Another partition of the same question was refused.
        | ErrorCode::OperationNotAttempted => ErrorCode::NotEnoughReplicas,
        ErrorCode::ConcurrentTransactions if api_version < PRODUCE_ADDS_FROM => {
            ErrorCode::NotEnoughReplicas
        }
        ErrorCode::TransactionAbortable if api_version < PRODUCE_ABORTABLE_FROM => {
            ErrorCode::InvalidTxnState
        }
        // Fatal for producers, unlike the error that a partition's leader gives.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// The error that a client gets for the result of a verification when it commits offsets in a
/// transaction.
pub(crate) fn offset_commit_error(code: ErrorCode, api_version: i16) -> ErrorCode {
    match code {
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::TransactionAbortable if api_version < OFFSET_COMMIT_ABORTABLE_FROM => {
            ErrorCode::InvalidTxnState
        }
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

#[cfg(test)]
mod tests;
