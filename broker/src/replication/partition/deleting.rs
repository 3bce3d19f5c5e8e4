//! DeleteRecords for one partition, and which replica applies retention.

use ottla_protocol::error_code::ErrorCode;
use ottla_storage::error::StorageError;
use tokio::time::Instant;

use super::{Partition, Role};
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::waiting::FetchWaiter;

impl Partition {
    /// Lets the log delete by age and size if this broker leads; a follower deletes only what its
    /// leader has deleted. Call it before each round of retention, since a move may have replaced
    /// the log. The retention of a log that continues in the bucket is `tiering`'s.
    pub(crate) fn take_retention_role(&self) {
        self.log().set_follower(!self.is_leader() || self.starts_in_bucket());
    }

    /// Tells the followers if retention has moved the log start offset from `before`. Those of an
    /// idle partition would otherwise keep the expired records.
    pub(crate) fn announce_start(&self, before: i64) {
        if self.log_start_offset() > before {
            self.tell_followers(FollowerUpdate::MoreToSend);
        }
    }

    /// Deletes the records before `offset`; -1 means all committed ones. Returns the new log start
    /// offset, which counts after [`Partition::write_start`].
    pub(crate) fn delete_records_before(&self, offset: i64) -> Result<i64, ErrorCode> {
        if !self.leads_for_sure() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let target = if offset == -1 { self.high_watermark() } else { offset };
        if target < 0 {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let is_valid = target <= self.high_watermark();
        if is_valid && self.starts_in_bucket() && target > self.log_start_offset() {
            // The pointer moves first. The caller tries again.
            self.request_start(target);
            return Err(ErrorCode::KafkaStorageError);
        }
        match self.with_log(|log| log.move_start(target)) {
            Ok(Some(_)) => {
                // Followers learn the new log start offset from a fetch response.
                self.tell_followers(FollowerUpdate::MoreToSend);
                Ok(self.log_start_offset())
            }
            Ok(None) => Err(ErrorCode::OffsetOutOfRange),
            Err(error) => Err(self.deletion_failed(&error)),
        }
    }

    /// Brings the log start offset to disk, with those of all logs in the same directory.
    pub(crate) fn write_start(&self) -> Result<(), ErrorCode> {
        self.with_log(|log| log.write_start()).map_err(|error| self.deletion_failed(&error))
    }

    fn deletion_failed(&self, error: &StorageError) -> ErrorCode {
        // A full disk is reported once for all partitions.
        if !error.is_disk_full() {
            tracing::error!(partition = %self.topic_partition, %error, "cannot delete records");
        }
        ErrorCode::KafkaStorageError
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
        waiter.register(&self.waiters);
        loop {
            let low_watermark = self.low_watermark().ok_or(ErrorCode::NotLeaderOrFollower)?;
            if low_watermark >= offset {
                return Ok(low_watermark);
            }
            if !waiter.wait(deadline).await {
                return Err(ErrorCode::RequestTimedOut);
            }
        }
    }

    /// The lowest log start offset of the in-sync replicas, if this broker leads.
    fn low_watermark(&self) -> Option<i64> {
        let role = self.role.read();
        let Role::Leader { leadership, .. } = &*role else { return None };
        let lowest = leadership.lock().lowest_follower_start();
        let own = self.log().written_start_offset().min(self.log_start_offset());
        Some(lowest.map_or(own, |lowest| lowest.min(own)))
    }
}
