//! Decides on which thread the driver runs. Its own thread keeps the time and does long work. A
//! short message of another member, the end of a flush or a client's request is handled inline, on
//! the thread that brings it, and often applied there too. A client that waits for each write gets
//! a quarter more of them done that way.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::apply::ApplyRunner;
use super::driver::Driver;
use super::jobs::{ApplyQueue, Event, Inline, RunInline};
use super::mailbox::Mailbox;
use super::shared_worker::SharedWorker;

/// See the module documentation.
pub(crate) struct EventLoop {
    events: Mailbox<Event>,
    driver: SharedWorker<Driver>,
    tick: Duration,
    /// The driver queues jobs here without waking the apply thread, so each of its rounds must be
    /// followed by a wake-up, or by running them inline.
    to_apply: ApplyQueue,
    applier: Arc<SharedWorker<ApplyRunner>>,
}

impl EventLoop {
    pub(crate) fn new(driver: Driver, applier: Arc<SharedWorker<ApplyRunner>>) -> Self {
        let (events, to_apply) = (driver.mailbox.clone(), driver.applier.queue().clone());
        let tick = driver.tick;
        Self { driver: SharedWorker::new(driver, events.clone()), events, tick, to_apply, applier }
    }

    /// The driver's own thread. Runs until the driver is stopped or the disk fails.
    pub(crate) fn run(&self) {
        let mut next_tick = Instant::now();
        loop {
            self.events.wait_at_most(next_tick.saturating_duration_since(Instant::now()));
            if Instant::now() >= next_tick {
                next_tick = Instant::now() + self.tick;
                self.events.send_deferred(Event::Tick);
            }
            match self.driver.run() {
                ControlFlow::Continue(()) => self.to_apply.wake(),
                ControlFlow::Break(Some(driver)) => return driver.finish(),
                ControlFlow::Break(None) => return,
            }
        }
    }
}

impl RunInline for EventLoop {
    fn run_inline(&self, inline: Inline) {
        let run = || {
            self.driver.run_inline();
            match inline {
                Inline::Driver => self.to_apply.wake(),
                Inline::DriverAndApply => self.applier.run_inline(),
            }
        };
        // The caller's thread or task has duties of its own, and may be needed to stop the member.
        // If it was the driver that panicked, the event only wakes its thread, which then ends.
        if catch_unwind(AssertUnwindSafe(run)).is_err() {
            self.events.send(Event::Failed(Arc::from("raft or the state machine has panicked")));
        }
    }
}
