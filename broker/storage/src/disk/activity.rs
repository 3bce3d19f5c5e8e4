//! The calls in progress on the disk of one log directory, so that a watchdog notices those that do
//! not return. A call costs two atomic operations and reads no clock.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::FairMutex;

use super::bad_blocks::BadFiles;
use super::sync_times::SyncTimes;

/// Counts calls in progress in two generations. The watchdog closes the current generation whenever
/// the other one is empty, so calls that remain in the closed one are at least as old as that.
#[derive(Debug, Default)]
pub struct CallsInProgress {
    counts: [AtomicUsize; 2],
    is_second_open: AtomicBool,
    age_ms: AtomicU64,
}

/// Counts as in progress until it is dropped.
#[derive(Debug)]
pub struct BegunCall<'a>(&'a AtomicUsize);

impl Drop for BegunCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CallsInProgress {
    fn generation(&self, is_open: bool) -> &AtomicUsize {
        let [first, second] = &self.counts;
        if self.is_second_open.load(Ordering::Relaxed) == is_open { second } else { first }
    }

    pub fn begin(&self) -> BegunCall<'_> {
        let count = self.generation(true);
        count.fetch_add(1, Ordering::SeqCst);
        BegunCall(count)
    }

    pub fn count(&self) -> usize {
        self.counts.iter().map(|count| count.load(Ordering::SeqCst)).sum()
    }

    /// For the one watchdog: time has passed. Returns a lower bound of the oldest call's age.
    pub fn advance(&self, elapsed_ms: u64) -> u64 {
        let age_ms = if self.generation(false).load(Ordering::Relaxed) == 0 {
            self.is_second_open.fetch_xor(true, Ordering::Relaxed);
            0
        } else {
            self.age_ms().saturating_add(elapsed_ms)
        };
        self.age_ms.store(age_ms, Ordering::Relaxed);
        age_ms
    }

    /// What [`Self::advance`] has returned last.
    pub fn age_ms(&self) -> u64 {
        self.age_ms.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(crate) struct DiskActivity {
    pub calls: CallsInProgress,
    pub syncs: SyncTimes,
    pub bad_files: BadFiles,
    /// Whether a step of write-back has failed. Held during each call of a step, and taken before
    /// the lock of its file.
    /// The lock is fair, because the write-back takes it again at once while it is behind.
    pub has_failed_write_back: FairMutex<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_call_that_hangs_ages_among_many_that_return() {
        let calls = CallsInProgress::default();
        let mut busy = calls.begin();
        for _ in 0..5 {
            assert_eq!(calls.advance(100), 0);
            drop(std::mem::replace(&mut busy, calls.begin()));
        }
        let hanging = calls.begin();
        for age_ms in [0, 100, 200] {
            assert_eq!(calls.advance(100), age_ms);
            drop(std::mem::replace(&mut busy, calls.begin()));
        }
        assert_eq!(calls.count(), 2);
        drop(hanging);
        assert_eq!(calls.advance(100), 0);
    }
}
