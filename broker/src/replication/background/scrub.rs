//! Reads all logs from their disks again and again, so that damage is found while other replicas
//! are intact. [`periodic`] spreads that over `log.scrub.interval.ms`, and [`requested`] does it at
//! once for a topic. Both share one rate limit for each log directory, and compare what they have
//! read with another replica.

mod differing;
mod hash_request;
mod periodic;
mod requested;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_common::{panics, tasks};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::watcher::ImageHandle;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::disk::client_delay::{JobStep, PAUSE_FACTOR};
use ottla_storage::error::StorageError;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use ottla_storage::scrub::comparison::{Agreement, Run};
use ottla_storage::scrub::{CheckedSegment, scrub_before};
use parking_lot::Mutex;

use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::replication::rules::comparison::{counterparts, verdict};
use hash_request::HashReply;
pub(crate) use hash_request::HashRequest;
pub(crate) use requested::RequestedScrubs;

/// Bounds the pause after a read that has hung.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A segment after its check and its comparison.
#[derive(Default)]
struct Scrubbed {
    checked: CheckedSegment,
    /// Of a log with other replicas: the committed batches for which none in sync had a hash.
    uncompared_bytes: u64,
}

pub(crate) struct Scrubber {
    pub logs: Arc<LogManager>,
    pub peers: Peers,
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
        self.spawn(differing::run(Arc::clone(&self)));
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

    /// Checks and compares the newest segment that begins before `offset`, if there is one.
    async fn scrub(
        self: &Arc<Self>,
        log: &Arc<Log>,
        offset: i64,
        on_read: impl Fn(u64) + Send + 'static,
    ) -> Result<Option<Scrubbed>, StorageError> {
        let Some(mut checked) = self.check(log, offset, on_read).await? else { return Ok(None) };
        let Some(comparison) = checked.comparison.take() else {
            return Ok(Some(Scrubbed { checked, uncompared_bytes: 0 }));
        };
        let (runs, mut uncompared_bytes) = (comparison.runs(), 0);
        let mut verdicts = vec![Agreement::Equal; runs.len()];
        if self.counterparts(log).is_some() {
            verdicts = self.compare(log, &runs).await;
            let compared = runs.iter().zip(&verdicts).filter(|(_, it)| **it != Agreement::Unknown);
            uncompared_bytes =
                compared.fold(comparison.size_bytes, |left, (run, _)| left - run.size_bytes);
        }
        let log = Arc::clone(log);
        let concluded = tasks::spawn_blocking(move || comparison.conclude(&log, &verdicts)).await;
        checked.damaged_ranges += panics::propagate(concluded).transpose()?.unwrap_or(0);
        Ok(Some(Scrubbed { checked, uncompared_bytes }))
    }

    async fn compare(&self, log: &Log, runs: &[Run]) -> Vec<Agreement> {
        let (name, mut verdicts) = (log.topic_partition(), Vec::new());
        // A silent broker would cost a timeout for each run.
        let mut unavailable = Vec::new();
        for run in runs {
            let (others, began) = (self.counterparts(log), Instant::now());
            let request = HashRequest {
                topic: name.topic.to_string(),
                topic_id: log.topic_id().unwrap_or_default(),
                partition: name.partition,
                offsets: run.offsets.clone(),
            };
            let mut hashes = Vec::new();
            for id in others.iter().flatten().copied() {
                if unavailable.contains(&id) || verdict(run.hash, &hashes) == Agreement::Equal {
                    continue;
                }
                match request.send(&self.peers, id).await {
                    HashReply::Hash(hash) => hashes.push((id, hash)),
                    HashReply::Incomparable => {}
                    HashReply::Unavailable => unavailable.push(id),
                }
            }
            // An unclean election meanwhile may have given the offsets to other records.
            hashes.retain(|_| self.counterparts(log) == others);
            verdicts.push(verdict(run.hash, &hashes));
            if !hashes.is_empty() {
                // Leaves time for the reads that the other replicas' scrubs cause on this disk.
                let step = JobStep { took: began.elapsed(), bytes: run.size_bytes };
                tokio::time::sleep(self.pause_after(log.dir(), step)).await;
            }
        }
        verdicts
    }

    /// `None` if the log is known to have no other replicas.
    fn counterparts(&self, log: &Log) -> Option<Vec<BrokerId>> {
        let image = self.image.load();
        let topic = log.topic_id().and_then(|id| image.topic_by_id(id));
        let state = topic.and_then(|topic| topic.partition(log.topic_partition().partition));
        let Some(state) = state else { return Some(Vec::new()) };
        (state.replicas.len() > 1).then(|| counterparts(state, self.peers.own_id()))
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
