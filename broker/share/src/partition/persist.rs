//! Builds a share partition from its stored state, and collects its changes into writes.
//!
//! One write is in progress at a time, and it is repeated until it succeeds. Each takes the stored
//! state to one that the leader had in memory, so a failover at any moment finds a consistent one.

use ottla_metadata::config::broker::ShareDeliveryConfig;

use super::schedule::Schedule;
use super::spans::{Phase, Span, Spans};
use super::{Counts, SharePartition};
use crate::state::{DeliveryState, Progress, StateBatch, batches};

#[derive(Debug, Default)]
pub(super) struct Writes {
    /// How many writes were taken. They are numbered from 1.
    taken: u64,
    /// The spans of the write in progress, unmerged.
    in_progress: Option<Vec<StateBatch>>,
    /// As in the last write that was taken.
    start_offset: i64,
    frontier: i64,
}

impl SharePartition {
    /// Continues from the stored progress, whose start offset must be set. Locks do not survive.
    pub fn new(stored: &Progress, config: ShareDeliveryConfig) -> Self {
        let start_offset = stored.start_offset.max(0);
        let extension = stored.extension.clone().unwrap_or_default();
        // A zone beyond the frontier would make records enter twice.
        let zone_ends = extension.zones.iter().map(|zone| zone.last_offset + 1);
        let frontier = zone_ends.fold(extension.frontier.offset, i64::max);
        let mut spans = Spans::default();
        let mut next = start_offset.max(frontier);
        for batch in stored.batches.iter().filter(|batch| batch.last_offset >= start_offset) {
            let (first, delivery_count) =
                (batch.first_offset.max(start_offset), batch.delivery_count);
            let unread = |last, phase| Span { is_inspected: false, ..Span::new(last, phase) };
            // What lies between batches was in flight, or was never fetched (KAFKA-18494).
            if first > next {
                spans.insert(next, unread(first - 1, Phase::Available { not_before_ms: 0 }), false);
            }
            next = next.max(batch.last_offset + 1);
            let phase = match batch.state {
                DeliveryState::Available => Phase::Available { not_before_ms: batch.not_before_ms },
                // The reason is not stored.
                DeliveryState::Archiving => {
                    let is_rejected = i32::from(delivery_count) < config.delivery_count_limit;
                    Phase::Archiving { is_rejected, is_durable: true }
                }
                DeliveryState::Acknowledged | DeliveryState::Archived => continue,
            };
            spans.insert(first, Span { delivery_count, ..unread(batch.last_offset, phase) }, false);
        }
        let mut schedule = Schedule::new(extension);
        // Only Kafka moves the start past a zone.
        schedule.drop_before(start_offset);
        Self {
            config,
            spans,
            schedule,
            frontier: next,
            log_start_offset: 0,
            tracked_delay_max_ms: 0,
            writes: Writes { start_offset, frontier, ..Writes::default() },
            counts: Counts::default(),
        }
    }

    /// Whether [`SharePartition::take_write`] has something to return.
    pub fn needs_write(&self) -> bool {
        self.writes.in_progress.is_none() && self.has_changed()
    }

    fn has_changed(&self) -> bool {
        self.spans.has_changed()
            || self.schedule.has_changed()
            || self.log_start_offset > self.writes.start_offset
    }

    pub(super) fn is_durable(&self) -> bool {
        self.writes.in_progress.is_none() && !self.has_changed()
    }

    /// The number of the write after which all changes so far are durable.
    pub fn pending_write(&self) -> u64 {
        self.writes.taken + u64::from(self.has_changed())
    }

    /// Returns all changes since the last write, unless that is still in progress.
    pub fn take_write(&mut self) -> Option<Progress> {
        if !self.needs_write() {
            return None;
        }
        let start_offset = self.next_start_offset();
        let has_extension = self.is_sparse() || self.schedule.has_changed();
        // Below the frontier, only the records that have a batch count as unfinished.
        let all_from = if has_extension { self.writes.frontier } else { i64::MAX };
        let spans = self.spans.take_changed(all_from);
        let extension = has_extension.then(|| self.schedule.take_change(self.frontier));
        let implied_before = if has_extension { self.frontier } else { start_offset };
        let mut merged = Vec::new();
        for batch in spans.iter().filter(|batch| batch.last_offset >= start_offset) {
            batches::push(&mut merged, *batch);
        }
        let waiting: i64 = self.schedule.zones().map(|zone| zone.count).sum();
        let unfinished = self.spans.unfinished_from(start_offset) + waiting;
        let complete = (self.frontier - start_offset - unfinished).max(0);
        self.writes = Writes {
            taken: self.writes.taken + 1,
            in_progress: Some(spans),
            start_offset,
            frontier: self.writes.frontier.max(implied_before),
        };
        Some(Progress {
            start_offset,
            delivery_complete_count: i32::try_from(complete).unwrap_or(i32::MAX),
            batches: merged,
            extension,
        })
    }

    /// The write in progress is durable. Returns its number.
    pub fn confirm_write(&mut self) -> u64 {
        for batch in self.writes.in_progress.take().unwrap_or_default() {
            if batch.state.is_finished() {
                self.spans.remove(batch.first_offset);
            } else if batch.state == DeliveryState::Archiving {
                self.spans.update(batch.first_offset..=batch.last_offset, |_, span| {
                    if let Phase::Archiving { is_durable, .. } = &mut span.phase {
                        *is_durable = true;
                    }
                });
            }
        }
        self.writes.taken
    }
}
