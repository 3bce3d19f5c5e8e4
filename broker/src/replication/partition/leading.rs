//! What a leader does while its role is locked: append records, commit them and track its
//! followers.
//!
//! The *session* here is this broker's with the coordinators. `Shared::lease` says whether it is
//! certainly alive. If not, another leader may have been elected, and only the followers can prove
//! that none was (see [`succession`](crate::replication::rules::leadership::succession)).

use std::sync::atomic::Ordering;

use ottla_common::clock::monotonic_ms;
use ottla_common::types::{BrokerEpoch, BrokerId};
use ottla_metadata::limits::DEFERRED_SIZE_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::error::AppendError;
use ottla_storage::log::producers::verification::PlannedWrite;
use ottla_storage::log::{AppendInfo, AppendOrigin, Keep, LeaderAppend};
use parking_lot::{MappedRecursiveRwLockReadGuard, MutexGuard, RecursiveRwLockReadGuard};

use super::replica::Replica;
use super::role::{LeaderState, Role, check_epoch};
use super::{ACKS_ALL, ACKS_LEADER, AppendRefused, AppendRequest, FirstWrite};
use crate::replication::rules::divergence::LogEnd;
use crate::replication::rules::leadership::succession::{LeadershipStatus, Successor};
use crate::replication::rules::leadership::{
    Ends, FetchRefused, FollowerFetch, InSyncFollower, Leadership,
};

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
    /// Of the follower's connection; 0 until it is known.
    pub round_trip_ms: u64,
    /// The time of the fetch, by the monotonic clock.
    pub now_ms: u64,
}

/// What follows from a follower's position.
pub(super) struct FollowerProgress {
    pub should_join: bool,
    pub has_new_start: bool,
}

pub(super) struct LeaderAppended {
    pub info: AppendInfo,
    /// Those of the request, or [`ACKS_ALL`] if a pause has begun meanwhile.
    pub acks: i16,
}

/// Keeps a partition in the leader's role.
pub(crate) struct Leading<'a> {
    pub(super) state: MappedRecursiveRwLockReadGuard<'a, LeaderState>,
    pub(super) replica: &'a Replica,
}

impl<'a> Leading<'a> {
    pub(super) fn of(
        role: RecursiveRwLockReadGuard<'a, Role>,
        replica: &'a Replica,
    ) -> Option<Self> {
        let state = RecursiveRwLockReadGuard::try_map(role, Role::as_leader).ok()?;
        Some(Self { state, replica })
    }

    pub(super) fn leadership(&self) -> MutexGuard<'_, Leadership> {
        self.state.leadership.lock()
    }

    /// Whether the session is certainly alive.
    pub(crate) fn has_lease(self) -> bool {
        (self.replica.shared.lease)(self.state.broker_epoch)
    }

    /// How certain it is that no other broker leads.
    pub(super) fn status(&self) -> LeadershipStatus {
        let LeaderState { leader_epoch, broker_epoch, .. } = *self.state;
        let mut leadership = self.leadership();
        if leadership.successor().is_none() && (self.replica.shared.lease)(broker_epoch) {
            leadership.end_doubt();
            return LeadershipStatus::Certain;
        }
        let followed_at_ms =
            |follower| self.replica.watchers.followed_at_ms(follower, leader_epoch);
        leadership.status(monotonic_ms(), self.replica.settings(), followed_at_ms)
    }

    /// The election that ended this broker's leadership, if the metadata image does not show it
    /// yet.
    pub(crate) fn successor(self) -> Option<Successor> {
        self.leadership().successor()
    }

    /// Checks that this broker may append records with these `acks`. Returns
    /// [`ErrorCode::NotLeaderOrFollower`] if not, so that the client looks up the leader again.
    pub(super) fn check_takes(&self, acks: i16) -> Result<(), ErrorCode> {
        match self.status() {
            LeadershipStatus::Certain => Ok(()),
            // Safe: these records are committed only if no other broker leads.
            LeadershipStatus::Doubtful if acks == ACKS_ALL => Ok(()),
            LeadershipStatus::Doubtful | LeadershipStatus::Replaced => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
        }
    }

    pub(super) fn append(
        self,
        origin: AppendOrigin,
        request: AppendRequest,
        min_insync: usize,
    ) -> Result<LeaderAppended, AppendRefused> {
        let AppendRequest { records, acks, verification, may_reuse_sequence } = request;
        let log = &self.replica.log;
        let refused = |code| AppendRefused::new(code, log.log_start_offset());
        self.check_takes(acks).map_err(refused)?;
        self.state.check_writable(origin).map_err(refused)?;
        if acks == ACKS_ALL && self.leadership().in_sync_count() < min_insync {
            return Err(refused(ErrorCode::NotEnoughReplicas));
        }
        let (leader_epoch, keep) = (self.state.leader_epoch, self.keep(acks));
        let append = |records, now_ms| {
            let append = LeaderAppend {
                leader_epoch,
                origin,
                now_ms,
                verification,
                may_reuse_sequence,
                keep,
            };
            log.append_watched(|local| local.append_as_leader(records, append))
        };
        let clock = self.replica.clock();
        let mut appended = append(records.clone(), clock.time_ms());
        // Producers do not retry this error, so either of two clocks may vouch for a timestamp.
        if matches!(appended, Err(AppendError::InvalidTimestamp { .. }))
            && let Some(now_ms) = clock.disputed_time_ms()
        {
            appended = append(records, now_ms);
        }
        let info =
            appended.map_err(|error| AppendRefused::from_storage(error, log.log_start_offset()))?;
        if acks != ACKS_LEADER {
            return Ok(LeaderAppended { info, acks });
        }
        // In this order: see `pause`.
        self.state.acknowledged_end.fetch_max(info.last_offset + 1, Ordering::SeqCst);
        let is_paused = self.replica.pauses.load(Ordering::SeqCst) > 0;
        Ok(LeaderAppended { info, acks: if is_paused { ACKS_ALL } else { acks } })
    }

    /// New batches stay in memory if the journal or a follower is about to read them.
    pub(super) fn keep(&self, acks: i16) -> Keep {
        let is_flushed_soon = acks == ACKS_ALL && self.replica.needs_disk();
        if is_flushed_soon || self.leadership().isr().len() > 1 {
            Keep::UntilCommitted
        } else {
            Keep::Never
        }
    }

    /// Leaves the flush of the appended records to [`Leading::advance`], or returns false.
    pub(super) fn try_defer_flush(self) -> bool {
        let log = &self.replica.log;
        let flush_time = || log.local().dir().client_delay().usual_flush();
        self.replica.unflushed_size() < DEFERRED_SIZE_MAX
            && self.leadership().defer_flush(log.ends(), flush_time)
    }

    pub(super) fn acknowledged_end(&self) -> i64 {
        self.state.acknowledged_end.load(Ordering::SeqCst)
    }

    /// Needs the role as an append does: a new leadership forgets the verifications of earlier
    /// ones.
    pub(super) fn first_write(self, write: &PlannedWrite) -> Result<FirstWrite, AppendRefused> {
        let log = self.replica.log.local();
        let log_start_offset = self.replica.log.log_start_offset();
        self.check_takes(ACKS_ALL).map_err(|code| AppendRefused::new(code, log_start_offset))?;
        log.first_write(write).map_err(|error| AppendRefused::from_storage(error, log_start_offset))
    }

    /// Advances the high watermark as far as the replicas' ends allow. Returns it if it has moved.
    pub(super) fn advance(self) -> Option<i64> {
        let Replica { shared, log, .. } = self.replica;
        let has_session = (shared.lease)(self.state.broker_epoch);
        let mut leadership = self.leadership();
        let ends = log.ends();
        let settings = self.replica.settings();
        let offset = if has_session {
            // The ISR keeper gets here in each round, also for partitions that nobody uses.
            leadership.end_doubt();
            leadership.advance(ends, settings)?
        } else {
            // Waits for every replica that could have been elected, not only for the ISR.
            leadership.advance_unconfirmed(ends, settings)?
        };
        if leadership.take_due_flush(ends) {
            self.replica.request_flush();
        }
        if log.local().set_high_watermark(offset) < offset {
            // Without the guard, a panic on a connection's task would end only that connection.
            let _guard = shared.logs.panics().guard();
            panic!("{} has committed offset {offset}, which its log lacks", log.topic_partition());
        }
        Some(offset)
    }

    /// The log's end, if it is not committed although enough replicas are in sync.
    pub(super) fn uncommitted_end(self) -> Option<LogEnd> {
        let offset = self.replica.log.log_end_offset();
        let leadership = self.leadership();
        (leadership.commits(self.replica.settings()) && leadership.high_watermark() < offset)
            .then_some(LogEnd { offset, epoch: self.state.leader_epoch })
    }

    /// Records a follower's position. Returns `None` if its log diverges from this one, so that its
    /// end says nothing about the records here.
    pub(super) fn follower_fetched(
        self,
        position: FollowerPosition,
    ) -> Result<Option<FollowerProgress>, ErrorCode> {
        let FollowerPosition { log_start_offset, ends, now_ms, .. } = position;
        let (broker_id, broker_epoch) = position.follower;
        if position.current_leader_epoch < 0 {
            // Consumers may omit the leader epoch, but a follower's position is valid in one epoch
            // only.
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        check_epoch(self.state.leader_epoch, position.current_leader_epoch)?;
        let known = LogEnd { offset: ends.log_end_offset, epoch: position.last_fetched_epoch };
        if !self.replica.has_prefix(known, self.state.is_copy()) {
            return Ok(None);
        }
        let log = &self.replica.log;
        let durability = self.replica.settings().durability;
        let fetch = FollowerFetch { broker_id, broker_epoch, log_start_offset, ends, now_ms };
        let mut leadership = self.leadership();
        if leadership.successor().is_some() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let fetched = leadership.fetched(fetch, log.log_end_offset(), durability);
        let has_new_start = fetched.map_err(|refused| match refused {
            FetchRefused::NotAReplica => ErrorCode::NotLeaderOrFollower,
            FetchRefused::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
        })?;
        leadership.note_round_trip(broker_id, position.round_trip_ms);
        if leadership.note_cleaned(broker_id, position.cleaned_offset) {
            log.local().set_cleaned_elsewhere(leadership.cleaned_elsewhere());
        }
        let should_join = leadership.should_join(broker_id, durability)
            || leadership.should_await(broker_id, now_ms);
        Ok(Some(FollowerProgress { should_join, has_new_start }))
    }

    pub(crate) fn isr(self) -> Vec<BrokerId> {
        self.leadership().isr().to_vec()
    }

    /// Whether commits wait for this replica.
    pub(crate) fn waits_for(self, replica: BrokerId) -> bool {
        self.leadership().counted().any(|id| id == replica)
    }

    /// Whether commits wait for a replica that is about to join the ISR.
    pub(crate) fn awaits_replica(self) -> bool {
        self.leadership().awaited().next().is_some()
    }

    /// The high watermark for a follower with this leader epoch and log end. `None` if the follower
    /// may have records that this log lacks: it would consider them committed.
    pub(crate) fn high_watermark_for(self, leader_epoch: i32, end: LogEnd) -> Option<i64> {
        let is_prefix = self.state.leader_epoch == leader_epoch
            && self.replica.has_prefix(end, self.state.is_copy());
        is_prefix.then(|| self.leadership().high_watermark())
    }

    /// Whether enough replicas are in sync to commit records.
    pub(crate) fn commits(&self) -> bool {
        self.leadership().commits(self.replica.settings())
    }

    pub(crate) fn in_sync_followers(self) -> Vec<InSyncFollower> {
        self.leadership().in_sync_followers()
    }

    /// The in-sync replicas, this one included, that keep the high watermark below an offset.
    pub(crate) fn replicas_short_of(self, offset: i64) -> Vec<BrokerId> {
        let replica = self.replica;
        let durability = replica.settings().durability;
        let mut short = self.leadership().followers_short_of(offset, durability);
        drop(self);
        if replica.log.ends().of(durability) < offset {
            short.push(replica.shared.broker_id);
        }
        short
    }

    /// Whether all in-sync followers have shown, in this leadership, that they have nothing that
    /// the leader lacks.
    pub(crate) fn followers_agree(self) -> bool {
        self.leadership().lowest_follower_start().is_none_or(|start| start >= 0)
    }

    /// Whether this leadership appends the batches of another cluster.
    pub(crate) fn copies(self) -> bool {
        self.state.copies
    }

    /// The lowest log start offset of the in-sync replicas.
    pub(super) fn low_watermark(self) -> i64 {
        let log = &self.replica.log;
        let lowest = self.leadership().lowest_follower_start();
        let own = log.local().written_start_offset().min(log.log_start_offset());
        lowest.map_or(own, |lowest| lowest.min(own))
    }

    pub(super) fn has_caught_up_with_its_epoch(self) -> bool {
        let leadership = self.leadership();
        leadership.high_watermark() >= leadership.epoch_start_offset()
    }
}
