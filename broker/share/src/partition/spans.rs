//! The tracked records of a share partition, as spans of consecutive offsets in the same state, and
//! the indexes over them. Spans never overlap. Every change passes through `insert` and `remove`,
//! which keep the indexes true.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::state::{DeliveryState, StateBatch};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// `not_before_ms` is by the wall clock, and 0 once that time has passed.
    Available {
        not_before_ms: i64,
    },
    /// `deadline_ms` is by the monotonic clock.
    Acquired {
        member_id: Arc<str>,
        deadline_ms: u64,
    },
    Archiving {
        is_rejected: bool,
        is_durable: bool,
    },
    /// Acknowledged or archived, but not durably yet.
    Finished(DeliveryState),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub last_offset: i64,
    pub phase: Phase,
    pub delivery_count: i16,
    /// How many records were first delivered together with these; 0 before that.
    pub first_delivery_size: i64,
    /// Whether the records were read and checked for their keys and times. Others are not
    /// delivered.
    pub is_inspected: bool,
    /// The hash of the key, with order by key. Such a span has one offset. Two keys with one hash
    /// are merely ordered more than they need to be.
    pub key: Option<u64>,
}

impl Span {
    /// Records that were never delivered.
    pub(super) fn new(last_offset: i64, phase: Phase) -> Self {
        let (delivery_count, first_delivery_size) = (0, 0);
        Self {
            last_offset,
            phase,
            delivery_count,
            first_delivery_size,
            is_inspected: true,
            key: None,
        }
    }

    /// As it is stored. A delivery counts only once its outcome is known.
    pub(super) fn stored(&self, first_offset: i64) -> StateBatch {
        let count = self.delivery_count;
        let (state, delivery_count, not_before_ms) = match self.phase {
            Phase::Available { not_before_ms } => (DeliveryState::Available, count, not_before_ms),
            Phase::Acquired { .. } => (DeliveryState::Available, count - 1, 0),
            Phase::Archiving { .. } => (DeliveryState::Archiving, count, 0),
            Phase::Finished(state) => (state, count, 0),
        };
        let last_offset = self.last_offset;
        StateBatch { first_offset, last_offset, state, delivery_count, not_before_ms }
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished(_))
    }

    pub(super) fn is_locked_by(&self, member: &str) -> bool {
        matches!(&self.phase, Phase::Acquired { member_id, .. } if **member_id == *member)
    }

    fn is_available(&self) -> bool {
        self.is_inspected && self.phase == Phase::Available { not_before_ms: 0 }
    }
}

/// The indexes name spans by their first offset.
#[derive(Debug, Default)]
pub(super) struct Spans {
    spans: BTreeMap<i64, Span>,
    /// Available now, and the first of their key.
    ready: BTreeSet<i64>,
    /// By deadline.
    locks: BTreeSet<(u64, i64)>,
    /// Available later, by that time.
    holds: BTreeSet<(i64, i64)>,
    keys: BTreeSet<(u64, i64)>,
    uninspected: BTreeSet<i64>,
    archiving: BTreeSet<i64>,
    /// Changed since the last write was taken.
    changed: BTreeSet<i64>,
    // In records.
    tracked: i64,
    inspected: i64,
    acquired: i64,
    finished: i64,
}

impl Spans {
    /// Tracks offsets that are not tracked yet. `is_changed` puts them into the next write.
    pub(super) fn insert(&mut self, first: i64, span: Span, is_changed: bool) {
        self.count(first, &span, 1);
        let mut is_first_of_key = true;
        if let Some(key) = span.key {
            let earlier_first = self.first_of(key);
            is_first_of_key = earlier_first.is_none_or(|other| other > first);
            if let Some(other) = earlier_first.filter(|_| is_first_of_key) {
                self.ready.remove(&other);
            }
            self.keys.insert((key, first));
        }
        match span.phase {
            _ if span.is_available() && is_first_of_key => self.ready.insert(first),
            Phase::Available { not_before_ms: 0 } | Phase::Finished(_) => false,
            Phase::Available { not_before_ms } => self.holds.insert((not_before_ms, first)),
            Phase::Acquired { deadline_ms, .. } => self.locks.insert((deadline_ms, first)),
            Phase::Archiving { .. } => self.archiving.insert(first),
        };
        if !span.is_inspected && !span.is_finished() {
            self.uninspected.insert(first);
        }
        if is_changed {
            self.changed.insert(first);
        }
        self.spans.insert(first, span);
    }

    /// Stops tracking a span, which frees its key. Also returns whether it was changed.
    pub(super) fn remove(&mut self, first: i64) -> Option<(Span, bool)> {
        let span = self.spans.remove(&first)?;
        self.count(first, &span, -1);
        match span.phase {
            Phase::Available { not_before_ms: 0 } => self.ready.remove(&first),
            Phase::Available { not_before_ms } => self.holds.remove(&(not_before_ms, first)),
            Phase::Acquired { deadline_ms, .. } => self.locks.remove(&(deadline_ms, first)),
            Phase::Archiving { .. } => self.archiving.remove(&first),
            Phase::Finished(_) => false,
        };
        self.uninspected.remove(&first);
        if let Some(key) = span.key {
            self.keys.remove(&(key, first));
            let is_available = |next: &i64| self.spans.get(next).is_some_and(Span::is_available);
            self.ready.extend(self.first_of(key).filter(is_available));
        }
        Some((span, self.changed.remove(&first)))
    }

    fn count(&mut self, first: i64, span: &Span, sign: i64) {
        let records = sign * (span.last_offset - first + 1);
        self.tracked += records;
        self.inspected += if span.is_inspected { records } else { 0 };
        self.acquired += if matches!(span.phase, Phase::Acquired { .. }) { records } else { 0 };
        self.finished += if span.is_finished() { records } else { 0 };
    }

    fn first_of(&self, key: u64) -> Option<i64> {
        self.keys.range((key, i64::MIN)..=(key, i64::MAX)).next().map(|(_, first)| *first)
    }

    /// The spans that overlap `offsets`, which must not be empty, in ascending order.
    pub(super) fn overlapping(
        &self,
        offsets: RangeInclusive<i64>,
    ) -> impl Iterator<Item = (i64, &Span)> {
        let before = self.spans.range(..*offsets.start()).next_back();
        let before = before.filter(|(_, span)| span.last_offset >= *offsets.start());
        before.into_iter().chain(self.spans.range(offsets)).map(|(first, span)| (*first, span))
    }

    /// Calls `change` for the part of each span that lies in `offsets`. Finished spans are left
    /// alone, since a write in progress names them.
    pub(super) fn update(
        &mut self,
        offsets: RangeInclusive<i64>,
        mut change: impl FnMut(RangeInclusive<i64>, &mut Span),
    ) {
        let unfinished = self.overlapping(offsets.clone()).filter(|(_, span)| !span.is_finished());
        let whole: Vec<(i64, Span)> = unfinished.map(|(at, span)| (at, span.clone())).collect();
        for (at, old) in whole {
            let (first, last) = (at.max(*offsets.start()), old.last_offset.min(*offsets.end()));
            let mut part = Span { last_offset: last, ..old.clone() };
            let before = part.clone();
            change(first..=last, &mut part);
            if part == before {
                continue;
            }
            let was_changed = self.remove(at).is_some_and(|(_, was_changed)| was_changed);
            if at < first {
                self.insert(at, Span { last_offset: first - 1, ..old.clone() }, was_changed);
            }
            if last < old.last_offset {
                self.insert(last + 1, old, was_changed);
            }
            // Times need no write of their own: one that has passed does no harm, and one from a
            // header is found again.
            let outcome = |it: StateBatch| (it.state, it.delivery_count);
            let is_changed = outcome(part.stored(first)) != outcome(before.stored(first));
            self.insert(first, part, was_changed || is_changed);
        }
    }

    /// Has all spans inspected again.
    pub(super) fn forget_keys(&mut self) {
        self.update(0..=i64::MAX, |_, span| (span.key, span.is_inspected) = (None, false));
    }

    /// Makes the spans available whose time has come.
    pub(super) fn end_holds(&mut self, wall_time_ms: i64) {
        while let Some((_, first)) = self.holds.first().filter(|it| it.0 <= wall_time_ms) {
            let Some(offsets) = self.offsets_of(*first) else { return };
            self.update(offsets, |_, span| span.phase = Phase::Available { not_before_ms: 0 });
        }
    }

    fn offsets_of(&self, first: i64) -> Option<RangeInclusive<i64>> {
        self.spans.get(&first).map(|span| first..=span.last_offset)
    }

    fn with_span(&self, first: i64) -> Option<(i64, &Span)> {
        self.spans.get(&first).map(|span| (first, span))
    }

    /// The spans that may be delivered now, in ascending order.
    pub(super) fn ready(&self) -> impl Iterator<Item = (i64, &Span)> {
        self.ready.iter().filter_map(|first| self.with_span(*first))
    }

    pub(super) fn first_ready(&self) -> Option<(i64, &Span)> {
        self.ready().next()
    }

    pub(super) fn first_uninspected(&self) -> Option<i64> {
        self.uninspected.first().copied()
    }

    pub(super) fn first_offset(&self) -> Option<i64> {
        self.spans.keys().next().copied()
    }

    pub(super) fn first_unfinished(&self) -> Option<i64> {
        self.spans.iter().find(|(_, span)| !span.is_finished()).map(|(first, _)| *first)
    }

    pub(super) fn first_expired(&self, monotonic_ms: u64) -> Option<RangeInclusive<i64>> {
        let (_, first) =
            self.locks.first().filter(|(deadline_ms, _)| *deadline_ms <= monotonic_ms)?;
        self.offsets_of(*first)
    }

    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        self.locks.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    pub(super) fn next_hold_end_ms(&self) -> Option<i64> {
        self.holds.first().map(|(time_ms, _)| *time_ms)
    }

    /// The offsets that are available at a later time.
    pub(super) fn held(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        self.holds.iter().filter_map(|(_, first)| self.offsets_of(*first))
    }

    pub(super) fn locked_by(&self, member: &str) -> Vec<RangeInclusive<i64>> {
        let locked = self.locks.iter().filter_map(|(_, first)| self.with_span(*first));
        let own = locked.filter(|(_, span)| span.is_locked_by(member));
        own.map(|(first, span)| first..=span.last_offset).collect()
    }

    pub(super) fn has_archiving(&self) -> bool {
        !self.archiving.is_empty()
    }

    pub(super) fn durably_archiving(&self) -> impl Iterator<Item = (i64, &Span)> {
        let archiving = self.archiving.iter().filter_map(|first| self.with_span(*first));
        archiving.filter(|(_, it)| matches!(it.phase, Phase::Archiving { is_durable: true, .. }))
    }

    pub(super) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// The changed spans, and all that reach `all_from`, in ascending order.
    pub(super) fn take_changed(&mut self, all_from: i64) -> Vec<StateBatch> {
        let mut changed = std::mem::take(&mut self.changed);
        changed.extend(self.overlapping(all_from..=i64::MAX).map(|(first, _)| first));
        let spans = changed.into_iter().filter_map(|first| self.with_span(first));
        spans.map(|(first, span)| span.stored(first)).collect()
    }

    pub(super) fn tracked(&self) -> i64 {
        self.tracked
    }

    pub(super) fn inspected(&self) -> i64 {
        self.inspected
    }

    pub(super) fn acquired(&self) -> i64 {
        self.acquired
    }

    /// How many records from `offset` on are unfinished.
    pub(super) fn unfinished_from(&self, offset: i64) -> i64 {
        let below = self.spans.range(..offset).filter(|(_, span)| !span.is_finished());
        let below = below.map(|(first, span)| span.last_offset.min(offset - 1) - first + 1);
        self.tracked - self.finished - below.sum::<i64>()
    }
}
