//! Replicas report their logs, so that the controller's [`Recoveries`] can compare them. They do so
//! in runs with accidents; in the others, the ISR and the ELR alone decide an election.

use ottla_common::cluster_tree::{Condition, LogPosition};

use super::*;

impl Broker {
    fn describe_log(&self, leader_epoch: i32) -> ReportedLog {
        let log = &self.log;
        let epoch = log.records.last().map_or(-1, |record| record.epoch);
        ReportedLog {
            leader_epoch,
            end: LogPosition { epoch, offset: log.end() },
            epoch_start: log.end_of(epoch - 1).map_or(0, |before| before.end_offset),
            history: self.history,
            lost_from: log.missing.first().map(|range| range.first),
            is_epoch_unconfirmed: log.is_epoch_unconfirmed,
        }
    }
}

impl ReplicationWorld {
    /// A replica reports while it has no leader, or is eligible and cannot reach its leader.
    pub(super) fn report_log(&mut self, at: usize) {
        let broker = &mut self.brokers[at];
        let (id, image) = (broker.id, Arc::clone(&broker.image));
        let Some(state) = image.topic("t").and_then(|topic| topic.partition(0)) else { return };
        let Some(broker_epoch) = broker.broker_epoch else { return };
        if state.leader.is_some()
            && state.isr.contains(&id)
            && broker_epoch.began_by(state.state_mzxid)
        {
            broker.history = LogHistory::Running;
        }
        let is_locked_out = |leader| {
            state.elr.contains(&id)
                && image.impairments_of(id, Uuid([1; 16]), 0).link_to(leader) == Condition::Failed
        };
        // The product does not wait for the flush. A replica outside the ISR may then win with
        // acknowledged records that are not on its disk yet.
        let is_due = state.leader.is_none_or(is_locked_out)
            && broker.log.flushed == broker.log.records.len()
            && matches!(broker.role, Role::Follower { epoch, .. } if epoch == state.leader_epoch);
        let log = is_due.then(|| broker.describe_log(state.leader_epoch));
        if log != image.reported_log(id, Uuid([1; 16]), 0) {
            self.send(id.0, -1, Event::ReportLog { from: id, broker_epoch, log });
        }
    }

    /// The coordinator handles a report, which holds for one registration.
    pub(super) fn write_log_report(
        &mut self,
        from: BrokerId,
        broker_epoch: BrokerEpoch,
        log: Option<ReportedLog>,
    ) {
        let registered = self.tree.registrations.get(&from).map(|(epoch, _)| *epoch);
        if !self.tree.has_majority || registered != Some(broker_epoch) {
            return;
        }
        let page = page_of(broker_epoch, log);
        if self.tree.logs.insert(from, Arc::clone(&page)) != Some(page) {
            self.trace(|| format!("{from} reports {log:?}"));
            self.changed();
        }
    }

    pub(super) fn show_logs(&self, image: &mut MetadataImage) {
        let reports = &mut image.log_reports;
        for broker in &self.brokers {
            let Some(&(broker_epoch, _)) = self.tree.registrations.get(&broker.id) else {
                continue;
            };
            let page = if self.accidents.is_some() {
                reports.reporters.insert(broker.id);
                self.tree.logs.get(&broker.id).cloned()
            } else {
                // Every eligible replica vouches for its log, since no loss goes unnoticed.
                let log = || broker.describe_log(self.tree.state.leader_epoch);
                let is_eligible = self.tree.state.elr.contains(&broker.id);
                is_eligible.then(|| page_of(broker_epoch, Some(log())))
            };
            reports.pages.extend(page.map(|page| ((broker.id, 0), page)));
        }
    }
}

fn page_of(broker_epoch: BrokerEpoch, log: Option<ReportedLog>) -> Arc<LogReport> {
    let logs = log.into_iter().map(|log| (Uuid([1; 16]), [(0, log)].into())).collect();
    Arc::new(LogReport { broker_epoch, logs, ..LogReport::default() })
}
