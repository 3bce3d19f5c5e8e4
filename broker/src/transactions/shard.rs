//! The state machine over one partition of `__transaction_state`: all transactional ids of the
//! partition. Its public methods find the transaction of a request and carry out its decision.
//!
//! The runtime of `internal_topics` calls it in **turns**. A turn collects records, answers and
//! timers; when the call returns, the runtime appends the records and applies them with `replay`,
//! and sends the answers once they are committed. The **marker sender** writes the markers of
//! decided transactions. Its request is **parked** here, as a `Ticket`, until there is work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::types::TopicPartition;
use ottla_machine::{
    LogPosition, Producer, Record, StateMachine, Ticket, TimerChange, TopicChanges, Turn,
};
use ottla_metadata::features::TRANSACTION_VERSION;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::TRANSACTIONAL_IDS_PER_SHARD_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::WireError;

use super::late_markers::LateMarkers;
use super::owed::{Creditor, OwedMarker, OwedMarkers};
use super::pending_markers::PendingMarkers;
use super::records::{self, TransactionRecord};
use super::requests::{
    EndOfTransaction, InitTransactions, MarkerJob, MarkerJobId, MarkerScope, MarkerWork,
    TransactionRefusal, TransactionalProducer, WrittenMarkers,
};
use super::settings::TransactionSettings;
use super::state::TransactionState;
use super::transaction::{Transaction, TransactionContext, TransactionDecision};

/// Ends a round of timeouts or of expiry once it has this many transactions, so that it does not
/// block the shard for long.
const TRANSACTIONS_PER_ROUND_MAX: usize = 1000;

/// Delay before the next round, if one was not enough.
const NEXT_ROUND_MS: u64 = 100;

/// Delay before the next attempt to write the end of a transaction.
const COMPLETION_RETRY_MS: u64 = 500;

/// Delay before the next attempt if the wall clock is not trusted.
const UNTRUSTED_CLOCK_RETRY_MS: u64 = 10_000;

/// How often owed markers are reviewed while no topic changes.
const OWED_INTERVAL_MS: u64 = 10_000;

/// Ends a round that stores owed markers once its records have this many bytes.
const OWED_ROUND_SIZE_MAX: usize = 64 * 1024;

/// The most unused producer ids that the shard keeps. Some are left over when a request that asked
/// for one no longer needs it on its next attempt.
const SPARE_PRODUCER_IDS_MAX: usize = 100;

pub type TransactionTurn = Turn<TransactionTimer, MarkerWork>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionTimer {
    /// Answers the marker sender.
    Markers,
    /// Writes the end of a transaction that has all its markers.
    Completion(Arc<str>),
    /// Reviews the owed markers, and stores their changes.
    Owed,
    /// Looks for transactions that have timed out.
    Timeouts,
    /// Looks for transactional ids that have expired.
    Expiry,
}

pub struct TransactionShard {
    settings: Arc<TransactionSettings>,
    /// By transactional id. Only `replay` changes them.
    pub(super) transactions: BTreeMap<Arc<str>, Transaction>,
    pub(super) markers: PendingMarkers,
    late_markers: LateMarkers,
    /// When open transactions time out, in milliseconds of the monotonic clock.
    deadlines: BTreeMap<Arc<str>, u64>,
    /// Unused producer ids. A turn cannot wait for one from the controller.
    spare_producer_ids: Vec<i64>,
    /// Whether a timed-out transaction cannot be aborted until there is a spare producer id.
    needs_producer_id: bool,
    /// The parked request of the marker sender.
    marker_sender: Option<Ticket>,
}

impl TransactionShard {
    /// A shard without transactional ids.
    pub fn new(settings: Arc<TransactionSettings>) -> Self {
        Self {
            settings,
            transactions: BTreeMap::new(),
            markers: PendingMarkers::default(),
            late_markers: LateMarkers::default(),
            deadlines: BTreeMap::new(),
            spare_producer_ids: Vec::new(),
            needs_producer_id: false,
            marker_sender: None,
        }
    }

    /// Gives the shard the id of a new producer.
    pub fn supply_producer_id(&mut self, producer_id: i64) {
        if self.spare_producer_ids.len() < SPARE_PRODUCER_IDS_MAX {
            self.spare_producer_ids.push(producer_id);
        }
    }

    /// Handles an InitProducerId with a transactional id.
    ///
    /// # Errors
    /// CONCURRENT_TRANSACTIONS while the last transaction ends: the client has to try again.
    pub fn init_producer_id(
        &mut self,
        request: &InitTransactions<'_>,
        turn: &mut TransactionTurn,
    ) -> Result<Producer, TransactionRefusal> {
        let id = request.transactional_id;
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest.into());
        }
        if !self.settings.allows_timeout(request.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout.into());
        }
        let context = self.context(turn);
        let decision = match self.transactions.get(id) {
            Some(transaction) => transaction.init(request, context),
            None if self.transactions.len() >= TRANSACTIONAL_IDS_PER_SHARD_MAX => {
                return Err(ErrorCode::CoordinatorNotAvailable.into());
            }
            None => Transaction::create(request.timeout_ms, context),
        };
        self.carry_out(id, decision, turn)
    }

    /// Handles an AddPartitionsToTxn or AddOffsetsToTxn.
    ///
    /// # Errors
    /// The error for the client.
    pub fn add_partitions(
        &mut self,
        change: &TransactionalProducer<'_>,
        partitions: &[TopicPartition],
        turn: &mut TransactionTurn,
    ) -> Result<(), TransactionRefusal> {
        let context = self.context(turn);
        let known = self.transactions.get_key_value(change.transactional_id);
        let (id, transaction) = known.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let decision = transaction.add_partitions(change.producer, partitions, context);
        // The late marker of an earlier transaction would end this one.
        if decision.response.is_ok()
            && partitions.iter().any(|name| transaction.owed.holds_up(name, turn.image()))
        {
            return Err(ErrorCode::ConcurrentTransactions.into());
        }
        // The first partition begins the transaction, and its timeout.
        if let Some(next) = &decision.next
            && transaction.state != TransactionState::Ongoing
            && let Some(left_ms) = next.time_left_ms(context.now_ms)
        {
            let deadline_ms = turn.now().monotonic_ms.saturating_add(left_ms);
            self.deadlines.insert(id.clone(), deadline_ms);
        }
        self.carry_out(change.transactional_id, decision, turn)
    }

    /// Handles an EndTxn. Returns the producer for the next transaction.
    ///
    /// # Errors
    /// The error for the client.
    pub fn end(
        &mut self,
        change: &TransactionalProducer<'_>,
        end: EndOfTransaction,
        turn: &mut TransactionTurn,
    ) -> Result<Producer, TransactionRefusal> {
        let context = self.context(turn);
        let known = self.transactions.get(change.transactional_id);
        let transaction = known.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let decision = transaction.end(change.producer, end, context);
        self.carry_out(change.transactional_id, decision, turn)
    }

    /// Answers `ticket` with the markers to write, as soon as there are some and the records that
    /// decided the outcome are committed. Each marker is given out once. A shard has one marker
    /// sender; if an answer does not reach it, it has to call
    /// [`TransactionShard::return_marker_work`] before it asks again.
    pub fn take_marker_work(&mut self, ticket: Ticket, turn: &mut TransactionTurn) {
        if let Some(abandoned) = self.marker_sender.replace(ticket) {
            turn.answer(abandoned, MarkerWork::default());
        }
        self.answer_marker_sender(turn);
    }

    /// Puts the last work back, because its answer did not arrive: the next answer includes it.
    pub(crate) fn return_marker_work(&mut self) {
        self.markers.return_last();
        self.late_markers.return_last();
    }

    /// These partitions have their marker, or it is owed to them. The last one completes the
    /// transaction. Late and repeated calls have no effect.
    pub fn markers_written(&mut self, written: &WrittenMarkers<'_>, turn: &mut TransactionTurn) {
        // The markers of an earlier coordinator are written again, and the next transaction must
        // not begin before.
        if written.job_id.coordinator_epoch != turn.leader_epoch() {
            return;
        }
        if let Some(late) = written.scope.late {
            self.late_markers.reported(late, written, turn.image());
            return turn.set_timer_in(TransactionTimer::Owed, 0);
        }
        let (id, prepared_offset) = (written.transactional_id, written.job_id.prepared_offset);
        let Some(transaction) = self.transactions.get(id) else { return };
        if transaction.producer != written.producer
            || self.markers.prepared_offset(id) != Some(prepared_offset)
        {
            return;
        }
        let template = OwedMarker {
            topic: Arc::default(),
            prepared_offset,
            creditor: Creditor::Named,
            producer_id: transaction.producer.id,
            producer_epoch: transaction.producer.epoch,
            is_committed: transaction.state == TransactionState::PrepareCommit,
            transaction_version: transaction.version,
            started_at_ms: transaction.started_at_ms.unwrap_or(transaction.updated_at_ms),
        };
        if self.late_markers.attempted(&template, written, turn.image()) {
            turn.set_timer_in(TransactionTimer::Owed, 0);
        }
        if self.markers.remove(written) {
            self.complete(id, turn);
        }
    }

    fn context(&self, turn: &TransactionTurn) -> TransactionContext {
        TransactionContext {
            now_ms: turn.now().wall_time_ms,
            version: transaction_version(turn),
            spare_producer_id: self.spare_producer_ids.last().copied(),
        }
    }

    fn carry_out<R>(
        &mut self,
        id: &str,
        decision: TransactionDecision<R>,
        turn: &mut TransactionTurn,
    ) -> Result<R, TransactionRefusal> {
        if let Some(next) = &decision.next {
            self.write(id, next, turn);
        }
        decision.response
    }

    fn write(&mut self, id: &str, next: &Transaction, turn: &mut TransactionTurn) {
        // A spare id is used up even if the append fails, so that no two producers get it.
        self.spare_producer_ids.retain(|spare| !next.uses_producer_id(*spare));
        write_transaction(id, next, turn);
        if !next.state.is_prepared() {
            return;
        }
        if next.partitions.is_empty() {
            // There is no marker to wait for.
            write_transaction(id, &next.complete(turn.now().wall_time_ms), turn);
        } else if self.marker_sender.is_some() {
            // In a turn of its own: `markers` has the transaction only once the record is replayed.
            turn.set_timer_in(TransactionTimer::Markers, 0);
        }
    }

    /// Writes the end of a transaction that has all its markers.
    fn complete(&mut self, id: &str, turn: &mut TransactionTurn) {
        let Some(transaction) = self.transactions.get(id) else { return };
        let complete = transaction.complete(turn.now().wall_time_ms);
        write_transaction(id, &Transaction { owed: self.owed_by(id), ..complete }, turn);
        // A turn sets timers in any case, but cancels them only if its append succeeds. So the
        // timer stays set after a failure, and tries again.
        let timer = TransactionTimer::Completion(id.into());
        turn.set_timer_in(timer.clone(), COMPLETION_RETRY_MS);
        turn.change_timer(TimerChange::Cancel(timer));
    }

    /// Gives the marker sender its work, if there is some. The turn must not have records: the
    /// work would be lost with them.
    fn answer_marker_sender(&mut self, turn: &mut TransactionTurn) {
        let Some(ticket) = self.marker_sender else { return };
        let mut markers = self.late_markers.take_due(turn.leader_epoch(), turn.image());
        if markers.is_empty() && !self.markers.has_unsent() && !self.needs_producer_id {
            return;
        }
        self.marker_sender = None;
        let ids = self.markers.take_unsent();
        markers.extend(ids.into_iter().filter_map(|id| self.marker_job(id, turn)));
        let needs_producer_id = std::mem::take(&mut self.needs_producer_id);
        turn.answer(ticket, MarkerWork { markers, needs_producer_id });
    }

    fn marker_job(&self, id: Arc<str>, turn: &TransactionTurn) -> Option<MarkerJob> {
        let marker = self.transactions.get(&id)?.marker(turn.leader_epoch());
        let partitions: Vec<_> = self.markers.partitions(&id)?.iter().cloned().collect();
        let prepared_offset = self.markers.prepared_offset(&id)?;
        let job_id = MarkerJobId { coordinator_epoch: turn.leader_epoch(), prepared_offset };
        let scope = Arc::new(scope_of(&partitions, self.late_markers.of(&id), turn.image()));
        Some(MarkerJob { job_id, transactional_id: id, marker, partitions, scope })
    }

    /// Drops the owed markers that have lapsed, stores what has changed, and wakes the marker
    /// sender for those that are due.
    fn review_owed(&mut self, turn: &mut TransactionTurn) {
        if self.late_markers.is_empty() {
            return;
        }
        let now = turn.now();
        self.late_markers.review(turn.image(), now.is_clock_trusted.then_some(now.wall_time_ms));
        let mut delay_ms = OWED_INTERVAL_MS;
        for id in self.late_markers.unstored() {
            // Another record of a prepared transaction would have its markers written again. Its
            // completion stores the change.
            let Some(known) = self.transactions.get(id).filter(|it| !it.state.is_prepared()) else {
                continue;
            };
            if turn.records().iter().map(Record::size_bytes).sum::<usize>() > OWED_ROUND_SIZE_MAX {
                delay_ms = 0;
                break;
            }
            write_transaction(id, &Transaction { owed: self.owed_by(id), ..known.clone() }, turn);
        }
        turn.set_timer_in(TransactionTimer::Markers, 0);
        turn.set_timer_in(TransactionTimer::Owed, delay_ms);
    }

    fn owed_by(&self, id: &str) -> OwedMarkers {
        self.late_markers.of(id).cloned().unwrap_or_default()
    }

    /// Aborts transactions that have timed out.
    fn abort_timed_out(&mut self, turn: &mut TransactionTurn) {
        let now_ms = turn.now().monotonic_ms;
        let due = self.deadlines.iter().filter(|(_, deadline_ms)| **deadline_ms < now_ms);
        let due = due.map(|(id, _)| id.clone()).take(TRANSACTIONS_PER_ROUND_MAX);
        let due: Vec<Arc<str>> = due.collect();
        let is_last_round = due.len() < TRANSACTIONS_PER_ROUND_MAX;
        self.needs_producer_id = false;
        for id in due {
            let context = self.context(turn);
            let known = self.transactions.get(&id);
            let Some(open) = known.filter(|known| known.state == TransactionState::Ongoing) else {
                // The record that began the transaction was not appended.
                self.deadlines.remove(&id);
                continue;
            };
            match open.fence(context) {
                Ok(next) => {
                    let producer_id = open.producer.id;
                    tracing::info!(transactional_id = %id, producer_id, "transaction timed out");
                    self.write(&id, &next, turn);
                }
                Err(_) => self.needs_producer_id = true,
            }
        }
        if self.needs_producer_id {
            turn.set_timer_in(TransactionTimer::Markers, 0);
        }
        let interval_ms = self.settings.abort_interval_ms;
        let delay_ms = if is_last_round { interval_ms } else { NEXT_ROUND_MS };
        turn.set_timer_in(TransactionTimer::Timeouts, delay_ms);
    }

    /// Deletes transactional ids that nobody has used for long.
    fn expire_ids(&mut self, turn: &mut TransactionTurn) {
        let now = turn.now();
        if !now.is_clock_trusted {
            return turn.set_timer_in(TransactionTimer::Expiry, UNTRUSTED_CLOCK_RETRY_MS);
        }
        let expiration_ms = self.settings.id_expiration_ms;
        for (id, transaction) in &self.transactions {
            if transaction.is_expired(now.wall_time_ms, expiration_ms) {
                match records::tombstone(id) {
                    Ok(record) => turn.record(record),
                    Err(error) => log_encoding_error(id, &error),
                }
            }
            if turn.records().len() >= TRANSACTIONS_PER_ROUND_MAX {
                return turn.set_timer_in(TransactionTimer::Expiry, NEXT_ROUND_MS);
            }
        }
        turn.set_timer_in(TransactionTimer::Expiry, self.settings.expiry_interval_ms);
    }
}

/// The topics that can take the marker of a transaction now. One that lacks an earlier marker is
/// left out, so that this one is owed too, and follows it.
fn scope_of(
    partitions: &[TopicPartition],
    owed: Option<&OwedMarkers>,
    image: &MetadataImage,
) -> MarkerScope {
    let mut scope = MarkerScope::default();
    for same_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        let is_held_up = |name| owed.is_some_and(|owed| owed.holds_up(name, image));
        if let Some(topic) = same_topic.first().and_then(|name| image.topic(&name.topic))
            && !same_topic.iter().any(is_held_up)
        {
            scope.topic_ids.insert(topic.name.clone(), topic.id);
        }
    }
    scope
}

/// The finalized level of `transaction.version`.
fn transaction_version(turn: &TransactionTurn) -> i16 {
    turn.image().features.level(TRANSACTION_VERSION)
}

fn write_transaction(id: &str, transaction: &Transaction, turn: &mut TransactionTurn) {
    match records::encode(id, transaction, transaction_version(turn)) {
        Ok(record) => turn.record(record),
        Err(error) => log_encoding_error(id, &error),
    }
}

/// Cannot happen: texts come from requests, whose length limit is that of records.
fn log_encoding_error(id: &str, error: &WireError) {
    tracing::error!(transactional_id = id, %error, "cannot encode the record of a transaction");
}

impl StateMachine for TransactionShard {
    type Timer = TransactionTimer;
    type Response = MarkerWork;

    fn replay(&mut self, record: &Record, position: LogPosition) {
        let offset = position.offset;
        let decoded = match TransactionRecord::decode(record) {
            Ok(Some(decoded)) => decoded,
            Ok(None) => {
                tracing::debug!(offset, "skipped a record of an unknown type");
                return;
            }
            Err(error) => {
                tracing::error!(%error, offset, "skipped a transaction's record: cannot decode it");
                return;
            }
        };
        let TransactionRecord { transactional_id: id, transaction } = decoded;
        self.markers.replay(&id, transaction.as_ref(), offset);
        let none = OwedMarkers::default();
        self.late_markers.replay(&id, transaction.as_ref().map_or(&none, |it| &it.owed));
        let is_open = transaction.as_ref().is_some_and(|t| t.state == TransactionState::Ongoing);
        if !is_open {
            self.deadlines.remove(&id);
        }
        match transaction {
            Some(transaction) => self.transactions.insert(id, transaction),
            None => self.transactions.remove(&id),
        };
    }

    /// The records of this topic are never part of a transaction.
    fn replay_end_of_transaction(&mut self, _producer: Producer, _is_committed: bool) {}

    fn loaded(&mut self, turn: &mut TransactionTurn) {
        let now = turn.now();
        // Without a reliable clock, open transactions get their whole timeout again.
        let now_ms = if now.is_clock_trusted { now.wall_time_ms } else { i64::MIN };
        for (id, transaction) in &self.transactions {
            if let Some(left_ms) = transaction.time_left_ms(now_ms) {
                self.deadlines.insert(id.clone(), now.monotonic_ms.saturating_add(left_ms));
            }
        }
        let finished: Vec<Arc<str>> = self.markers.finished().cloned().collect();
        for id in finished {
            self.complete(&id, turn);
        }
        self.topics_changed(&TopicChanges::default(), turn);
        turn.set_timer_in(TransactionTimer::Timeouts, self.settings.abort_interval_ms);
        turn.set_timer_in(TransactionTimer::Expiry, self.settings.expiry_interval_ms);
    }

    fn due(&mut self, timer: TransactionTimer, turn: &mut TransactionTurn) {
        match timer {
            TransactionTimer::Markers => self.answer_marker_sender(turn),
            TransactionTimer::Completion(id) => {
                if self.markers.partitions(&id).is_some_and(BTreeSet::is_empty) {
                    self.complete(&id, turn);
                }
            }
            TransactionTimer::Owed => self.review_owed(turn),
            TransactionTimer::Timeouts => self.abort_timed_out(turn),
            TransactionTimer::Expiry => self.expire_ids(turn),
        }
    }

    /// A topic that is owed markers may be back, or gone for good.
    fn topics_changed(&mut self, _changes: &TopicChanges, turn: &mut TransactionTurn) {
        if !self.late_markers.is_empty() {
            turn.set_timer_in(TransactionTimer::Owed, 0);
        }
    }
}
