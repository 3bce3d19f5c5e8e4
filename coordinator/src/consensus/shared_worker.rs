//! A worker that handles the jobs of a [`Mailbox`], on its own thread or *inline*: on a thread that
//! has just queued a short job, since waking a thread takes longer than such a job.
//!
//! Jobs are taken from the mailbox only under the worker's lock, so they run in order.

use std::ops::ControlFlow;
use std::sync::TryLockError;

// `tests/mailbox.rs` compiles this file with the locks of loom.
use super::locks::Mutex;
use super::mailbox::Mailbox;

pub(crate) trait Worker {
    type Job;

    /// Whether these jobs may run inline. A job that stops the worker must not: the worker's own
    /// thread would go on sleeping.
    fn is_short(&self, jobs: &[Self::Job]) -> bool;

    /// Runs the jobs, which may be none. Returns false if the worker has ended.
    fn work(&mut self, jobs: Vec<Self::Job>) -> bool;
}

/// See the module documentation.
pub(crate) struct SharedWorker<W: Worker> {
    jobs: Mailbox<W::Job>,
    state: Mutex<State<W>>,
}

struct State<W> {
    /// `None` once its own thread has taken it back.
    worker: Option<W>,
    /// If the worker fails inline, its own thread finds that here when it next wakes.
    has_ended: bool,
}

impl<W: Worker> SharedWorker<W> {
    pub(crate) fn new(worker: W, jobs: Mailbox<W::Job>) -> Self {
        Self { jobs, state: Mutex::new(State { worker: Some(worker), has_ended: false }) }
    }

    /// For the worker's own thread: runs the queued jobs. Breaks with the worker if it has ended.
    /// Panics if the worker has panicked on another thread.
    pub(crate) fn run(&self) -> ControlFlow<Option<W>> {
        let Ok(mut state) = self.state.lock() else { panic!("an inline job has panicked") };
        let State { worker, has_ended } = &mut *state;
        *has_ended = *has_ended || !worker.as_mut().is_some_and(|w| w.work(self.jobs.take_now()));
        if *has_ended { ControlFlow::Break(worker.take()) } else { ControlFlow::Continue(()) }
    }

    /// Runs the queued jobs here if they are short, and else wakes the worker's own thread. Never
    /// waits for the worker.
    pub(crate) fn run_inline(&self) {
        match self.state.try_lock() {
            // The thread that has the lock looks into the mailbox after it has released it: its own
            // thread before it sleeps, any other with the `wake` below.
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(_)) => {}
            Ok(mut state) => {
                if let State { worker: Some(worker), has_ended: has_ended @ false } = &mut *state
                    && let Some(jobs) = self.jobs.take_if(|jobs| worker.is_short(jobs))
                {
                    *has_ended = !worker.work(jobs);
                }
            }
        }
        self.jobs.wake();
    }
}
