//! The writes of a leader: records of clients and of the broker itself, the batches of a mirror's
//! source, transaction markers, and deletions.

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_common::verification::Verification;
use ottla_metadata::limits::UNFLUSHED_SIZE_MAX;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record_batch::BatchHeader;
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use ottla_retention::choice::Unwanted;
use ottla_storage::log::producers::verification::PlannedWrite;
use ottla_storage::log::{AppendInfo, AppendOrigin, ProducerDescription};

use super::copying::CopyError;
use super::leading::{LeaderAppended, Leading};
use super::{
    ACKS_ALL, AppendRefused, AppendRequest, Appended, FirstWrite, Partition, TransactionMarker,
};
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::rules::divergence::LogEnd;
use crate::replication::rules::settings::Durability;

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

    fn append_from(
        &self,
        origin: AppendOrigin,
        expected_leader_epoch: Option<i32>,
        request: AppendRequest,
    ) -> Result<Appended, AppendRefused> {
        let settings = self.replica.settings();
        let leading = self.leading_in(expected_leader_epoch)?;
        let leader_epoch = leading.state.leader_epoch;
        let LeaderAppended { info, acks } = leading.append(origin, request, settings.min_insync)?;
        self.replica.throttles().as_leader.note_append(info.size_bytes as u64);
        self.watchers().tell_followers(FollowerUpdate::MoreToSend);
        self.ask_for_commit(&info, settings.durability, acks);
        let start = self.log().start_with(&self.log().local(), info.log_start_offset);
        Ok(Appended {
            base_offset: info.first_offset,
            last_offset: info.last_offset,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: start.unwrap_or(0),
            leader_epoch,
            awaits_commit: acks == ACKS_ALL,
        })
    }

    /// Refuses a write unless this broker leads, and in `leader_epoch` if that is given.
    fn leading_in(&self, leader_epoch: Option<i32>) -> Result<Leading<'_>, AppendRefused> {
        let code = ErrorCode::NotLeaderOrFollower;
        self.leading()
            .filter(|leading| leader_epoch.is_none_or(|epoch| epoch == leading.state.leader_epoch))
            .ok_or_else(|| AppendRefused::new(code, self.log().log_start_offset()))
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
                let is_far_ahead =
                    self.replica.add_unflushed(info.size_bytes) >= UNFLUSHED_SIZE_MAX;
                is_far_ahead || acks == ACKS_ALL || self.watchers().waiters().has_readers()
            }
        };
        if info.flush_due {
            self.replica.request_flush();
        } else if is_disk_awaited {
            self.flush_for_commit();
        }
    }

    /// Appends batches that the source has from `end_offset` on. Returns the new end.
    pub(crate) fn append_copied(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        records: Bytes,
    ) -> Result<i64, CopyError> {
        let info = self.copying(leader_epoch, end_offset)?.append(records)?;
        self.watchers().tell_followers(FollowerUpdate::MoreToSend);
        if self.replica.needs_disk() || info.flush_due {
            self.log().request_flush();
        }
        self.advance();
        Ok(info.last_offset + 1)
    }

    /// Moves a log without records from `end_offset` to where the source's records begin.
    pub(crate) fn skip_to(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        offset: i64,
    ) -> Result<(), CopyError> {
        self.copying(leader_epoch, end_offset)?.skip_to(offset)?;
        self.watchers().tell_followers(FollowerUpdate::MoreToSend);
        self.advance();
        Ok(())
    }

    /// Whether the transaction of a client's batch is open here, or has to be verified with the
    /// transaction coordinator before [`Partition::append`]. `supports_epoch_bump`: the request is
    /// of a version that knows a producer epoch for each transaction.
    ///
    /// An error if this broker does not lead, or if the producer was fenced.
    pub fn first_write(
        &self,
        header: &BatchHeader,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, AppendRefused> {
        let write = PlannedWrite {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: Some(header.base_sequence),
            supports_epoch_bump,
            now_ms: wall_time_ms(),
        };
        self.leading_in(None)?.first_write(&write)
    }

    /// [`Partition::first_write`] for offsets that are committed in a transaction, whose batch does
    /// not exist yet.
    pub(crate) fn first_write_of(
        &self,
        producer_id: i64,
        producer_epoch: i16,
        supports_epoch_bump: bool,
    ) -> Result<FirstWrite, AppendRefused> {
        let write = PlannedWrite {
            producer_id,
            producer_epoch,
            base_sequence: None,
            supports_epoch_bump,
            now_ms: wall_time_ms(),
        };
        self.leading_in(None)?.first_write(&write)
    }

    /// Appends the marker with `acks=all`, in `expected_leader_epoch` if it is given.
    pub(crate) fn append_marker(
        &self,
        marker: TransactionMarker,
        expected_leader_epoch: Option<i32>,
    ) -> Result<Appended, AppendRefused> {
        self.write_marker(marker, expected_leader_epoch, ACKS_ALL)
    }

    /// Checks whether a marker that comes late is needed: whether its producer has a transaction
    /// open that began before a leader epoch. If not, returns the log's end and the leader epoch,
    /// for [`Partition::committed`]: an earlier attempt may have appended the marker.
    pub(crate) fn ended_by(
        &self,
        marker: TransactionMarker,
        began_before_epoch: i32,
    ) -> Result<Option<LogEnd>, ErrorCode> {
        let leader_epoch = {
            let leading = self.leading().ok_or(ErrorCode::NotLeaderOrFollower)?;
            leading.check_takes(ACKS_ALL)?;
            leading.state.leader_epoch
        };
        let log = self.log().local();
        let before = log.end_offset_for_leader_epoch(began_before_epoch.saturating_sub(1));
        let limit = before.map_or(i64::MAX, |end| end.end_offset);
        let is_open = log.active_producers().iter().any(|producer| {
            producer.producer_id == marker.producer_id
                && (0..limit).contains(&producer.current_txn_start_offset)
        });
        if is_open {
            return Ok(None);
        }
        let end_offset = log.log_end_offset();
        self.replica.flush_tail();
        Ok(Some(LogEnd { offset: end_offset, epoch: leader_epoch }))
    }

    /// Aborts the open transactions if `is_wanted`, or if that was wanted during the wait.
    pub(in crate::replication) fn abort_once_leading(&self, is_wanted: bool) {
        if self.handover().is_abort_due(is_wanted) {
            self.abort_open_transactions();
        }
    }

    /// As the first leader of logs from the trash whose markers are lost, aborts their open
    /// transactions. The next commit of the same producer would make their records visible.
    pub(crate) fn abort_open_transactions(&self) {
        let producers = self.log().local().active_producers().into_iter();
        for open in producers.filter(|open| open.current_txn_start_offset >= 0 && self.is_leader())
        {
            let is_aborted = self.abort(&open).is_ok();
            tracing::warn!(
                partition = %self.topic_partition(), producer_id = open.producer_id, is_aborted,
                "aborting a transaction that was open when its topic was deleted"
            );
        }
    }

    /// Ends an open transaction whose coordinator will not.
    pub(crate) fn abort(&self, open: &ProducerDescription) -> Result<Appended, AppendRefused> {
        let marker = TransactionMarker {
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            coordinator_epoch: open.coordinator_epoch.max(0),
            is_committed: false,
            transaction_version: 0,
        };
        // Not `acks=all`: the other replicas may have yet to join the ISR.
        self.write_marker(marker, None, 1)
    }

    fn write_marker(
        &self,
        marker: TransactionMarker,
        expected_leader_epoch: Option<i32>,
        acks: i16,
    ) -> Result<Appended, AppendRefused> {
        let TransactionMarker { producer_id, producer_epoch, transaction_version, .. } = marker;
        let record = EndTransactionMarker {
            commit: marker.is_committed,
            coordinator_epoch: marker.coordinator_epoch,
        };
        let options = BatchOptions { producer_id, producer_epoch, ..BatchOptions::default() };
        let now_ms = self.replica.clock().time_ms();
        let records = record.batch(options, now_ms).map_err(|error| AppendRefused {
            message: Some(error.to_string()),
            ..AppendRefused::new(ErrorCode::UnknownServerError, self.log().log_start_offset())
        })?;
        let verification = Verification::NotNeeded;
        let request = AppendRequest { records, acks, verification, may_reuse_sequence: false };
        let origin = AppendOrigin::Marker { transaction_version };
        self.append_from(origin, expected_leader_epoch, request)
    }

    /// Deletes the records before `offset`; -1 means all committed ones. Returns the new log start
    /// offset, which counts after `UnifiedLog::write_start`.
    pub(crate) fn delete_records_before(&self, offset: i64) -> Result<i64, ErrorCode> {
        if !self.leads_for_sure() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let target = if offset == -1 { self.high_watermark() } else { offset };
        if target < 0 {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let is_valid = target <= self.high_watermark();
        if is_valid && self.log().starts_in_bucket() && target > self.log().log_start_offset() {
            // The pointer moves first. The caller tries again.
            self.log().request_start(target);
            return Err(ErrorCode::KafkaStorageError);
        }
        match self.log().with_log(|log| log.move_start(target)) {
            Ok(Some(_)) => {
                // Followers learn the new log start offset from a fetch response.
                self.watchers().tell_followers(FollowerUpdate::MoreToSend);
                Ok(self.log().log_start_offset())
            }
            Ok(None) => Err(ErrorCode::OffsetOutOfRange),
            Err(error) => Err(self.log().deletion_failed(&error)),
        }
    }

    /// Lets the log delete by age and size if this broker leads; a follower deletes only what its
    /// leader has deleted. Call it before each round of retention, since a move may have replaced
    /// the log. The retention of a log that continues in the bucket is `tiering`'s.
    pub(crate) fn take_retention_role(&self) {
        let is_leader = self.is_leader();
        self.log().retention().note_start(is_leader);
        self.log().local().set_follower(!is_leader || self.log().starts_in_bucket());
    }

    /// Applies retention out of turn, for a short disk. Returns the bytes that went early.
    pub(crate) fn apply_retention(&self, unwanted: Option<Unwanted>) -> u64 {
        self.take_retention_role();
        let before = self.log().log_start_offset();
        let early_bytes = self
            .log()
            .retention()
            .delete_for_short_disk(unwanted.filter(|_| self.leads_for_sure()));
        self.replica.announce_start(before);
        early_bytes
    }
}
