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

use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use ottla_storage::formats::leader_epochs::EpochEnd;
use parking_lot::Mutex;

use super::replica::Replica;
use crate::replication::rules::divergence::LogEnd;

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

/// The cut with which the next leadership begins.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedCut {
    /// The leader epoch in which it was planned.
    pub leader_epoch: i32,
    pub cut: Cut,
}

#[derive(Default)]
pub(super) struct Mirroring {
    /// The source's last known end offset; `i64::MAX` until a leader of a copy has learned it.
    pub source_end_offset: AtomicI64,
    /// The lock also orders the appends of two fetchers while the source's leader changes.
    pub planned: Mutex<Option<PlannedCut>>,
}

impl Replica {
    /// Whether a consumer's position has yet to be copied.
    pub(super) fn is_ahead_of_copy(&self, position: LogEnd) -> bool {
        let log = self.log.local();
        let latest = log.latest_leader_epoch().unwrap_or(-1);
        let is_undecided = position.epoch < 0 || position.epoch >= latest;
        is_undecided && position.offset >= log.log_end_offset()
    }

    /// Answers a consumer that validates its position in an epoch whose end was not copied yet.
    /// The log's end would make it seek back, and an unknown epoch reset its position.
    pub(super) fn open_epoch_of_copy(&self, epoch: i32) -> Option<Result<EpochEnd, ErrorCode>> {
        if epoch < 0 {
            return None;
        }
        let latest = self.log.local().latest_leader_epoch().unwrap_or(-1);
        let source_end_offset = self.mirroring.source_end_offset.load(Ordering::Relaxed);
        // The source may have led an epoch without a write, which would never be copied.
        let is_to_come = epoch > latest && self.log.log_end_offset() < source_end_offset;
        let end = if is_to_come {
            Err(ErrorCode::OffsetNotAvailable)
        } else {
            Ok(EpochEnd { epoch, end_offset: i64::MAX })
        };
        (epoch >= latest).then_some(end)
    }

    pub(crate) fn note_source_end(&self, offset: i64) {
        self.mirroring.source_end_offset.store(offset, Ordering::Relaxed);
    }
}
