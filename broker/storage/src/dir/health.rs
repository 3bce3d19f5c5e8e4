//! Whether the disk of a log directory makes progress. The rules are in
//! [`judge`](crate::disk::judge).

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::cluster_tree::DiskCondition;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::disk::activity::{CallsInProgress, DiskActivity};
use crate::disk::judge::{DiskJudge, DiskSigns};

#[derive(Debug, Default)]
pub struct DirHealth {
    watched: Mutex<Watched>,
    appends: CallsInProgress,
    /// These three let appends skip the lock.
    is_late: AtomicBool,
    is_stalled: AtomicBool,
    are_appends_stuck: AtomicBool,
    is_probing: AtomicBool,
    /// From the start of a probe until its sync.
    is_probe_writing: AtomicBool,
    has_probe_ended: AtomicBool,
}

#[derive(Debug, Default)]
struct Watched {
    judge: DiskJudge,
    /// The number and the total duration of the syncs at the last look.
    syncs: u64,
    sync_time: Duration,
}

impl DirHealth {
    pub fn condition(&self) -> DiskCondition {
        self.watched.lock().judge.condition()
    }

    /// How long syncs take, if they have been slow for a while.
    pub fn slow_sync_ms(&self) -> Option<u64> {
        self.watched.lock().judge.slow_sync_ms()
    }

    /// Whether a call has lasted from one look of the watchdog to the next.
    pub fn is_late(&self) -> bool {
        self.is_late.load(Ordering::Relaxed)
    }

    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// The appends in progress, which their callers count here.
    pub fn appends(&self) -> &CallsInProgress {
        &self.appends
    }

    /// Whether an append has hung for the timeout. Another one would hang too.
    pub fn are_appends_stuck(&self) -> bool {
        self.are_appends_stuck.load(Ordering::Relaxed)
    }

    /// Whether not only syncs hang, but also writes to the page cache.
    pub fn are_writes_stuck(&self) -> bool {
        self.are_appends_stuck()
            || (self.is_stalled() && self.is_probe_writing.load(Ordering::Relaxed))
    }

    pub(super) fn set_probe_writing(&self, is_writing: bool) {
        self.is_probe_writing.store(is_writing, Ordering::Relaxed);
    }

    /// Returns the judge after this look, and the age of the oldest call to the disk.
    pub(super) fn update(
        &self,
        directory: &Path,
        activity: &DiskActivity,
        is_full: bool,
        elapsed_ms: u64,
        timeout_ms: u64,
    ) -> (DiskJudge, u64) {
        let call_age_ms = activity.calls.advance(elapsed_ms);
        let append_age_ms = self.appends.advance(elapsed_ms);
        let mut watched = self.watched.lock();
        let (syncs, sync_time) = (activity.syncs.count(), activity.syncs.total());
        let ended = syncs.saturating_sub(std::mem::replace(&mut watched.syncs, syncs));
        let took = sync_time.saturating_sub(std::mem::replace(&mut watched.sync_time, sync_time));
        let signs = DiskSigns {
            elapsed_ms,
            call_age_ms,
            has_probe_ended: self.has_probe_ended.swap(false, Ordering::Relaxed),
            is_full,
            sync_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX).checked_div(ended),
        };
        let was_stalled = self.is_stalled();
        watched.judge.observe(signs, timeout_ms);
        let judge = watched.judge;
        drop(watched);
        let is_stalled = judge.condition().is_stalled();
        self.is_late.store(call_age_ms > 0, Ordering::Relaxed);
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
        let are_stuck = is_stalled && append_age_ms >= timeout_ms;
        self.are_appends_stuck.store(are_stuck, Ordering::Relaxed);
        let directory = directory.display();
        match (was_stalled, is_stalled) {
            (false, true) => warn!(%directory, call_age_ms, "the disk of a log directory hangs"),
            (true, false) => info!(%directory, "the disk of a log directory answers again"),
            _ => {}
        }
        (judge, call_age_ms)
    }

    /// False if a probe is running already.
    pub(super) fn begin_probe(&self) -> bool {
        !self.is_probing.swap(true, Ordering::AcqRel)
    }

    pub(super) fn end_probe(&self, has_run: bool) {
        self.set_probe_writing(false);
        self.has_probe_ended.fetch_or(has_run, Ordering::Relaxed);
        self.is_probing.store(false, Ordering::Release);
    }
}
