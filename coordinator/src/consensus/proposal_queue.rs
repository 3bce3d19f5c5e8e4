//! Queues the requests of this member's clients until the driver passes them to the
//! [`RaftNode`](super::node::RaftNode), and answers their callers.
//!
//! There are four kinds with a response: proposals, *barriers* (how far to apply before a
//! linearizable read), *confirms* (whether a session is alive) and *orders* (membership changes and
//! leadership transfers). A request is *fresh* until the driver collects it. A *chain* is the
//! writes of one connection. It is *cut* when one of them is dropped, so that no later write that
//! the client has pipelined is applied without it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use ottla_common::types::{MemberId, SessionId};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::jobs::{Event, EventQueue, Inline};
use super::messages::{Order, OrderRefused};
use super::node::{Failure, Input, NodeEffect, Proposed};
use super::write_chain::WriteChain;
use super::{Answer, Applied, ProposeError};
use crate::limits::{PENDING_REQUESTS_MAX, PROPOSAL_BYTES_MAX, PROPOSALS_MAX};
use crate::sessions::expiry::SessionConnection;
use crate::storage::wal_record::PAYLOAD_SIZE_MAX;
use crate::tree::{Command, Origin};

/// The unit in which memory for proposals is counted, in bytes.
const PERMIT_SIZE: usize = 1024;

/// Up to this many outstanding requests, each wakes the driver at once, so that a client that is
/// alone does not wait. With more, the runtime's other ready tasks may queue theirs first, and the
/// driver handles them as one batch.
const WOKEN_AT_ONCE_MAX: usize = 4;

/// See the module documentation.
pub(crate) struct ProposalQueue {
    member_id: MemberId,
    memory: Arc<Semaphore>,
    proposals: Mutex<Proposals>,
    requests: Mutex<PendingRequests>,
    activity: Mutex<SessionActivity>,
    driver: EventQueue,
    /// Notified of requests that [`ProposalQueue::wake_for_batches`] tells the driver about.
    batch: Notify,
}

/// The proposals without an outcome.
#[derive(Debug)]
struct Proposals {
    /// The number of the first proposal in `waiting`.
    first: u64,
    /// Indexed by number minus `first`. `None` is a proposal that was answered before an earlier
    /// one; the front is never `None`.
    waiting: VecDeque<Option<Waiting>>,
    fresh: Vec<Proposed>,
    closed: bool,
}

/// A proposal that waits for its outcome. Keeps the command, so that applying it needs no decoding.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub command: Command,
    done: oneshot::Sender<Result<Applied, ProposeError>>,
    _memory: OwnedSemaphorePermit,
}

type Barrier = oneshot::Sender<Result<u64, ProposeError>>;

/// The other requests that get a response.
#[derive(Debug, Default)]
struct PendingRequests {
    next_id: u64,
    fresh_barriers: Vec<u64>,
    barriers: BTreeMap<u64, Barrier>,
    fresh_confirms: Vec<(u64, SessionId)>,
    confirms: BTreeMap<u64, oneshot::Sender<bool>>,
    fresh_orders: Vec<(u64, Order)>,
    orders: BTreeMap<u64, oneshot::Sender<Result<u64, OrderRefused>>>,
    closed: bool,
}

/// Reports that get no response.
#[derive(Debug, Default)]
struct SessionActivity {
    sessions: BTreeSet<SessionId>,
    disconnected: Vec<SessionConnection>,
}

impl fmt::Debug for ProposalQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProposalQueue").field("member_id", &self.member_id).finish_non_exhaustive()
    }
}

impl Waiting {
    pub(crate) fn done(self, result: Result<Applied, ProposeError>) {
        // The receiver is gone if the connection has closed.
        let _ = self.done.send(result);
    }
}

impl ProposalQueue {
    /// Numbers proposals from `first_number`. Wakes `driver` when it has something to collect.
    pub(crate) fn new(member_id: MemberId, first_number: u64, driver: EventQueue) -> Self {
        let proposals = Proposals {
            first: first_number,
            waiting: VecDeque::new(),
            fresh: Vec::new(),
            closed: false,
        };
        Self {
            member_id,
            memory: Arc::new(Semaphore::new(PROPOSAL_BYTES_MAX / PERMIT_SIZE)),
            proposals: Mutex::new(proposals),
            requests: Mutex::default(),
            activity: Mutex::default(),
            driver,
            batch: Notify::new(),
        }
    }

    /// Wakes the driver at once or soon, depending on how many requests have no outcome yet.
    fn wake(&self, outstanding: usize) {
        if outstanding <= WOKEN_AT_ONCE_MAX {
            // The driver may run on this thread. It must not apply entries here, because the caller
            // may hold the lock of the state machine.
            self.driver.send_inline(Event::RequestsQueued, Inline::Driver);
        } else {
            self.batch.notify_one();
        }
    }

    /// Wakes the driver for batches of requests, as long as the caller polls this.
    pub(crate) async fn wake_for_batches(&self) {
        loop {
            self.batch.notified().await;
            tokio::task::yield_now().await;
            self.driver.send_inline(Event::RequestsQueued, Inline::DriverAndApply);
        }
    }

    /// About how many proposals have no outcome yet.
    pub(crate) fn outstanding(&self) -> usize {
        self.proposals.lock().waiting.len()
    }

    /// Queues a proposal. Its position after all earlier ones is fixed when this returns. If it is
    /// rejected because too many are waiting, so are all later ones on its chain.
    ///
    /// With `only_term`, the command is applied only if this member appends it as the leader of
    /// that term.
    pub(crate) fn propose(
        &self,
        command: Command,
        only_term: Option<u64>,
        chain: &WriteChain,
    ) -> Result<Answer, ProposeError> {
        if chain.is_cut() {
            return Err(ProposeError::Unavailable);
        }
        let taken = self.take_in(command, only_term, chain);
        // `TooLong` does not cut the chain: the client gets a definite error, as for an invalid
        // write, and its connection stays open.
        if matches!(taken, Err(ProposeError::Busy | ProposeError::Stopped)) {
            chain.cut();
        }
        taken
    }

    fn take_in(
        &self,
        command: Command,
        only_term: Option<u64>,
        chain: &WriteChain,
    ) -> Result<Answer, ProposeError> {
        // Encodes outside the lock. The number is only known under it, and is filled in below.
        let mut payload = command.to_payload(Origin { member_id: self.member_id, number: 0 });
        if payload.len() > PAYLOAD_SIZE_MAX {
            return Err(ProposeError::TooLong);
        }
        let permits = u32::try_from(payload.len().div_ceil(PERMIT_SIZE)).unwrap_or(u32::MAX);
        let memory = Arc::clone(&self.memory).try_acquire_many_owned(permits);
        let memory = memory.map_err(|_| ProposeError::Busy)?;
        let (done, applied) = oneshot::channel();
        let mut proposals = self.proposals.lock();
        if proposals.closed {
            return Err(ProposeError::Stopped);
        }
        if proposals.waiting.len() >= PROPOSALS_MAX {
            return Err(ProposeError::Busy);
        }
        let number = proposals.first + proposals.waiting.len() as u64;
        Origin { member_id: self.member_id, number }.put_into(&mut payload);
        proposals.waiting.push_back(Some(Waiting { command, done, _memory: memory }));
        let is_first = proposals.fresh.is_empty();
        let (payload, chain) = (payload.into(), chain.clone());
        proposals.fresh.push(Proposed { number, payload, only_term, chain });
        let waiting = proposals.waiting.len();
        drop(proposals);
        // Otherwise an earlier fresh proposal has seen to the wake-up, and all are collected
        // together.
        if is_first {
            self.wake(waiting);
        }
        Ok(applied)
    }

    /// Asks how far this member must apply to see everything acknowledged so far.
    pub(crate) fn barrier(
        &self,
    ) -> Result<oneshot::Receiver<Result<u64, ProposeError>>, ProposeError> {
        let (done, reached) = oneshot::channel();
        self.ask(|requests, id| {
            requests.fresh_barriers.push(id);
            requests.barriers.insert(id, done);
        })?;
        Ok(reached)
    }

    /// Asks whether a session is alive, and counts it as heard from.
    pub(crate) fn confirm(
        &self,
        session_id: SessionId,
    ) -> Result<oneshot::Receiver<bool>, ProposeError> {
        let (done, confirmed) = oneshot::channel();
        self.ask(|requests, id| {
            requests.fresh_confirms.push((id, session_id));
            requests.confirms.insert(id, done);
        })?;
        Ok(confirmed)
    }

    /// Queues a request that only the leader can carry out.
    pub(crate) fn order(
        &self,
        order: Order,
    ) -> Result<oneshot::Receiver<Result<u64, OrderRefused>>, ProposeError> {
        let (done, answer) = oneshot::channel();
        self.ask(|requests, id| {
            requests.fresh_orders.push((id, order));
            requests.orders.insert(id, done);
        })?;
        Ok(answer)
    }

    fn ask(&self, put: impl FnOnce(&mut PendingRequests, u64)) -> Result<(), ProposeError> {
        let mut requests = self.requests.lock();
        if requests.closed {
            return Err(ProposeError::Stopped);
        }
        if requests.barriers.len() + requests.confirms.len() >= PENDING_REQUESTS_MAX {
            return Err(ProposeError::Busy);
        }
        requests.next_id += 1;
        let id = requests.next_id;
        put(&mut requests, id);
        let waiting = requests.barriers.len() + requests.confirms.len();
        drop(requests);
        self.wake(waiting);
        Ok(())
    }

    /// Records that a session was heard from. Collected at the next tick.
    pub(crate) fn touch(&self, session_id: SessionId) {
        self.activity.lock().sessions.insert(session_id);
    }

    /// Records that a session's client left a connection.
    pub(crate) fn disconnected(&self, connection: SessionConnection) {
        let mut activity = self.activity.lock();
        activity.disconnected.push(connection);
        let waiting = activity.disconnected.len();
        drop(activity);
        self.wake(waiting);
    }

    /// Takes the proposals queued since the last call.
    pub(crate) fn collect_proposals(&self) -> Option<Input> {
        let fresh = std::mem::take(&mut self.proposals.lock().fresh);
        (!fresh.is_empty()).then_some(Input::Propose(fresh))
    }

    /// Takes the other queued requests, and at a tick the sessions that were heard from.
    pub(crate) fn collect_requests(&self, is_tick: bool) -> Vec<Input> {
        let mut inputs = Vec::new();
        let mut activity = self.activity.lock();
        if is_tick && !activity.sessions.is_empty() || !activity.disconnected.is_empty() {
            let SessionActivity { sessions, disconnected } = std::mem::take(&mut *activity);
            let sessions = sessions.into_iter().collect();
            inputs.push(Input::Touch { sessions, disconnected });
        }
        drop(activity);
        let mut requests = self.requests.lock();
        let barriers = std::mem::take(&mut requests.fresh_barriers);
        let confirms = std::mem::take(&mut requests.fresh_confirms);
        let orders = std::mem::take(&mut requests.fresh_orders);
        drop(requests);
        if !barriers.is_empty() {
            inputs.push(Input::Barriers(barriers));
        }
        if !confirms.is_empty() {
            inputs.push(Input::Confirm(confirms));
        }
        inputs.extend(orders.into_iter().map(|(id, order)| Input::Order(id, order)));
        inputs
    }

    /// Removes a waiting proposal of this member, to answer it.
    pub(crate) fn take(&self, number: u64) -> Option<Waiting> {
        self.proposals.lock().take(number)
    }

    /// Removes several waiting proposals. Their numbers must ascend.
    pub(crate) fn take_all(&self, numbers: impl Iterator<Item = u64>) -> VecDeque<(u64, Waiting)> {
        let mut proposals = self.proposals.lock();
        numbers.filter_map(|number| Some((number, proposals.take(number)?))).collect()
    }

    /// Answers the request that an effect belongs to. Returns the effect if it belongs to none.
    pub(crate) fn answer(&self, effect: NodeEffect) -> Option<NodeEffect> {
        match effect {
            NodeEffect::Failed(number, failure) => {
                if let Some(waiting) = self.take(number) {
                    waiting.done(Err(match failure {
                        Failure::NotDone => ProposeError::Unavailable,
                        Failure::Unknown => ProposeError::Unknown,
                    }));
                }
            }
            NodeEffect::BarrierDone(id, index) => {
                if let Some(done) = self.requests.lock().barriers.remove(&id) {
                    let _ = done.send(index.ok_or(ProposeError::Unavailable));
                }
            }
            NodeEffect::Confirmed(id, lives) => {
                if let Some(done) = self.requests.lock().confirms.remove(&id) {
                    let _ = done.send(lives);
                }
            }
            NodeEffect::OrderDone(id, result) => {
                if let Some(done) = self.requests.lock().orders.remove(&id) {
                    let _ = done.send(result);
                }
            }
            other => return Some(other),
        }
        None
    }

    /// Fails all waiting requests and all later ones, because the member stops.
    pub(crate) fn close(&self) {
        let mut proposals = self.proposals.lock();
        proposals.closed = true;
        let waiting = std::mem::take(&mut proposals.waiting);
        proposals.first += waiting.len() as u64;
        proposals.fresh.clear();
        drop(proposals);
        for waiting in waiting.into_iter().flatten() {
            waiting.done(Err(ProposeError::Stopped));
        }
        let mut requests = self.requests.lock();
        // Dropping the senders fails the waiting callers.
        *requests = PendingRequests { closed: true, ..PendingRequests::default() };
    }
}

impl Proposals {
    fn take(&mut self, number: u64) -> Option<Waiting> {
        let place = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let waiting = self.waiting.get_mut(place)?.take();
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
        waiting
    }
}

impl Origin {
    /// Overwrites the placeholder origin at the start of a payload.
    fn put_into(self, payload: &mut [u8]) {
        let own = self.member_id.0.to_le_bytes().into_iter().chain(self.number.to_le_bytes());
        for (place, byte) in payload.iter_mut().zip(own) {
            *place = byte;
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::protocol::Op;

    use super::*;
    use crate::tree::Action;

    #[test]
    fn a_write_that_fits_does_not_pass_one_of_its_client_that_did_not() {
        let write = |length| {
            let (path, data) = ("/node".to_owned(), vec![0; length]);
            Command::by_ensemble(Action::Write(Op::SetData { path, data, version: None }))
        };
        let queue = ProposalQueue::new(MemberId(1), 1, EventQueue::default());
        let (one, other) = (WriteChain::new(), WriteChain::new());
        let refused = loop {
            if let Err(error) = queue.propose(write(PROPOSAL_BYTES_MAX / 8), None, &one) {
                break error;
            }
        };
        assert_eq!(refused, ProposeError::Busy);
        assert_eq!(queue.propose(write(1), None, &one).err(), Some(ProposeError::Unavailable));
        assert!(queue.propose(write(1), None, &other).is_ok());
    }
}
