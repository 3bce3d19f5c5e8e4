//! Whether the disk of a log directory makes progress. The broker's watchdog calls
//! [`LogDir::examine`] a few times a second; the rules are in [`judge`](crate::disk::judge).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::cluster_tree::DiskCondition;
use parking_lot::Mutex;
use tracing::{debug, info, warn};

use super::log_dirs::LogDir;
use crate::disk::activity::CallsInProgress;
use crate::disk::files::SECTOR_BYTES;
use crate::disk::judge::{DiskJudge, DiskSigns};

/// Has this name only for a moment.
const PROBE_FILE: &str = "disk-probe.tmp";

#[derive(Debug, Default)]
pub struct DirHealth {
    watched: Mutex<Watched>,
    appends: CallsInProgress,
    /// These three let appends skip the lock.
    is_late: AtomicBool,
    is_stalled: AtomicBool,
    are_appends_stuck: AtomicBool,
    is_probing: AtomicBool,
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
}

impl LogDir {
    /// Whether periodic work should enter the directory. It would not come back from a stalled one,
    /// and so not get to the others.
    pub(crate) fn is_responsive(&self) -> bool {
        self.check_online().is_ok() && !self.health().is_stalled()
    }

    /// For how long the oldest call to the disk has been waiting, at least.
    pub fn waiting_ms(&self) -> u64 {
        self.file_system().activity().calls.age_ms()
    }

    /// Updates the directory's health, and probes its disk if it is suspect or `is_probe_asked`.
    /// Never waits for the disk.
    pub fn examine(self: &Arc<Self>, elapsed_ms: u64, timeout_ms: u64, is_probe_asked: bool) {
        let (health, activity) = (self.health(), self.file_system().activity());
        let call_age_ms = activity.calls.advance(elapsed_ms);
        let append_age_ms = health.appends.advance(elapsed_ms);
        let mut watched = health.watched.lock();
        let (syncs, sync_time) = (activity.syncs.count(), activity.syncs.total());
        let ended = syncs.saturating_sub(std::mem::replace(&mut watched.syncs, syncs));
        let took = sync_time.saturating_sub(std::mem::replace(&mut watched.sync_time, sync_time));
        let signs = DiskSigns {
            elapsed_ms,
            call_age_ms,
            has_probe_ended: health.has_probe_ended.swap(false, Ordering::Relaxed),
            is_full: self.space().is_short(),
            sync_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX).checked_div(ended),
        };
        let was_stalled = health.is_stalled();
        watched.judge.observe(signs, timeout_ms);
        let judge = watched.judge;
        drop(watched);
        let is_stalled = judge.condition().is_stalled();
        health.is_late.store(call_age_ms > 0, Ordering::Relaxed);
        health.is_stalled.store(is_stalled, Ordering::Relaxed);
        let are_stuck = is_stalled && append_age_ms >= timeout_ms;
        health.are_appends_stuck.store(are_stuck, Ordering::Relaxed);
        let directory = self.path().display();
        match (was_stalled, is_stalled) {
            (false, true) => warn!(%directory, call_age_ms, "the disk of a log directory hangs"),
            (true, false) => info!(%directory, "the disk of a log directory answers again"),
            _ => {}
        }
        if judge.wants_probe(call_age_ms, is_probe_asked, timeout_ms) && self.check_online().is_ok()
        {
            self.begin_probe();
        }
    }

    fn begin_probe(self: &Arc<Self>) {
        if self.health().is_probing.swap(true, Ordering::AcqRel) {
            return;
        }
        let dir = self.clone();
        let probe = move || {
            // An error is an answer too. Only the writes of logs take a directory offline.
            if let Err(error) = dir.probe() {
                debug!(directory = %dir.path().display(), %error, "cannot probe the disk");
            }
            dir.health().has_probe_ended.store(true, Ordering::Relaxed);
            dir.health().is_probing.store(false, Ordering::Release);
        };
        if std::thread::Builder::new().name("disk-probe".to_owned()).spawn(probe).is_err() {
            self.health().is_probing.store(false, Ordering::Release);
        }
    }

    /// Writes before it syncs: on a frozen file system only writes hang.
    fn probe(&self) -> io::Result<()> {
        let path = self.path().join(PROBE_FILE);
        let file = self.file_system().open(&path)?;
        file.keep_open();
        let written = file.write_all_at(&[0; SECTOR_BYTES], 0).and_then(|()| file.sync_data());
        self.file_system().remove(&path).and(written)
    }
}
