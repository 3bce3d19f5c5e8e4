//! The invariants of replication.

use super::*;

impl ReplicationWorld {
    /// The leader is in the ISR, every member of the ISR or ELR is a replica and occurs once, and
    /// the leader epoch increases by at most one, and by exactly one if the leader changes. A
    /// mirror raises it by more, and so does a log that is ahead of the tree.
    pub(super) fn check_state(&mut self, state: &PartitionState) {
        let before = &self.tree.state;
        let is_replica = |id: &BrokerId| self.brokers.iter().any(|broker| broker.id == *id);
        let all = || state.isr.iter().chain(&state.elr);
        let is_well_formed = all().all(is_replica)
            && all().collect::<BTreeSet<_>>().len() == state.isr.len() + state.elr.len()
            && state.leader.is_none_or(|leader| state.isr.contains(&leader));
        let rises = state.leader_epoch - before.leader_epoch;
        let is_raise = rises > 1 && (self.mirror.is_some() || self.accidents.is_some());
        let is_step = rises == 1 || is_raise || (rises == 0 && state.leader == before.leader);
        if !is_well_formed || !is_step {
            let what = format!("{before:?} is followed by {state:?}");
            self.violation = Some(BrokenInvariant { invariant: "states are well formed", what });
        }
    }

    /// Only replicas that must have all committed records are elected, unless the logs are
    /// compared.
    pub(super) fn check_election(&mut self, state: &PartitionState) {
        let before = &self.tree.state;
        let is_clean = |id: &BrokerId| before.isr.contains(id) || before.elr.contains(id);
        if !state.isr.iter().all(is_clean) && self.accidents.is_none() {
            let what = format!("{before:?} is followed by {state:?}");
            self.violation = Some(BrokenInvariant { invariant: "elections are clean", what });
        }
    }

    /// Healthy followers stay in the ISR.
    pub(super) fn check_proposal(&self, proposal: &Proposal) -> Result<(), BrokenInvariant> {
        if self.is_calm && !proposal.leaving.is_empty() {
            let what = format!("{:?} are to leave: {}", proposal.leaving, self.summary());
            return Err(BrokenInvariant { invariant: "no ISR shrinks without a fault", what });
        }
        Ok(())
    }

    /// Advances a leader's high watermark. It never goes back, and at each offset all readers of
    /// all leaders see the same record.
    pub(super) fn commit(&mut self, at: usize, offset: usize) -> Result<(), BrokenInvariant> {
        let broker = &mut self.brokers[at];
        let (id, known) = (broker.id, broker.log.high_watermark);
        if offset < known {
            let what = format!("{id} goes back from {known} to {offset}");
            return Err(BrokenInvariant { invariant: "the high watermark never goes back", what });
        }
        broker.log.high_watermark = offset;
        let records = &self.brokers[at].log.records;
        for (place, record) in records.iter().enumerate().take(offset).skip(known) {
            match self.seen.get(place) {
                // A deposed leader may learn late that records were committed before their cut.
                Some(_) if self.is_given_up(record.value) => {}
                Some(value) if self.is_given_up(*value) => self.seen[place] = record.value,
                Some(value) if *value != record.value => {
                    let what = format!("{id} shows {} at {place}, not {value}", record.value);
                    return Err(BrokenInvariant { invariant: "all readers see the same", what });
                }
                Some(_) => {}
                None => self.seen.push(record.value),
            }
        }
        Ok(())
    }

    /// Runs after every event, and looks only at the last `BATCH` acknowledged records.
    pub(super) fn check(&self) -> Result<(), BrokenInvariant> {
        // Every replica in the ISR or the ELR has all acknowledged records on its disk.
        let PartitionState { isr, elr, .. } = &self.tree.state;
        for id in isr.iter().chain(elr) {
            let broker = self.brokers.iter().find(|broker| broker.id == *id);
            let Some(broker) = broker.filter(|broker| !broker.has_lost_disk) else { continue };
            for (offset, value) in self.acknowledged.iter().rev().take(BATCH) {
                let place = usize::try_from(*offset).unwrap_or(usize::MAX);
                let held = broker.log.records.get(place).map(|record| record.value);
                if (held != Some(*value) || place >= broker.log.flushed)
                    && !self.is_given_up(*value)
                {
                    let what = format!(
                        "{id} is in the ISR {isr:?} or the ELR {elr:?} but has {held:?} at \
                         {offset} instead of {value}, {} on disk",
                        broker.log.flushed
                    );
                    return Err(BrokenInvariant {
                        invariant: "the ISR has what is committed",
                        what,
                    });
                }
            }
        }
        Ok(())
    }

    /// Runs once, after a period without faults. By then the partition must have recovered: it has
    /// a leader with all acknowledged records, and all replicas are in sync with equal logs.
    pub(super) fn check_end(&self) -> Result<(), BrokenInvariant> {
        let fail = |invariant, what: String| Err(BrokenInvariant { invariant, what });
        for one in &self.brokers {
            for other in &self.brokers {
                let pairs = one.log.records.iter().zip(&other.log.records).enumerate();
                for (offset, (a, b)) in pairs {
                    if a.epoch == b.epoch && a.value != b.value {
                        let what =
                            format!("{} and {} differ at {offset}: {a:?}, {b:?}", one.id, other.id);
                        return fail("one record per offset and epoch", what);
                    }
                }
            }
        }
        let state = &self.tree.state;
        if state.isr.is_empty() && state.elr.is_empty() {
            // Every in-sync replica lost its disk, so nothing is guaranteed.
            return Ok(());
        }
        let Some(leader) = self.brokers.iter().find(|broker| Some(broker.id) == state.leader)
        else {
            return fail("a leader in the end", format!("the partition has no leader: {state:?}"));
        };
        for (offset, value) in &self.acknowledged {
            let place = usize::try_from(*offset).unwrap_or(usize::MAX);
            let held = leader.log.records.get(place).map(|record| record.value);
            if held != Some(*value) && !self.is_given_up(*value) {
                let what = format!("{value} was acknowledged at {offset}, but {held:?} is there");
                return fail("acknowledged records are kept", what);
            }
        }
        if state.isr.len() != self.brokers.len() {
            return fail("every replica is in sync in the end", self.summary());
        }
        let whole = |broker: &Broker| broker.log.records == leader.log.records;
        if !self.brokers.iter().all(whole) {
            return fail("the logs are equal in the end", self.summary());
        }
        Ok(())
    }

    /// The partition's state and every broker's log.
    pub(super) fn summary(&self) -> String {
        let logs = self.brokers.iter().map(|broker| {
            let role = match &broker.role {
                Role::Leader { leadership, .. } => format!("leads {}", leadership.leader_epoch()),
                Role::Follower { epoch, leader } => format!("follows {leader:?} in {epoch}"),
            };
            let (log, last) = (&broker.log, broker.log.records.last().map(|last| last.epoch));
            format!(
                "{} {role}: end {}, flushed {}, high watermark {}, epochs {:?}, last {last:?}",
                broker.id,
                log.end(),
                log.flushed,
                log.high_watermark,
                log.epochs.entries(),
            )
        });
        format!("{:?}; {}", self.tree.state, logs.collect::<Vec<_>>().join("; "))
    }
}
