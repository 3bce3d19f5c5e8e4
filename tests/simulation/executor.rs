//! A deterministic executor for the tasks of one simulated coordinator member. It runs them in one
//! thread and polls ready tasks in spawn order, so that the result does not depend on the order of
//! wake-ups.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use ottla_coordinator::requests::tasks;
use parking_lot::Mutex;

/// A run that needs this many polls counts as a livelock and panics.
const POLLS_MAX: usize = 100_000;

/// The tasks of one member process.
#[derive(Default)]
pub struct Tasks {
    tasks: BTreeMap<u64, Task>,
    spawned: u64,
    ready: Arc<Mutex<BTreeSet<u64>>>,
    /// Tasks spawned through [`Tasks::handle`], possibly during a poll. `run` adopts them.
    arriving: Arc<Mutex<Vec<tasks::Task>>>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
}

struct TaskWaker {
    task: u64,
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.task);
    }
}

impl Tasks {
    /// Adds a task, to be polled from the next [`Tasks::run`] on.
    pub fn spawn(&mut self, future: impl Future<Output = ()> + 'static) {
        self.spawned += 1;
        let task = self.spawned;
        let waker = Waker::from(Arc::new(TaskWaker { task, ready: Arc::clone(&self.ready) }));
        self.tasks.insert(task, Task { future: Box::pin(future), waker });
        self.ready.lock().insert(task);
    }

    /// Lets the product's code spawn tasks here.
    pub fn handle(&self) -> tasks::Tasks {
        let arriving = Arc::clone(&self.arriving);
        tasks::Tasks::new(move |task| arriving.lock().push(task))
    }

    /// Polls until no task is ready. Returns whether any was.
    pub fn run(&mut self) -> bool {
        for polls in 0..POLLS_MAX {
            let arriving = std::mem::take(&mut *self.arriving.lock());
            arriving.into_iter().for_each(|task| self.spawn(task));
            let next = self.ready.lock().pop_first();
            let Some(number) = next else { return polls > 0 };
            // A waker can outlive its task, and a finished future must not be polled again.
            let Some(task) = self.tasks.get_mut(&number) else { continue };
            let mut context = Context::from_waker(&task.waker);
            if let Poll::Ready(()) = task.future.as_mut().poll(&mut context) {
                self.tasks.remove(&number);
            }
        }
        panic!("the tasks of a member keep waking each other: {POLLS_MAX} polls");
    }
}
