//! Protection against members that were restored from older copies of their disks. A majority of
//! them could elect a leader that lacks committed entries, which Raft assumes to be impossible.
//!
//! - A member never truncates entries that it knows to be committed. If a leader asks for that, the
//!   member stops ([`Fork`]) and leaves its disk as it is.
//! - A pre-vote response carries the newest entry that the voter knows to be committed. A candidate
//!   that lacks it does not campaign, so that a member with more data is elected. A member that has
//!   just started waits a while for the responses of all voters, since it may be a restored one.
//! - If both histories have committed entries after the point where they diverge, the history of
//!   the majority continues, because clients are using it. The minority stops.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::types::MemberId;

use super::{EntryId, Fork, MessageKind, Raft, SnapshotMeta, quorum};

/// What a member checks before its first election.
#[derive(Debug)]
pub(crate) struct StartupCheck {
    /// Before this time a pre-vote needs the responses of all voters.
    ends_ms: u64,
    /// Voters whose committed entries conflict with this member's.
    others: BTreeSet<MemberId>,
}

impl StartupCheck {
    pub(crate) fn new(ends_ms: u64) -> Self {
        Self { ends_ms, others: BTreeSet::new() }
    }

    /// The member follows a leader, or leads: its log has been compared with a majority's.
    pub(crate) fn end(&mut self) {
        self.ends_ms = 0;
    }
}

impl Raft {
    /// Whether a pre-vote that a majority has granted must wait for the other responses.
    pub(super) fn waits_for_more(&self, votes: &BTreeMap<MemberId, bool>) -> bool {
        let have_all = self.membership().voters().all(|id| votes.contains_key(&id));
        self.now_ms < self.startup.ends_ms && !have_all
    }

    /// Whether this member lacks an entry that a voter knows to be committed, so that another one
    /// has to lead. False if it has committed a different entry there: the histories have diverged.
    pub(super) fn lacks(&mut self, from: MemberId, committed: EntryId) -> bool {
        let contradicts = self.log.contradicts(committed);
        if !contradicts {
            self.startup.others.remove(&from);
            let lacks = committed.index > self.log.last_index();
            if lacks {
                let (index, last_index) = (committed.index, self.log.last_index());
                tracing::info!(%from, index, last_index, "another member knows of a later state");
            }
            return lacks;
        }
        // The conflicting entry is not committed here, so a leader may simply replace it.
        if committed.index > self.log.commit() {
            return true;
        }
        self.fork_reported(from, committed);
        self.startup.others.insert(from);
        let others = &self.startup.others;
        if quorum::has_majority(self.membership(), |id| others.contains(&id)) {
            self.halt(from, committed.index);
        }
        false
    }

    /// Logs that a member has committed entries that conflict with this member's.
    pub(super) fn fork_reported(&self, from: MemberId, committed: EntryId) {
        tracing::error!(
            member_id = %from,
            index = committed.index,
            term = committed.term,
            last_index = self.log.last_index(),
            "a member has committed records that are missing here and refuses to follow. Some \
             members were probably restored from older copies; that member's log says what to do"
        );
    }

    /// On a follower: stops, because the leader has a different entry at index `at`, which is
    /// committed here.
    pub(super) fn refuse_fork(&mut self, leader_id: MemberId, at: u64) {
        let committed = self.log.committed();
        let (hint_index, hint_term) = (0, 0);
        let kind = MessageKind::AppendRefused { prev_index: at, hint_index, hint_term, committed };
        self.send(leader_id, kind);
        self.halt(leader_id, at);
    }

    /// Tells the caller of the core to stop this member for good.
    fn halt(&mut self, other: MemberId, at: u64) {
        if let Some(committed) = self.log.committed() {
            self.out.fork = Some(Fork { committed, other, at });
        }
    }

    /// Returns the index of a committed entry that conflicts with a snapshot's history, if there is
    /// one.
    pub(super) fn fork_of(&self, meta: &SnapshotMeta) -> Option<u64> {
        let commit = self.log.commit();
        let last = EntryId { index: meta.index, term: meta.term, leadership: 0 };
        let there = meta.leader_history.entry_id(commit.min(meta.index)).unwrap_or(last);
        let is_known = there.index <= commit && self.log.contradicts(there);
        is_known.then_some(there.index)
    }

    /// Creates the random number that tells this leader's entries from those of another leader of
    /// the same term, which a restore makes possible. Uses a separate generator, so that it does
    /// not change the election timeouts.
    pub(super) fn new_leadership(&self) -> u64 {
        let seed = self.config.seed ^ self.hard.term.rotate_left(32);
        fastrand::Rng::with_seed(seed).u64(1..)
    }
}
