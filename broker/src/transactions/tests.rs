//! One shard without log, network or clock: how it carries out the decisions of its transactions.
//! `random` runs many transactions of several clients against it.

mod owed;
mod random;

use std::collections::BTreeMap;

use ottla_common::types::TopicPartition;
use ottla_machine::Effects;
use ottla_machine::{Ids, LogPosition, Now, Producer, Record, StateMachine, Ticket, TimerChange};
use ottla_metadata::features::{FinalizedLevels, TRANSACTION_VERSION};
use ottla_metadata::image::MetadataImage;

use super::records::TransactionRecord;
use super::shard::TransactionTimer;
use super::transaction::{LAST_CLIENT_EPOCH, Transaction};
use super::*;
use crate::internal_topics::timers::Timers;

/// Wall time at the start, so that it differs from the monotonic clock.
const WALL_START_MS: i64 = 1_000_000;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A shard and what the runtime does for it.
struct World {
    settings: Arc<TransactionSettings>,
    shard: TransactionShard,
    image: Arc<MetadataImage>,
    leader_epoch: i32,
    timers: Timers<TransactionTimer>,
    log: Vec<(Record, LogPosition)>,
    now_ms: u64,
    is_clock_trusted: bool,
    appends_fail: bool,
    next_producer_id: i64,
    next_ticket: u64,
    /// What the marker sender has received.
    work: Vec<MarkerWork>,
}

impl World {
    /// With this finalized `transaction.version`.
    fn new(version: i16) -> Self {
        Self::with_settings(version, TransactionSettings::default())
    }

    fn with_settings(version: i16, settings: TransactionSettings) -> Self {
        let settings = Arc::new(settings);
        let mut world = Self {
            shard: TransactionShard::new(settings.clone()),
            settings,
            image: Arc::default(),
            leader_epoch: 0,
            timers: Timers::default(),
            log: Vec::new(),
            now_ms: 0,
            is_clock_trusted: true,
            appends_fail: false,
            next_producer_id: 1000,
            next_ticket: 0,
            work: Vec::new(),
        };
        world.finalize(version);
        world.load();
        world
    }

    fn finalize(&mut self, version: i16) {
        let set = BTreeMap::from([(TRANSACTION_VERSION.to_owned(), version)]);
        let features = FinalizedLevels { set, epoch: 1, ..FinalizedLevels::default() };
        self.image = Arc::new(MetadataImage { features, ..MetadataImage::default() });
    }

    fn replayed(&self) -> TransactionShard {
        let mut shard = TransactionShard::new(self.settings.clone());
        for (record, position) in &self.log {
            shard.replay(record, *position);
        }
        shard
    }

    /// Another leadership begins. Its shard has the same state as the last one.
    fn load(&mut self) {
        let shard = self.replayed();
        assert_eq!(shard.transactions, self.shard.transactions);
        self.shard = shard;
        self.leader_epoch += 1;
        self.timers = Timers::default();
        // If the append fails, the timers repeat it.
        let _ = self.turn(|shard, turn| shard.loaded(turn));
    }

    /// Appends a state that took long to reach, and loads it.
    fn preset(&mut self, id: &str, transaction: &Transaction) {
        let record = records::encode(id, transaction, 2).unwrap();
        let position = self.next_position();
        self.shard.replay(&record, position);
        self.log.push((record, position));
        self.load();
    }

    fn wall_time_ms(&self) -> i64 {
        WALL_START_MS + i64::try_from(self.now_ms).unwrap()
    }

    fn next_position(&self) -> LogPosition {
        let offset = i64::try_from(self.log.len()).unwrap();
        LogPosition { offset, timestamp_ms: self.wall_time_ms(), transaction: None }
    }

    /// Runs a turn like the runtime: decide, append, replay, answer.
    fn turn<T>(
        &mut self,
        decide: impl FnOnce(&mut TransactionShard, &mut TransactionTurn) -> T,
    ) -> Result<T, ErrorCode> {
        let now = Now {
            monotonic_ms: self.now_ms,
            wall_time_ms: self.wall_time_ms(),
            is_clock_trusted: self.is_clock_trusted,
        };
        let turn = TransactionTurn::new(now, self.image.clone(), Ids::Counted(1));
        let mut turn = turn.with_leader_epoch(self.leader_epoch);
        let reply = decide(&mut self.shard, &mut turn);
        let Effects { records, answers, timers, .. } = turn.into_effects();
        assert!(records.is_empty() || answers.is_empty(), "a failed append would lose the work");
        let fails = self.appends_fail && !records.is_empty();
        self.timers.carry_out(timers, !fails);
        if fails {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        for record in records {
            self.check_transition(&record);
            let position = self.next_position();
            self.shard.replay(&record, position);
            self.log.push((record, position));
        }
        self.work.extend(answers.into_iter().map(|(_, work)| work));
        Ok(reply)
    }

    /// Checks that a record leads from one state to another as Kafka allows it.
    fn check_transition(&self, record: &Record) {
        use TransactionState::{
            CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
        };
        let record = TransactionRecord::decode(record).unwrap().unwrap();
        let known = self.shard.transactions.get(&record.transactional_id);
        let before = known.map_or(Empty, |transaction| transaction.state);
        let is_idle = matches!(before, Empty | CompleteCommit | CompleteAbort);
        let now = record.transaction.as_ref().map(|transaction| transaction.state);
        let is_allowed = match now {
            None | Some(Empty) => is_idle,
            Some(Ongoing) => is_idle || before == Ongoing,
            Some(PrepareCommit) => before == Ongoing,
            Some(PrepareAbort) => is_idle || before == Ongoing,
            Some(CompleteCommit) => before == PrepareCommit,
            Some(CompleteAbort) => before == PrepareAbort,
            Some(TransactionState::Dead | TransactionState::PrepareEpochFence) => false,
        };
        let stores_owed = known.zip(record.transaction.as_ref()).is_some_and(|(known, next)| {
            !before.is_prepared() && known.state == next.state && known.owed != next.owed
        });
        assert!(is_allowed || stores_owed, "{before:?} to {now:?}");
    }

    /// Time passes, and due timers fire.
    fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        while let Some(deadline_ms) = self.timers.next_deadline().filter(|at_ms| *at_ms <= end_ms) {
            self.now_ms = self.now_ms.max(deadline_ms);
            let Some(timer) = self.timers.take_due(self.now_ms) else { break };
            let fired = timer.clone();
            if self.turn(|shard, turn| shard.due(timer, turn)).is_err() {
                self.timers.change(TimerChange::Set(fired, self.now_ms + 500));
            }
        }
        self.now_ms = end_ms;
    }

    /// Runs a request, and gives the shard new producer ids as long as it needs one.
    fn request<T, F>(&mut self, decide: F) -> Result<T, ErrorCode>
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

    fn supply_producer_id(&mut self) {
        let id = self.next_producer_id;
        self.next_producer_id += 1;
        self.turn(|shard, _| shard.supply_producer_id(id)).unwrap();
    }

    fn init(&mut self, id: &str, current: Option<Producer>) -> Result<Producer, ErrorCode> {
        self.init_with_timeout(id, current, 60_000)
    }

    fn init_with_timeout(
        &mut self,
        transactional_id: &str,
        current: Option<Producer>,
        timeout_ms: i32,
    ) -> Result<Producer, ErrorCode> {
        let request = InitTransactions { transactional_id, timeout_ms, current };
        self.request(|shard, turn| shard.init_producer_id(&request, turn))
    }

    fn add(&mut self, id: &str, producer: Producer, partitions: &[i32]) -> Result<(), ErrorCode> {
        let partitions: Vec<_> = partitions.iter().map(|number| partition(*number)).collect();
        let change = TransactionalProducer { transactional_id: id, producer };
        self.request(|shard, turn| shard.add_partitions(&change, &partitions, turn))
    }

    fn end(
        &mut self,
        id: &str,
        producer: Producer,
        end: EndOfTransaction,
    ) -> Result<Producer, ErrorCode> {
        let change = TransactionalProducer { transactional_id: id, producer };
        self.request(|shard, turn| shard.end(&change, end, turn))
    }

    /// The marker sender asks for work.
    fn ask_for_work(&mut self) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.turn(|shard, turn| shard.take_marker_work(ticket, turn)).unwrap();
    }

    /// The markers of a job are written, as far as these partitions go.
    fn acknowledge(&mut self, job: &MarkerJob, partitions: &[TopicPartition]) {
        self.report(job, partitions, true);
    }

    fn report(&mut self, job: &MarkerJob, partitions: &[TopicPartition], is_written: bool) {
        let marker = job.marker;
        let written = WrittenMarkers {
            job_id: job.job_id,
            transactional_id: &job.transactional_id,
            producer: Producer { id: marker.producer_id, epoch: marker.producer_epoch },
            partitions,
            scope: &job.scope,
            is_written,
        };
        // If the append fails, the shard's timer repeats it.
        let _ = self.turn(|shard, turn| shard.markers_written(&written, turn));
    }

    /// The only job that the marker sender has received since the last call.
    fn only_job(&mut self) -> MarkerJob {
        let work = std::mem::take(&mut self.work);
        let mut jobs: Vec<MarkerJob> = work.into_iter().flat_map(|work| work.markers).collect();
        assert_eq!(jobs.len(), 1, "{jobs:?}");
        jobs.remove(0)
    }

    fn state(&self, id: &str) -> Option<TransactionState> {
        self.shard.describe(id).map(|described| described.state)
    }
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new("t", number)
}

const COMMIT: EndOfTransaction = EndOfTransaction { is_committed: true, bumps_epoch: true };
const ABORT: EndOfTransaction = EndOfTransaction { is_committed: false, bumps_epoch: true };
const OLD_COMMIT: EndOfTransaction = EndOfTransaction { is_committed: true, bumps_epoch: false };

#[test]
fn a_transaction_completes_when_every_partition_has_its_marker() {
    let mut world = World::new(2);
    let producer = world.init("id", None).unwrap();
    assert_eq!(producer, Producer { id: 1000, epoch: 0 });
    world.add("id", producer, &[1, 2]).unwrap();
    world.ask_for_work();
    assert!(world.work.is_empty(), "nothing is decided yet");
    let next = world.end("id", producer, COMMIT).unwrap();
    assert_eq!(next, Producer { id: 1000, epoch: 1 });
    assert_eq!(world.add("id", next, &[3]), Err(ErrorCode::ConcurrentTransactions));
    world.pass(0);
    let job = world.only_job();
    assert_eq!(job.partitions, [partition(1), partition(2)]);
    assert_eq!((job.marker.producer_epoch, job.marker.is_committed), (1, true));
    assert_eq!(job.marker.coordinator_epoch, world.leader_epoch);

    world.acknowledge(&job, &[partition(1)]);
    let described = world.shard.describe("id").unwrap();
    assert_eq!(described.state, TransactionState::PrepareCommit);
    assert_eq!(Vec::from_iter(described.partitions), [partition(2)]);
    world.acknowledge(&job, &[partition(1), partition(2)]);
    assert_eq!(world.state("id"), Some(TransactionState::CompleteCommit));
    let records = world.log.len();
    world.acknowledge(&job, &[partition(2)]);
    assert_eq!(world.log.len(), records, "a repeated acknowledgement has no effect");
    world.add("id", next, &[3]).unwrap();
}

#[test]
fn an_acknowledgement_never_counts_for_the_next_transaction() {
    // Both transactions have the same epoch.
    let mut world = World::new(1);
    let producer = world.init("id", None).unwrap();
    let mut jobs = Vec::new();
    for _ in 0..2 {
        world.add("id", producer, &[1]).unwrap();
        world.end("id", producer, OLD_COMMIT).unwrap();
        world.ask_for_work();
        let job = world.only_job();
        if jobs.is_empty() {
            world.acknowledge(&job, &job.partitions);
        }
        jobs.push(job);
    }
    assert_eq!(jobs[0].marker, jobs[1].marker);
    world.acknowledge(&jobs[0], &[partition(1)]);
    assert_eq!(world.state("id"), Some(TransactionState::PrepareCommit));
    world.acknowledge(&jobs[1], &[partition(1)]);
    assert_eq!(world.state("id"), Some(TransactionState::CompleteCommit));
}

#[test]
fn a_new_coordinator_writes_all_markers_again() {
    let mut world = World::new(1);
    let producer = world.init("id", None).unwrap();
    world.add("id", producer, &[1, 2]).unwrap();
    world.end("id", producer, OLD_COMMIT).unwrap();
    world.ask_for_work();
    let earlier = world.only_job();
    world.acknowledge(&earlier, &[partition(1)]);
    world.load();
    world.ask_for_work();
    let job = world.only_job();
    assert_eq!(job.partitions, earlier.partitions);
    // Its own markers are still on their way, and would end the next transaction.
    world.acknowledge(&earlier, &[partition(1), partition(2)]);
    assert_eq!(world.state("id"), Some(TransactionState::PrepareCommit));
    world.acknowledge(&job, &job.partitions);
    assert_eq!(world.state("id"), Some(TransactionState::CompleteCommit));
}

#[test]
fn work_that_did_not_arrive_is_given_out_again() {
    let mut world = World::new(2);
    let producer = world.init("id", None).unwrap();
    world.add("id", producer, &[1]).unwrap();
    world.end("id", producer, COMMIT).unwrap();
    world.ask_for_work();
    let lost = world.only_job();
    world.ask_for_work();
    assert!(world.work.is_empty(), "each marker is given out once");
    world.turn(|shard, _| shard.return_marker_work()).unwrap();
    world.ask_for_work();
    assert_eq!(world.work.remove(0), MarkerWork::default(), "for the abandoned request");
    assert_eq!(world.only_job(), lost);
}

#[test]
fn a_failed_append_changes_nothing() {
    let mut world = World::new(2);
    let producer = world.init("id", None).unwrap();
    world.add("id", producer, &[1]).unwrap();
    let before = world.shard.transactions.clone();
    world.appends_fail = true;
    let unavailable = Err(ErrorCode::CoordinatorNotAvailable);
    for _ in 0..3 {
        assert_eq!(world.end("id", producer, COMMIT), unavailable);
        assert_eq!(world.init("id", None), unavailable, "the epoch is not raised");
        assert_eq!(world.add("id", producer, &[2]), Err(ErrorCode::CoordinatorNotAvailable));
    }
    assert_eq!(world.shard.transactions, before);
    world.ask_for_work();
    world.pass(1_000);
    assert!(world.work.is_empty());
    world.appends_fail = false;
    assert_eq!(world.end("id", producer, COMMIT), Ok(Producer { epoch: 1, ..producer }));
}

#[test]
fn the_end_of_a_transaction_is_written_until_it_succeeds() {
    let mut world = World::new(2);
    let producer = world.init("id", None).unwrap();
    world.add("id", producer, &[1]).unwrap();
    world.end("id", producer, COMMIT).unwrap();
    world.ask_for_work();
    let job = world.only_job();
    world.appends_fail = true;
    world.acknowledge(&job, &job.partitions);
    world.pass(5_000);
    assert_eq!(world.state("id"), Some(TransactionState::PrepareCommit));
    world.appends_fail = false;
    world.pass(1_000);
    assert_eq!(world.state("id"), Some(TransactionState::CompleteCommit));
}

#[test]
fn an_empty_transaction_needs_no_markers() {
    let mut world = World::new(2);
    let producer = world.init("id", None).unwrap();
    world.ask_for_work();
    let next = world.end("id", producer, ABORT).unwrap();
    assert_eq!(next, Producer { epoch: 1, ..producer });
    assert_eq!(world.state("id"), Some(TransactionState::CompleteAbort));
    world.pass(1_000);
    assert!(world.work.is_empty());
    assert_eq!(world.end("id", producer, ABORT), Ok(next), "a retry");
}

#[test]
fn a_transaction_times_out_after_its_first_partition() {
    for version in [0, 1, 2] {
        let mut world = World::new(version);
        let producer = world.init("id", None).unwrap();
        world.pass(30_000);
        world.add("id", producer, &[1]).unwrap();
        world.pass(30_000);
        world.add("id", producer, &[2]).unwrap();
        // A new coordinator continues to count.
        world.load();
        world.pass(29_000);
        assert_eq!(world.state("id"), Some(TransactionState::Ongoing));
        world.pass(12_000);
        assert_eq!(world.state("id"), Some(TransactionState::PrepareAbort));
        world.ask_for_work();
        let job = world.only_job();
        assert_eq!((job.marker.producer_epoch, job.marker.is_committed), (1, false));
        world.acknowledge(&job, &job.partitions);
        assert_eq!(world.add("id", producer, &[3]), Err(ErrorCode::ProducerFenced));
    }
}

#[test]
fn two_phase_commits_do_not_time_out() {
    let settings = TransactionSettings { two_phase_commit: true, ..Default::default() };
    let mut world = World::with_settings(2, settings);
    let producer = world.init_with_timeout("id", None, i32::MAX).unwrap();
    world.add("id", producer, &[1]).unwrap();
    world.pass(DAY_MS);
    world.load();
    world.pass(DAY_MS);
    assert_eq!(world.state("id"), Some(TransactionState::Ongoing));
}

/// A state in the last epoch that clients get.
fn exhausted(world: &mut World) -> Producer {
    let producer = world.init("id", None).unwrap();
    let mut transaction = world.shard.transactions["id"].clone();
    transaction.producer.epoch = LAST_CLIENT_EPOCH;
    world.preset("id", &transaction);
    Producer { epoch: LAST_CLIENT_EPOCH, ..producer }
}

#[test]
fn a_timeout_in_the_last_epoch_asks_the_marker_sender_for_a_producer_id() {
    let mut world = World::new(2);
    let producer = exhausted(&mut world);
    world.add("id", producer, &[1]).unwrap();
    world.ask_for_work();
    world.pass(80_000);
    assert_eq!(world.state("id"), Some(TransactionState::Ongoing));
    assert_eq!(world.work, [MarkerWork { markers: Vec::new(), needs_producer_id: true }]);
    world.work.clear();
    world.supply_producer_id();
    world.pass(10_000);
    world.ask_for_work();
    let job = world.only_job();
    assert_eq!(job.marker.producer_epoch, i16::MAX);
    world.acknowledge(&job, &job.partitions);
    assert_eq!(world.init("id", None), Ok(Producer { id: 1001, epoch: 1 }));
}

#[test]
fn the_next_producer_waits_for_the_markers_of_the_last_one() {
    let mut world = World::new(2);
    let producer = exhausted(&mut world);
    world.add("id", producer, &[1]).unwrap();
    let next = world.end("id", producer, COMMIT).unwrap();
    assert_eq!(next, Producer { id: 1001, epoch: 0 });
    assert_eq!(world.add("id", next, &[1]), Err(ErrorCode::ConcurrentTransactions));
    assert_eq!(world.end("id", next, ABORT), Err(ErrorCode::ConcurrentTransactions));
    assert_eq!(world.init("id", Some(next)), Err(ErrorCode::ConcurrentTransactions));
    world.ask_for_work();
    let job = world.only_job();
    world.acknowledge(&job, &job.partitions);
    assert_eq!(world.end("id", producer, COMMIT), Ok(next), "a retry");
    world.add("id", next, &[1]).unwrap();
}

#[test]
fn a_retried_init_gets_its_epoch_from_a_new_coordinator() {
    for version in [0, 1, 2] {
        let mut world = World::new(version);
        let producer = world.init("id", None).unwrap();
        let bumped = world.init("id", Some(producer)).unwrap();
        assert_eq!(bumped, Producer { epoch: 1, ..producer });
        world.load();
        assert_eq!(world.init("id", Some(producer)), Ok(bumped));
    }
}

#[test]
fn unused_ids_expire_if_the_clock_is_reliable() {
    let mut world = World::new(2);
    world.init("idle", None).unwrap();
    world.pass(6 * DAY_MS);
    world.init("used", None).unwrap();
    world.is_clock_trusted = false;
    world.pass(2 * DAY_MS);
    assert_eq!(world.shard.list().len(), 2);
    world.is_clock_trusted = true;
    world.pass(DAY_MS / 24);
    let listed = world.shard.list();
    let names: Vec<&str> = listed.iter().map(|listed| &*listed.transactional_id).collect();
    assert_eq!(names, ["used"]);
    let producer = Producer { id: 1000, epoch: 0 };
    assert_eq!(world.add("idle", producer, &[1]), Err(ErrorCode::InvalidProducerIdMapping));
    assert_eq!(world.end("idle", producer, ABORT), Err(ErrorCode::InvalidProducerIdMapping));
    world.load();
}

#[test]
fn invalid_requests_are_refused() {
    let mut world = World::new(2);
    assert_eq!(world.init("", None), Err(ErrorCode::InvalidRequest));
    for timeout_ms in [-1, 0, 900_001, i32::MAX] {
        let refused = world.init_with_timeout("id", None, timeout_ms);
        assert_eq!(refused, Err(ErrorCode::InvalidTransactionTimeout));
    }
    let change =
        TransactionalProducer { transactional_id: "id", producer: Producer { id: 1, epoch: 0 } };
    let verified = world.shard.verify_partitions(&change, &[partition(1)], &world.image);
    assert_eq!(verified, Err(ErrorCode::InvalidProducerIdMapping));
    assert!(world.log.is_empty() && world.shard.describe("id").is_none());
}
