//! The invariants of damage and repair, and the violations that an [`OpenFault`] explains.

use std::ops::Range;

use ottla_broker::replication::rules::repair::SharedRecord;

use super::*;

const ALL_INTACT: &str = "all are intact in the end";
const ONLY_LOST: &str = "only lost records are given up";

impl BrokenInvariant {
    pub(super) fn is_about_catching_up(&self) -> bool {
        ["every replica is in sync in the end", "the logs are equal in the end"]
            .contains(&self.invariant)
    }
}

impl ReplicationWorld {
    /// Whether another replica has an intact copy of this broker's record.
    pub(super) fn has_other_copy(&self, at: usize, offset: usize) -> bool {
        (0..self.brokers.len()).any(|other| self.has_copy(other, at, offset))
    }

    fn has_copy(&self, other: usize, at: usize, offset: usize) -> bool {
        let value = |at: usize| self.brokers[at].log.records.get(offset).map(|record| record.value);
        other != at
            && value(other) == value(at)
            && !self.brokers[other].log.damage.contains_key(&offset)
    }

    fn violate(&mut self, at: usize, invariant: &'static str, what: &str) {
        let what = format!("{} {what}", self.brokers[at].id);
        self.violation = Some(BrokenInvariant { invariant, what });
    }

    pub(super) fn check_received(&mut self, at: usize, batches: &Batches) {
        if batches.damage.values().any(|damage| damage.stops_readers()) {
            self.violate(at, "known damage is never sent", &format!("receives {batches:?}"));
        }
    }

    pub(super) fn check_accepted(&mut self, at: usize, batches: &Batches) {
        if batches.has_bad_checksum() {
            self.violate(at, "damage never spreads", &format!("accepts {batches:?}"));
        }
    }

    pub(super) fn check_history(&mut self, at: usize, offset: usize, copied: &[Record]) {
        let own = &self.brokers[at].log.records[offset..offset + copied.len()];
        if own.iter().zip(copied).any(|(own, copy)| own.value != copy.value) {
            let what = format!("writes {copied:?} over {own:?} at {offset}");
            self.violate(at, "a repair keeps the log's history", &what);
        }
    }

    /// No acknowledged record is given up while a replica has it intact.
    pub(super) fn check_dropped(&mut self, at: usize, mut offsets: Range<usize>) {
        let records = &self.brokers[at].log.records;
        let is_needed = |&offset: &usize| {
            self.acknowledged.get(&(offset as i64)) == Some(&records[offset].value)
                && self.has_other_copy(at, offset)
        };
        if let Some(offset) = offsets.find(is_needed) {
            self.violate(at, ONLY_LOST, &format!("gives up {offset}"));
        }
    }

    /// For a range that was not repaired although a part of it is intact elsewhere.
    pub(super) fn explain_refusals(
        &mut self,
        at: usize,
        offsets: Range<usize>,
        shared: SharedRecord,
    ) {
        let is_whole = |other| offsets.clone().all(|offset| self.has_copy(other, at, offset));
        if !(0..self.brokers.len()).any(is_whole) {
            self.meet(OpenFault::PartialCopy);
        } else if shared.offset == offsets.end as i64 {
            self.meet(OpenFault::UnsharedEpoch);
        }
    }

    /// After a period without faults, only records without any intact copy are still damaged.
    pub(super) fn check_repaired(&mut self) -> Result<(), BrokenInvariant> {
        for at in 0..self.brokers.len() {
            let id = self.brokers[at].id;
            let mut ranges = self.brokers[at].log.damaged_ranges();
            ranges.retain(|(_, damage)| *damage != Damage::Missing);
            for (range, damage) in ranges {
                if range.clone().any(|offset| self.has_other_copy(at, offset)) {
                    let what = format!("{id} has {damage:?} at {range:?}: {}", self.summary());
                    let shared = self.brokers[at].log.request(range.clone(), damage).shared;
                    self.explain_refusals(at, range, shared);
                    return Err(BrokenInvariant { invariant: ALL_INTACT, what });
                }
                let waits = |broker: &Broker| range.contains(&broker.log.records.len());
                if self.tree.state.leader == Some(id) && self.brokers.iter().any(waits) {
                    self.meet(OpenFault::BlockedFetch);
                }
            }
        }
        Ok(())
    }

    pub(super) fn meet(&mut self, fault: OpenFault) {
        if !self.open_faults.contains(&fault) {
            self.open_faults.push(fault);
            self.trace(|| format!("the run meets the open fault {fault:?}"));
        }
    }

    /// Lets a run pass whose violation an open fault explains, unless that fault is searched for.
    pub(super) fn excuse(&mut self, violation: BrokenInvariant) -> Result<(), BrokenInvariant> {
        let is_stuck = violation.is_about_catching_up();
        let explains = |fault: &OpenFault| match fault {
            OpenFault::HiddenEpoch => true,
            OpenFault::PartialCopy | OpenFault::UnsharedEpoch => {
                [ALL_INTACT, ONLY_LOST].contains(&violation.invariant)
            }
            OpenFault::WidenedCut => {
                !is_stuck && ![ALL_INTACT, ONLY_LOST].contains(&violation.invariant)
            }
            OpenFault::BlockedCut | OpenFault::BlockedFetch => is_stuck,
        };
        self.excused_by = self.open_faults.iter().copied().rfind(explains);
        if self.excused_by.is_none_or(|fault| self.has_bug(ReplicationBug::Open(fault))) {
            return Err(violation);
        }
        self.trace.push(format!("excused: {}: {}", violation.invariant, violation.what));
        Ok(())
    }
}
