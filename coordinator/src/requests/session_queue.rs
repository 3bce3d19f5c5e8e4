//! The queue of one connection's requests. Writes are pipelined. A read waits for all writes before
//! it, and a write for all reads before it. Replies leave in the order of the requests.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;

use ottla_common::coordination::protocol::{CoordinationError, Request};
use ottla_common::kerberos::ServerHandshake;
use ottla_common::types::{SessionId, Zxid};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::kerberos::Verification;
use super::sasl::Exchange;
use super::tasks::RunningTask;
use super::{ClientRequest, Service};
use crate::consensus::write_chain::WriteChain;
use crate::consensus::{Applied, Proposal, ProposeError};
use crate::limits::{
    REQUEST_BYTES_IN_FLIGHT_MAX, REQUESTS_IN_FLIGHT_MAX, SUBSCRIPTIONS_PER_CONNECTION_MAX,
};
use crate::metrics::RequestKind;
use crate::tree::{Action, Command, Effect, Identity};
use crate::watches::{
    Answer, Closed, ConnectionId, ConnectionKind, Outbox, Outgoing, Subscription,
};

/// A request from a front end.
#[derive(Debug)]
pub struct Submission {
    /// Identifies the reply.
    pub xid: u64,
    pub request: ClientRequest,
    /// Approximate size in memory, in bytes.
    pub size: usize,
    /// The request's share of the limit on requests in flight, if the front end counts them.
    /// Released with the reply.
    pub permit: Option<OwnedSemaphorePermit>,
}

/// Answers the requests of one connection.
///
/// A front end passes requests to [`SessionQueue::submit`] and calls [`SessionQueue::advance`]
/// while any are waiting, or it leaves both to [`SessionQueue::run`]. Replies go into the outbox.
#[derive(Debug)]
pub struct SessionQueue {
    pub(super) service: Arc<Service>,
    pub(super) session_id: SessionId,
    /// Which of the session's connections this is. Writes carry it, and are refused once the
    /// session has moved to a newer one.
    pub(super) connection_epoch: u64,
    pub(super) connection_id: ConnectionId,
    pub(super) kind: ConnectionKind,
    pub(super) address: std::net::IpAddr,
    pub(super) identities: Arc<[Identity]>,
    /// The connection's queue of replies and events. Closing it ends the connection.
    pub(super) outbox: Outbox,
    pub(super) queue: RequestQueue,
    /// Orders the writes: if one is given up, none after it is applied.
    pub(super) writes: WriteChain,
    /// Whether the client must log in before anything else.
    pub(super) must_authenticate: bool,
    /// The SASL exchange, between its challenge and the response.
    pub(super) sasl: Option<Exchange>,
    /// A login with Kerberos, between its ticket and its last token.
    pub(super) kerberos: Option<Box<ServerHandshake>>,
}

/// The unanswered requests of a connection, and its subscriptions.
#[derive(Debug, Default)]
pub(super) struct RequestQueue {
    steps: VecDeque<Step>,
    /// The number of steps that are not writes in flight. While there are any, later requests queue
    /// behind them.
    others: usize,
    size: usize,
    /// By the xid of their request. Removing one cancels its task.
    subscriptions: BTreeMap<u64, RunningTask>,
}

/// An unanswered request.
struct Step {
    xid: u64,
    size: usize,
    kind: RequestKind,
    since_micros: u64,
    task: Task,
    _permit: Option<OwnedSemaphorePermit>,
}

/// What the request is waiting for.
enum Task {
    /// The requests before it.
    Wait(ClientRequest),
    /// A future: this member catching up for a linearizable read or a sync, the confirmation of a
    /// ping, or a change of members. `read` then builds the reply in all these cases.
    Barrier(ClientRequest, Barrier),
    /// The verdict on a Kerberos ticket.
    Ticket(Verification),
    /// The outcome of a write in flight.
    Write { is_close: bool, proposal: Proposal },
}

type Barrier = Pin<Box<dyn Future<Output = Result<(), CoordinationError>> + Send>>;

impl SessionQueue {
    pub fn session_id(&self) -> SessionId {
        self.session_id
    }

    /// Whether the connection is read-only.
    pub fn is_read_only(&self) -> bool {
        self.kind == ConnectionKind::ReadOnly
    }

    /// The connection's ID on this member.
    pub fn connection_id(&self) -> ConnectionId {
        self.connection_id
    }

    /// Answers requests until there are no more, the session ends, or the outbox is closed. Returns
    /// whether the client closed its session.
    pub async fn run(mut self, mut requests: mpsc::Receiver<Submission>) -> bool {
        loop {
            let (has_place, is_busy) = (self.has_place(), self.is_busy());
            tokio::select! {
                biased;
                ended = self.advance(), if is_busy => {
                    if let Some(is_closed) = ended {
                        return is_closed;
                    }
                }
                submission = requests.recv(), if has_place => match submission {
                    Some(submission) => self.submit(submission),
                    None => break,
                },
            }
        }
        while self.is_busy() {
            if let Some(is_closed) = self.advance().await {
                return is_closed;
            }
        }
        false
    }

    /// Whether there are unanswered requests.
    pub(crate) fn is_busy(&self) -> bool {
        !self.queue.steps.is_empty()
    }

    /// Whether another request may be submitted.
    pub(crate) fn has_place(&self) -> bool {
        self.queue.steps.len() < REQUESTS_IN_FLIGHT_MAX
            && self.queue.size < REQUEST_BYTES_IN_FLIGHT_MAX
    }

    /// The number of unanswered requests.
    pub fn waiting(&self) -> usize {
        self.queue.steps.len()
    }

    /// Releases the queue's memory if it is empty.
    pub fn rest(&mut self) {
        if self.queue.steps.is_empty() {
            self.queue.steps = VecDeque::new();
        }
    }

    /// Accepts a request. It is answered immediately if it does not have to wait.
    pub fn submit(&mut self, submission: Submission) {
        let Submission { xid, request, size, permit } = submission;
        let (kind, since_micros) =
            (request.kind(), self.service.ensemble.clock().monotonic_micros());
        let mut task = Task::Wait(request);
        if self.is_read_only() {
            task = only_read(task);
        }
        if self.queue.others == 0 {
            task = self.propose_if_write(task);
        }
        self.queue.others += usize::from(!task.is_write());
        self.queue.size += size;
        self.queue.steps.push_back(Step { xid, size, kind, since_micros, task, _permit: permit });
        // With earlier requests in the queue, `advance` gets to this one in its turn.
        if self.queue.steps.len() == 1 {
            self.settle();
        }
    }

    /// Waits until the first request can be answered, and answers it. Returns `Some` if the
    /// connection ends, with whether the client closed its session. Cancel safe.
    pub async fn advance(&mut self) -> Option<bool> {
        let step = self.queue.steps.front_mut()?;
        let ended = match &mut step.task {
            Task::Write { proposal, .. } => {
                let outbox = &self.outbox;
                let applied = poll_fn(|context| {
                    // The outbox holds watch events back during a write, to keep zxid order. This
                    // releases those that precede the write, so that a slow write does not delay
                    // them.
                    outbox.look_at_held(context, || proposal.is_decided());
                    Pin::new(&mut *proposal).poll(context)
                });
                let applied = applied.await;
                let step = self.pop()?;
                self.finish_write(&step, applied)
            }
            Task::Barrier(_, barrier) => {
                // Wait for room first. This future may be cancelled meanwhile, and a barrier that
                // has completed cannot be awaited again.
                if !self.outbox.room().await {
                    return Some(false);
                }
                let reached = barrier.await;
                if let Some(Step { xid, task: Task::Barrier(request, _), .. }) = self.pop() {
                    match reached {
                        Ok(()) => self.read(xid, request),
                        Err(error) => self.reply(xid, Err(error)),
                    }
                }
                None
            }
            Task::Ticket(verification) => {
                // Room first, as for a barrier.
                if !self.outbox.room().await {
                    return Some(false);
                }
                let verdict = verification.await;
                let xid = self.pop()?.xid;
                self.answer_ticket(xid, verdict);
                None
            }
            Task::Wait(_) => (!self.outbox.room().await).then_some(false),
        };
        if ended.is_none() {
            self.settle();
        }
        ended
    }

    fn pop(&mut self) -> Option<Step> {
        let step = self.queue.steps.pop_front()?;
        self.queue.others -= usize::from(!step.task.is_write());
        self.queue.size -= step.size;
        let now_micros = self.service.ensemble.clock().monotonic_micros();
        let took_micros = now_micros.saturating_sub(step.since_micros);
        self.service.options.metrics.requests(step.kind).observe_micros(took_micros);
        Some(step)
    }

    /// Processes the requests at the front as far as possible without waiting.
    fn settle(&mut self) {
        let is_read_only = self.is_read_only();
        while let Some(step) = self.queue.steps.front() {
            if let Task::Wait(ClientRequest::Sasl(token)) = &step.task
                && let Some(verification) = self.verification(token)
            {
                if let Some(step) = self.queue.steps.front_mut() {
                    step.task = Task::Ticket(verification);
                }
                return;
            }
            match &step.task {
                Task::Wait(request) if request.is_write() && !is_read_only => {
                    return self.propose_first();
                }
                Task::Wait(_) if self.outbox.is_full() => return,
                Task::Wait(request) if request.needs_barrier() && !self.must_authenticate => {
                    let service = Arc::clone(&self.service);
                    return self.wait_first(async move {
                        let reached = service.ensemble.read_barrier().await;
                        reached.map_err(|_| CoordinationError::Unavailable)
                    });
                }
                Task::Wait(ClientRequest::ConfirmedPing) => {
                    let (service, session_id) = (Arc::clone(&self.service), self.session_id);
                    return self.wait_first(async move {
                        let lives = service.ensemble.confirm_touch(session_id).await;
                        lives.then_some(()).ok_or(CoordinationError::Unavailable)
                    });
                }
                Task::Wait(ClientRequest::Reconfigure(wanted)) if !self.must_authenticate => {
                    let (service, wanted) = (Arc::clone(&self.service), wanted.clone());
                    let identities = Arc::clone(&self.identities);
                    return self.wait_first(async move {
                        service.reconfigure(&wanted, &identities).await
                    });
                }
                Task::Barrier(..) | Task::Ticket(_) | Task::Write { .. } => return,
                Task::Wait(_) => {
                    if let Some(Step { xid, task: Task::Wait(request), .. }) = self.pop() {
                        self.answer(xid, request);
                    }
                }
            }
        }
    }

    /// Lets the first request wait for `barrier`. `WhoAmI` is only a placeholder while the task is
    /// moved, here and in `propose_first`.
    fn wait_first(
        &mut self,
        barrier: impl Future<Output = Result<(), CoordinationError>> + Send + 'static,
    ) {
        let Some(step) = self.queue.steps.front_mut() else { return };
        let waiting = Task::Wait(ClientRequest::WhoAmI);
        if let Task::Wait(request) = std::mem::replace(&mut step.task, waiting) {
            step.task = Task::Barrier(request, Box::pin(barrier));
        }
    }

    /// Proposes the writes at the front, up to the first request that is not a write.
    fn propose_first(&mut self) {
        let mut steps = std::mem::take(&mut self.queue.steps);
        for step in &mut steps {
            let waiting = Task::Wait(ClientRequest::WhoAmI);
            step.task = self.propose_if_write(std::mem::replace(&mut step.task, waiting));
            if !step.task.is_write() {
                break;
            }
            self.queue.others -= 1;
        }
        self.queue.steps = steps;
    }

    fn propose_if_write(&self, task: Task) -> Task {
        let Task::Wait(request) = task else { return task };
        if self.is_read_only() {
            return Task::Wait(request);
        }
        // Before a required login, only SASL, `Auth` and `CloseSession` are allowed.
        if self.must_authenticate && !request.is_for_all() {
            return Task::Wait(ClientRequest::Refused(CoordinationError::SaslRequired));
        }
        let (is_close, action) = match request {
            ClientRequest::Common(Request::Write(op)) => (false, Action::Write(op)),
            ClientRequest::Common(Request::Multi(ops)) => (false, Action::Multi(ops)),
            ClientRequest::Common(Request::CloseSession) => (true, Action::CloseSession),
            request => return Task::Wait(request),
        };
        let command = Command {
            session_id: self.session_id,
            connection_epoch: self.connection_epoch,
            identities: if is_close { Vec::new() } else { self.identities.to_vec() },
            enforces_quota: self.service.options.enforces_quota,
            action: self.service.as_configured(action),
        };
        // From now on the outbox holds watch events back, so that none of a later change overtakes
        // the reply.
        self.outbox.expect_written();
        let proposal = self.service.ensemble.propose_on(&self.writes, command);
        Task::Write { is_close, proposal }
    }

    /// Answers a write. Returns `Some` if the connection ends, with whether the client closed its
    /// session.
    fn finish_write(&self, step: &Step, applied: Result<Applied, ProposeError>) -> Option<bool> {
        let Task::Write { is_close, .. } = step.task else { return None };
        let reply = |zxid, result, closed| {
            self.outbox.put_written(Outgoing::Reply { xid: step.xid, zxid, result }, closed);
        };
        let Applied { zxid, outcome } = match applied {
            Ok(applied) => applied,
            Err(error @ ProposeError::TooLong) => {
                let limit = error.to_string();
                let error = CoordinationError::LimitReached { limit };
                reply(self.service.live.zxid(), Err(error), None);
                return None;
            }
            Err(_) => {
                // It is unknown whether this write was committed, and what became of those after
                // it.
                let error = CoordinationError::Unavailable;
                let closed = Closed::Because(error.clone());
                reply(self.service.live.zxid(), Err(error), Some(closed));
                return Some(false);
            }
        };
        let closed = match &outcome {
            Ok(_) => is_close.then_some(Closed::Quietly),
            Err(error @ (CoordinationError::SessionExpired | CoordinationError::SessionMoved)) => {
                Some(Closed::Because(error.clone()))
            }
            Err(_) => None,
        };
        let result = outcome.map(|effect| match effect {
            Effect::Written(result) => Answer::Written(result),
            Effect::Multi(results) => Answer::Multi(results),
            _ => Answer::Done,
        });
        let ended = closed.is_some().then_some(is_close);
        reply(zxid, result, closed);
        ended
    }

    /// Answers a request that does not change the tree.
    fn answer(&mut self, xid: u64, request: ClientRequest) {
        match request {
            request if self.must_authenticate && !request.is_for_all() => {
                self.reply(xid, Err(CoordinationError::SaslRequired));
                self.outbox.close(Closed::Because(CoordinationError::SaslRequired));
            }
            ClientRequest::Refused(error) => self.reply(xid, Err(error)),
            ClientRequest::Sasl(token) => self.authenticate_by_sasl(xid, &token),
            ClientRequest::Common(Request::Auth { scheme, credential }) => {
                self.authenticate(xid, &scheme, &credential);
            }
            ClientRequest::Common(Request::Subscribe { prefix, from_zxid }) => {
                self.subscribe(xid, &prefix, from_zxid);
            }
            // Only on a read-only connection; on others, closing the session is a write.
            ClientRequest::Common(Request::CloseSession) => {
                self.reply(xid, Ok(Answer::Done));
                self.outbox.close(Closed::Quietly);
            }
            ClientRequest::Common(Request::Unsubscribe { subscription }) => {
                self.queue.subscriptions.remove(&subscription);
                self.reply(xid, Ok(Answer::Done));
            }
            request => self.read(xid, request),
        }
    }

    fn subscribe(&mut self, xid: u64, prefix: &str, from: Option<Zxid>) {
        self.queue.subscriptions.retain(|_, task| !task.is_finished());
        if self.queue.subscriptions.len() >= SUBSCRIPTIONS_PER_CONNECTION_MAX {
            let limit = format!("{SUBSCRIPTIONS_PER_CONNECTION_MAX} subscriptions of a connection");
            return self.reply(xid, Err(CoordinationError::LimitReached { limit }));
        }
        let view = self.service.live.view();
        let identities = Arc::clone(&self.identities);
        let subscription = match Subscription::begin(&view, xid, prefix, from, identities) {
            Ok(subscription) => subscription,
            Err(error) => return self.reply_at(xid, view.zxid(), Err(error)),
        };
        drop(view);
        let resumed = subscription.is_resumed();
        self.reply_at(xid, subscription.zxid(), Ok(Answer::Subscribed { resumed }));
        let (live, outbox) = (Arc::clone(&self.service.live), self.outbox.clone());
        // Spawned after the reply is queued, so that no frame of the subscription precedes it.
        let task = self.service.options.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = outbox.until_closed() => {}
                () = subscription.run(&live, &outbox) => {}
            }
        });
        self.queue.subscriptions.insert(xid, task);
    }

    /// Queues a reply that reflects the current state.
    pub(super) fn reply(&self, xid: u64, result: Result<Answer, CoordinationError>) {
        self.reply_at(xid, self.service.live.zxid(), result);
    }

    /// Queues a reply that reflects the state at `zxid`.
    pub(super) fn reply_at(&self, xid: u64, zxid: Zxid, result: Result<Answer, CoordinationError>) {
        self.outbox.put(Outgoing::Reply { xid, zxid, result });
    }
}

/// On a read-only connection, refuses the requests that need a leader.
fn only_read(task: Task) -> Task {
    match task {
        Task::Wait(ClientRequest::Common(Request::CloseSession)) => task,
        Task::Wait(request)
            if request.is_write()
                || request.needs_barrier()
                || matches!(request, ClientRequest::Reconfigure(_)) =>
        {
            Task::Wait(ClientRequest::Refused(CoordinationError::ReadOnly))
        }
        task => task,
    }
}

impl Task {
    fn is_write(&self) -> bool {
        matches!(self, Self::Write { .. })
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("xid", &self.xid).finish_non_exhaustive()
    }
}
