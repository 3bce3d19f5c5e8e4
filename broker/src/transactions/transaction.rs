//! One transactional id: its producer and its latest transaction. Each request has a method that
//! reads the transaction and returns a [`TransactionDecision`]; only the replay of the record in it
//! changes the state.
//!
//! # Epochs
//!
//! A producer with an older epoch than the stored one is fenced. InitProducerId gives the next
//! epoch. So does the end of each transaction since `transaction.version` 2 (KIP-890), which keeps
//! delayed requests of one transaction out of the next. Its marker then has a higher epoch than the
//! data.
//!
//! Clients get epochs up to [`LAST_CLIENT_EPOCH`], so that one is left to fence them. Then the
//! producer gets a new id, and starts again with epoch 0.

use std::collections::BTreeSet;

use ottla_common::types::TopicPartition;
use ottla_machine::Producer;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::log::producers::marker::EPOCH_BUMPS_FROM;

use super::owed::OwedMarkers;
use super::requests::{EndOfTransaction, InitTransactions, TransactionRefusal};
use super::state::TransactionState;
use crate::replication::partition::TransactionMarker;

/// The highest epoch that a client gets.
pub(crate) const LAST_CLIENT_EPOCH: i16 = i16::MAX - 1;

/// Kafka creates an id with this epoch, before its first InitProducerId is committed.
const NO_EPOCH: i16 = -1;

/// The state of a transactional id, as its last record has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    pub(super) state: TransactionState,
    /// The producer id and epoch of the client; while markers are written, those in the markers.
    pub(super) producer: Producer,
    /// The epoch that the same client had before the current one: a request with it may be a retry.
    pub(super) last_epoch: Option<i16>,
    /// The id that the client replaced with the current one because its epochs were used up.
    pub(super) previous_producer_id: Option<i64>,
    /// The producer id of the next transaction, if the epochs of the current one are used up.
    pub(super) next_producer_id: Option<i64>,
    /// `i32::MAX`: transactions never time out.
    pub(super) timeout_ms: i32,
    /// Empty unless the transaction is ongoing or prepared.
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// When the first partition was added, in milliseconds since 1970.
    pub(super) started_at_ms: Option<i64>,
    pub(super) updated_at_ms: i64,
    /// The `transaction.version` whose rules ended the transaction.
    pub(super) version: i16,
    /// What completed transactions still have to write.
    pub(super) owed: OwedMarkers,
}

/// What a decision depends on besides the transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransactionContext {
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The finalized `transaction.version`.
    pub version: i16,
    /// An unused id, for a new transactional id or a producer whose epochs are used up. Without it,
    /// these get [`TransactionRefusal::NeedsProducerId`]: the caller supplies one and asks again.
    pub spare_producer_id: Option<i64>,
}

/// What a transaction has decided about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) struct TransactionDecision<R> {
    /// Sent once the record is committed.
    pub response: Result<R, TransactionRefusal>,
    /// The new state, to be written to the log.
    pub next: Option<Transaction>,
}

impl<R> TransactionDecision<R> {
    fn answer(response: R) -> Self {
        Self { response: Ok(response), next: None }
    }

    fn refuse(refusal: impl Into<TransactionRefusal>) -> Self {
        Self { response: Err(refusal.into()), next: None }
    }

    fn write(next: Transaction, response: R) -> Self {
        Self { response: Ok(response), next: Some(next) }
    }
}

impl Transaction {
    /// Creates a transactional id for its first InitProducerId.
    pub(crate) fn create(
        timeout_ms: i32,
        context: TransactionContext,
    ) -> TransactionDecision<Producer> {
        let Some(id) = context.spare_producer_id else {
            return TransactionDecision::refuse(TransactionRefusal::NeedsProducerId);
        };
        let producer = Producer { id, epoch: 0 };
        let transaction = Self {
            state: TransactionState::Empty,
            producer,
            last_epoch: None,
            previous_producer_id: None,
            next_producer_id: None,
            timeout_ms,
            partitions: BTreeSet::new(),
            started_at_ms: None,
            updated_at_ms: context.now_ms,
            version: 0,
            owed: OwedMarkers::default(),
        };
        TransactionDecision::write(transaction, producer)
    }

    /// Decides an InitProducerId: gives the client an epoch that fences all earlier clients. An
    /// open transaction is aborted first, and the client has to try again.
    pub(crate) fn init(
        &self,
        request: &InitTransactions<'_>,
        context: TransactionContext,
    ) -> TransactionDecision<Producer> {
        if self.state.is_prepared() {
            return TransactionDecision::refuse(ErrorCode::ConcurrentTransactions);
        }
        if request.current.is_some_and(|current| !self.has_valid_id(current)) {
            return TransactionDecision::refuse(ErrorCode::ProducerFenced);
        }
        if self.state == TransactionState::Ongoing {
            return match self.fence(context) {
                Ok(next) => TransactionDecision {
                    response: Err(ErrorCode::ConcurrentTransactions.into()),
                    next: Some(next),
                },
                Err(refusal) => TransactionDecision::refuse(refusal),
            };
        }
        let mut next = Self {
            state: TransactionState::Empty,
            timeout_ms: request.timeout_ms,
            partitions: BTreeSet::new(),
            started_at_ms: None,
            updated_at_ms: context.now_ms,
            ..self.clone()
        };
        let Producer { id, epoch } = self.producer;
        match request.current.map(|current| current.epoch) {
            // No epoch is left: a new producer id.
            given if is_exhausted(epoch) && given.is_none_or(|given| given == epoch) => {
                let Some(new_id) = context.spare_producer_id else {
                    return TransactionDecision::refuse(TransactionRefusal::NeedsProducerId);
                };
                next.producer = Producer { id: new_id, epoch: 0 };
                next.previous_producer_id = Some(id);
                next.last_epoch = given;
            }
            // A new client. No request of the old one may pass for a retry.
            None => {
                next.producer.epoch = epoch + 1;
                next.last_epoch = None;
            }
            // The current client asks for its next epoch (KIP-360).
            Some(given) if epoch == NO_EPOCH || given == epoch => {
                next.producer.epoch = epoch + 1;
                next.last_epoch = (epoch != NO_EPOCH).then_some(epoch);
            }
            // A retry, whose first answer was lost: the same epoch again.
            Some(given) if self.last_epoch == Some(given) => {}
            Some(_) => return TransactionDecision::refuse(ErrorCode::ProducerFenced),
        }
        let producer = next.producer;
        TransactionDecision::write(next, producer)
    }

    /// Whether the producer id of an InitProducerId is valid; `init` checks the epoch.
    fn has_valid_id(&self, current: Producer) -> bool {
        self.producer.epoch == NO_EPOCH
            || current.id == self.producer.id
            || (Some(current.id) == self.previous_producer_id && is_exhausted(current.epoch))
    }

    /// Decides an AddPartitionsToTxn or AddOffsetsToTxn. The first one begins the transaction.
    pub(crate) fn add_partitions(
        &self,
        producer: Producer,
        partitions: &[TopicPartition],
        context: TransactionContext,
    ) -> TransactionDecision<()> {
        if let Err(code) = self.check_open(producer) {
            return TransactionDecision::refuse(code);
        }
        let is_ongoing = self.state == TransactionState::Ongoing;
        if is_ongoing && partitions.iter().all(|added| self.partitions.contains(added)) {
            return TransactionDecision::answer(());
        }
        let mut next = Self {
            state: TransactionState::Ongoing,
            started_at_ms: if is_ongoing { self.started_at_ms } else { Some(context.now_ms) },
            updated_at_ms: context.now_ms,
            ..self.clone()
        };
        next.partitions.extend(partitions.iter().cloned());
        TransactionDecision::write(next, ())
    }

    /// Checks whether partitions belong to the producer's open transaction. Returns one result for
    /// each partition.
    ///
    /// # Errors
    /// As for [`Transaction::add_partitions`], but a fenced producer learns it at once: no client
    /// whose partitions are only verified gets a new id or epoch when its transaction ends.
    pub(crate) fn verify_partitions(
        &self,
        producer: Producer,
        partitions: &[TopicPartition],
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        self.check_producer(producer)?;
        if self.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        let result = |partition: &TopicPartition| match self.partitions.contains(partition) {
            true => ErrorCode::None,
            false => ErrorCode::TransactionAbortable,
        };
        Ok(partitions.iter().map(result).collect())
    }

    /// Checks that the producer may add to a transaction now.
    fn check_open(&self, producer: Producer) -> Result<(), ErrorCode> {
        // Before the other checks: the client may already use the id that it gets afterwards.
        if self.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        self.check_producer(producer)
    }

    fn check_producer(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if producer.epoch != self.producer.epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(())
    }

    /// Decides an EndTxn. The response is the producer of the next transaction.
    pub(crate) fn end(
        &self,
        producer: Producer,
        end: EndOfTransaction,
        context: TransactionContext,
    ) -> TransactionDecision<Producer> {
        match end.bumps_epoch {
            true => self.end_with_bump(producer, end.is_committed, context),
            false => self.end_without_bump(producer, end.is_committed, context),
        }
    }

    /// EndTxn up to version 4.
    fn end_without_bump(
        &self,
        producer: Producer,
        is_committed: bool,
        context: TransactionContext,
    ) -> TransactionDecision<Producer> {
        if let Err(code) = self.check_producer(producer) {
            return TransactionDecision::refuse(code);
        }
        match (self.state, is_committed) {
            (TransactionState::Ongoing, _) => {
                let next = Self { version: 0, ..self.prepare(is_committed, context) };
                TransactionDecision::write(next, producer)
            }
            // Whatever the outcome is: a client that asks again learns it afterwards.
            (TransactionState::PrepareCommit | TransactionState::PrepareAbort, _) => {
                TransactionDecision::refuse(ErrorCode::ConcurrentTransactions)
            }
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                TransactionDecision::answer(producer)
            }
            _ => TransactionDecision::refuse(ErrorCode::InvalidTxnState),
        }
    }

    /// EndTxn from version 5 on. An equal epoch means the end of the current transaction, the one
    /// before it a retry of the last end.
    fn end_with_bump(
        &self,
        producer: Producer,
        is_committed: bool,
        context: TransactionContext,
    ) -> TransactionDecision<Producer> {
        // Before the other checks: the client may already use the producer that it gets afterwards.
        if self.state.is_prepared() {
            return TransactionDecision::refuse(ErrorCode::ConcurrentTransactions);
        }
        let Producer { id, epoch } = self.producer;
        // The last transaction used up the epochs of the id that the client still names.
        let ended_with_previous_id = self.previous_producer_id == Some(producer.id)
            && producer.epoch == LAST_CLIENT_EPOCH
            && epoch == 0;
        if producer.id != id && !ended_with_previous_id {
            return TransactionDecision::refuse(ErrorCode::InvalidProducerIdMapping);
        }
        let is_previous_epoch =
            ended_with_previous_id || producer.epoch.checked_add(1) == Some(epoch);
        // Not if another client has received an epoch since then.
        let is_same_client = self.last_epoch == Some(producer.epoch);
        let is_retry = self.state.is_complete() && is_previous_epoch && is_same_client;
        if !is_retry && producer.epoch != epoch {
            return TransactionDecision::refuse(ErrorCode::ProducerFenced);
        }
        match (self.state, is_committed, is_retry) {
            (TransactionState::CompleteCommit, true, true)
            | (TransactionState::CompleteAbort, false, true) => {
                TransactionDecision::answer(self.producer)
            }
            // The transaction timed out before its commit arrived. Kafka Streams replaces a fenced
            // producer, but INVALID_TXN_STATE would stop its thread.
            (TransactionState::CompleteAbort, true, true) => {
                TransactionDecision::refuse(ErrorCode::ProducerFenced)
            }
            // The client cannot know whether the coordinator has a transaction, and aborts to get a
            // new epoch.
            (TransactionState::Ongoing, ..) | (_, false, false) => {
                match self.prepare_with_bump(is_committed, context) {
                    Ok(next) => {
                        let producer = next.next_producer();
                        TransactionDecision::write(next, producer)
                    }
                    Err(refusal) => TransactionDecision::refuse(refusal),
                }
            }
            _ => TransactionDecision::refuse(ErrorCode::InvalidTxnState),
        }
    }

    /// Aborts the open transaction and fences its producer: another one has the transactional id
    /// now, or the transaction has timed out.
    ///
    /// # Errors
    /// [`TransactionRefusal::NeedsProducerId`].
    pub(crate) fn fence(&self, context: TransactionContext) -> Result<Self, TransactionRefusal> {
        if context.version >= EPOCH_BUMPS_FROM {
            return self.prepare_with_bump(false, context);
        }
        let prepared = self.prepare(false, context);
        Ok(Self {
            producer: self.producer_in_next_epoch(),
            last_epoch: None,
            version: context.version,
            ..prepared
        })
    }

    /// Decides the outcome in the next epoch. If the epochs for clients are used up, also reserves
    /// the producer id of the next transaction.
    fn prepare_with_bump(
        &self,
        is_committed: bool,
        context: TransactionContext,
    ) -> Result<Self, TransactionRefusal> {
        let next_producer_id = match is_exhausted(self.producer.epoch) {
            true => Some(context.spare_producer_id.ok_or(TransactionRefusal::NeedsProducerId)?),
            false => None,
        };
        Ok(Self {
            producer: self.producer_in_next_epoch(),
            last_epoch: Some(self.producer.epoch),
            next_producer_id,
            version: EPOCH_BUMPS_FROM,
            ..self.prepare(is_committed, context)
        })
    }

    /// The producer in its next epoch. Only in a damaged state does an open transaction have the
    /// highest epoch, and it has to end then, too.
    fn producer_in_next_epoch(&self) -> Producer {
        Producer { epoch: self.producer.epoch.saturating_add(1), ..self.producer }
    }

    fn prepare(&self, is_committed: bool, context: TransactionContext) -> Self {
        let state = match is_committed {
            true => TransactionState::PrepareCommit,
            false => TransactionState::PrepareAbort,
        };
        let started_at_ms = match self.state {
            TransactionState::Ongoing => self.started_at_ms,
            _ => Some(context.now_ms),
        };
        Self {
            state,
            started_at_ms,
            previous_producer_id: None,
            updated_at_ms: context.now_ms,
            ..self.clone()
        }
    }

    /// The state after a prepared transaction, once all its markers are written.
    pub(crate) fn complete(&self, now_ms: i64) -> Self {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };
        Self {
            state,
            producer: self.next_producer(),
            previous_producer_id: self.next_producer_id.map(|_| self.producer.id),
            next_producer_id: None,
            partitions: BTreeSet::new(),
            updated_at_ms: now_ms,
            ..self.clone()
        }
    }

    fn next_producer(&self) -> Producer {
        self.next_producer_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Whether this state uses an id that was spare until now.
    pub(crate) fn uses_producer_id(&self, id: i64) -> bool {
        self.producer.id == id || self.next_producer_id == Some(id)
    }

    /// How long an open transaction may still take; `None` if none is open or it never times out.
    pub(crate) fn time_left_ms(&self, now_ms: i64) -> Option<u64> {
        if self.state != TransactionState::Ongoing || self.timeout_ms == i32::MAX {
            return None;
        }
        let timeout_ms = i64::from(self.timeout_ms.max(0));
        let age_ms = now_ms.saturating_sub(self.started_at_ms.unwrap_or(now_ms));
        u64::try_from(timeout_ms - age_ms.clamp(0, timeout_ms)).ok()
    }

    /// Whether the transactional id was unused for so long that it can be deleted.
    pub(crate) fn is_expired(&self, now_ms: i64, expiration_ms: i64) -> bool {
        let is_idle = self.state == TransactionState::Empty || self.state.is_complete();
        is_idle
            && self.owed.is_empty()
            && now_ms.saturating_sub(self.updated_at_ms) >= expiration_ms
    }

    /// The marker of a prepared transaction.
    pub(crate) fn marker(&self, coordinator_epoch: i32) -> TransactionMarker {
        TransactionMarker {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            is_committed: self.state == TransactionState::PrepareCommit,
            coordinator_epoch,
            transaction_version: self.version,
        }
    }
}

fn is_exhausted(epoch: i16) -> bool {
    epoch >= LAST_CLIENT_EPOCH
}

#[cfg(test)]
mod tests;
