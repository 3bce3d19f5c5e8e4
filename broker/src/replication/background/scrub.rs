//! Reads all logs from their disks again and again, so that damage is found while other replicas
//! are intact. [`periodic`] spreads that over `log.scrub.interval.ms`, and [`requested`] does it at
//! once for a topic. Both share one rate limit for each log directory.

mod periodic;
mod requested;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::{panics, tasks};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::disk::client_delay::{JobStep, PAUSE_FACTOR};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use ottla_storage::scrub::{CheckedSegment, scrub_before};
use parking_lot::Mutex;

use crate::metrics::Metrics;
pub(crate) use requested::RequestedScrubs;

/// Bounds the pause after a read that has hung.
const PAUSE_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Scrubber {
    pub logs: Arc<LogManager>,
    pub requested: Arc<RequestedScrubs>,
    pub dynamic: DynamicConfig,
    pub image: ImageHandle,
    pub metrics: Arc<Metrics>,
    pub problems: Problems,
    pub shutdown: Shutdown,
    /// When the next read in each directory may begin.
    pub next_reads: Mutex<BTreeMap<PathBuf, Instant>>,
}

impl Scrubber {
    pub(crate) fn start(self: Arc<Self>) {
        for dir in self.logs.dirs() {
            self.spawn(periodic::run(Arc::clone(&self), Arc::clone(dir)));
        }
        self.spawn(requested::run(Arc::clone(&self)));
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let shutdown = self.shutdown.clone();
        self.shutdown.spawn(async move {
            tokio::select! {
                biased;
                () = shutdown.stopped() => {}
                () = task => {}
            }
        });
    }

    /// [`scrub_before`] at the configured rate. `on_read` gets the size of each read.
    async fn check(
        self: &Arc<Self>,
        log: &Arc<Log>,
        offset: i64,
        on_read: impl Fn(u64) + Send + 'static,
    ) -> Result<Option<CheckedSegment>, StorageError> {
        let (scrubber, scrubbed) = (Arc::clone(self), Arc::clone(log));
        let checking = tasks::spawn_blocking(move || {
            scrub_before(&scrubbed, offset, &|step| {
                on_read(step.bytes);
                scrubber.metrics.scrubbed_bytes.add(step.bytes);
                std::thread::sleep(scrubber.pause_after(scrubbed.dir(), step));
                !scrubber.shutdown.is_stopping() && !scrubbed.is_closed()
            })
        });
        let closed = || Err(StorageError::Closed { path: log.folder().to_owned() });
        panics::propagate(checking.await).unwrap_or_else(closed)
    }

    /// Keeps to the rate, and leaves a slow or busy disk to clients for most of the time.
    fn pause_after(&self, dir: &LogDir, step: JobStep) -> Duration {
        let rate =
            self.dynamic.at(&self.image.load()).config.logs.log_scrub_io_max_bytes_per_second;
        let cycle = Duration::from_secs_f64(step.bytes as f64 / rate as f64);
        let pause = cycle.saturating_sub(step.took).max(PAUSE_MAX.min(step.took * PAUSE_FACTOR));
        let (mut next_reads, now) = (self.next_reads.lock(), Instant::now());
        let next = next_reads.entry(dir.path().to_owned()).or_insert(now);
        *next = now.max(*next) + pause;
        *next - now
    }
}
