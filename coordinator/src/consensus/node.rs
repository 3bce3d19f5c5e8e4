//! A member of the ensemble without clock, threads, disk or network: the raft core, plus the
//! requests that wait for it. Routes proposals, read barriers and session activity to the leader
//! (`node/`), and turns the output of the raft core into [`NodeEffect`]s.
//!
//! The driver runs it and has these duties:
//! 1. Call [`RaftNode::handle`] for every event, with the time, and [`Input::Tick`] every
//!    [`NodeConfig::tick_ms`]. Then carry out all [`RaftNode::effects`] in order.
//! 2. [`NodeEffect::Persist`]: append to the log and replace the hard state, both durably, in the
//!    order of the effects, on any thread; then send [`Input::Persisted`]. If that fails, stop for
//!    good.
//! 3. [`NodeEffect::Apply`], [`NodeEffect::Lead`] and installed snapshots: in the order of the
//!    effects, one at a time; send [`Input::Applied`] after entries. Answer the proposers.
//! 4. [`NodeEffect::Send`] and [`NodeEffect::SendSoon`]: deliver to the member, authenticated, as
//!    [`Input::Peer`]. Messages may be lost, duplicated and reordered.
//! 5. Handle snapshots as described at their effects and inputs.

mod barriers;
mod outcome;
mod peer;
mod proposals;
mod snapshots;
mod touches;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::types::{MemberId, SessionId};

use self::barriers::Barriers;
pub use self::proposals::{Failure, Proposed};
use self::proposals::{ForwardedProposals, OwnProposals};
use self::touches::Touches;
use super::Leadership;
use super::messages::{Order, OrderRefused, PeerMessage};
use super::raft::{
    ChunkReceived, ChunkWanted, Entry, EntryId, Fork, HardState, Membership, Raft, RaftConfig,
    RaftStatus, Restored, RoleChange, SnapshotMeta,
};
use crate::limits::{COMMIT_TIMEOUT_MS, HANDOVER_FLUSHES};
use crate::sessions::expiry::SessionConnection;
use crate::sessions::tracker::{SessionTracker, Unheard};

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub raft: RaftConfig,
    /// Identifies this process among those of the member: random, below 2^62.
    pub run: u64,
    /// The interval of [`Input::Tick`], in milliseconds.
    pub tick_ms: u64,
    /// How long a proposal or a read waits for a leader, in milliseconds.
    pub request_timeout_ms: u64,
    /// How often a follower reports session activity to the leader, in milliseconds.
    pub touch_interval_ms: u64,
    /// How long to wait for a response before sending a request to the leader again, in
    /// milliseconds.
    pub retry_ms: u64,
}

impl NodeConfig {
    pub fn new(raft: RaftConfig, run: u64) -> Self {
        Self {
            raft,
            run,
            tick_ms: 20,
            request_timeout_ms: 5_000,
            touch_interval_ms: 50,
            retry_ms: 200,
        }
    }
}

/// The time on this member's clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    pub monotonic_ms: u64,
    pub wall_time_ms: i64,
}

/// An event that the node must handle.
#[derive(Debug)]
pub enum Input {
    Tick,
    /// Commands proposed on this member, in the order of their numbers.
    Propose(Vec<Proposed>),
    /// Requests for read barriers: how far must this member apply to see everything acknowledged so
    /// far? Each ID is answered by [`NodeEffect::BarrierDone`].
    Barriers(Vec<u64>),
    /// Activity of this member's clients.
    Touch {
        /// Sessions whose clients were heard from.
        sessions: Vec<SessionId>,
        /// Connections that their clients have left.
        disconnected: Vec<SessionConnection>,
    },
    /// Clients that ask whether their session is alive. Each ID is answered by
    /// [`NodeEffect::Confirmed`].
    Confirm(Vec<(u64, SessionId)>),
    /// A request that only the leader can carry out, answered by [`NodeEffect::OrderDone`].
    Order(u64, Order),
    /// A message from another member.
    Peer(MemberId, PeerMessage),
    /// A connection to a member was established. Messages sent before may be lost.
    PeerUp(MemberId),
    /// The connection to a member was lost.
    PeerDown(MemberId),
    /// The [`NodeEffect::Persist`] with this number and all earlier ones are durable.
    Persisted(u64),
    /// All entries up to this index are applied.
    Applied(u64),
    /// This member has written a snapshot durably.
    SnapshotTaken(SnapshotMeta),
    /// The response to [`NodeEffect::SnapshotWanted`]: a snapshot and its size in bytes.
    SnapshotOffered(MemberId, SnapshotMeta, u64),
    /// The response to [`NodeEffect::SnapshotWanted`] or [`NodeEffect::ReadChunk`] if no snapshot
    /// can be read.
    SnapshotUnavailable(MemberId),
    /// The response to [`NodeEffect::ReadChunk`].
    ChunkRead(ChunkWanted, Bytes),
    /// The response to [`NodeEffect::ReceiveChunk`] with the last chunk: the snapshot has replaced
    /// the log and the state.
    SnapshotInstalled(SnapshotMeta),
    /// The response to [`NodeEffect::ReceiveChunk`] if the received snapshot cannot be used.
    SnapshotFailed(u64),
}

/// An action for the driver to carry out.
#[derive(Debug)]
pub enum NodeEffect {
    Persist(Persist),
    Send(MemberId, PeerMessage),
    /// Send with the next message, or after a moment: the receiver does not wait for it.
    SendSoon(MemberId, PeerMessage),
    /// Apply committed entries in this order.
    Apply(Vec<Entry>),
    /// This member leads, and from here on, after the entries applied before, tracks the sessions'
    /// deadlines.
    Lead {
        term: u64,
    },
    /// The proposal with this number has failed.
    Failed(u64, Failure),
    /// The response to [`Input::Barriers`]: the index that this member must have applied; `None` if
    /// no leader responded in time.
    BarrierDone(u64, Option<u64>),
    /// The response to [`Input::Confirm`]: whether the session is alive according to a leader that
    /// held its lease.
    Confirmed(u64, bool),
    OrderDone(u64, Result<u64, OrderRefused>),
    /// A member needs a snapshot at `index_min` or later. Find one or take one.
    SnapshotWanted {
        to: MemberId,
        index_min: u64,
    },
    /// Read a chunk of a snapshot to send.
    ReadChunk(ChunkWanted),
    /// Store a chunk of a received snapshot. After the last one, verify the snapshot, and replace
    /// both the log and the state with it.
    ReceiveChunk(ChunkReceived),
    /// The membership has changed.
    Members(Membership),
    /// This member's role, the term or the leader has changed.
    Role(RoleChange),
    /// Stop for good, and change nothing on the disk: this member's log conflicts with committed
    /// entries.
    Stop(Fork),
}

/// What to make durable.
#[derive(Debug)]
pub struct Persist {
    /// Returned with [`Input::Persisted`].
    pub number: u64,
    /// Replaces the stored hard state.
    pub hard_state: Option<HardState>,
    /// Appended to the log, which is first truncated from the first entry's index on.
    pub entries: Vec<Entry>,
}

#[derive(Debug)]
struct Flush {
    since_ms: u64,
    last_index: u64,
    /// On the leader: after how long the others had these entries on disk.
    others_ms: Option<u64>,
}

/// A member. See the module documentation.
#[derive(Debug)]
pub struct RaftNode {
    config: NodeConfig,
    raft: Raft,
    session_tracker: Arc<SessionTracker>,
    term: u64,
    leader_id: Option<MemberId>,
    /// Whether an entry of this leader's own term is committed.
    is_established: bool,
    /// Proposals made on this member.
    own: OwnProposals,
    /// On the leader: proposals that other members have forwarded.
    forwarded: ForwardedProposals,
    /// Session activity on its way to the leader, which tracks the sessions' deadlines.
    touches: Touches,
    barriers: Barriers,
    /// Read requests of other members: the ID in raft, and the member with its number for the
    /// request.
    asked: BTreeMap<u64, (MemberId, u64)>,
    /// The next ID for `asked`.
    next_read: u64,
    /// The index of the last entry handed out to be persisted.
    last_index: u64,
    /// The membership changes and leadership transfers that were forwarded to the leader and have
    /// no response yet: the ID of each, and when it was sent.
    orders: BTreeMap<u64, u64>,
    /// Messages that wait until the persist with this number is durable.
    to_send: BTreeMap<u64, Vec<(MemberId, PeerMessage)>>,
    /// The persists in flight.
    under_way: BTreeMap<u64, Flush>,
    /// When this member last knew a leader that takes its proposals.
    led_at_ms: u64,
    /// The sessions that were silent throughout this member's last leadership.
    unheard: Option<Unheard>,
    /// Whether a completely received snapshot is about to replace the log.
    is_installing: bool,
    /// As last announced by `NodeEffect::Members`.
    membership: Membership,
    effects: Vec<NodeEffect>,
}

impl RaftNode {
    /// Creates a member from the state on its disk.
    pub fn new(
        config: NodeConfig,
        restored: Restored,
        session_tracker: Arc<SessionTracker>,
        now: Now,
    ) -> Self {
        let (run, retry_ms, request_timeout_ms) =
            (config.run, config.retry_ms, config.request_timeout_ms);
        let member_id = config.raft.member_id;
        let term = restored.hard_state.term;
        let raft = Raft::new(config.raft.clone(), restored, now.monotonic_ms);
        let status = raft.status();
        let membership = status.membership;
        Self {
            raft,
            session_tracker,
            term,
            leader_id: None,
            is_established: false,
            own: OwnProposals::new(member_id, run, retry_ms),
            forwarded: ForwardedProposals::default(),
            touches: Touches::new(run, config.touch_interval_ms, retry_ms, request_timeout_ms),
            barriers: Barriers::new(run, retry_ms, request_timeout_ms),
            asked: BTreeMap::new(),
            // Keeps these IDs apart from those of this member's own reads.
            next_read: run | (1 << 63),
            last_index: status.last_index,
            orders: BTreeMap::new(),
            to_send: BTreeMap::new(),
            under_way: BTreeMap::new(),
            led_at_ms: now.monotonic_ms,
            unheard: None,
            is_installing: false,
            effects: vec![NodeEffect::Members(membership.clone())],
            membership,
            config,
        }
    }

    pub fn status(&self) -> RaftStatus {
        self.raft.status()
    }

    /// The newest entry that is committed and durable.
    pub fn settled(&self) -> Option<EntryId> {
        self.raft.settled()
    }

    pub(crate) fn ensemble_commit_index(&self) -> u64 {
        self.raft.ensemble_commit_index()
    }

    /// The voters that a new ensemble is still waiting for before it begins.
    pub(crate) fn awaited(&self) -> Vec<MemberId> {
        self.raft.awaited()
    }

    pub fn member_id(&self) -> MemberId {
        self.config.raft.member_id
    }

    /// The membership according to this member's log.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The term and the leader, as far as this member knows.
    pub fn leadership(&self) -> Leadership {
        Leadership { term: self.term, leader_id: self.leader_id }
    }

    /// The term, if this member is the leader.
    pub fn leads(&self) -> Option<u64> {
        (self.leader_id == Some(self.member_id())).then_some(self.term)
    }

    /// Whether there is a leader. With slow disks, one that is cut off keeps its role for a while,
    /// during which the others may elect another and end sessions.
    pub(crate) fn is_led(&self) -> bool {
        self.leader_id.is_some() && !self.raft.is_cut_off(0)
    }

    /// Whether proposals get to a leader, so that they only wait for disks.
    pub(crate) fn reaches_leader(&self, now_ms: u64) -> bool {
        self.is_led() && !self.own.is_unacknowledged(self.term, now_ms)
    }

    /// Whether this member holds the leader's lease: no other member can be the leader now.
    pub fn holds_lease(&self, now: Now) -> bool {
        self.raft.holds_lease(now.monotonic_ms)
    }

    /// Handles an event. Its consequences follow with the next [`RaftNode::effects`].
    pub fn handle(&mut self, input: Input, now: Now) {
        let now_ms = now.monotonic_ms;
        match input {
            Input::Tick => self.tick(now_ms),
            Input::Propose(proposed) => self.own.add(proposed, now_ms),
            Input::Barriers(ids) => self.barriers.add(ids, now_ms),
            Input::Touch { sessions, disconnected } => self.touch(sessions, disconnected, now_ms),
            Input::Confirm(confirms) => self.touches.confirm(confirms, now_ms),
            Input::Order(id, order) => self.order(id, order, now_ms),
            Input::Peer(from, message) => self.peer(from, message, now),
            Input::PeerUp(peer) => self.peer_up(peer, now_ms),
            Input::PeerDown(peer) => self.raft.peer_unreachable(peer),
            Input::Persisted(number) => self.persisted(number, now_ms),
            Input::Applied(index) => self.raft.applied(index),
            snapshot => self.handle_snapshot(snapshot, now_ms),
        }
    }

    /// Takes the actions to carry out now.
    pub(crate) fn effects(&mut self, now: Now) -> Vec<NodeEffect> {
        loop {
            self.append_and_forward(now);
            self.send_touches_and_barriers(now.monotonic_ms);
            let Some(ready) = self.raft.ready(now.monotonic_ms) else { break };
            self.carry_out(ready, now.monotonic_ms);
        }
        let failed = self.own.take_failed().into_iter();
        self.effects.extend(failed.map(|(number, failure)| NodeEffect::Failed(number, failure)));
        let done = self.barriers.take_done().into_iter();
        self.effects.extend(done.map(|(id, index)| NodeEffect::BarrierDone(id, index)));
        let done = self.touches.take_done().into_iter();
        self.effects.extend(done.map(|(id, lives)| NodeEffect::Confirmed(id, lives)));
        std::mem::take(&mut self.effects)
    }

    fn tick(&mut self, now_ms: u64) {
        self.raft.tick(now_ms);
        self.session_tracker.tick(now_ms);
        self.check_disk(now_ms);
        self.expire_proposals(now_ms);
        self.touches.expire(now_ms);
        self.barriers.expire(now_ms);
        self.expire_orders(now_ms);
        if let Some(leader_id) = self.other_leader() {
            let again = self.own.take_to_forward_again(self.term, now_ms, false);
            self.send_all(leader_id, again);
        }
    }

    fn touch(
        &mut self,
        sessions: impl IntoIterator<Item = SessionId>,
        mut disconnected: Vec<SessionConnection>,
        now_ms: u64,
    ) {
        // A client that leaves because its ping got no answer has not died.
        if !disconnected.is_empty() && !self.is_led() {
            let waiting = self.touches.unconfirmed();
            let have_failed = self.touches.failed_at_ms >= Some(self.led_at_ms)
                || now_ms >= self.led_at_ms + self.config.request_timeout_ms;
            disconnected.retain(|left| !have_failed && !waiting.contains(&left.session_id));
        }
        self.touches.add(sessions, disconnected);
    }

    /// Hands leadership over if the others flush much faster. An election on their disks takes
    /// several of their flushes, so it is not worth it for less.
    fn check_disk(&mut self, now_ms: u64) {
        let mut is_stalled = false;
        for flush in self.under_way.values_mut() {
            let took_ms = now_ms.saturating_sub(flush.since_ms);
            if !self.raft.is_outrun(flush.last_index, took_ms) {
                continue;
            }
            let others_ms = *flush.others_ms.get_or_insert(took_ms);
            is_stalled |=
                took_ms > self.config.raft.election_timeout_ms + HANDOVER_FLUSHES * others_ms;
        }
        if is_stalled {
            self.raft.disk_stalled(now_ms);
        }
    }

    /// `request_timeout_ms` limits the wait for a leader. With one, disks may take much longer.
    fn expire_proposals(&mut self, now_ms: u64) {
        if self.reaches_leader(now_ms) {
            self.led_at_ms = now_ms;
        }
        let timeout_ms = self.config.request_timeout_ms;
        let is_leaderless = now_ms >= self.led_at_ms + timeout_ms;
        self.own.expire(
            now_ms,
            if is_leaderless { timeout_ms } else { timeout_ms.max(COMMIT_TIMEOUT_MS) },
        );
    }

    /// If the connection is to the leader, repeats all that may have been lost with the old one.
    fn peer_up(&mut self, peer: MemberId, now_ms: u64) {
        if self.other_leader() == Some(peer) {
            let again = self.own.take_to_forward_again(self.term, now_ms, true);
            self.send_all(peer, again);
            self.touches.recall();
            self.barriers.recall();
        }
    }

    /// Handles finished writes, and sends the messages that waited for them.
    fn persisted(&mut self, number: u64, now_ms: u64) {
        let later = self.under_way.split_off(&(number + 1));
        self.under_way = later;
        self.raft.persisted(number, now_ms);
        let later = self.to_send.split_off(&(number + 1));
        for (_, messages) in std::mem::replace(&mut self.to_send, later) {
            self.effects
                .extend(messages.into_iter().map(|(to, message)| NodeEffect::Send(to, message)));
        }
    }

    /// The leader, if it is known and not this member.
    fn other_leader(&self) -> Option<MemberId> {
        self.leader_id.filter(|leader_id| *leader_id != self.member_id())
    }

    fn send(&mut self, to: MemberId, message: PeerMessage) {
        self.effects.push(NodeEffect::Send(to, message));
    }

    fn send_all(&mut self, to: MemberId, messages: Vec<PeerMessage>) {
        self.effects.extend(messages.into_iter().map(|message| NodeEffect::Send(to, message)));
    }
}
