//! Brokers ping each other, and report the links that fail and a damaged replica.

use ottla_common::cluster_tree::Condition;

use super::*;

impl ReplicationWorld {
    /// One look of a broker at its links, and the report that it calls for.
    pub(super) fn watch_links(&mut self, at: usize) {
        let hides_suspicion = self.has_bug(ReplicationBug::NoSuspectLinks);
        let id = self.brokers[at].id;
        let answers = |other: &BrokerId| {
            let runs = |broker: &Broker| broker.runs && broker.paused_until <= self.now;
            self.brokers.iter().any(|broker| broker.id == *other && runs(broker))
                && !self.is_cut(id.0, other.0)
                && !self.is_cut(other.0, id.0)
        };
        let answered: Vec<BrokerId> = self.brokers[at].links.silent().filter(answers).collect();
        let broker = &mut self.brokers[at];
        if (self.faults_until + 2_000..self.faults_until + 2_000 + TICK).contains(&self.now) {
            // The probation after many relapses would outlast the run.
            broker.links = LinkJudges::new(id, self.link_timeout);
        }
        broker.links.observe(&broker.image, |other| answered.contains(&other), TICK);
        let Some(broker_epoch) = broker.broker_epoch else { return };
        let mut links = broker.links.troubled();
        links.retain(|link| !hides_suspicion || link.condition == Condition::Failed);
        let mut report = ImpairmentReport { links, ..ImpairmentReport::new(broker_epoch) };
        if broker.log.is_damaged() {
            report.unreadable.entry(Uuid([1; 16])).or_default().insert(0);
        }
        let held = broker.image.log_reports.impairments.get(&id);
        if held.map_or(!report.is_empty(), |held| **held != report) {
            self.send(id.0, -1, Event::ReportImpairments { from: id, report });
        }
    }

    /// The coordinator handles a report, whose node belongs to the broker's session.
    pub(super) fn write_impairments(&mut self, from: BrokerId, report: &ImpairmentReport) {
        let registered = self.tree.registrations.get(&from).map(|(epoch, _)| *epoch);
        if !self.tree.has_majority || registered != Some(report.broker_epoch) {
            return;
        }
        let before = self.tree.impairments.insert(from, Arc::new(report.clone()));
        if before.as_deref() != Some(report) {
            self.trace(|| format!("{from} reports {report:?}"));
            self.changed();
        }
    }

    /// Cuts a broker off from the other brokers, but not from the coordinators.
    pub(super) fn isolate(&mut self, at: usize) {
        let id = self.brokers[at].id.0;
        for other in self.brokers.iter().map(|broker| broker.id.0).filter(|other| *other != id) {
            self.cut.extend([(id, other), (other, id)]);
        }
        self.trace(|| format!("{id} is cut off from the other brokers"));
    }
}
