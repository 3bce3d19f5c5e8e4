//! Mistakes that show in what members tell each other: the simulator changes messages on their way,
//! or adds some that a member should not send.

use bytes::Bytes;
use ottla_common::types::MemberId;
use ottla_coordinator::consensus::Leadership;
use ottla_coordinator::consensus::messages::{Forward, PeerMessage, Touch};
use ottla_coordinator::consensus::raft::{Entry, Message, MessageKind, Role};

use super::Bug;
use crate::invariants::Check;
use crate::network::End;
use crate::world::{Event, World};

/// The proposals that a member has forwarded and does not know to be committed. Empty unless the
/// member forwards them again too early.
#[derive(Default)]
pub(crate) struct ForwardedProposals {
    /// Identifies the process that forwarded them.
    run: u64,
    /// The newest term in which they were forwarded.
    term: u64,
    payloads: Vec<Bytes>,
}

impl ForwardedProposals {
    fn add(&mut self, forward: &Forward) {
        (self.run, self.term) = (forward.run, forward.term);
        self.payloads.extend(forward.payloads.iter().cloned());
    }

    pub(crate) fn committed(&mut self, entries: &[Entry]) {
        self.payloads.retain(|payload| entries.iter().all(|entry| entry.payload != *payload));
    }

    /// Forwards all of them to the leader of a later term.
    fn again(&mut self, term: u64) -> Option<Forward> {
        if term <= self.term || self.payloads.is_empty() {
            return None;
        }
        self.term = term;
        let (run, payloads) = (self.run, self.payloads.clone());
        Some(Forward { term, run, previous: None, payloads })
    }
}

impl World {
    /// Changes a message for member `id` to what the member makes of it, if this run has such a
    /// mistake.
    pub(crate) fn alter_message(&mut self, from: u64, id: u64, message: &mut PeerMessage) -> Check {
        match (self.plan.bug, message) {
            (Some(Bug::TruncateCommitted), PeerMessage::Raft(message)) => {
                if let MessageKind::PreVote { last_index, last_term, .. }
                | MessageKind::Vote { last_index, last_term, .. } = &mut message.kind
                {
                    (*last_index, *last_term) = (u64::MAX, u64::MAX);
                }
                Ok(())
            }
            (Some(Bug::TouchWithoutLease), PeerMessage::Touch(touch)) => {
                self.confirm_sessions(id, from, touch)
            }
            _ => Ok(()),
        }
    }

    /// Confirms sessions in the name of a leader, whether it holds its lease or not.
    fn confirm_sessions(&mut self, id: u64, to: u64, touch: &Touch) -> Check {
        let Some(process) = &self.member(id).process else { return Ok(()) };
        let now_ms = process.ensemble.clock().monotonic_ms();
        let tracker = process.ensemble.session_tracker();
        let Some(refused) = tracker.touch(&touch.sessions, now_ms) else { return Ok(()) };
        self.send_checked(id, to, PeerMessage::TouchAck { number: touch.number, refused })
    }

    /// Remembers the proposals that a member forwards, if it will forward them again too early.
    pub(crate) fn record_forwarded(&mut self, id: u64, message: &PeerMessage) {
        if self.plan.has(Bug::ForwardAgainAtOnce)
            && let PeerMessage::Forward(forward) = message
            && let Some(process) = &mut self.member(id).process
        {
            process.forwarded.add(forward);
        }
    }

    /// Adds the messages that a member sends or receives by mistake after a step.
    pub(crate) fn add_messages(&mut self, id: u64) {
        match self.plan.bug {
            Some(Bug::CommitOldTermByCount) => self.commit_by_count(id),
            Some(Bug::NoPreVote) => self.skip_pre_vote(id),
            Some(Bug::ForwardAgainAtOnce) => self.forward_again(id),
            _ => {}
        }
    }

    /// Tells the followers of a leader that everything is committed that a majority has. What the
    /// leader itself has not committed by then is of an older term.
    fn commit_by_count(&mut self, id: u64) {
        let Some(process) = &self.member(id).process else { return };
        let status = process.node().status();
        if status.role != Role::Leader {
            return;
        }
        let matched = |voter: MemberId| {
            let progress = status.progress.iter().find(|one| one.member_id == voter);
            progress.map_or(status.durable_index, |one| one.match_index)
        };
        let mut counted: Vec<u64> = status.membership.voters().map(matched).collect();
        // In descending order, the middle one is the highest index that a majority has.
        counted.sort_unstable_by(|one, other| other.cmp(one));
        let commit_index = counted.get(counted.len() / 2).copied().unwrap_or_default();
        if commit_index <= status.commit_index {
            return;
        }
        for follower in status.progress.iter().filter(|one| one.match_index >= commit_index) {
            let (from, to) = (MemberId(id), follower.member_id);
            if self.network.reaches(End::Member(id), End::Member(to.0)) {
                let kind = MessageKind::Committed { commit_index };
                let message = in_term(status.hard_state.term, from, to, kind);
                self.schedule(0, Event::Peer(id, to.0, Box::new(message)));
            }
        }
    }

    /// Turns a pre-vote into an election in which members vote although a leader is alive: the
    /// member hears from another one, as if that were its leader, that it is to take over.
    fn skip_pre_vote(&mut self, id: u64) {
        let Some(process) = &self.member(id).process else { return };
        let (status, own_id) = (process.node().status(), MemberId(id));
        if status.role != Role::PreCandidate {
            return;
        }
        let Some(other) = status.membership.voters().find(|voter| *voter != own_id) else { return };
        let leads = MessageKind::Committed { commit_index: 0 };
        for kind in [leads, MessageKind::TimeoutNow { round: u64::MAX }] {
            process.stepped.hear(other, in_term(status.hard_state.term, other, own_id, kind));
        }
    }

    /// Forwards a member's proposals to a new leader, although the one before may commit them.
    fn forward_again(&mut self, id: u64) {
        let Some(process) = &mut self.member(id).process else { return };
        let Leadership { term, leader_id } = process.node().leadership();
        if let Some(leader_id) = leader_id.filter(|leader_id| leader_id.0 != id)
            && let Some(forward) = process.forwarded.again(term)
        {
            self.send(id, leader_id.0, PeerMessage::Forward(forward));
        }
    }
}

fn in_term(term: u64, from: MemberId, to: MemberId, kind: MessageKind) -> PeerMessage {
    PeerMessage::Raft(Message { from, to, term, cluster_id: None, kind })
}
