//! What the brokers have reported about their logs, disks and impairments, for elections and for
//! the detection of topics that the tree has lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::cluster_tree::{
    Condition, DiskCondition, DiskReport, ImpairmentReport, Impairments, LogReport, ReportedLog,
    TopicAssignment,
};
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId};

use super::MetadataImage;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogReports {
    /// The registered brokers that report. Those of earlier versions do not.
    pub reporters: BTreeSet<BrokerId>,
    /// By broker and page number.
    pub pages: BTreeMap<(BrokerId, u32), Arc<LogReport>>,
    /// Of the brokers that have a disk that is not healthy.
    pub disks: BTreeMap<BrokerId, Arc<DiskReport>>,
    pub impairments: BTreeMap<BrokerId, Arc<ImpairmentReport>>,
    /// The live brokers of a version that does not watch its disks.
    pub unwatched: BTreeSet<BrokerId>,
}

impl LogReports {
    /// The pages of a broker, with their numbers.
    pub fn of(&self, broker: BrokerId) -> impl Iterator<Item = (u32, &LogReport)> {
        let own = self.pages.range((broker, 0)..=(broker, u32::MAX));
        own.map(|((_, number), page)| (*number, &**page))
    }

    /// Whether some broker reports a disk that may delay commits.
    pub fn has_slow_disk(&self) -> bool {
        let mut disks = self.disks.values().flat_map(|report| &report.disks);
        disks.any(|disk| disk.condition.may_delay())
    }
}

impl MetadataImage {
    /// What a live broker has reported about a replica since it registered.
    pub fn reported_log(
        &self,
        broker: BrokerId,
        topic: TopicId,
        partition: i32,
    ) -> Option<ReportedLog> {
        let broker_epoch = self.brokers.get(&broker)?.broker_epoch;
        let mut pages = self.log_reports.of(broker).filter(|(_, p)| p.broker_epoch == broker_epoch);
        pages.find_map(|(_, page)| page.logs.get(&topic)?.get(&partition).copied())
    }

    /// What a broker has reported, since it registered, about the disk that holds a replica.
    ///
    /// No report counts while some broker does not watch its disks. Those may be no better, and as
    /// a leader it would take back each follower that the controller removes, again and again.
    pub fn disk_of(&self, broker: BrokerId, topic: TopicId, partition: i32) -> DiskCondition {
        if !self.log_reports.unwatched.is_empty() {
            return DiskCondition::default();
        }
        let report = self.log_reports.disks.get(&broker);
        let report = report.filter(|report| self.has_registration(broker, report.broker_epoch));
        report.map(|report| report.condition_of(topic, partition)).unwrap_or_default()
    }

    /// The impairments of a replica that its broker has reported since it started.
    pub fn impairments_of(&self, broker: BrokerId, topic: TopicId, partition: i32) -> Impairments {
        let report = self.log_reports.impairments.get(&broker);
        let report = report.filter(|report| {
            report.broker_epoch == BrokerEpoch::NONE
                || self.has_registration(broker, report.broker_epoch)
        });
        let Some(report) = report else { return Impairments::default() };
        let links = report.links.iter();
        let links = links.filter(|link| self.has_registration(link.to, link.broker_epoch));
        let unreadable = report.unreadable.get(&topic);
        Impairments {
            clock: report.clock,
            links: links.map(|link| (link.to, link.condition)).collect(),
            is_unreadable: unreadable.is_some_and(|numbers| numbers.contains(&partition)),
        }
    }

    /// Whether the reports let a follower join an ISR, so that the controller would not remove it
    /// again. `is_needed` if the ISR is below `min.insync.replicas`.
    pub fn may_join(
        &self,
        follower: BrokerId,
        leader: BrokerId,
        topic: TopicId,
        partition: i32,
        is_needed: bool,
    ) -> bool {
        let disk = |id| self.disk_of(id, topic, partition);
        let link = self.impairments_of(follower, topic, partition).link_to(leader);
        disk(follower).may_join(disk(leader), is_needed)
            && (is_needed || link == Condition::Working)
    }

    fn has_registration(&self, broker: BrokerId, broker_epoch: BrokerEpoch) -> bool {
        self.brokers.get(&broker).is_some_and(|known| known.broker_epoch == broker_epoch)
    }

    /// The topics of which live brokers have logs, and which the tree neither has nor has deleted.
    pub fn missing_topics(&self) -> BTreeSet<&str> {
        let pages = self.log_reports.pages.iter();
        let live = pages.filter(|((broker, _), _)| self.brokers.contains_key(broker));
        live.flat_map(|(_, page)| &page.missing_topics).map(String::as_str).collect()
    }

    /// Whether a topic's node is lost or wrong although nobody has deleted the topic. Its records
    /// and its groups' offsets may be needed again, and a new topic would displace them.
    pub fn is_topic_missing(&self, name: &str) -> bool {
        let is_held = |((broker, _), page): (&(BrokerId, u32), &Arc<LogReport>)| {
            page.missing_topics.contains(name) && self.brokers.contains_key(broker)
        };
        self.log_reports.pages.iter().any(is_held)
            || (self.topic(name).is_none() && self.flaws.concern(&TopicAssignment::path(name)))
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::cluster_tree::{BrokerRegistration, TroubledDisk};
    use ottla_common::coordination::protocol::{Change, ChangeKind, Stat};
    use ottla_common::types::{Uuid, Zxid};

    use super::*;

    #[test]
    fn a_disk_report_counts_only_while_all_brokers_watch_their_disks() {
        let mut image = MetadataImage::default();
        let mut condition_after = |kind, path, data| {
            let zxid = Zxid(image.zxid.0 + 1);
            let stat = Stat { czxid: zxid, mzxid: zxid, ..Stat::default() };
            image = image.next(zxid, &[Change { kind, path, data, stat }]).0;
            image.disk_of(BrokerId(1), Uuid([1; 16]), 0)
        };
        let path = |id| BrokerRegistration::path(BrokerId(id));
        let broker = |watches_disks| BrokerRegistration { watches_disks, ..Default::default() };
        condition_after(ChangeKind::DataSet, path(1), broker(true).encode());
        let disks = vec![TroubledDisk { condition: DiskCondition::Full, partitions: None }];
        let (report_path, report) =
            (DiskReport::path(BrokerId(1)), DiskReport::new(BrokerEpoch(1), disks));
        let conditions = [
            condition_after(ChangeKind::DataSet, report_path, report.encode()),
            condition_after(ChangeKind::DataSet, path(2), broker(false).encode()),
            condition_after(ChangeKind::Deleted, path(2), Vec::new()),
        ];
        assert_eq!(conditions, [DiskCondition::Full, DiskCondition::Healthy, DiskCondition::Full]);
    }
}
