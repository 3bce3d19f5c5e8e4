//! The damage of a log, as the broker sees and reports it. The head of [`log`](super) defines the
//! words for its kinds.

mod differences;
mod freshness;
mod losses;
mod unresolved;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::Log;
use super::segments::segments_from;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::{EpochEntry, LeaderEpochs};
use crate::segment::Segment;
pub use differences::{Difference, LogDifferences};
use freshness::Freshness;
use losses::Losses;
pub use unresolved::LogLosses;
pub(crate) use unresolved::Unresolved;

/// Why a repair has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// No replica has the wanted records before this offset, so waiting does not help.
    pub lost_until: Option<i64>,
    pub reason: String,
}

impl Obstacle {
    pub fn temporary(reason: impl Into<String>) -> Self {
        Self { lost_until: None, reason: reason.into() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    pub file: PathBuf,
    pub offsets: Range<i64>,
    /// `None` until a repair has failed.
    pub obstacle: Option<Obstacle>,
}

/// Follows the partition's name.
impl fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.offsets.start, self.offsets.end - 1);
        let state = self.obstacle.as_ref().map_or("it is being repaired", |found| &found.reason);
        write!(f, "is damaged at offsets {first} to {last} in {}; {state}", self.file.display())
    }
}

/// Where a log would start with the records that it has lost right before its start.
pub fn start_before_losses(start: i64, missing: &[OffsetRange]) -> i64 {
    let lower =
        |start: i64, lost: &OffsetRange| if lost.next == start { lost.first } else { start };
    missing.iter().rev().fold(start, lower)
}

/// What a log knows of its damage, besides the findings that each segment keeps.
#[derive(Debug)]
pub(crate) struct DamageRecord {
    losses: Losses,
    unresolved: Unresolved,
    /// Changed under the writer's lock.
    differences: Mutex<Vec<Difference>>,
    /// Why the last repair has left damage, by its first offset.
    obstacles: Mutex<BTreeMap<i64, Obstacle>>,
    doubts: EpochDoubts,
    freshness: Freshness,
}

/// What the start could not find out about a log's leader epochs.
#[derive(Debug)]
pub(crate) struct EpochDoubts {
    /// See [`LogDamage::unconfirmed_epoch`]; with the log's end at the start.
    pub unconfirmed: Option<(EpochEntry, i64)>,
    /// The placeholders that it has written without knowing their epochs, in order.
    pub gaps: Vec<OffsetRange>,
}

impl DamageRecord {
    pub(crate) fn new(
        missing: Vec<OffsetRange>,
        repairable: Vec<OffsetRange>,
        unresolved: Unresolved,
        differences: Vec<Difference>,
        doubts: EpochDoubts,
        log_end_offset: i64,
    ) -> Self {
        let (losses, freshness) =
            (Losses::new(missing, repairable), Freshness::new(log_end_offset));
        let (differences, obstacles) = (Mutex::new(differences), Mutex::default());
        Self { losses, unresolved, differences, obstacles, doubts, freshness }
    }
}

#[derive(Clone, Copy)]
pub struct LogDamage<'a> {
    log: &'a Log,
}

impl<'a> LogDamage<'a> {
    pub(super) fn of(log: &'a Log) -> Self {
        Self { log }
    }

    pub fn unresolved(&self) -> LogLosses<'a> {
        LogLosses::of(self.log)
    }

    pub fn is_damaged(&self) -> bool {
        self.is_awaiting_repair()
            || self.log.segments.load().iter().any(|segment| segment.is_damaged())
    }

    /// Whether a segment awaits a check, after a failed read or a repair in place.
    pub fn is_suspect(&self) -> bool {
        self.log.segments.load().iter().any(|segment| segment.is_suspect())
    }

    pub fn needs_repair(&self) -> bool {
        let needs_repair = |segment: &Segment| {
            segment.is_damaged() || segment.is_suspect() || segment.condition().needs_new_file()
        };
        self.has_repairable_loss()
            || self.unresolved().has_open_questions()
            || self.log.segments.load().iter().any(|it| needs_repair(it))
    }

    pub fn differences(&self) -> LogDifferences<'a> {
        LogDifferences { log: self.log }
    }

    /// The damaged and the awaited ranges, in order.
    pub fn ranges(&self) -> Vec<DamagedRange> {
        let (segments, obstacles) =
            (self.log.segments.load(), self.log.damage.obstacles.lock().clone());
        let known = segments.iter().flat_map(|segment| segment.damage()).map(|known| known.offsets);
        let awaited = self.awaited_offsets().into_iter().map(|range| range.first..range.next);
        let describe = |offsets: Range<i64>| {
            let file = segments_from(&segments, offsets.start).first()?.file().path().to_owned();
            Some(DamagedRange { file, obstacle: obstacles.get(&offsets.start).cloned(), offsets })
        };
        let mut damage: Vec<_> = known.chain(awaited).filter_map(describe).collect();
        damage.sort_by_key(|range| range.offsets.start);
        damage.dedup();
        damage
    }

    /// Whether the offset is in damage that no other replica can make up for.
    pub fn is_beyond_repair(&self, offset: i64) -> bool {
        let damaged = self.ranges().into_iter().find(|range| range.offsets.contains(&offset));
        damaged
            .and_then(|range| range.obstacle)
            .is_some_and(|obstacle| obstacle.lost_until.is_some())
    }

    /// Where the last segment ends in which a repair has failed, of those that end by `offset`.
    pub fn unrepaired_segments_end(&self, offset: i64) -> Option<i64> {
        let failed = self.ranges().into_iter().filter(|range| range.obstacle.is_some());
        let segments = failed.filter_map(|range| self.log.segments.find(range.offsets.start));
        segments.map(|segment| segment.end_offset()).filter(|end| *end <= offset).max()
    }

    pub(crate) fn set_obstacles(&self, obstacles: BTreeMap<i64, Obstacle>) {
        *self.log.damage.obstacles.lock() = obstacles;
    }

    /// The leader epoch of the last batch, which no CRC covers, if nothing else confirms it.
    pub fn unconfirmed_epoch(&self) -> Option<EpochEntry> {
        let (entry, end) = self.log.damage.doubts.unconfirmed?;
        let offsets = self.log.offsets();
        (offsets.end == end && offsets.truncations == 0).then_some(entry)
    }

    /// The missing ranges that could be repaired in place if their leader epochs were known.
    pub fn gaps_without_epochs(&self) -> Vec<OffsetRange> {
        let mut gaps = self.missing_offsets();
        gaps.retain(|gap| self.log.damage.doubts.gaps.contains(gap));
        gaps
    }

    /// Takes the epochs that begin in such a gap, or right behind it, from another replica.
    pub fn fill_epochs(&self, gap: OffsetRange, within: &[EpochEntry]) {
        let (_writer, own) = (self.log.writer.lock(), self.log.leader_epochs());
        let before = own.iter().filter(|entry| entry.start_offset < gap.first);
        let behind = own.iter().filter(|entry| entry.start_offset > gap.next);
        let all = before.chain(within).chain(behind).copied();
        self.log.epochs.replace(LeaderEpochs::from_entries(all));
    }

    /// Has the next repair check the segment of this offset.
    pub fn suspect_at(&self, offset: i64) {
        if let Some(segment) = self.log.segments.find(offset) {
            segment.suspect();
        }
    }

    /// Has all further reads verify what the segment of this offset holds now.
    pub fn verify_reads_at(&self, offset: i64) {
        if let Some(segment) = self.log.segments.find(offset) {
            segment.distrust();
        }
    }
}
