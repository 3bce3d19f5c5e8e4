//! What a partition does as leader: append records, commit them, track its followers, change its
//! ISR.
//!
//! The *session* here is this broker's with the coordinators. `Shared::lease` says whether it is
//! certainly alive; if not, another leader may have been elected.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_common::verification::Verification;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::log::{AppendInfo, AppendOrigin, LeaderAppend};
use tokio::time::Instant;

use super::{ACKS_ALL, AppendRefused, AppendRequest, Appended, Partition, Role, check_epoch};
use crate::replication::divergence::LogEnd;
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::leadership::{
    Ends, FetchRefused, FollowerFetch, InSyncFollower, IsrRound, Leadership, Outcome, Proposal,
};
use crate::replication::settings::{Durability, PartitionSettings};

#[derive(Clone, Copy, Debug)]
pub(crate) struct FollowerPosition {
    /// The follower and its broker epoch.
    pub follower: (BrokerId, BrokerEpoch),
    /// The follower's current leader epoch.
    pub current_leader_epoch: i32,
    /// The leader epoch of its last record; -1 if its log is empty.
    pub last_fetched_epoch: i32,
    pub log_start_offset: i64,
    pub ends: Ends,
    /// How far its log is compacted.
    pub cleaned_offset: i64,
    /// The time of the fetch, by the monotonic clock.
    pub now_ms: u64,
}

impl Partition {
    /// Appends records as the leader. The records have their offsets when this returns; use
    /// [`Partition::committed`] to wait until they are committed.
    pub fn append(&self, request: AppendRequest) -> Result<Appended, AppendRefused> {
        self.append_from(AppendOrigin::Client, None, request)
    }

    /// Appends the broker's own records with `acks=all`, if it still leads in
    /// `expected_leader_epoch`.
    pub(crate) fn append_own(
        &self,
        records: Bytes,
        expected_leader_epoch: i32,
        verification: Verification,
    ) -> Result<Appended, AppendRefused> {
        let request =
            AppendRequest { records, acks: ACKS_ALL, verification, may_reuse_sequence: false };
        self.append_from(AppendOrigin::Coordinator, Some(expected_leader_epoch), request)
    }

    pub(super) fn append_from(
        &self,
        origin: AppendOrigin,
        expected_leader_epoch: Option<i32>,
        request: AppendRequest,
    ) -> Result<Appended, AppendRefused> {
        let settings = self.replica.settings();
        let refused = |code| AppendRefused::new(code, self.log().log_start_offset());
        let role = self.role.read();
        let Role::Leader { leader_epoch, leadership, .. } = &*role else {
            return Err(refused(ErrorCode::NotLeaderOrFollower));
        };
        let leader_epoch = *leader_epoch;
        if expected_leader_epoch.is_some_and(|expected| expected != leader_epoch) {
            return Err(refused(ErrorCode::NotLeaderOrFollower));
        }
        self.check_takes(&role, request.acks).map_err(refused)?;
        role.check_writable(origin).map_err(refused)?;
        if request.acks == ACKS_ALL && leadership.lock().in_sync_count() < settings.min_insync {
            return Err(refused(ErrorCode::NotEnoughReplicas));
        }
        let AppendRequest { verification, may_reuse_sequence, .. } = request;
        let now_ms = wall_time_ms();
        let append =
            LeaderAppend { leader_epoch, origin, now_ms, verification, may_reuse_sequence };
        let info = self
            .log()
            .append_watched(|log| log.append_as_leader(request.records, append))
            .map_err(|error| {
            AppendRefused::from_storage(error, self.log().log_start_offset())
        })?;
        drop(role);
        self.watchers().tell_followers(FollowerUpdate::MoreToSend);
        self.ask_for_commit(&info, settings.durability, request.acks);
        Ok(Appended {
            base_offset: info.first_offset,
            last_offset: info.last_offset,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: self
                .log()
                .start_with(&self.log().local(), info.log_start_offset)
                .unwrap_or(0),
            leader_epoch,
        })
    }

    /// Starts to commit appended records. With disk durability that takes a flush, which is
    /// requested only if a client waits or much is unflushed. `flush_due` (`flush.messages` was
    /// reached, or a segment closed) forces one with either durability.
    fn ask_for_commit(&self, info: &AppendInfo, durability: Durability, acks: i16) {
        let is_disk_awaited = match durability {
            Durability::PageCache => {
                self.advance();
                false
            }
            Durability::Disk => {
                acks == ACKS_ALL
                    || self.watchers().waiters().has_readers()
                    || self.replica.is_far_ahead_of_the_disk(info.size_bytes)
            }
        };
        if is_disk_awaited || info.flush_due {
            self.replica.unflushed_size.store(0, Ordering::Relaxed);
            self.log().request_flush();
        }
    }

    /// Returns the log end and leader epoch, for [`Partition::committed`], if records acknowledged
    /// with `acks=1` may be uncommitted only because no request has waited for a flush. Requests
    /// that flush.
    pub(crate) fn uncommitted_end(&self) -> Option<LogEnd> {
        let end = match &*self.role.read() {
            Role::Leader { leader_epoch, leadership, .. } if self.replica.needs_disk() => {
                let end_offset = self.log().log_end_offset();
                let leadership = leadership.lock();
                let may_be = leadership.commits(self.replica.settings());
                let is_uncommitted = leadership.high_watermark() < end_offset;
                (may_be && is_uncommitted)
                    .then_some(LogEnd { offset: end_offset, epoch: *leader_epoch })
            }
            _ => None,
        };
        if end.is_some() {
            self.log().request_flush();
        }
        end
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
        match &*self.role.read() {
            Role::Leader { since_epoch, leadership, .. } if *since_epoch <= leader_epoch => {
                let leadership = leadership.lock();
                let is_committed = leadership.high_watermark() >= end_offset;
                if !is_committed && leadership.successor().is_some() {
                    return Err(ErrorCode::NotLeaderOrFollower);
                }
                Ok(is_committed)
            }
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Advances the high watermark as far as the replicas' ends allow, and wakes the waiting
    /// requests.
    pub(super) fn advance(&self) {
        // Recursive, because a flush may complete on the thread that requested it, which may hold
        // the role's lock already; a plain read would deadlock behind a waiting writer.
        let role = self.role.read_recursive();
        let Role::Leader { leadership, broker_epoch, .. } = &*role else { return };
        let has_session = (self.replica.shared.lease)(*broker_epoch);
        let mut leadership = leadership.lock();
        let (ends, settings) = (self.log().ends(), self.replica.settings());
        let advanced = match has_session {
            true => {
                // The ISR keeper gets here in each round, also for partitions that nobody uses.
                leadership.end_doubt();
                leadership.advance(ends, settings)
            }
            // Waits for every replica that could have been elected, not only for the ISR.
            false => leadership.advance_unconfirmed(ends, settings),
        };
        let Some(offset) = advanced else { return };
        if self.log().local().set_high_watermark(offset) < offset {
            // Without the guard, a panic on a connection's task would end only that connection.
            let _guard = self.replica.shared.logs.panics().guard();
            panic!("{} has committed offset {offset}, which its log lacks", self.topic_partition());
        }
        // Waking needs neither lock. Holding them would delay appends, fetches and role changes.
        drop(leadership);
        drop(role);
        self.watchers().waiters().advanced(offset);
        self.watchers().tell_followers(FollowerUpdate::MoreCommitted);
    }

    /// Follows a change of the in-sync replicas, or of how many are needed.
    pub(super) fn in_sync_changed(&self) {
        self.advance();
        if !self.commits() {
            self.watchers().tell_followers(FollowerUpdate::CannotCommit);
        }
    }

    /// Records a follower's fetch position. Returns whether the follower should join the ISR. An
    /// error means that the position does not count; the follower receives it.
    pub(crate) fn follower_fetched(&self, position: FollowerPosition) -> Result<bool, ErrorCode> {
        let FollowerPosition { follower: (broker_id, broker_epoch), ends, now_ms, .. } = position;
        let log_start_offset = position.log_start_offset;
        let durability = self.replica.settings().durability;
        let (wants_to_join, starts_elsewhere) = {
            let role = self.role.read();
            let Role::Leader { leader_epoch, leadership, .. } = &*role else {
                return Err(ErrorCode::NotLeaderOrFollower);
            };
            if position.current_leader_epoch < 0 {
                // Consumers may omit the leader epoch, but a follower's position is valid in one
                // epoch only.
                return Err(ErrorCode::UnknownLeaderEpoch);
            }
            check_epoch(*leader_epoch, position.current_leader_epoch)?;
            let known = LogEnd { offset: ends.log_end_offset, epoch: position.last_fetched_epoch };
            if !self.has_prefix(known) {
                // Its log diverges from this one, so its end says nothing about the records of this
                // log.
                return Ok(false);
            }
            let fetch = FollowerFetch { broker_id, broker_epoch, log_start_offset, ends, now_ms };
            let mut leadership = leadership.lock();
            if leadership.successor().is_some() {
                return Err(ErrorCode::NotLeaderOrFollower);
            }
            let starts_elsewhere = leadership
                .fetched(fetch, self.log().log_end_offset(), durability)
                .map_err(|refused| match refused {
                    FetchRefused::NotAReplica => ErrorCode::NotLeaderOrFollower,
                    FetchRefused::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
                })?;
            if leadership.note_cleaned(broker_id, position.cleaned_offset) {
                self.log().local().set_cleaned_elsewhere(leadership.cleaned_elsewhere());
            }
            (leadership.should_join(broker_id, durability), starts_elsewhere)
        };
        self.advance();
        // DeleteRecords waits for the followers' log start offsets.
        if starts_elsewhere {
            self.watchers().waiters().look_again();
        }
        Ok(wants_to_join)
    }

    /// Whether a follower has exactly this log, and so nothing more to report, although its
    /// position does not count. It may have been removed from the ISR in the middle of its fetch,
    /// or have been ahead of a mirror's leader when it reported.
    pub(crate) fn lacks_position(&self, follower: BrokerId, end: LogEnd) -> bool {
        end.offset == self.log().log_end_offset()
            && self.with_leadership(|it, _| it.has_position(follower, end.offset)) == Some(false)
            && self.has_prefix(end)
    }

    fn with_leadership<T>(
        &self,
        act: impl FnOnce(&mut Leadership, PartitionSettings) -> T,
    ) -> Option<T> {
        match &*self.role.read() {
            Role::Leader { leadership, .. } => {
                Some(act(&mut leadership.lock(), self.replica.settings()))
            }
            Role::Follower { .. } => None,
        }
    }

    /// Returns the ISR change that is due, if this broker leads, and marks it as in flight. Returns
    /// `None` without a session, since the change could not be written.
    pub(crate) fn propose_isr(&self, round: &IsrRound<'_>) -> Option<Proposal> {
        let has_session = match &*self.role.read() {
            Role::Leader { broker_epoch, .. } => (self.replica.shared.lease)(*broker_epoch),
            Role::Follower { .. } => false,
        };
        if !has_session {
            return None;
        }
        // While there was no session, more replicas may have counted towards the high watermark.
        self.advance();
        let ends = self.log().ends();
        self.with_leadership(|leadership, settings| leadership.propose(round, ends, settings))
            .flatten()
    }

    /// Applies the outcome of a proposal.
    pub(crate) fn resolve_isr(&self, proposal: &Proposal, outcome: Outcome) {
        self.with_leadership(|leadership, _| {
            if leadership.leader_epoch() == proposal.state.leader_epoch {
                leadership.resolve(proposal, outcome);
            }
        });
        // A replica that left no longer holds back the high watermark or DeleteRecords.
        self.in_sync_changed();
        self.watchers().waiters().look_again();
    }

    /// The in-sync followers, each with its log end offset; empty if this broker does not lead.
    pub(crate) fn in_sync_followers(&self) -> Vec<InSyncFollower> {
        self.with_leadership(|leadership, _| leadership.in_sync_followers()).unwrap_or_default()
    }

    /// The in-sync replicas, this one included, that keep the high watermark below an offset.
    pub(crate) fn replicas_short_of(&self, offset: i64) -> Vec<BrokerId> {
        let durability = self.replica.settings().durability;
        let short =
            self.with_leadership(|leadership, _| leadership.followers_short_of(offset, durability));
        let own =
            (self.log().ends().of(durability) < offset).then_some(self.replica.shared.broker_id);
        short.into_iter().flatten().chain(own).collect()
    }

    /// Whether sends to this follower are throttled. Followers in the ISR never are.
    pub(crate) fn is_throttled_for(&self, follower: BrokerId) -> bool {
        self.replica.throttled.0.load(Ordering::Relaxed)
            && self.isr().is_some_and(|isr| !isr.contains(&follower))
    }

    /// Whether this broker leads, and has enough replicas in sync to commit records.
    pub(crate) fn commits(&self) -> bool {
        self.with_leadership(|leadership, settings| leadership.commits(settings)).unwrap_or(false)
    }

    pub fn isr(&self) -> Option<Vec<BrokerId>> {
        self.with_leadership(|leadership, _| leadership.isr().to_vec())
    }
}
