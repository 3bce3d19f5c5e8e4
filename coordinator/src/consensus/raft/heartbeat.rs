//! Heartbeats, which never wait for a disk. Each carries its time of sending on the leader's clock.
//! A response proves that the follower accepted the leader at that time and will vote for no other
//! candidate for an election timeout after it. The leader's lease relies on that. A leader that has
//! had no responses from a majority for that long steps down; later if disks are slow.
//!
//! A *round* is one heartbeat to every member. Rounds are numbered within a term. A linearizable
//! read that the lease does not cover waits until a majority has answered a round that began after
//! it (`read_index`).
//!
//! A leader has *handed over* once it has told its successor in a leadership transfer to campaign.
//! The successor may then be elected at any time, so the lease no longer holds.

use bytes::Bytes;
use ottla_common::types::MemberId;

use super::progress::ProgressState;
use super::read_index::PendingReads;
use super::sync_time::{ELECTION_SYNCS, SYNC_MAX_MS};
use super::{EntryKind, Leading, MessageKind, Raft, Standing, quorum};

/// Identifies a heartbeat. Its response repeats this.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatStamp {
    pub round: u64,
    /// The time of sending, on the leader's clock.
    pub sent_ms: u64,
}

/// The initial state of a new leader.
pub(crate) fn new_leading(first_index: u64, previous_term: u64, now_ms: u64) -> Leading {
    Leading {
        progress: std::collections::BTreeMap::new(),
        first_index,
        previous_term,
        elected_ms: now_ms,
        timed_entry: None,
        round: 0,
        round_wanted: true,
        heartbeat_due_ms: now_ms,
        lease_from_round: 1,
        reads: PendingReads::default(),
        transfer: None,
    }
}

impl Raft {
    pub(super) fn tick_leader(&mut self) {
        let sync_ms = self.sync_time.ms(self.now_ms).max(self.commit_time.ms(self.now_ms));
        // The first slow sync counts before it ends.
        if self.is_cut_off(ELECTION_SYNCS * sync_ms.max(self.busy_ms().min(SYNC_MAX_MS))) {
            return self.become_follower(self.hard.term);
        }
        self.time_disks_again(sync_ms);
        self.tick_transfer();
        self.tick_snapshots();
        let Some(leading) = &mut self.leading else { return };
        if self.now_ms >= leading.heartbeat_due_ms {
            leading.round_wanted = true;
        }
        // Demotes voters that have lost their data, and promotes learners that have caught up.
        self.readmit();
    }

    /// Appends an empty entry if the disks were slow and are idle, so that timers do not stay long.
    fn time_disks_again(&mut self, sync_ms: u64) {
        let Some(leading) = &self.leading else { return };
        let is_idle = leading.timed_entry.is_none() && leading.transfer.is_none();
        let is_slow = ELECTION_SYNCS * sync_ms > self.config.election_timeout_ms;
        if is_idle && is_slow && self.commit_time.is_due(self.now_ms) {
            self.append_own(EntryKind::Blank, Bytes::new(), 0);
        }
    }

    /// Whether this member leads, and no majority has answered for an election timeout and more.
    pub(crate) fn is_cut_off(&self, more_ms: u64) -> bool {
        let Some(leading) = &self.leading else { return false };
        let own_id = self.config.member_id;
        let proved_ms = quorum::reached(self.membership(), |id| {
            if id == own_id {
                return self.now_ms;
            }
            let progress = leading.progress.get(&id);
            let proved = progress.map(|progress| progress.acked_ms.unwrap_or(progress.since_ms));
            proved.unwrap_or(leading.elected_ms)
        });
        self.now_ms >= proved_ms.saturating_add(self.config.election_timeout_ms + more_ms)
    }

    /// On the leader: does what is due before any output is returned.
    pub(super) fn proceed_as_leader(&mut self) {
        if self.leading.is_none() {
            return;
        }
        self.send_appends();
        self.proceed_with_transfer();
        let wanted = self.leading.as_ref().is_some_and(|leading| leading.round_wanted);
        if wanted {
            self.send_heartbeats();
        }
        // Waiting reads succeed only here: responses to heartbeats just update the progress.
        self.answer_reads();
    }

    fn send_heartbeats(&mut self) {
        let (header, sent_ms) = (self.header(), self.now_ms);
        let (commit_index, last_index) = (self.log.commit(), self.log.last_index());
        let Some(leading) = &mut self.leading else { return };
        // After the request to campaign is sent, the round must not increase: voters take a newer
        // round to mean that the transfer was cancelled (`is_released`).
        if !leading.is_handed_over() {
            leading.round += 1;
            leading.round_wanted = false;
        } else if sent_ms < leading.heartbeat_due_ms {
            return;
        }
        leading.heartbeat_due_ms = sent_ms + self.config.heartbeat_interval_ms;
        let round = leading.round;
        for (id, progress) in &mut leading.progress {
            progress.sent_at_heartbeat = progress.next.saturating_sub(1);
            progress.matched_at_heartbeat = progress.matched;
            let kind = MessageKind::Heartbeat { commit_index, round, sent_ms, last_index };
            self.out.messages.push(header.message(*id, kind));
        }
    }

    /// On a follower: answers a heartbeat. `verified_index` is how far its log is known to match
    /// the leader's, `match_index` how much of that is durable, and `standing` whether it may vote.
    pub(super) fn heartbeat(
        &mut self,
        from: MemberId,
        stamp: HeartbeatStamp,
        leaders_last_index: u64,
    ) {
        let HeartbeatStamp { round, sent_ms } = stamp;
        self.election_timer.heard_round = self.election_timer.heard_round.max(round);
        // A member that has lost its data must reach this index before it may vote again.
        self.see_horizon(leaders_last_index);
        let kind = MessageKind::HeartbeatResponse {
            round,
            sent_ms,
            match_index: self.verified.min(self.log.durable()),
            verified_index: self.verified,
            standing: self.hard.standing,
        };
        self.send(from, kind);
    }

    /// On the leader: records a response for the lease and for waiting reads, and uses it to detect
    /// lost appends and lost data.
    pub(super) fn heartbeat_answered(
        &mut self,
        from: MemberId,
        stamp: HeartbeatStamp,
        match_index: u64,
        verified_index: u64,
        standing: Standing,
    ) {
        let HeartbeatStamp { round, sent_ms } = stamp;
        let (now_ms, pause_ms) = (self.now_ms, self.config.heartbeat_interval_ms);
        let Some(leading) = &mut self.leading else { return };
        let newest = leading.round;
        let Some(progress) = leading.progress.get_mut(&from) else { return };
        if round > newest || sent_ms > now_ms {
            return;
        }
        if round >= progress.acked_round {
            progress.acked_round = round;
            progress.acked_ms = progress.acked_ms.max(Some(sent_ms));
            // Only the newest response counts: a late one describes an earlier state.
            progress.standing = Some(standing);
        }
        // A member that has lost its disk has less than it once acknowledged.
        let is_amnesiac = standing == Standing::Amnesiac;
        if is_amnesiac && round == newest && verified_index < progress.matched_at_heartbeat {
            progress.lost_all_behind(verified_index);
        }
        match &mut progress.state {
            // The member is reachable but the probe is unanswered: allows another.
            ProgressState::Probe { sent: Some(probed) } if probed.sent_ms + pause_ms <= now_ms => {
                progress.state = ProgressState::Probe { sent: None };
            }
            // Entries that were sent before the heartbeat have not arrived.
            ProgressState::Replicate { in_flight }
                if round == newest
                    && !in_flight.is_empty()
                    && verified_index < progress.sent_at_heartbeat =>
            {
                // Starts again right after `matched`.
                progress.probe(0);
            }
            _ => {}
        }
        if match_index > progress.matched {
            self.appended(from, match_index);
        }
    }

    /// Whether this member is certainly the leader at `now_ms`: no other can have been elected yet.
    pub fn holds_lease(&self, now_ms: u64) -> bool {
        let Some(leading) = self.leading.as_ref().filter(|leading| !leading.is_handed_over())
        else {
            return false;
        };
        let own_id = self.config.member_id;
        let proved_ms = quorum::reached(self.membership(), |id| {
            if id == own_id {
                return Some(now_ms);
            }
            let progress = leading.progress.get(&id)?;
            let counts = progress.acked_round >= leading.lease_from_round;
            progress.acked_ms.filter(|_| counts)
        });
        let lasts_ms = self.config.election_timeout_ms.saturating_sub(self.config.lease_margin_ms);
        proved_ms.is_some_and(|proved_ms| now_ms < proved_ms.saturating_add(lasts_ms))
    }
}
