//! Runs the [`RaftNode`]: passes it the time and all events, and hands the resulting effects to the
//! other threads and the peers. It never waits for any of them, so that neither disk, state machine
//! nor network delays a heartbeat.
//!
//! The exception is a single-member ensemble, where only the disk can cause a delay. There the
//! driver writes the log itself while the disk is quick, which saves each proposal a thread switch.
//!
//! The driver works in *rounds*: it takes all events from its mailbox, handles them, carries out
//! the effects and flushes the network. `event_loop.rs` decides on which thread.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::clock::Clock;
use ottla_common::types::{MemberId, Uuid};

use super::SharedStatus;
use super::apply::ApplyThread;
use super::jobs::{ApplyJob, Event, INLINE_SIZE_MAX, SnapshotJob};
use super::log_thread::LogThread;
use super::mailbox::Mailbox;
use super::messages::PeerMessage;
use super::node::{Input, NodeEffect, Now, Persist, RaftNode};
use super::peers::WireMessage;
use super::proposal_queue::ProposalQueue;
use super::raft::{EntryId, Membership, MessageKind};
use super::shared_worker::Worker;
use super::snapshot_files::SnapshotThread;
use crate::limits::{APPLY_BACKLOG_MAX, INLINE_FLUSH_MAX_MICROS};
use crate::storage::commit_mark::CommitMark;

/// How often a new ensemble logs which voters it is still waiting for.
const AWAITED_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The transport to the other members. No method may block. Raft tolerates lost messages.
pub(crate) trait Network: Send {
    /// Queues a message for the next [`Network::flush`], or drops it.
    fn send(&self, to: MemberId, message: PeerMessage);
    /// Like [`Network::send`], for a message that may wait a moment to share a flush with others.
    fn send_soon(&self, to: MemberId, message: PeerMessage);
    /// Sends the queued messages.
    fn flush(&self);
    fn set_members(&mut self, membership: &Membership);
    /// Sets the ensemble's ID, which the handshakes with other members verify.
    fn set_cluster_id(&self, cluster_id: Option<Uuid>);
}

/// Connects the node with its threads and the network. See the module documentation.
pub(crate) struct Driver {
    pub node: RaftNode,
    pub mailbox: Mailbox<Event>,
    pub proposal_queue: Arc<ProposalQueue>,
    pub log: LogThread,
    pub applier: ApplyThread,
    pub snapshots: SnapshotThread,
    /// `None` if the member was started without a peer network.
    pub network: Option<Box<dyn Network>>,
    pub status: Arc<SharedStatus>,
    pub clock: Clock,
    pub tick: Duration,
    /// Whether the ensemble has no other member.
    pub is_alone: bool,
    /// The newest commit index that was handed to the snapshot thread to persist.
    pub noted: u64,
    /// When the missing voters of a new ensemble were last logged.
    pub awaited_logged_at: Instant,
}

impl Worker for Driver {
    type Job = Event;

    fn is_short(&self, events: &[Event]) -> bool {
        let is_short = |event: &Event| match event {
            Event::Peer(_, message, _) => message.size() <= INLINE_SIZE_MAX,
            Event::Input(_) | Event::RequestsQueued | Event::Tick => true,
            Event::Failed(_) | Event::Stop => false,
        };
        // A single-member ensemble waits for its disk during a round.
        !self.is_alone && events.iter().all(is_short)
    }

    fn work(&mut self, events: Vec<Event>) -> bool {
        let is_tick = events.iter().any(|event| matches!(event, Event::Tick));
        !self.round(events, is_tick)
    }
}

impl Driver {
    /// Gives the network the ensemble's ID. Must be called before the first round.
    pub(crate) fn begin(&self) {
        if let Some(network) = &self.network {
            network.set_cluster_id(self.node.status().hard_state.cluster_id);
        }
    }

    /// Handles events and a possible tick, and carries out the effects. Returns whether the driver
    /// must end.
    pub(crate) fn round(&mut self, events: Vec<Event>, is_tick: bool) -> bool {
        let now = self.now();
        let mut ends = false;
        for event in events {
            ends |= self.read(event, now);
        }
        let ends = ends || self.proceed(is_tick);
        if let Some(network) = &self.network {
            network.flush();
        }
        ends
    }

    fn now(&self) -> Now {
        let (monotonic_ms, wall_time_ms) = (self.clock.monotonic_ms(), self.clock.wall_time_ms());
        Now { monotonic_ms, wall_time_ms }
    }

    /// Handles one event. Returns whether the driver must end.
    fn read(&mut self, event: Event, now: Now) -> bool {
        match event {
            Event::Input(input) => self.node.handle(input, now),
            Event::Peer(from, message, permit) => {
                if !(is_append(&message) && self.is_behind()) {
                    self.node.handle(Input::Peer(from, message), now);
                }
                drop(permit);
            }
            // `proceed` collects the requests and passes on the tick.
            Event::RequestsQueued | Event::Tick => {}
            Event::Failed(reason) => {
                self.fail(reason);
                return true;
            }
            Event::Stop => return true,
        }
        false
    }

    /// Whether too many entries wait to be applied to accept more. Proposals then stay queued, and
    /// entries from the leader are dropped, so that it sends them again.
    fn is_behind(&self) -> bool {
        self.applier.queue().backlog() >= APPLY_BACKLOG_MAX
    }

    fn fail(&self, reason: Arc<str>) {
        tracing::error!(%reason, "this member cannot continue and stops");
        self.status.failure.send_replace(Some(reason));
    }

    /// Handles the queued requests and carries out all effects. Returns whether the driver must
    /// end.
    fn proceed(&mut self, is_tick: bool) -> bool {
        let requests = self.proposal_queue.collect_requests(is_tick);
        // Read the clock only now: this process may have been suspended since the round began, and
        // another member may lead. With an earlier time this member would believe in its lease, and
        // answer a read that was requested later with an outdated commit index.
        let now = self.now();
        if is_tick {
            self.node.handle(Input::Tick, now);
            self.log_awaited();
            self.note_committed();
        }
        for input in requests {
            self.node.handle(input, now);
        }
        if !self.is_behind()
            && let Some(proposals) = self.proposal_queue.collect_proposals()
        {
            self.node.handle(proposals, now);
        }
        loop {
            let effects = self.node.effects(now);
            if effects.is_empty() {
                break;
            }
            for effect in effects {
                if let Err(reason) = self.carry_out(effect, now) {
                    self.fail(reason);
                    return true;
                }
            }
        }
        self.status.update(&self.node, is_tick);
        if is_tick {
            self.status.check_stall(&self.node, now.monotonic_ms);
        }
        false
    }

    /// Persists the commit index, so that the member knows after a restart which entries it must
    /// never truncate. A member without others treats its whole log as committed.
    fn note_committed(&mut self) {
        let settled = self.node.settled().filter(|entry| entry.index > self.noted);
        if let Some(EntryId { index, term, .. }) = settled.filter(|_| !self.is_alone) {
            self.noted = index;
            self.snapshots.send(SnapshotJob::Committed(CommitMark { index, term }));
        }
    }

    /// Logs which voters a new ensemble is still waiting for, since it cannot begin without them.
    fn log_awaited(&mut self) {
        if self.awaited_logged_at.elapsed() < AWAITED_LOG_INTERVAL {
            return;
        }
        self.awaited_logged_at = Instant::now();
        let members = self.node.awaited();
        if !members.is_empty() {
            tracing::warn!(
                members = ?members.iter().map(|member| member.0).collect::<Vec<_>>(),
                "waiting for these members: a new ensemble starts once all voters have connected"
            );
        }
    }

    fn carry_out(&mut self, effect: NodeEffect, now: Now) -> Result<(), Arc<str>> {
        match self.proposal_queue.answer(effect) {
            None => {}
            Some(NodeEffect::Persist(persist)) => return self.persist(persist, now),
            Some(NodeEffect::Send(to, message)) => {
                if let Some(network) = &self.network {
                    network.send(to, message);
                }
            }
            Some(NodeEffect::SendSoon(to, message)) => {
                if let Some(network) = &self.network {
                    network.send_soon(to, message);
                }
            }
            Some(NodeEffect::Apply(entries)) => {
                self.applier.queue().send_deferred(ApplyJob::Entries(entries));
            }
            Some(NodeEffect::Lead { term }) => {
                self.applier.queue().send_deferred(ApplyJob::Lead { term });
            }
            Some(NodeEffect::SnapshotWanted { to, index_min }) => {
                self.snapshots.send(SnapshotJob::Wanted { to, index_min });
            }
            Some(NodeEffect::ReadChunk(wanted)) => self.snapshots.send(SnapshotJob::Read(wanted)),
            Some(NodeEffect::ReceiveChunk(chunk)) => {
                self.snapshots.send(SnapshotJob::Received(chunk))
            }
            Some(NodeEffect::Members(membership)) => {
                let own = self.node.member_id();
                self.is_alone = membership.members.keys().all(|id| *id == own);
                if let Some(network) = &mut self.network {
                    network.set_members(&membership);
                }
            }
            Some(NodeEffect::Stop(fork)) => return Err(Arc::from(fork.to_string())),
            Some(NodeEffect::Role(role)) => {
                tracing::info!(member_id = %self.node.member_id(), "{role}");
            }
            // Replies to requests, which `answer` has already consumed.
            Some(_) => {}
        }
        Ok(())
    }

    /// Hands a write to the log thread, or does it here in a single-member ensemble.
    fn persist(&mut self, persist: Persist, now: Now) -> Result<(), Arc<str>> {
        if let (Some(network), Some(hard_state)) = (&self.network, &persist.hard_state) {
            network.set_cluster_id(hard_state.cluster_id);
        }
        let is_quick = self.status.last_flush_micros() < INLINE_FLUSH_MAX_MICROS;
        let writer = if self.is_alone && is_quick { self.log.if_idle() } else { None };
        let Some(writer) = writer else {
            self.log.persist(persist);
            return Ok(());
        };
        let number = persist.number;
        let persisted = writer.lock().persist(vec![persist]);
        persisted.map_err(|error| Arc::from(error.to_string()))?;
        self.node.handle(Input::Persisted(number), now);
        Ok(())
    }

    /// Stops the other threads, and fails all waiting and all later requests.
    pub(crate) fn finish(mut self) {
        self.network = None;
        // In the order in which a received snapshot passes through the threads, so that none gets
        // such a job after it has stopped.
        self.snapshots.finish();
        self.log.finish();
        self.applier.finish();
        self.status.ended();
        self.proposal_queue.close();
    }
}

/// Whether the message carries log entries.
fn is_append(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(message) => {
            matches!(&message.kind, MessageKind::Append { entries, .. } if !entries.is_empty())
        }
        _ => false,
    }
}
