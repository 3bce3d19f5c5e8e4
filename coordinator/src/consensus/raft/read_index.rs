//! Linearizable reads. The leader returns an index that covers everything acknowledged before the
//! request, once it is certain that no other member is the leader: by its lease, or by a round of
//! heartbeats that began after the request.

use std::collections::VecDeque;

use super::{NotLeader, Raft, ReadDone, quorum};
use crate::limits::READS_PENDING_MAX;

/// The waiting requests: the ID of each, and the round of heartbeats that a majority must answer.
#[derive(Debug, Default)]
pub(crate) struct PendingReads(VecDeque<(u64, u64)>);

impl PendingReads {
    /// Ends all requests without a result.
    pub(crate) fn give_up(self) -> impl Iterator<Item = ReadDone> {
        self.0.into_iter().map(|(id, _)| ReadDone { id, index: None })
    }
}

impl Raft {
    /// Requests a read index. The result arrives in [`Ready::reads`](super::Ready::reads).
    /// It has no index if too many reads are waiting, or if this member stops leading first.
    pub fn request_read(&mut self, id: u64, now_ms: u64) -> Result<(), NotLeader> {
        self.advance_clock(now_ms);
        let at_once = self.is_sure_to_lead();
        let commit = self.log.commit();
        let not_leader = self.not_leader();
        let Some(leading) = &mut self.leading else { return Err(not_leader) };
        if at_once {
            self.out.reads.push(ReadDone { id, index: Some(commit) });
        } else if leading.reads.0.len() >= READS_PENDING_MAX {
            self.out.reads.push(ReadDone { id, index: None });
        } else {
            leading.reads.0.push_back((id, leading.round + 1));
            leading.round_wanted = true;
        }
        Ok(())
    }

    /// Whether this leader holds its lease, and has committed an entry of its term, so that it
    /// knows everything that was committed before.
    fn is_sure_to_lead(&self) -> bool {
        self.knows_commits() && self.holds_lease(self.now_ms)
    }

    fn knows_commits(&self) -> bool {
        self.leading.as_ref().is_some_and(|leading| self.log.commit() >= leading.first_index)
    }

    /// Answers the waiting reads whose round of heartbeats a majority has acknowledged, or all of
    /// them if the leader holds its lease. Answers none before an entry of its term is committed.
    pub(super) fn answer_reads(&mut self) {
        // Only a shortcut: usually no read waits.
        if self.leading.as_ref().is_none_or(|leading| leading.reads.0.is_empty()) {
            return;
        }
        if !self.knows_commits() {
            return;
        }
        let (all, commit) = (self.is_sure_to_lead(), self.log.commit());
        let (own_id, membership) = (self.config.member_id, self.memberships.newest().1);
        let Some(leading) = &mut self.leading else { return };
        let answered = quorum::reached(membership, |id| {
            let acked = leading.progress.get(&id).map_or(0, |progress| progress.acked_round);
            if id == own_id { leading.round } else { acked }
        });
        let answered = if all { u64::MAX } else { answered };
        while leading.reads.0.front().is_some_and(|(_, round)| *round <= answered) {
            let Some((id, _)) = leading.reads.0.pop_front() else { break };
            self.out.reads.push(ReadDone { id, index: Some(commit) });
        }
    }
}
