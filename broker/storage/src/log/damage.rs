//! The damage of a log, as the broker sees and reports it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::Log;
use super::segments::segments_from;
use crate::segment::Segment;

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

impl Log {
    pub fn is_damaged(&self) -> bool {
        self.is_awaiting_repair() || self.segments.load().iter().any(|segment| segment.is_damaged())
    }

    /// Whether a read has failed that no check has explained yet.
    pub fn is_suspect(&self) -> bool {
        self.segments.load().iter().any(|segment| segment.is_suspect())
    }

    pub fn needs_repair(&self) -> bool {
        self.is_damaged() || self.is_suspect() || self.has_repairable_loss()
    }

    /// In order.
    pub fn damage(&self) -> Vec<DamagedRange> {
        let (segments, obstacles) = (self.segments.load(), self.obstacles.lock().clone());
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
        let damaged = self.damage().into_iter().find(|range| range.offsets.contains(&offset));
        damaged
            .and_then(|range| range.obstacle)
            .is_some_and(|obstacle| obstacle.lost_until.is_some())
    }

    pub(crate) fn set_obstacles(&self, obstacles: BTreeMap<i64, Obstacle>) {
        *self.obstacles.lock() = obstacles;
    }

    /// Has the next repair check the segment of this offset.
    pub fn suspect_damage_at(&self, offset: i64) {
        if let Some(segment) = self.segment_with(offset) {
            segment.suspect();
        }
    }

    /// Has all further reads verify what the segment of this offset holds now.
    pub fn verify_reads_at(&self, offset: i64) {
        if let Some(segment) = self.segment_with(offset) {
            segment.distrust();
        }
    }

    /// The segment from which a read at this offset is served.
    pub(crate) fn segment_with(&self, offset: i64) -> Option<Arc<Segment>> {
        let segments = self.segments.load();
        segments_from(&segments, offset).iter().find(|found| found.end_offset() > offset).cloned()
    }

    /// The answer holds for as long as the caller has the writer's lock.
    pub(crate) fn has_segment(&self, segment: &Arc<Segment>) -> bool {
        let segments = self.segments.load();
        let found = segments_from(&segments, segment.base_offset()).first();
        found.is_some_and(|found| Arc::ptr_eq(found, segment))
    }
}
