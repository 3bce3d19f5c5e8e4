//! The simulated producers. Each runs one transaction after the other, and aborts or starts again
//! when it is refused. A parameter `at` is the index of a client.

use super::*;

/// The transactional ids. Each has two clients.
pub(super) const IDS: [&str; 2] = ["a", "b"];

/// What the requests of a client without an answer are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Starting,
    Resting,
    Adding,
    Writing,
    Ending { is_committed: bool },
}

pub(super) struct Client {
    pub(super) transactional_id: &'static str,
    /// Speaks the protocol with an epoch for each transaction.
    pub(super) bumps_epoch: bool,
    /// Suspended until this time.
    pub(super) paused_until: u64,
    producer: Option<Producer>,
    /// The InitProducerId that `producer` is from.
    init: u64,
    /// The next sequence number in each partition.
    sequences: [i32; DATA_PARTITIONS],
    stage: Stage,
    /// Requests without an answer.
    calls: BTreeMap<u64, Call>,
    transaction: usize,
    /// The records of the transaction, before they are sent.
    writes: Vec<(usize, Write)>,
    /// Records of an aborted transaction may still arrive. Without an epoch for each transaction,
    /// the client needs a new one (KIP-360).
    needs_epoch: bool,
}

impl Client {
    pub(super) fn new(transactional_id: &'static str, bumps_epoch: bool) -> Self {
        Self {
            transactional_id,
            bumps_epoch,
            paused_until: 0,
            producer: None,
            init: 0,
            sequences: [0; DATA_PARTITIONS],
            stage: Stage::Starting,
            calls: BTreeMap::new(),
            transaction: 0,
            writes: Vec::new(),
            needs_epoch: false,
        }
    }

    /// Takes the producer for the next transaction. With a new epoch, sequence numbers begin at 0.
    fn take_producer(&mut self, producer: Option<Producer>) {
        if self.producer != producer {
            self.producer = producer;
            self.sequences = [0; DATA_PARTITIONS];
            self.needs_epoch = false;
        }
    }
}

/// Errors after which a client repeats the request.
fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::OutOfOrderSequenceNumber
    )
}

impl TransactionWorld {
    pub(super) fn act(&mut self, at: usize) {
        let client = &self.clients[at];
        if !client.calls.is_empty() {
            return;
        }
        match client.stage {
            Stage::Starting => {
                let current = client.producer;
                self.call(at, Request::Init { current });
            }
            Stage::Resting => self.begin(at),
            Stage::Adding | Stage::Writing | Stage::Ending { .. } => {}
        }
    }

    /// Begins a transaction of a few records, and perhaps an offset.
    fn begin(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let Some(producer) = client.producer else { return };
        // No more transactions begin, so that all have ended by the final check.
        if self.now > self.faults_until + LAST_TRANSACTIONS {
            return;
        }
        let (transaction, bumps_epoch) = (self.transactions.len(), client.bumps_epoch);
        let count = self.rng.usize(1..=4);
        let mut records = BTreeSet::new();
        client.writes.clear();
        for number in 0..count {
            let partition = self.rng.usize(..DATA_PARTITIONS);
            let sequence = client.sequences[partition];
            client.sequences[partition] += 1;
            let value = RecordValue { transaction, number };
            client.writes.push((partition, Write { producer, sequence, value, bumps_epoch }));
            records.insert((partition, number));
        }
        if self.rng.u8(..3) == 0 {
            let value = RecordValue { transaction, number: count };
            client.writes.push((OFFSETS, Write { producer, sequence: -1, value, bumps_epoch }));
        }
        client.transaction = transaction;
        let partitions: BTreeSet<usize> = client.writes.iter().map(|(place, _)| *place).collect();
        let partitions: Vec<usize> = partitions.into_iter().collect();
        let id = client.transactional_id;
        self.transactions.push(Transaction { records, ..Transaction::default() });
        self.trace(|| {
            format!("client {at} ({id}) begins {transaction} as {producer:?} in {partitions:?}")
        });
        if bumps_epoch {
            self.write_records(at);
        } else {
            self.clients[at].stage = Stage::Adding;
            self.call(at, Request::Add { producer, partitions });
        }
    }

    fn write_records(&mut self, at: usize) {
        let client = &mut self.clients[at];
        client.stage = Stage::Writing;
        for (place, write) in std::mem::take(&mut client.writes) {
            self.call(at, Request::Write { at: place, write });
        }
    }

    fn end(&mut self, at: usize, is_committed: bool) {
        let client = &mut self.clients[at];
        let Some(producer) = client.producer else { return };
        client.calls.clear();
        client.stage = Stage::Ending { is_committed };
        let transaction = client.transaction;
        self.transactions[transaction].may_commit |= is_committed;
        let what = if is_committed { "commits" } else { "aborts" };
        self.trace(|| format!("client {at} {what} {transaction}"));
        self.call(at, Request::End { producer, is_committed });
    }

    /// Gives up a transaction. Its records may still arrive.
    fn abort(&mut self, at: usize) {
        self.clients[at].needs_epoch = true;
        self.end(at, false);
    }

    /// The process ends, and another one takes its place.
    pub(super) fn restart(&mut self, at: usize) {
        let client = &mut self.clients[at];
        client.calls.clear();
        client.producer = None;
        client.stage = Stage::Starting;
        let delay = self.rng.u64(50..800);
        self.after(delay, Event::Act(at));
    }

    fn call(&mut self, at: usize, request: Request) {
        self.next_number += 1;
        let number = self.next_number;
        let client = &mut self.clients[at];
        // The product protects old clients from late records, but not from late offsets.
        let is_protected = match &request {
            Request::Init { .. } => true,
            Request::Write { at, .. } => *at != OFFSETS,
            Request::Add { .. } | Request::End { .. } => false,
        };
        let call = Call {
            client: at,
            number,
            attempt: 0,
            sent_at: 0,
            may_be_late: client.bumps_epoch || is_protected,
            init: client.init,
            request,
        };
        client.calls.insert(number, call);
        self.send_call(at, number);
    }

    fn send_call(&mut self, at: usize, number: u64) {
        let Some(call) = self.clients[at].calls.get_mut(&number) else { return };
        call.attempt += 1;
        call.sent_at = self.now;
        let call = call.clone();
        let (attempt, may_be_late) = (call.attempt, call.may_be_late);
        self.send(Event::Arrive(call), may_be_late);
        self.after(RETRY, Event::Retry { client: at, number, attempt });
    }

    /// Repeats a request, unless it was answered or repeated already.
    pub(super) fn retry(&mut self, at: usize, number: u64, attempt: u32) {
        let client = &self.clients[at];
        if client.calls.get(&number).is_none_or(|call| call.attempt != attempt) {
            return;
        }
        let can_abort = matches!(client.stage, Stage::Adding | Stage::Writing);
        if can_abort && (attempt > 20 || self.rng.u8(..24) == 0) {
            self.abort(at);
        } else {
            self.send_call(at, number);
        }
    }

    pub(super) fn answered(&mut self, answer: &Answer) {
        let Answer { client: at, number, attempt, init, result } = *answer;
        let client = &mut self.clients[at];
        // The client has closed the connections of earlier attempts.
        if client.calls.get(&number).is_none_or(|call| call.attempt != attempt) {
            return;
        }
        match result {
            Ok(producer) => {
                client.calls.remove(&number);
                match client.stage {
                    Stage::Starting => {
                        client.take_producer(producer);
                        client.needs_epoch = false;
                        client.init = init.unwrap_or(client.init);
                    }
                    Stage::Ending { is_committed } => {
                        client.take_producer(producer);
                        self.transactions[client.transaction].is_committed = is_committed;
                    }
                    Stage::Resting | Stage::Adding | Stage::Writing => {}
                }
                if client.calls.is_empty() {
                    self.advance(at);
                }
            }
            Err(code) if is_retriable(code) => {
                let delay = self.rng.u64(5..40);
                self.after(delay, Event::Retry { client: at, number, attempt });
            }
            Err(code) => self.refused(at, code),
        }
    }

    /// All requests of a stage were answered.
    fn advance(&mut self, at: usize) {
        match self.clients[at].stage {
            Stage::Adding => self.write_records(at),
            Stage::Writing => {
                let is_committed = self.rng.u8(..4) > 0;
                self.end(at, is_committed);
            }
            Stage::Starting | Stage::Resting | Stage::Ending { .. } => {
                let client = &mut self.clients[at];
                client.stage = if client.needs_epoch { Stage::Starting } else { Stage::Resting };
                let delay = self.rng.u64(1..60);
                self.after(delay, Event::Act(at));
            }
        }
    }

    fn refused(&mut self, at: usize, code: ErrorCode) {
        let stage = self.clients[at].stage;
        self.trace(|| format!("client {at} is refused ({stage:?}): {code}"));
        match stage {
            Stage::Adding | Stage::Writing => self.abort(at),
            Stage::Starting | Stage::Resting | Stage::Ending { .. } => self.restart(at),
        }
    }
}
