//! Measures how long partitions deliver nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Gaps of this length or more are logged, so that they can be compared with the servers' logs.
const LOGGED_FROM: Duration = Duration::from_millis(500);

/// The longest time between two events of the same partition.
pub(crate) struct Gaps {
    /// What is measured, for the log.
    name: &'static str,
    last_at: BTreeMap<i32, Instant>,
    longest: Duration,
}

impl Gaps {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, last_at: BTreeMap::new(), longest: Duration::ZERO }
    }

    /// Records that a partition acknowledged a record or returned records.
    pub(crate) fn note(&mut self, partition: i32) {
        let now = Instant::now();
        if let Some(last) = self.last_at.insert(partition, now) {
            let gap = now - last;
            if gap >= LOGGED_FROM {
                tracing::warn!(partition, ?gap, "a gap between {}", self.name);
            }
            self.longest = self.longest.max(gap);
        }
    }

    /// Returns the longest gap since the last call, in milliseconds, and counts gaps that have not
    /// ended yet.
    pub(crate) fn take_longest_ms(&mut self) -> f64 {
        let now = Instant::now();
        let lasting = self.last_at.values().map(|last| now - *last).max().unwrap_or_default();
        std::mem::take(&mut self.longest).max(lasting).as_secs_f64() * 1_000.0
    }
}
