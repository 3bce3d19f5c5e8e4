//! Faults in clients' requests. A test's [`rules`] name them, [`chaos`] chooses them from a seed,
//! and each broker's [`injector`] carries them out.

pub(crate) mod chaos;
mod errors;
pub(crate) mod facts;
pub(crate) mod injector;
pub(crate) mod rule_spec;
pub(crate) mod rules;
pub(crate) mod strikes;

use std::sync::Arc;

use chaos::Chaos;
use rules::Rules;

/// What all brokers share, so that requests count across the cluster.
pub(crate) struct Faults {
    pub rules: Rules,
    pub chaos: Option<Chaos>,
    /// Held while chaos or the test changes a broker or a leader.
    pub disturbing: Arc<tokio::sync::Mutex<()>>,
}

impl Faults {
    pub(crate) fn new(chaos: Option<Chaos>) -> Self {
        Self { rules: Rules::default(), chaos, disturbing: Arc::default() }
    }
}
