//! What a stalled member does (see `consensus/stall.rs`): it disconnects its clients, so that they
//! move to another member, and `open_session` refuses new ones.

use super::Service;
use crate::watches::ConnectionKind;

const PROBLEM_KEY: &str = "stalled";

const PROBLEM: &str = "this member is stalled: it does not keep up with the ensemble, and serves \
                       no clients until it has caught up. Check its disk";

impl Service {
    /// Must be called every tick.
    pub(super) fn check_stall(&self) {
        let problems = &self.options.metrics.problems;
        if !self.ensemble.is_stalled() {
            if problems.clear(PROBLEM_KEY) {
                tracing::info!("this member has caught up, and serves clients again");
            }
            return;
        }
        if problems.set(PROBLEM_KEY, PROBLEM) {
            tracing::warn!("{PROBLEM}");
        }
        // On every tick, since a session that was being opened may be granted late.
        self.live.disconnect_all(ConnectionKind::Native);
        self.live.disconnect_all(ConnectionKind::ZooKeeper);
    }
}
