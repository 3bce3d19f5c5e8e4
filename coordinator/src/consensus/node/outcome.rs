//! The consequences of an event: sends waiting requests to the current leader, and turns the output
//! of the raft core into effects.

use ottla_common::types::MemberId;

use super::super::messages::{OrderRefused, PeerMessage, Touch};
use super::super::raft::{Entry, EntryKind, MessageKind, ReadDone, Ready, RoleChange};
use super::{Flush, NodeEffect, Now, Persist, RaftNode};
use crate::limits::{BATCH_BYTES_MAX, PERSISTS_UNDER_WAY_MAX};
use crate::sessions::tracker::Unheard;
use crate::tree::Origin;

impl RaftNode {
    /// Appends the waiting proposals to the log, or forwards them to the leader.
    pub(super) fn append_and_forward(&mut self, now: Now) {
        if let Some(term) = self.leads() {
            // While the disk is busy, leaves proposals waiting, so that more of them share a flush.
            if self.under_way.len() < PERSISTS_UNDER_WAY_MAX {
                self.append(term, now);
            }
        } else if let Some(leader_id) = self.other_leader() {
            let messages = self.own.take_to_forward(self.term, now.monotonic_ms);
            self.send_all(leader_id, messages);
        }
    }

    fn append(&mut self, term: u64, now: Now) {
        let own = self.own.take_for_log(term);
        let own_size: usize = own.iter().map(|payload| payload.len()).sum();
        let others = self.forwarded.take_for_log(BATCH_BYTES_MAX.saturating_sub(own_size));
        if own.is_empty() && others.is_empty() {
            return;
        }
        let own_count = own.len();
        let payloads = own.into_iter().chain(others.iter().cloned()).collect();
        if self.raft.propose(payloads, now.wall_time_ms).is_err() {
            // Leadership is being transferred. If that fails, the proposals are appended later.
            self.own.put_back(own_count);
            self.forwarded.put_back(others);
        }
    }

    /// Sends session activity and read barriers to the leader.
    pub(super) fn send_touches_and_barriers(&mut self, now_ms: u64) {
        if self.leads().is_some() {
            if let Some(touch) = self.touches.take_touch(now_ms) {
                let number = touch.number;
                if let Some(refused) = self.touched(&touch, now_ms) {
                    self.touches.acked(number, &refused);
                }
            }
            if let Some(number) = self.barriers.take_request(now_ms) {
                // If this member is no longer the leader, the request is repeated to the new one.
                let _ = self.raft.request_read(number, now_ms);
            }
        } else if let Some(leader_id) = self.other_leader() {
            if let Some(touch) = self.touches.take_touch(now_ms) {
                self.send(leader_id, PeerMessage::Touch(touch));
            }
            if let Some(number) = self.barriers.take_request(now_ms) {
                self.send(leader_id, PeerMessage::Barrier { number });
            }
        }
    }

    /// Turns the output of the raft core into effects.
    pub(super) fn carry_out(&mut self, ready: Ready, now_ms: u64) {
        let new_term = ready.hard_state.as_ref().map(|hard_state| hard_state.term);
        // The core does not report a new term as a role change while no leader is known.
        if let Some(term) = new_term.filter(|term| *term > self.term) {
            self.take_role(RoleChange::Follower { term, leader_id: None }, now_ms);
        }
        if let Some(role) = ready.role {
            self.take_role(role, now_ms);
        }
        let may_change_members = self.changes_members(&ready);
        for message in ready.messages {
            let to = message.to;
            // A new commit index is urgent only for a member whose clients wait for these entries.
            let can_wait = matches!(message.kind, MessageKind::Committed { .. })
                && !ready.committed.iter().any(|entry| proposer_of(entry) == Some(to));
            let message = PeerMessage::Raft(message);
            self.effects.push(if can_wait {
                NodeEffect::SendSoon(to, message)
            } else {
                NodeEffect::Send(to, message)
            });
        }
        self.effects.extend(ready.fork.map(NodeEffect::Stop));
        let later = ready.messages_after_persist.into_iter();
        let later: Vec<_> = later.map(|message| (message.to, PeerMessage::Raft(message))).collect();
        let persists = ready.hard_state.is_some() || !ready.entries.is_empty();
        if persists {
            let flush = Flush { since_ms: now_ms, last_index: self.last_index, others_ms: None };
            self.under_way.insert(ready.number, flush);
            let (number, hard_state) = (ready.number, ready.hard_state);
            let persist = Persist { number, hard_state, entries: ready.entries };
            self.effects.push(NodeEffect::Persist(persist));
        }
        // These messages wait for all writes so far, even if this `Ready` has added none.
        match self.under_way.last_key_value() {
            Some((newest, _)) => self.to_send.entry(*newest).or_default().extend(later),
            None => {
                self.effects.extend(later.into_iter().map(|(to, said)| NodeEffect::Send(to, said)))
            }
        }
        self.commit(ready.committed);
        for done in ready.reads {
            self.read_done(done);
        }
        for to in ready.snapshots_wanted {
            let index_min = self.raft.snapshot_index_min();
            self.effects.push(NodeEffect::SnapshotWanted { to, index_min });
        }
        self.effects.extend(ready.chunks_wanted.into_iter().map(NodeEffect::ReadChunk));
        for chunk in ready.chunks_received {
            self.is_installing |= chunk.last;
            self.effects.push(NodeEffect::ReceiveChunk(chunk));
        }
        if may_change_members {
            self.look_at_members();
        }
    }

    /// Whether the membership may have changed.
    fn changes_members(&mut self, ready: &Ready) -> bool {
        let Some((first, last)) = ready.entries.first().zip(ready.entries.last()) else {
            return ready.role.is_some();
        };
        let is_cut = first.index <= self.last_index;
        self.last_index = last.index;
        is_cut
            || ready.role.is_some()
            || ready.entries.iter().any(|entry| entry.kind == EntryKind::Membership)
    }

    /// Announces the membership if it has changed.
    pub(super) fn look_at_members(&mut self) {
        if *self.raft.membership() != self.membership {
            self.membership = self.raft.membership().clone();
            self.effects.push(NodeEffect::Members(self.membership.clone()));
        }
    }

    fn take_role(&mut self, role: RoleChange, now_ms: u64) {
        if let Some(term) = self.leads() {
            // Only the leader tracks the sessions' deadlines.
            self.unheard = self.session_tracker.step_down(term, now_ms).or(self.unheard.take());
        }
        (self.term, self.leader_id) = match role {
            RoleChange::Leader { term } => (term, Some(self.member_id())),
            RoleChange::Follower { term, leader_id } => (term, leader_id),
        };
        self.is_established = false;
        // Requests are bound to a leader. The other members repeat theirs, and `recall` makes this
        // member repeat its own.
        self.forwarded.clear();
        self.asked.clear();
        self.touches.recall();
        self.barriers.recall();
        self.effects.push(NodeEffect::Role(role));
        if let Some(leader_id) = self.leader_id
            && let Some(unheard) = self.unheard.take_if(|unheard| unheard.term < self.term)
        {
            self.pass_on(leader_id, unheard);
        }
    }

    /// Gives the next leader the silent sessions. If that gets lost, they only live longer.
    fn pass_on(&mut self, leader_id: MemberId, unheard: Unheard) {
        if unheard.sessions.is_empty() {
            return;
        }
        if leader_id == self.member_id() {
            return self.inherit(unheard);
        }
        // No report has this number, so the response is ignored.
        let touch = Touch { number: u64::MAX, unheard: Some(unheard), ..Touch::default() };
        self.send(leader_id, PeerMessage::Touch(touch));
    }

    /// A leader in between may have confirmed those sessions, unless it has committed nothing.
    pub(super) fn inherit(&self, unheard: Unheard) {
        if self.raft.previous_term() == Some(unheard.term) {
            self.session_tracker.inherit(self.term, unheard.sessions);
        }
    }

    fn commit(&mut self, committed: Vec<Entry>) {
        let Some(newest_term) = committed.last().map(|entry| entry.term) else { return };
        for entry in &committed {
            // Completes own proposals, and queues those again that an earlier term has lost.
            self.own.committed(entry.term, origin_of(entry));
        }
        self.effects.push(NodeEffect::Apply(committed));
        // With an entry of its own term a leader has applied all earlier ones, so it knows all
        // sessions and can track their deadlines.
        if !self.is_established && self.leads() == Some(newest_term) {
            self.is_established = true;
            self.effects.push(NodeEffect::Lead { term: newest_term });
        }
    }

    /// Passes a read index to the member that asked for it, or to this member's own reads if the ID
    /// is not in `asked`. Without an index the read has to be repeated.
    fn read_done(&mut self, done: ReadDone) {
        match (self.asked.remove(&done.id), done.index) {
            (Some((to, number)), Some(index)) => {
                self.send(to, PeerMessage::BarrierDone { number, index });
            }
            (None, Some(index)) => self.barriers.answered(done.id, index),
            // The requesting member asks again.
            (Some(_), None) => {}
            (None, None) if self.barriers.is_under_way(done.id) => self.barriers.recall(),
            (None, None) => {}
        }
    }

    pub(super) fn expire_orders(&mut self, now_ms: u64) {
        let request_timeout_ms = self.config.request_timeout_ms;
        let effects = &mut self.effects;
        self.orders.retain(|id, since_ms| {
            let is_late = now_ms >= *since_ms + request_timeout_ms;
            if is_late {
                effects.push(NodeEffect::OrderDone(*id, Err(OrderRefused::Unavailable)));
            }
            !is_late
        });
    }
}

fn origin_of(entry: &Entry) -> Option<Origin> {
    let is_command = entry.kind == EntryKind::Command;
    if is_command { Origin::of_payload(&entry.payload) } else { None }
}

fn proposer_of(entry: &Entry) -> Option<MemberId> {
    origin_of(entry).map(|origin| origin.member_id)
}
