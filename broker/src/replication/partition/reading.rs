//! What readers need besides records ([`reader`](super::reader)): checks of the role, offset
//! lookups, and the notifications that wake waiting fetches.

use std::sync::Arc;

use ottla_protocol::error_code::ErrorCode;
use ottla_storage::formats::leader_epochs::EpochEnd;

use super::leading::Leading;
use super::role::{Role, check_epoch};
use super::{Isolation, Partition, Reader, TimestampedOffset};
use crate::replication::outcome;
use crate::replication::rules::leadership::succession::LeadershipStatus;
use crate::replication::waiting::FetchWaiter;

impl Partition {
    /// Checks the leader epoch that a client sent (KIP-320); -1 skips the check.
    pub(crate) fn check_leader_epoch(&self, current_leader_epoch: i32) -> Result<(), ErrorCode> {
        check_epoch(self.leader_epoch(), current_leader_epoch)
    }

    /// Checks that this replica can serve a client with the given leader epoch: as the leader or,
    /// if allowed, as a follower.
    pub(crate) fn check_serves(
        &self,
        current_leader_epoch: i32,
        follower_allowed: bool,
    ) -> Result<(), ErrorCode> {
        let role = self.role.read();
        check_epoch(role.leader_epoch(), current_leader_epoch)?;
        let serves = match &*role {
            Role::Leader(_) => Leading::of(role, &self.replica)
                .is_some_and(|leading| leading.status() == LeadershipStatus::Certain),
            Role::Follower(follower) => follower_allowed && follower.leader.is_some(),
        };
        if serves { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Checks that followers with this leader epoch may fetch here. They may even while the
    /// leadership is in doubt, since their fetches are what resolves the doubt.
    pub(super) fn check_leads(&self, current_leader_epoch: i32) -> Result<(), ErrorCode> {
        let role = self.role.read();
        check_epoch(role.leader_epoch(), current_leader_epoch)?;
        match &*role {
            Role::Leader(leader) if leader.leadership.lock().successor().is_none() => Ok(()),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// The offset up to which the reader may read, exclusive.
    pub(crate) fn upper_bound(&self, reader: Reader) -> i64 {
        match reader {
            Reader::Consumer(Isolation::ReadUncommitted) => self.high_watermark(),
            Reader::Consumer(Isolation::ReadCommitted) => self.log().last_stable_offset(),
            Reader::Follower => self.log().log_end_offset(),
        }
    }

    /// Estimates the bytes available to a reader at `offset`. Cheap; used for `min_bytes`.
    pub(crate) fn available_bytes(&self, offset: i64, reader: Reader) -> u64 {
        let upper_bound = self.upper_bound(reader);
        if offset >= upper_bound {
            return 0;
        }
        // The index cannot resolve small ranges, but there is something to read.
        self.log().bytes_between(offset, upper_bound).max(1)
    }

    /// Wakes `waiter` when consumers can read more, until it is dropped.
    pub fn watch(&self, waiter: &mut FetchWaiter) {
        waiter.register(self.watchers().waiters());
        // Records that no producer waits for may be uncommitted only for lack of a flush.
        if self.log().log_end_offset() > self.high_watermark() {
            self.flush_for_commit();
        }
    }

    /// Answers ListOffsets from this replica's own log and the bucket, whatever its role, and
    /// including records that are not committed. For tools that compare replicas.
    pub(crate) fn list_own_offset(
        self: &Arc<Self>,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let log = self.log().local();
        let at = |offset, leader_epoch: Option<i32>| {
            let leader_epoch = leader_epoch.unwrap_or(-1);
            Ok(Some(TimestampedOffset { offset, timestamp: -1, leader_epoch }))
        };
        match timestamp {
            outcome::LATEST => at(log.log_end_offset(), Some(self.leader_epoch())),
            outcome::EARLIEST => {
                let start = self.log().known_start().ok_or(ErrorCode::OffsetNotAvailable)?;
                at(start, self.remote_part().epoch_at(start))
            }
            outcome::EARLIEST_LOCAL => {
                let start = log.local_start_offset().max(self.log().log_start_offset());
                at(start, self.remote_part().epoch_at(start))
            }
            outcome::MAX_TIMESTAMP | 0.. => self.remote_part().search_time(timestamp),
            ..0 => {
                let offset = self.remote_part().tiered_offset(timestamp);
                offset.map_or(Ok(None), |offset| at(offset, self.remote_part().epoch_at(offset)))
            }
        }
    }

    /// Answers ListOffsets for one partition. `timestamp` is a time or one of the special values -1
    /// to -6. A time and -3 wait for the disk and the bucket on the calling thread.
    pub(crate) fn list_offset(
        self: &Arc<Self>,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        if !self.leads_for_sure() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let end = match isolation {
            Isolation::ReadUncommitted => self.high_watermark(),
            Isolation::ReadCommitted => self.log().last_stable_offset(),
        };
        // After an election, the new leader's high watermark may lag behind what earlier leaders
        // committed. Returning it would make the end offset go backwards (KIP-207).
        let is_settled = self.leading().is_none_or(Leading::has_caught_up_with_its_epoch);
        let at = |offset: i64, leader_epoch: Option<i32>| TimestampedOffset {
            offset,
            timestamp: -1,
            leader_epoch: leader_epoch.unwrap_or(-1),
        };
        let found = match timestamp {
            outcome::LATEST if !is_settled => return Err(ErrorCode::OffsetNotAvailable),
            // The next records of a mirror will not be of its own leader epoch.
            outcome::LATEST if self.is_copy() => {
                return Ok(Some(at(end, self.log().local().leader_epoch_for_offset(end - 1))));
            }
            outcome::LATEST => return Ok(Some(at(end, Some(self.leader_epoch())))),
            outcome::EARLIEST => {
                let start = self.log().known_start().ok_or(ErrorCode::OffsetNotAvailable)?;
                return Ok(Some(at(start, self.remote_part().epoch_at(start))));
            }
            outcome::EARLIEST_LOCAL => {
                let start =
                    self.log().local().local_start_offset().max(self.log().log_start_offset());
                return Ok(Some(at(start, self.remote_part().epoch_at(start))));
            }
            outcome::MAX_TIMESTAMP | 0.. => self.remote_part().search_time(timestamp)?,
            ..0 => {
                let offset = self.remote_part().tiered_offset(timestamp);
                return Ok(offset.map(|offset| at(offset, self.remote_part().epoch_at(offset))));
            }
        };
        let found = found.filter(|found| found.offset < end);
        if found.is_none() && !is_settled {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        Ok(found)
    }

    /// `UnifiedLog::end_of_epoch` for consumers, who may have read more at the source of a mirror.
    pub(crate) fn end_offset_for_leader_epoch(
        &self,
        leader_epoch: i32,
    ) -> Result<Option<EpochEnd>, ErrorCode> {
        if let Some(end) = self.remote_part().end_of_evicted_epoch(leader_epoch) {
            return Ok(Some(end));
        }
        if self.is_copy()
            && let Some(end) = self.replica.open_epoch_of_copy(leader_epoch)
        {
            return end.map(Some);
        }
        // A reader may have got a placeholder of this epoch in which the next one began.
        Ok(self.log().end_of_epoch(leader_epoch).map(|end| {
            let extended = self.log().local().placeholder_ends_after(end.end_offset).max();
            EpochEnd { end_offset: extended.unwrap_or(end.end_offset), ..end }
        }))
    }
}
