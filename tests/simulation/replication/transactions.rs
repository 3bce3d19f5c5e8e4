//! Transactions over several partitions. A seed decides everything that happens and everything that
//! fails.
//!
//! Producers share transactional ids, replace each other, are suspended, and die. Their requests
//! may be held back until a later transaction. Leaders of partitions and the transaction
//! coordinator fail at any step, and the next ones lack records that were not committed.
//!
//! The product's own code runs here: the state machines of the transaction coordinator and of the
//! group coordinator, and the rules of a log for producers and markers. Simulated are the logs
//! ([`ReplicatedLog`](replicated_log::ReplicatedLog)), the messages, the clients, and what brokers
//! do between them: sending markers, and verifying the first write of a transaction. Logs are
//! numbered: the data partitions, then `OFFSETS` and `STATE`.
//!
//! Only with an epoch for each transaction (KIP-890) can a server tell a request of an earlier
//! transaction from one of the current. Clients without it depend on their connection, which does
//! not deliver a request after the next one; so `Call::may_be_late` is false for those requests.

mod clients;
mod coordinator;
mod faults;
mod leader;
mod markers;
mod readers;
mod replicated_log;
mod requests;
#[cfg(test)]
mod scenarios;
mod servers;

use std::collections::{BTreeMap, BTreeSet};

use ottla_broker::replication::partition::{FirstWrite, Verification, VerificationGuard};
use ottla_broker::transactions::MarkerWork;
use ottla_machine::Producer;
use ottla_protocol::ErrorCode;

use crate::Simulation;
use crate::world::BrokenInvariant;
use clients::Client;
use markers::Delivery;
use servers::Servers;

/// Partitions with records.
const DATA_PARTITIONS: usize = 3;

/// The logs after those: the partitions of `__consumer_offsets` and `__transaction_state`.
const OFFSETS: usize = DATA_PARTITIONS;
const STATE: usize = DATA_PARTITIONS + 1;

/// Durations, in milliseconds.
const TRANSACTION_TIMEOUT_MS: i32 = 400;
/// After this time, a request without an answer is repeated. Messages that are neither lost nor
/// late are answered by then.
const RETRY: u64 = 150;
const LATE_MAX: u64 = 1_500;
/// How long clients begin transactions after the last fault.
const LAST_TRANSACTIONS: u64 = 500;
/// How long the run continues after the last fault.
const SETTLING: u64 = 4_000;

/// Deliberate bugs in what the simulator does around the product's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionBug {
    /// Markers are sent before the record that decided the outcome is committed. A new coordinator
    /// may lack it, and decide otherwise.
    EarlyMarkers,
    /// A new coordinator aborts what the one before it decided to commit.
    OutcomeChanges,
    /// A transaction counts as complete when its markers are sent, not when they are written.
    SentIsWritten,
    /// A repeated marker ends the next transaction, too (KAFKA-19999).
    LateMarker,
    /// A leader accepts markers of a coordinator that was replaced.
    FormerCoordinator,
    /// The last stable offset is the high watermark.
    HighWatermarkIsStable,
    /// A fetch lists one aborted transaction of each producer, though it has records of several.
    OneAbortPerProducer,
    /// A leader appends the first write of a transaction whatever the coordinator says (KIP-890).
    NoVerification,
    /// A leader does not notice that a transaction ended while it was verified (KAFKA-14884).
    NoGuard,
    /// InitProducerId gives a new client the epoch of the one before it.
    FenceKeepsEpoch,
    /// Sequence numbers are not checked in transactions with an epoch of their own.
    NoSequences,
    /// Offsets of aborted transactions take effect.
    OffsetsOfAborts,
}

impl TransactionBug {
    /// Each with its label.
    const ALL: [(&str, Self); 12] = [
        ("T1", Self::EarlyMarkers),
        ("T2", Self::OutcomeChanges),
        ("T3", Self::SentIsWritten),
        ("T4", Self::LateMarker),
        ("T5", Self::FormerCoordinator),
        ("T6", Self::HighWatermarkIsStable),
        ("T7", Self::OneAbortPerProducer),
        ("T8", Self::NoVerification),
        ("T9", Self::NoGuard),
        ("T10", Self::FenceKeepsEpoch),
        ("T11", Self::NoSequences),
        ("T12", Self::OffsetsOfAborts),
    ];
}

/// Identifies a record: its transaction, and its number in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordValue {
    transaction: usize,
    number: usize,
}

/// A record that a client writes; in `__consumer_offsets`, an offset that it commits.
#[derive(Clone, Copy, Debug)]
struct Write {
    producer: Producer,
    /// -1 for offsets.
    sequence: i32,
    value: RecordValue,
    /// The client's protocol has an epoch for each transaction.
    bumps_epoch: bool,
}

#[derive(Clone, Debug)]
enum Request {
    Init { current: Option<Producer> },
    Add { producer: Producer, partitions: Vec<usize> },
    Write { at: usize, write: Write },
    End { producer: Producer, is_committed: bool },
}

/// A request on its way.
#[derive(Clone, Debug)]
struct Call {
    client: usize,
    number: u64,
    /// Counts how often the client has sent the request.
    attempt: u32,
    sent_at: u64,
    may_be_late: bool,
    /// The InitProducerId that gave the client its producer.
    init: u64,
    request: Request,
}

#[derive(Clone, Debug)]
struct Answer {
    client: usize,
    number: u64,
    attempt: u32,
    /// For an InitProducerId: its number, in the order of their execution.
    init: Option<u64>,
    /// With the producer for the next transaction, if the request asked for one.
    result: Result<Option<Producer>, ErrorCode>,
}

/// A write whose transaction the coordinator has to confirm.
#[derive(Clone, Debug)]
struct UnverifiedWrite {
    call: Call,
    at: usize,
    write: Write,
    leader_epoch: i32,
    guard: VerificationGuard,
}

#[derive(Clone, Debug)]
enum Event {
    /// A client without open requests continues.
    Act(usize),
    Arrive(Call),
    Verify(UnverifiedWrite),
    Verified(UnverifiedWrite, Result<(), ErrorCode>),
    Answer(Answer),
    Retry {
        client: usize,
        number: u64,
        attempt: u32,
    },
    Committed(LogPart),
    /// With the deadline for which it was scheduled.
    TimersDue(u64),
    /// The coordinator hands the marker sender the markers to write.
    Work {
        coordinator_epoch: i32,
        work: MarkerWork,
    },
    Marker(Delivery),
    MarkerWritten(Delivery),
    MarkerRetry(u64),
    Read,
    Fault,
}

/// What one leader has appended to a log before `end`.
#[derive(Clone, Copy, Debug)]
struct LogPart {
    log: usize,
    leader_epoch: i32,
    end: usize,
}

/// What clients and consumers know of a transaction.
#[derive(Debug, Default)]
struct Transaction {
    /// Partition and number of each record.
    records: BTreeSet<(usize, usize)>,
    /// Those that consumers of committed records have read.
    seen: BTreeSet<(usize, usize)>,
    /// The client has asked to commit it.
    may_commit: bool,
    /// The client has received the response to its commit.
    is_committed: bool,
}

/// The client that a transactional id was given to last.
#[derive(Clone, Copy, Debug)]
struct Owner {
    client: usize,
    init: u64,
    since: u64,
}

pub(crate) struct TransactionWorld {
    rng: fastrand::Rng,
    now: u64,
    sequence: u64,
    /// By time in milliseconds, then by `sequence`: the order in which they were scheduled.
    events: BTreeMap<(u64, u64), Event>,
    servers: Servers,
    /// Messages that leave when a part of a log is committed.
    waiting: Vec<(LogPart, Event)>,
    /// The deadline of the last scheduled [`Event::TimersDue`], until it is handled.
    timers_due_at: Option<u64>,
    clients: Vec<Client>,
    owners: BTreeMap<&'static str, Owner>,
    init_count: u64,
    next_number: u64,
    /// Markers that are sent again until they are answered, by number.
    deliveries: BTreeMap<u64, Delivery>,
    transactions: Vec<Transaction>,
    /// How far consumers have read each partition.
    read_until: [usize; DATA_PARTITIONS],
    faults_until: u64,
    rates: faults::FaultRates,
    bug: Option<TransactionBug>,
    /// A violation found where no error can be returned.
    violation: Option<BrokenInvariant>,
    trace: Vec<String>,
    event_count: u64,
}

impl Simulation for TransactionWorld {
    type Bug = TransactionBug;

    const BUGS: &'static [(&'static str, TransactionBug)] = &TransactionBug::ALL;

    fn new(seed: u64, bug: Option<TransactionBug>) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        // Half of the runs have an epoch for each transaction, at least for some clients.
        let version = [0, 1, 2, 2][rng.usize(..4)];
        let mut servers = Servers::new(version, bug);
        if rng.bool() {
            // The epochs of this producer are used up soon.
            servers.coordinator.add_id(clients::IDS[0], i16::MAX - rng.i16(1..6));
        }
        let clients = clients::IDS.iter().flat_map(|id| [*id; 2]);
        let clients = clients.map(|id| Client::new(id, version >= 2 && rng.u8(..4) > 0)).collect();
        let mut world = Self {
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            servers,
            waiting: Vec::new(),
            timers_due_at: None,
            clients,
            owners: BTreeMap::new(),
            init_count: 0,
            next_number: 0,
            deliveries: BTreeMap::new(),
            transactions: Vec::new(),
            read_until: [0; DATA_PARTITIONS],
            faults_until: rng.u64(1_000..4_000),
            rates: faults::FaultRates::draw(&mut rng),
            bug,
            violation: None,
            trace: Vec::new(),
            event_count: 0,
            rng,
        };
        for at in 0..world.clients.len() {
            let delay = world.rng.u64(..600);
            world.after(delay, Event::Act(at));
        }
        world.coordinator_changed();
        world.after(100, Event::Read);
        world.after(200, Event::Fault);
        world
    }

    fn run(&mut self) -> Result<(), BrokenInvariant> {
        let end = self.faults_until + SETTLING;
        while let Some((at, event)) = self.events.pop_first() {
            self.now = at.0;
            if self.now > end {
                break;
            }
            self.event_count += 1;
            self.servers.coordinator.set_time(self.now);
            self.handle(event)?;
            self.violation.take().map_or(Ok(()), Err)?;
        }
        self.read()?;
        self.check_end()
    }

    fn trace_lines(&self) -> &[String] {
        &self.trace
    }

    fn event_count(&self) -> u64 {
        self.event_count
    }
}

impl TransactionWorld {
    fn has_bug(&self, bug: TransactionBug) -> bool {
        self.bug == Some(bug)
    }

    fn trace(&mut self, line: impl FnOnce() -> String) {
        if self.trace.len() < 4_000 {
            let line = format!("{:>6} {}", self.now, line());
            self.trace.push(line);
        }
    }

    fn after(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    /// Sends a message, which may be lost. One that `may_be_late` may also arrive long afterwards.
    fn send(&mut self, event: Event, may_be_late: bool) {
        let has_faults = self.now < self.faults_until;
        if has_faults && self.rng.u8(..) < self.rates.lost_messages {
            return;
        }
        let is_late = has_faults && may_be_late && self.rng.u8(..) < self.rates.late_messages;
        let delay = if is_late { self.rng.u64(15..LATE_MAX) } else { self.rng.u64(1..15) };
        self.after(delay, event);
    }

    /// Holds a message back until everything in a log is committed.
    fn after_commit(&mut self, log: usize, event: Event) {
        let part = self.replicate(log);
        self.waiting.push((part, event));
    }

    /// The other replicas get everything in a log. Returns what will be committed then.
    fn replicate(&mut self, log: usize) -> LogPart {
        let end = *self.servers.ends(log).end();
        let part = LogPart { log, leader_epoch: self.servers.leader_epoch(log), end };
        let delay = self.rng.u64(1..30);
        self.after(delay, Event::Committed(part));
        part
    }

    fn committed(&mut self, part: LogPart) {
        let LogPart { log, leader_epoch, end } = part;
        if leader_epoch != self.servers.leader_epoch(log) {
            return;
        }
        self.servers.commit(log, end);
        let high_watermark = *self.servers.ends(log).start();
        let waiting = std::mem::take(&mut self.waiting);
        let is_done = |(part, _): &(LogPart, Event)| part.log == log && part.end <= high_watermark;
        let (done, waiting): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_done);
        self.waiting = waiting;
        for (_, event) in done {
            match event {
                Event::Work { .. } => {
                    // The marker sender is in the same process, but may take its time.
                    let delay = self.rng.u64(1..15);
                    self.after(delay, event);
                }
                Event::Answer(answer) => {
                    self.note_owner(&answer);
                    self.send(Event::Answer(answer), false);
                }
                Event::Verified(verified, result) => {
                    let may_be_late = verified.call.may_be_late;
                    self.send(Event::Verified(verified, result), may_be_late);
                }
                event => self.send(event, false),
            }
        }
    }

    /// After each call of the coordinator: passes on what it has for the marker sender, and
    /// schedules its timers.
    fn coordinator_changed(&mut self) {
        let coordinator = &mut self.servers.coordinator;
        let coordinator_epoch = coordinator.leader_epoch();
        let (answers, deadline) = (coordinator.take_answers(), coordinator.next_deadline());
        let is_replicated = coordinator.end() == coordinator.high_watermark();
        for work in answers {
            let event = Event::Work { coordinator_epoch, work };
            match self.has_bug(TransactionBug::EarlyMarkers) {
                true => self.after(0, event),
                false => self.after_commit(STATE, event),
            }
        }
        if !is_replicated {
            self.replicate(STATE);
        }
        if let Some(deadline) = deadline
            && self.timers_due_at != Some(deadline)
        {
            self.timers_due_at = Some(deadline);
            self.after(deadline.saturating_sub(self.now), Event::TimersDue(deadline));
        }
    }

    /// The client that handles an event.
    fn client_of(event: &Event) -> Option<usize> {
        match event {
            Event::Act(client) | Event::Retry { client, .. } => Some(*client),
            Event::Answer(answer) => Some(answer.client),
            _ => None,
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), BrokenInvariant> {
        if let Some(client) = Self::client_of(&event)
            && let Some(pause) = self.clients[client].paused_until.checked_sub(self.now)
            && pause > 0
        {
            // A suspended client notices nothing until it continues.
            self.after(pause, event);
            return Ok(());
        }
        match event {
            Event::Act(client) => self.act(client),
            Event::Arrive(call) => self.arrive(call),
            Event::Verify(write) => self.verify(write),
            Event::Verified(write, result) => self.verified(&write, result),
            Event::Answer(answer) => self.answered(&answer),
            Event::Retry { client, number, attempt } => self.retry(client, number, attempt),
            Event::Committed(part) => self.committed(part),
            Event::TimersDue(deadline) => {
                if self.timers_due_at == Some(deadline) {
                    self.timers_due_at = None;
                    self.servers.coordinator.fire_due();
                    self.coordinator_changed();
                }
            }
            Event::Work { coordinator_epoch, work } => self.take_work(coordinator_epoch, work),
            Event::Marker(delivery) => self.write_marker(delivery),
            Event::MarkerWritten(delivery) => self.marker_written(&delivery),
            Event::MarkerRetry(number) => self.retry_marker(number),
            Event::Read => {
                self.read()?;
                // Rare reads get many transactions at once.
                let delay = self.rng.u64(5..400);
                self.after(delay, Event::Read);
            }
            Event::Fault => self.inject_fault(),
        }
        Ok(())
    }
}
