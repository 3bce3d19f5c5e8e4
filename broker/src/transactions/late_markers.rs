//! Keeps track of the [`owed`](super::owed) markers of a shard (one partition of
//! `__transaction_state`), and hands them to the marker sender when their topics are back.
//!
//! Reports of the marker sender change only this state. The shard stores it with the end of the
//! transaction, or in a record of its own. Until then a new coordinator would repeat the markers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::types::{TopicId, TopicPartition};
use ottla_metadata::image::MetadataImage;

use super::owed::{Creditor, OwedMarker, OwedMarkers};
use super::requests::{LateMarker, MarkerJob, MarkerJobId, MarkerScope, WrittenMarkers};
use crate::replication::partition::TransactionMarker;

#[derive(Debug, Default)]
pub(crate) struct LateMarkers {
    /// By transactional id. An empty entry stays until the log has it too.
    owed: BTreeMap<Arc<str>, OwedMarkers>,
    /// The ids whose entries the log does not have yet.
    unstored: BTreeSet<Arc<str>>,
    /// The partitions with a marker on its way. An id has at most one in each, to keep their order.
    sent: BTreeSet<(Arc<str>, TopicPartition)>,
    /// Those in the last answer to the marker sender, which may not have arrived.
    last_sent: Vec<(Arc<str>, TopicPartition)>,
    /// Whether a marker may have become due since the last answer.
    may_be_due: bool,
}

impl LateMarkers {
    /// Applies a record of a transactional id.
    pub(crate) fn replay(&mut self, id: &Arc<str>, stored: &OwedMarkers) {
        if self.unstored.contains(id) && self.owed.get(id) != Some(stored) {
            return;
        }
        self.unstored.remove(id);
        match stored.is_empty() {
            true => self.owed.remove(id),
            false => self.owed.insert(id.clone(), stored.clone()),
        };
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.owed.is_empty()
    }

    pub(crate) fn of(&self, id: &str) -> Option<&OwedMarkers> {
        self.owed.get(id)
    }

    pub(crate) fn unstored(&self) -> impl Iterator<Item = &Arc<str>> {
        self.unstored.iter()
    }

    /// Notes who still lacks the marker after an attempt at these partitions. `template` is the
    /// marker with any topic and creditor. Returns whether more is owed than before.
    pub(crate) fn attempted(
        &mut self,
        template: &OwedMarker,
        report: &WrittenMarkers<'_>,
        image: &MetadataImage,
    ) -> bool {
        let mut has_grown = false;
        for name in report.partitions {
            let marker = OwedMarker { topic: name.topic.clone(), ..template.clone() };
            let written_to = report.is_written.then(|| report.scope.topic_id(&name.topic));
            for creditor in marker.creditors(name.partition, written_to, image) {
                let marker = OwedMarker { creditor, ..marker.clone() };
                has_grown |= self.add(report.transactional_id, marker, name.partition);
            }
        }
        has_grown
    }

    fn add(&mut self, id: &str, marker: OwedMarker, partition: i32) -> bool {
        if self.of(id).is_some_and(|owed| owed.covers(&marker, partition)) {
            return false;
        }
        let topic = marker.topic.clone();
        self.unstored.insert(id.into());
        let is_added = self.owed.entry(id.into()).or_default().add(marker, partition);
        if !is_added {
            tracing::error!(
                transactional_id = id, %topic, partition,
                "cannot keep the outcome of a transaction for a deleted topic: too many wait \
                 already. If the topic is restored, look for a hanging transaction in it"
            );
        }
        is_added
    }

    /// Takes the report on a job of [`LateMarkers::take_due`].
    pub(crate) fn reported(
        &mut self,
        late: LateMarker,
        report: &WrittenMarkers<'_>,
        image: &MetadataImage,
    ) {
        let id: Arc<str> = report.transactional_id.into();
        for name in report.partitions {
            self.sent.remove(&(id.clone(), name.clone()));
        }
        let Some(owed) = self.owed.get_mut(&id).filter(|_| report.is_written) else { return };
        let is_reported = |marker: &&OwedMarker| {
            marker.prepared_offset == report.job_id.prepared_offset
                && marker.creditor == late.creditor
                && report.scope.topic_ids.contains_key(&marker.topic)
        };
        let found = owed.iter().map(|(marker, _)| marker).find(is_reported).cloned();
        let Some(marker) = found else { return };
        for name in report.partitions {
            owed.remove(&marker, name.partition);
        }
        self.unstored.insert(id);
        if marker.creditor == Creditor::Named {
            // The transaction's topic may have gone to the trash while the marker waited.
            self.attempted(&marker, report, image);
        }
    }

    /// Drops the markers whose logs are gone for good, and has the others looked at again.
    pub(crate) fn review(&mut self, image: &MetadataImage, now_ms: Option<i64>) {
        for (id, owed) in &mut self.owed {
            let before = owed.clone();
            owed.drop_lapsed(image, now_ms);
            if *owed != before {
                self.unstored.insert(id.clone());
            }
        }
        self.may_be_due = true;
    }

    /// The markers whose topics are back, for the next answer to the marker sender.
    pub(crate) fn take_due(
        &mut self,
        coordinator_epoch: i32,
        image: &MetadataImage,
    ) -> Vec<MarkerJob> {
        self.last_sent.clear();
        let mut jobs = Vec::new();
        if !std::mem::take(&mut self.may_be_due) {
            return jobs;
        }
        for (id, owed) in &self.owed {
            for (marker, numbers) in owed.iter() {
                let Some(topic) = image.topic(&marker.topic) else { continue };
                let due = numbers.iter().filter(|number| marker.due_at(**number, image).is_some());
                let due = due.map(|number| TopicPartition::new(marker.topic.clone(), *number));
                let partitions: Vec<_> =
                    due.filter(|name| self.sent.insert((id.clone(), name.clone()))).collect();
                if partitions.is_empty() {
                    continue;
                }
                self.last_sent.extend(partitions.iter().map(|name| (id.clone(), name.clone())));
                jobs.push(MarkerJob {
                    job_id: MarkerJobId {
                        coordinator_epoch,
                        prepared_offset: marker.prepared_offset,
                    },
                    transactional_id: id.clone(),
                    marker: TransactionMarker {
                        producer_id: marker.producer_id,
                        producer_epoch: marker.producer_epoch,
                        is_committed: marker.is_committed,
                        coordinator_epoch,
                        transaction_version: marker.transaction_version,
                    },
                    partitions,
                    scope: Arc::new(scope_of(marker, topic.id, image)),
                });
            }
        }
        jobs
    }

    /// Puts the markers of the last answer back: it did not reach the marker sender.
    pub(crate) fn return_last(&mut self) {
        for sent in self.last_sent.drain(..) {
            self.sent.remove(&sent);
            self.may_be_due = true;
        }
    }
}

fn scope_of(marker: &OwedMarker, topic_id: TopicId, image: &MetadataImage) -> MarkerScope {
    let restored = image.restored_topics.get(&marker.topic);
    let restored = restored.filter(|_| marker.creditor != Creditor::Named);
    let began_before_epoch = restored.map_or(i32::MAX, |restored| restored.leader_epoch);
    MarkerScope {
        topic_ids: BTreeMap::from([(marker.topic.clone(), topic_id)]),
        late: Some(LateMarker { creditor: marker.creditor, began_before_epoch }),
    }
}
