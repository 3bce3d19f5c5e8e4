//! The coordinator's replicated log. A command proposed here becomes durable on a majority of the
//! members, gets a zxid, and is applied on every member in the same order.
//!
//! The path of a command: [`Ensemble::propose`] encodes it and queues it in the [`ProposalQueue`].
//! The driver (`driver.rs`) passes everything queued to the [`RaftNode`](node::RaftNode), which
//! wraps the raft core (`raft/`). If this member is the leader, the core assigns each command its
//! index and timestamp; the log thread (`log_thread.rs`) makes a batch durable with one flush while
//! the followers do the same (`peers/`). Otherwise the commands are forwarded to the leader. A
//! separate thread (`apply.rs`) applies committed entries in log order, and the member that
//! proposed a command answers its caller. A command's zxid is its index in the log. For single
//! small commands, `event_loop.rs` saves most of these thread switches.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod apply;
mod config_node;
mod driver;
mod event_loop;
mod jobs;
pub mod load;
mod log_thread;
mod mailbox;
pub mod messages;
mod network;
pub mod new_ensemble;
pub mod node;
pub(crate) mod peers;
pub(crate) mod proposal_queue;
pub mod raft;
mod shared_worker;
mod snapshot_files;
mod snapshotter;
mod stall;
mod start;
mod status;
pub mod stepped;
#[cfg(test)]
mod tests;
pub(crate) mod write_chain;

/// The locks of [`mailbox`] and [`shared_worker`], whose tests replace them by those of loom.
mod locks {
    pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
}

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ottla_common::clock::Clock;
use ottla_common::types::{MemberId, SessionId, Zxid};
use tokio::sync::{oneshot, watch};

use self::jobs::ApplyJob;
use self::load::zxid_of;
use self::messages::{Order, OrderRefused};
pub use self::network::NetworkOptions;
use self::proposal_queue::ProposalQueue;
use self::raft::{Membership, MembershipChange};
pub use self::status::{EnsembleStatus, Leadership, SharedStatus};
use self::write_chain::WriteChain;
use crate::metrics::Metrics;
use crate::sessions::expiry::SessionConnection;
use crate::sessions::tracker::SessionTracker;
use crate::storage::StorageError;
use crate::storage::files::Files;
use crate::storage::wal::WalOptions;
use crate::tree::{Command, Outcome};
use crate::watches::LiveState;

#[derive(Clone, Debug)]
pub struct EnsembleOptions {
    pub member_id: MemberId,
    /// The initial members, used until the log holds a membership.
    pub membership: Membership,
    /// The shortest time without a leader before an election starts, in milliseconds.
    pub election_timeout_ms: u64,
    /// How often a leader sends heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// How long a proposal or a read waits for a leader, in milliseconds.
    pub request_timeout_ms: u64,
    /// The data folder.
    pub folder: PathBuf,
    pub wal: WalOptions,
    /// Takes a snapshot after at most this many log records.
    pub snapshot_after_records: u64,
    /// Takes a snapshot after at most this many bytes of log.
    pub snapshot_after_bytes: u64,
    /// How many bytes of applied entries stay in memory for followers that lag.
    pub kept_entries_size_max: usize,
    /// The most bytes of entries in one message to a follower. A single entry may be larger.
    pub append_size_max: usize,
    pub files: Files,
    pub clock: Clock,
    /// Tracks the sessions' deadlines.
    pub session_tracker: Arc<SessionTracker>,
    pub metrics: Arc<Metrics>,
}

impl EnsembleOptions {
    /// The defaults: a single-member ensemble that takes a snapshot at least every 100,000 records
    /// or 64 MiB.
    pub fn new(member_id: MemberId, folder: impl Into<PathBuf>) -> Self {
        Self {
            member_id,
            membership: Membership::of_voters([member_id]),
            election_timeout_ms: 300,
            heartbeat_interval_ms: 50,
            request_timeout_ms: 5_000,
            folder: folder.into(),
            wal: WalOptions::default(),
            snapshot_after_records: 100_000,
            snapshot_after_bytes: 64 * 1024 * 1024,
            kept_entries_size_max: 8 * 1024 * 1024,
            append_size_max: 1024 * 1024,
            files: Files::default(),
            clock: Clock::system(),
            session_tracker: Arc::new(SessionTracker::new(50, 500)),
            metrics: Arc::default(),
        }
    }
}

/// Why a member cannot load its state and start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The record is intact, but this build does not know its command.
    #[error(
        "the record {index} of the log cannot be read by this build: {reason}. Start the build \
         that wrote it, or a newer one"
    )]
    UnknownRecord {
        /// The record's index in the log, which is also its zxid.
        index: u64,
        reason: String,
    },
    #[error("start a thread: {0}")]
    Thread(std::io::Error),
    #[error("find randomness: {0}")]
    Randomness(#[from] getrandom::Error),
    /// The log could not be written during startup.
    #[error("the log cannot be written: {0}")]
    Failed(Arc<str>),
}

/// A handle to this member of the ensemble. Clones share it.
#[derive(Clone, Debug)]
pub struct Ensemble {
    member_id: MemberId,
    proposal_queue: Arc<ProposalQueue>,
    status: Arc<SharedStatus>,
    live: Arc<LiveState>,
    session_tracker: Arc<SessionTracker>,
    clock: Clock,
}

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub zxid: Zxid,
    pub outcome: Outcome,
}

/// Why a proposal has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The member is stopping, or its disk has failed. The command may have been applied, may still
    /// be applied later, or never.
    #[error("the member stops")]
    Stopped,
    /// No leader was found in time, or an earlier write of the same client was dropped. The command
    /// was not applied and never will be.
    #[error("no member leads")]
    Unavailable,
    /// The command reached a leader, but its fate is unknown: it may have been applied, may still
    /// be applied later, or never.
    #[error("what became of the proposal is not known")]
    Unknown,
    /// Too many proposals are waiting. The command was not accepted.
    #[error("too many proposals wait")]
    Busy,
    /// The command exceeds the maximum size of a log record. It was not accepted.
    #[error("the command is too long")]
    TooLong,
}

/// A proposal in flight. Resolves when the command has been applied on this member.
#[derive(Debug)]
pub struct Proposal(Result<Answer, ProposeError>);

type Answer = oneshot::Receiver<Result<Applied, ProposeError>>;

impl Ensemble {
    /// Proposes a command. Its position after all earlier proposals of this member is fixed when
    /// this returns, without waiting. The outcome arrives once the command has been applied here.
    pub fn propose(&self, command: Command) -> Proposal {
        self.propose_on(&WriteChain::default(), command)
    }

    /// Like [`Ensemble::propose`], but the command is only applied if every earlier command on this
    /// chain was.
    pub(crate) fn propose_on(&self, chain: &WriteChain, command: Command) -> Proposal {
        Proposal(self.proposal_queue.propose(command, None, chain))
    }

    /// Proposes a command that this member decided on as the leader of `term`. It is dropped unless
    /// it is appended in that term.
    pub(crate) fn propose_in_term(&self, command: Command, term: u64) -> Proposal {
        Proposal(self.proposal_queue.propose(command, Some(term), &WriteChain::default()))
    }

    /// Records that a session's client was heard from.
    pub fn touch(&self, session_id: SessionId) {
        self.proposal_queue.touch(session_id);
    }

    /// Like [`Ensemble::touch`], for a client that relies on the result: returns whether the leader
    /// has counted the session as alive while no other member could be the leader.
    pub(crate) async fn confirm_touch(&self, session_id: SessionId) -> bool {
        match self.proposal_queue.confirm(session_id) {
            Ok(confirmed) => confirmed.await.unwrap_or(false),
            Err(_) => false,
        }
    }

    /// Records that a session's client left a connection. Unless it has already reconnected, its
    /// session expires after the grace period.
    pub fn disconnected(&self, connection: SessionConnection) {
        self.proposal_queue.disconnected(connection);
    }

    pub fn session_tracker(&self) -> &Arc<SessionTracker> {
        &self.session_tracker
    }

    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub fn member_id(&self) -> MemberId {
        self.member_id
    }

    /// Completes when this member has applied everything that any member had acknowledged at the
    /// time of the call.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        let reached = self.proposal_queue.barrier()?;
        let index = reached.await.unwrap_or(Err(ProposeError::Stopped))?;
        self.until_applied(index).await
    }

    async fn until_applied(&self, index: u64) -> Result<(), ProposeError> {
        let mut applied = self.live.progress();
        let reached = applied.wait_for(|zxid| *zxid >= zxid_of(index)).await;
        reached.map(|_| ()).map_err(|_| ProposeError::Stopped)
    }

    /// Changes the membership, through the leader. Returns the index of the change's entry once it
    /// is in the leader's log; the change takes effect when that entry is committed.
    pub async fn change_members(&self, change: MembershipChange) -> Result<u64, OrderRefused> {
        let time_ms = self.clock.wall_time_ms();
        self.order(Order::Change { change, time_ms }).await
    }

    /// Starts a leadership transfer to the given member, or to the most suitable one. Returns once
    /// the transfer has started.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), OrderRefused> {
        self.order(Order::Transfer { to }).await.map(|_| ())
    }

    /// Sends a request that only the leader can carry out, and waits for its answer.
    async fn order(&self, order: Order) -> Result<u64, OrderRefused> {
        let answer = self.proposal_queue.order(order).map_err(|_| OrderRefused::Unavailable)?;
        answer.await.unwrap_or(Err(OrderRefused::Unavailable))
    }

    /// Requests a snapshot. Returns without waiting for it.
    pub fn take_snapshot(&self) {
        // The apply thread's queue, which `start.rs` sets before it returns this handle.
        if let Some(applier) = self.status.applier.get() {
            applier.send(ApplyJob::TakeSnapshot);
        }
    }

    /// About how many proposals of this member have no outcome yet.
    pub fn outstanding(&self) -> usize {
        self.proposal_queue.outstanding()
    }

    /// The membership according to this member's log.
    pub fn membership(&self) -> Membership {
        self.status.membership()
    }

    /// A receiver for the current leader and all later changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.status.leadership()
    }

    /// The current leader, if one is known.
    pub fn leader_id(&self) -> Option<MemberId> {
        self.status.leader_id()
    }

    pub fn is_leader(&self) -> bool {
        self.leader_id() == Some(self.member_id)
    }

    /// Whether this member is far behind what the others have committed. See `stall.rs`.
    pub fn is_stalled(&self) -> bool {
        self.status.is_stalled()
    }

    /// Whether this member knows a leader and, if it is that itself, hears a majority.
    pub(crate) fn is_led(&self) -> bool {
        self.status.is_led()
    }

    /// Whether proposals get to a leader, so that they only wait for disks.
    pub(crate) fn reaches_leader(&self) -> bool {
        self.status.reaches_leader()
    }

    /// The members as `/zookeeper/config` lists them, but before that is committed or applied.
    pub(crate) fn newest_config(&self) -> String {
        config_node::config_text(&self.membership(), self.live.zxid())
    }

    /// Completes with the reason when this member has failed. The member then stops by itself.
    pub async fn failed(&self) -> Arc<str> {
        let mut failure = self.status.failure.subscribe();
        let failure = failure.wait_for(Option::is_some).await;
        failure.ok().and_then(|failure| failure.clone()).unwrap_or_else(|| Arc::from("it ended"))
    }

    pub fn status(&self) -> EnsembleStatus {
        self.status.status(self.live.zxid())
    }
}

impl Proposal {
    /// Whether the outcome is known. It is known before any later command is applied here.
    pub(crate) fn is_decided(&self) -> bool {
        self.0.as_ref().map_or(true, |applied| !applied.is_empty())
    }
}

impl Future for Proposal {
    type Output = Result<Applied, ProposeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Err(error) => Poll::Ready(Err(*error)),
            Ok(applied) => Pin::new(applied)
                .poll(context)
                .map(|applied| applied.unwrap_or(Err(ProposeError::Stopped))),
        }
    }
}
