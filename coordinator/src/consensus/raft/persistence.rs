//! Tracks writes in flight to the disk. A vote counts, and entries are acknowledged, only once they
//! are durable.

use std::collections::VecDeque;

use super::Raft;
use crate::storage::hard_state::HardState;

/// Numbers the outputs, and remembers those that are not durable yet.
#[derive(Debug)]
pub(crate) struct Persistence {
    last_number: u64,
    /// The last hard state that was handed out to be persisted.
    handed: HardState,
    /// The hard state that is certainly on the disk.
    durable: HardState,
    in_flight: VecDeque<Batch>,
    /// Since when the disk has been busy with the first of them.
    busy_since_ms: u64,
}

#[derive(Debug)]
struct Batch {
    number: u64,
    /// The end of the log, or less if the log was truncated since.
    last_index: u64,
    hard_state: HardState,
}

impl Persistence {
    pub(crate) fn new(hard_state: HardState) -> Self {
        Self {
            last_number: 0,
            handed: hard_state,
            durable: hard_state,
            in_flight: VecDeque::new(),
            busy_since_ms: 0,
        }
    }

    /// Returns the hard state if it has changed and must be persisted.
    pub(crate) fn hand_out(&mut self, hard_state: HardState) -> Option<HardState> {
        let news = hard_state != self.handed;
        self.handed = hard_state;
        news.then_some(hard_state)
    }

    /// Returns the next number. `last_index` is the end of the log if there is something to
    /// persist.
    pub(crate) fn number(&mut self, last_index: Option<u64>, now_ms: u64) -> u64 {
        self.last_number += 1;
        let (number, hard_state) = (self.last_number, self.handed);
        if let Some(last_index) = last_index {
            if self.is_idle() {
                self.busy_since_ms = now_ms;
            }
            self.in_flight.push_back(Batch { number, last_index, hard_state });
        }
        number
    }

    /// Whether everything handed out is durable.
    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// The log was truncated at `from`. Older writes that finish now say nothing about the entries
    /// that replaced the truncated ones.
    pub(crate) fn truncate(&mut self, from: u64) {
        for batch in &mut self.in_flight {
            batch.last_index = batch.last_index.min(from.saturating_sub(1));
        }
    }

    /// Everything up to `number` is durable. Returns the durable end of the log.
    fn arrived(&mut self, number: u64) -> Option<u64> {
        let mut last_index = None;
        while self.in_flight.front().is_some_and(|batch| batch.number <= number) {
            let Some(batch) = self.in_flight.pop_front() else { break };
            last_index = last_index.max(Some(batch.last_index));
            self.durable = batch.hard_state;
        }
        last_index
    }
}

impl Raft {
    /// Everything up to the [`Ready`](super::Ready) with this number is durable.
    pub fn persisted(&mut self, number: u64, now_ms: u64) {
        self.advance_clock(now_ms);
        let (before, was_storing_vote) = (self.persistence.durable, self.is_storing_vote());
        let Some(last_index) = self.persistence.arrived(number) else { return };
        let busy_since_ms = std::mem::replace(&mut self.persistence.busy_since_ms, self.now_ms);
        // The hard state replaces a file: one sync for that, and one for its folder.
        let syncs = if self.persistence.durable == before { 1 } else { 2 };
        let sync_ms = (self.now_ms - busy_since_ms) / syncs;
        self.sync_time.observe(sync_ms, self.now_ms);
        if was_storing_vote && self.leader_id.is_none() {
            self.await_votes(sync_ms);
        }
        self.disk_is_stalled = false;
        self.log.persisted(last_index);
        // The write may have been all that an election or a commit was waiting for.
        self.count_own_vote();
        self.advance_commit();
    }

    /// For how long the disk has been busy with its current write.
    pub(super) fn busy_ms(&self) -> u64 {
        if self.persistence.is_idle() { 0 } else { self.now_ms - self.persistence.busy_since_ms }
    }

    /// Whether the term or the vote is not durable yet.
    pub(super) fn is_storing_vote(&self) -> bool {
        let durable = self.persistence.durable;
        (durable.term, durable.vote) != (self.hard.term, self.hard.vote)
    }

    /// Whether this member's vote for itself in this term is durable.
    pub(super) fn own_vote_counts(&self) -> bool {
        let own = (self.hard.term, Some(self.config.member_id));
        let durable = self.persistence.durable;
        (durable.term, durable.vote) == own
    }
}
