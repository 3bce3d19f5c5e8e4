//! The threads on which records are searched and keys are indexed. They are few and run at a low
//! priority, so that a search takes only the processor time that producers and consumers leave.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::log_throttle::LogThrottle;
use ottla_common::platform::platform;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::TopicPartition;
use ottla_metadata::limits::{CORES_PER_SEARCH, KEY_INDEX_INTERVAL, SEARCHES_MIN};
use ottla_storage::log::key_lookup::IndexShape;
use ottla_storage::log_manager::LogManager;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tracing::warn;

const FAILURES_LOGGED_EVERY: Duration = Duration::from_secs(600);

pub struct Searches {
    /// One for each running search. Those that wait get theirs in order.
    slots: Arc<Semaphore>,
    /// The logs in which a search has missed a key index, each once.
    unindexed: Mutex<BTreeSet<TopicPartition>>,
    has_unindexed: Notify,
}

impl Default for Searches {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            slots: Arc::new(Semaphore::new((cores / CORES_PER_SEARCH).max(SEARCHES_MIN))),
            unindexed: Mutex::default(),
            has_unindexed: Notify::new(),
        }
    }
}

impl Searches {
    /// Waits for a slot and runs `work`. Its argument turns false when this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> io::Result<T> {
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(io::Error::other)?;
        in_background("ottla-search", move |is_awaited| {
            let _slot = slot;
            work(is_awaited)
        })
        .await
    }

    pub(crate) fn want_index(&self, partition: &TopicPartition) {
        self.unindexed.lock().insert(partition.clone());
        self.has_unindexed.notify_one();
    }

    /// Builds the key indexes that searches have missed, and those of topics with
    /// `key.index.enable`, one at a time.
    pub(crate) async fn index_keys(self: Arc<Self>, logs: Arc<LogManager>, shutdown: Shutdown) {
        let failures = Arc::new(LogThrottle::new(FAILURES_LOGGED_EVERY));
        let mut rounds = tokio::time::interval(KEY_INDEX_INTERVAL);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let mut due: Vec<_> = tokio::select! {
                () = shutdown.stopped() => return,
                () = self.has_unindexed.notified() => {
                    let names = std::mem::take(&mut *self.unindexed.lock());
                    names.iter().filter_map(|name| logs.log(name)).collect()
                }
                _ = rounds.tick() => {
                    logs.logs().into_iter().filter(|log| log.config().key_index_enable).collect()
                }
            };
            if due.is_empty() {
                continue;
            }
            let (failures, shutdown) = (Arc::clone(&failures), shutdown.clone());
            let indexed = in_background("ottla-key-index", move |_| {
                for log in due.drain(..) {
                    if let Err(error) =
                        log.index_keys(IndexShape::default(), &|| !shutdown.is_stopping())
                        && !log.is_closed()
                        && failures.count().is_some()
                    {
                        warn!(%error, "cannot build a key index; searches scan instead");
                    }
                }
            });
            if let Err(error) = indexed.await {
                warn!(%error, "cannot build key indexes");
            }
        }
    }
}

/// Runs `work` on a new thread, since a thread of a pool could not get its priority back.
async fn in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Where this has no effect, the slots still limit the work.
        platform().lower_thread_priority();
        let done = work(&|| !sender.is_closed());
        let _ = sender.send(done);
    })?;
    result.await.map_err(|_| io::Error::other("its thread has panicked"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_search_runs_at_a_low_priority_and_ends_with_its_request() {
        let priority = || rustix::process::getpriority_process(None).unwrap();
        let (before, searches) = (priority(), Searches::default());
        let lowered = searches.run(move |_| priority()).await.unwrap();
        let step = if ottla_common::platform::is_portable() { 0 } else { 10 };
        assert_eq!((lowered, priority()), ((before + step).min(19), before));

        let ((has_begun, begun), (has_ended, ended)) = (oneshot::channel(), oneshot::channel());
        let endless = searches.run(move |is_awaited| {
            has_begun.send(()).unwrap();
            while is_awaited() {
                std::thread::sleep(Duration::from_millis(1));
            }
            has_ended.send(()).unwrap();
        });
        tokio::select! {
            _ = endless => panic!("it has ended by itself"),
            _ = begun => {}
        }
        ended.await.unwrap();
    }
}
