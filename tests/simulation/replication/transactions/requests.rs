//! The server side of the transaction simulation: passes each client request to the transaction
//! coordinator or a partition leader, and schedules the response. Also checks that a producer is
//! fenced once another client has taken over its transactional id.
//!
//! `at` is the index of a partition's log, and `STATE` that of `__transaction_state`. `init`
//! numbers the InitProducerId requests in the order of their execution. Messages sent with
//! `send(_, false)` may be lost, but never arrive late.

use ottla_broker::transactions::EndOfTransaction;

use super::leader::Written;
use super::*;

impl TransactionWorld {
    /// Handles a client's request that has reached its server.
    pub(super) fn arrive(&mut self, call: Call) {
        let client = &self.clients[call.client];
        let (id, bumps_epoch) = (client.transactional_id, client.bumps_epoch);
        let (result, init) = match &call.request {
            Request::Write { at, write } => {
                let (at, write) = (*at, *write);
                return self.begin_write(call, at, write);
            }
            Request::Init { current } => {
                self.init_count += 1;
                (self.servers.init(id, *current).map(Some), Some(self.init_count))
            }
            Request::Add { producer, partitions } => {
                (self.servers.add(id, *producer, partitions).map(|()| None), None)
            }
            Request::End { producer, is_committed } => {
                let end = EndOfTransaction { is_committed: *is_committed, bumps_epoch };
                (self.servers.end(id, *producer, end).map(Some), None)
            }
        };
        // InitProducerId is exempt: it is how a client takes over a transactional id.
        if result.is_ok() && init.is_none() {
            self.check_fencing(&call);
        }
        // Even a refusal may depend on records that a new coordinator would lack.
        self.after_commit(STATE, Event::Answer(answer(&call, result, init)));
        self.coordinator_changed();
    }

    /// The leader of a partition receives a record. Unless the transaction is already open in its
    /// log, it first asks the coordinator to verify that the transaction is ongoing (KIP-890).
    fn begin_write(&mut self, call: Call, at: usize, write: Write) {
        let leader = &mut self.servers.partitions[at];
        let leader_epoch = leader.leader_epoch();
        match leader.first_write(&write) {
            Ok(FirstWrite::Open) => {
                self.finish_write(&call, at, &write, Verification::Needed(None));
            }
            Ok(FirstWrite::Verify(guard)) => {
                let unverified = UnverifiedWrite { call, at, write, leader_epoch, guard };
                self.send(Event::Verify(unverified), false);
            }
            Err(code) => self.send(Event::Answer(answer(&call, Err(code), None)), false),
        }
    }

    /// The coordinator handles a leader's verification request.
    pub(super) fn verify(&mut self, unverified: UnverifiedWrite) {
        let id = self.clients[unverified.call.client].transactional_id;
        let result = self.servers.verify(id, unverified.at, &unverified.write);
        self.after_commit(STATE, Event::Verified(unverified, result));
        self.coordinator_changed();
    }

    /// The leader handles the verification result. The guard makes the append fail if the
    /// transaction has ended in the meantime.
    pub(super) fn verified(&mut self, verified: &UnverifiedWrite, result: Result<(), ErrorCode>) {
        let UnverifiedWrite { call, at, write, leader_epoch, guard } = verified;
        if self.servers.partitions[*at].leader_epoch() != *leader_epoch {
            // The request was lost with the leader that had it.
            return;
        }
        let verification = match result {
            _ if self.has_bug(TransactionBug::NoVerification) => Verification::NotNeeded,
            Ok(()) if self.has_bug(TransactionBug::NoGuard) => Verification::NotNeeded,
            Ok(()) => Verification::Needed(Some(*guard)),
            Err(code) => {
                return self.send(Event::Answer(answer(call, Err(code), None)), false);
            }
        };
        self.finish_write(call, *at, write, verification);
    }

    fn finish_write(&mut self, call: &Call, at: usize, write: &Write, verification: Verification) {
        match self.servers.partitions[at].write(write, verification) {
            Ok(written) => {
                // A duplicate appends nothing, so it may succeed even for a fenced producer.
                if written == Written::Now {
                    self.check_fencing(call);
                }
                self.after_commit(at, Event::Answer(answer(call, Ok(None), None)));
            }
            Err(code) => self.send(Event::Answer(answer(call, Err(code), None)), false),
        }
    }

    /// Records a client as the owner of its transactional id when the response to its successful
    /// InitProducerId is sent.
    pub(super) fn note_owner(&mut self, answer: &Answer) {
        let (Some(init), Ok(_)) = (answer.init, answer.result) else { return };
        let id = self.clients[answer.client].transactional_id;
        if self.owners.get(id).is_none_or(|owner| owner.init < init) {
            let owner = Owner { client: answer.client, init, since: self.now };
            self.owners.insert(id, owner);
        }
    }

    /// Called for a request that succeeded. Records a violation if the client sent it after another
    /// client had taken over its transactional id.
    fn check_fencing(&mut self, call: &Call) {
        let id = self.clients[call.client].transactional_id;
        let Some(owner) = self.owners.get(id) else { return };
        let is_replaced = owner.client != call.client && owner.init > call.init;
        if is_replaced && owner.since < call.sent_at {
            let what = format!("{call:?} succeeds, though {id} belongs to {owner:?}");
            self.violation =
                Some(BrokenInvariant { invariant: "replaced producers are fenced", what });
        }
    }
}

fn answer(call: &Call, result: Result<Option<Producer>, ErrorCode>, init: Option<u64>) -> Answer {
    Answer { client: call.client, number: call.number, attempt: call.attempt, init, result }
}
