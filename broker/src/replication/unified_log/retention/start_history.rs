//! Keeps the log's [`StartHistory`](ottla_retention::start_history::StartHistory), from which group
//! coordinators learn what their groups have lost.

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_retention::limits::RISK_PERCENT;
use ottla_retention::start_history::{LogReport, Miss};

use super::LogRetention;

impl LogRetention<'_> {
    pub(crate) fn note_start(&self, is_leader: bool) {
        // Read under the lock: a start that seems to go back clears the history.
        let mut history = self.log.retention.start_history.lock();
        if let Some(start) = self.log.known_start() {
            history.note_start(start, is_leader, monotonic_ms());
        }
    }

    /// The records before `offset` are about to be deleted on request.
    pub(crate) fn note_trim(&self, offset: i64) {
        if offset <= self.log.local().offsets().high_watermark {
            let start = self.log.log_start_offset();
            self.log.retention.start_history.lock().note_trim(start..offset);
        }
    }

    pub(crate) fn note_miss(&self, miss: Miss) {
        self.log.retention.start_history.lock().note_miss(miss, monotonic_ms());
    }

    /// `None` while the start is unknown. May wait for the disk.
    pub(crate) fn report_start(&self, lowest: i64, is_leader: bool) -> Option<LogReport> {
        self.note_start(is_leader);
        let end = self.log.local().offsets().high_watermark;
        let report = self.log.retention.start_history.lock().report(lowest, end, monotonic_ms())?;
        // The named groups may catch up at any time, and a disk that was short will be so again.
        let limits = self.limits().without_groups();
        let limits = limits.with_age_at_most(self.early_age_ms()).percent(RISK_PERCENT);
        let (named_groups, remote) =
            (self.log.config().named_groups().to_vec(), self.remote_risk());
        let named_at_risk_before = if named_groups.is_empty() {
            0
        } else {
            self.estimate_start(limits.size_only(), remote.named_before)
        };
        Some(LogReport {
            named_groups,
            named_at_risk_before,
            at_risk_before: self.estimate_start(limits, remote.before),
            at_risk_before_ms: limits
                .max_age_ms
                .map(|age_ms| wall_time_ms().saturating_sub(age_ms)),
            ..report
        })
    }
}
