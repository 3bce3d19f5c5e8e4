//! One stop signal for a server and all its tasks, and a bounded wait until they have finished.

use std::future::Future;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio_util::future::FutureExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::panics::PanicAlarm;

/// A server's stop signal and the tasks that it waits for. Clones share both.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
    tasks: TaskTracker,
    panics: PanicAlarm,
}

impl Shutdown {
    pub fn new() -> Self {
        Self::default()
    }

    /// Spawns a task that [`Shutdown::finish`] waits for. The task itself must watch for the
    /// signal. If it panics, [`Shutdown::panics`] is raised.
    #[track_caller]
    pub fn spawn<F>(&self, task: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let task: BoxFuture<'static, F::Output> = Box::pin(task);
        self.spawn_isolated(self.panics.guard().watch(task))
    }

    /// [`Shutdown::spawn`] for the task of one connection or request. A panic ends only that task,
    /// so that a client cannot stop the server with it.
    pub fn spawn_isolated<F>(&self, task: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // Boxed, so that Tokio's task code is compiled per output type, not per future type.
        self.tasks.spawn::<BoxFuture<'static, F::Output>>(Box::pin(task))
    }

    /// The owner of the server must stop it when this is raised. Children share it.
    pub fn panics(&self) -> &PanicAlarm {
        &self.panics
    }

    /// Gives the signal. Further calls have no effect.
    pub fn stop(&self) {
        self.token.cancel();
    }

    pub fn is_stopping(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Completes when the signal is given.
    pub async fn stopped(&self) {
        self.token.cancelled().await;
    }

    /// Runs `future` until it completes, or drops it at the signal and returns `None`. It does not
    /// start once the signal is given. If both happen while it waits, its result counts.
    ///
    /// Work that the future has handed to another task or thread continues.
    pub fn run_until_stopped<F: Future>(
        &self,
        future: F,
    ) -> impl Future<Output = Option<F::Output>> {
        // An `async fn` would need room for the future twice, in the task of each connection.
        future.with_cancellation_token(&self.token)
    }

    /// A separate signal for a part that may stop earlier. The parent's signal stops it too, but
    /// the parent's `finish` does not wait for the child's tasks.
    pub fn child(&self) -> Self {
        Self {
            token: self.token.child_token(),
            tasks: TaskTracker::new(),
            panics: self.panics.clone(),
        }
    }

    /// Gives the signal and waits at most `timeout` for the tasks. Returns whether all have
    /// finished.
    pub async fn finish(&self, timeout: Duration) -> bool {
        self.stop();
        self.tasks.close();
        tokio::time::timeout(timeout, self.tasks.wait()).await.is_ok()
    }
}

/// Completes at the first SIGINT or SIGTERM after this call, even one that arrives before the
/// future is first polled. A server calls it before it says that it is ready, since a script may
/// stop it right then.
pub fn signalled() -> impl Future<Output = std::io::Result<()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    async move {
        let (mut interrupt, mut terminate) = (interrupt?, terminate?);
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    #[tokio::test]
    async fn a_signal_before_the_first_poll_is_not_missed() {
        let signalled = super::signalled();
        kill_process(getpid(), Signal::TERM).unwrap();
        signalled.await.unwrap();
    }

    #[tokio::test]
    async fn a_future_runs_until_the_signal_and_does_not_start_after_it() {
        let shutdown = super::Shutdown::new();
        assert_eq!(shutdown.run_until_stopped(async { 1 }).await, Some(1));
        let stopping = async {
            shutdown.stop();
            std::future::pending::<()>().await;
        };
        assert_eq!(shutdown.run_until_stopped(stopping).await, None);
        // So a loop ends although its future is always ready.
        assert_eq!(shutdown.run_until_stopped(async { 1 }).await, None);
    }

    #[tokio::test]
    async fn only_a_panic_of_a_task_that_is_not_isolated_raises_the_alarm() {
        let shutdown = super::Shutdown::new();
        shutdown.spawn(async {}).await.unwrap();
        let cancelled = shutdown.spawn(std::future::pending::<()>());
        cancelled.abort();
        assert_eq!(crate::panics::propagate(cancelled.await), None);
        shutdown.spawn_isolated(async { panic!("in a request") }).await.unwrap_err();
        shutdown.panics().check().unwrap();

        shutdown.child().spawn(async {
            crate::panics::propagate::<()>(tokio::spawn(async { panic!("in a round") }).await)
        });
        let message = shutdown.panics().raised().await.to_string();
        assert!(message.contains(file!()), "{message}");
    }
}
