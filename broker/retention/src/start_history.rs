//! What a replica remembers about its log start offset: when it moved, how far DeleteRecords moved
//! it, and which readers asked for records before it. Times are monotonic.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::limits::{EVENTS_MAX, FOLLOWER_MEMORY_MS, LEADER_MEMORY_MS};

/// A reader has asked for records that were deleted. It then continues elsewhere and commits,
/// usually before its coordinator has seen the new start, so nothing else shows its loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Miss {
    /// The share group. A consumer's fetch names no group.
    pub group: Option<String>,
    pub offset: i64,
    /// The log start offset at that time.
    pub start: i64,
    /// The offsets in between that the reader had not finished.
    pub count: i64,
    pub ago_ms: u64,
}

impl Miss {
    pub fn of_fetch(offset: i64, start: i64) -> Self {
        Self { group: None, offset, start, count: start.saturating_sub(offset), ago_ms: 0 }
    }
}

/// A partition as its leader reports it to group coordinators.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogReport {
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// What the last calls of DeleteRecords have deleted, with no retention in between.
    pub trimmed: Range<i64>,
    /// Retention will soon delete everything before this offset.
    pub at_risk_before: i64,
    /// A record with an earlier timestamp is near `retention.ms`, although its segment may stay.
    pub at_risk_before_ms: Option<i64>,
    /// The topic's `retention.groups`, and what takes the place of `at_risk_before` for them.
    #[serde(default)]
    pub named_groups: Vec<String>,
    #[serde(default)]
    pub named_at_risk_before: i64,
    /// The oldest first.
    pub earlier_starts: Vec<EarlierStart>,
    /// By offset.
    pub misses: Vec<Miss>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct EarlierStart {
    pub offset: i64,
    pub ended_ago_ms: u64,
}

impl LogReport {
    /// Where the log started so long ago, or as long ago as the leader remembers.
    pub(crate) fn start_as_of(&self, ago_ms: u64) -> i64 {
        let found = self.earlier_starts.iter().find(|earlier| earlier.ended_ago_ms <= ago_ms);
        found.map_or(self.start, |earlier| earlier.offset)
    }
}

#[derive(Debug)]
struct Deletion {
    from: i64,
    to: i64,
    at_ms: u64,
    forgotten_at_ms: u64,
}

#[derive(Debug, Default)]
pub struct StartHistory {
    start: Option<i64>,
    trimmed: Range<i64>,
    deletions: VecDeque<Deletion>,
    misses: VecDeque<(u64, Miss)>,
}

impl StartHistory {
    pub fn note_start(&mut self, start: i64, is_leader: bool, now_ms: u64) {
        self.deletions.retain(|deletion| now_ms < deletion.forgotten_at_ms);
        self.misses.retain(|(at_ms, _)| now_ms < at_ms + LEADER_MEMORY_MS);
        let from = self.start.replace(start).unwrap_or(start);
        if start < from {
            // The log has started over, and its offsets will be used again.
            *self = Self { start: Some(start), ..Self::default() };
        } else if start > from {
            let memory_ms = if is_leader { LEADER_MEMORY_MS } else { FOLLOWER_MEMORY_MS };
            let forgotten_at_ms = now_ms + memory_ms;
            push(&mut self.deletions, Deletion { from, to: start, at_ms: now_ms, forgotten_at_ms });
        }
    }

    /// Call it before the start moves.
    pub fn note_trim(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        if offsets.start > self.trimmed.end {
            self.trimmed.start = offsets.start;
        }
        self.trimmed.end = self.trimmed.end.max(offsets.end);
    }

    pub fn note_miss(&mut self, miss: Miss, now_ms: u64) {
        // A consumer without a reset policy may ask again and again.
        if !self.misses.iter().any(|(_, known)| *known == miss) {
            push(&mut self.misses, (now_ms, miss));
        }
    }

    /// Omits what concerns only offsets before `lowest`. `None` until the start is known.
    pub fn report(&self, lowest: i64, end: i64, now_ms: u64) -> Option<LogReport> {
        let deletions = self.deletions.iter().filter(|deletion| deletion.to > lowest);
        let earlier_starts = deletions.map(|deletion| EarlierStart {
            offset: deletion.from,
            ended_ago_ms: now_ms.saturating_sub(deletion.at_ms),
        });
        let misses = self.misses.iter().filter(|(_, miss)| miss.start >= lowest);
        let aged = |(at_ms, miss): &(u64, Miss)| Miss {
            ago_ms: miss.ago_ms + now_ms.saturating_sub(*at_ms),
            ..miss.clone()
        };
        let mut misses: Vec<Miss> = misses.map(aged).collect();
        misses.sort_by_key(|miss| miss.offset);
        Some(LogReport {
            start: self.start?,
            end,
            trimmed: self.trimmed.clone(),
            earlier_starts: earlier_starts.collect(),
            misses,
            ..LogReport::default()
        })
    }
}

fn push<T>(events: &mut VecDeque<T>, event: T) {
    if events.len() == EVENTS_MAX {
        events.pop_front();
    }
    events.push_back(event);
}
