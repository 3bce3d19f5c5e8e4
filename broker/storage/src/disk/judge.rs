//! Decides the condition of a disk from what a watchdog sees of it. Pure.
//!
//! One long call does not make a stall: a sync of gigabytes takes its time. So a disk with a late
//! call is *probed* with small writes and syncs, and is stalled only if those do not return either.
//! All times derive from one timeout, `log.dir.stall.timeout.ms`.

use ottla_common::cluster_tree::DiskCondition;

use super::probation::Probation;

/// A disk is slow after this fraction of the timeout. The rest is the time in which the other
/// brokers learn of it, probe their own disks, and report them if they are no better.
const SLOW_DIVISOR: u64 = 4;

/// Probes begin after this fraction of the timeout, and pause as long.
const PROBE_DIVISOR: u64 = 12;

const HUNG_TIMEOUTS: u64 = 3;

/// A single call stalls its disk after this many timeouts, even if probes return.
const SINGLE_CALL_TIMEOUTS: u64 = 10;

/// The operator is told of syncs that take this long, once all have for `SLOW_SYNCS_LASTING_MS`.
const SLOW_SYNC_MS: u64 = 1000;
const SLOW_SYNCS_LASTING_MS: u64 = 8000;

/// What has happened since the last look.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSigns {
    pub elapsed_ms: u64,
    /// The age of the oldest call in progress.
    pub call_age_ms: u64,
    pub has_probe_ended: bool,
    pub is_full: bool,
    /// The mean duration of the syncs that have ended, if any.
    pub sync_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DiskJudge {
    condition: DiskCondition,
    since_probe_ms: u64,
    /// For how long nothing has been wrong.
    calm_ms: u64,
    /// After it has stalled or been full. Being slow is no relapse.
    probation: Probation,
    /// While all syncs are slow: how long the last took, and the time from the first to the last.
    slow_sync_ms: Option<u64>,
    slow_syncs_span_ms: u64,
    since_sync_ms: u64,
}

impl DiskJudge {
    pub fn condition(&self) -> DiskCondition {
        self.condition
    }

    /// How long syncs take, if they have been slow for a while.
    pub fn slow_sync_ms(&self) -> Option<u64> {
        self.slow_sync_ms.filter(|_| self.slow_syncs_span_ms >= SLOW_SYNCS_LASTING_MS)
    }

    pub fn observe(&mut self, signs: DiskSigns, timeout_ms: u64) {
        let DiskSigns { elapsed_ms, call_age_ms, has_probe_ended, is_full, .. } = signs;
        self.observe_syncs(signs);
        self.since_probe_ms = if has_probe_ended { 0 } else { self.since_probe_ms + elapsed_ms };
        // The pause between two probes is not the disk's doing.
        let probing_ms = self.since_probe_ms.saturating_sub(timeout_ms / PROBE_DIVISOR);
        let silent_ms = call_age_ms.min(probing_ms).max(call_age_ms / SINGLE_CALL_TIMEOUTS);
        let seen = match silent_ms {
            _ if silent_ms / HUNG_TIMEOUTS >= timeout_ms => DiskCondition::Hung,
            _ if silent_ms >= timeout_ms => DiskCondition::Stalled,
            _ if is_full => DiskCondition::Full,
            _ if silent_ms >= timeout_ms / SLOW_DIVISOR => DiskCondition::Slow,
            _ => DiskCondition::Healthy,
        };
        self.calm_ms = if seen == DiskCondition::Healthy { self.calm_ms + elapsed_ms } else { 0 };
        self.probation.observe(seen.is_failing(), elapsed_ms, timeout_ms);
        self.condition = match self.condition {
            _ if seen.is_failing() => seen,
            _ if self.probation.is_running() => DiskCondition::Recovering,
            DiskCondition::Slow | DiskCondition::Recovering if self.calm_ms < timeout_ms => {
                DiskCondition::Slow
            }
            _ => seen,
        };
    }

    fn observe_syncs(&mut self, signs: DiskSigns) {
        self.since_sync_ms += signs.elapsed_ms;
        let Some(sync_ms) = signs.sync_ms else { return };
        let since_ms = std::mem::take(&mut self.since_sync_ms);
        let goes_on = self.slow_sync_ms.is_some() && sync_ms >= SLOW_SYNC_MS;
        self.slow_syncs_span_ms = if goes_on { self.slow_syncs_span_ms + since_ms } else { 0 };
        self.slow_sync_ms = (sync_ms >= SLOW_SYNC_MS).then_some(sync_ms);
    }

    /// Whether to begin a probe, if none is in progress. `is_asked` while another broker reports a
    /// disk: an idle disk would otherwise seem better than that one, however slow it is.
    pub fn wants_probe(&self, call_age_ms: u64, is_asked: bool, timeout_ms: u64) -> bool {
        let pause_ms = timeout_ms / PROBE_DIVISOR;
        let is_suspect = !matches!(self.condition, DiskCondition::Healthy | DiskCondition::Full)
            || self.slow_sync_ms.is_some();
        (is_asked || is_suspect || call_age_ms >= pause_ms) && self.since_probe_ms >= pause_ms
    }
}

#[cfg(test)]
mod tests {
    use DiskCondition::{Full, Healthy, Hung, Recovering, Slow, Stalled};

    use super::*;

    const TIMEOUT_MS: u64 = 6000;
    const STEP_MS: u64 = 250;

    /// Each change of the condition, with its time.
    fn watch(
        judge: &mut DiskJudge,
        duration_ms: u64,
        signs: impl Fn(u64) -> DiskSigns,
    ) -> Vec<(u64, DiskCondition)> {
        let mut changes = Vec::new();
        for now_ms in (1..=duration_ms / STEP_MS).map(|step| step * STEP_MS) {
            let before = judge.condition();
            judge.observe(DiskSigns { elapsed_ms: STEP_MS, ..signs(now_ms) }, TIMEOUT_MS);
            changes.extend((judge.condition() != before).then(|| (now_ms, judge.condition())));
        }
        changes
    }

    fn idle_judge() -> DiskJudge {
        DiskJudge { since_probe_ms: TIMEOUT_MS, ..DiskJudge::default() }
    }

    fn hanging(call_age_ms: u64) -> DiskSigns {
        DiskSigns { call_age_ms, ..DiskSigns::default() }
    }

    #[test]
    fn a_disk_that_fails_again_has_to_recover_for_longer() {
        let mut judge = idle_judge();
        let calm = |_| DiskSigns::default();
        let full = |_| DiskSigns { is_full: true, ..DiskSigns::default() };
        let changes = watch(&mut judge, 20_000, hanging);
        assert_eq!(changes, [(1500, Slow), (6000, Stalled), (18_000, Hung)]);
        assert_eq!(watch(&mut judge, 60_000, calm), [(250, Recovering), (6000, Healthy)]);
        assert_eq!(watch(&mut judge, 1000, full), [(250, Full)]);
        assert_eq!(watch(&mut judge, 700_000, calm), [(250, Recovering), (12_000, Healthy)]);
        watch(&mut judge, 1000, full);
        assert_eq!(watch(&mut judge, 60_000, calm)[1], (6000, Healthy), "that was long ago");
    }

    #[test]
    fn pauses_that_are_tolerated_before_a_stall_do_not_prolong_the_recovery() {
        let mut judge = idle_judge();
        assert_eq!(watch(&mut judge, 8000, hanging), [(1500, Slow), (6000, Stalled)]);
        let pausing = |now_ms: u64| hanging((now_ms % 5000).saturating_sub(3000));
        assert_eq!(watch(&mut judge, 60_000, pausing), [(250, Recovering), (6000, Slow)]);
    }

    #[test]
    fn a_long_call_is_no_stall_while_probes_return_unless_it_never_ends() {
        let probed = |now_ms| DiskSigns { has_probe_ended: true, ..hanging(now_ms) };
        let changes = watch(&mut DiskJudge::default(), 70_000, probed);
        assert_eq!(changes, [(15_000, Slow), (60_000, Stalled)]);
    }

    #[test]
    fn a_call_with_several_slow_syncs_is_no_stall() {
        // A probe takes 5 s, and is noticed and begun again with some delay.
        let probed = |now_ms: u64| DiskSigns {
            has_probe_ended: now_ms.is_multiple_of(6250),
            ..hanging(now_ms)
        };
        assert_eq!(watch(&mut DiskJudge::default(), 20_000, probed), [(2000, Slow)]);
    }

    #[test]
    fn slow_syncs_are_named_when_they_last_and_stall_nothing() {
        let mut judge = idle_judge();
        let slow = |now_ms: u64| DiskSigns {
            sync_ms: now_ms.is_multiple_of(3000).then_some(3000),
            ..hanging(now_ms % 3000)
        };
        assert_eq!(watch(&mut judge, 6000, slow), [(1500, Slow)]);
        assert_eq!(judge.slow_sync_ms(), None);
        assert_eq!(watch(&mut judge, 60_000, slow), []);
        assert_eq!(judge.slow_sync_ms(), Some(3000));
        watch(&mut judge, 250, |_| DiskSigns { sync_ms: Some(2), ..DiskSigns::default() });
        assert_eq!(judge.slow_sync_ms(), None);
    }

    #[test]
    fn an_idle_disk_is_probed_only_when_another_broker_has_trouble() {
        let mut judge = DiskJudge::default();
        watch(&mut judge, 1000, |_| DiskSigns::default());
        assert!(!judge.wants_probe(0, false, TIMEOUT_MS));
        assert!(judge.wants_probe(0, true, TIMEOUT_MS));
        assert!(judge.wants_probe(500, false, TIMEOUT_MS));
    }
}
