//! DeleteRecords for one partition, and which replica applies retention.

use ottla_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use super::{Partition, Role};
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::waiting::FetchWaiter;

impl Partition {
    /// Lets the log delete by age and size if this broker leads; a follower deletes only what its
    /// leader has deleted. Call it before each round of retention, since a move may have replaced
    /// the log. The retention of a log that continues in the bucket is `tiering`'s.
    pub(crate) fn take_retention_role(&self) {
        self.log().local().set_follower(!self.is_leader() || self.log().starts_in_bucket());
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
        let own = self.log().local().written_start_offset().min(self.log().log_start_offset());
        Some(lowest.map_or(own, |lowest| lowest.min(own)))
    }
}
