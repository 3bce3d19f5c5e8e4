//! This member's own proposals on their way into the log, and on the leader those that others
//! forward.
//!
//! A proposal *waits* until a leader is known. Then it is *sent*: appended if this member is the
//! leader, else forwarded. Both happen in the order in which the commands were proposed. The fate
//! of everything sent in a term is decided when an entry of a later term is committed: terms never
//! decrease in the log, so an entry of the earlier term that is not committed by then never will
//! be. Only then are the missing ones proposed again, so that no command is applied twice and none
//! overtakes another.
//!
//! The leader accepts forwarded proposals only for its own term, and each only after the one sent
//! before it. So lost, duplicated and reordered messages do no harm: the sender repeats them until
//! the leader acknowledges them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::super::messages::{Forward, PeerMessage};
use super::super::write_chain::WriteChain;
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, FORWARD_SIZE_MAX, RUNS_REMEMBERED_MAX};
use crate::tree::Origin;

#[derive(Clone, Debug)]
pub struct Proposed {
    /// One more than the number of the proposal before it.
    pub number: u64,
    /// The payload of the log entry.
    pub payload: Bytes,
    /// If set, the command is only applied if this member appends it as the leader of that term.
    pub only_term: Option<u64>,
    /// The writes of the client's connection. Once one of them is dropped the chain is *cut*, and
    /// no later one is applied.
    pub chain: WriteChain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It was not applied and never will be.
    NotDone,
    /// It may have been applied, or may still be.
    Unknown,
}

/// The proposals of this member that have no outcome yet.
#[derive(Debug)]
pub(crate) struct OwnProposals {
    member_id: MemberId,
    run: u64,
    retry_ms: u64,
    waiting: VecDeque<Waiting>,
    sent: VecDeque<Sent>,
    link: Link,
    failed: Vec<(u64, Failure)>,
}

#[derive(Debug)]
struct Waiting {
    proposed: Proposed,
    since_ms: u64,
}

/// A proposal that was sent to the leader of a term.
#[derive(Debug)]
struct Sent {
    proposed: Proposed,
    since_ms: u64,
    term: u64,
}

/// The progress of forwarding in a term.
#[derive(Debug, Default)]
struct Link {
    term: u64,
    /// The number of the newest forwarded proposal.
    newest: Option<u64>,
    /// The leader has acknowledged all proposals up to this number.
    acked: Option<u64>,
    /// When something was last sent or acknowledged.
    at_ms: u64,
}

impl OwnProposals {
    /// `run` identifies this process among those of the member.
    pub(crate) fn new(member_id: MemberId, run: u64, retry_ms: u64) -> Self {
        Self {
            member_id,
            run,
            retry_ms,
            waiting: VecDeque::new(),
            sent: VecDeque::new(),
            link: Link::default(),
            failed: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, proposed: Vec<Proposed>, now_ms: u64) {
        let waiting = proposed.into_iter().map(|proposed| Waiting { proposed, since_ms: now_ms });
        self.waiting.extend(waiting);
    }

    /// Takes a batch of proposals for this member to append as the leader of `term`. They count as
    /// sent.
    pub(crate) fn take_for_log(&mut self, term: u64) -> Vec<Bytes> {
        let (mut payloads, mut size) = (Vec::new(), 0);
        if self.is_undecided_before(term) {
            return payloads;
        }
        while size < BATCH_BYTES_MAX && payloads.len() < BATCH_COMMANDS_MAX {
            let Some(Waiting { proposed, since_ms }) = self.waiting.pop_front() else { break };
            let is_too_late = proposed.only_term.is_some_and(|only| only != term);
            if is_too_late || proposed.chain.is_cut() {
                self.failed.push((proposed.number, Failure::NotDone));
                continue;
            }
            size += proposed.payload.len();
            payloads.push(proposed.payload.clone());
            self.sent.push_back(Sent { proposed, since_ms, term });
        }
        payloads
    }

    /// Undoes [`OwnProposals::take_for_log`] for the last `count` proposals, which could not be
    /// appended: they wait again.
    pub(crate) fn put_back(&mut self, count: usize) {
        let kept = self.sent.len().saturating_sub(count);
        for Sent { proposed, since_ms, .. } in self.sent.drain(kept..).rev() {
            self.waiting.push_front(Waiting { proposed, since_ms });
        }
    }

    /// Takes the messages to forward to the leader of `term`.
    pub(crate) fn take_to_forward(&mut self, term: u64, now_ms: u64) -> Vec<PeerMessage> {
        if self.link.term != term {
            self.link = Link { term, at_ms: now_ms, ..Link::default() };
        }
        if self.is_undecided_before(term) {
            return Vec::new();
        }
        let mut fresh = Vec::new();
        while let Some(Waiting { proposed, since_ms }) = self.waiting.pop_front() {
            if proposed.only_term.is_some() || proposed.chain.is_cut() {
                self.failed.push((proposed.number, Failure::NotDone));
                continue;
            }
            fresh.push((proposed.number, proposed.payload.clone()));
            self.sent.push_back(Sent { proposed, since_ms, term });
        }
        if fresh.is_empty() {
            return Vec::new();
        }
        // Starts the retry timer only if it is not running: a steady flow of new proposals must not
        // postpone the retry of a lost one.
        if self.link.newest == self.link.acked {
            self.link.at_ms = now_ms;
        }
        let messages = self.messages(self.link.newest, fresh.into_iter());
        self.link.newest = self.sent.back().map(|sent| sent.proposed.number);
        messages
    }

    /// Whether a proposal sent in an earlier term is still undecided. No later one may overtake it.
    fn is_undecided_before(&self, term: u64) -> bool {
        self.sent.front().is_some_and(|sent| sent.term < term)
    }

    /// Returns the forwarded proposals that the leader of `term` has not acknowledged, if it is
    /// time to send them again. `at_once` skips the retry delay, for use after a reconnect.
    pub(crate) fn take_to_forward_again(
        &mut self,
        term: u64,
        now_ms: u64,
        at_once: bool,
    ) -> Vec<PeerMessage> {
        let link = &mut self.link;
        if link.term != term || link.newest == link.acked {
            return Vec::new();
        }
        if !at_once && now_ms < link.at_ms + self.retry_ms {
            return Vec::new();
        }
        link.at_ms = now_ms;
        let acked = link.acked;
        let missing = self.sent.iter().filter(|sent| sent.term == term);
        let missing = missing.map(|sent| (sent.proposed.number, sent.proposed.payload.clone()));
        let missing: Vec<_> = missing.filter(|(number, _)| Some(*number) > acked).collect();
        self.messages(acked, missing.into_iter())
    }

    /// Whether the leader of `term` has left a forwarded proposal unanswered in spite of a retry.
    pub(crate) fn is_unacknowledged(&self, term: u64, now_ms: u64) -> bool {
        let link = &self.link;
        let first = self.sent.partition_point(|sent| Some(sent.proposed.number) <= link.acked);
        link.term == term
            && link.newest != link.acked
            && self.sent.get(first).is_some_and(|sent| now_ms > sent.since_ms + 2 * self.retry_ms)
    }

    /// Splits proposals into messages of limited size.
    fn messages(
        &self,
        mut previous: Option<u64>,
        proposals: impl Iterator<Item = (u64, Bytes)>,
    ) -> Vec<PeerMessage> {
        let (term, run) = (self.link.term, self.run);
        let mut messages: Vec<Forward> = Vec::new();
        let mut size = 0;
        for (number, payload) in proposals {
            size += payload.len();
            match messages.last_mut() {
                Some(forward) if size <= FORWARD_SIZE_MAX => forward.payloads.push(payload),
                _ => {
                    size = payload.len();
                    let payloads = vec![payload];
                    messages.push(Forward { term, run, previous, payloads });
                }
            }
            previous = Some(number);
        }
        messages.into_iter().map(PeerMessage::Forward).collect()
    }

    /// Handles the acknowledgement of a leader.
    pub(crate) fn acked(&mut self, term: u64, run: u64, last: Option<u64>, now_ms: u64) {
        if self.link.term == term && self.run == run && last > self.link.acked {
            self.link.acked = last.min(self.link.newest);
            self.link.at_ms = now_ms;
        }
    }

    /// Handles a committed entry. Must be called for each one, in order. Completes the proposal
    /// that the entry came from, and proposes those again that can no longer be committed.
    pub(crate) fn committed(&mut self, term: u64, origin: Option<Origin>) {
        if self.is_undecided_before(term) {
            self.propose_again_before(term);
        }
        let Some(origin) = origin.filter(|origin| origin.member_id == self.member_id) else {
            return;
        };
        let done = self.sent.partition_point(|sent| sent.proposed.number <= origin.number);
        for sent in self.sent.drain(..done) {
            if sent.proposed.number < origin.number {
                // Cannot happen, since the log keeps the order.
                self.failed.push((sent.proposed.number, Failure::Unknown));
            }
        }
    }

    /// Proposes everything again that was sent before this term, ahead of the proposals that
    /// already wait. The caller knows that none of it can still be committed.
    fn propose_again_before(&mut self, term: u64) {
        let undone = self.sent.partition_point(|sent| sent.term < term);
        for Sent { proposed, since_ms, .. } in self.sent.drain(..undone).rev() {
            if proposed.only_term.is_some() {
                self.failed.push((proposed.number, Failure::NotDone));
            } else {
                self.waiting.push_front(Waiting { proposed, since_ms });
            }
        }
    }

    /// Fails all sent proposals, because a snapshot has replaced entries of the log: it is unknown
    /// which of them were among these.
    pub(crate) fn passed_over(&mut self) {
        self.give_up(self.sent.len(), 0);
    }

    /// Fails the proposals that have waited too long.
    pub(crate) fn expire(&mut self, now_ms: u64, timeout_ms: u64) {
        let is_late = |since_ms: u64| now_ms >= since_ms + timeout_ms;
        let sent = self.sent.partition_point(|sent| is_late(sent.since_ms));
        let waiting = self.waiting.partition_point(|waiting| is_late(waiting.since_ms));
        self.give_up(sent, waiting);
    }

    /// Fails the first `sent` sent and the first `waiting` waiting proposals, and all that follow
    /// them on their chains. None of these is sent or proposed again.
    fn give_up(&mut self, sent: usize, waiting: usize) {
        if sent + waiting == 0 {
            return;
        }
        let late = self.sent.iter().take(sent).map(|sent| &sent.proposed);
        let late = late.chain(self.waiting.iter().take(waiting).map(|waiting| &waiting.proposed));
        late.for_each(|proposed| proposed.chain.cut());
        let failed = &mut self.failed;
        let mut place = 0;
        self.sent.retain(|Sent { proposed, .. }| {
            place += 1;
            let is_kept = place > sent && !proposed.chain.is_cut();
            if !is_kept {
                failed.push((proposed.number, Failure::Unknown));
            }
            is_kept
        });
        place = 0;
        self.waiting.retain(|Waiting { proposed, .. }| {
            place += 1;
            let is_kept = place > waiting && !proposed.chain.is_cut();
            if !is_kept {
                failed.push((proposed.number, Failure::NotDone));
            }
            is_kept
        });
    }

    /// Takes the failures since the last call.
    pub(crate) fn take_failed(&mut self) -> Vec<(u64, Failure)> {
        std::mem::take(&mut self.failed)
    }
}

/// On the leader: forwarded proposals that are not appended yet.
#[derive(Debug, Default)]
pub(crate) struct ForwardedProposals {
    payloads: VecDeque<Bytes>,
    /// The newest accepted proposal in this term, per member and process.
    newest: BTreeMap<(MemberId, u64), u64>,
    /// The known processes of each member, oldest first.
    runs: BTreeMap<MemberId, VecDeque<u64>>,
}

impl ForwardedProposals {
    /// Accepts the proposals that come next in sequence. Returns the newest accepted one of that
    /// process, to be acknowledged.
    pub(crate) fn take(&mut self, from: MemberId, forward: Forward) -> Option<u64> {
        let run = forward.run;
        let key = (from, run);
        let newest = self.newest.get(&key).copied();
        // An earlier message is missing. The sender repeats everything after `newest`.
        if forward.previous > newest {
            return newest;
        }
        for payload in forward.payloads {
            let Some(origin) = Origin::of_payload(&payload) else { break };
            if origin.member_id != from {
                break;
            }
            let newest = self.newest.get(&key).copied();
            if newest.is_none_or(|newest| origin.number > newest) {
                self.remember(from, run, origin.number);
                self.payloads.push_back(payload);
            }
        }
        self.newest.get(&key).copied()
    }

    /// Records the newest proposal of a process. Beyond the limit, forgets the oldest process: none
    /// of its messages are still in flight.
    fn remember(&mut self, from: MemberId, run: u64, number: u64) {
        if self.newest.insert((from, run), number).is_some() {
            return;
        }
        let runs = self.runs.entry(from).or_default();
        runs.push_back(run);
        if runs.len() > RUNS_REMEMBERED_MAX
            && let Some(oldest) = runs.pop_front()
        {
            self.newest.remove(&(from, oldest));
        }
    }

    /// Takes a batch of proposals to append. `size_left` limits its size in bytes.
    pub(crate) fn take_for_log(&mut self, size_left: usize) -> Vec<Bytes> {
        let (mut payloads, mut size) = (Vec::new(), 0);
        while size < size_left && payloads.len() < BATCH_COMMANDS_MAX {
            let Some(payload) = self.payloads.pop_front() else { break };
            size += payload.len();
            payloads.push(payload);
        }
        payloads
    }

    /// Returns proposals that could not be appended now.
    pub(crate) fn put_back(&mut self, payloads: Vec<Bytes>) {
        for payload in payloads.into_iter().rev() {
            self.payloads.push_front(payload);
        }
    }

    /// Drops everything, because the term or the leader has changed. The senders propose again what
    /// was not appended.
    pub(crate) fn clear(&mut self) {
        self.payloads.clear();
        self.newest.clear();
        self.runs.clear();
    }
}

#[cfg(test)]
mod tests;
