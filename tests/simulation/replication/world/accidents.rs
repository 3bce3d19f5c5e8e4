//! The files of a stopped broker have an accident: records are gone, or the last batch has another
//! leader epoch. One replica at a time is hit, and the next only when that one is whole again.
//! [`witnesses`](super::witnesses) has what its start does then.
//!
//! Each record is a batch. Nothing deletes records on purpose, so a log's start moves only if the
//! log loses everything, or by mistake.
//!
//! After a crash of the process alone, the log's note of its latest epoch shows every flip. Without
//! that note, only an epoch that the partition has not reached is simulated: the start believes any
//! other. The last member then believes that one too, so it gets no such flip in a committed batch.

use std::ops::Range;

use super::*;

/// One seed in this many has accidents. It has no other damage, and loses no disk.
const ACCIDENT_SEEDS: u64 = 4;

pub(super) struct Accidents {
    /// In 256ths of the crashes.
    losses: u8,
    /// In 256ths of the starts.
    flips: u8,
    /// The place of the broker that was hit last.
    victim: Option<usize>,
}

impl Accidents {
    pub(super) fn draw(seed: u64, bug: Option<ReplicationBug>) -> Option<Self> {
        let mut rng = fastrand::Rng::with_seed(!seed);
        let is_wanted = bug.is_none_or(ReplicationBug::needs_accidents);
        let (losses, flips) = [(200, 0), (0, 200), (60, 60), (160, 160)][rng.usize(..4)];
        (is_wanted && seed % ACCIDENT_SEEDS == 3).then_some(Self { losses, flips, victim: None })
    }
}

impl Log {
    /// Whether a reader gets the record at this offset.
    pub(super) fn is_readable(&self, offset: usize) -> bool {
        (self.start..self.records.len()).contains(&offset) && !self.damage.contains_key(&offset)
    }

    /// The range counts as part of the leader epoch before it, if there is one.
    fn forget_epochs(&mut self, range: Range<usize>) {
        let before = range.start.checked_sub(1).map_or(-1, |offset| self.records[offset].epoch);
        self.records[range].iter_mut().for_each(|record| record.epoch = before);
    }

    fn note_missing(&mut self, range: Range<usize>) {
        self.missing.push(OffsetRange { first: range.start as i64, next: range.end as i64 });
        self.missing.sort_by_key(|range| range.first);
    }
}

impl ReplicationWorld {
    /// Perhaps removes records of a broker that has just died.
    pub(super) fn lose_records(&mut self, at: usize) {
        if !self.is_accident_due(at, |accidents| accidents.losses) {
            return;
        }
        let log = &self.brokers[at].log;
        let (start, end) = (log.start, log.records.len());
        let next = self.rng.usize(start + 1..end);
        let range = match self.rng.u8(..3) {
            0 => start..next,
            1 => self.rng.usize(start..next)..next,
            _ => start..end,
        };
        if !range.clone().all(|offset| self.may_lose(at, offset)) {
            return;
        }
        self.note_victim(at);
        if range.end == end { self.lose_all(at, range) } else { self.lose_range(at, range) }
    }

    /// Perhaps changes the leader epoch of the last batch of a broker that is about to start.
    pub(super) fn flip_epoch(&mut self, at: usize) {
        if !self.is_accident_due(at, |accidents| accidents.flips) {
            return;
        }
        let Broker { id, ref log, .. } = self.brokers[at];
        let offset = log.records.len() - 1;
        let (before, written) = (log.records[offset - 1].epoch, log.records[offset].epoch);
        let current = self.tree.state.leader_epoch;
        let has_note = self.rng.bool();
        let lowest = if has_note { before - 1 } else { current + 1 };
        let epoch = [self.rng.i32(lowest..=current + 1), current + 256][self.rng.usize(..2)];
        let is_disputed = !has_note
            && !self.has_other_member(id)
            && offset < self.seen.len()
            && self.has_other_copy(at, offset);
        if epoch == written || is_disputed || !self.may_lose(at, offset) {
            return;
        }
        self.note_victim(at);
        let is_noticed = has_note && !self.has_bug(ReplicationBug::EpochNoteIsIgnored);
        let log = &mut self.brokers[at].log;
        if is_noticed {
            // The start takes the noted epoch, and doubts the log from this batch on.
            log.note_missing(offset..offset);
        } else {
            log.records[offset].epoch = epoch.max(before);
        }
        self.trace(|| format!("{id} has epoch {epoch} for {written} at {offset}, after {before}"));
    }

    fn is_accident_due(&mut self, at: usize, rate: fn(&Accidents) -> u8) -> bool {
        let Some(accidents) = &self.accidents else { return false };
        let log = &self.brokers[at].log;
        self.now < self.faults_until
            && log.records.len() >= log.start + 2
            && accidents.victim.is_none_or(|last| last == at || self.is_whole(last))
            && self.rng.u8(..) < rate(accidents)
    }

    fn note_victim(&mut self, at: usize) {
        if let Some(accidents) = &mut self.accidents {
            accidents.victim = Some(at);
        }
    }

    /// Whether a replica has joined the ISR since its last start, and lacks nothing.
    fn is_whole(&self, at: usize) -> bool {
        let Broker { runs, history, log, .. } = &self.brokers[at];
        *runs && *history == LogHistory::Running && log.damage.is_empty() && log.start == 0
    }

    /// The only copy of a committed record is never lost.
    fn may_lose(&self, at: usize, offset: usize) -> bool {
        let is_flushed_copy = |other: usize| {
            offset < self.brokers[other].log.flushed && self.has_copy(other, at, offset)
        };
        self.brokers[at].log.is_readable(offset)
            && (offset >= self.seen.len() || (0..self.brokers.len()).any(is_flushed_copy))
    }

    fn lose_range(&mut self, at: usize, range: Range<usize>) {
        let is_prefix = range.start == self.brokers[at].log.start;
        let is_retention = is_prefix && self.has_bug(ReplicationBug::LostPrefixIsRetention);
        let is_compaction = !is_prefix && self.has_bug(ReplicationBug::LostRangeIsCompaction);
        let ends_log = self.has_bug(ReplicationBug::LogEndsAtGap);
        let Broker { id, ref mut log, .. } = self.brokers[at];
        let has_epochs = range.end <= log.recovery_point && self.rng.bool();
        if is_retention {
            log.start = range.end;
        } else if is_compaction {
            log.mark(range.clone(), Damage::Missing);
        } else if ends_log {
            log.truncate(range.start as i64);
        } else if has_epochs {
            log.mark(range.clone(), Damage::Placeholder { first: range.start });
        } else {
            log.forget_epochs(range.clone());
            log.mark(range.clone(), Damage::Missing);
            log.note_missing(range.clone());
        }
        self.trace(|| format!("{id} loses {range:?}; it knows their epochs: {has_epochs}"));
    }

    fn lose_all(&mut self, at: usize, range: Range<usize>) {
        let Broker { id, ref mut log, .. } = self.brokers[at];
        let has_epochs = self.rng.bool();
        if !has_epochs {
            log.forget_epochs(range.clone());
        }
        log.start = range.end;
        log.note_missing(range.clone());
        self.trace(|| format!("{id} loses all of {range:?}; it knows their epochs: {has_epochs}"));
    }
}
