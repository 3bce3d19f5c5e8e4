//! Searches for the runs that find a deliberate mistake.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_coordinator::consensus::raft::seeded_bugs::EARLY_MEMBERSHIP_CHANGES;

use crate::bugs::Bug;
use crate::plan::Size;
use crate::run::{Failure, Search, search};

/// The result of searching for a mistake.
#[derive(Clone, Debug)]
pub struct Found {
    /// The run that found it, if any.
    pub failure: Option<Failure>,
    /// Number of seeds that were run.
    pub seeds: u64,
    pub took: Duration,
}

/// Runs the seeds from 1 to `count` until one fails.
pub fn search_for(bug: Bug, jobs: usize, count: u64) -> Found {
    // The product makes this one itself, in builds with the feature `seeded-bugs`.
    EARLY_MEMBERSHIP_CHANGES.store(bug == Bug::EarlyMembershipChange, Ordering::SeqCst);
    let started = Instant::now();
    let summary = search(
        Search {
            first: 1,
            count,
            jobs,
            size: Size::Full,
            until: None,
            failures_max: 1,
            bug: Some(bug),
        },
        |_, _| (),
        |_| (),
    );
    EARLY_MEMBERSHIP_CHANGES.store(false, Ordering::SeqCst);
    let failure = summary.failures.into_iter().next();
    let seeds = summary.passed + u64::from(failure.is_some());
    Found { failure, seeds, took: started.elapsed() }
}
