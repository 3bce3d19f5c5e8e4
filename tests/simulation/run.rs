//! Runs seeds, one at a time or in parallel, and collects their failures.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::bugs::Bug;
use crate::invariants::{Violation, violation};
use crate::plan::{Plan, Size};
use crate::world::World;
use crate::{restored, slowness};

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    pub events: u64,
    pub committed: u64,
    /// Terms that had a leader.
    pub terms: u64,
    /// Client requests that were answered.
    pub answered: u64,
}

/// A run that violated an invariant.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    pub violation: Violation,
}

/// Runs a seed, with a deliberate mistake or without.
///
/// # Errors
/// The first violated invariant.
pub fn run(seed: u64, size: Size, bug: Option<Bug>) -> Result<Figures, Violation> {
    let mut world = World::new(Plan { bug, ..Plan::new(seed, size) }, false);
    let outcome = play(&mut world);
    outcome.map(|()| Figures {
        events: world.events,
        committed: world.oracle.committed.last(),
        terms: world.oracle.elections.terms() as u64,
        answered: world.clients.iter().map(|client| client.answered).sum(),
    })
}

/// Runs a seed again with its trace switched on. Returns the last lines of the trace and the
/// violated invariant, if any. `has_messages` includes the messages between members.
pub fn trace(
    seed: u64,
    size: Size,
    lines: usize,
    has_messages: bool,
) -> (Vec<String>, Option<Violation>) {
    let mut world = World::new(Plan::new(seed, size), true);
    world.trace.has_messages = has_messages;
    let outcome = play(&mut world);
    (world.trace.tail(lines).cloned().collect(), outcome.err())
}

fn play(world: &mut World) -> Result<(), Violation> {
    let played = catch_unwind(AssertUnwindSafe(|| {
        world.run_until(world.plan.faults_us)?;
        world.finish()?;
        slowness::check(world)?;
        restored::check(world)
    }));
    played.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(violation("panic", text.unwrap_or_default()))
    })
}

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    pub passed: u64,
    /// In the order of their seeds.
    pub failures: Vec<Failure>,
    /// Sums over the seeds that passed.
    pub figures: Figures,
    pub took: Duration,
    /// The slowest seed and how long it took.
    pub slowest: (u64, Duration),
}

/// Which seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    pub first: u64,
    pub count: u64,
    /// Seeds to run in parallel.
    pub jobs: usize,
    pub size: Size,
    /// Start no new seed after this time.
    pub until: Option<Instant>,
    /// Stop after this many failures.
    pub failures_max: usize,
    /// The deliberate mistake to make.
    pub bug: Option<Bug>,
}

/// Runs many seeds. Calls `progress` after every 100 seeds and `failed` for each failure.
pub fn search(
    search: Search,
    progress: impl Fn(u64, Duration) + Sync,
    failed: impl Fn(&Failure) + Sync,
) -> Summary {
    let started = Instant::now();
    let next = AtomicU64::new(search.first);
    let summary = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..search.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let is_over = search.until.is_some_and(|until| Instant::now() >= until);
                    let is_last = seed >= search.first.saturating_add(search.count);
                    let is_enough = summary.lock().failures.len() >= search.failures_max;
                    if is_last || is_over || is_enough {
                        return;
                    }
                    let began = Instant::now();
                    let outcome = run(seed, search.size, search.bug);
                    let took = began.elapsed();
                    let mut summary = summary.lock();
                    if took > summary.slowest.1 {
                        summary.slowest = (seed, took);
                    }
                    match outcome {
                        Ok(figures) => {
                            summary.passed += 1;
                            summary.figures.add(figures);
                        }
                        Err(violation) => {
                            let failure = Failure { seed, violation };
                            failed(&failure);
                            summary.failures.push(failure);
                        }
                    }
                    let done = summary.passed + summary.failures.len() as u64;
                    if done.is_multiple_of(100) {
                        progress(done, started.elapsed());
                    }
                }
            });
        }
    });
    let mut summary = summary.into_inner();
    summary.failures.sort_by_key(|failure| failure.seed);
    summary.took = started.elapsed();
    summary
}

impl Figures {
    fn add(&mut self, other: Self) {
        self.events += other.events;
        self.committed += other.committed;
        self.terms += other.terms;
        self.answered += other.answered;
    }
}
