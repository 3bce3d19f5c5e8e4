//! The last part of a run. The partition has recovered from the faults that pass; now comes one
//! that stays. While a majority of the replicas is healthy, writes have to go on.

use super::*;

/// By then writes must be acknowledged again: the longest restart, sessions that expire, and the
/// timeout of a disk.
const PAUSE_MAX: u64 = 2_000;

/// For how long the writes are then watched.
const WATCHED: u64 = 300;

impl ReplicationWorld {
    pub(super) fn end_badly(&mut self) -> Result<(), BrokenInvariant> {
        let leader = self.brokers.iter().position(|it| Some(it.id) == self.tree.state.leader);
        // Without one, every in-sync replica has lost its disk.
        let Some(leader) = leader else { return Ok(()) };
        let any = self.rng.usize(..self.brokers.len());
        let at = if self.rng.bool() { leader } else { any };
        (self.is_calm, self.writes_until) = (false, u64::MAX);
        match self.rng.u8(..7) {
            0 => return self.slow_down_all_disks(),
            1 => self.stall_disk(at, self.now + 100 * PAUSE_MAX),
            2 => self.lose_for_good(at),
            // Replicas that have lost records do not take over from a leader that runs.
            3 if at == leader && self.have_all_lost_records() => return Ok(()),
            3 => self.isolate(at),
            4 => return self.isolate_all(),
            _ => {
                self.lose_for_good(at);
                (0..self.brokers.len()).for_each(|at| self.crash(at, true));
            }
        }
        let is_healthy = |broker: &&Broker| !broker.is_gone && broker.log.missing.is_empty();
        let healthy = self.brokers.iter().filter(is_healthy).count();
        self.run_until(self.now + PAUSE_MAX)?;
        // A replica that has lost records leaves the ELR even if the only other member is gone.
        if 2 * healthy < self.brokers.len() && self.waits_for_operator() {
            return Ok(());
        }
        let before = self.acknowledged.len();
        let epoch = self.tree.state.leader_epoch;
        self.run_until(self.now + WATCHED)?;
        if self.acknowledged.len() == before {
            let what = format!("nothing is acknowledged: {}", self.summary());
            return Err(BrokenInvariant { invariant: "a healthy majority makes progress", what });
        }
        self.check_epoch(epoch, "the new leader stays")
    }

    /// Whether all members are gone, and a forced election would keep every acknowledged record.
    fn waits_for_operator(&self) -> bool {
        let PartitionState { isr, elr, .. } = &self.tree.state;
        let left = || self.brokers.iter().filter(|broker| !broker.is_gone);
        let longest = left().max_by_key(|broker| (broker.log.last_epoch(), broker.log.end()));
        let has_all = |broker: &Broker| {
            self.acknowledged.iter().all(|(offset, value)| {
                let held = broker.log.records.get(*offset as usize).map(|record| record.value);
                held == Some(*value) || self.is_given_up(*value)
            })
        };
        left().all(|broker| !isr.contains(&broker.id) && !elr.contains(&broker.id))
            && longest.is_some_and(has_all)
    }

    fn have_all_lost_records(&self) -> bool {
        self.brokers.iter().all(|broker| !broker.log.missing.is_empty())
    }

    fn isolate_all(&mut self) -> Result<(), BrokenInvariant> {
        let epoch = self.tree.state.leader_epoch;
        (0..self.brokers.len()).for_each(|at| self.isolate(at));
        self.run_until(self.now + PAUSE_MAX)?;
        self.check_epoch(epoch, "equally cut links move no leader")
    }

    fn lose_for_good(&mut self, at: usize) {
        let id = self.brokers[at].id;
        self.brokers[at].is_gone = true;
        self.crash(at, true);
        self.trace(|| format!("{id} never returns"));
    }

    fn slow_down_all_disks(&mut self) -> Result<(), BrokenInvariant> {
        let (slowness, epoch) = (self.rng.u64(STALL / 2..4 * STALL), self.tree.state.leader_epoch);
        self.trace(|| format!("all syncs take {slowness} ms longer"));
        self.brokers.iter_mut().for_each(|broker| broker.disk.slowness = slowness);
        self.run_until(self.now + PAUSE_MAX)?;
        self.check_epoch(epoch, "equally slow disks move no leader")
    }

    fn check_epoch(&self, epoch: i32, invariant: &'static str) -> Result<(), BrokenInvariant> {
        if self.tree.state.leader_epoch != epoch {
            let what = format!("epoch {epoch} has ended: {}", self.summary());
            return Err(BrokenInvariant { invariant, what });
        }
        Ok(())
    }
}
