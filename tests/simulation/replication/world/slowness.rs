//! A part of some runs, after the partition has recovered from the faults: disks are slow, or disks
//! and brokers pause again and again, each time for less than any timeout. Writes have to continue,
//! and no replica that keeps up may stay out of sync.

use super::*;

/// One seed in this many has this part.
const SEEDS: u8 = 4;

/// The time from one pause to the next.
const PERIOD: u64 = STALL * 3 / 4;

/// For how many periods the trouble lasts before it is judged, and for how many it is then watched.
const PERIODS: u64 = 8;

/// What happens to a broker in each period.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    SlowDisk,
    PausingDisk,
    PausingBroker,
}

impl ReplicationWorld {
    pub(super) fn slow_down(&mut self) -> Result<(), BrokenInvariant> {
        if self.bug.is_some() || self.tree.state.leader.is_none() || self.rng.u8(..SEEDS) != 0 {
            return Ok(());
        }
        // In proportion to the timeout of a disk, as with the defaults.
        (self.is_calm, self.writes_until, self.lag_time_max) = (false, u64::MAX, 5 * STALL);
        let mut hit: Vec<usize> = (0..self.brokers.len()).collect();
        self.rng.shuffle(&mut hit);
        hit.truncate(self.rng.usize(1..=hit.len()));
        let troubles = [Trouble::SlowDisk, Trouble::PausingDisk, Trouble::PausingBroker];
        let trouble = troubles[self.rng.usize(..troubles.len())];
        self.trace(|| format!("{trouble:?} at the places {hit:?}"));
        let stalls_first = self.rng.bool();
        if stalls_first {
            self.stall_disk(hit[0], self.now + STALL * 3 / 2);
            self.run_until(self.now + STALL * 3 / 2)?;
        }
        self.endure(trouble, &hit)?;
        let before = self.acknowledged.len();
        self.endure(trouble, &hit)?;
        // A replica that has left joins when it keeps up with the others, which a slow one may not.
        let may_be_out = stalls_first && matches!(trouble, Trouble::SlowDisk);
        let invariant = if self.acknowledged.len() == before {
            Some("slow replicas make progress")
        } else {
            let is_out = self.tree.state.isr.len() < self.brokers.len();
            (is_out && !may_be_out).then_some("slow replicas are in sync")
        };
        if let Some(invariant) = invariant {
            return Err(BrokenInvariant { invariant, what: self.summary() });
        }
        self.brokers.iter_mut().for_each(|broker| broker.disk.slowness = 0);
        self.writes_until = self.now;
        self.run_until(self.now + 4 * STALL)?;
        self.lag_time_max = LAG;
        self.check_end()
    }

    fn endure(&mut self, trouble: Trouble, hit: &[usize]) -> Result<(), BrokenInvariant> {
        for _ in 0..PERIODS {
            for &at in hit {
                let until = self.now + self.rng.u64(STALL / 3..STALL / 2);
                match trouble {
                    Trouble::SlowDisk => {
                        self.brokers[at].disk.slowness = self.rng.u64(STALL / 4..STALL * 5 / 6);
                    }
                    Trouble::PausingDisk => self.stall_disk(at, until),
                    Trouble::PausingBroker => self.brokers[at].paused_until = until,
                }
            }
            self.run_until(self.now + PERIOD)?;
        }
        Ok(())
    }
}
