//! Disks that stall or are slow, and the watchdog that judges, probes and reports them.

use ottla_common::cluster_tree::{DiskCondition, TroubledDisk};
use ottla_storage::disk::judge::{DiskJudge, DiskSigns};

use super::*;

#[derive(Default)]
pub(super) struct Disk {
    stalled_until: u64,
    /// What each sync takes in addition.
    pub(super) slowness: u64,
    judge: DiskJudge,
    flush_age: u64,
    /// The probe in progress: its age and when it ends.
    probe: Option<(u64, u64)>,
}

impl Disk {
    /// How long a sync that begins now is held up.
    pub(super) fn delay(&self, now: u64) -> u64 {
        self.stalled_until.saturating_sub(now) + self.slowness
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.judge.condition().is_stalled()
    }

    pub(super) fn end_flush(&mut self) {
        self.flush_age = 0;
    }

    /// A new process knows nothing of the disk's past.
    pub(super) fn restart(&mut self) {
        (self.judge, self.flush_age, self.probe) = (DiskJudge::default(), 0, None);
    }

    fn examine(&mut self, now: u64, is_flushing: bool, is_probe_asked: bool) {
        let has_probe_ended = self.probe.take_if(|(_, end)| *end <= now).is_some();
        self.flush_age += if is_flushing { TICK } else { 0 };
        self.probe = self.probe.map(|(age, end)| (age + TICK, end));
        let call_age_ms = self.flush_age.max(self.probe.map_or(0, |(age, _)| age));
        let signs =
            DiskSigns { elapsed_ms: TICK, call_age_ms, has_probe_ended, ..DiskSigns::default() };
        self.judge.observe(signs, STALL);
        if self.probe.is_none() && self.judge.wants_probe(call_age_ms, is_probe_asked, STALL) {
            self.probe = Some((0, now + self.delay(now)));
        }
    }
}

impl ReplicationWorld {
    pub(super) fn stall_disk(&mut self, at: usize, until: u64) {
        let id = self.brokers[at].id;
        self.brokers[at].disk.stalled_until = until;
        self.trace(|| format!("the disk of {id} stalls until {until}"));
    }

    /// One look of a broker's watchdog, and the report that it calls for.
    pub(super) fn watch_disk(&mut self, at: usize) -> Result<(), BrokenInvariant> {
        let hides_slowness = self.has_bug(ReplicationBug::NoSlowReports);
        let broker = &mut self.brokers[at];
        let (id, image) = (broker.id, Arc::clone(&broker.image));
        let was_stalled = broker.disk.is_stalled();
        let is_probe_asked = image.log_reports.disks.keys().any(|other| *other != id);
        broker.disk.examine(self.now, broker.flushing, is_probe_asked);
        if (self.faults_until + STALL..self.faults_until + 2 * STALL).contains(&self.now) {
            // The recovery after many relapses would outlast the run.
            broker.disk.restart();
        }
        let (condition, broker_epoch) = (broker.disk.judge.condition(), broker.broker_epoch);
        let condition = match condition {
            DiskCondition::Slow if hides_slowness => DiskCondition::Healthy,
            condition => condition,
        };
        if let Some(broker_epoch) = broker_epoch
            && condition != image.disk_of(id, Uuid([1; 16]), 0)
        {
            let disks = vec![TroubledDisk { condition, partitions: None }];
            let report = DiskReport::new(broker_epoch, disks);
            self.send(id.0, -1, Event::ReportDisk { from: id, report });
        }
        match was_stalled && !condition.is_stalled() {
            true => self.apply(at, image),
            false => Ok(()),
        }
    }

    /// The coordinator handles a report, whose node belongs to the broker's session.
    pub(super) fn write_disk_report(&mut self, from: BrokerId, report: DiskReport) {
        let registered = self.tree.registrations.get(&from).map(|(epoch, _)| *epoch);
        if !self.tree.has_majority || registered != Some(report.broker_epoch) {
            return;
        }
        let condition = report.condition_of(Uuid([1; 16]), 0);
        let before = match condition {
            DiskCondition::Healthy => self.tree.disks.remove(&from),
            _ => self.tree.disks.insert(from, Arc::new(report)),
        };
        if before.as_ref() != self.tree.disks.get(&from) {
            self.trace(|| format!("{from} reports its disk as {condition:?}"));
            self.changed();
        }
    }
}
