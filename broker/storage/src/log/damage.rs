//! The damage of a log, as the broker sees and reports it. The head of [`log`](super) defines the
//! words for its kinds.

mod losses;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use parking_lot::Mutex;

use super::Log;
use super::segments::segments_from;
use crate::formats::checkpoints::OffsetRange;
use losses::Losses;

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

/// What a log knows of its damage, besides the findings that each segment keeps.
#[derive(Debug)]
pub(crate) struct DamageRecord {
    losses: Losses,
    /// Why the last repair has left damage, by its first offset.
    obstacles: Mutex<BTreeMap<i64, Obstacle>>,
}

impl DamageRecord {
    pub(crate) fn new(missing: Vec<OffsetRange>, repairable: Vec<OffsetRange>) -> Self {
        Self { losses: Losses::new(missing, repairable), obstacles: Mutex::default() }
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

    pub fn is_damaged(&self) -> bool {
        self.is_awaiting_repair()
            || self.log.segments.load().iter().any(|segment| segment.is_damaged())
    }

    /// Whether a segment awaits a check, after a failed read or a repair in place.
    pub fn is_suspect(&self) -> bool {
        self.log.segments.load().iter().any(|segment| segment.is_suspect())
    }

    pub fn needs_repair(&self) -> bool {
        self.is_damaged() || self.is_suspect() || self.has_repairable_loss()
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
        damage
    }

    /// Whether the offset is in damage that no other replica can make up for.
    pub fn is_beyond_repair(&self, offset: i64) -> bool {
        let damaged = self.ranges().into_iter().find(|range| range.offsets.contains(&offset));
        damaged
            .and_then(|range| range.obstacle)
            .is_some_and(|obstacle| obstacle.lost_until.is_some())
    }

    pub(crate) fn set_obstacles(&self, obstacles: BTreeMap<i64, Obstacle>) {
        *self.log.damage.obstacles.lock() = obstacles;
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
