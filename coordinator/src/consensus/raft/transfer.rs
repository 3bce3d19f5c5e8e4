//! Leadership transfer. The leader accepts no more proposals, waits until its successor has all
//! entries, and tells it to start an election immediately (`TimeoutNow`). From then on the leader
//! has no lease.
//!
//! `TimeoutNow` may arrive late, when the leader has already cancelled the transfer and has a new
//! lease. So the message carries the leader's round of heartbeats, which does not increase during
//! the transfer. Voters that have heard a newer round ignore the election.

use ottla_common::types::MemberId;

use super::sync_time::SYNC_MAX_MS;
use super::{Leading, MessageKind, Raft, Standing, TransferRefused};

/// A leadership transfer in progress.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub to: MemberId,
    since_ms: u64,
    timeout_now_sent: bool,
}

impl Leading {
    /// Whether the successor was told to start an election, so that it may already be elected.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.timeout_now_sent)
    }
}

impl Raft {
    /// Starts a leadership transfer. Without `to`, the voter with the longest log becomes the
    /// successor.
    pub fn transfer_leadership(
        &mut self,
        to: Option<MemberId>,
        now_ms: u64,
    ) -> Result<(), TransferRefused> {
        self.advance_clock(now_ms);
        let Some(leading) = &self.leading else { return Err(self.not_leader().into()) };
        if leading.transfer.is_some() {
            return Err(TransferRefused::Pending);
        }
        let to = match to {
            Some(to) if self.may_succeed(to) => to,
            Some(_) => return Err(TransferRefused::NotEligible),
            None => self.best_successor().ok_or(TransferRefused::NobodyElse)?,
        };
        let transfer = Transfer { to, since_ms: self.now_ms, timeout_now_sent: false };
        if let Some(leading) = &mut self.leading {
            leading.transfer = Some(transfer);
        }
        Ok(())
    }

    fn may_succeed(&self, id: MemberId) -> bool {
        let progress = self.leading.as_ref().and_then(|leading| leading.progress.get(&id));
        let amnesiac =
            progress.is_none_or(|one| one.standing.is_some_and(|one| one != Standing::Voter));
        self.membership().is_voter(id) && !amnesiac
    }

    fn best_successor(&self) -> Option<MemberId> {
        let (now_ms, timeout_ms) = (self.now_ms, self.config.election_timeout_ms);
        let alive = self
            .leading
            .iter()
            .flat_map(|leading| &leading.progress)
            .filter(|(id, one)| self.may_succeed(**id) && one.is_alive(now_ms, timeout_ms));
        // Among members with equally long logs, the lowest ID wins.
        let best = alive.max_by_key(|(id, one)| (one.matched, std::cmp::Reverse(**id)));
        best.map(|(id, _)| *id)
    }

    /// Sends `TimeoutNow` once the successor has the whole log.
    pub(super) fn proceed_with_transfer(&mut self) {
        let (header, last_index) = (self.header(), self.log.last_index());
        let Some(leading) = &mut self.leading else { return };
        let round = leading.round;
        if let Some(transfer) =
            leading.transfer.as_mut().filter(|transfer| !transfer.timeout_now_sent)
            && leading.progress.get(&transfer.to).is_some_and(|one| one.matched >= last_index)
        {
            transfer.timeout_now_sent = true;
            self.out.messages.push(header.message(transfer.to, MessageKind::TimeoutNow { round }));
        }
    }

    /// Cancels the transfer if the successor is not elected in time.
    pub(super) fn tick_transfer(&mut self) {
        let timeout_ms = self.config.election_timeout_ms;
        let Some(leading) = &mut self.leading else { return };
        if leading.transfer.as_ref().is_none_or(|one| self.now_ms < one.since_ms + timeout_ms) {
            return;
        }
        leading.transfer = None;
        // Voters may still elect the successor until they hear a newer round, so only responses to
        // such a round can renew the lease.
        leading.lease_from_round = leading.round + 1;
        leading.round_wanted = true;
        if self.disk_is_stalled {
            self.become_follower(self.hard.term);
        }
    }

    /// On the leader: whether the others have an entry on disk for which it has waited `waited_ms`.
    ///
    /// That takes a majority, as a successor's election and commits do. After the longest sync, one
    /// is enough: a leader whose disk hangs must not keep its role because a voter is down.
    pub(crate) fn is_outrun(&self, index: u64, waited_ms: u64) -> bool {
        let Some(leading) = &self.leading else { return false };
        let needed = if waited_ms < SYNC_MAX_MS { self.membership().majority() } else { 1 };
        let ahead = leading.progress.iter().filter(|(id, other)| {
            other.matched >= index && other.matched > self.log.durable() && self.may_succeed(**id)
        });
        ahead.count() >= needed
    }

    /// A flush takes too long: transfers leadership to another member. This member starts no
    /// election until a flush has finished.
    pub fn disk_stalled(&mut self, now_ms: u64) {
        self.advance_clock(now_ms);
        if self.is_lone_voter() || self.persistence.is_idle() {
            return;
        }
        if !std::mem::replace(&mut self.disk_is_stalled, true) && self.leading.is_some() {
            tracing::info!("handing over the leadership: other members' disks are much faster");
        }
        if self.leading.is_some()
            && self.transfer_leadership(None, now_ms) == Err(TransferRefused::NobodyElse)
        {
            self.become_follower(self.hard.term);
        }
    }

    /// Steps down, because this leader is no longer a voter.
    pub(super) fn hand_over_and_go(&mut self) {
        let round = self.leading.as_ref().map_or(0, |leading| leading.round);
        if let Some(successor) = self.best_successor() {
            self.send(successor, MessageKind::TimeoutNow { round });
        }
        self.become_follower(self.hard.term);
    }

    /// The leader tells this member to start an election, because it has all entries.
    pub(super) fn handle_timeout_now(&mut self, from: MemberId, round: u64) {
        let newest = round >= self.election_timer.heard_round && self.leader_id == Some(from);
        if newest && self.may_campaign() {
            self.ask_for_votes(Some(round));
        }
    }
}
