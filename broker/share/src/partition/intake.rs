//! Finds more records when none is ready. There are three sources, in this order:
//!
//! 1. Tracked records that are not inspected, as after a failover. They go first and in ascending
//!    order, so that all earlier records of a key are known before one is delivered.
//! 2. Delayed records whose time has come.
//! 3. The log at the frontier.

use std::ops::RangeInclusive;

use ottla_machine::Now;
use ottla_protocol::ErrorCode;

use super::SharePartition;
use super::reading::{ChunkReader, Delay, Finding, Findings, Lens, LogRange};
use super::spans::{Phase, Span};
use crate::limits::{INSPECTED_OFFSETS, INSPECTED_SIZE_MAX, TRACKED_RECORDS_MAX};
use crate::state::{DelayRule, DeliveryState, Due};

/// How much a fetch still wants.
#[derive(Clone, Copy)]
struct Wanted {
    records: i64,
    bytes: usize,
}

impl SharePartition {
    /// Takes one step. Returns false if there is nothing to do now.
    pub(super) fn take_in(
        &mut self,
        records: i64,
        bytes: usize,
        reader: &mut ChunkReader<'_>,
        now: Now,
    ) -> Result<bool, ErrorCode> {
        let now_ms = now.wall_time_ms;
        if let Some(first) = self.spans.first_uninspected() {
            return self.inspect_tracked(first, Wanted { records, bytes }, reader, now_ms);
        }
        let room = self.room();
        if room <= 0 {
            return Ok(false);
        }
        let wanted = Wanted { records: records.min(room), bytes };
        self.schedule.set_time(now_ms);
        if self.schedule.due_offset(now_ms).is_none() {
            return self.advance_frontier(wanted, reader, now_ms);
        }
        let due = self.schedule.take_due(wanted.records);
        if due.is_empty() {
            return self.schedule.read_due_zone(reader);
        }
        self.track_due(due, now_ms);
        Ok(true)
    }

    fn inspect(
        &self,
        offsets: RangeInclusive<i64>,
        wanted: Wanted,
        reader: &mut ChunkReader<'_>,
        now_ms: i64,
    ) -> Result<Option<Findings>, ErrorCode> {
        let lens = Lens {
            delay_header: self.config.delay_header.as_deref(),
            times_from_ms: now_ms.saturating_add(1),
            wants_keys: self.config.is_ordered_by_key,
        };
        // If some records may have to wait, the wanted ones lie further apart.
        let (records, max_bytes) = match lens.delay_header.is_some() || lens.wants_keys {
            true => (wanted.records.max(INSPECTED_OFFSETS), INSPECTED_SIZE_MAX),
            false => (wanted.records, wanted.bytes),
        };
        let (first_offset, last) = offsets.into_inner();
        let end_offset = first_offset.saturating_add(records).min(last.saturating_add(1));
        let is_read_committed = self.config.is_read_committed;
        let range = LogRange { first_offset, end_offset, max_bytes, is_read_committed };
        reader.inspect(range, last, lens)
    }

    fn inspect_tracked(
        &mut self,
        first: i64,
        wanted: Wanted,
        reader: &mut ChunkReader<'_>,
        now_ms: i64,
    ) -> Result<bool, ErrorCode> {
        if first < self.log_start_offset {
            // Only locked and archiving records are still tracked there.
            self.spans
                .update(first..=self.log_start_offset - 1, |_, span| span.is_inspected = true);
            return Ok(true);
        }
        let room = self.inspection_room();
        if room <= 0 {
            return Ok(false);
        }
        let offsets = first..=first.saturating_add(room - 1).min(self.frontier - 1);
        let Some(found) = self.inspect(offsets, wanted, reader, now_ms)? else { return Ok(false) };
        for (offsets, finding) in found.list {
            self.spans.update(offsets, |_, span| {
                if std::mem::replace(&mut span.is_inspected, true) {
                    return;
                }
                match (finding, &mut span.phase) {
                    (Finding::Nothing, phase @ Phase::Available { .. }) => {
                        *phase = Phase::Finished(DeliveryState::Archived);
                    }
                    (Finding::Nothing, _) => {}
                    (Finding::Records { key, delay }, phase) => {
                        span.key = key;
                        if let (Some(delay), Phase::Available { not_before_ms }) = (delay, phase) {
                            *not_before_ms = delay.time_ms.max(*not_before_ms);
                            self.tracked_delay_max_ms =
                                self.tracked_delay_max_ms.max(delay.length_ms);
                        }
                    }
                }
            });
        }
        Ok(true)
    }

    fn advance_frontier(
        &mut self,
        wanted: Wanted,
        reader: &mut ChunkReader<'_>,
        now_ms: i64,
    ) -> Result<bool, ErrorCode> {
        // Kafka's window lets the last batch in whole.
        let most = if self.is_sparse() { self.room() } else { TRACKED_RECORDS_MAX };
        let offsets = self.frontier..=self.frontier.saturating_add(most - 1);
        let Some(found) = self.inspect(offsets, wanted, reader, now_ms)? else { return Ok(false) };
        // With order by key a delayed record is tracked, since later ones of its key wait for it.
        let header = self.config.delay_header.as_deref().filter(|_| !self.config.is_ordered_by_key);
        let is_read_committed = self.config.is_read_committed;
        let rule = header.map(|header| DelayRule { header: header.into(), is_read_committed });
        self.schedule.set_rule(rule.as_ref(), self.frontier);
        if self.spans.next_hold_end_ms().is_none() {
            self.tracked_delay_max_ms = 0;
        }
        for (offsets, finding) in found.list {
            let (first, last) = offsets.into_inner();
            let Finding::Records { key, delay } = finding else {
                let archived = Phase::Finished(DeliveryState::Archived);
                self.spans.insert(first, Span::new(last, archived), true);
                continue;
            };
            if let (Some(rule), Some(delay)) = (&rule, delay)
                && self.schedule.add(rule, first, delay)
            {
                continue;
            }
            let Delay { time_ms, length_ms } = delay.unwrap_or(Delay { time_ms: 0, length_ms: 0 });
            self.tracked_delay_max_ms = self.tracked_delay_max_ms.max(length_ms);
            let phase = Phase::Available { not_before_ms: time_ms };
            self.spans.insert(first, Span { key, ..Span::new(last, phase) }, false);
        }
        self.counts.invalid_times += found.invalid_times;
        self.frontier = found.next_offset;
        Ok(true)
    }

    /// Tracks the records that have left their zone.
    fn track_due(&mut self, mut due: Vec<Due>, now_ms: i64) {
        // Kafka knows no zones, and may have stored a batch for such a record.
        due.retain(|due| self.spans.overlapping(due.offset..=due.offset).next().is_none());
        due.sort_unstable_by_key(|due| due.offset);
        // The clock of an earlier leader may have been ahead of this one.
        let not_before_ms = |due: &Due| if due.time_ms > now_ms { due.time_ms } else { 0 };
        let joins = |one: &Due, next: &Due| {
            one.offset + 1 == next.offset && not_before_ms(one) == not_before_ms(next)
        };
        for run in due.chunk_by(joins) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let span =
                Span::new(last.offset, Phase::Available { not_before_ms: not_before_ms(first) });
            let is_inspected = !self.config.is_ordered_by_key;
            self.spans.insert(first.offset, Span { is_inspected, ..span }, true);
        }
    }
}
