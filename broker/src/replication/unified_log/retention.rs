//! What retention would delete of both tiers, what holds it back, and deletions for a short disk.

mod start_history;

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_retention::choice::{Cause, RetentionLimits, Span, Unwanted};
use ottla_retention::holds::Holds;
use ottla_retention::start_history::StartHistory;
use parking_lot::Mutex;

use super::UnifiedLog;

/// How long a request for eviction lasts. A disk that stays short repeats it.
const EVICTION_MS: u64 = 5_000;

/// An early deletion predicts the next for as long as its records were old, and at least for this.
const EARLY_MEMORY_MIN_MS: u64 = 60_000;

/// How far retention will soon delete the bucket's records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RemoteRisk {
    pub before: i64,
    /// Even if a group in `retention.groups` needs them.
    pub named_before: i64,
    /// By [`RetentionLimits::concerning_groups`].
    pub concerns_groups_before: i64,
}

#[derive(Default)]
pub(super) struct RetentionState {
    pressure: Mutex<Pressure>,
    start_history: Mutex<StartHistory>,
}

/// What the bucket's retention and a short disk demand. Times are monotonic.
#[derive(Default)]
struct Pressure {
    remote_risk: RemoteRisk,
    evicts_until_ms: u64,
    can_evict: bool,
    /// The age of the last segment that went early, and when it is forgotten.
    early: Option<(i64, u64)>,
}

#[derive(Clone, Copy)]
pub(crate) struct LogRetention<'a> {
    log: &'a UnifiedLog,
}

impl<'a> LogRetention<'a> {
    pub(super) fn of(log: &'a UnifiedLog) -> Self {
        Self { log }
    }

    /// The limits that a leader would apply now, to both tiers together.
    pub(crate) fn limits(&self) -> RetentionLimits {
        let limits = self.log.local().retention_limits(self.log.logs.clock().is_trusted());
        RetentionLimits {
            min_age_ms: limits.min_age_ms.filter(|_| self.may_delete_early()),
            ..limits
        }
    }

    /// A short disk evicts a tiered log instead.
    pub(crate) fn may_delete_early(&self) -> bool {
        self.log.config().has_min_age() && !self.log.starts_in_bucket()
    }

    pub(crate) fn with_holds<T>(&self, act: impl FnOnce(&mut Holds) -> T) -> T {
        act(&mut self.log.local().holds())
    }

    /// The end of the records for which the groups in `retention.groups` matter now, if there are
    /// any. May wait for the disk.
    pub(crate) fn due_before(&self, is_leader: bool) -> Option<i64> {
        let offset = if is_leader {
            let limits = self.limits().concerning_groups();
            self.estimate_start(limits, self.remote_risk().concerns_groups_before)
        } else {
            self.beyond_min_age(self.log.local().retention_limits(true).without_groups())
                .last()?
                .end_offset
        };
        (offset > self.log.log_start_offset()).then_some(offset)
    }

    /// The segments that a short disk may ask for. May wait for the disk.
    pub(crate) fn expendable(&self, is_leader: bool) -> Vec<Span> {
        // A follower's clock does no harm, since the leader decides by its own.
        let is_clock_trusted = !is_leader || self.log.logs.clock().is_trusted();
        self.beyond_min_age(self.log.local().retention_limits(is_clock_trusted))
    }

    fn beyond_min_age(&self, limits: RetentionLimits) -> Vec<Span> {
        if !self.may_delete_early() {
            return Vec::new();
        }
        let limits = limits.with_age_at_most(limits.min_age_ms);
        let found = self.log.local().estimate_deletable(limits, self.log.logs.clock().time_ms());
        let span = |(span, cause): (Span, Cause)| match cause {
            // These go anyway, so they come first.
            Cause::BeforeStart | Cause::Size { .. } => Span { age_ms: i64::MAX, ..span },
            Cause::Age { .. } | Cause::ShortDisk { .. } => span,
        };
        found.into_iter().map(span).collect()
    }

    /// Returns the bytes that went early. Waits for the disk.
    pub(in crate::replication) fn delete_for_short_disk(&self, unwanted: Option<Unwanted>) -> u64 {
        let (log, now_ms) = (self.log.local(), wall_time_ms());
        // The periodic retention reports a failure that lasts.
        let deleted =
            log.delete_for_short_disk(now_ms, self.log.logs.clock().is_trusted(), unwanted);
        let mut early_bytes = 0;
        for (span, cause) in deleted.unwrap_or_default() {
            if matches!(cause, Cause::ShortDisk { .. }) {
                early_bytes += span.bytes;
                let memory_ms = span.age_ms.unsigned_abs().max(EARLY_MEMORY_MIN_MS);
                self.log.retention.pressure.lock().early =
                    Some((span.age_ms, monotonic_ms() + memory_ms));
            }
        }
        early_bytes
    }

    /// The age at which a short disk has recently deleted records.
    fn early_age_ms(&self) -> Option<i64> {
        let (age_ms, until_ms) = self.log.retention.pressure.lock().early?;
        let min_age_ms = self.limits().min_age_ms?;
        (monotonic_ms() < until_ms).then_some(age_ms.max(min_age_ms))
    }

    /// Of the first record on disk that has one. Waits for the disk.
    pub(crate) fn first_timestamp_ms(&self) -> Option<i64> {
        Some(self.log.local().offset_for_timestamp(0).ok()??.timestamp)
    }

    /// Whether the configs, the metadata and the bucket would let an eviction succeed now.
    pub(crate) fn set_can_evict(&self, can_evict: bool) {
        self.log.retention.pressure.lock().can_evict = can_evict;
    }

    /// The bytes on disk that the bucket has too, and that go when the disk needs room. Those of a
    /// partly uploaded segment are estimated from its offsets. Never waits for the disk.
    pub(crate) fn evictable_bytes(&self) -> u64 {
        let can_evict = self.log.retention.pressure.lock().can_evict;
        let Some(pointer) = self.log.pointer().filter(|it| can_evict && it.is_tiered) else {
            return 0;
        };
        let (log, all) =
            (self.log.local(), RetentionLimits { max_bytes: Some(0), ..Default::default() });
        let (mut start, mut bytes) = (log.local_start_offset(), 0);
        for (span, _) in log.estimate_deletable(all, 0) {
            let offsets = span.end_offset.saturating_sub(start).max(1);
            let uploaded = pointer.end_offset.saturating_sub(start).clamp(0, offsets);
            let part = i128::from(span.bytes) * i128::from(uploaded) / i128::from(offsets);
            (start, bytes) = (span.end_offset, bytes + part);
        }
        u64::try_from(bytes).unwrap_or(0)
    }

    pub(crate) fn request_eviction(&self) {
        self.log.retention.pressure.lock().evicts_until_ms = monotonic_ms() + EVICTION_MS;
    }

    pub(crate) fn is_eviction_requested(&self) -> bool {
        monotonic_ms() < self.log.retention.pressure.lock().evicts_until_ms
    }

    pub(crate) fn set_remote_risk(&self, risk: RemoteRisk) {
        self.log.retention.pressure.lock().remote_risk = risk;
    }

    fn remote_risk(&self) -> RemoteRisk {
        self.log.retention.pressure.lock().remote_risk
    }

    /// Where the log would start with limits by which the bucket would start at `remote_start`.
    fn estimate_start(&self, limits: RetentionLimits, remote_start: i64) -> i64 {
        let log = self.log.local();
        // Retention deletes from the start, so it reaches the disk only after the bucket.
        if self.log.has_remote_part() && remote_start < log.local_start_offset() {
            return remote_start;
        }
        let local_start = log.estimate_start_within(limits, wall_time_ms());
        if self.log.starts_in_bucket() { local_start.max(remote_start) } else { local_start }
    }
}
