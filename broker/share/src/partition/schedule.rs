//! The delayed records of a share partition that wait for their time, in bounded memory.
//!
//! The times are in the log, so they are not stored again. A [`Zone`] is a range of offsets with
//! one threshold: its records from that [`Due`] on still wait, and all others have left it. A zone
//! keeps its earliest records in memory, and is read again when those are used up. Many zones are
//! merged into fewer, so more records cost more reading, but no more memory.
//!
//! A zone may only grow over offsets where no record that has left lies beyond its threshold. Two
//! things make sure of that: only records up to the horizon leave, and the frontier stands still
//! while a threshold is within it; and zones grow only where one rule has held throughout.

use std::collections::BTreeSet;

use ottla_protocol::ErrorCode;

use super::reading::{ChunkReader, Delay, Finding, Lens, LogRange};
use crate::limits::{
    INSPECTED_OFFSETS, INSPECTED_SIZE_MAX, UPCOMING_MAX, UPCOMING_PER_ZONE_MAX,
    UPCOMING_PER_ZONE_MIN, ZONES_MAX, ZONES_MERGED_FROM,
};
use crate::state::{DelayRule, Due, Extension, Frontier, Zone};

#[derive(Debug)]
struct CachedZone {
    zone: Zone,
    /// The earliest records that wait.
    upcoming: BTreeSet<Due>,
    /// Later than all of `upcoming`, and not later than any other record that waits. `None` if
    /// there is no other.
    rest: Option<Due>,
}

impl CachedZone {
    fn unread(zone: Zone) -> Self {
        Self { upcoming: BTreeSet::new(), rest: Some(zone.next), zone }
    }

    fn of_one(rule: &DelayRule, offset: i64, delay: Delay) -> Self {
        let next = Due { time_ms: delay.time_ms, offset };
        let zone = Zone {
            first_offset: offset,
            last_offset: offset,
            next,
            count: 1,
            delay_max_ms: delay.length_ms,
            rule: rule.clone(),
        };
        Self { zone, upcoming: BTreeSet::from([next]), rest: None }
    }

    /// Adds a record after the last one.
    fn push(&mut self, offset: i64, delay: Delay, capacity: usize) {
        let due = Due { time_ms: delay.time_ms, offset };
        self.zone.last_offset = offset;
        self.zone.next = self.zone.next.min(due);
        self.zone.count += 1;
        self.zone.delay_max_ms = self.zone.delay_max_ms.max(delay.length_ms);
        if self.rest.is_none_or(|rest| due < rest) {
            self.upcoming.insert(due);
            self.limit(capacity);
        }
    }

    /// Adds the zone that follows.
    fn absorb(&mut self, mut other: Self) {
        self.zone.last_offset = other.zone.last_offset;
        self.zone.next = self.zone.next.min(other.zone.next);
        self.zone.count += other.zone.count;
        self.zone.delay_max_ms = self.zone.delay_max_ms.max(other.zone.delay_max_ms);
        let capacity = self.upcoming.len().max(other.upcoming.len()).max(UPCOMING_PER_ZONE_MIN);
        self.upcoming.append(&mut other.upcoming);
        self.rest = self.rest.into_iter().chain(other.rest).min();
        if let Some(rest) = self.rest {
            self.upcoming.retain(|due| *due < rest);
        }
        self.limit(capacity);
    }

    fn limit(&mut self, capacity: usize) {
        while self.upcoming.len() > capacity {
            self.rest = self.upcoming.pop_last();
        }
    }
}

/// A zone that is being read again, which may take several acquisitions.
#[derive(Debug)]
struct Reread {
    /// Identifies the zone.
    first_offset: i64,
    next_offset: i64,
    capacity: usize,
    found: Option<CachedZone>,
}

#[derive(Debug)]
pub(super) struct Schedule {
    /// In ascending order, without overlaps.
    zones: Vec<CachedZone>,
    horizon_ms: i64,
    uniform_from: i64,
    reread: Option<Reread>,
    /// The zones as of the last write.
    written: Vec<Zone>,
    has_changed: bool,
}

impl Schedule {
    pub(super) fn new(stored: Extension) -> Self {
        Self {
            zones: stored.zones.iter().cloned().map(CachedZone::unread).collect(),
            horizon_ms: stored.frontier.horizon_ms,
            uniform_from: stored.frontier.uniform_from,
            reread: None,
            written: stored.zones,
            has_changed: false,
        }
    }

    pub(super) fn zones(&self) -> impl Iterator<Item = &Zone> {
        self.zones.iter().map(|cached| &cached.zone)
    }

    pub(super) fn next_time_ms(&self) -> Option<i64> {
        self.zones().map(|zone| zone.next.time_ms).min()
    }

    /// The first offset of a zone whose time has come, if there is one.
    pub(super) fn due_offset(&self, now_ms: i64) -> Option<i64> {
        let horizon_ms = self.horizon_ms.max(now_ms);
        self.zones().find(|zone| zone.next.time_ms <= horizon_ms).map(|zone| zone.first_offset)
    }

    /// Moves the horizon, before records are added or taken.
    pub(super) fn set_time(&mut self, now_ms: i64) {
        self.horizon_ms = if self.zones.is_empty() { now_ms } else { self.horizon_ms.max(now_ms) };
    }

    /// Notes the rule under which the log is read from `frontier` on.
    pub(super) fn set_rule(&mut self, rule: Option<&DelayRule>, frontier: i64) {
        if self.zones.last().is_some_and(|last| Some(&last.zone.rule) != rule) {
            self.uniform_from = frontier;
        }
    }

    /// Lets a record at the frontier wait. Returns false if the caller has to track it instead.
    pub(super) fn add(&mut self, rule: &DelayRule, offset: i64, delay: Delay) -> bool {
        if delay.time_ms <= self.horizon_ms {
            return false;
        }
        let (uniform_from, is_full) = (self.uniform_from, self.zones.len() >= ZONES_MAX);
        match self.zones.last_mut().filter(|last| last.zone.first_offset >= uniform_from) {
            Some(last) if is_full || offset - last.zone.first_offset < INSPECTED_OFFSETS => {
                last.push(offset, delay, UPCOMING_PER_ZONE_MIN);
            }
            None if is_full => {
                self.uniform_from = offset + 1;
                return false;
            }
            Some(_) | None => {
                self.zones.push(CachedZone::of_one(rule, offset, delay));
                self.merge_smallest();
            }
        }
        self.has_changed = true;
        true
    }

    fn merge_smallest(&mut self) {
        let fixed = self.zones.partition_point(|it| it.zone.first_offset < self.uniform_from);
        if self.zones.len() - fixed <= ZONES_MERGED_FROM {
            return;
        }
        let pairs = self.zones().zip(self.zones().skip(1)).enumerate().skip(fixed);
        let smallest = pairs.min_by_key(|(_, (one, next))| next.last_offset - one.first_offset);
        let Some((index, _)) = smallest else { return };
        let next = self.zones.remove(index + 1);
        if let Some(one) = self.zones.get_mut(index) {
            one.absorb(next);
        }
    }

    /// Takes up to `most` records whose time has come, of those that are in memory.
    pub(super) fn take_due(&mut self, most: i64) -> Vec<Due> {
        let (most, horizon_ms) = (usize::try_from(most).unwrap_or(0), self.horizon_ms);
        let mut taken = Vec::new();
        self.zones.retain_mut(|CachedZone { zone, upcoming, rest }| {
            while zone.next.time_ms <= horizon_ms && taken.len() < most {
                let Some(due) = upcoming.pop_first() else { break };
                taken.push(due);
                let Some(next) = upcoming.first().copied().or(*rest) else { return false };
                (zone.next, zone.count) = (next, (zone.count - 1).max(1));
            }
            true
        });
        self.has_changed |= !taken.is_empty();
        taken
    }

    /// Reads one more chunk of a zone that is due and has no record in memory. Returns false if the
    /// log does not reach that far yet.
    pub(super) fn read_due_zone(
        &mut self,
        reader: &mut ChunkReader<'_>,
    ) -> Result<bool, ErrorCode> {
        let Some(mut reread) = self.reread.take().or_else(|| self.begin_reread()) else {
            return Ok(false);
        };
        let index = self.zones().position(|zone| zone.first_offset == reread.first_offset);
        let Some((index, old)) = index.and_then(|at| Some((at, self.zones.get_mut(at)?))) else {
            return Ok(true);
        };
        let Zone { last_offset, next, ref rule, .. } = old.zone;
        let range = LogRange {
            first_offset: reread.next_offset,
            end_offset: last_offset + 1,
            max_bytes: INSPECTED_SIZE_MAX,
            is_read_committed: rule.is_read_committed,
        };
        let delay_header = Some(&*rule.header);
        let lens = Lens { delay_header, times_from_ms: next.time_ms, wants_keys: false };
        let found = match reader.inspect(range, last_offset, lens) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(false),
            Err(error) => {
                // The chunk may only be missing from the page cache: keep what was read so far.
                self.reread = Some(reread);
                return Err(error);
            }
        };
        for (offsets, finding) in found.list {
            let Finding::Records { delay: Some(delay), .. } = finding else { continue };
            let offset = *offsets.start();
            match &mut reread.found {
                _ if (Due { time_ms: delay.time_ms, offset }) < next => {}
                Some(zone) => zone.push(offset, delay, reread.capacity),
                None => reread.found = Some(CachedZone::of_one(rule, offset, delay)),
            }
        }
        reread.next_offset = found.next_offset;
        if reread.next_offset <= last_offset {
            self.reread = Some(reread);
            return Ok(true);
        }
        match reread.found {
            Some(zone) => *old = zone,
            None => drop(self.zones.remove(index)),
        }
        self.has_changed = true;
        Ok(true)
    }

    fn begin_reread(&self) -> Option<Reread> {
        let due = self.zones().filter(|zone| zone.next.time_ms <= self.horizon_ms);
        let first_offset = due.min_by_key(|zone| zone.next)?.first_offset;
        let beyond = |it: &CachedZone| it.upcoming.len().saturating_sub(UPCOMING_PER_ZONE_MIN);
        let free = UPCOMING_MAX.saturating_sub(self.zones.iter().map(beyond).sum());
        let capacity = (UPCOMING_PER_ZONE_MIN + free / 8).min(UPCOMING_PER_ZONE_MAX);
        Some(Reread { first_offset, next_offset: first_offset, capacity, found: None })
    }

    /// Forgets the records before `offset`. Returns how many of them are known to have waited.
    pub(super) fn drop_before(&mut self, offset: i64) -> i64 {
        if self.zones().next().is_none_or(|first| first.first_offset >= offset) {
            return 0;
        }
        (self.reread, self.has_changed) = (None, true);
        let gone = self.zones.partition_point(|cached| cached.zone.last_offset < offset);
        let mut dropped = self.zones.drain(..gone).map(|cached| cached.zone.count).sum();
        if let Some(cut) = self.zones.first_mut().filter(|it| it.zone.first_offset < offset) {
            let known = cut.upcoming.iter().filter(|due| due.offset < offset).count();
            let left = cut.zone.count - i64::try_from(known).unwrap_or(0);
            // The count may stay too high until the zone is read again.
            let count = left.clamp(0, cut.zone.last_offset - offset + 1);
            dropped += cut.zone.count - count;
            *cut = CachedZone::unread(Zone { first_offset: offset, count, ..cut.zone.clone() });
        }
        dropped
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// The changes since the last call.
    pub(super) fn take_change(&mut self, frontier: i64) -> Extension {
        let (horizon_ms, uniform_from) = (self.horizon_ms, self.uniform_from);
        let frontier = Frontier { offset: frontier, horizon_ms, uniform_from };
        let mut change = Extension { frontier, ..Extension::default() };
        if std::mem::take(&mut self.has_changed) {
            let zones: Vec<Zone> = self.zones().cloned().collect();
            let gone = self.written.iter().filter(|old| at(&zones, old.first_offset).is_none());
            change.removed_zones = gone.map(|old| old.first_offset).collect();
            let is_new = |zone: &&Zone| at(&self.written, zone.first_offset) != Some(zone);
            change.zones = zones.iter().filter(is_new).cloned().collect();
            self.written = zones;
        }
        change
    }
}

fn at(zones: &[Zone], first_offset: i64) -> Option<&Zone> {
    zones.get(zones.binary_search_by_key(&first_offset, |zone| zone.first_offset).ok()?)
}
