//! Keeps the log's [`StartHistory`](ottla_retention::start_history::StartHistory), from which group
//! coordinators learn what their groups have lost.

use std::sync::atomic::Ordering;

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_retention::limits::RISK_PERCENT;
use ottla_retention::start_history::{LogReport, Miss};
use ottla_storage::log::tier::RetentionLimits;

use super::UnifiedLog;

impl UnifiedLog {
    pub(crate) fn note_start(&self, is_leader: bool) {
        // Read under the lock: a start that seems to go back clears the history.
        let mut history = self.start_history.lock();
        if let Some(start) = self.known_start() {
            history.note_start(start, is_leader, monotonic_ms());
        }
    }

    /// The records before `offset` are about to be deleted on request.
    pub(crate) fn note_trim(&self, offset: i64) {
        if offset <= self.local().offsets().high_watermark {
            let start = self.log_start_offset();
            self.start_history.lock().note_trim(start..offset);
        }
    }

    pub(crate) fn note_miss(&self, miss: Miss) {
        self.start_history.lock().note_miss(miss, monotonic_ms());
    }

    /// Retention will soon delete the bucket's records before `offset`.
    pub(crate) fn set_remote_risk(&self, offset: i64) {
        self.remote_risk.store(offset, Ordering::Relaxed);
    }

    /// `None` while the start is unknown. May wait for the disk.
    pub(crate) fn report_start(&self, lowest: i64, is_leader: bool) -> Option<LogReport> {
        self.note_start(is_leader);
        let end = self.local().offsets().high_watermark;
        let report = self.start_history.lock().report(lowest, end, monotonic_ms())?;
        let limits = self.retention_limits().percent(RISK_PERCENT);
        Some(LogReport {
            at_risk_before: self.at_risk_before(limits),
            at_risk_before_ms: limits
                .max_age_ms
                .map(|age_ms| wall_time_ms().saturating_sub(age_ms)),
            ..report
        })
    }

    fn at_risk_before(&self, limits: RetentionLimits) -> i64 {
        let log = self.local();
        let remote_risk = self.remote_risk.load(Ordering::Relaxed);
        // Retention deletes from the start, so it reaches the disk only after the bucket.
        if self.has_remote_part() && remote_risk < log.local_start_offset() {
            return remote_risk;
        }
        let local_risk = log.estimate_start_within(limits, wall_time_ms());
        if self.starts_in_bucket() { local_risk.max(remote_risk) } else { local_risk }
    }
}
