//! A share partition on the leader of its partition: which records are available, who holds which
//! lock, and what has to be stored.
//!
//! ```text
//!              ┌─ release, lock timeout, end of session ─┐
//!              ▼                                         │
//!  log ──► Available ───────── ShareFetch ─────────► Acquired ── accept ──► Acknowledged
//!   │          ▲                                         │
//!   └► zone ───┘ its time has come                       └─ reject, last delivery failed
//!                                                             └► (Archiving ──►) Archived
//! ```
//!
//! Records enter from the log at the *frontier* and are *tracked* until their end is durable.
//! Delayed records are not tracked while they wait: the `schedule` knows where they are.
//!
//! A change takes effect in memory at once, and [`SharePartition::take_write`] collects all changes
//! since the last write. Whatever must not be undone by a failover waits for
//! [`SharePartition::confirm_write`]: the answer to an acknowledgement, the next record of a key,
//! and a dead letter.

mod acknowledge;
mod acquire;
mod intake;
mod persist;
mod reading;
mod schedule;
mod spans;

use std::ops::RangeInclusive;

use ottla_machine::Now;
use ottla_metadata::config::broker::ShareDeliveryConfig;

use crate::limits::TRACKED_RECORDS_MAX;
use crate::state::DeliveryState;
pub use acknowledge::{AcknowledgeType, Acknowledgement};
pub use acquire::{AcquiredRange, Delivery, Demand};
pub use reading::{LogChunk, LogRange, RecordSource};
use schedule::Schedule;
use spans::{Phase, Span, Spans};

/// What has happened in a share partition since the counts were last taken, in records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: i64,
    pub redelivered: i64,
    pub accepted: i64,
    pub released: i64,
    pub rejected: i64,
    pub renewed: i64,
    /// Their lock timed out.
    pub expired: i64,
    /// Their last delivery failed.
    pub exhausted: i64,
    /// Retention deleted them while they waited for their time.
    pub overtaken: i64,
    /// Their delay header holds no time.
    pub invalid_times: i64,
    pub deleted: Option<Deleted>,
}

/// Unfinished offsets that the log's start has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// None of them lies before this offset.
    pub first_offset: i64,
    pub log_start_offset: i64,
    pub count: i64,
}

/// The records that wait for their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub count: i64,
    /// None of them lies before this offset.
    pub first_offset: i64,
    /// The longest time from the timestamp of a record to its delivery.
    pub delay_max_ms: i64,
}

/// Records whose dead letters are to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undeliverable {
    pub offsets: RangeInclusive<i64>,
    pub delivery_count: i16,
    /// Otherwise their last delivery failed.
    pub is_rejected: bool,
}

#[derive(Debug)]
pub struct SharePartition {
    config: ShareDeliveryConfig,
    spans: Spans,
    schedule: Schedule,
    /// The first offset that has not been looked at.
    frontier: i64,
    log_start_offset: i64,
    /// As [`Waiting::delay_max_ms`], for delayed records that are tracked.
    tracked_delay_max_ms: i64,
    writes: persist::Writes,
    counts: Counts,
}

impl SharePartition {
    pub fn config(&self) -> &ShareDeliveryConfig {
        &self.config
    }

    /// Applies changed configs. Locks keep their deadlines, and delayed records their times.
    pub fn configure(&mut self, config: ShareDeliveryConfig) {
        if config.is_ordered_by_key != self.config.is_ordered_by_key {
            self.spans.forget_keys();
        }
        self.config = config;
    }

    /// Expires locks, ends delays, and gives up the records that the log no longer has.
    pub fn advance(&mut self, now: Now, log_start_offset: i64) {
        while let Some(offsets) = self.spans.first_expired(now.monotonic_ms) {
            self.counts.expired += length(&offsets);
            self.fail_delivery(offsets, now);
        }
        self.spans.end_holds(now.wall_time_ms);
        let first_offset = self.start_offset().max(self.log_start_offset);
        self.log_start_offset = self.log_start_offset.max(log_start_offset);
        if self.start_offset() < self.log_start_offset {
            let (log_start_offset, count) = (self.log_start_offset, self.archive_deleted());
            if count > 0 && first_offset < log_start_offset {
                self.counts.deleted = Some(Deleted { first_offset, log_start_offset, count });
            }
        }
    }

    /// Returns how many offsets it has given up.
    fn archive_deleted(&mut self) -> i64 {
        let last = self.log_start_offset - 1;
        let mut count = self.schedule.drop_before(self.log_start_offset);
        self.counts.overtaken += count;
        self.spans.update(0..=last, |offsets, span| {
            if let Phase::Available { not_before_ms } = span.phase {
                self.counts.overtaken += if not_before_ms > 0 { length(&offsets) } else { 0 };
                count += length(&offsets);
                span.phase = Phase::Finished(DeliveryState::Archived);
            }
        });
        count += (self.log_start_offset - self.frontier).max(0);
        self.frontier = self.frontier.max(self.log_start_offset);
        count
    }

    /// The time until [`SharePartition::advance`] changes something, or a delayed record is due.
    pub fn next_event_in_ms(&self, now: Now) -> Option<u64> {
        let lock = self.spans.next_deadline_ms().map(|it| it.saturating_sub(now.monotonic_ms));
        // A zone that is due waits for a fetch, not for time.
        let zone_ms = self.schedule.next_time_ms().filter(|time_ms| *time_ms > now.wall_time_ms);
        let time_ms = self.spans.next_hold_end_ms().into_iter().chain(zone_ms).min();
        let delay = time_ms.map(|time_ms| time_ms.saturating_sub(now.wall_time_ms));
        lock.into_iter().chain(delay.map(|delay| u64::try_from(delay).unwrap_or(0))).min()
    }

    /// The offset at which a fetch would begin to read, if it may find something. `end_offset` is
    /// the end of the log for the group's isolation level.
    pub fn next_offset(&self, end_offset: i64, now: Now) -> Option<i64> {
        if self.free_locks() <= 0 {
            return None;
        }
        let ready = self.spans.first_ready().map(|(offset, _)| offset);
        let uninspected = || self.spans.first_uninspected().filter(|_| self.inspection_room() > 0);
        let untracked = || {
            let due = self.schedule.due_offset(now.wall_time_ms);
            due.or(Some(self.frontier)).filter(|_| self.room() > 0)
        };
        ready.or_else(uninspected).or_else(untracked).filter(|offset| *offset < end_offset)
    }

    /// Whether nothing is lost if the share partition is dropped and read again later.
    pub fn is_idle(&self) -> bool {
        self.spans.acquired() == 0 && !self.spans.has_archiving() && self.is_durable()
    }

    /// The records that members hold.
    pub fn acquired(&self) -> i64 {
        self.spans.acquired()
    }

    pub fn waiting(&self) -> Option<Waiting> {
        let zones = self.schedule.zones().map(|zone| Waiting {
            count: zone.count,
            first_offset: zone.first_offset,
            delay_max_ms: zone.delay_max_ms,
        });
        let held = self.spans.held().map(|offsets| Waiting {
            count: length(&offsets),
            first_offset: *offsets.start(),
            delay_max_ms: self.tracked_delay_max_ms,
        });
        zones.chain(held).reduce(|one, other| Waiting {
            count: one.count.saturating_add(other.count),
            first_offset: one.first_offset.min(other.first_offset),
            delay_max_ms: one.delay_max_ms.max(other.delay_max_ms),
        })
    }

    pub fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    /// The records whose dead letters can be written now, in ascending order. A new leader finds
    /// them again until [`SharePartition::archive`] is durable.
    pub fn undeliverable(&self) -> impl Iterator<Item = Undeliverable> {
        self.spans.durably_archiving().map(|(first, span)| Undeliverable {
            offsets: first..=span.last_offset,
            delivery_count: span.delivery_count,
            is_rejected: matches!(span.phase, Phase::Archiving { is_rejected: true, .. }),
        })
    }

    /// Finishes records whose dead letters were written, or cannot be.
    pub fn archive(&mut self, offsets: RangeInclusive<i64>) {
        self.spans.update(offsets, |_, span| {
            if let Phase::Archiving { .. } = span.phase {
                span.phase = Phase::Finished(DeliveryState::Archived);
            }
        });
    }

    /// Makes acquired records available again, or gives them up after their last delivery.
    fn fail_delivery(&mut self, offsets: RangeInclusive<i64>, now: Now) {
        let config = &self.config;
        self.spans.update(offsets, |offsets, span| {
            span.phase = if i32::from(span.delivery_count) >= config.delivery_count_limit {
                self.counts.exhausted += length(&offsets);
                given_up(config, false)
            } else {
                Phase::Available { not_before_ms: redelivery_time_ms(config, span, now) }
            };
        });
    }

    /// The first offset that is not durably finished.
    fn start_offset(&self) -> i64 {
        self.lowest_with(self.spans.first_offset())
    }

    /// The start offset once all changes are durable.
    fn next_start_offset(&self) -> i64 {
        self.lowest_with(self.spans.first_unfinished()).max(self.log_start_offset)
    }

    fn lowest_with(&self, tracked: Option<i64>) -> i64 {
        let waiting = self.schedule.zones().next().map(|zone| zone.first_offset);
        tracked.into_iter().chain(waiting).fold(self.frontier, i64::min)
    }

    /// Whether records may stay unfinished for long by design. They must not hold up those behind
    /// them, so the stored state has a frontier and the distance from the start is not limited.
    fn is_sparse(&self) -> bool {
        let config = &self.config;
        config.is_ordered_by_key
            || config.delay_header.is_some()
            || config.redelivery_backoff_ms > 0
            || self.schedule.zones().next().is_some()
    }

    fn free_locks(&self) -> i64 {
        i64::from(self.config.partition_max_record_locks) - self.spans.acquired()
    }

    /// How many more records may be tracked.
    fn room(&self) -> i64 {
        if self.is_sparse() {
            return TRACKED_RECORDS_MAX - self.spans.tracked();
        }
        // As in Kafka, finished records behind an unfinished one count. Delivery may run one window
        // ahead of the durable start, so that other members do not wait for a write.
        let window = i64::from(self.config.partition_max_record_locks);
        let durable = self.start_offset().max(self.log_start_offset);
        let end = self.next_start_offset().min(durable.saturating_add(window));
        end.saturating_add(window) - self.frontier
    }

    /// How many more tracked records may be inspected, which can give each a span of its own.
    fn inspection_room(&self) -> i64 {
        TRACKED_RECORDS_MAX - self.spans.inspected()
    }
}

fn length(offsets: &RangeInclusive<i64>) -> i64 {
    offsets.end() - offsets.start() + 1
}

/// The phase of a record that is not delivered again.
fn given_up(config: &ShareDeliveryConfig, is_rejected: bool) -> Phase {
    match config.dead_letter_topic {
        Some(_) => Phase::Archiving { is_rejected, is_durable: false },
        None => Phase::Finished(DeliveryState::Archived),
    }
}

/// When a record whose delivery has failed is available again; 0 means at once.
fn redelivery_time_ms(config: &ShareDeliveryConfig, span: &Span, now: Now) -> i64 {
    let doublings = span.delivery_count.saturating_sub(1).clamp(0, 31);
    let backoff_ms = i64::from(config.redelivery_backoff_ms) << doublings;
    // A maximum below the first delay does not shorten that.
    match backoff_ms.min(config.redelivery_backoff_max_ms.max(config.redelivery_backoff_ms).into())
    {
        ..=0 => 0,
        backoff_ms => now.wall_time_ms.saturating_add(backoff_ms),
    }
}
