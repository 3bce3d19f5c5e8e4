//! Records rot, and a scrub, a follower or a start finds them. A damaged record keeps its value, so
//! that the invariants can tell which one it was; no simulated broker reads that value.
//!
//! Here records are missing only where a replica has given them up, and a start does nothing about
//! them: the replica keeps its log and its membership until an election. Runs with
//! [`accidents`](super::accidents) do what the product does. A lost end and compaction are not
//! simulated.

use std::ops::Range;

use super::*;

/// One seed in this many has damage.
const DAMAGE_SEEDS: u64 = 4;

/// Records in one segment.
const SEGMENT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Silent,
    /// Known until the process ends.
    Known,
    /// A start has replaced the range that begins at `first` by one empty batch.
    Placeholder {
        first: usize,
    },
    /// Given up, or gone with its leader epochs. Readers pass over it, and followers copy it.
    Missing,
}

impl Damage {
    pub(super) fn stops_readers(self) -> bool {
        matches!(self, Self::Known | Self::Placeholder { .. })
    }
}

/// Rates are in 256ths per tick of a broker.
#[derive(Clone, Copy)]
pub(super) struct DamageRates {
    rot: u8,
    scrubs: u8,
    /// The most records that rot together.
    length_max: usize,
    /// Whether the last intact copy of a record may rot that is committed or on the leader.
    hits_last_copy: bool,
}

impl DamageRates {
    /// Other bugs are searched without damage, which would only interrupt what they need.
    pub(super) fn draw(seed: u64, bug: Option<ReplicationBug>) -> Option<Self> {
        let mut rng = fastrand::Rng::with_seed(!seed);
        let is_wanted = bug.is_none_or(ReplicationBug::needs_damage);
        (is_wanted && seed % DAMAGE_SEEDS == 1).then(|| Self {
            rot: [1, 3, 10][rng.usize(..3)],
            scrubs: [2, 20, 120][rng.usize(..3)],
            length_max: [1, 3, 6][rng.usize(..3)],
            hits_last_copy: rng.u8(..4) == 0,
        })
    }
}

impl Log {
    pub(super) fn is_damaged(&self) -> bool {
        self.damage.values().any(|damage| damage.stops_readers())
    }

    /// Adjacent records with the same damage form one range.
    pub(super) fn damaged_ranges(&self) -> Vec<(Range<usize>, Damage)> {
        let mut ranges: Vec<(Range<usize>, Damage)> = Vec::new();
        for (&offset, &damage) in &self.damage {
            match ranges.last_mut() {
                Some((range, last)) if range.end == offset && *last == damage => range.end += 1,
                _ => ranges.push((offset..offset + 1, damage)),
            }
        }
        ranges
    }

    /// Finds the silent damage that overlaps `offsets`.
    pub(super) fn verify(&mut self, offsets: Range<usize>) {
        for (range, damage) in self.damaged_ranges() {
            if damage == Damage::Silent && range.start < offsets.end && offsets.start < range.end {
                self.mark(range, Damage::Known);
            }
        }
    }

    pub(super) fn give_up(&mut self, offset: usize) {
        self.damage.insert(offset, Damage::Missing);
        self.missing.push(OffsetRange { first: offset as i64, next: offset as i64 + 1 });
        self.missing.sort_by_key(|range| range.first);
    }

    pub(super) fn mark(&mut self, offsets: Range<usize>, damage: Damage) {
        self.damage.extend(offsets.map(|offset| (offset, damage)));
    }
}

impl ReplicationWorld {
    /// One tick of a broker's disk and scrub.
    pub(super) fn rot_and_scrub(&mut self, at: usize) {
        let Some(rates) = self.damage_rates else { return };
        let has_faults = self.now < self.faults_until;
        if has_faults && self.rng.u8(..) < rates.rot {
            let target = self.rng.usize(..self.brokers.len());
            self.rot(target, rates);
        }
        let log = &mut self.brokers[at].log;
        if !has_faults || self.rng.u8(..) < rates.scrubs {
            log.verify(0..usize::MAX);
        }
    }

    /// Prefers the log's end, where histories differ, and offsets that are damaged elsewhere.
    fn rot(&mut self, at: usize, rates: DamageRates) {
        let Broker { id, log: Log { flushed, .. }, .. } = self.brokers[at];
        let other = &self.brokers[self.rng.usize(..self.brokers.len())].log;
        let first = match (self.rng.u8(..4), self.rng.choice(other.damage.keys())) {
            (0, _) => self.rng.usize(..=flushed),
            (1, Some(offset)) => *offset,
            _ => flushed.saturating_sub(self.rng.usize(1..4 * BATCH)),
        };
        let offsets = first..flushed.min(first + self.rng.usize(1..=rates.length_max));
        let needed_until =
            if self.tree.state.leader == Some(id) { flushed } else { self.seen.len() };
        let is_needed = |offset| offset < needed_until && !self.has_other_copy(at, offset);
        if offsets.is_empty() || (!rates.hits_last_copy && offsets.clone().any(is_needed)) {
            return;
        }
        self.trace(|| format!("{offsets:?} rot on {id}"));
        for offset in offsets {
            self.brokers[at].log.damage.entry(offset).or_insert(Damage::Silent);
        }
    }

    /// A start checks the log from its recovery point on, and sometimes all of it.
    pub(super) fn recover_damage(&mut self, at: usize) {
        let guesses_epochs = self.has_bug(ReplicationBug::HiddenEpoch);
        let Broker { id, ref mut log, .. } = self.brokers[at];
        for damage in log.damage.values_mut().filter(|damage| **damage == Damage::Known) {
            *damage = Damage::Silent;
        }
        for (range, damage) in log.damaged_ranges() {
            let log = &mut self.brokers[at].log;
            let is_checked = range.end > log.recovery_point || self.rng.bool();
            if damage != Damage::Silent || !is_checked || range.end == log.records.len() {
                continue;
            }
            // Beyond the recovery point, only the batches say where an epoch begins.
            let unstored = range.start.max(log.recovery_point).max(1)..range.end;
            let begins_epoch = |at: usize| log.records[at].epoch != log.records[at - 1].epoch;
            if unstored.clone().any(begins_epoch) && !guesses_epochs {
                continue;
            }
            unstored.for_each(|at| log.records[at].epoch = log.records[at - 1].epoch);
            log.mark(range.clone(), Damage::Placeholder { first: range.start });
            self.trace(|| format!("{id} has a placeholder for {range:?}"));
        }
    }

    /// How many records a leader may send from `offset` on.
    pub(super) fn readable_from(&self, at: usize, offset: usize) -> usize {
        let mut later = self.brokers[at].log.damage.range(offset..);
        let stop = later.find(|(_, damage)| damage.stops_readers());
        let stop = stop.filter(|_| !self.has_bug(ReplicationBug::SendKnownDamage));
        stop.map_or(usize::MAX, |(stop, _)| stop - offset)
    }

    /// Prepares a truncation, which leaves a placeholder for the first part of a damaged range.
    /// `None` if it fails, because it has to read the producers from a segment with damage.
    pub(super) fn cut_with_damage(&mut self, at: usize, offset: i64) -> Option<i64> {
        let log = &self.brokers[at].log;
        if !log.is_damaged() || !(0..log.end()).contains(&offset) {
            return Some(offset);
        }
        let wanted = offset as usize;
        let mut ranges = log.damaged_ranges().into_iter();
        let hit = ranges.find(|(range, damage)| damage.stops_readers() && range.contains(&wanted));
        let cut = hit.map_or(wanted, |(range, _)| range.start);
        let mut kept = log.damage.range(cut - cut % SEGMENT..cut);
        if kept.any(|(_, damage)| *damage == Damage::Known) {
            return None;
        }
        self.brokers[at].log.mark(cut..wanted, Damage::Placeholder { first: cut });
        Some(if self.has_bug(ReplicationBug::WidenedCut) { cut as i64 } else { offset })
    }
}
