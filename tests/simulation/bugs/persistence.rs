//! Injects deliberate bugs that the simulator must detect: a member is notified that its writes are
//! durable while they still wait for the disk and would be lost in a crash. The simulated cluster
//! calls `report_early` whenever a member has issued new jobs.

use ottla_coordinator::consensus::node::Input;

use super::Bug;
use crate::world::World;

/// `Input::Persisted` confirms all writes up to its number, so this confirms every pending write.
/// Not `u64::MAX`, because the node adds 1 to it.
const ALL_WRITES: u64 = u64::MAX - 1;

impl World {
    /// Reports a member's writes as durable too early, if this run injects one of these bugs.
    pub(crate) fn report_early(&mut self, id: u64) {
        let bug = self.plan.bug;
        let Some(process) = &self.member(id).process else { return };
        let has_entries = process.disk_jobs.iter().any(|job| !job.to_persist().is_empty());
        let leads = process.node().leads().is_some();
        let is_early = match bug {
            // Without entries, the writes are terms and votes.
            Some(Bug::VoteBeforePersist) => !has_entries,
            Some(Bug::LeaderCountsUnpersisted) => has_entries && leads,
            Some(Bug::AckBeforePersist) => has_entries && !leads,
            _ => false,
        };
        if is_early {
            process.stepped.input(Input::Persisted(ALL_WRITES));
        }
    }
}
