//! What differs in a *copy*: a partition whose leader appends the batches of another cluster, with
//! that cluster's offsets and leader epochs.
//!
//! - The log has no entry for the epoch in which it is led. Whether a leadership copies is settled
//!   when it begins, and the tree raises the leader epoch with each change.
//! - Batches are appended only up to the own leader epoch, since followers drop later ones.
//! - Committed records are cut only as a leadership begins with an unclean election, so the high
//!   watermark never moves back within one.
//! - Consumers may have read more at the source than was copied. They wait.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use ottla_common::clock::wall_time_ms;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::log::AppendOrigin;
use parking_lot::Mutex;

use super::{ACKS_ALL, Partition, Role};
use crate::replication::divergence::{LogEnd, mirrored_end_of};
use crate::replication::follower_session::FollowerUpdate;

/// Whose records a partition takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intake {
    Own,
    Copies,
    /// Between the two: only transaction markers.
    Markers,
}

impl Intake {
    pub(crate) fn of(image: &MetadataImage, topic: &str) -> Self {
        match image.mirrors.topic(topic).map(|mirror| mirror.state) {
            Some(state) if state.is_copying() => Self::Copies,
            Some(state) if !state.is_open() => Self::Markers,
            _ => Self::Own,
        }
    }
}

/// How a copy gives up records to agree with its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// Drops the records from this offset on.
    From(i64),
    /// Drops all records, and continues at this offset.
    StartOver(i64),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("the leadership or the log has changed")]
    Outdated,
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[derive(Default)]
pub(super) struct Mirroring {
    /// The source's last known end offset; `i64::MAX` until a leader of a copy has learned it.
    pub source_end_offset: AtomicI64,
    /// The cut for the next leadership, with the leader epoch that has planned it. The lock also
    /// orders the appends of two fetchers while the source's leader changes.
    pub planned: Mutex<Option<(i32, Cut)>>,
}

impl Role {
    pub(super) fn intake(&self) -> Intake {
        let (Self::Leader { intake, .. } | Self::Follower { intake, .. }) = self;
        *intake
    }

    fn leads_copy(&self) -> bool {
        matches!(self, Self::Leader { copies: true, .. })
    }

    fn is_copy(&self) -> bool {
        self.intake() == Intake::Copies || self.leads_copy()
    }

    pub(super) fn check_writable(&self, origin: AppendOrigin) -> Result<(), ErrorCode> {
        match origin {
            // The coordinator takes this for done. The source's markers end what is open here.
            AppendOrigin::Marker { .. } if self.is_copy() => {
                Err(ErrorCode::UnsupportedForMessageFormat)
            }
            AppendOrigin::Marker { .. } => Ok(()),
            _ if self.intake() == Intake::Own && !self.leads_copy() => Ok(()),
            _ => Err(ErrorCode::NotEnoughReplicas),
        }
    }
}

impl Partition {
    pub(crate) fn is_copy(&self) -> bool {
        // Recursive, since a follower's position is checked under this lock.
        self.role.read_recursive().is_copy()
    }

    pub(crate) fn leads_copy(&self) -> bool {
        self.role.read().leads_copy()
    }

    /// Runs `act` if this broker leads the copy in `leader_epoch`, with its end at `end_offset`.
    fn copying<T>(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        act: impl FnOnce(&mut Option<(i32, Cut)>) -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        let role = self.role.read();
        let mut planned = self.replica.mirroring.planned.lock();
        let is_current = role.leader_epoch() == leader_epoch
            && role.leads_copy()
            && self.check_takes(&role, ACKS_ALL).is_ok()
            && self.log().log_end_offset() == end_offset;
        if is_current { act(&mut planned) } else { Err(CopyError::Outdated) }
    }

    /// Appends batches that the source has from `end_offset` on. Returns the new end.
    pub(crate) fn append_copied(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        records: Bytes,
    ) -> Result<i64, CopyError> {
        let info = self.copying(leader_epoch, end_offset, |planned| {
            *planned = None;
            Ok(self.log().append_watched(|log| log.append_as_follower(records, wall_time_ms()))?)
        })?;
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
        self.copying(leader_epoch, end_offset, |_| {
            if self.log().log_start_offset() != end_offset || offset < end_offset {
                return Err(CopyError::Outdated);
            }
            self.log().note_cut(leader_epoch, 0);
            Ok(self.log().local().truncate_fully_and_start_at(offset)?)
        })?;
        self.watchers().tell_followers(FollowerUpdate::MoreToSend);
        self.advance();
        Ok(())
    }

    /// Has the next leadership begin with this cut, if this broker keeps leading and the election
    /// is unclean.
    pub(crate) fn plan_cut(
        &self,
        leader_epoch: i32,
        end_offset: i64,
        cut: Cut,
    ) -> Result<(), CopyError> {
        self.copying(leader_epoch, end_offset, |planned| {
            *planned = Some((leader_epoch, cut));
            Ok(())
        })
    }

    /// Whether all in-sync followers have shown, in this leadership, that they have nothing that
    /// the leader lacks.
    pub(crate) fn followers_agree(&self) -> bool {
        let Role::Leader { leadership, .. } = &*self.role.read() else { return false };
        leadership.lock().lowest_follower_start().is_none_or(|start| start >= 0)
    }

    /// Whether this broker leads, and is certainly still registered.
    pub(crate) fn leads_with_lease(&self) -> bool {
        let Role::Leader { broker_epoch, .. } = &*self.role.read() else { return false };
        (self.replica.shared.lease)(*broker_epoch)
    }

    /// Where an epoch ends, as the leader tells its followers.
    pub(super) fn end_for_follower(&self, epoch: i32) -> Option<EpochEnd> {
        let log = self.log().local();
        let end_of = |epoch| log.end_offset_for_leader_epoch(epoch);
        if !self.is_copy() {
            return end_of(epoch);
        }
        mirrored_end_of(epoch, log.latest_leader_epoch(), log.log_end_offset(), end_of)
    }

    /// Whether a consumer's position has yet to be copied.
    pub(super) fn is_ahead_of_copy(&self, position: LogEnd) -> bool {
        if !self.is_copy() {
            return false;
        }
        let (log, latest) =
            (self.log().local(), self.log().local().latest_leader_epoch().unwrap_or(-1));
        let is_undecided = position.epoch < 0 || position.epoch >= latest;
        is_undecided && position.offset >= log.log_end_offset()
    }

    /// Answers a consumer that validates its position in an epoch whose end was not copied yet.
    /// The log's end would make it seek back, and an unknown epoch reset its position.
    pub(super) fn open_epoch_of_copy(&self, epoch: i32) -> Option<Result<EpochEnd, ErrorCode>> {
        if !self.is_copy() || epoch < 0 {
            return None;
        }
        let latest = self.log().local().latest_leader_epoch().unwrap_or(-1);
        let source_end_offset = self.replica.mirroring.source_end_offset.load(Ordering::Relaxed);
        // The source may have led an epoch without a write, which would never be copied.
        let is_to_come = epoch > latest && self.log().log_end_offset() < source_end_offset;
        let end = if is_to_come {
            Err(ErrorCode::OffsetNotAvailable)
        } else {
            Ok(EpochEnd { epoch, end_offset: i64::MAX })
        };
        (epoch >= latest).then_some(end)
    }
}
