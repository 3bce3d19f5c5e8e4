//! What the leader of a copy (see [`mirroring`](super::mirroring)) does while its role is locked.

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::AppendInfo;
use parking_lot::MutexGuard;

use super::ACKS_ALL;
use super::leading::Leading;
use super::mirroring::{Cut, PlannedCut};

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("the leadership or the log has changed")]
    Outdated,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Keeps a partition the leader of a copy, and keeps other fetchers from changing its log.
pub(crate) struct Copying<'a> {
    planned: MutexGuard<'a, Option<PlannedCut>>,
    leading: Leading<'a>,
}

impl<'a> Copying<'a> {
    pub(super) fn of(leading: Leading<'a>, leader_epoch: i32, end_offset: i64) -> Option<Self> {
        let planned = leading.replica.mirroring.planned.lock();
        let is_current = leading.state.leader_epoch == leader_epoch
            && leading.state.copies
            && leading.check_takes(ACKS_ALL).is_ok()
            && leading.replica.log.log_end_offset() == end_offset;
        is_current.then_some(Self { planned, leading })
    }

    pub(super) fn append(mut self, records: Bytes) -> Result<AppendInfo, AppendError> {
        *self.planned = None;
        self.leading.replica.throttles().as_leader.note_append(records.len() as u64);
        let (log, keep) = (&self.leading.replica.log, self.leading.keep(ACKS_ALL));
        log.append_watched(|local| local.append_as_follower(records, wall_time_ms(), keep))
    }

    /// Moves a log without records forward.
    pub(super) fn skip_to(self, offset: i64) -> Result<(), CopyError> {
        let log = &self.leading.replica.log;
        let end_offset = log.log_end_offset();
        if log.log_start_offset() != end_offset || offset < end_offset {
            return Err(CopyError::Outdated);
        }
        log.note_cut(self.leading.state.leader_epoch, 0);
        Ok(log.local().truncate_fully_and_start_at(offset)?)
    }

    /// Has the next leadership begin with this cut, if this broker keeps leading and the election
    /// is unclean.
    pub(crate) fn plan_cut(mut self, cut: Cut) {
        *self.planned = Some(PlannedCut { leader_epoch: self.leading.state.leader_epoch, cut });
    }
}
