//! What the backup needs when a leadership begins or ends. A replica that may lack committed
//! records waits until `tiering` has taken them from the tails, and a former leader still backs up
//! what it has acknowledged.

use std::sync::atomic::Ordering;

use ottla_bucket::recovery::refill::Refill;
use ottla_bucket::rules;
use ottla_common::clock::wall_time_ms;
use ottla_metadata::image::PartitionImage;
use ottla_storage::error::AppendError;

use super::Partition;

#[derive(Default)]
pub(super) struct Handover {
    /// The leader epoch in which this replica would lead, but for the backup.
    awaited_epoch: Option<i32>,
    /// The last one for which that wait has ended.
    salvaged_epoch: Option<i32>,
    /// The last one that has found the log damaged.
    damaged_epoch: Option<i32>,
    aborts_when_leading: bool,
    resigned: Option<Resigned>,
}

/// The end of this replica's last leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resigned {
    pub leader_epoch: i32,
    pub high_watermark: i64,
}

impl Partition {
    /// Whether a replica has to wait before it takes this state. `begins` says that it would begin
    /// to lead.
    pub(super) fn waits_for_backup(&self, state: &PartitionImage, begins: bool) -> bool {
        let mut handover = self.handover.lock();
        let remote = self.tier.remote.get().filter(|_| {
            begins
                && handover.salvaged_epoch != Some(state.leader_epoch)
                && (self.is_newly_unclean() || handover.damaged_epoch == Some(state.leader_epoch))
        });
        handover.awaited_epoch = remote.map(|_| state.leader_epoch);
        remote.inspect(|remote| remote.awaited.notify_one()).is_some()
    }

    /// Whether no leader is known to have begun since the last unclean election.
    pub(crate) fn is_newly_unclean(&self) -> bool {
        let unclean_epoch = self.committed.unclean_epoch.load(Ordering::Relaxed);
        let last_epoch = self.log().latest_leader_epoch().unwrap_or(-1);
        rules::needs_salvage(self.pointer().as_deref(), unclean_epoch, last_epoch)
    }

    /// To be called with each state, before a loss that is only suspected is forgotten.
    pub(in crate::replication) fn note_damage(&self, leader_epoch: i32) {
        if !self.log().missing_offsets().is_empty() {
            self.handover.lock().damaged_epoch = Some(leader_epoch);
        }
    }

    /// The leader epoch in which this replica was elected, while it waits for the backup.
    pub(crate) fn awaited_epoch(&self) -> Option<i32> {
        let handover = self.handover.lock();
        handover.awaited_epoch.filter(|epoch| handover.salvaged_epoch != Some(*epoch))
    }

    /// Whether the last state that it was given has to be applied again.
    pub(in crate::replication) fn has_deferred_leadership(&self) -> bool {
        self.handover.lock().awaited_epoch.is_some()
    }

    /// Replaces the log's end, if the replica still waits in `leader_epoch`. Waits for the disk.
    pub(crate) fn refill(&self, leader_epoch: i32, refill: Refill) -> Result<(), AppendError> {
        let _role = self.role.read();
        if self.awaited_epoch() != Some(leader_epoch) {
            return Ok(());
        }
        let log = self.log();
        if !log.missing_offsets().is_empty() {
            log.refetch_missing()?;
        }
        if (log.local_start_offset()..=log.log_end_offset()).contains(&refill.from) {
            log.truncate_to(refill.from)?;
        } else {
            log.truncate_fully_and_start_at(refill.from)?;
        }
        for batches in refill.batches {
            log.append_as_follower(batches, wall_time_ms())?;
        }
        log.set_high_watermark(log.flush()?);
        Ok(())
    }

    /// The replica leads when the image is applied next.
    pub(crate) fn end_wait_for_backup(&self, leader_epoch: i32) {
        self.handover.lock().salvaged_epoch = Some(leader_epoch);
    }

    /// Aborts the open transactions if `is_wanted`, or if that was wanted during the wait.
    pub(in crate::replication) fn abort_once_leading(&self, is_wanted: bool) {
        let is_due = {
            let mut handover = self.handover.lock();
            let is_wanted = is_wanted || handover.aborts_when_leading;
            handover.aborts_when_leading = is_wanted && handover.awaited_epoch.is_some();
            is_wanted && !handover.aborts_when_leading
        };
        if is_due {
            self.abort_open_transactions();
        }
    }

    pub(super) fn note_resignation(&self, leader_epoch: i32) {
        let high_watermark = self.log().high_watermark();
        self.handover.lock().resigned = Some(Resigned { leader_epoch, high_watermark });
    }

    /// `None` once the backup has caught up with it.
    pub(crate) fn resigned(&self) -> Option<Resigned> {
        self.handover.lock().resigned
    }

    pub(crate) fn forget_resignation(&self, leader_epoch: i32) {
        self.handover.lock().resigned.take_if(|resigned| resigned.leader_epoch == leader_epoch);
    }
}
