//! One partition of an internal topic while this broker leads it: runs the machine's turns, appends
//! what they decide, and keeps its timers and parked requests.
//!
//! `runtime` calls it. Each turn runs under the shard's lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::verification::Verification;
use ottla_machine::{
    Effects, Ids, LogPosition, Now, Producer, Record, StateMachine, Ticket, TimerChange, Turn,
    TurnOf, TurnTransaction,
};
use ottla_metadata::limits::{RECORDS_PER_TURN_SIZE_MAX, WAITING_REQUESTS_PER_SHARD_MAX};
use ottla_metadata::watcher::ImageHandle;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::BatchOptions;
use ottla_storage::log::producers::verification::FirstWrite;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::batches;
use super::replies::{Answer, Commit, DelayedReply, UncommittedReply, reply_error};
use super::timers::Timers;
use crate::replication::partition::{AppendRefused, Partition, TransactionMarker};

/// Delay after which a timer fires again if its turn could not be appended.
const TIMER_RETRY_MS: u64 = 500;

/// What the runtime adds to every turn.
pub(super) struct TurnContext<'a> {
    pub now: Now,
    /// Loaded under the shard's lock: a machine that has seen a change of topics must not see an
    /// older image afterwards.
    pub image: &'a ImageHandle,
    pub batch: BatchOptions,
    /// How long replies wait for the commit.
    pub commit_timeout: Duration,
}

pub(super) struct Shard<M: StateMachine> {
    pub partition: Arc<Partition>,
    /// The leadership that the shard was loaded for.
    pub leader_epoch: i32,
    state: Mutex<State<M>>,
    /// Notified when the next deadline changes and when the shard closes.
    pub changed: Notify,
}

enum State<M: StateMachine> {
    Loading,
    Active(Box<Active<M>>),
    Closed,
}

struct Active<M: StateMachine> {
    machine: M,
    timers: Timers<M::Timer>,
    parked: HashMap<Ticket, oneshot::Sender<Answer<M::Response>>>,
    next_ticket: u64,
    /// The offset after the last record that the machine has replayed.
    end_offset: i64,
}

impl<M: StateMachine> Shard<M> {
    /// A shard that is still loading.
    pub(crate) fn new(partition: Arc<Partition>, leader_epoch: i32) -> Self {
        let state = Mutex::new(State::Loading);
        Self { partition, leader_epoch, state, changed: Notify::new() }
    }

    /// Whether the partition is still in the leadership that the shard was loaded for.
    pub(crate) fn is_current(&self) -> bool {
        self.partition.leadership() == Some(self.leader_epoch)
    }

    pub(crate) fn is_active(&self) -> bool {
        matches!(&*self.state.lock(), State::Active(_))
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(&*self.state.lock(), State::Closed)
    }

    /// Starts to serve with a loaded machine, unless the shard was closed while it loaded.
    pub(crate) fn activate(&self, machine: M, end_offset: i64, context: &TurnContext<'_>) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Loading) {
            let (timers, parked) = (Timers::default(), HashMap::new());
            let mut active =
                Box::new(Active { machine, timers, parked, next_ticket: 0, end_offset });
            // Under the same lock, so that no request comes first. If the append fails, the
            // machine's timers repeat it: they are set in any case.
            let _ = active.turn(self, context, |machine, turn| machine.loaded(turn));
            *state = State::Active(active);
            self.changed.notify_one();
        }
    }

    /// Drops the machine. Parked requests are answered with NOT_COORDINATOR.
    pub(crate) fn close(&self) {
        let closed = std::mem::replace(&mut *self.state.lock(), State::Closed);
        drop(closed);
        self.changed.notify_one();
    }

    /// Answers parked requests with NOT_COORDINATOR if another leader was elected. The image that
    /// closes the shard can be late, because of a stalled disk or unreachable coordinators.
    pub(crate) fn release_if_replaced(&self) {
        let successor = self.partition.leading().and_then(|leading| leading.successor());
        if successor.is_some()
            && let State::Active(active) = &mut *self.state.lock()
        {
            active.parked.clear();
        }
    }

    /// Runs one turn and carries out its decision.
    pub(crate) fn turn<T>(
        &self,
        context: &TurnContext<'_>,
        decide: impl FnOnce(&mut M, &mut TurnOf<M>) -> T,
    ) -> Result<UncommittedReply<T>, ErrorCode> {
        self.with_active(|active| active.turn(self, context, decide))
    }

    /// Runs the turn of a request that the machine may answer later.
    pub(crate) fn park(
        &self,
        context: &TurnContext<'_>,
        decide: impl FnOnce(&mut M, Ticket, &mut TurnOf<M>),
    ) -> Result<DelayedReply<M::Response>, ErrorCode> {
        let (sender, receiver) = oneshot::channel();
        self.with_active(|active| {
            active.drop_abandoned();
            if active.parked.len() >= WAITING_REQUESTS_PER_SHARD_MAX {
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
            let ticket = Ticket(active.next_ticket);
            active.next_ticket += 1;
            active.parked.insert(ticket, sender);
            active.turn(self, context, |machine, turn| decide(machine, ticket, turn)).map(drop)
        })?;
        Ok(DelayedReply::new(receiver))
    }

    /// Reads the machine's state. The reply waits for the commit of every record in that state.
    pub(crate) fn read<T>(
        &self,
        commit_timeout: Duration,
        look: impl FnOnce(&M) -> T,
    ) -> Result<UncommittedReply<T>, ErrorCode> {
        self.with_active(|active| {
            let reply = look(&active.machine);
            Ok(UncommittedReply::new(reply, self.commit(active.end_offset, commit_timeout)))
        })
    }

    /// Appends the marker that ends a transaction, and applies it.
    pub(crate) fn append_marker(
        &self,
        marker: TransactionMarker,
        commit_timeout: Duration,
    ) -> Result<UncommittedReply<()>, ErrorCode> {
        self.with_active(|active| {
            let appended = self.partition.append_marker(marker, Some(self.leader_epoch));
            let appended = appended.map_err(|refused| self.refused(refused))?;
            let producer = Producer { id: marker.producer_id, epoch: marker.producer_epoch };
            active.machine.replay_end_of_transaction(producer, marker.is_committed);
            active.end_offset = appended.last_offset + 1;
            Ok(UncommittedReply::new((), self.commit(active.end_offset, commit_timeout)))
        })
    }

    /// Whether the transaction coordinator has to confirm a transaction before records of it are
    /// appended.
    pub(crate) fn verify_first_write(
        &self,
        producer: Producer,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, ErrorCode> {
        let Producer { id, epoch } = producer;
        self.with_active(|_| {
            let first_write = self.partition.first_write_of(id, epoch, supports_epoch_bump);
            first_write.map_err(|refused| self.refused(refused))
        })
    }

    /// Logs why the partition refused an append. Returns the error for the client.
    fn refused(&self, refused: AppendRefused) -> ErrorCode {
        let AppendRefused { code, message, .. } = refused;
        let (partition, message) = (self.partition.topic_partition(), message.unwrap_or_default());
        match code {
            // Producers and transaction coordinators that were replaced: fencing them is routine.
            ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidTxnState
            | ErrorCode::TransactionCoordinatorFenced => {
                tracing::debug!(%partition, %code, message, "refused part of a transaction");
            }
            _ => tracing::warn!(%partition, %code, message, "cannot append to an internal topic"),
        }
        reply_error(code)
    }

    fn commit(&self, offset: i64, timeout: Duration) -> Commit {
        let (partition, leader_epoch) = (self.partition.clone(), self.leader_epoch);
        Commit { partition, offset, leader_epoch, timeout }
    }

    /// The deadline of the next timer: `u64::MAX` if none is set, `None` if the shard is closed.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        match &*self.state.lock() {
            State::Active(active) => Some(active.timers.next_deadline().unwrap_or(u64::MAX)),
            State::Loading => Some(u64::MAX),
            State::Closed => None,
        }
    }

    /// Moves all deadlines.
    pub(crate) fn postpone(&self, delay_ms: u64) {
        // A shard that is not active has no timers.
        let _ = self.with_active(|active| {
            active.timers.postpone(delay_ms);
            Ok(())
        });
    }

    /// Fires the earliest timer that is due. Returns false if there is none.
    pub(crate) fn fire_due(&self, context: &TurnContext<'_>) -> bool {
        let now_ms = context.now.monotonic_ms;
        let fired = self.with_active(|active| {
            let Some(timer) = active.timers.take_due(now_ms) else { return Ok(false) };
            let fired = timer.clone();
            if let Err(error) = active.turn(self, context, |m, turn| m.due(timer, turn)) {
                let partition = self.partition.topic_partition();
                let retry_ms = TIMER_RETRY_MS;
                tracing::warn!(%partition, %error, retry_ms, "cannot append a timer's records");
                let retry_at_ms = now_ms.saturating_add(TIMER_RETRY_MS);
                active.timers.change(TimerChange::Set(fired, retry_at_ms));
            }
            Ok(true)
        });
        fired.unwrap_or(false)
    }

    /// Runs `work` under the lock if the shard serves. Wakes the task that fires the timers if the
    /// next deadline has changed.
    fn with_active<T>(
        &self,
        work: impl FnOnce(&mut Active<M>) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        let mut state = self.state.lock();
        match &mut *state {
            State::Active(active) => {
                let before = active.timers.next_deadline();
                let result = work(active);
                if active.timers.next_deadline() != before {
                    self.changed.notify_one();
                }
                result
            }
            State::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            State::Closed => Err(ErrorCode::NotCoordinator),
        }
    }
}

impl<M: StateMachine> Active<M> {
    fn turn<T>(
        &mut self,
        shard: &Shard<M>,
        context: &TurnContext<'_>,
        decide: impl FnOnce(&mut M, &mut TurnOf<M>) -> T,
    ) -> Result<UncommittedReply<T>, ErrorCode> {
        let turn = Turn::new(context.now, context.image.load(), Ids::Random);
        let mut turn = turn.with_leader_epoch(shard.leader_epoch);
        let reply = decide(&mut self.machine, &mut turn);
        let commit = self.carry_out(shard, context, turn);
        commit.map(|commit| UncommittedReply::new(reply, commit))
    }

    fn carry_out(
        &mut self,
        shard: &Shard<M>,
        context: &TurnContext<'_>,
        turn: TurnOf<M>,
    ) -> Result<Commit, ErrorCode> {
        let transaction = turn.transaction();
        let Effects { records, answers, timers } = turn.into_effects();
        let appended = match records.is_empty() {
            true => Ok(()),
            false => self.append(shard, context, &records, transaction),
        };
        // Even without records, the decision may follow from some that are not committed yet.
        let commit = appended.map(|()| shard.commit(self.end_offset, context.commit_timeout));
        self.timers.carry_out(timers, commit.is_ok());
        for (ticket, response) in answers {
            if let Some(sender) = self.parked.remove(&ticket) {
                let commit = commit.clone();
                // Fails if the client has disconnected.
                let _ = sender.send(commit.map(|commit| UncommittedReply::new(response, commit)));
            }
        }
        commit
    }

    /// Appends the records of a turn as one write, then replays them.
    fn append(
        &mut self,
        shard: &Shard<M>,
        context: &TurnContext<'_>,
        records: &[Record],
        transaction: Option<TurnTransaction>,
    ) -> Result<(), ErrorCode> {
        let size: usize = records.iter().map(Record::size_bytes).sum();
        if size > RECORDS_PER_TURN_SIZE_MAX {
            return Err(reply_error(ErrorCode::MessageTooLarge));
        }
        let partition = &shard.partition;
        let size_max = partition.log().config().max_message_bytes;
        let size_max = usize::try_from(size_max).unwrap_or(usize::MAX);
        let timestamp_ms = context.now.wall_time_ms;
        let producer = transaction.map(|transaction| transaction.producer);
        let verification = transaction.map_or(Verification::NotNeeded, |t| t.verification);
        let options = batches::options_for(producer, context.batch);
        let encoded = batches::encode(records, options, timestamp_ms, size_max);
        let encoded = encoded.map_err(|_| reply_error(ErrorCode::MessageTooLarge))?;
        let appended = partition.append_own(encoded, shard.leader_epoch, verification);
        let appended = appended.map_err(|refused| shard.refused(refused))?;
        for (offset, record) in (appended.base_offset..).zip(records) {
            let position = LogPosition { offset, timestamp_ms, transaction: producer };
            self.machine.replay(record, position);
        }
        self.end_offset = appended.last_offset + 1;
        Ok(())
    }

    /// Drops the parked requests of disconnected clients once the shard is full.
    fn drop_abandoned(&mut self) {
        if self.parked.len() >= WAITING_REQUESTS_PER_SHARD_MAX {
            self.parked.retain(|_, sender| !sender.is_closed());
        }
    }
}
