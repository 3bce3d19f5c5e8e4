//! Tells operators that the disk of a log directory is full, and when there is room again.
//!
//! The directory stays online: everything in it is readable, and records are accepted as soon as
//! there is room. Failed writes are reported here; the log manager's housekeeping checks for the
//! end of the shortage.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_common::log_throttle::LogThrottle;
use parking_lot::Mutex;

use crate::error::StorageError;

/// How often the warning is repeated while writes fail.
const WARNED_EVERY: Duration = Duration::from_secs(30);

/// The shortage is over when no write has failed for this long. On a disk that is nearly full,
/// small batches fit and large ones do not.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// If nothing is written, the shortage is over when there is this much more free space than at the
/// last failed write.
const REGAINED_BYTES: u64 = 16 * 1024 * 1024;

#[derive(Debug)]
pub struct DiskSpace {
    /// Whether there is a shortage; lets writers skip the lock.
    is_short: AtomicBool,
    /// A write was refused since [`DiskSpace::take_refusal`].
    has_refused: AtomicBool,
    shortage: Mutex<Option<Shortage>>,
    warnings: LogThrottle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shortage {
    /// The last failed write, and the free space then.
    refused_at: Instant,
    free_bytes: u64,
    /// Whether a write has succeeded since.
    has_written: bool,
}

impl Default for DiskSpace {
    fn default() -> Self {
        Self {
            is_short: AtomicBool::new(false),
            has_refused: AtomicBool::new(false),
            shortage: Mutex::default(),
            warnings: LogThrottle::new(WARNED_EVERY),
        }
    }
}

impl DiskSpace {
    /// A write failed because the disk is full.
    pub fn refused(&self, dir: &Path, free_bytes: u64, error: &StorageError) {
        let shortage = Shortage { refused_at: Instant::now(), free_bytes, has_written: false };
        *self.shortage.lock() = Some(shortage);
        self.is_short.store(true, Ordering::Release);
        self.has_refused.store(true, Ordering::Relaxed);
        if let Some(refused) = self.warnings.count() {
            let directory = dir.display();
            tracing::warn!(
                %directory, free_bytes, refused, %error,
                "the disk of a log directory is full; records are refused until there is room"
            );
        }
    }

    /// Whether a write was refused since the last call.
    pub(crate) fn take_refusal(&self) -> bool {
        self.has_refused.swap(false, Ordering::Relaxed)
    }

    /// A write succeeded.
    pub fn written(&self) {
        if self.is_short.load(Ordering::Relaxed)
            && let Some(shortage) = &mut *self.shortage.lock()
        {
            shortage.has_written = true;
        }
    }

    pub fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Acquire)
    }

    /// Checks whether the shortage is over. Calls `free_bytes` only during one.
    pub fn check(&self, dir: &Path, free_bytes: impl FnOnce() -> u64) {
        if !self.is_short() {
            return;
        }
        let free_bytes = free_bytes();
        let mut shortage = self.shortage.lock();
        if shortage.take_if(|shortage| shortage.is_over(Instant::now(), free_bytes)).is_some() {
            self.is_short.store(false, Ordering::Release);
            let directory = dir.display();
            tracing::info!(%directory, free_bytes, "there is room again in a log directory");
        }
    }
}

impl Shortage {
    fn is_over(&self, now: Instant, free_bytes: u64) -> bool {
        let is_quiet = now.saturating_duration_since(self.refused_at) >= QUIET_TIME;
        let has_regained = free_bytes >= self.free_bytes.saturating_add(REGAINED_BYTES);
        is_quiet && (self.has_written || has_regained)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_over_when_records_fit_again_or_space_was_freed() {
        let refused_at = Instant::now();
        let shortage = Shortage { refused_at, free_bytes: 1000, has_written: false };
        let written = Shortage { has_written: true, ..shortage };
        let later = refused_at + QUIET_TIME;
        assert!(!shortage.is_over(later, 2000), "nothing has changed");
        assert!(shortage.is_over(later, 1000 + REGAINED_BYTES));
        assert!(written.is_over(later, 500));
        assert!(!written.is_over(refused_at, 500), "a larger batch may be refused in a moment");
    }
}
