//! Runs tasks that are not part of a request: on Tokio, or in a simulator that schedules them
//! itself.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::{CancellationToken, DropGuard};

pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns tasks. Clones share the executor.
#[derive(Clone)]
pub struct Tasks(Arc<dyn Fn(Task) + Send + Sync>);

/// A spawned task. Dropping this cancels it.
#[derive(Debug)]
pub struct RunningTask {
    has_ended: Arc<AtomicBool>,
    _stop: DropGuard,
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tasks")
    }
}

impl Default for Tasks {
    /// Spawns on the caller's Tokio runtime.
    fn default() -> Self {
        Self::new(|task| {
            tokio::spawn(task);
        })
    }
}

impl Tasks {
    /// Passes every task to `run`.
    pub fn new(run: impl Fn(Task) + Send + Sync + 'static) -> Self {
        Self(Arc::new(run))
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> RunningTask {
        let stop = CancellationToken::new();
        let has_ended = Arc::new(AtomicBool::new(false));
        let (stopped, ended) = (stop.clone(), Arc::clone(&has_ended));
        (self.0)(Box::pin(async move {
            stopped.run_until_cancelled(task).await;
            ended.store(true, Ordering::Release);
        }));
        RunningTask { has_ended, _stop: stop.drop_guard() }
    }
}

impl RunningTask {
    /// Whether the task has completed. Stays false if it panicked.
    pub fn is_finished(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}
