//! Keeps a log's entries in the [journal](crate::journal) true. Replay would undo a truncation, or
//! write into the files of another log. So any change other than an append first retires the log's
//! entries, and blocks new ones until it is complete.
//!
//! A *lap* is one filling of a journal file; laps are numbered. *Retiring* one syncs its segments
//! and clears the file, so that its entries are never replayed.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::dir::log_dirs::LogDir;
use crate::error::StorageError;
use crate::segment::Segment;

#[derive(Debug, Default)]
pub(crate) struct JournalGuard {
    /// The newest lap with entries of the log; 0 if there is none. Held while entries are written,
    /// and during a change.
    last_lap: Mutex<u64>,
}

impl JournalGuard {
    /// For writing an entry: the caller stores the lap that got it. `None` during a change.
    pub(crate) fn try_enter(&self) -> Option<MutexGuard<'_, u64>> {
        self.last_lap.try_lock()
    }

    /// Retires the log's entries. None is added as long as the caller keeps the result.
    ///
    /// # Errors
    /// If the disk fails; the directory is offline then.
    pub(crate) fn leave(&self, dir: &Arc<LogDir>) -> Result<MutexGuard<'_, u64>, StorageError> {
        let last_lap = self.last_lap.lock();
        dir.retire_journal_through(*last_lap)?;
        Ok(last_lap)
    }

    /// Retires the entries of flushed, closed segments, which get no new ones. Commits continue.
    pub(crate) fn retire_closed(
        &self,
        dir: &Arc<LogDir>,
        segments: &[Arc<Segment>],
    ) -> Result<(), StorageError> {
        // A commit in progress may have taken its batches before the segment was closed.
        drop(self.last_lap.lock());
        let laps = segments.iter().map(|segment| segment.last_lap());
        dir.retire_journal_gently(laps.max().unwrap_or(0))
    }
}
