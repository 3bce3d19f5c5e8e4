//! Deliberate bugs in the handling of client connections: a coordinator's front end misreads
//! requests, answers too early, or sends things in the wrong order. The simulator injects one at a
//! time and must detect it, which shows that its checks work.

use std::cell::{Cell, RefCell};

use ottla_common::coordination::protocol::{Op, Request, SessionGrant, SessionRequest};
use ottla_common::types::{SessionId, Zxid};
use ottla_coordinator::limits::EXPIRIES_PER_COMMAND_MAX;
use ottla_coordinator::requests::{ClientRequest, Service};
use ottla_coordinator::tree::{Action, Command, Effect};
use ottla_coordinator::watches::{Answer, Outbox, Outgoing};

use super::Bug;

/// Delay before retrying an expiry that could not be proposed, in milliseconds.
const EXPIRY_RETRY_MS: u64 = 1_000;

/// The front end of one connection, which may make a mistake. Without one, it changes nothing.
pub(crate) struct FaultyFrontend<'a> {
    pub service: &'a Service,
    pub session_id: SessionId,
    outbox: &'a Outbox,
    bug: Option<Bug>,
    /// The xid of the newest request. Clients number their requests in ascending order.
    asked: Cell<u64>,
    /// The xid of the newest reply.
    answered: Cell<u64>,
    /// Watch events that wait for the next reply.
    delayed: RefCell<Vec<Outgoing>>,
}

impl<'a> FaultyFrontend<'a> {
    pub(crate) fn new(
        bug: Option<Bug>,
        service: &'a Service,
        session_id: SessionId,
        outbox: &'a Outbox,
    ) -> Self {
        let (asked, answered, delayed) = (Cell::new(0), Cell::new(0), RefCell::default());
        Self { service, session_id, outbox, bug, asked, answered, delayed }
    }

    /// Returns the request that the member is to answer instead of the client's.
    pub(crate) fn request(&self, xid: u64, request: ClientRequest) -> ClientRequest {
        // Whether all earlier requests are answered, so that an early reply overtakes none.
        let is_first = self.answered.get() >= self.asked.replace(xid);
        match (self.bug, request) {
            (Some(Bug::SetWatchesForgets), ClientRequest::SetWatches(mut watches)) => {
                // No change is newer than this, so none is reported as missed.
                watches.seen = Zxid(i64::MAX);
                ClientRequest::SetWatches(watches)
            }
            (Some(Bug::ReadWithoutQuorum), ClientRequest::Common(request)) if self.leads() => {
                ClientRequest::Common(without_barrier(request))
            }
            (Some(Bug::ReplyBeforeCommit), ClientRequest::Common(Request::Write(op)))
                if self.leads() && is_first =>
            {
                if let Some(reply) = self.expected_reply(xid, &op) {
                    self.outbox.put(reply);
                }
                ClientRequest::Common(Request::Write(op))
            }
            (_, request) => request,
        }
    }

    /// Changes a batch of messages to the client as the bug would.
    pub(crate) fn batch(&self, batch: Vec<Outgoing>) -> Vec<Outgoing> {
        match self.bug {
            Some(Bug::EventBehindReply) => self.events_last(batch),
            Some(Bug::ReplyBeforeCommit) => self.first_replies(batch),
            _ => batch,
        }
    }

    fn leads(&self) -> bool {
        self.service.ensemble().is_leader()
    }

    /// The reply to a write as it will be if nothing else is committed before.
    fn expected_reply(&self, xid: u64, op: &Op) -> Option<Outgoing> {
        let (session_id, mut machine) = (self.session_id, self.service.live().machine());
        let connection_epoch = machine.sessions().get(session_id)?.connection_epoch;
        let command = Command::by_ensemble(Action::Write(op.clone()));
        let command = Command { session_id, connection_epoch, ..command };
        let zxid = Zxid(machine.zxid().0 + 1);
        match machine.apply(zxid, self.service.clock().wall_time_ms(), &command).0 {
            Ok(Effect::Written(result)) => {
                Some(Outgoing::Reply { xid, zxid, result: Ok(Answer::Written(result)) })
            }
            _ => None,
        }
    }

    /// Drops second replies to the same request.
    fn first_replies(&self, mut batch: Vec<Outgoing>) -> Vec<Outgoing> {
        batch.retain(|item| match item {
            Outgoing::Reply { xid, .. } => {
                *xid > self.answered.replace(self.answered.get().max(*xid))
            }
            _ => true,
        });
        batch
    }

    /// Moves each watch event behind the next reply.
    fn events_last(&self, batch: Vec<Outgoing>) -> Vec<Outgoing> {
        let mut delayed = self.delayed.borrow_mut();
        let mut sent = Vec::new();
        for item in batch {
            if let Outgoing::Watch(_) = item {
                delayed.push(item);
            } else {
                sent.push(item);
                sent.append(&mut delayed);
            }
        }
        sent
    }
}

/// The same read, from the member's own state.
fn without_barrier(mut request: Request) -> Request {
    if let Request::Get { linearizable, .. }
    | Request::Exists { linearizable, .. }
    | Request::GetChildren { linearizable, .. } = &mut request
    {
        *linearizable = false;
    }
    request
}

/// Grants a client its session from this member's own state, which may be older than what the
/// client has seen.
pub(crate) fn grant_unasked(session: &SessionRequest, service: &Service) -> Option<SessionGrant> {
    let SessionRequest::Resume { session_id, password } = session else { return None };
    let grace_ms = service.ensemble().session_tracker().disconnect_grace_ms();
    let view = service.live().view();
    let known = view.machine().sessions().get(*session_id)?;
    known.is_password(password).then(|| SessionGrant {
        session_id: *session_id,
        password: password.clone(),
        session_timeout_ms: known.session_timeout_ms,
        disconnect_grace_ms: u32::try_from(grace_ms).unwrap_or(u32::MAX),
        zxid: view.zxid(),
    })
}

/// Expires the sessions whose deadline has passed, even if another member leads by the time the
/// command is in the log.
pub(crate) async fn expire_under_anyone(service: &Service, now_ms: u64) {
    let (ensemble, most) = (service.ensemble(), EXPIRIES_PER_COMMAND_MAX);
    while let Some((_, due)) = ensemble.session_tracker().take_due(now_ms, most) {
        let command = Command::by_ensemble(Action::ExpireSessions(due.clone()));
        if ensemble.propose(command).await.is_err() {
            let (machine, now_ms) = (service.live().machine(), ensemble.clock().monotonic_ms());
            ensemble.session_tracker().put_back(&due, &machine, now_ms, EXPIRY_RETRY_MS);
        }
    }
}
