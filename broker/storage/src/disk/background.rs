//! Does a disk's heavy work in small steps, so that a sync that clients wait for never queues
//! behind much of it. Each log directory has one thread for this, with two jobs:
//!
//! - **Write-back.** Appended bytes are written to the disk about as fast as they arrive. That
//!   makes nothing durable, but leaves little for the sync that does.
//! - **Freeing** the blocks of large files that were removed.
//!
//! The work is optional: without the thread, or after a crash, the kernel does the same at once.

pub(super) mod pace;
mod removals;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use super::activity::DiskActivity;
use super::write_back::{DiskLoad, WriteBack, WriteBackStep};
use pace::{Credit, FILE_BYTES_MIN, TICK};
use removals::Removals;
pub(super) use removals::RemovedFile;

#[derive(Debug, Default)]
struct Work {
    /// Files with enough to write back. They take turns.
    files: VecDeque<Weak<WriteBack>>,
    /// Set when a file was removed, until its blocks are free.
    has_removals: bool,
    is_running: bool,
    is_stopping: bool,
}

#[derive(Debug, Default)]
pub(crate) struct BackgroundWork {
    work: Mutex<Work>,
    changed: Condvar,
    appended_bytes: AtomicU64,
    /// The last step took less than a [`TICK`].
    has_spare_time: AtomicBool,
    /// Held during a step that frees blocks. Taken before `work`.
    removals: Mutex<Removals>,
    /// Their size, for readers that must not wait for a step.
    removed_bytes: AtomicU64,
}

impl BackgroundWork {
    pub(super) fn note_append(&self, file: &Arc<WriteBack>, range: Range<u64>) {
        let disk = DiskLoad {
            appended_bytes: self.appended_bytes.fetch_add(range.end - range.start, Relaxed),
            has_spare_time: self.has_spare_time.load(Relaxed),
        };
        if !file.note_append(range, disk) {
            return;
        }
        let mut work = self.work.lock();
        work.files.push_back(Arc::downgrade(file));
        if work.files.len() == 1 && !work.has_removals {
            self.changed.notify_one();
        }
    }

    /// Takes over a file that has lost its name. Without the thread, its blocks are freed now.
    pub(super) fn free_later(&self, file: RemovedFile) {
        let mut removals = self.removals.lock();
        if self.work.lock().is_running {
            removals.push(file);
            self.removed_bytes.store(removals.bytes(), Relaxed);
            self.work.lock().has_removals = true;
            self.changed.notify_one();
        }
    }

    /// Frees the blocks of all removed files now, because the disk needs the space.
    pub(crate) fn free_all(&self) {
        let mut removals = self.removals.lock();
        removals.clear();
        self.removed_bytes.store(0, Relaxed);
    }

    /// What removed files still take.
    pub(crate) fn removed_bytes(&self) -> u64 {
        self.removed_bytes.load(Relaxed)
    }

    /// How many removed files still have blocks; `None` without the thread.
    #[cfg(test)]
    pub(crate) fn held_files(&self) -> Option<usize> {
        let removals = self.removals.lock();
        self.work.lock().is_running.then_some(removals.len())
    }

    /// The directory's thread. Returns after [`BackgroundWork::stop`].
    pub(crate) fn run(&self, activity: &DiskActivity) {
        self.work.lock().is_running = true;
        self.has_spare_time.store(true, Relaxed);
        let (mut credit, mut stepped_at) = (Credit::default(), Instant::now());
        let mut counted_bytes = 0;
        loop {
            let mut work = self.work.lock();
            let is_idle = |work: &mut Work| work.files.is_empty() && !work.has_removals;
            if is_idle(&mut work) {
                self.changed.wait_while(&mut work, |work| is_idle(work) && !work.is_stopping);
                counted_bytes = self.appended_bytes.load(Relaxed);
                (credit, stepped_at) = (Credit::default(), Instant::now());
            }
            if !credit.is_behind() {
                self.changed.wait_while_until(&mut work, |it| !it.is_stopping, stepped_at + TICK);
            }
            if work.is_stopping {
                work.is_running = false;
                drop(work);
                return self.free_all();
            }
            drop(work);
            let elapsed = std::mem::replace(&mut stepped_at, Instant::now()).elapsed();
            let before = std::mem::replace(&mut counted_bytes, self.appended_bytes.load(Relaxed));
            credit.earn(counted_bytes - before, elapsed);
            self.write_back(&mut credit);
            let mut removals = self.removals.lock();
            removals.step(&activity.calls, counted_bytes);
            self.removed_bytes.store(removals.bytes(), Relaxed);
            self.work.lock().has_removals = !removals.is_empty();
        }
    }

    pub(crate) fn stop(&self) {
        self.work.lock().is_stopping = true;
        self.changed.notify_all();
    }

    /// Waits for the step, so that the disk's queue never holds more than one.
    fn write_back(&self, credit: &mut Credit) {
        let mut steps: Vec<WriteBackStep> = Vec::new();
        while credit.bytes() >= FILE_BYTES_MIN {
            let Some(file) = self.work.lock().files.pop_front() else {
                *credit = Credit::default();
                break;
            };
            let Some(file) = file.upgrade() else { continue };
            let (step, stays_queued) = file.take_turn(credit.bytes());
            if stays_queued {
                self.work.lock().files.push_back(Arc::downgrade(&file));
            }
            credit.spend(step.as_ref().map_or(0, WriteBackStep::bytes));
            steps.extend(step);
        }
        if steps.is_empty() {
            return;
        }
        let began = Instant::now();
        steps.iter().for_each(WriteBackStep::start);
        steps.iter().for_each(WriteBackStep::wait);
        self.has_spare_time.store(began.elapsed() < TICK, Relaxed);
    }
}
