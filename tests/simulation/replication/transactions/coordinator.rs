//! The transaction coordinator: runs the product's state machine over a simulated partition of
//! `__transaction_state`, as the runtime of internal topics does.
//!
//! The shard is that state machine. A turn is one call of it, which collects records to append,
//! timer changes, and answers to parked requests. Only the marker sender parks a request here: it
//! asks for markers to write, and gets its answer when there are some.

use std::sync::Arc;

use ottla_broker::internal_topics::timers::Timers;
use ottla_broker::transactions::settings::TransactionSettings;
use ottla_broker::transactions::shard::TransactionTimer;
use ottla_broker::transactions::{TransactionRefusal, TransactionShard, TransactionTurn};
use ottla_machine::Effects;
use ottla_machine::{Ids, LogPosition, Now, Record, StateMachine, Ticket, TimerChange};
use ottla_metadata::features::{FinalizedLevels, TRANSACTION_VERSION};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::messages::records::transaction_log::{TransactionLogKey, TransactionLogValue};

use super::replicated_log::ReplicatedLog;
use super::*;

/// Wall time at the start, so that it differs from the monotonic clock.
const WALL_START_MS: i64 = 1_000_000;

/// Delay before a timer whose records were not appended fires again.
const TIMER_RETRY_MS: u64 = 50;

pub(super) struct CoordinatorLeader {
    log: ReplicatedLog<(Record, LogPosition)>,
    shard: TransactionShard,
    settings: Arc<TransactionSettings>,
    /// The cluster's metadata, which here holds only `transaction.version`.
    pub(super) image: Arc<MetadataImage>,
    timers: Timers<TransactionTimer>,
    now_ms: u64,
    /// The end of the log when this leader began.
    loaded_end: usize,
    next_producer_id: i64,
    next_ticket: u64,
    is_sender_waiting: bool,
    /// Answers to the marker sender, which leave when everything so far is committed.
    answers: Vec<MarkerWork>,
    /// Too few replicas are in sync.
    pub(super) refuses_appends: bool,
}

impl CoordinatorLeader {
    /// With this finalized `transaction.version`.
    pub(super) fn new(version: i16) -> Self {
        let mut features = FinalizedLevels::default();
        features.set.insert(TRANSACTION_VERSION.to_owned(), version);
        let settings = TransactionSettings { abort_interval_ms: 50, ..Default::default() };
        let settings = Arc::new(settings);
        let mut coordinator = Self {
            log: ReplicatedLog::default(),
            shard: TransactionShard::new(settings.clone()),
            settings,
            image: Arc::new(MetadataImage { features, ..MetadataImage::default() }),
            timers: Timers::default(),
            now_ms: 0,
            loaded_end: 0,
            next_producer_id: 1000,
            next_ticket: 0,
            is_sender_waiting: false,
            answers: Vec::new(),
            refuses_appends: false,
        };
        coordinator.load();
        coordinator
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        self.log.leader_epoch()
    }

    pub(super) fn end(&self) -> usize {
        self.log.end()
    }

    pub(super) fn high_watermark(&self) -> usize {
        self.log.high_watermark()
    }

    pub(super) fn commit(&mut self, end: usize) {
        self.log.commit(end);
    }

    /// Another replica with the records before `end` leads.
    pub(super) fn elect(&mut self, end: usize) {
        self.log.elect(end);
        self.load();
    }

    fn load(&mut self) {
        self.shard = TransactionShard::new(self.settings.clone());
        for (record, position) in self.log.entries() {
            self.shard.replay(record, *position);
        }
        self.timers = Timers::default();
        self.answers.clear();
        self.is_sender_waiting = false;
        self.loaded_end = self.log.end();
        // If the append fails, the timers repeat it.
        let _ = self.turn(|shard, turn| shard.loaded(turn));
        self.ask_for_work();
    }

    /// Adds a transactional id whose producer has this epoch.
    pub(super) fn add_id(&mut self, transactional_id: &str, producer_epoch: i16) {
        let key = TransactionLogKey { transactional_id: transactional_id.into() };
        let value = TransactionLogValue {
            producer_id: self.next_producer_id,
            previous_producer_id: -1,
            next_producer_id: -1,
            producer_epoch,
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            transaction_partitions: None,
            transaction_last_update_timestamp_ms: WALL_START_MS,
            transaction_start_timestamp_ms: -1,
            ..TransactionLogValue::default()
        };
        self.next_producer_id += 1;
        if let Ok(record) = Record::new(TransactionLogKey::TYPE, &key, 1, &value) {
            self.append(record);
        }
    }

    fn wall_time_ms(&self) -> i64 {
        WALL_START_MS + self.now_ms as i64
    }

    fn append(&mut self, record: Record) {
        let offset = self.log.end() as i64;
        let timestamp_ms = self.wall_time_ms();
        let position = LogPosition { offset, timestamp_ms, transaction: None };
        self.shard.replay(&record, position);
        self.log.append((record, position));
    }

    /// Runs a turn: decide, append, replay.
    pub(super) fn turn<T>(
        &mut self,
        decide: impl FnOnce(&mut TransactionShard, &mut TransactionTurn) -> T,
    ) -> Result<T, ErrorCode> {
        let now = Now {
            monotonic_ms: self.now_ms,
            wall_time_ms: self.wall_time_ms(),
            is_clock_trusted: true,
        };
        let turn = TransactionTurn::new(now, self.image.clone(), Ids::Counted(1));
        let mut turn = turn.with_leader_epoch(self.log.leader_epoch());
        let reply = decide(&mut self.shard, &mut turn);
        let Effects { records, answers, timers, .. } = turn.into_effects();
        let fails = self.refuses_appends && !records.is_empty();
        // After a failed append, timers are set but not cancelled.
        self.timers.carry_out(timers, !fails);
        if fails {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        records.into_iter().for_each(|record| self.append(record));
        for (_, work) in answers {
            self.is_sender_waiting = false;
            self.answers.push(work);
        }
        Ok(reply)
    }

    /// Runs a request, and gives the shard new producer ids as long as it needs one.
    pub(super) fn request<T, F>(&mut self, decide: F) -> Result<T, ErrorCode>
    where
        F: Fn(&mut TransactionShard, &mut TransactionTurn) -> Result<T, TransactionRefusal>,
    {
        loop {
            match self.turn(&decide)? {
                Ok(response) => return Ok(response),
                Err(TransactionRefusal::Code(code)) => return Err(code),
                Err(TransactionRefusal::NeedsProducerId) => self.supply_producer_id(),
            }
        }
    }

    pub(super) fn supply_producer_id(&mut self) {
        self.shard.supply_producer_id(self.next_producer_id);
        self.next_producer_id += 1;
    }

    /// The marker sender asks for work, unless it waits for an answer already.
    pub(super) fn ask_for_work(&mut self) {
        if std::mem::replace(&mut self.is_sender_waiting, true) {
            return;
        }
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        // Such a turn has no records, so it cannot fail.
        let _ = self.turn(|shard, turn| shard.take_marker_work(ticket, turn));
    }

    pub(super) fn take_answers(&mut self) -> Vec<MarkerWork> {
        std::mem::take(&mut self.answers)
    }

    /// Whether the outcome at this offset was decided by an earlier leader.
    pub(super) fn is_inherited(&self, prepared_offset: i64) -> bool {
        prepared_offset < self.loaded_end as i64
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.timers.next_deadline()
    }

    pub(super) fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    pub(super) fn fire_due(&mut self) {
        while let Some(timer) = self.timers.take_due(self.now_ms) {
            let fired = timer.clone();
            if self.turn(|shard, turn| shard.due(timer, turn)).is_err() {
                let deadline_ms = self.now_ms + TIMER_RETRY_MS;
                self.timers.change(TimerChange::Set(fired, deadline_ms));
            }
        }
    }

    pub(super) fn shard(&self) -> &TransactionShard {
        &self.shard
    }
}
