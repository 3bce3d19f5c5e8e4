//! One group's position in one partition, followed from round to round: its lag, the offsets that
//! were deleted before it read them, and whether more are about to be.
//!
//! Every such offset is counted, once. A loss is also *reported*, in the log, in health and to the
//! alert, unless DeleteRecords asked for it, or the group has abandoned the topic: its members
//! read other topics, or it has no members and has not moved since its previous loss. All losses
//! of a group in `retention.groups` are reported.

#[cfg(test)]
mod tests;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::limits::{COMMIT_DELAY_MS, EVENTS_MAX, LOSS_MEMORY_MS, ROUNDING_MS};
use crate::start_history::{LogReport, Miss};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    /// Also while consumers assign partitions to themselves.
    None,
    Subscribed,
    /// They subscribe only to other topics.
    Elsewhere,
    /// They read the source of a mirror, which copies their offsets with a delay.
    AtSource,
}

/// The commit from which a group has only moved forward. A group may be overtaken there and commit
/// again before any round has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstCommit {
    pub offset: i64,
    /// Wall time; 0 if it is unknown.
    pub at_ms: i64,
    /// Whether it was made before this coordinator took over.
    pub is_loaded: bool,
}

/// What the coordinator knows of a group in a partition.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The committed offset, or the start offset of a share group.
    pub offset: i64,
    /// The later offsets that a share group has finished.
    pub finished: i64,
    pub first: FirstCommit,
    pub members: Members,
}

/// The records that directly follow an offset. Markers, aborted records and the gaps that
/// compaction leaves have offsets, but are neither lag nor loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCount {
    pub from: i64,
    pub until: i64,
    /// No record lies between `from` and this offset.
    pub first_record: i64,
    /// The largest timestamp in the batch of the first record.
    pub first_timestamp_ms: Option<i64>,
    pub records: i64,
    /// The high watermark that ended the count; `None` if appends would not change it.
    pub end: Option<i64>,
}

/// A recent commit. Its age is as of the moment before the leader was asked.
#[derive(Clone, Copy, Debug)]
pub struct PastCommit {
    pub offset: i64,
    pub ago_ms: u64,
}

/// The input of one round.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub share_group: Option<&'a str>,
    /// Whether the topic's `retention.groups` has the group.
    pub is_named: bool,
    pub progress: Progress,
    /// Some of the commits since `progress.first`. Needed only if [`Position::may_have_jumped`].
    pub commits: &'a [PastCommit],
    /// [`stands_since_loss`] for all partitions of the topic, before this round.
    pub stands_since_loss: bool,
    /// Read after `progress`.
    pub log: &'a LogReport,
    pub count: Option<RecordCount>,
    pub monotonic_ms: u64,
    pub wall_time_ms: i64,
}

impl Observation<'_> {
    /// The misses that may be this group's.
    fn misses(&self) -> impl Iterator<Item = &Miss> {
        self.log.misses.iter().filter(|miss| miss.group.as_deref() == self.share_group)
    }

    /// Whether a commit shows that the group has read the records that some reader has missed: it
    /// lies among them, or came before the miss.
    fn has_read_past(&self, miss: &Miss) -> bool {
        let mut later = self.commits.iter().filter(|commit| commit.offset > miss.offset);
        later.any(|commit| {
            commit.offset < miss.start || commit.ago_ms > miss.ago_ms.saturating_add(ROUNDING_MS)
        })
    }
}

/// Offsets that were deleted before the group read them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// By retention, or for a cause that the leader does not know.
    pub expired: i64,
    /// By DeleteRecords.
    pub trimmed: i64,
}

/// What a round has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewLoss {
    pub expired: i64,
    /// The expired offsets to report now, with earlier ones that were not reported.
    pub reported: i64,
    /// Only of the first trim that passes the group, unless it is named.
    pub trimmed: i64,
}

/// A group that reaches `offset` within [`COMMIT_DELAY_MS`] keeps up, however short the retention.
#[derive(Clone, Copy, Debug)]
struct Risk {
    offset: i64,
    since_ms: u64,
    is_confirmed: bool,
}

#[derive(Debug, Default)]
pub struct Position {
    /// `None` before the first round.
    previous: Option<Progress>,
    log_start: i64,
    /// The offsets before this one were read, have no records, or are counted as lost.
    settled: i64,
    count: Option<RecordCount>,
    lag: i64,
    /// Since when the group has had unread records, and has not moved.
    waiting_since_ms: Option<u64>,
    loss: Loss,
    /// When the group last lost offsets, or stood before the start.
    behind_at_ms: u64,
    moved_at_ms: u64,
    /// Whether the group has been committing again and again without members.
    is_self_assigned: bool,
    /// When a loss was last reported that left the group before the start.
    overtaken_at_ms: Option<u64>,
    /// Whether it has stood before the start since an earlier coordinator, for an unknown cause.
    has_old_gap: bool,
    /// Whether a round has seen what follows the group's offset.
    knows_next: bool,
    unreported: i64,
    is_named: bool,
    /// The part of `loss.trimmed` that was reported.
    reported_trimmed: i64,
    reported_at_ms: Option<u64>,
    risk: Option<Risk>,
    /// A consumer may work through its buffer for minutes after its miss, and the leader may change
    /// before its commit shows the jump.
    misses_ahead: Vec<Miss>,
}

impl Position {
    pub fn lag(&self) -> i64 {
        self.lag
    }

    pub fn loss(&self) -> Loss {
        self.loss
    }

    /// As of the leader's last answer.
    pub fn is_named(&self) -> bool {
        self.is_named
    }

    pub fn reported_trimmed(&self) -> i64 {
        self.reported_trimmed
    }

    /// Whether offsets were deleted that members may have read, and have yet to commit.
    pub fn is_undecided(&self) -> bool {
        self.settled < self.log_start
    }

    /// When a loss was last reported, if that was within a day.
    pub fn reported_at_ms(&self) -> Option<u64> {
        self.reported_at_ms
    }

    pub fn is_at_risk(&self) -> bool {
        self.risk.is_some_and(|risk| risk.is_confirmed)
    }

    /// Whether the group has had time to commit some of its lag, and has not.
    pub fn is_stalled(&self, now_ms: u64) -> bool {
        self.waiting_since_ms.is_some_and(|since_ms| now_ms >= since_ms + COMMIT_DELAY_MS)
    }

    /// The lowest offset whose history the next round needs.
    pub fn lowest_offset(&self, progress: &Progress) -> i64 {
        match &self.previous {
            Some(previous) if !is_rewound(previous, progress) => self.settled.min(self.log_start),
            _ => 0,
        }
    }

    /// The count of an earlier round, if the group has not moved since.
    pub fn known_count(&self, progress: &Progress) -> Option<RecordCount> {
        self.count.filter(|count| count.from == progress.offset.max(self.log_start))
    }

    /// Whether the group has moved, since the last round, past records that some reader has missed.
    pub fn may_have_jumped(&self, progress: &Progress, log: &LogReport) -> bool {
        let previous = self.previous.filter(|previous| !is_rewound(previous, progress));
        let from = previous.map_or(progress.first.offset, |previous| previous.offset);
        log.misses.iter().chain(&self.misses_ahead).any(|miss| spans(from..progress.offset, miss))
    }

    pub fn observe(&mut self, seen: &Observation<'_>) -> NewLoss {
        let Observation { progress, log, monotonic_ms: now_ms, .. } = *seen;
        let mut seen = *seen;
        self.is_named = seen.is_named;
        let previous = match self.previous.replace(progress) {
            None => Progress { offset: self.begin(&seen), ..progress },
            Some(previous) if is_rewound(&previous, &progress) => {
                // A group that is reset to an offset before the start loses nothing by that.
                self.settled = progress.first.offset.max(self.log_start);
                previous
            }
            Some(previous) => previous,
        };
        self.skip_marker(previous.offset, log);
        if progress.members == Members::AtSource {
            self.settled = self.settled.max(log.start);
        }
        let has_moved = previous.offset != progress.offset;
        if has_moved {
            let is_steady = self.moved_at_ms > 0 && now_ms < self.moved_at_ms + COMMIT_DELAY_MS;
            self.is_self_assigned = is_steady
                && previous.members == Members::None
                && progress.members == Members::None
                && progress.offset > previous.offset;
            (self.moved_at_ms, seen.stands_since_loss) = (now_ms, false);
            (self.has_old_gap, self.knows_next) = (false, false);
        }
        seen.stands_since_loss |= self.has_old_gap;
        self.observe_lag(&seen, has_moved);
        // A consumer may have read more than it has committed.
        let has_consumer = progress.members == Members::Subscribed || self.is_self_assigned;
        let is_reading = has_consumer && !self.is_stalled(now_ms);
        let found = self.observe_loss(&seen, &previous, is_reading);
        if found.reported > 0 && progress.offset < log.start {
            (self.overtaken_at_ms, seen.stands_since_loss) = (Some(now_ms), true);
        }
        if let Some(count) = self.count.filter(|count| count.from <= self.settled) {
            self.settled = self.settled.max(count.first_record);
        }
        // After an unclean election, other records get these offsets.
        self.settled = self.settled.min(log.end.max(log.start).max(progress.offset));
        self.observe_risk(&seen, is_reading);
        self.reported_at_ms.take_if(|at_ms| now_ms >= *at_ms + LOSS_MEMORY_MS);
        if progress.offset < log.start || found.reported > 0 {
            self.behind_at_ms = now_ms;
        } else if now_ms >= self.behind_at_ms + LOSS_MEMORY_MS {
            (self.loss, self.reported_trimmed) = (Loss::default(), 0);
        }
        found
    }

    /// Sets the state as of the earliest known moment, and returns the group's offset then.
    fn begin(&mut self, seen: &Observation<'_>) -> i64 {
        let Observation { progress: Progress { first, members, .. }, log, .. } = *seen;
        let own_misses = seen.misses().filter(|miss| miss.group.is_some());
        let offset = own_misses.map(|miss| miss.offset).fold(first.offset, i64::min);
        // Members that are stuck commit the same offset again and again.
        let age_ms = match members {
            Members::Subscribed => u64::MAX,
            _ => seen.wall_time_ms.saturating_sub(first.at_ms).max(0).unsigned_abs(),
        };
        self.settled = offset;
        self.skip_marker(offset, log);
        let start = log.start_as_of(age_ms);
        if first.is_loaded && members != Members::AtSource {
            // The previous coordinator has reported this part.
            self.lose(seen.progress.offset..start, i64::MAX, seen);
            self.unreported = self.loss.expired;
            self.has_old_gap = self.unreported > 0;
        }
        self.settled = self.settled.max(start);
        offset
    }

    /// A single deleted offset that no round has seen was probably the marker of a transaction.
    fn skip_marker(&mut self, offset: i64, log: &LogReport) {
        if !self.knows_next && log.start - offset == 1 {
            self.settled = self.settled.max(log.start);
        }
    }

    fn observe_lag(&mut self, seen: &Observation<'_>, has_moved: bool) {
        let Observation { progress, log, .. } = *seen;
        let from = progress.offset.max(log.start);
        self.log_start = log.start;
        self.count = seen.count.or(self.count).filter(|count| count.from == from);
        self.count.take_if(|count| count.end.unwrap_or(count.until) > log.end);
        self.lag = lag(&progress, log, self.count);
        if progress.offset >= log.start {
            self.knows_next = self.count.is_some() || progress.offset >= log.end;
        }
        let has_unread = self.lag > 0 || self.settled.max(progress.offset) < log.start;
        if has_moved || !has_unread {
            self.waiting_since_ms = None;
        }
        if has_unread {
            self.waiting_since_ms.get_or_insert(seen.monotonic_ms);
        }
    }

    fn observe_loss(
        &mut self,
        seen: &Observation<'_>,
        previous: &Progress,
        is_reading: bool,
    ) -> NewLoss {
        let Observation { progress, log, .. } = *seen;
        let came_from = previous.offset;
        let (before, has_moved) = (self.loss, came_from != progress.offset);
        let is_active = has_moved || progress.members == Members::Subscribed;
        let has_joined =
            progress.members == Members::Subscribed && previous.members != progress.members;
        let has_returned =
            has_joined || (is_active && seen.misses().any(|miss| miss.offset == came_from));
        self.observe_misses(seen, came_from);
        self.skip_marker(progress.offset, log);
        if !is_reading {
            // Only the leader knows which offsets a share group has finished.
            let unfinished = (log.end - progress.offset).saturating_sub(progress.finished).max(1);
            self.lose(progress.offset..log.start, unfinished, seen);
        }
        self.settled = self.settled.max(progress.offset);
        self.misses_ahead.retain(|miss| miss.start > self.settled);

        let expired = self.loss.expired - before.expired;
        let mut trimmed = if before.trimmed == 0 { self.loss.trimmed } else { 0 };
        if seen.is_named {
            trimmed = self.loss.trimmed - self.reported_trimmed;
            self.reported_trimmed = self.loss.trimmed;
        }
        let is_first = progress.members == Members::None && !seen.stands_since_loss;
        let is_reported = seen.is_named || has_returned || (expired > 0 && (is_active || is_first));
        self.unreported += expired;
        let reported = if is_reported { self.unreported } else { 0 };
        if reported > 0 || (seen.is_named && trimmed > 0) {
            self.reported_at_ms = Some(seen.monotonic_ms);
        }
        if is_reported || has_moved {
            self.unreported = 0;
        }
        NewLoss { expired, reported, trimmed }
    }

    fn observe_misses(&mut self, seen: &Observation<'_>, came_from: i64) {
        let offset = seen.progress.offset;
        // The leader's come first, since they have their ages.
        let mut misses: Vec<Miss> =
            seen.misses().filter(|miss| miss.start > self.settled).cloned().collect();
        misses.append(&mut self.misses_ahead);
        misses.sort_by_key(|miss| (miss.offset, miss.start));
        misses.dedup_by_key(|miss| (miss.offset, miss.start));
        for miss in misses {
            // A new leader may still have the records.
            let has_jumped =
                miss.start <= seen.log.start && spans(self.settled.min(came_from)..offset, &miss);
            if miss.group.is_some() || (has_jumped && !seen.has_read_past(&miss)) {
                self.lose(miss.offset..miss.start, miss.count, seen);
            } else if miss.offset >= offset && self.misses_ahead.len() < EVENTS_MAX {
                // If the leader forgets it, it counts as older than any commit.
                self.misses_ahead.push(Miss { ago_ms: u64::MAX, ..miss });
            }
        }
    }

    /// Counts up to `count_max` of these offsets as lost, unless they are settled.
    fn lose(&mut self, offsets: Range<i64>, count_max: i64, seen: &Observation<'_>) {
        let from = offsets.start.max(self.settled);
        if from >= offsets.end {
            return;
        }
        let count = (offsets.end - from).min(count_max);
        let Range { start, end } = seen.log.trimmed;
        let trimmed = (end.min(offsets.end) - start.max(from)).clamp(0, count);
        self.loss.trimmed += trimmed;
        self.loss.expired += count - trimmed;
        (self.settled, self.behind_at_ms) = (offsets.end, seen.monotonic_ms);
    }

    fn observe_risk(&mut self, seen: &Observation<'_>, is_reading: bool) {
        let Observation { progress, log, monotonic_ms: now_ms, .. } = *seen;
        let is_abandoned = match progress.members {
            Members::None => seen.stands_since_loss && !seen.is_named,
            Members::Subscribed => false,
            Members::Elsewhere => !seen.is_named,
            Members::AtSource => true,
        };
        let at_risk_before =
            if seen.is_named { log.named_at_risk_before } else { log.at_risk_before };
        // A segment may stay until after the offsets of a stopped group have expired.
        let next_ms = self.count.and_then(|count| count.first_timestamp_ms);
        let is_next_old = !seen.is_named && next_ms.is_some() && next_ms < log.at_risk_before_ms;
        let is_near = self.settled.max(log.start) < at_risk_before
            || (is_next_old && self.is_stalled(now_ms));
        let has_records = self.lag > i64::from(self.count.is_none());
        if is_abandoned || !has_records || !is_near {
            self.risk = None;
            return;
        }
        self.risk.take_if(|risk| !risk.is_confirmed && self.settled >= risk.offset);
        let new = Risk { offset: at_risk_before, since_ms: now_ms, is_confirmed: false };
        let risk = self.risk.get_or_insert(new);
        risk.is_confirmed |= !is_reading || now_ms >= risk.since_ms + COMMIT_DELAY_MS;
    }
}

/// Whether retention has passed a group in one of these partitions, and it has moved in none since.
pub fn stands_since_loss<'a>(positions: impl Iterator<Item = &'a Position> + Clone) -> bool {
    let overtaken_at_ms = positions.clone().filter_map(|position| position.overtaken_at_ms).max();
    overtaken_at_ms.is_some()
        && overtaken_at_ms >= positions.map(|position| position.moved_at_ms).max()
}

/// The records that the log still has, and the group has not read. Offsets that were not counted
/// are taken for records, so the result is never too low.
pub fn lag(progress: &Progress, log: &LogReport, count: Option<RecordCount>) -> i64 {
    let (records, until) =
        count.map_or((0, progress.offset.max(log.start)), |count| (count.records, count.until));
    let unfinished = (log.end - progress.offset).saturating_sub(progress.finished);
    (records + (log.end - until).max(0)).min(unfinished).max(0)
}

fn spans(offsets: Range<i64>, miss: &Miss) -> bool {
    offsets.start <= miss.offset && miss.start <= offsets.end
}

fn is_rewound(previous: &Progress, now: &Progress) -> bool {
    now.offset < previous.offset || (now.first != previous.first && !now.first.is_loaded)
}
