//! Builds the next image from the current one and the changes of the tree.
//!
//! An image is an immutable snapshot of the metadata in the coordinator's tree of znodes. The
//! watcher calls this, and passes on the `Delta`, which names what has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::acl::ResourcePattern;
use ottla_common::cluster_tree::{
    AdoptionPhase, BrokerRegistration, BucketOwner, ClusterId, ConfigKind, ConfigOverrides,
    ControllerEpoch, ControllerRegistration, DelegationToken, DeletedTopic, DiskReport,
    FinalizedFeatures, ImpairmentReport, InterBrokerSecret, InvalidValue, LogReport, MovePlans,
    PartitionLosses, PartitionState, ProducerIdBlock, ProducerIdRange, QuotaEntity, RESTORED_PATH,
    ResourceAcls, RestoredSettings, RestoredTopic, TopicAssignment, TrashedTopic, TreeHistory,
    TreePath,
};
use ottla_common::coordination::protocol::{Change, ChangeKind, SnapshotNode, Stat};
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, Zxid};

use super::flaws::{Origin, Scope, invalid_config};
use super::{BrokerImage, Delta, Guarded, MetadataImage, Overrides, PartitionImage, TopicImage};

impl MetadataImage {
    /// Builds an image from a whole snapshot, with the delta from an empty image. Skips values that
    /// cannot be decoded and returns their paths and errors.
    pub fn from_snapshot(
        zxid: Zxid,
        nodes: &[SnapshotNode],
    ) -> (Self, Delta, Vec<(String, InvalidValue)>) {
        let mut builder = ImageBuilder::default();
        for node in nodes {
            builder.set(&node.path, &node.data, &node.stat);
        }
        builder.finish(zxid)
    }

    /// Builds the image after all changes of one zxid. Returns the same as `from_snapshot`.
    pub fn next(
        &self,
        zxid: Zxid,
        changes: &[Change],
    ) -> (Self, Delta, Vec<(String, InvalidValue)>) {
        let mut builder = ImageBuilder { image: self.clone(), ..ImageBuilder::default() };
        for change in changes {
            match change.kind {
                ChangeKind::Created | ChangeKind::DataSet => {
                    builder.set(&change.path, &change.data, &change.stat);
                }
                ChangeKind::Deleted => builder.remove(&change.path),
                ChangeKind::AclSet => {}
            }
        }
        builder.finish(zxid)
    }
}

#[derive(Default)]
struct ImageBuilder {
    image: MetadataImage,
    delta: Delta,
    invalid: Vec<(String, InvalidValue)>,
    /// The brokers whose configs or markers have changed.
    configured_brokers: BTreeSet<String>,
    /// The topics whose nodes were removed.
    removed_topics: Vec<(Arc<str>, TopicId)>,
}

impl ImageBuilder {
    fn set(&mut self, path: &str, data: &[u8], stat: &Stat) {
        let Some(tree_path) = TreePath::parse(path) else { return };
        self.note_flaw(&tree_path, path, None);
        if let Err(error) = self.try_set(tree_path.clone(), data, stat) {
            self.note_flaw(&tree_path, path, Some(format!("is unreadable ({error})")));
            self.invalid.push((path.to_owned(), error));
        }
    }

    /// Records what is wrong with a node, or with `None` that nothing is.
    fn note_flaw(&mut self, tree_path: &TreePath, path: &str, what: Option<String>) {
        let scope = Scope::of(tree_path);
        if !self.image.flaws.set(scope.clone(), path, Origin::Node, what) {
            return;
        }
        match (scope, tree_path) {
            (Scope::Topic(name), _) => self.touch_configs(ConfigKind::Topics, name),
            (Scope::AllTopics, TreePath::Config { kind, name }) => {
                self.touch_configs(*kind, name.clone());
            }
            (Scope::AllTopics, _) => self.delta.broker_configs = true,
            _ => {}
        }
    }

    /// Has the configs of a topic or broker checked and applied again.
    fn touch_configs(&mut self, kind: ConfigKind, name: String) {
        if kind == ConfigKind::Topics {
            self.delta.topics.insert(name.into());
        } else {
            self.configured_brokers.insert(name);
            self.delta.broker_configs = true;
        }
    }

    fn set_restored(&mut self, settings: Option<RestoredSettings>) {
        self.image.remote.restored_settings = settings.map(Arc::new);
        self.delta.broker_configs = true;
    }

    fn try_set(&mut self, path: TreePath, data: &[u8], stat: &Stat) -> Result<(), InvalidValue> {
        match path {
            TreePath::ClusterId => {
                self.image.cluster_id = Some(ClusterId::decode(data)?.id.into());
            }
            TreePath::InterBrokerSecret => {
                self.image.inter_broker_secret = Some(InterBrokerSecret::decode(data)?);
            }
            TreePath::Controller => {
                self.image.controller = Some(ControllerRegistration::decode(data)?.broker_id);
                self.delta.controller = true;
            }
            TreePath::ControllerEpoch => {
                let value = ControllerEpoch::decode(data)?.0;
                self.image.controller_epoch = Guarded { value, node_version: stat.version };
                self.delta.controller = true;
            }
            TreePath::Broker(id) => {
                self.set_broker(id, BrokerRegistration::decode(data)?, stat);
            }
            TreePath::LogReport(id, page) => {
                self.image.log_reports.pages.insert((id, page), report(LogReport::decode(data)));
            }
            TreePath::DiskReport(id) => {
                self.image.log_reports.disks.insert(id, report(DiskReport::decode(data)));
            }
            TreePath::ImpairmentReport(id) => {
                let impairments = report(ImpairmentReport::decode(data));
                self.image.log_reports.impairments.insert(id, impairments);
            }
            TreePath::Losses(id, partition) => {
                self.image.losses.insert((id, partition), Arc::new(PartitionLosses::decode(data)?));
            }
            TreePath::ConfigMarker { kind, name } => {
                self.image.flaws.markers.insert((kind, name.clone()));
                self.touch_configs(kind, name);
            }
            TreePath::Topic(name) => self.set_topic(&name, TopicAssignment::decode(data)?, stat),
            TreePath::PartitionState { topic, partition } => {
                self.set_state(topic, partition, PartitionState::decode(data)?, *stat);
            }
            TreePath::Config { kind, name } => {
                self.set_config(kind, name, ConfigOverrides::decode(data)?.config, stat);
            }
            TreePath::UserClientConfig { user, client_id } => {
                let value = Arc::new(ConfigOverrides::decode(data)?.config);
                let config = Guarded { value, node_version: stat.version };
                self.image.user_client_configs.insert((user, client_id), config);
                self.delta.quotas = true;
            }
            TreePath::Acls(pattern) => self.set_acls(pattern, data, stat)?,
            TreePath::Role(name) => self.image.set_role(name, data, stat.version)?,
            TreePath::DelegationToken(id) => {
                let value = Arc::new(DelegationToken::decode(data)?);
                let token = Guarded { value, node_version: stat.version };
                self.image.delegation_tokens.insert(id, token);
            }
            TreePath::DeletedTopic(id) => {
                let value = Arc::new(DeletedTopic::decode(data)?);
                let deleted = Guarded { value, node_version: stat.version };
                self.image.deleted_topics.insert(id, deleted);
                self.delta.deleted_topics.insert(id);
            }
            TreePath::TrashedTopic(id) => self.set_trashed(id, TrashedTopic::decode(data)?, stat),
            TreePath::RestoredTopic(name) => {
                self.image.restored_topics.insert(name.into(), RestoredTopic::decode(data)?);
            }
            TreePath::Features => {
                self.image.features.set = FinalizedFeatures::decode(data)?.features;
                self.image.features.epoch = stat.mzxid.0;
            }
            TreePath::ProducerIdBlock => {
                let value = ProducerIdBlock::decode(data)?;
                let block = Guarded { value, node_version: stat.version };
                self.image.producer_ids = Some(block);
            }
            TreePath::ProducerIdRange => {
                self.image.mirrors.producer_id_range = Some(ProducerIdRange::decode(data)?);
            }
            TreePath::MirrorLink(name) => self.image.mirrors.set_link(name, data, stat)?,
            TreePath::MirroredTopic(name) => {
                self.delta.topics.insert(name.as_str().into());
                self.image.mirrors.set_topic(name, data, stat)?;
            }
            TreePath::Restored => self.note_restore(stat.mzxid),
            TreePath::BucketOwner => self.image.remote.owner = Some(BucketOwner::decode(data)?),
            TreePath::RestoredSettings => self.set_restored(Some(RestoredSettings::decode(data)?)),
            TreePath::RemoteLog(id, partition) => {
                self.delta.remote_logs.insert((id, partition));
                self.image.remote.set_log(id, partition, data, stat.version)?;
            }
            TreePath::PurgedRemoteLogs(id) => _ = self.image.remote.purged.insert(id),
            TreePath::Adoption => self.set_adoption(AdoptionPhase::decode(data)?),
            TreePath::MovePlans => self.set_move_plans(data, stat)?,
            TreePath::History => {
                let value = TreeHistory::decode(data)?;
                self.image.history = Guarded { value, node_version: stat.version };
            }
        }
        Ok(())
    }

    fn note_restore(&mut self, marked_at: Zxid) {
        self.image.restored_at = Some(marked_at);
        let what = "says that the coordinators were restored from an older copy (set again the \
                    configs that have changed since, then remove the znode)";
        self.note_flaw(&TreePath::Restored, RESTORED_PATH, Some(what.to_owned()));
    }

    /// Unreadable plans count as none, and the next plan replaces them.
    fn set_move_plans(&mut self, data: &[u8], stat: &Stat) -> Result<(), InvalidValue> {
        let empty = Guarded { value: Arc::default(), node_version: stat.version };
        let plans = self.image.move_plans.insert(empty);
        plans.value = Arc::new(MovePlans::decode(data)?);
        Ok(())
    }

    fn set_trashed(&mut self, id: TopicId, topic: TrashedTopic, stat: &Stat) {
        self.remove_trashed(id);
        self.image.trashed_names.insert((topic.name.clone(), id));
        self.image.trash.insert(id, Guarded { value: Arc::new(topic), node_version: stat.version });
    }

    fn remove_trashed(&mut self, id: TopicId) {
        if let Some(removed) = self.image.trash.remove(&id) {
            self.image.trashed_names.remove(&(removed.value.name.clone(), id));
        }
    }

    /// Until the operator has seen that all configs arrived, they are in doubt like flawed ones.
    fn set_adoption(&mut self, phase: AdoptionPhase) {
        if phase != AdoptionPhase::Confirmed {
            let what = "says that the cluster was adopted from Kafka (check it, then run \"ottla \
                        adopt confirm\")";
            self.note_flaw(&TreePath::Adoption, AdoptionPhase::PATH, Some(what.to_owned()));
        }
    }

    fn set_broker(&mut self, id: BrokerId, registration: BrokerRegistration, stat: &Stat) {
        self.image.features.broker_registered(id, &registration.features);
        self.image.set_membership_support(id, Some(&registration));
        match registration.reports_logs {
            true => self.image.log_reports.reporters.insert(id),
            false => self.image.log_reports.reporters.remove(&id),
        };
        match registration.watches_disks {
            true => self.image.log_reports.unwatched.remove(&id),
            false => self.image.log_reports.unwatched.insert(id),
        };
        match registration.knows_mirrors {
            true => self.image.mirrors.unaware_brokers.remove(&id),
            false => self.image.mirrors.unaware_brokers.insert(id),
        };
        match registration.has_bucket {
            true => self.image.remote.brokers_without.remove(&id),
            false => self.image.remote.brokers_without.insert(id),
        };
        match registration.keeps_outcomes {
            true => self.image.brokers_dropping_outcomes.remove(&id),
            false => self.image.brokers_dropping_outcomes.insert(id),
        };
        if registration.knows_moves {
            self.image.brokers_ignoring_moves.remove(&id);
        } else {
            self.image.brokers_ignoring_moves.insert(id);
        }
        if registration.knows_holds {
            self.image.brokers_ignoring_holds.remove(&id);
        } else {
            self.image.brokers_ignoring_holds.insert(id);
        }
        let broker = BrokerImage {
            id,
            broker_epoch: BrokerEpoch(stat.czxid.0),
            listeners: registration.endpoints,
            rack: registration.rack,
            shutting_down: registration.shutting_down,
            awaits_keys: registration.awaits_keys,
            open_listeners: registration.open_listeners,
            log_dirs: registration.log_dirs,
        };
        self.image.brokers.insert(id, Arc::new(broker));
        self.delta.brokers = true;
    }

    fn set_topic(&mut self, name: &str, assignment: TopicAssignment, stat: &Stat) {
        // Leaders and ISRs are in nodes of their own. They carry over unless this is another topic.
        let is_same =
            |topic: &&Arc<TopicImage>| topic.id == assignment.topic_id || topic.czxid == stat.czxid;
        let known = self.image.topics.get(name).filter(is_same);
        let name: Arc<str> = known.map_or_else(|| name.into(), |topic| topic.name.clone());
        let before = known.cloned();
        let mut partitions = Vec::with_capacity(assignment.partitions.len());
        for (number, placed) in (0_i32..).zip(assignment.partitions) {
            let old = before.as_ref().and_then(|topic| topic.partition(number)).cloned();
            let old =
                old.or_else(|| self.image.detached_states.remove(&(name.to_string(), number)));
            partitions.push(PartitionImage {
                replicas: placed.replicas,
                adding: placed.adding,
                removing: placed.removing,
                ..old.unwrap_or_default()
            });
        }
        let earlier = before.iter().flat_map(|topic| (0_i32..).zip(&topic.partitions));
        for (number, dropped) in earlier.skip(partitions.len()) {
            if dropped.state_mzxid != Zxid(0) {
                self.image.detached_states.insert((name.to_string(), number), dropped.clone());
            }
        }
        let topic = TopicImage {
            name: name.clone(),
            id: assignment.topic_id,
            partitions,
            node_version: stat.version,
            czxid: stat.czxid,
        };
        if let Some(replaced) = self.image.topics.insert(name.clone(), Arc::new(topic)) {
            self.image.topic_names.remove(&replaced.id);
        } else {
            self.image.colliding_names.add(&name);
        }
        self.image.topic_names.insert(assignment.topic_id, name.clone());
        self.delta.topics.insert(name);
    }

    fn set_state(&mut self, topic: String, number: i32, state: PartitionState, stat: Stat) {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        let known = self.image.topics.get_mut(topic.as_str());
        let found = known.and_then(|topic| Arc::make_mut(topic).partitions.get_mut(index));
        let Some(partition) = found else {
            let mut detached = PartitionImage::default();
            apply_state(&mut detached, state, &stat);
            self.mark_topic(&topic);
            self.image.detached_states.insert((topic, number), detached);
            return;
        };
        apply_state(partition, state, &stat);
        self.mark_topic(&topic);
    }

    /// The partition keeps its last state, but without a zxid, like one whose state was never read.
    fn remove_state(&mut self, topic: String, number: i32) {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        let known = self.image.topics.get_mut(topic.as_str());
        if let Some(partition) = known.and_then(|t| Arc::make_mut(t).partitions.get_mut(index)) {
            partition.state_mzxid = Zxid(0);
        }
        self.mark_topic(&topic);
        self.image.detached_states.remove(&(topic, number));
    }

    fn set_config(&mut self, kind: ConfigKind, name: String, overrides: Overrides, stat: &Stat) {
        let config = Guarded { value: Arc::new(overrides), node_version: stat.version };
        if let Some(what) = invalid_config(kind, &config.value) {
            let path = ConfigOverrides::path(kind, &name);
            self.note_flaw(&TreePath::Config { kind, name: name.clone() }, &path, Some(what));
        }
        match kind {
            ConfigKind::Topics => {
                self.image.topic_configs.insert(name.as_str().into(), config);
                self.delta.topics.insert(name.into());
            }
            ConfigKind::Brokers => {
                self.image.broker_configs.insert(name.clone(), config);
                self.touch_configs(kind, name);
            }
            _ => {
                self.delta.quotas |= QuotaEntity::of_config(kind, &name).is_some();
                self.image.other_configs.insert((kind, name), config);
            }
        }
    }

    fn set_acls(
        &mut self,
        pattern: ResourcePattern,
        data: &[u8],
        stat: &Stat,
    ) -> Result<(), InvalidValue> {
        // An unreadable value may have held a denial, so `closed` denies everything instead.
        let (entries, result) = match ResourceAcls::decode(data) {
            Ok(ResourceAcls(entries)) => (entries, Ok(())),
            Err(error) => (ResourceAcls::closed().0, Err(error)),
        };
        self.image.acl_node_versions.insert(pattern.clone(), stat.version);
        Arc::make_mut(&mut self.image.acls).set(pattern, entries);
        result
    }

    fn remove(&mut self, path: &str) {
        let tree_path = TreePath::parse(path);
        if let Some(tree_path) = &tree_path {
            self.note_flaw(tree_path, path, None);
        }
        match tree_path {
            Some(TreePath::Controller) => {
                self.image.controller = None;
                self.delta.controller = true;
            }
            Some(TreePath::Broker(id)) => {
                self.image.brokers.remove(&id);
                self.image.log_reports.reporters.remove(&id);
                self.image.log_reports.unwatched.remove(&id);
                self.image.mirrors.unaware_brokers.remove(&id);
                self.image.brokers_dropping_outcomes.remove(&id);
                self.image.remote.brokers_without.remove(&id);
                self.image.brokers_ignoring_moves.remove(&id);
                self.image.brokers_ignoring_holds.remove(&id);
                self.image.features.broker_removed(id);
                self.image.set_membership_support(id, None);
                self.delta.brokers = true;
            }
            Some(TreePath::DiskReport(id)) => {
                self.image.log_reports.disks.remove(&id);
            }
            Some(TreePath::ImpairmentReport(id)) => {
                self.image.log_reports.impairments.remove(&id);
            }
            Some(TreePath::LogReport(id, page)) => {
                self.image.log_reports.pages.remove(&(id, page));
            }
            Some(TreePath::Losses(id, partition)) => _ = self.image.losses.remove(&(id, partition)),
            Some(TreePath::ConfigMarker { kind, name }) => {
                self.image.flaws.markers.remove(&(kind, name.clone()));
                self.touch_configs(kind, name);
            }
            Some(TreePath::PartitionState { topic, partition }) => {
                self.remove_state(topic, partition)
            }
            Some(TreePath::Topic(name)) => {
                if let Some(topic) = self.image.topics.remove(name.as_str()) {
                    self.image.topic_names.remove(&topic.id);
                    self.image.colliding_names.remove(&topic.name);
                    self.removed_topics.push((topic.name.clone(), topic.id));
                }
                self.delta.topics.insert(name.into());
            }
            Some(TreePath::Config { kind: ConfigKind::Topics, name }) => {
                self.image.topic_configs.remove(name.as_str());
                self.delta.topics.insert(name.into());
            }
            Some(TreePath::Config { kind: ConfigKind::Brokers, name }) => {
                self.image.broker_configs.remove(&name);
                self.touch_configs(ConfigKind::Brokers, name);
            }
            Some(TreePath::Config { kind, name }) => {
                self.delta.quotas |= QuotaEntity::of_config(kind, &name).is_some();
                self.image.other_configs.remove(&(kind, name));
            }
            Some(TreePath::UserClientConfig { user, client_id }) => {
                self.image.user_client_configs.remove(&(user, client_id));
                self.delta.quotas = true;
            }
            Some(TreePath::Acls(pattern)) => {
                self.image.acl_node_versions.remove(&pattern);
                Arc::make_mut(&mut self.image.acls).set(pattern, Vec::new());
            }
            Some(TreePath::Role(name)) => self.image.remove_role(name),
            Some(TreePath::DelegationToken(id)) => {
                self.image.delegation_tokens.remove(&id);
            }
            Some(TreePath::MirrorLink(name)) => {
                drop(self.image.mirrors.links.remove(name.as_str()))
            }
            Some(TreePath::MirroredTopic(name)) => {
                self.image.mirrors.topics.remove(name.as_str());
                self.delta.topics.insert(name.into());
            }
            Some(TreePath::TrashedTopic(id)) => self.remove_trashed(id),
            Some(TreePath::RestoredTopic(name)) => {
                self.image.restored_topics.remove(name.as_str());
            }
            Some(TreePath::DeletedTopic(id)) => {
                self.image.deleted_topics.remove(&id);
                self.delta.deleted_topics.insert(id);
            }
            Some(TreePath::MovePlans) => self.image.move_plans = None,
            Some(TreePath::Restored) => self.image.restored_at = None,
            Some(TreePath::BucketOwner) => self.image.remote.owner = None,
            Some(TreePath::RestoredSettings) => self.set_restored(None),
            Some(TreePath::RemoteLog(id, partition)) => {
                self.image.remote.logs.remove(&(id, partition));
                self.delta.remote_logs.insert((id, partition));
            }
            Some(TreePath::PurgedRemoteLogs(id)) => _ = self.image.remote.purged.remove(&id),
            // Nothing else is concluded from a missing node.
            _ => {}
        }
    }

    fn mark_topic(&mut self, topic: &str) {
        if let Some((name, _)) = self.image.topics.get_key_value(topic) {
            self.delta.topics.insert(name.clone());
        }
    }

    fn finish(mut self, zxid: Zxid) -> (MetadataImage, Delta, Vec<(String, InvalidValue)>) {
        self.image.zxid = zxid;
        if self.delta.brokers {
            self.image.compare_services();
        }
        for (name, id) in std::mem::take(&mut self.removed_topics) {
            if self.image.topic(&name).is_none() && !self.image.deleted_topics.contains_key(&id) {
                let what = "was removed, but the topic was not deleted".to_owned();
                let path = TopicAssignment::path(&name);
                self.note_flaw(&TreePath::Topic(name.to_string()), &path, Some(what));
            }
        }
        for name in &self.delta.topics {
            self.image.check_topic(name);
        }
        for name in &self.configured_brokers {
            self.image.check_configs(ConfigKind::Brokers, name);
        }
        (self.image, self.delta, self.invalid)
    }
}

fn apply_state(partition: &mut PartitionImage, state: PartitionState, stat: &Stat) {
    partition.leader = state.leader;
    partition.leader_epoch = state.leader_epoch;
    partition.isr = state.isr;
    partition.elr = state.elr;
    partition.unclean_epoch = state.unclean_epoch;
    partition.controller_epoch = state.controller_epoch;
    partition.state_version = stat.version;
    partition.state_mzxid = stat.mzxid;
}

/// An unreadable report counts as empty, and its broker replaces it.
fn report<T: Default, E>(decoded: Result<T, E>) -> Arc<T> {
    Arc::new(decoded.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_common::cluster_tree::PartitionAssignment;
    use ottla_common::types::Uuid;

    fn change(kind: ChangeKind, path: String, data: Vec<u8>, version: i32) -> Change {
        Change { kind, path, data, stat: Stat { version, czxid: Zxid(7), ..Stat::default() } }
    }

    fn topic_node(id: u8) -> Change {
        let placed = PartitionAssignment { replicas: vec![BrokerId(1)], ..Default::default() };
        let topic_id = Uuid([id; 16]);
        let assignment = TopicAssignment { topic_id, partitions: vec![placed] };
        change(ChangeKind::Created, TopicAssignment::path("orders"), assignment.encode(), 0)
    }

    fn state_node(leader_epoch: i32, version: i32) -> Change {
        let state = PartitionState {
            leader: Some(BrokerId(1)),
            leader_epoch,
            isr: vec![BrokerId(1)],
            ..PartitionState::default()
        };
        change(ChangeKind::DataSet, PartitionState::path("orders", 0), state.encode(), version)
    }

    #[test]
    fn a_topic_appears_with_its_leaders() {
        let (image, delta, invalid) =
            MetadataImage::default().next(Zxid(9), &[topic_node(1), state_node(0, 0)]);
        assert!(invalid.is_empty());
        let topic = image.topic("orders").unwrap();
        assert_eq!(topic.partition(0).unwrap().leader, Some(BrokerId(1)));
        assert_eq!(image.topic_by_id(Uuid([1; 16])).unwrap().name, topic.name);
        assert_eq!(delta.topics.len(), 1);
        assert_eq!(image.zxid, Zxid(9));
    }

    #[test]
    fn the_order_within_one_zxid_does_not_matter() {
        let (image, ..) =
            MetadataImage::default().next(Zxid(9), &[state_node(3, 1), topic_node(1)]);
        assert_eq!(image.topic("orders").unwrap().partition(0).unwrap().leader_epoch, 3);
    }

    #[test]
    fn an_old_image_does_not_change() {
        let (old, ..) = MetadataImage::default().next(Zxid(1), &[topic_node(1), state_node(0, 0)]);
        let (new, delta, _) = old.next(Zxid(2), &[state_node(1, 1)]);
        assert_eq!(old.topic("orders").unwrap().partitions[0].leader_epoch, 0);
        assert_eq!(new.topic("orders").unwrap().partitions[0].leader_epoch, 1);
        assert_eq!(delta.topics.iter().map(|t| &**t).collect::<Vec<_>>(), ["orders"]);
    }

    #[test]
    fn a_recreated_topic_is_another() {
        let (old, ..) = MetadataImage::default().next(Zxid(1), &[topic_node(1), state_node(5, 4)]);
        let gone = change(ChangeKind::Deleted, TopicAssignment::path("orders"), vec![], 0);
        let (new, ..) = old.next(Zxid(2), &[gone, topic_node(2)]);
        assert!(new.topic_by_id(Uuid([1; 16])).is_none());
        assert_eq!(new.topic("orders").unwrap().partitions[0].leader_epoch, 0);
    }

    #[test]
    fn an_unreadable_value_is_reported_and_ignored() {
        let (old, ..) = MetadataImage::default().next(Zxid(1), &[topic_node(1), state_node(5, 4)]);
        let path = PartitionState::path("orders", 0);
        let bad = change(ChangeKind::DataSet, path.clone(), b"{".to_vec(), 5);
        let (new, _, invalid) = old.next(Zxid(2), &[bad]);
        assert_eq!(new.topic("orders"), old.topic("orders"));
        assert_eq!(invalid[0].0, path);
    }
}
