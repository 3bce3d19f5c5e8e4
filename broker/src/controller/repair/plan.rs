//! Plans the writes that repair the coordinator's tree after it was restored from an older copy
//! while brokers kept running. Does no I/O.
//!
//! The tree is the coordinator's znodes, and an image is a broker's snapshot of it. The lost
//! history is the changes made after the copy was taken. `known` is what the broker saw last,
//! `held` what the restored tree holds.
//!
//! The newest image of the lost history wins wherever the two differ, except that:
//! - a leader epoch is never lowered: a partition with a higher one in the tree stays as it is;
//! - a topic that only the tree has stays, since it may hold records, unless the image shows its
//!   tombstone;
//! - a block of producer IDs is never given out twice.
//!
//! Partition states are written back without a leader: the old leader may have lost the end of its
//! log since, so the controller elects again among the same in-sync replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, DelegationToken, DeletedTopic, FinalizedFeatures, MirrorLink,
    MirroredTopic, MovePlans, PartitionAssignment, PartitionLosses, PartitionState,
    ProducerIdBlock, ProducerIdRange, QuotaEntity, RemoteLog, ResourceAcls, StoredRole,
    TopicAssignment, TrashedTopic, TreePath,
};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::Zxid;
use ottla_metadata::image::{Guarded, MetadataImage, Overrides, PartitionImage, TopicImage};

use crate::controller::writes::{
    TreeChange, create_node, forgetting, partition_nodes, put_node, topic_check,
};

/// The writes that bring a tree up to date with an image.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Each change is one atomic write, guarded by the node versions that were read.
    pub changes: Vec<TreeChange>,
    /// Topics that the lost history had probably deleted and that the restored tree contains again.
    pub returned_topics: Vec<Arc<str>>,
}

impl Plan {
    /// Compares the image `known` from the lost history with the restored `tree`.
    pub(crate) fn of(known: &MetadataImage, tree: &MetadataImage) -> Self {
        let mut plan = Self::default();
        for topic in known.topics.values() {
            // The topic was taken out of the trash after the copy was made.
            forgetting(topic.id, tree).into_iter().for_each(|op| plan.add_node(op));
            match tree.topic(&topic.name) {
                Some(held) if held.id == topic.id => {
                    plan.update_topic(topic, held, mirror_op(&topic.name, known, Some(tree)));
                }
                held => {
                    let mirror = mirror_op(&topic.name, known, None);
                    plan.create_topic(topic, held.map(|held| &**held), mirror);
                }
            }
        }
        for held in tree.topics.values().filter(|held| known.topic(&held.name).is_none()) {
            match known.deleted_topics.contains_key(&held.id) || known.trash.contains_key(&held.id)
            {
                true => plan.add(held, Vec::new(), vec![topic_check(held), deletion(held)]),
                false => plan.returned_topics.push(held.name.clone()),
            }
        }
        plan.restore_configs(known, tree);
        plan.restore_tokens(known, tree);
        plan.restore_roles(known, tree);
        plan.restore_acls(known, tree);
        plan.restore_others(known, tree);
        plan.restore_links(known, tree);
        plan.restore_pointers(known, tree);
        plan.restore_losses(known, tree);
        plan
    }

    fn add(&mut self, topic: &TopicImage, partitions: Vec<i32>, ops: Vec<Op>) {
        self.changes.push(TreeChange { topic: topic.name.clone(), partitions, ops });
    }

    /// Adds a write that belongs to no topic.
    fn add_node(&mut self, op: Op) {
        self.changes.push(TreeChange { topic: "".into(), partitions: Vec::new(), ops: vec![op] });
    }

    /// Creates a topic, replacing an older one of the same name.
    fn create_topic(&mut self, topic: &TopicImage, older: Option<&TopicImage>, mirror: Option<Op>) {
        let mut ops: Vec<Op> =
            older.into_iter().flat_map(|held| [topic_check(held), deletion(held)]).collect();
        ops.push(create_node(TopicAssignment::path(&topic.name), assignment(topic).encode()));
        ops.push(create_node(TopicAssignment::partitions_path(&topic.name), Vec::new()));
        for (number, partition) in (0_i32..).zip(&topic.partitions) {
            ops.extend(partition_nodes(&topic.name, number, state(partition)));
        }
        ops.extend(mirror);
        self.add(topic, (0_i32..).take(topic.partitions.len()).collect(), ops);
    }

    fn update_topic(&mut self, topic: &TopicImage, held: &TopicImage, mirror: Option<Op>) {
        let mut ops = vec![topic_check(held)];
        ops.extend(mirror);
        let (known, in_tree) = (assignment(topic), assignment(held));
        // The number of partitions never shrinks: if `known` has fewer, the tree's assignment
        // stays.
        let is_shorter = in_tree.partitions.len() > known.partitions.len();
        if known != in_tree && !is_shorter {
            ops.push(Op::SetData {
                path: TopicAssignment::path(&topic.name),
                data: known.encode(),
                version: Some(held.node_version),
            });
        }
        let mut numbers = Vec::new();
        for (number, partition) in (0_i32..).zip(&topic.partitions) {
            match held.partition(number) {
                Some(held) if is_older(held, partition) => {
                    let path = PartitionState::path(&topic.name, number);
                    // A state that could not be decoded has no version here.
                    let is_readable = held.state_mzxid != Zxid(0);
                    let version = is_readable.then_some(held.state_version);
                    let data = state(partition).encode();
                    ops.push(Op::SetData { path, data, version });
                    numbers.push(number);
                }
                Some(_) => {}
                None => {
                    ops.extend(partition_nodes(&topic.name, number, state(partition)));
                    numbers.push(number);
                }
            }
        }
        // The first operation is only a check.
        if ops.len() > 1 {
            self.add(topic, numbers, ops);
        }
    }

    fn restore_configs(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        let (known_configs, mut held) = (configs(known), configs(tree));
        for (path, config) in known_configs {
            let data = || ConfigOverrides::new((*config.value).clone()).encode();
            match held.remove(&path) {
                None => self.add_node(create_node(path, data())),
                Some(held) if held.value != config.value && !known.flaws.concern(&path) => {
                    let (data, version) = (data(), Some(held.node_version));
                    self.add_node(Op::SetData { path, data, version });
                }
                Some(_) => {}
            }
        }
        // Empties overrides that only the tree has: one that had been removed might delete records.
        // Topics that only the tree has keep theirs, and so do those that had lost theirs.
        for (path, config) in held {
            let is_kept = match TreePath::parse(&path) {
                Some(TreePath::Config { kind: ConfigKind::Topics, name }) => {
                    known.topic(&name).is_none()
                }
                _ => false,
            };
            if !is_kept && !known.flaws.concern(&path) && !config.value.is_empty() {
                let data = ConfigOverrides::new(Overrides::new()).encode();
                self.add_node(Op::SetData { path, data, version: Some(config.node_version) });
            }
        }
    }

    /// A token that only the tree has was expired in the lost history, and must not log in again.
    fn restore_tokens(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        for (id, token) in &known.delegation_tokens {
            let (path, data) = (DelegationToken::path(id), token.value.encode());
            match tree.delegation_tokens.get(id) {
                None => self.add_node(create_node(path, data)),
                Some(held) if held.value != token.value => {
                    self.add_node(Op::SetData { path, data, version: Some(held.node_version) });
                }
                Some(_) => {}
            }
        }
        for (id, held) in &tree.delegation_tokens {
            if !known.delegation_tokens.contains_key(id) {
                let (path, version) = (DelegationToken::path(id), Some(held.node_version));
                self.add_node(Op::Delete { path, version });
            }
        }
    }

    /// Also deletes ACLs that only the tree has: a right that was revoked must not come back.
    fn restore_acls(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        let lost = known.acl_node_versions.keys();
        let lost = lost.filter(|pattern| !tree.acl_node_versions.contains_key(*pattern));
        for pattern in tree.acl_node_versions.keys().chain(lost) {
            let entries = known.acls.entries(pattern);
            if entries == tree.acls.entries(pattern) {
                continue;
            }
            let (path, data) =
                (ResourceAcls::path(pattern), ResourceAcls(entries.to_vec()).encode());
            self.add_node(match tree.acl_node_versions.get(pattern).copied() {
                None => create_node(path, data),
                version if entries.is_empty() => Op::Delete { path, version },
                version => Op::SetData { path, data, version },
            });
        }
    }

    /// A role that was deleted, or a member that was removed, must not come back. So a role that
    /// was unreadable does not get the copy's members either.
    fn restore_roles(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        for (name, role) in known.acls.roles() {
            let (path, data) = (StoredRole::path(name), StoredRole::encode(role));
            match tree.role_node_versions.get(name).copied() {
                None => self.add_node(create_node(path, data)),
                _ if tree.acls.role(name) == Some(&**role) => {}
                version => self.add_node(Op::SetData { path, data, version }),
            }
        }
        for (name, version) in &tree.role_node_versions {
            if known.acls.role(name).is_none() {
                self.add_node(Op::Delete { path: StoredRole::path(name), version: Some(*version) });
            }
        }
    }

    /// An older pointer may name a manifest that is gone, and would bring deleted records back.
    /// If the tree predates the bucket, brokers find both again there.
    fn restore_pointers(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        for (key, node) in known.remote.logs.iter().filter(|_| tree.remote.owner.is_some()) {
            let Some(pointer) = &node.value else { continue };
            let (path, data) = (RemoteLog::path(key.0, key.1), pointer.encode());
            match tree.remote.logs.get(key) {
                None => self.add_node(create_node(path, data)),
                Some(held) if held.value != node.value => {
                    self.add_node(Op::SetData { path, data, version: Some(held.node_version) });
                }
                Some(_) => {}
            }
        }
    }

    /// Keeps the losses that only the tree has: a leader may have reported them just now.
    fn restore_losses(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        for (key, losses) in &known.losses {
            let (path, mut all) = (PartitionLosses::path(key.0, key.1), (**losses).clone());
            let Some(held) = tree.losses.get(key) else {
                self.add_node(create_node(path, all.encode()));
                continue;
            };
            let new = held.records.iter().filter(|lost| !losses.knows(lost));
            new.for_each(|lost| all.add_records(*lost));
            held.transactions.iter().for_each(|transaction| all.add_transaction(transaction));
            if all != **held {
                self.add_node(Op::SetData { path, data: all.encode(), version: None });
            }
        }
    }

    /// A link that only the tree has was deleted in the lost history, and must not copy again.
    fn restore_links(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        let (known, tree) = (&known.mirrors, &tree.mirrors);
        for (name, link) in &known.links {
            let (path, data) = (MirrorLink::path(name), link.value.encode());
            match tree.links.get(name) {
                None => self.add_node(create_node(path, data)),
                Some(held) if held.value != link.value => {
                    self.add_node(Op::SetData { path, data, version: Some(held.node_version) });
                }
                Some(_) => {}
            }
        }
        for (name, held) in tree.links.iter().filter(|(name, _)| known.link(name).is_none()) {
            let (path, version) = (MirrorLink::path(name), Some(held.node_version));
            self.add_node(Op::DeleteRecursive { path, version });
        }
        if let (Some(range), None) = (known.producer_id_range, tree.producer_id_range) {
            self.add_node(create_node(ProducerIdRange::PATH.to_owned(), range.encode()));
        }
    }

    /// Restores the tombstones of deleted topics, the feature levels and the last producer ID
    /// block.
    fn restore_others(&mut self, known: &MetadataImage, tree: &MetadataImage) {
        for (id, deleted) in &known.deleted_topics {
            if !tree.deleted_topics.contains_key(id) {
                self.add_node(create_node(DeletedTopic::path(*id), deleted.value.encode()));
            }
        }
        for (id, trashed) in known.trash.iter().filter(|(id, _)| !tree.trash.contains_key(*id)) {
            self.add_node(create_node(TrashedTopic::path(*id), trashed.value.encode()));
        }
        let (path, data) = (FinalizedFeatures::PATH.to_owned(), known.features.set.clone());
        if known.features.set != tree.features.set {
            let data = FinalizedFeatures::new(data).encode();
            self.add_node(match tree.features.epoch {
                0 => create_node(path, data),
                _ => Op::SetData { path, data, version: None },
            });
        }
        if let Some(plans) = &known.move_plans
            && tree.move_plans.as_ref().is_none_or(|held| held.value != plans.value)
        {
            let version = tree.move_plans.as_ref().map(|held| held.node_version);
            self.add_node(put_node(MovePlans::PATH.to_owned(), plans.value.encode(), version));
        }
        if let Some(block) = &known.producer_ids {
            let (path, data) = (ProducerIdBlock::PATH.to_owned(), block.value.encode());
            match &tree.producer_ids {
                None => self.add_node(create_node(path, data)),
                Some(held) if held.value.last < block.value.last => {
                    self.add_node(Op::SetData { path, data, version: Some(held.node_version) });
                }
                Some(_) => {}
            }
        }
    }
}

/// The write that restores whether a topic is a mirror. `tree` is `None` if it lacks the topic.
fn mirror_op(topic: &str, known: &MetadataImage, tree: Option<&MetadataImage>) -> Option<Op> {
    let path = MirroredTopic::path(topic);
    let held = tree.and_then(|tree| tree.mirrors.topics.get(topic));
    let version = held.map(|held| held.node_version);
    match (known.mirrors.topic(topic), held) {
        (Some(mirror), None) => Some(create_node(path, mirror.encode())),
        (Some(mirror), Some(held)) if held.value != *mirror && !known.flaws.concern(&path) => {
            Some(Op::SetData { path, data: mirror.encode(), version })
        }
        (None, Some(_)) => Some(Op::Delete { path, version }),
        _ => None,
    }
}

fn deletion(topic: &TopicImage) -> Op {
    Op::DeleteRecursive { path: TopicAssignment::path(&topic.name), version: None }
}

fn assignment(topic: &TopicImage) -> TopicAssignment {
    let placed = topic.partitions.iter().map(|partition| PartitionAssignment {
        replicas: partition.replicas.clone(),
        adding: partition.adding.clone(),
        removing: partition.removing.clone(),
    });
    TopicAssignment { topic_id: topic.id, partitions: placed.collect() }
}

fn state(partition: &PartitionImage) -> PartitionState {
    PartitionState {
        leader: None,
        leader_epoch: partition.leader_epoch,
        isr: partition.isr.clone(),
        controller_epoch: partition.controller_epoch,
        elr: partition.elr.clone(),
        unclean_epoch: partition.unclean_epoch,
    }
}

/// Whether the tree holds an older state of a partition than the image.
fn is_older(held: &PartitionImage, known: &PartitionImage) -> bool {
    let is_same = held.isr == known.isr
        && held.elr == known.elr
        && (held.leader.is_none() || held.leader == known.leader);
    held.leader_epoch < known.leader_epoch || (held.leader_epoch == known.leader_epoch && !is_same)
}

/// All overrides, by path.
fn configs(image: &MetadataImage) -> BTreeMap<String, &Guarded<Arc<Overrides>>> {
    let of = |kind, name: &str| ConfigOverrides::path(kind, name);
    let topics =
        image.topic_configs.iter().map(|(name, held)| (of(ConfigKind::Topics, name), held));
    let brokers =
        image.broker_configs.iter().map(|(name, held)| (of(ConfigKind::Brokers, name), held));
    let others = image.other_configs.iter().map(|((kind, name), held)| (of(*kind, name), held));
    let pairs = image.user_client_configs.iter().filter_map(|((user, client_id), held)| {
        let (user, client_id) = (user.clone(), client_id.clone());
        let entity = QuotaEntity::of(&TreePath::UserClientConfig { user, client_id })?;
        Some((entity.path(), held))
    });
    topics.chain(brokers).chain(others).chain(pairs).collect()
}

#[cfg(test)]
mod tests;
