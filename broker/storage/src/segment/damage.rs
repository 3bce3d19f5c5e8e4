//! What is known or suspected of damage in a segment.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Segment;
use super::batch_scan::ScanError;
use super::verification::Findings;
use crate::disk::files::{DataFile, FileSystem};
use crate::disk::stamp::Stamp;
use crate::error::StorageError;

/// A part of a segment that begins and ends between batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub positions: Range<u64>,
    pub offsets: Range<i64>,
}

impl Extent {
    pub(crate) fn size_bytes(&self) -> u64 {
        self.positions.end - self.positions.start
    }
}

#[derive(Debug, Default)]
pub(crate) struct DamageState {
    /// In order. Changed under the writer's lock.
    known: Mutex<Vec<Extent>>,
    /// The positions of repairs in place that no check has confirmed yet.
    overwritten: Mutex<Vec<u64>>,
    /// Spares fetches the lock.
    is_damaged: AtomicBool,
    /// A read has failed, and the segment has not been checked since.
    is_suspect: Arc<AtomicBool>,
    /// See [`Findings::needs_new_file`].
    needs_new_file: AtomicBool,
    /// Some of the known damage has valid checksums, so no check finds it again.
    is_outvoted: AtomicBool,
    /// Reads that begin before this position are verified.
    distrusted_bytes: AtomicU64,
    /// See [`Findings::has_own_epochs`].
    has_own_epochs: AtomicBool,
}

impl DamageState {
    /// Opens a file of the segment, whose failed reads make it suspect.
    pub(super) fn open(
        &self,
        file_system: &FileSystem,
        path: &Path,
        stamp: Option<Stamp>,
    ) -> io::Result<DataFile> {
        Ok(file_system.open(path)?.owned_by(&self.is_suspect, stamp))
    }

    pub(crate) fn needs_new_file(&self) -> bool {
        self.needs_new_file.load(Ordering::Relaxed)
    }

    /// Whether writing over these bytes would not mend them, or has not.
    pub(crate) fn needs_rewrite(&self, damage: &Extent) -> bool {
        self.needs_new_file()
            || self.overwritten.lock().iter().any(|at| damage.positions.contains(at))
    }

    /// Keeps the known damage until the segment is rewritten.
    pub(crate) fn note_outvoted(&self) {
        self.is_outvoted.store(true, Ordering::Relaxed);
    }
}

/// Sorts parts of a segment, and joins those that overlap or touch.
fn joined(mut parts: Vec<Extent>) -> Vec<Extent> {
    parts.sort_by_key(|part| part.positions.start);
    parts.dedup_by(|later, earlier| {
        let touches = later.positions.start <= earlier.positions.end;
        if touches && later.positions.end > earlier.positions.end {
            (earlier.positions.end, earlier.offsets.end) = (later.positions.end, later.offsets.end);
        }
        touches
    });
    parts
}

impl Segment {
    pub(crate) fn condition(&self) -> &DamageState {
        &self.damage
    }

    pub(crate) fn damage(&self) -> Vec<Extent> {
        if self.is_damaged() { self.damage.known.lock().clone() } else { Vec::new() }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damage.is_damaged.load(Ordering::SeqCst)
    }

    pub(crate) fn set_damage(&self, damage: Vec<Extent>) {
        let mut known = self.damage.known.lock();
        self.damage.is_damaged.store(!damage.is_empty(), Ordering::SeqCst);
        *known = damage;
    }

    pub(super) fn note_overwritten(&self, position: u64) {
        self.damage.overwritten.lock().push(position);
    }

    /// Takes the result of a check.
    pub(crate) fn note_findings(&self, mut findings: Findings) {
        if self.damage.is_outvoted.load(Ordering::Relaxed) {
            findings.damage = joined([findings.damage, self.damage()].concat());
            findings.needs_new_file = true;
        }
        self.damage.needs_new_file.fetch_or(findings.needs_new_file, Ordering::Relaxed);
        let is_damaged =
            |at: &u64| findings.damage.iter().any(|found| found.positions.contains(at));
        self.damage.overwritten.lock().retain(is_damaged);
        self.damage.has_own_epochs.store(findings.has_own_epochs, Ordering::Relaxed);
        self.set_damage(findings.damage);
    }

    /// Asks for a check of the whole segment.
    pub(crate) fn suspect(&self) {
        self.distrust();
        self.damage.is_suspect.store(true, Ordering::Release);
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.damage.is_suspect.load(Ordering::Acquire)
    }

    pub(crate) fn clear_suspicion(&self) {
        self.damage.is_suspect.store(false, Ordering::Release);
    }

    /// From now on, reads verify the batches that the segment has at present.
    pub(crate) fn distrust(&self) {
        self.damage.distrusted_bytes.fetch_max(self.size(), Ordering::Relaxed);
    }

    pub(crate) fn is_distrusted(&self, position: u64) -> bool {
        position < self.damage.distrusted_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn has_own_epochs(&self) -> bool {
        self.damage.has_own_epochs.load(Ordering::Relaxed)
    }

    /// The part without known damage in which the offset lies. It may reach beyond the segment.
    pub(crate) fn intact_around(&self, offset: i64) -> Result<Extent, ScanError> {
        let mut intact = Extent { positions: 0..u64::MAX, offsets: self.base_offset..i64::MAX };
        for Extent { positions, offsets } in self.damage() {
            if offsets.end <= offset {
                (intact.positions.start, intact.offsets.start) = (positions.end, offsets.end);
            } else if offset.max(self.base_offset) < offsets.start {
                (intact.positions.end, intact.offsets.end) = (positions.start, offsets.start);
                break;
            } else {
                return Err(ScanError::damaged(positions.start, &offsets));
            }
        }
        Ok(intact)
    }

    /// For `map_err`. Invalid bytes that are not known yet make the segment suspect.
    pub(crate) fn scan_failed(&self, error: ScanError) -> StorageError {
        if let ScanError::Invalid { position, .. } = &error
            && !self.damage().iter().any(|known| known.positions.contains(position))
        {
            self.suspect();
        }
        error.into_storage_error(self.file())
    }
}
