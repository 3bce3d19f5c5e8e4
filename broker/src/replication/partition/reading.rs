//! The read side of a partition: fetches of consumers and followers, offset lookups, and the
//! notifications that wake waiting fetches.

use std::sync::{Arc, Weak};

use ottla_common::types::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::wire::{COPIED_SIZE_MAX, Records};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log::reader::{LogRead, LogReadError, LogReadRequest, read_region};

use super::{
    FoundOffset, Isolation, Partition, PartitionRead, ReadRefused, ReadRequest, Reader, Role,
    check_epoch,
};
use crate::replication::divergence::{DivergingEpoch, LogEnd, divergence, is_prefix};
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
    fn upper_bound(&self, reader: Reader) -> i64 {
        match reader {
            Reader::Consumer(Isolation::ReadUncommitted) => self.high_watermark(),
            Reader::Consumer(Isolation::ReadCommitted) => self.last_stable_offset(),
            Reader::Follower => self.log().log_end_offset(),
        }
    }

    pub fn read(&self, request: ReadRequest) -> Result<PartitionRead, ReadRefused> {
        self.with_log(|log| self.read_from(log, request))
    }

    fn read_from(&self, log: &Log, request: ReadRequest) -> Result<PartitionRead, ReadRefused> {
        let refused = |code| ReadRefused { code, high_watermark: -1, log_start_offset: -1 };
        let epoch = request.current_leader_epoch;
        let served = match request.reader {
            Reader::Consumer(_) => self.check_serves(epoch, request.follower_allowed),
            Reader::Follower => self.check_leads(epoch),
        };
        served.map_err(refused)?;
        // Both are read once, so that the records end where the response says. In this order: the
        // last stable offset must not be above the high watermark.
        let last_stable_offset = log.last_stable_offset();
        let high_watermark = self.high_watermark();
        let upper_bound = match request.reader {
            Reader::Consumer(Isolation::ReadUncommitted) => high_watermark,
            Reader::Consumer(Isolation::ReadCommitted) => last_stable_offset,
            Reader::Follower => log.log_end_offset(),
        };
        let mut read = PartitionRead {
            high_watermark,
            last_stable_offset,
            log_start_offset: log.log_start_offset(),
            ..PartitionRead::default()
        };
        let end = LogEnd { offset: request.offset, epoch: request.last_fetched_epoch };
        if request.reader != Reader::Follower && self.is_ahead_of_copy(end) {
            return Ok(read);
        }
        if let Some(diverging) = self.divergence(end) {
            read.diverging_epoch = Some(diverging);
            return Ok(read);
        }
        let wanted = LogReadRequest {
            offset: request.offset,
            max_bytes: request.max_bytes,
            min_one_batch: request.min_one_batch,
            upper_bound,
        };
        let found = match request.reader {
            Reader::Consumer(Isolation::ReadCommitted) => log.read_committed(wanted).map(|found| {
                let aborted = found.aborted.iter();
                let pairs = aborted.map(|txn| (txn.producer_id, txn.first_offset));
                read.aborted = Some(pairs.collect());
                found.read
            }),
            Reader::Consumer(Isolation::ReadUncommitted) | Reader::Follower => log.read(wanted),
        };
        match found {
            Ok(found) => self
                .fill(&mut read, log, request.offset, found)
                .map_err(|_| refused(ErrorCode::KafkaStorageError)),
            Err(LogReadError::OffsetOutOfRange { log_start_offset, .. }) => Err(ReadRefused {
                code: ErrorCode::OffsetOutOfRange,
                high_watermark,
                log_start_offset,
            }),
            // The reply has other records already. The client will ask for this partition again.
            Err(LogReadError::Storage(error))
                if error.is_too_many_open() && !request.min_one_batch =>
            {
                Ok(())
            }
            Err(LogReadError::Storage(error)) => {
                if !log.is_closed() {
                    let partition = &self.topic_partition;
                    tracing::error!(%partition, %error, "cannot read the log");
                }
                Err(refused(ErrorCode::KafkaStorageError))
            }
        }?;
        Ok(read)
    }

    /// Puts the records that were found into `read`.
    fn fill(
        &self,
        read: &mut PartitionRead,
        log: &Log,
        offset: i64,
        found: LogRead,
    ) -> Result<(), StorageError> {
        match found.region {
            // Copying small regions is cheaper than sending from the file, and keeps few files open
            // for a reply with many partitions.
            Some(region) if region.length <= COPIED_SIZE_MAX => {
                let bytes = read_region(&region).map_err(StorageError::io("read", log.folder()));
                read.records = Records::Bytes(bytes.map_err(|error| log.failed(error))?);
            }
            Some(region) => read.records = Records::File(region),
            // The reader is at the end of the committed records, but more have been appended: flush
            // them, so that they can be committed.
            None if offset < log.log_end_offset() => {
                self.request_flush();
            }
            None => {}
        }
        Ok(())
    }

    /// The point from which the reader's log differs from this one, given the end of the reader's
    /// log; `None` if it does not.
    pub(super) fn divergence(&self, end: LogEnd) -> Option<DivergingEpoch> {
        divergence(end, |epoch| self.end_for_follower(epoch))
    }

    /// Whether a follower's log with this end is a prefix of this log.
    pub(crate) fn has_prefix(&self, end: LogEnd) -> bool {
        let log_end_offset = self.log().log_end_offset();
        is_prefix(end, log_end_offset, |epoch| self.end_for_follower(epoch))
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
        let is_it =
            |known: &Weak<FollowerSession>| std::ptr::eq(known.as_ptr(), Arc::as_ptr(session));
        self.watching.lock().retain(|(known, at)| !(*at == key && is_it(known)));
    }

    /// Marks this partition in the followers' fetch sessions. Only `MoreToSend` ends the wait of a
    /// fetch.
    pub(super) fn tell_followers(&self, news: FollowerUpdate) {
        for (session, key) in self.watching.lock().iter() {
            match (session.upgrade(), news) {
                (Some(session), FollowerUpdate::MoreToSend) => session.mark(*key),
                (Some(session), FollowerUpdate::MoreCommitted) => session.mark_committed(*key),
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

    /// Answers ListOffsets for one partition. `timestamp` is a time or one of the special values -1
    /// to -6.
    pub(crate) fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<FoundOffset>, ErrorCode> {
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
        let at = |offset: i64, leader_epoch: Option<i32>| FoundOffset {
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
            outcome::EARLIEST | outcome::EARLIEST_LOCAL => {
                let start = self.log().log_start_offset();
                return Ok(Some(at(start, self.log().leader_epoch_for_offset(start))));
            }
            outcome::MAX_TIMESTAMP => self.with_log(|log| log.offset_of_max_timestamp()),
            // There is no tiered storage, so neither a last tiered offset nor a pending upload.
            ..0 => return Ok(None),
            timestamp => self.with_log(|log| log.offset_for_timestamp(timestamp)),
        };
        let found = found.map_err(|error| {
            let partition = &self.topic_partition;
            tracing::error!(%partition, %error, "cannot search by timestamp");
            ErrorCode::KafkaStorageError
        })?;
        let found = found.filter(|found| found.offset < end);
        if found.is_none() && !is_settled {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        Ok(found.map(|found| FoundOffset {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        }))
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

    /// The largest leader epoch that is not above `leader_epoch`, and its end offset; (-1, -1) for
    /// an epoch after the latest one.
    pub(crate) fn end_offset_for_leader_epoch(
        &self,
        leader_epoch: i32,
    ) -> Result<(i32, i64), ErrorCode> {
        let open = self.open_epoch_of_copy(leader_epoch);
        open.unwrap_or_else(|| Ok(self.log().end_offset_for_leader_epoch(leader_epoch)))
    }
}
