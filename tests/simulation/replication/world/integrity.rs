//! The invariants of damage, accidents and repair.

use std::ops::Range;

use super::*;

impl ReplicationWorld {
    /// Whether another replica has an intact copy of this broker's record.
    pub(super) fn has_other_copy(&self, at: usize, offset: usize) -> bool {
        (0..self.brokers.len()).any(|other| self.has_copy(other, at, offset))
    }

    pub(super) fn has_copy(&self, other: usize, at: usize, offset: usize) -> bool {
        let value = |at: usize| self.brokers[at].log.records.get(offset).map(|record| record.value);
        other != at && value(other) == value(at) && self.brokers[other].log.is_readable(offset)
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
            self.violate(at, "only lost records are given up", &format!("gives up {offset}"));
        }
    }

    /// No topic here has retention, so a follower has no reason to delete an acknowledged record.
    pub(super) fn check_deleted(&mut self, at: usize, mut offsets: Range<usize>) {
        if let Some(offset) = offsets.find(|offset| self.serves_acknowledged(at, *offset)) {
            self.violate(at, "an accident costs no other copy", &format!("deletes {offset}"));
        }
    }

    fn serves_acknowledged(&self, at: usize, offset: usize) -> bool {
        let log = &self.brokers[at].log;
        log.is_readable(offset)
            && self.acknowledged.get(&(offset as i64)) == Some(&log.records[offset].value)
    }

    /// After accidents and a period without faults, every replica serves every acknowledged record.
    /// Returns false if the partition waits for an operator instead, because its last member lacks
    /// records and no other replica reaches its end. One copy of each record is enough then.
    pub(super) fn settle_accidents(&mut self) -> Result<bool, BrokenInvariant> {
        // A log that was cut at its start takes a while to fetch.
        let deadline = self.now + 10_000;
        while self.now < deadline && self.tree.state.isr.len() < self.brokers.len() {
            self.run_until(self.now + 1_000)?;
        }
        let PartitionState { leader, isr, elr, .. } = &self.tree.state;
        let is_member = |broker: &&Broker| isr.contains(&broker.id) || elr.contains(&broker.id);
        let mut members = self.brokers.iter().filter(is_member);
        let waits = leader.is_none() && members.all(|member| !member.log.missing.is_empty());
        let count = self.brokers.len();
        for (&offset, value) in &self.acknowledged {
            let copies = (0..count).filter(|at| self.serves_acknowledged(*at, offset as usize));
            let copies = copies.count();
            if copies < if waits { 1 } else { count } {
                let what =
                    format!("{copies} replicas have {value} at {offset}: {}", self.summary());
                return Err(BrokenInvariant {
                    invariant: "acknowledged records are readable",
                    what,
                });
            }
        }
        Ok(!waits)
    }

    /// After a period without faults, each damaged range begins with a record that has no intact
    /// copy. The operator gives those up by a restart, whose placeholders get back the others.
    pub(super) fn give_up_lost(&mut self) -> Result<(), BrokenInvariant> {
        let invariant = "all are intact in the end";
        for at in 0..self.brokers.len() {
            let mut ranges = self.brokers[at].log.damaged_ranges();
            ranges.retain(|(_, damage)| *damage == Damage::Known);
            for (range, _) in ranges {
                if self.has_other_copy(at, range.start) {
                    self.violate(at, invariant, &format!("has damage at {range:?}"));
                }
                let first = range.start;
                self.brokers[at].log.mark(range, Damage::Placeholder { first });
            }
            self.brokers[at].repair = None;
        }
        self.run_until(self.now + 3_000)?;
        if self.brokers.iter().any(|broker| broker.log.is_damaged()) {
            return Err(BrokenInvariant { invariant, what: self.summary() });
        }
        Ok(())
    }
}
