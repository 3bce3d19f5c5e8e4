//! Whether somebody has asked for a flush of a log. However many ask, the log is in the flusher's
//! queue at most once, and is flushed once more for all who asked during a flush.
//!
//! `Flusher::request` calls `request`. The threads of the flusher and the journal committer call
//! `begin` and `end` around each flush.

use std::sync::atomic::{AtomicU8, Ordering};

const IDLE: u8 = 0;
const QUEUED: u8 = 1;
const RUNNING: u8 = 2;
/// Running, and requested again since it began: this flush may miss the latest appends.
const REQUESTED_AGAIN: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct FlushRequest {
    state: AtomicU8,
}

impl FlushRequest {
    /// Returns whether the caller has to put the log into the queue.
    pub(crate) fn request(&self) -> bool {
        loop {
            let current = self.state.load(Ordering::Acquire);
            let next = match current {
                IDLE => QUEUED,
                RUNNING => REQUESTED_AGAIN,
                // A flush will begin after this moment anyway.
                _ => return false,
            };
            if self.replace(current, next) {
                return next == QUEUED;
            }
        }
    }

    /// Call before the flush determines what to write, so that a later request causes another one.
    pub(crate) fn begin(&self) {
        self.state.store(RUNNING, Ordering::Release);
    }

    /// Returns whether the caller has to put the log into the queue again.
    pub(crate) fn end(&self) -> bool {
        let was_requested_again = !self.replace(RUNNING, IDLE);
        if was_requested_again {
            // Only keeps the state accurate: `request` treats `REQUESTED_AGAIN` like `QUEUED`, and
            // `begin` overwrites both.
            self.state.store(QUEUED, Ordering::Release);
        }
        was_requested_again
    }

    fn replace(&self, current: u8, next: u8) -> bool {
        self.state.compare_exchange(current, next, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}
