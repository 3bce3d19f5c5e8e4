//! Examines and probes the disk of a log directory. The broker's watchdog calls [`LogDir::examine`]
//! a few times a second.

use std::io;
use std::sync::Arc;

use tracing::debug;

use super::log_dirs::LogDir;
use crate::disk::files::SECTOR_BYTES;
use crate::disk::usage::VolumeUsage;

/// Has this name only for a moment.
const PROBE_FILE: &str = "disk-probe.tmp";

impl LogDir {
    /// Whether periodic work should enter the directory. It would not come back from a stalled one,
    /// and so not get to the others.
    pub fn is_responsive(&self) -> bool {
        self.check_online().is_ok() && !self.health().is_stalled()
    }

    /// For requests. On a stalled network file system, each would leave a thread hanging.
    pub fn volume_usage_unless_stalled(&self) -> Option<VolumeUsage> {
        if self.health().is_stalled() { None } else { self.volume_usage() }
    }

    /// For how long the oldest call to the disk has been waiting, at least.
    pub fn waiting_ms(&self) -> u64 {
        self.file_system().activity().calls.age_ms()
    }

    /// Updates the directory's health, and probes its disk if it is suspect or `is_probe_asked`.
    /// Never waits for the disk.
    pub fn examine(self: &Arc<Self>, elapsed_ms: u64, timeout_ms: u64, is_probe_asked: bool) {
        let (activity, is_full) = (self.file_system().activity(), self.space().is_short());
        let (judge, call_age_ms) =
            self.health().update(self.path(), activity, is_full, elapsed_ms, timeout_ms);
        if judge.wants_probe(call_age_ms, is_probe_asked, timeout_ms) && self.check_online().is_ok()
        {
            self.begin_probe();
        }
    }

    fn begin_probe(self: &Arc<Self>) {
        if !self.health().begin_probe() {
            return;
        }
        let dir = self.clone();
        let probe = move || {
            // An error is an answer too. Only the writes of logs take a directory offline.
            if let Err(error) = dir.probe() {
                debug!(directory = %dir.path().display(), %error, "cannot probe the disk");
            }
            dir.health().end_probe(true);
        };
        if std::thread::Builder::new().name("disk-probe".to_owned()).spawn(probe).is_err() {
            self.health().end_probe(false);
        }
    }

    /// Writes before it syncs: on a frozen file system only writes hang.
    fn probe(&self) -> io::Result<()> {
        let path = self.path().join(PROBE_FILE);
        self.health().set_probe_writing(true);
        let file = self.file_system().open(&path)?;
        file.keep_open();
        let written = file.write_all_at(&[0; SECTOR_BYTES], 0);
        self.health().set_probe_writing(false);
        let written = written.and_then(|()| file.sync_data());
        self.file_system().remove(&path).and(written)
    }
}
