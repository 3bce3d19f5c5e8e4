//! Moves replicas between the log directories of this broker (AlterReplicaLogDirs). A single thread
//! copies one piece of each replica in turn, and ends when nothing is left to move.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_common::clock::Clock;
use ottla_storage::cleaner::pace::Allowance;
use ottla_storage::log_manager::LogManager;
use parking_lot::{Condvar, Mutex};
use tracing::{error, warn};

use super::partition::{MoveStep, Partition};

/// The maximum copy rate in bytes per second (`replica.alter.log.dirs.io.max.bytes.per.second`).
pub(crate) type RateSource = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The longest wait before the rate is read again.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The rate limit of the copies, as long as the configured rate stays the same.
struct Pace {
    bytes_per_second: u64,
    allowance: Allowance,
}

impl Pace {
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, allowance: Allowance::new(bytes_per_second) }
    }
}

#[derive(Default)]
struct State {
    queue: VecDeque<Weak<Partition>>,
    /// Whether the thread exists. It clears this under the same lock under which it finds the queue
    /// empty, so `add` never queues for a thread that is ending.
    is_running: bool,
    is_stopping: bool,
}

pub(crate) struct LogDirMoves {
    logs: Arc<LogManager>,
    rate: RateSource,
    clock: Clock,
    state: Mutex<State>,
    changed: Condvar,
}

impl LogDirMoves {
    pub(crate) fn new(logs: Arc<LogManager>, rate: RateSource) -> Arc<Self> {
        let clock = Clock::system();
        Arc::new(Self { logs, rate, clock, state: Mutex::default(), changed: Condvar::new() })
    }

    /// Queues a replica after [`LogManager::begin_move`], or one whose move was interrupted by a
    /// restart.
    pub(crate) fn add(self: &Arc<Self>, partition: &Arc<Partition>) {
        let mut state = self.state.lock();
        let is_known = |known: &Weak<Partition>| known.as_ptr() == Arc::as_ptr(partition);
        if state.is_stopping || state.queue.iter().any(is_known) {
            return;
        }
        state.queue.push_back(Arc::downgrade(partition));
        if state.is_running {
            return;
        }
        let moves = self.clone();
        let thread = std::thread::Builder::new().name("log-dir-moves".to_owned());
        match thread.spawn(move || moves.run()) {
            Ok(_) => state.is_running = true,
            Err(error) => error!(%error, "cannot start a thread to move replicas"),
        }
    }

    /// Stops the thread. Unfinished moves resume at the next start.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopping = true;
        self.changed.notify_all();
        while state.is_running {
            self.changed.wait(&mut state);
        }
    }

    fn run(&self) {
        let _guard = self.logs.panics().guard();
        let mut pace = Pace::new(u64::MAX);
        while let Some(next) = self.next() {
            let Some(partition) = next.upgrade() else { continue };
            let name = partition.topic_partition();
            let copied = match partition.continue_move() {
                Ok(MoveStep::Copied(copied)) => copied as u64,
                Ok(MoveStep::Done | MoveStep::CalledOff) => continue,
                // The broker is stopping, or the log was deleted.
                Err(error) if partition.log().local().is_closed() => {
                    warn!(partition = %name, %error, "moving to another directory was interrupted");
                    continue;
                }
                Err(error) => {
                    error!(partition = %name, %error, "cannot move to another directory");
                    if let Err(error) = self.logs.abandon_move(name) {
                        error!(partition = %name, %error, "cannot delete the unfinished copy");
                    }
                    continue;
                }
            };
            self.state.lock().queue.push_back(next);
            self.pay(copied, &mut pace);
        }
    }

    /// Waits for as long as copying this many bytes takes at the current rate.
    fn pay(&self, copied: u64, pace: &mut Pace) {
        let mut owed = copied;
        loop {
            let current = (self.rate)();
            if current != pace.bytes_per_second {
                *pace = Pace::new(current);
            }
            let wait_micros = pace.allowance.spend(owed, self.clock.monotonic_micros());
            owed = 0;
            if wait_micros == 0 || !self.wait(Duration::from_micros(wait_micros)) {
                return;
            }
        }
    }

    fn next(&self) -> Option<Weak<Partition>> {
        let mut state = self.state.lock();
        let next = if state.is_stopping { None } else { state.queue.pop_front() };
        if next.is_none() {
            state.is_running = false;
            self.changed.notify_all();
        }
        next
    }

    /// Waits for at most [`WAIT_MAX`]. Returns `false` if the broker is stopping.
    fn wait(&self, duration: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.is_stopping {
            self.changed.wait_for(&mut state, duration.min(WAIT_MAX));
        }
        !state.is_stopping
    }
}
