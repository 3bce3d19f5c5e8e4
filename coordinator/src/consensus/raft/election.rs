//! Leader elections. A member that has not heard from a leader within its election timeout first
//! asks whether it would be elected (pre-vote), so that a member that cannot win does not disrupt
//! the others. Members that have recently heard from a leader refuse: the leader's lease relies on
//! that.
//!
//! The timers follow the disk (`sync_time.rs`). A vote takes two syncs, and nobody else knows of it
//! meanwhile. So a member neither campaigns nor supports a pre-vote while it stores a vote, and
//! leaves an election that it knows of the time to end.
//!
//! A member's *standing* says whether it may vote: one that started with an empty folder may not
//! until it knows that it has lost no data (`formation.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::heartbeat::new_leading;
use super::log::LogPosition;
use super::sync_time::{ELECTION_SYNCS, SYNC_MAX_MS};
use super::{EntryId, MessageKind, Raft, Standing, quorum};
use crate::storage::wal_record::EntryKind;

/// The timers of a follower.
#[derive(Debug, Default)]
pub(crate) struct ElectionTimer {
    /// When it gives up its leader, and starts an election.
    pub ends_ms: u64,
    /// Until then it starts none, because of slow disks.
    pub campaigns_from_ms: u64,
    /// The leader that it waits for until then, if it is one.
    pub awaited: Option<MemberId>,
    /// The highest term for which it has granted a pre-vote.
    supported_term: u64,
    /// Until then it votes for no candidate, because the leader's lease relies on it.
    pub votes_from_ms: u64,
    /// When it last asked for votes.
    campaigned_ms: u64,
    /// The newest round of heartbeats from this term's leader.
    pub heard_round: u64,
}

/// The responses so far: whether each member has granted its vote.
pub(super) type Votes = BTreeMap<MemberId, bool>;

/// A pre-vote that this member has started.
#[derive(Debug)]
pub(crate) struct PreVote {
    /// The term in which the member would campaign.
    campaign_term: u64,
    votes: Votes,
    /// A voter has committed entries that this member lacks, so another member has to lead.
    lacks: bool,
}

impl Raft {
    /// Sets the timers at the start. A leader may be alive whose lease relies on this member, so it
    /// does not vote for an election timeout.
    pub(super) fn init_election_timer(&mut self) {
        let lone = self.is_lone_voter();
        self.reset_election_timer();
        if lone {
            self.election_timer.ends_ms = self.now_ms;
        } else {
            self.election_timer.votes_from_ms = self.now_ms + self.config.election_timeout_ms;
        }
    }

    /// Whether this member is the only voter.
    pub(super) fn is_lone_voter(&self) -> bool {
        let mut voters = self.membership().voters();
        voters.next() == Some(self.config.member_id) && voters.next().is_none()
    }

    pub(super) fn reset_election_timer(&mut self) {
        let timeout_ms = self.config.election_timeout_ms.max(1);
        let more_ms = self.random.u64(0..timeout_ms);
        self.election_timer.ends_ms = self.now_ms + timeout_ms + more_ms;
    }

    pub(super) fn leader_heard(&mut self) {
        self.reset_election_timer();
        let votes_from_ms = self.now_ms + self.config.election_timeout_ms;
        self.election_timer.votes_from_ms = votes_from_ms;
        // A leader that only pauses is back sooner than another one is elected.
        let election_ms = ELECTION_SYNCS * self.sync_time.ms(self.now_ms);
        self.election_timer.campaigns_from_ms = votes_from_ms + election_ms;
        self.election_timer.awaited = self.leader_id;
    }

    /// Leaves time to an election in which votes may be on their way to disks with such syncs.
    pub(super) fn await_votes(&mut self, sync_ms: u64) {
        let sync_ms = sync_ms.min(SYNC_MAX_MS);
        if sync_ms > 0 {
            let wait_ms = ELECTION_SYNCS * sync_ms + self.random.u64(..=sync_ms);
            self.election_timer.campaigns_from_ms = self.now_ms + wait_ms;
            self.election_timer.awaited = None;
        }
    }

    pub(super) fn end_campaign(&mut self) {
        (self.pre_vote, self.candidacy) = (None, None);
    }

    /// Whether this member must reject candidates: it is the leader itself, or a leader's lease
    /// relies on it.
    pub(super) fn is_bound(&self) -> bool {
        self.leading.is_some() || self.now_ms < self.election_timer.votes_from_ms
    }

    fn may_vote(&self) -> bool {
        self.hard.standing == Standing::Voter
    }

    pub(super) fn may_campaign(&self) -> bool {
        let voter = self.membership().is_voter(self.config.member_id);
        voter && self.may_vote() && !self.is_installing() && !self.disk_is_stalled
    }

    pub(super) fn tick_election(&mut self) {
        if self.now_ms < self.election_timer.ends_ms {
            return;
        }
        self.reset_election_timer();
        self.leader_id = None;
        if !self.is_lone_voter() {
            // Asks who the members are: the leader may be one that this member does not know.
            self.greet();
        }
        // Responses wait for writes too. If those end together, all would win their pre-votes.
        let is_disk_free =
            !self.is_storing_vote() && (self.persistence.is_idle() || self.is_lone_voter());
        if !self.may_campaign() {
            self.end_campaign();
        } else if is_disk_free && self.now_ms >= self.election_timer.campaigns_from_ms {
            self.ask_for_pre_votes();
        }
    }

    fn ask_others(&mut self, kind: &MessageKind, after_persist: bool) {
        let own_id = self.config.member_id;
        let voters: Vec<_> = self.membership().voters().filter(|id| *id != own_id).collect();
        for id in voters {
            if after_persist {
                self.send_after_persist(id, kind.clone());
            } else {
                self.send(id, kind.clone());
            }
        }
    }

    fn ask_for_pre_votes(&mut self) {
        let campaign_term = self.hard.term + 1;
        let votes = BTreeMap::from([(self.config.member_id, true)]);
        self.pre_vote = Some(PreVote { campaign_term, votes, lacks: false });
        let LogPosition { index: last_index, term: last_term } = self.log.last_position();
        self.ask_others(&MessageKind::PreVote { campaign_term, last_index, last_term }, false);
        self.count_pre_votes();
    }

    /// Starts a real election. `transfer_round` is set during a leadership transfer: the leader's
    /// newest round of heartbeats, which lets members vote although that leader is alive.
    pub(super) fn ask_for_votes(&mut self, transfer_round: Option<u64>) {
        if self.hard.term + 1 >= super::NUMBER_MAX {
            return;
        }
        self.become_follower(self.hard.term + 1);
        self.hard.vote = Some(self.config.member_id);
        self.candidacy = Some(Votes::new());
        self.election_timer.campaigned_ms = self.now_ms;
        self.reset_election_timer();
        let LogPosition { index: last_index, term: last_term } = self.log.last_position();
        let kind = MessageKind::Vote { last_index, last_term, transfer_round };
        // The requests wait until the new term and the own vote are durable.
        self.ask_others(&kind, true);
        self.count_own_vote();
    }

    /// Counts this member's vote for itself, once it is durable.
    pub(super) fn count_own_vote(&mut self) {
        if self.own_vote_counts() {
            self.vote_answered(self.config.member_id, true);
        }
    }

    /// Whether a majority has granted or refused its vote; `None` while neither has.
    fn verdict(&self, votes: &Votes) -> Option<bool> {
        let says =
            |said| quorum::has_majority(self.membership(), |id| votes.get(&id) == Some(said));
        [true, false].iter().find(|said| says(said)).copied()
    }

    fn count_pre_votes(&mut self) {
        let Some(pre_vote) = &self.pre_vote else { return };
        match self.verdict(&pre_vote.votes) {
            // The pre-vote is won, but this member's disk may have been restored from an older
            // copy. It does not campaign if it lacks committed entries, and just after its start it
            // waits for the other voters' responses: see `fork.rs`.
            Some(true) if pre_vote.lacks || self.waits_for_more(&pre_vote.votes) => {}
            Some(true) => self.ask_for_votes(None),
            // Waits for the next election timeout.
            Some(false) => self.pre_vote = None,
            None => {}
        }
    }

    pub(super) fn asked_for_pre_vote(
        &mut self,
        from: MemberId,
        campaign_term: u64,
        last: LogPosition,
    ) {
        // The request may show a member with an empty folder that it has lost its data.
        self.resolve_standing(from);
        let granted = self.may_vote()
            && !self.is_bound()
            && !self.is_storing_vote()
            && campaign_term > self.hard.term
            && self.is_up_to_date(last);
        // Once for each term, so that a member that never campaigns cannot hold up the others.
        if granted && campaign_term > self.election_timer.supported_term {
            self.election_timer.supported_term = campaign_term;
            self.await_votes(self.sync_time.ms(self.now_ms));
        }
        // The response waits until this member's standing is durable as well. Otherwise the
        // candidate that starts a term because of it could be the only member that knows of the
        // ensemble.
        let committed = self.log.committed();
        let kind = MessageKind::PreVoteResponse { campaign_term, granted, committed };
        self.send_after_persist(from, kind);
    }

    pub(super) fn pre_vote_answered(
        &mut self,
        from: MemberId,
        campaign_term: u64,
        granted: bool,
        committed: Option<EntryId>,
    ) {
        if self.pre_vote.as_ref().is_none_or(|pre_vote| pre_vote.campaign_term != campaign_term) {
            return;
        }
        let lacks = committed.is_some_and(|committed| self.lacks(from, committed));
        if let Some(pre_vote) = &mut self.pre_vote {
            pre_vote.lacks |= lacks;
            pre_vote.votes.insert(from, granted);
            self.count_pre_votes();
        }
    }

    pub(super) fn asked_for_vote(
        &mut self,
        from: MemberId,
        term: u64,
        last: LogPosition,
        transfer_round: Option<u64>,
    ) {
        self.resolve_standing(from);
        if self.is_bound() && !self.is_released(transfer_round) {
            return;
        }
        if term > self.hard.term {
            self.become_follower(term);
        }
        let free = self.hard.vote.is_none_or(|vote| vote == from) && self.leader_id.is_none();
        let up_to_date = self.is_up_to_date(last);
        if term == self.hard.term && free && up_to_date && self.may_vote() {
            self.hard.vote = Some(from);
            self.reset_election_timer();
            let kind = MessageKind::VoteResponse { granted: true };
            self.send_after_persist(from, kind);
        } else {
            self.send(from, MessageKind::VoteResponse { granted: false });
        }
    }

    fn is_up_to_date(&self, last: LogPosition) -> bool {
        self.log.is_up_to_date(last) && last.index >= self.log.commit()
    }

    /// Whether the leader has allowed this election: it is transferring leadership, and has not
    /// cancelled that with a newer round of heartbeats. A member that has just started cannot know
    /// this, and refuses.
    fn is_released(&self, transfer_round: Option<u64>) -> bool {
        let Some(round) = transfer_round else { return false };
        match &self.leading {
            Some(leading) => leading.is_handed_over() && round >= leading.round,
            None => self.leader_id.is_some() && round >= self.election_timer.heard_round,
        }
    }

    pub(super) fn vote_answered(&mut self, from: MemberId, granted: bool) {
        let Some(mut votes) = self.candidacy.take() else { return };
        votes.insert(from, granted);
        match self.verdict(&votes) {
            Some(true) => self.become_leader(),
            Some(false) => {}
            None => self.candidacy = Some(votes),
        }
    }

    /// Estimates the voters' syncs from a won election, which took two of theirs and two of this
    /// member's. A leader that pauses before each first commit has no other measure of them.
    fn time_voters_disks(&mut self) {
        let election_ms = self.now_ms - self.election_timer.campaigned_ms;
        let sync_ms = (election_ms / 2).saturating_sub(self.sync_time.ms(self.now_ms));
        if sync_ms > self.commit_time.ms(self.now_ms) {
            self.commit_time.observe(sync_ms, self.now_ms);
        }
    }

    fn become_leader(&mut self) {
        self.end_campaign();
        self.time_voters_disks();
        // Later pre-votes need only a majority, not the responses of all voters.
        self.startup.end();
        self.leader_id = Some(self.config.member_id);
        let first_index = self.log.last_index() + 1;
        self.leading = Some(new_leading(first_index, self.log.last_term(), self.now_ms));
        // Creates the replication progress of each member.
        self.members_changed();
        let time_ms = self.log.last_time_ms().unwrap_or_default();
        // Raft's no-op entry. It carries a random number, which tells two leaders of the same term
        // apart after a restore from older copies.
        let leadership = self.new_leadership().to_le_bytes();
        self.append_own(EntryKind::Blank, Bytes::copy_from_slice(&leadership), time_ms);
        // The first leader gives the ensemble its ID.
        if self.membership().cluster_id.is_none() {
            let mut membership = self.membership().clone();
            membership.cluster_id = Some(self.config.new_cluster_id);
            self.append_membership(membership, time_ms);
        }
    }
}
