//! The reasons why acknowledged records cannot be read although all replicas are in sync, for
//! `ottla cluster health`, `/health` and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::{InterruptedTransaction, LostRecords};
use ottla_common::types::TopicPartition;
use ottla_diagnostics::report::{Fault, FaultKind};

use super::context::Parts;
use crate::replication::background::losses::losses_of;

/// Of each kind. A damaged journal gives thousands of partitions the same one.
const LISTED_MAX: usize = 10;

pub(crate) struct DataFaults {
    /// Each with its topic; none if it concerns the cluster.
    found: Vec<(Option<Arc<str>>, Fault)>,
    pub partitions_with_losses: usize,
    pub undecided_transactions: usize,
    pub differing_replicas: usize,
}

impl DataFaults {
    /// The losses are those of the whole cluster; the rest is what this broker's replicas show.
    pub(crate) fn of(parts: &Parts) -> Self {
        let (image, broker) = (parts.image.load(), parts.broker_id);
        let mut found = Vec::new();
        let mut add = |name: Option<&TopicPartition>, kind, text| {
            found.push((name.map(|name| name.topic.clone()), Fault { kind, text }));
        };
        image.flaws.grave_sentences().for_each(|text| add(None, FaultKind::MetadataDamaged, text));
        for topic in image.missing_topics() {
            let text = format!(
                "brokers have logs of topic {topic}, whose znode is missing or has another ID; do \
                 not create the topic again, and see their /health"
            );
            add(None, FaultKind::MetadataDamaged, text);
        }
        if let Some((name, sentence)) = parts.tiering.recent_loss() {
            add(Some(&name), FaultKind::BucketDamaged, format!("broker {broker} {sentence}"));
        }
        let mut lost = BTreeMap::<TopicPartition, Vec<LostRecords>>::new();
        for (&(topic_id, number), losses) in &image.losses {
            let name =
                image.topic_by_id(topic_id).map(|it| TopicPartition::new(it.name.clone(), number));
            lost.extend(name.map(|name| (name, losses.unacknowledged().copied().collect())));
        }
        let (mut undecided_transactions, mut differing_replicas) = (0, 0);
        for partition in parts.replicas.all() {
            let (name, log) = (partition.topic_partition(), partition.log());
            if let Some(difference) = log.difference() {
                differing_replicas += 1;
                let text = format!("{name} on broker {broker} {difference}");
                add(Some(name), FaultKind::ReplicasDiffer, text);
            }
            if !log.has_losses() || log.is_stalled() {
                continue;
            }
            let losses = losses_of(&image, &partition);
            lost.insert(name.clone(), losses.unacknowledged().copied().collect());
            let undecided = log.undecided_transactions();
            undecided_transactions += undecided.len();
            for transaction in &undecided {
                add(Some(name), FaultKind::TransactionUndecided, undecided_text(name, transaction));
            }
            if undecided.is_empty() && log.has_uncertain_transactions() {
                let text = format!("broker {broker} is rebuilding the transactions of {name}");
                add(Some(name), FaultKind::TransactionUndecided, text);
            }
        }
        lost.retain(|_, ranges| !ranges.is_empty());
        for (name, ranges) in &lost {
            let Some(first) = ranges.first() else { continue };
            let more = if ranges.len() > 1 { ", and more" } else { "" };
            let text = format!(
                "{name} {}{more}; \"ottla cluster losses\" lists and acknowledges such losses",
                first.sentence()
            );
            add(Some(name), FaultKind::RecordsLost, text);
        }
        Self {
            found,
            partitions_with_losses: lost.len(),
            undecided_transactions,
            differing_replicas,
        }
    }

    /// The first few of each kind, among those whose topic `is_shown`.
    pub(crate) fn listed(self, is_shown: impl Fn(Option<&str>) -> bool) -> Vec<Fault> {
        let mut counts = BTreeMap::<FaultKind, usize>::new();
        let shown = self.found.into_iter().filter(|(topic, fault)| {
            let count = counts.entry(fault.kind).or_default();
            let is_listed = *count < LISTED_MAX && is_shown(topic.as_deref());
            *count += usize::from(is_listed);
            is_listed
        });
        shown.map(|(_, fault)| fault).collect()
    }

    /// Those that no other line of `/health` names.
    pub(crate) fn warnings(self, is_shown: impl Fn(Option<&str>) -> bool) -> Vec<String> {
        let is_unnamed = |fault: &Fault| {
            matches!(fault.kind, FaultKind::RecordsLost | FaultKind::TransactionUndecided)
        };
        self.listed(is_shown).into_iter().filter(is_unnamed).map(|fault| fault.text).collect()
    }
}

fn undecided_text(name: &TopicPartition, transaction: &InterruptedTransaction) -> String {
    format!(
        "read_committed consumers of {name} wait at offset {}, because the outcome of a \
         transaction may be lost; see \"ottla transactions undecided\"",
        transaction.offsets.start
    )
}
