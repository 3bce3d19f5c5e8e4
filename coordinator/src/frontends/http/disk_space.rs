//! Warns when a member's disk is nearly full. A member that cannot write its log stops, and an
//! ensemble without a majority accepts no writes, so operators should know in advance.

use std::path::PathBuf;
use std::time::Duration;

use ottla_common::log_throttle::LogThrottle;
use ottla_common::shutdown::Shutdown;

/// Free space below which to warn, in bytes: room for two segments of the log.
const FREE_BYTES_MIN: u64 = 128 * 1024 * 1024;

/// How often the free space is checked, and how often the warning is logged.
const CHECKED_EVERY: Duration = Duration::from_secs(5);
const LOGGED_EVERY: Duration = Duration::from_secs(60);

/// The disk with a member's data folder.
#[derive(Clone, Debug)]
pub(crate) struct DiskSpace {
    folder: PathBuf,
    free_bytes_min: u64,
}

impl DiskSpace {
    pub(crate) fn new(folder: impl Into<PathBuf>) -> Self {
        Self { folder: folder.into(), free_bytes_min: FREE_BYTES_MIN }
    }

    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let volume = rustix::fs::statvfs(&self.folder).ok()?;
        Some(volume.f_bavail.saturating_mul(volume.f_frsize))
    }

    /// The warning, if there is too little free space.
    pub(crate) fn warning(&self) -> Option<String> {
        let free_bytes = self.free_bytes()?;
        let folder = self.folder.display();
        (free_bytes < self.free_bytes_min).then(|| {
            format!(
                "the disk of {folder} is nearly full ({free_bytes} bytes free): this member stops \
                 when it cannot write its log"
            )
        })
    }

    /// Logs the warning, repeats it now and then, and logs when there is enough space again.
    pub(crate) async fn watch(self, shutdown: Shutdown) {
        let warnings = LogThrottle::new(LOGGED_EVERY);
        let mut was_low = false;
        while !shutdown.is_stopping() {
            let warning = self.warning();
            match &warning {
                Some(warning) if warnings.count().is_some() => tracing::warn!("{warning}"),
                None if was_low => {
                    let folder = self.folder.display();
                    tracing::info!(%folder, "there is enough room on the disk again");
                }
                _ => {}
            }
            was_low = warning.is_some();
            shutdown.run_until_stopped(tokio::time::sleep(CHECKED_EVERY)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_free_space_is_told_with_the_folder() {
        let folder = tempfile::tempdir().unwrap();
        let plenty = DiskSpace { free_bytes_min: 0, ..DiskSpace::new(folder.path()) };
        assert_eq!(plenty.warning(), None);
        let little = DiskSpace { free_bytes_min: u64::MAX, ..plenty };
        let warning = little.warning().unwrap();
        assert!(warning.contains(&folder.path().display().to_string()), "{warning}");
    }
}
