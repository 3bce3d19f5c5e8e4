//! What readers need besides records ([`reader`](super::reader)): checks of the role, offset
//! lookups, and the notifications that wake waiting fetches.

use std::sync::{Arc, Weak};

use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::disk::page_cache::cached_only;
use ottla_storage::formats::leader_epochs::EpochEnd;

use super::{Isolation, Partition, Reader, Role, TimestampedOffset, check_epoch};
use crate::replication::divergence::{LogEnd, divergence, is_prefix};
use crate::replication::follower_session::{FollowerSession, FollowerUpdate, Key};
use crate::replication::leadership::succession::LeadershipStatus;
use crate::replication::outcome;
use crate::replication::waiting::FetchWaiter;

impl Partition {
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
            Role::Leader { .. } => self.leadership_status(&role) == LeadershipStatus::Certain,
            Role::Follower { leader, .. } => follower_allowed && leader.is_some(),
        };
        if serves { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// The offset up to which the reader may read, exclusive.
    pub(crate) fn upper_bound(&self, reader: Reader) -> i64 {
        match reader {
            Reader::Consumer(Isolation::ReadUncommitted) => self.high_watermark(),
            Reader::Consumer(Isolation::ReadCommitted) => self.last_stable_offset(),
            Reader::Follower => self.log().log_end_offset(),
        }
    }

    /// The point from which the reader's log differs from this one, given the end of the reader's
    /// log; `None` if it does not.
    pub(super) fn divergence(&self, end: LogEnd) -> Option<EpochEnd> {
        divergence(end, |epoch| self.end_for_follower(epoch))
    }

    /// Whether a follower's log with this end is a prefix of this log.
    pub(crate) fn has_prefix(&self, end: LogEnd) -> bool {
        let log_end_offset = self.log().log_end_offset();
        !self.is_before_local(end)
            && is_prefix(end, log_end_offset, |epoch| self.end_for_follower(epoch))
    }

    /// Estimates the bytes available to a reader at `offset`. Cheap; used for `min_bytes`.
    pub(crate) fn available_bytes(&self, offset: i64, reader: Reader) -> u64 {
        let upper_bound = self.upper_bound(reader);
        if offset >= upper_bound {
            return 0;
        }
        // The index cannot resolve small ranges, but there is something to read.
        self.bytes_between(offset, upper_bound).max(1)
    }

    /// Estimates the bytes between two offsets. Does not wait for the disk: a segment whose index
    /// is not in the page cache counts whole.
    pub(crate) fn bytes_between(&self, offset: i64, end_offset: i64) -> u64 {
        self.remote_bytes_from(offset)
            + cached_only(|| self.log().bytes_between(offset, end_offset))
    }

    /// Wakes `waiter` when consumers can read more, until it is dropped.
    pub fn watch(&self, waiter: &mut FetchWaiter) {
        waiter.register(&self.waiters);
        // Records that no producer waits for may be uncommitted only for lack of a flush.
        if self.log().log_end_offset() > self.high_watermark() {
            self.request_flush();
        }
    }

    /// Marks the partition in a follower's session when there is more to send, until the session
    /// ends.
    pub(crate) fn watch_as_leader(&self, session: &Arc<FollowerSession>, key: Key) {
        let mut watching = self.watching.lock();
        let is_known = watching
            .iter()
            .any(|(known, at)| *at == key && std::ptr::eq(known.as_ptr(), Arc::as_ptr(session)));
        if !is_known {
            watching.retain(|(known, _)| known.strong_count() > 0);
            watching.push((Arc::downgrade(session), key));
        }
    }

    pub(crate) fn unwatch(&self, session: &Arc<FollowerSession>, key: Key) {
        let is_same =
            |known: &Weak<FollowerSession>| std::ptr::eq(known.as_ptr(), Arc::as_ptr(session));
        self.watching.lock().retain(|(known, at)| !(*at == key && is_same(known)));
    }

    /// Marks this partition in the followers' fetch sessions. `MoreCommitted` does not end the
    /// wait of a fetch.
    pub(super) fn tell_followers(&self, news: FollowerUpdate) {
        for (session, key) in self.watching.lock().iter() {
            match (session.upgrade(), news) {
                (Some(session), FollowerUpdate::MoreToSend) => session.mark(*key),
                (Some(session), FollowerUpdate::MoreCommitted) => session.mark_committed(*key),
                (Some(session), FollowerUpdate::CannotCommit) => session.hurry(*key),
                (None, _) => {}
            }
        }
    }

    /// Makes the given followers report their positions again; normally they send only changes.
    pub(super) fn ask_again(&self, followers: &[BrokerId]) {
        if followers.is_empty() {
            return;
        }
        for (session, key) in self.watching.lock().iter() {
            if let Some(session) = session.upgrade().filter(|s| followers.contains(&s.follower())) {
                session.ask_again(*key);
            }
        }
    }

    /// Answers ListOffsets from this replica's own log and the bucket, whatever its role, and
    /// including records that are not committed. For tools that compare replicas.
    pub(crate) fn list_own_offset(
        self: &Arc<Self>,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ErrorCode> {
        let log = self.log();
        let at = |offset, leader_epoch: Option<i32>| {
            let leader_epoch = leader_epoch.unwrap_or(-1);
            Ok(Some(TimestampedOffset { offset, timestamp: -1, leader_epoch }))
        };
        match timestamp {
            outcome::LATEST => at(log.log_end_offset(), Some(self.leader_epoch())),
            outcome::EARLIEST => {
                let start = self.known_start().ok_or(ErrorCode::OffsetNotAvailable)?;
                at(start, self.epoch_at(start))
            }
            outcome::EARLIEST_LOCAL => {
                let start = log.local_start_offset().max(self.log_start_offset());
                at(start, self.epoch_at(start))
            }
            outcome::MAX_TIMESTAMP | 0.. => self.search_time(timestamp),
            ..0 => {
                let offset = self.tiered_offset(timestamp);
                offset.map_or(Ok(None), |offset| at(offset, self.epoch_at(offset)))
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
            Isolation::ReadCommitted => self.last_stable_offset(),
        };
        // After an election, the new leader's high watermark may lag behind what earlier leaders
        // committed. Returning it would make the end offset go backwards (KIP-207).
        let is_settled = self.has_caught_up_with_its_epoch();
        let at = |offset: i64, leader_epoch: Option<i32>| TimestampedOffset {
            offset,
            timestamp: -1,
            leader_epoch: leader_epoch.unwrap_or(-1),
        };
        let found = match timestamp {
            outcome::LATEST if !is_settled => return Err(ErrorCode::OffsetNotAvailable),
            // The next records of a mirror will not be of its own leader epoch.
            outcome::LATEST if self.is_copy() => {
                return Ok(Some(at(end, self.log().leader_epoch_for_offset(end - 1))));
            }
            outcome::LATEST => return Ok(Some(at(end, Some(self.leader_epoch())))),
            outcome::EARLIEST => {
                let start = self.known_start().ok_or(ErrorCode::OffsetNotAvailable)?;
                return Ok(Some(at(start, self.epoch_at(start))));
            }
            outcome::EARLIEST_LOCAL => {
                let start = self.log().local_start_offset().max(self.log_start_offset());
                return Ok(Some(at(start, self.epoch_at(start))));
            }
            outcome::MAX_TIMESTAMP | 0.. => self.search_time(timestamp)?,
            ..0 => {
                let offset = self.tiered_offset(timestamp);
                return Ok(offset.map(|offset| at(offset, self.epoch_at(offset))));
            }
        };
        let found = found.filter(|found| found.offset < end);
        if found.is_none() && !is_settled {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        Ok(found)
    }

    /// The last offset that is uploaded (-5), or the first that is not (-6), of a tiered topic.
    fn tiered_offset(&self, timestamp: i64) -> Option<i64> {
        let start = self.known_start().filter(|_| self.tiering().is_enabled)?;
        let end = self.pointer().map_or(start, |pointer| pointer.end_offset.max(start));
        match timestamp {
            outcome::LATEST_TIERED => (end > start).then_some(end - 1),
            _ => Some(end),
        }
    }

    fn has_caught_up_with_its_epoch(&self) -> bool {
        match &*self.role.read() {
            Role::Leader { leadership, .. } => {
                let leadership = leadership.lock();
                leadership.high_watermark() >= leadership.epoch_start_offset()
            }
            Role::Follower { .. } => true,
        }
    }

    /// [`Partition::end_of_epoch`] for consumers, who may have read more at the source of a mirror.
    pub(crate) fn end_offset_for_leader_epoch(
        &self,
        leader_epoch: i32,
    ) -> Result<Option<EpochEnd>, ErrorCode> {
        if let Some(end) = self.end_of_evicted_epoch(leader_epoch) {
            return Ok(Some(end));
        }
        Ok(self
            .open_epoch_of_copy(leader_epoch)
            .transpose()?
            .or_else(|| self.end_of_epoch(leader_epoch)))
    }

    /// The log's largest leader epoch that is not above `leader_epoch`, and its end offset;
    /// `None` for an epoch after the latest one.
    pub(crate) fn end_of_epoch(&self, leader_epoch: i32) -> Option<EpochEnd> {
        self.log().end_offset_for_leader_epoch(leader_epoch)
    }
}
