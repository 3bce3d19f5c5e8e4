//! Creates a deleted topic again, with its old ID, so that the brokers take its logs out of their
//! trash and groups find their offsets.
//!
//! Only a replica that had all committed records at the deletion, and has just confirmed that it
//! still has them, enters the ISR. All others follow it and join as usual: those that are down,
//! that have emptied their trash, or that know no trash. Replicas of brokers that were unregistered
//! meanwhile are placed on others.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::cluster_tree::{
    BrokerRegistration, ConfigKind, ConfigOverrides, MirrorLink, MirroredTopic,
    PartitionAssignment, PartitionState, RestoredTopic, TopicAssignment, TrashedPartition,
    TrashedTopic,
};
use ottla_common::coordination::protocol::Op;
use ottla_common::placement::{ReplicaCandidate, extend};
use ottla_common::trash_requests::{HeldLog, RestoreOptions};
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::error_code::ErrorCode;
use tracing::{info, warn};

use super::deletion::{ATTEMPTS_MAX, EXACT_ATTEMPTS, config_removal};
use super::{AdminError, ClusterAdmin, kept_changing};
use crate::controller::writes::{broker_epoch_check, create_node, forgetting, partition_nodes};

/// The logs of a deleted topic in the trash of the brokers that have answered.
#[derive(Debug, Default)]
pub struct Holdings {
    by_broker: BTreeMap<BrokerId, BTreeMap<i32, HeldLog>>,
}

impl Holdings {
    pub fn add(&mut self, broker: BrokerId, logs: &[HeldLog]) {
        self.by_broker.insert(broker, logs.iter().map(|log| (log.partition, *log)).collect());
    }

    /// The copies of a partition, in the order of its replicas.
    fn copies(&self, number: i32, partition: &TrashedPartition) -> Vec<(BrokerId, HeldLog)> {
        let copy = |id: &BrokerId| Some((*id, *self.by_broker.get(id)?.get(&number)?));
        partition.replicas.iter().filter_map(copy).collect()
    }

    /// The replicas that have all committed records of a partition.
    fn complete(&self, number: i32, partition: &TrashedPartition) -> Vec<BrokerId> {
        let mut copies = self.copies(number, partition);
        copies.retain(|(id, _)| !partition.lagging.contains(id));
        let committed = copies.iter().map(|(_, log)| log.high_watermark).max().unwrap_or(0);
        copies.retain(|(_, log)| log.is_whole && log.end_offset >= committed);
        copies.into_iter().map(|(id, _)| id).collect()
    }

    /// The partitions without a complete copy.
    pub fn incomplete(&self, topic: &TrashedTopic) -> Vec<i32> {
        let all = (0_i32..).zip(&topic.partitions);
        let lacking = all.filter(|(number, old)| self.complete(*number, old).is_empty());
        lacking.map(|(number, _)| number).collect()
    }

    /// The bytes of the largest copy of each partition.
    pub fn size_bytes(&self, topic: &TrashedTopic) -> u64 {
        let copies = (0_i32..).zip(&topic.partitions).map(|(number, old)| self.copies(number, old));
        copies.filter_map(|copies| copies.iter().map(|(_, log)| log.size_bytes).max()).sum()
    }

    /// The first state of a restored partition. Without a complete copy it is that of an unclean
    /// election: of the longest copy, or else of the replicas that have answered.
    fn state(
        &self,
        number: i32,
        old: &TrashedPartition,
        leader_epoch: i32,
        image: &MetadataImage,
    ) -> PartitionState {
        let (mut isr, mut unclean_epoch) = (self.complete(number, old), old.unclean_epoch);
        if isr.is_empty() {
            unclean_epoch = Some(leader_epoch);
            let copies = self.copies(number, old).into_iter();
            let longest = copies.max_by_key(|(_, log)| (log.is_whole, log.end_offset));
            let answered = old.replicas.iter().find(|id| self.by_broker.contains_key(*id));
            isr = match longest.map(|(id, _)| id).or(answered.copied()) {
                Some(id) => vec![id],
                // The first that returns leads.
                None => old.replicas.clone(),
            };
        }
        let can_lead = |id: &BrokerId| image.is_electable(*id) && self.by_broker.contains_key(id);
        PartitionState {
            leader: isr.iter().copied().find(can_lead),
            leader_epoch,
            isr,
            controller_epoch: image.controller_epoch.value,
            unclean_epoch,
            ..PartitionState::default()
        }
    }

    fn refusal(&self, topic: &TrashedTopic, incomplete: &[i32]) -> AdminError {
        let list = |numbers: Vec<i32>| {
            let shown: Vec<String> = numbers.iter().take(10).map(ToString::to_string).collect();
            shown.join(", ") + if numbers.len() > shown.len() { " and more" } else { "" }
        };
        let holders = topic.partitions.iter().flat_map(|partition| {
            partition.replicas.iter().filter(|id| !partition.lagging.contains(id))
        });
        let holders: BTreeSet<&BrokerId> = holders.collect();
        let silent = holders.into_iter().filter(|id| !self.by_broker.contains_key(*id));
        let cause = match list(silent.map(|id| id.0).collect()) {
            none if none.is_empty() => {
                "It has expired, its disk space was needed, or its broker was removed.".to_owned()
            }
            silent => format!(
                "These brokers did not answer, or are still deleting the topic, and may have one: \
                 {silent}."
            ),
        };
        let text = format!(
            "No running broker has a complete copy of partition {} in its trash. {cause} To \
             restore what is there and give up the rest, use --allow-loss.",
            list(incomplete.to_vec())
        );
        AdminError::new(ErrorCode::EligibleLeadersNotAvailable, text)
    }
}

impl ClusterAdmin {
    /// Waits until the image shows the running brokers of a deleted topic. One that has just
    /// started may have the only complete copy.
    pub(crate) async fn catch_up_with_holders(
        &self,
        topic: &TrashedTopic,
    ) -> Result<(), AdminError> {
        let paths = topic.brokers().into_iter().map(BrokerRegistration::path).collect();
        self.catch_up_with_nodes(paths).await
    }

    /// Restores a topic from `holdings`, which the brokers of the image `asked` have pinned.
    pub async fn restore_topic(
        &self,
        id: TopicId,
        options: RestoreOptions,
        holdings: &Holdings,
        asked: &MetadataImage,
    ) -> Result<(), AdminError> {
        for attempt in 0..ATTEMPTS_MAX {
            let image = self.image.load();
            if image.topic_by_id(id).is_some() {
                return Ok(());
            }
            let found = image.trash.get(&id).filter(|found| asked.trash.get(&id) == Some(*found));
            let mut topic = TrashedTopic::clone(&found.ok_or_else(not_in_trash)?.value);
            let removed = self.removed_among(topic.brokers(), &image).await?;
            replace_brokers(&mut topic, &removed, &image)?;
            let topic = &topic;
            let incomplete = holdings.incomplete(topic);
            if !incomplete.is_empty() && !options.allow_loss {
                return Err(holdings.refusal(topic, &incomplete));
            }
            let mut ops = match image.topic(&topic.name) {
                Some(other) if options.replace => {
                    self.deletion(other, &image, false, attempt < EXACT_ATTEMPTS)
                }
                Some(_) => return Err(name_taken(&topic.name)),
                None => Vec::from_iter(config_removal(&topic.name, &image)),
            };
            if let Some(other) = image.topic_colliding_with(&topic.name)
                && **other != *topic.name
            {
                let text = format!("Topic '{}' collides with existing topic: {other}", topic.name);
                return Err(AdminError::new(ErrorCode::InvalidTopicException, text));
            }
            for broker in holdings.by_broker.keys() {
                // A broker that has restarted has forgotten its pin, and may have another disk.
                let epoch = |image: &MetadataImage| Some(image.brokers.get(broker)?.broker_epoch);
                if epoch(&image) != epoch(asked) {
                    let text = format!("Broker {broker} has stopped meanwhile. Try again.");
                    return Err(AdminError::new(ErrorCode::BrokerNotAvailable, text));
                }
                ops.extend(broker_epoch_check(asked, Some(*broker)));
            }
            ops.extend(forgetting(id, &image));
            ops.extend(creation(id, topic, holdings, &image));
            if let Err(error) = self.client.multi(ops).await {
                self.before_retry(&error, Some(&image)).await?;
                continue;
            }
            info!(topic = topic.name, %id, "restored topic");
            if !incomplete.is_empty() {
                warn!(topic = topic.name, ?incomplete, "restored partitions may lack records");
            }
            self.shown(|image| !image.trash.contains_key(&id)).await;
            return Ok(());
        }
        Err(kept_changing())
    }
}

pub(crate) fn not_in_trash() -> AdminError {
    AdminError::new(ErrorCode::UnknownTopicId, "No deleted topic with this ID is in the trash.")
}

fn name_taken(name: &str) -> AdminError {
    let text = format!(
        "Another topic is named '{name}' now; a client may have created it automatically. \
         --replace moves it to the trash and restores the old one in its place."
    );
    AdminError::new(ErrorCode::TopicAlreadyExists, text)
}

/// Gives the replicas of `removed` brokers to others, as far as there are some. A reassignment that
/// involves one is cancelled.
fn replace_brokers(
    topic: &mut TrashedTopic,
    removed: &BTreeSet<BrokerId>,
    image: &MetadataImage,
) -> Result<(), AdminError> {
    for (number, partition) in topic.partitions.iter_mut().enumerate() {
        if !partition.replicas.iter().any(|id| removed.contains(id)) {
            continue;
        }
        let factor = partition.replicas.len().saturating_sub(partition.removing.len());
        (partition.adding, partition.removing) = (Vec::new(), Vec::new());
        partition.replicas.retain(|id| !removed.contains(id));
        let present = partition.replicas.clone();
        let brokers = image.brokers.values();
        let usable = brokers.filter(|it| image.takes_replicas(it.id) || present.contains(&it.id));
        let candidates: Vec<_> =
            usable.map(|it| ReplicaCandidate { broker_id: it.id, rack: it.rack.clone() }).collect();
        let extended = extend(&candidates, number, &present, factor);
        let added = extended.into_iter().filter(|id| !present.contains(id));
        let added: Vec<BrokerId> = added.take(factor.saturating_sub(present.len())).collect();
        partition.replicas.extend(&added);
        partition.lagging.extend(added);
        if partition.replicas.is_empty() {
            let text = format!(
                "The brokers of partition {number} were unregistered, and no other takes replicas."
            );
            return Err(AdminError::new(ErrorCode::InvalidReplicationFactor, text));
        }
    }
    Ok(())
}

/// What the brokers have to know about a restore.
fn restoration_of(topic_id: TopicId, topic: &TrashedTopic, image: &MetadataImage) -> RestoredTopic {
    let mut later = image.trashed_as(&topic.name);
    later.retain(|(id, other)| *id != topic_id && other.deleted_at_ms >= topic.deleted_at_ms);
    let replaced = image.topic(&topic.name);
    // Clients that know no topic IDs ignore leader epochs below those of a successor.
    let trashed = later.iter().map(|(_, other)| *other).chain([topic]);
    let epochs = trashed.flat_map(|it| &it.partitions).map(|partition| partition.leader_epoch);
    let in_use = replaced.iter().flat_map(|it| &it.partitions).map(|it| it.leader_epoch);
    let keeps_transactions = match &topic.mirror {
        // Only the source's markers end the transactions in a copy.
        Some(mirror) if !mirror.state.is_open() => image.mirrors.link(&mirror.link).is_some(),
        _ => topic.keeps_transactions && image.brokers_dropping_outcomes.is_empty(),
    };
    RestoredTopic {
        leader_epoch: epochs.chain(in_use).max().unwrap_or(0).saturating_add(1),
        had_successor: replaced.is_some() || !later.is_empty(),
        keeps_transactions,
    }
}

/// Makes a topic a mirror again, unless its link was deleted.
fn mirroring(topic: &TrashedTopic, image: &MetadataImage) -> Vec<Op> {
    let Some(mirror) = &topic.mirror else { return Vec::new() };
    let path = MirrorLink::path(&mirror.link);
    match image.mirrors.links.get(mirror.link.as_str()) {
        Some(link) => vec![
            Op::Check { path, version: Some(link.node_version), czxid: None },
            create_node(MirroredTopic::path(&topic.name), mirror.encode()),
        ],
        None => Vec::new(),
    }
}

fn creation(
    topic_id: TopicId,
    topic: &TrashedTopic,
    holdings: &Holdings,
    image: &MetadataImage,
) -> Vec<Op> {
    let placed = topic.partitions.iter().map(|partition| PartitionAssignment {
        replicas: partition.replicas.clone(),
        adding: partition.adding.clone(),
        removing: partition.removing.clone(),
    });
    let (name, assignment) =
        (&topic.name, TopicAssignment { topic_id, partitions: placed.collect() });
    let restored = restoration_of(topic_id, topic, image);
    let mut ops = vec![
        create_node(TopicAssignment::path(name), assignment.encode()),
        create_node(RestoredTopic::path(name), restored.encode()),
        create_node(TopicAssignment::partitions_path(name), Vec::new()),
    ];
    for (number, partition) in (0_i32..).zip(&topic.partitions) {
        let state = holdings.state(number, partition, restored.leader_epoch, image);
        ops.extend(partition_nodes(name, number, state));
    }
    ops.extend(mirroring(topic, image));
    if !topic.configs.is_empty() {
        let path = ConfigOverrides::path(ConfigKind::Topics, name);
        ops.push(create_node(path, ConfigOverrides::new(topic.configs.clone()).encode()));
    }
    ops
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(end_offset: i64, is_whole: bool) -> [HeldLog; 1] {
        [HeldLog { high_watermark: end_offset, end_offset, is_whole, ..HeldLog::default() }]
    }

    #[test]
    fn only_replicas_that_were_in_sync_and_are_whole_enter_the_isr() {
        let replicas = (1..=5).map(BrokerId).collect();
        let lagging = vec![BrokerId(1)];
        let old = TrashedPartition { replicas, lagging, leader_epoch: 7, ..Default::default() };
        let mut holdings = Holdings::default();
        holdings.add(BrokerId(1), &held(12, true));
        holdings.add(BrokerId(2), &[]);
        holdings.add(BrokerId(3), &held(10, false));
        holdings.add(BrokerId(4), &held(9, true));
        let lossy = holdings.state(0, &old, 8, &MetadataImage::default());
        assert_eq!((lossy.isr, lossy.unclean_epoch), (vec![BrokerId(1)], Some(8)));
        holdings.add(BrokerId(5), &held(10, true));
        let state = holdings.state(0, &old, 8, &MetadataImage::default());
        assert_eq!((state.isr, state.leader_epoch), (vec![BrokerId(5)], 8));
        assert_eq!(state.unclean_epoch, None);
    }
}
