//! How a leader's writes become final: the high watermark, the followers' positions and the ISR,
//! and the waits for them.

use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::Partition;
use super::leading::{FollowerPosition, Leading};
use super::role::Role;
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::rules::divergence::LogEnd;
use crate::replication::rules::leadership::{IsrRound, Outcome, Proposal};
use crate::replication::waiting::FetchWaiter;

impl Partition {
    /// The first offset that is not committed, as far as this replica knows.
    pub fn high_watermark(&self) -> i64 {
        match &*self.role.read() {
            Role::Leader(leader) => leader.leadership.lock().high_watermark(),
            Role::Follower(_) => self.log().local().high_watermark(),
        }
    }

    /// Returns the log end and leader epoch, for [`Partition::committed`], if records acknowledged
    /// with `acks=1` may be uncommitted only because no request has waited for a flush. Requests
    /// that flush.
    pub fn uncommitted_end(&self) -> Option<LogEnd> {
        if !self.replica.needs_disk() {
            return None;
        }
        let end = self.leading()?.uncommitted_end()?;
        self.log().request_flush();
        Some(end)
    }

    /// Requests the flush that a commit of the appended records needs, now or when commits are
    /// about to wait for it.
    pub(super) fn flush_for_commit(&self) {
        if !self.leading().is_some_and(Leading::try_defer_flush) {
            self.replica.request_flush();
        }
    }

    /// Waits until everything before `end_offset`, as appended in `leader_epoch`, is committed.
    ///
    /// [`ErrorCode::RequestTimedOut`] at the deadline, [`ErrorCode::NotLeaderOrFollower`] if the
    /// leadership is lost meanwhile, [`ErrorCode::KafkaStorageError`] if the disk fails.
    pub async fn committed(
        &self,
        end_offset: i64,
        leader_epoch: i32,
        deadline: Instant,
    ) -> Result<(), ErrorCode> {
        if self.is_committed(end_offset, leader_epoch)? {
            return Ok(());
        }
        let waiter = self.watchers().waiters().commit(end_offset);
        // The commit, or the disk's failure, may have come before the waiter was registered.
        if self.is_committed(end_offset, leader_epoch)? {
            return Ok(());
        }
        if self.log().local().dir().offline_reason().is_some() {
            return Err(ErrorCode::KafkaStorageError);
        }
        waiter.wait(deadline).await
    }

    /// Whether everything before `end_offset`, as appended in `leader_epoch`, is committed.
    ///
    /// [`ErrorCode::NotLeaderOrFollower`] if this broker's leadership was interrupted since, so
    /// that other records may be at these offsets now, or if it has been replaced and will commit
    /// nothing more.
    pub fn is_committed(&self, end_offset: i64, leader_epoch: i32) -> Result<bool, ErrorCode> {
        let leading = self
            .leading()
            .filter(|leading| leading.state.since_epoch <= leader_epoch)
            .ok_or(ErrorCode::NotLeaderOrFollower)?;
        let leadership = leading.leadership();
        let is_committed = leadership.high_watermark() >= end_offset;
        if !is_committed && leadership.successor().is_some() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(is_committed)
    }

    /// Waits until the logs of all in-sync replicas start at `offset` or later, so that the next
    /// leader cannot bring the deleted records back. Returns the lowest log start offset.
    ///
    /// [`ErrorCode::RequestTimedOut`] at the deadline, [`ErrorCode::NotLeaderOrFollower`] if the
    /// leadership is lost meanwhile.
    pub(crate) async fn deleted_everywhere(
        &self,
        offset: i64,
        deadline: Instant,
    ) -> Result<i64, ErrorCode> {
        let mut waiter = FetchWaiter::new();
        waiter.register(self.watchers().waiters());
        loop {
            let low_watermark =
                self.leading().ok_or(ErrorCode::NotLeaderOrFollower)?.low_watermark();
            if low_watermark >= offset {
                return Ok(low_watermark);
            }
            if !waiter.wait(deadline).await {
                return Err(ErrorCode::RequestTimedOut);
            }
        }
    }

    /// Advances the high watermark as far as the replicas' ends allow, and wakes the waiting
    /// requests.
    pub(super) fn advance(&self) {
        if let Some(offset) = self.leading().and_then(Leading::advance) {
            self.watchers().committed(offset);
        }
    }

    /// Called when more of the log is on disk. This matters with page-cache durability too: an
    /// append from before a change of the topic's durability may still wait for the flush.
    pub(super) fn flushed(&self) {
        // Recursive, because a thread that syncs the log itself may hold the role's lock already; a
        // plain read would deadlock behind a waiting writer.
        let leading = Leading::of(self.role.read_recursive(), &self.replica);
        if let Some(offset) = leading.and_then(Leading::advance) {
            self.watchers().committed(offset);
        }
        self.watchers().signal_fetcher();
    }

    /// Follows a change of the in-sync replicas, or of how many are needed.
    pub(super) fn in_sync_changed(&self) {
        // A flush may have been deferred for a distant follower that has now left.
        self.replica.flush_tail();
        self.advance();
        if !self.leading().is_some_and(|leading| leading.commits()) {
            self.watchers().tell_followers(FollowerUpdate::ProducersWait);
        }
    }

    /// Records a follower's fetch position. Returns whether the follower should join the ISR. An
    /// error means that the position does not count; the follower receives it.
    pub(crate) fn follower_fetched(&self, position: FollowerPosition) -> Result<bool, ErrorCode> {
        let leading = self.leading().ok_or(ErrorCode::NotLeaderOrFollower)?;
        let Some(progress) = leading.follower_fetched(position)? else { return Ok(false) };
        self.advance();
        // DeleteRecords waits for the followers' log start offsets.
        if progress.has_new_start {
            self.watchers().waiters().look_again();
        }
        Ok(progress.should_join)
    }

    /// Whether a follower has exactly this log, and so nothing more to report, although its
    /// position does not count. It may have been removed from the ISR in the middle of its fetch,
    /// or have been ahead of a mirror's leader when it reported.
    pub(crate) fn lacks_position(&self, follower: BrokerId, end: LogEnd) -> bool {
        let is_unknown =
            |leading: Leading<'_>| !leading.leadership().has_position(follower, end.offset);
        end.offset == self.log().log_end_offset()
            && self.leading().is_some_and(is_unknown)
            && self.replica.has_prefix(end, self.is_copy())
    }

    /// Returns the ISR change that is due, if this broker leads, and marks it as in flight. Returns
    /// `None` without a session, since the change could not be written.
    pub(crate) fn propose_isr(&self, round: &IsrRound<'_>) -> Option<Proposal> {
        if !self.leading()?.has_lease() {
            return None;
        }
        // While there was no session, more replicas may have counted towards the high watermark.
        self.advance();
        let ends = self.log().ends();
        let proposal = self.leading()?.leadership().propose(round, ends, self.replica.settings());
        // The wait for a replica that was to join may have ended.
        self.advance();
        let is_joining = proposal.as_ref().is_some_and(|proposal| !proposal.joining.is_empty());
        if is_joining || self.leading().is_some_and(Leading::awaits_replica) {
            // Its fetch may sleep for a throttle or a pause, which must not delay commits.
            self.watchers().tell_followers(FollowerUpdate::MoreToSend);
            self.watchers().tell_followers(FollowerUpdate::ProducersWait);
        }
        proposal
    }

    /// Commits without the replicas that were to join the ISR, and have not caught up in time.
    pub(crate) fn end_overdue_waits(&self, now_ms: u64) {
        if let Some(leading) = self.leading() {
            leading.leadership().end_overdue_waits(now_ms);
        }
        self.advance();
    }

    /// Applies the outcome of a proposal.
    pub(crate) fn resolve_isr(&self, proposal: &Proposal, outcome: Outcome) {
        if let Some(leading) = self.leading() {
            let mut leadership = leading.leadership();
            if leadership.leader_epoch() == proposal.state.leader_epoch {
                leadership.resolve(proposal, outcome);
            }
        }
        // A replica that left no longer holds back the high watermark or DeleteRecords.
        self.in_sync_changed();
        self.watchers().waiters().look_again();
    }

    /// Whether sends to this follower are throttled. Those that commits wait for never are.
    pub(crate) fn is_throttled_for(&self, follower: BrokerId) -> bool {
        self.replica.throttles().as_leader.is_any()
            && self.leading().is_some_and(|leading| !leading.waits_for(follower))
    }
}
