//! The simulated clients. Each holds a session, sends requests, moves to another member when it
//! hears nothing for a while, and checks every answer.
//!
//! A *native* client derives its session lease from its pings and loses its watches with a
//! connection. A *ZooKeeper* client restores its watches on the next connection. The lease is the
//! time until which a client may rely on its session; the oracle checks that it does not expire
//! earlier.

mod answers;
mod asking;
mod setup;

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use ottla_common::coordination::protocol::{SessionGrant, SessionRequest};
use ottla_common::types::{SessionId, Zxid};
use ottla_coordinator::requests::ClientRequest;
use ottla_coordinator::watches::{Closed, ConnectionKind, Outgoing};

pub use asking::Operation;

use crate::history::{Entry, HistoryOp, Outcome};
use crate::invariants::watch_order::Watch;
use crate::oracle::Oracle;
use crate::plan::Plan;

/// A client's message.
#[derive(Debug)]
pub enum ToMember {
    /// The first message of a connection.
    Hello {
        session: SessionRequest,
        kind: ConnectionKind,
        /// The highest zxid that the client has seen.
        last_zxid_seen: Zxid,
    },
    /// A request with its xid.
    Ask(u64, ClientRequest),
    Bye,
}

/// A member's message.
#[derive(Debug)]
pub enum ToClient {
    /// The answer to [`ToMember::Hello`].
    Welcome(Result<SessionGrant, ottla_common::coordination::protocol::CoordinationError>),
    /// A reply or a watch event.
    Out(Outgoing),
    /// The member closes the connection, perhaps for a reason.
    Closed(Option<Closed>),
}

/// What a client wants the world to do.
#[derive(Debug)]
pub enum Action {
    /// Open a connection with this number to this member.
    Connect(u64, u64),
    /// Send a message on a connection.
    Send(u64, ToMember),
}

/// What a client knows and can use while it acts.
pub struct Context<'a> {
    /// The time of the world, in microseconds.
    pub now_us: u64,
    /// Checks what the client sees.
    pub oracle: &'a mut Oracle,
    /// The members that the client may connect to.
    pub members: &'a [u64],
    pub plan: &'a Plan,
    /// Collects what the client wants done.
    pub actions: Vec<Action>,
}

/// A request that was not answered yet.
#[derive(Debug)]
struct Pending {
    xid: u64,
    operation: Operation,
    start_us: u64,
    /// The newest write that any client had seen acknowledged when this was sent.
    acknowledged: i64,
}

#[derive(Clone, Debug)]
struct Session {
    id: SessionId,
    password: Vec<u8>,
    timeout_us: u64,
    /// How long the session outlives its connection.
    grace_us: u64,
    lease_until_us: u64,
}

/// The state of the connection. Without one, the client connects at `until_us`. `forged` means that
/// it has sent a wrong password on purpose, which must be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    None { until_us: u64 },
    Opening { connection: u64, since_us: u64, forged: bool },
    Open { connection: u64 },
}

/// The phases of a client's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Waits for the shared nodes.
    Waiting,
    /// Creates the shared nodes; the number is the next step.
    Setup(usize),
    Working,
    /// After the faults: writes and reads each register; the number counts the answers.
    Finishing(usize),
    Finished,
    /// Never comes back.
    Gone,
}

#[derive(Debug)]
pub struct Client {
    pub id: usize,
    pub stage: Stage,
    random: Rng,
    is_native: bool,
    /// Only reads registers, one at a time.
    only_reads: bool,
    session: Option<Session>,
    link: Link,
    last_zxid: i64,
    next_xid: u64,
    next_value: u64,
    pending: VecDeque<Pending>,
    watches: BTreeMap<String, Watch>,
    /// A `SetWatches` request is unanswered. Until its reply the client sends only pings.
    restores_watches: bool,
    /// The last version seen of each node, for conditional writes.
    versions: BTreeMap<String, i64>,
    heard_us: u64,
    pinged_us: u64,
    connections: u64,
    /// Requests that were answered.
    pub answered: u64,
}

impl Client {
    pub fn new(id: usize, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        Self {
            id,
            stage: if id == 0 { Stage::Setup(0) } else { Stage::Waiting },
            is_native: random.bool(),
            only_reads: random.u8(..4) == 0,
            random,
            session: None,
            link: Link::None { until_us: 0 },
            last_zxid: 0,
            next_xid: 1,
            next_value: 1,
            pending: VecDeque::new(),
            watches: BTreeMap::new(),
            restores_watches: false,
            versions: BTreeMap::new(),
            heard_us: 0,
            pinged_us: 0,
            connections: 0,
            answered: 0,
        }
    }

    pub fn session_id(&self) -> Option<SessionId> {
        self.session.as_ref().map(|session| session.id)
    }

    /// What the client is waiting for, for the trace.
    pub fn situation(&self) -> String {
        let waits = self.pending.front().map(|pending| &pending.operation);
        format!(
            "client {} {:?} {:?} session {:?}, waits for {waits:?}",
            self.id,
            self.stage,
            self.link,
            self.session_id()
        )
    }

    fn holds(&self, connection: u64) -> bool {
        match self.link {
            Link::None { .. } => false,
            Link::Opening { connection: own, .. } | Link::Open { connection: own } => {
                own == connection
            }
        }
    }

    /// Lets the client act. Returns the time until its next turn, in microseconds.
    pub fn act(&mut self, context: &mut Context<'_>) -> u64 {
        if matches!(self.stage, Stage::Gone | Stage::Waiting) {
            return 20_000;
        }
        let now_us = context.now_us;
        match self.link {
            Link::None { until_us } if until_us > now_us => return until_us - now_us,
            Link::None { .. } => self.connect(context),
            Link::Opening { since_us, .. } if now_us > since_us + self.timeout_us(context) => {
                self.leave(context, true);
            }
            Link::Opening { .. } => {}
            Link::Open { .. } if now_us > self.heard_us + self.timeout_us(context) => {
                self.leave(context, true);
            }
            Link::Open { connection } => {
                if now_us > self.pinged_us + self.timeout_us(context) / 3 {
                    self.pinged_us = now_us;
                    self.ask(context, connection, Operation::Ping);
                }
                self.send_next(context, connection);
            }
        }
        self.random.u64(1..=context.plan.think_us)
    }

    /// After this time without a message the client moves to another member.
    fn timeout_us(&self, context: &Context<'_>) -> u64 {
        u64::from(context.plan.session_timeout_ms) * 1_000 * 2 / 3
    }

    fn connect(&mut self, context: &mut Context<'_>) {
        let member = context.members[self.random.usize(..context.members.len())];
        self.connections += 1;
        let connection = self.id as u64 * 1_000_000 + self.connections;
        let mut forged = false;
        let session = match &self.session {
            None => SessionRequest::New { session_timeout_ms: context.plan.session_timeout_ms },
            Some(session) => {
                let (session_id, mut password) = (session.id, session.password.clone());
                forged = self.random.u8(..20) == 0;
                if forged {
                    password.reverse();
                    password.push(1);
                }
                SessionRequest::Resume { session_id, password }
            }
        };
        let last_zxid_seen = Zxid(self.last_zxid);
        self.link = Link::Opening { connection, since_us: context.now_us, forged };
        context.actions.push(Action::Connect(connection, member));
        let kind = if self.is_native { ConnectionKind::Native } else { ConnectionKind::ZooKeeper };
        let hello = ToMember::Hello { session, kind, last_zxid_seen };
        context.actions.push(Action::Send(connection, hello));
    }

    /// Ends the connection. With `closes_connection`, the client closes it itself.
    pub fn leave(&mut self, context: &mut Context<'_>, closes_connection: bool) {
        let (Link::Opening { connection, .. } | Link::Open { connection }) = self.link else {
            return;
        };
        if closes_connection {
            context.actions.push(Action::Send(connection, ToMember::Bye));
        }
        let pause_us = self.random.u64(1_000..150_000);
        self.link = Link::None { until_us: context.now_us + pause_us };
        self.restores_watches = false;
        if self.is_native {
            self.watches.clear();
        }
        for pending in std::mem::take(&mut self.pending) {
            self.unanswered(context, pending);
        }
        // The outcome of the pending step is unknown, so these phases start over.
        if let Stage::Setup(_) = self.stage {
            self.stage = Stage::Setup(0);
        }
        if let Stage::Finishing(_) = self.stage {
            self.stage = Stage::Finishing(0);
        }
        let Some(session) = &mut self.session else { return };
        // Without a connection the lease lasts only for the grace period, less a tenth for drift.
        let grace_us = session.grace_us - session.grace_us / 10;
        session.lease_until_us = session.lease_until_us.min(context.now_us + grace_us);
        context.oracle.sessions.shorten(session.id, session.lease_until_us);
    }

    /// Leaves and does not come back.
    pub fn disappear(&mut self, context: &mut Context<'_>, closes_connection: bool) {
        if self.stage != Stage::Working {
            return;
        }
        self.leave(context, closes_connection);
        self.stage = Stage::Gone;
        self.end_session(context);
    }

    /// Forgets the session.
    fn end_session(&mut self, context: &mut Context<'_>) {
        if let Some(session) = self.session.take() {
            context.oracle.sessions.given_up(session.id);
            context.oracle.expected_alive.insert(session.id.0, false);
        }
        self.watches.clear();
    }

    /// Records a request whose outcome the client will never learn.
    fn unanswered(&mut self, context: &mut Context<'_>, pending: Pending) {
        let (key, op) = match pending.operation {
            Operation::Set { path, value, expected } => {
                (path, HistoryOp::Set { value, expected_version: expected, version: 0 })
            }
            Operation::Ephemeral { path } => {
                let Some(session) = self.session_id() else { return };
                (path, HistoryOp::CreateEphemeral { session: session.0 })
            }
            Operation::Close => return self.end_session(context),
            _ => return,
        };
        self.record(context, key, op, pending.start_us, Outcome::Unknown);
    }

    /// Adds a request that ends now to the history for the linearizability checker.
    fn record(
        &self,
        context: &mut Context<'_>,
        key: String,
        op: HistoryOp,
        start_us: u64,
        outcome: Outcome,
    ) {
        let (start_ns, end_ns) = (start_us * 1_000, context.now_us * 1_000);
        let process = self.id as u64;
        context.oracle.history.push(Entry { process, key, op, start_ns, end_ns, outcome });
    }
}
