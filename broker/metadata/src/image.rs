//! The immutable image of all cluster metadata. Handlers, the controller and replication read it.
//!
//! A [`MetadataImage`] shows the coordinator's tree at one zxid. The watcher builds the next one
//! with [`MetadataImage::next`] from all changes of one zxid; a [`Delta`] lists what differs. A
//! handler loads one image and answers from it alone, so a response never mixes two states of the
//! cluster. Pure.
//!
//! Everything that grows with the number of topics is a persistent map: images share whatever did
//! not change, so that the cost of the next image depends on the change and not on the cluster's
//! size.

mod builder;
mod changes;
mod colliding_names;
mod flaws;
mod history;
mod log_reports;
mod mirrors;
mod placement;
mod remote;
mod roles;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ottla_common::acl::{AclSet, MembershipSupport, ResourcePattern};
use ottla_common::cluster_tree::{
    ConfigKind, DEFAULT_ENTITY, DelegationToken, DeletedTopic, Endpoint, Goal, InterBrokerSecret,
    MovePlans, PartitionAssignment, PartitionKey, PartitionLosses, ProducerIdBlock, QuotaEntity,
    RegisteredLogDirs, ReplicaMove, RestoredTopic, TopicAssignment, TrashedTopic, TreeHistory,
    TreePath,
};
use ottla_common::scram::{ScramCredential, ScramMechanism, credential_id};
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, Zxid, is_internal_name};

use super::features::{FinalizedLevels, MetadataKind};
pub use crate::config::Overrides;
use crate::config::cordon::{CORDON_KEY, Cordon};
pub use changes::TopicChange;
pub use colliding_names::CollidingNames;
pub use flaws::Flaws;
pub use log_reports::LogReports;
pub use mirrors::MirrorImage;
pub use remote::{PointerNode, RemoteImage};

/// The *image*: an immutable snapshot of the cluster's metadata, made from the coordinator's tree.
#[derive(Clone, Debug, Default)]
pub struct MetadataImage {
    /// The state of the tree that this image shows.
    pub zxid: Zxid,
    /// `None` until the first broker has created it.
    pub cluster_id: Option<Arc<str>>,
    /// Every broker makes sure that it exists before it builds its first image.
    pub inter_broker_secret: Option<InterBrokerSecret>,
    pub controller: Option<BrokerId>,
    /// The epoch of the last elected controller. The node version guards the writes of controllers.
    pub controller_epoch: Guarded<i32>,
    /// When the tree was marked as restored. Earlier registrations may be from the backup.
    pub restored_at: Option<Zxid>,
    pub brokers: BTreeMap<BrokerId, Arc<BrokerImage>>,
    /// The brokers that lack a listener or the bucket, unlike most others, and what they lack.
    pub lacked_services: BTreeMap<BrokerId, String>,
    /// Of the brokers that this image or an earlier one has shown, as last registered.
    pub last_services: Arc<BTreeMap<BrokerId, BTreeSet<String>>>,
    pub topics: OrdMap<Arc<str>, Arc<TopicImage>>,
    /// An index of `topics` by ID.
    pub topic_names: OrdMap<TopicId, Arc<str>>,
    /// Partition states for which the topic's node has no partition, as while that node is
    /// unreadable. They take effect when it has one again.
    pub detached_states: OrdMap<(String, i32), PartitionImage>,
    pub flaws: Flaws,
    pub log_reports: LogReports,
    /// By topic and partition number.
    pub losses: OrdMap<(TopicId, i32), Arc<PartitionLosses>>,
    pub mirrors: MirrorImage,
    pub remote: RemoteImage,
    /// `None` until the first plan.
    pub move_plans: Option<Guarded<Arc<MovePlans>>>,
    pub topic_configs: OrdMap<Arc<str>, Guarded<Arc<Overrides>>>,
    /// By broker ID or [`DEFAULT_ENTITY`].
    pub broker_configs: BTreeMap<String, Guarded<Arc<Overrides>>>,
    /// Overrides of groups, users, client IDs, IPs and client metrics.
    pub other_configs: OrdMap<(ConfigKind, String), Guarded<Arc<Overrides>>>,
    /// Overrides of client IDs of a user, by user and client ID.
    pub user_client_configs: OrdMap<(String, String), Guarded<Arc<Overrides>>>,
    pub acls: Arc<AclSet>,
    /// The node versions of the patterns in `acls`, and of nodes that hold no entries.
    pub acl_node_versions: OrdMap<ResourcePattern, i32>,
    /// The node versions of the roles in `acls`.
    pub role_node_versions: OrdMap<String, i32>,
    pub membership_support: Arc<MembershipSupport>,
    /// By token ID.
    pub delegation_tokens: OrdMap<String, Guarded<Arc<DelegationToken>>>,
    /// Tombstones of deleted topics whose logs some brokers have not deleted yet.
    pub deleted_topics: OrdMap<TopicId, Guarded<Arc<DeletedTopic>>>,
    /// Deleted topics that can be restored.
    pub trash: OrdMap<TopicId, Guarded<Arc<TrashedTopic>>>,
    /// An index of `trash` by name.
    pub trashed_names: OrdSet<(String, TopicId)>,
    /// The topics that have come back from the trash, by name.
    pub restored_topics: OrdMap<Arc<str>, RestoredTopic>,
    /// The registered brokers of a version that drops the markers for deleted topics.
    pub brokers_dropping_outcomes: OrdSet<BrokerId>,
    /// The registered brokers of a version without `BrokerRegistration::knows_moves`.
    pub brokers_ignoring_moves: OrdSet<BrokerId>,
    /// The registered brokers of a version without `BrokerRegistration::knows_holds`.
    pub brokers_ignoring_holds: OrdSet<BrokerId>,
    pub features: FinalizedLevels,
    /// Topic names with which a new name could collide.
    pub colliding_names: CollidingNames,
    /// The last block of producer IDs that a broker took.
    pub producer_ids: Option<Guarded<ProducerIdBlock>>,
    /// How often the tree was repaired after a restore from an older copy.
    pub history: Guarded<TreeHistory>,
    /// How often this broker's coordinator client had seen the tree go back to an older state when
    /// this image was built. If the client's count is higher, the image predates the repair.
    pub rewinds: u64,
}

/// A value with the node version for a compare-and-set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guarded<T> {
    pub value: T,
    pub node_version: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    pub id: BrokerId,
    /// The czxid of the registration. Each start of a broker has a higher one.
    pub broker_epoch: BrokerEpoch,
    pub listeners: Vec<Endpoint>,
    pub rack: Option<String>,
    /// Whether the broker is in controlled shutdown.
    pub shutting_down: bool,
    /// Whether it has yet to load the keys of an OAuth provider.
    pub awaits_keys: bool,
    /// The listeners that serve other machines without a login.
    pub open_listeners: Vec<String>,
    pub log_dirs: RegisteredLogDirs,
}

impl BrokerImage {
    /// A broker that registered at zxid 1000, for tests.
    pub fn registered(id: BrokerId) -> Arc<Self> {
        let (listeners, rack) = (Vec::new(), None);
        Arc::new(Self {
            id,
            broker_epoch: BrokerEpoch(1000),
            listeners,
            rack,
            shutting_down: false,
            awaits_keys: false,
            open_listeners: Vec::new(),
            log_dirs: RegisteredLogDirs::default(),
        })
    }
}

impl BrokerImage {
    /// The endpoint for clients of a listener.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.listeners.iter().find(|end| end.listener == listener)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    pub name: Arc<str>,
    pub id: TopicId,
    /// The index is the partition number.
    pub partitions: Vec<PartitionImage>,
    pub node_version: i32,
    /// The zxid of the node's creation. It differs from that of a later topic with the same name.
    pub czxid: Zxid,
}

impl TopicImage {
    pub fn is_internal(&self) -> bool {
        is_internal_name(&self.name)
    }

    pub fn partition(&self, partition: i32) -> Option<&PartitionImage> {
        usize::try_from(partition).ok().and_then(|index| self.partitions.get(index))
    }

    /// The topic's node after a change. Partitions that are not in `placed` keep their replicas.
    pub fn assignment_with(&self, placed: &[(i32, PartitionAssignment)]) -> TopicAssignment {
        let present = self.partitions.iter().map(|partition| PartitionAssignment {
            replicas: partition.replicas.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
        });
        let mut partitions: Vec<PartitionAssignment> = present.collect();
        for (number, assignment) in placed {
            let index = usize::try_from(*number).unwrap_or(usize::MAX);
            if let Some(partition) = partitions.get_mut(index) {
                partition.clone_from(assignment);
            }
        }
        TopicAssignment { topic_id: self.id, partitions }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionImage {
    /// All replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas that a reassignment is adding.
    pub adding: Vec<BrokerId>,
    /// The replicas that a reassignment is removing.
    pub removing: Vec<BrokerId>,
    pub leader: Option<BrokerId>,
    /// Rises with every election.
    pub leader_epoch: i32,
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas: outside the ISR, but with all committed records.
    pub elr: Vec<BrokerId>,
    /// The last leader epoch that began with an unclean election.
    pub unclean_epoch: Option<i32>,
    /// The epoch of the controller that elected the leader.
    pub controller_epoch: i32,
    /// The version of the partition's state node, for a compare-and-set.
    pub state_version: i32,
    /// The zxid of the last write of the state. A leader that registered later needs a new
    /// election.
    pub state_mzxid: Zxid,
}

impl PartitionImage {
    /// A replica that is being replaced counts once.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len().min(self.removing.len()))
    }
}

/// The differences between two consecutive images.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// Topics that were created or deleted, or whose placement, leader, ISR or configs changed.
    pub topics: BTreeSet<Arc<str>>,
    pub brokers: bool,
    pub controller: bool,
    pub broker_configs: bool,
    /// Whether an override changed that may be a quota.
    pub quotas: bool,
    /// Topics whose tombstones were written, changed or removed.
    pub deleted_topics: BTreeSet<TopicId>,
    /// The partitions whose pointers into the bucket were written or removed.
    pub remote_logs: BTreeSet<(TopicId, i32)>,
    /// Whether this only repeats the last image, to retry what failed.
    pub is_reminder: bool,
}

impl Delta {
    /// Merges the changes of the following image.
    pub fn add(&mut self, next: Self) {
        self.topics.extend(next.topics);
        self.brokers |= next.brokers;
        self.controller |= next.controller;
        self.broker_configs |= next.broker_configs;
        self.quotas |= next.quotas;
        self.deleted_topics.extend(next.deleted_topics);
        self.remote_logs.extend(next.remote_logs);
        self.is_reminder |= next.is_reminder;
    }
}

impl MetadataImage {
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(name)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topic_names.get(&id).and_then(|name| self.topics.get(name))
    }

    /// The topics in the trash that had this name.
    pub fn trashed_as(&self, name: &str) -> Vec<(TopicId, &TrashedTopic)> {
        let from = self.trashed_names.range((name.to_owned(), TopicId::default())..);
        let named = from.take_while(|(other, _)| other == name);
        named.filter_map(|(_, id)| Some((*id, &*self.trash.get(id)?.value))).collect()
    }

    /// A topic whose name differs from `name` only in dots and underscores.
    pub fn topic_colliding_with(&self, name: &str) -> Option<&Arc<str>> {
        self.colliding_names.find(name)
    }

    pub fn topic_overrides(&self, name: &str) -> Arc<Overrides> {
        self.topic_configs.get(name).map(|config| config.value.clone()).unwrap_or_default()
    }

    pub fn broker_overrides(&self, id: BrokerId) -> Arc<Overrides> {
        let config = self.broker_configs.get(&id.to_string());
        config.map(|config| config.value.clone()).unwrap_or_default()
    }

    pub fn default_broker_overrides(&self) -> Arc<Overrides> {
        let config = self.broker_configs.get(DEFAULT_ENTITY);
        config.map(|config| config.value.clone()).unwrap_or_default()
    }

    pub fn group_overrides(&self, group: &str) -> Arc<Overrides> {
        let config = self.other_configs.get(&(ConfigKind::Groups, group.to_owned()));
        config.map(|config| config.value.clone()).unwrap_or_default()
    }

    pub fn client_metrics_overrides(&self, name: &str) -> Arc<Overrides> {
        let config = self.other_configs.get(&(ConfigKind::ClientMetrics, name.to_owned()));
        config.map(|config| config.value.clone()).unwrap_or_default()
    }

    /// The configs of a user: SCRAM credentials and quotas.
    pub fn user(&self, name: &str) -> Option<&Overrides> {
        let config = self.other_configs.get(&(ConfigKind::Users, name.to_owned()));
        config.map(|config| &*config.value)
    }

    /// All users that have configs, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &Overrides)> {
        let configs = self.other_configs.range((ConfigKind::Users, String::new())..);
        let users = configs.take_while(|((kind, _), _)| *kind == ConfigKind::Users);
        users.map(|((_, name), config)| (name.as_str(), &*config.value))
    }

    pub fn scram_credential(
        &self,
        user: &str,
        mechanism: ScramMechanism,
    ) -> Option<ScramCredential> {
        ScramCredential::decode(self.user(user)?.get(mechanism.name())?)
    }

    /// The [`credential_id`] of a user's credential, if it has one of this mechanism.
    pub fn scram_credential_id(&self, user: &str, mechanism: ScramMechanism) -> Option<&str> {
        Some(credential_id(self.user(user)?.get(mechanism.name())?))
    }

    /// Whether there is a telemetry subscription (KIP-714).
    pub fn wants_client_metrics(&self) -> bool {
        let first = (ConfigKind::ClientMetrics, String::new());
        let next = self.other_configs.range(first..).next();
        next.is_some_and(|((kind, _), _)| *kind == ConfigKind::ClientMetrics)
    }

    /// The overrides of all users, client IDs, client IDs of users, and IPs.
    pub fn quota_overrides(&self) -> impl Iterator<Item = (QuotaEntity, &Arc<Overrides>)> {
        let single = self.other_configs.iter().filter_map(|((kind, name), config)| {
            Some((QuotaEntity::of_config(*kind, name)?, &config.value))
        });
        let pairs = self.user_client_configs.iter().filter_map(|((user, client_id), config)| {
            let (user, client_id) = (user.clone(), client_id.clone());
            let path = TreePath::UserClientConfig { user, client_id };
            Some((QuotaEntity::of(&path)?, &config.value))
        });
        single.chain(pairs)
    }

    /// The reassignment of a partition, if the controller has started it for a plan.
    pub fn planned_move(&self, topic: &TopicImage, number: i32) -> Option<&ReplicaMove> {
        let partition = topic.partition(number).filter(|partition| !partition.adding.is_empty())?;
        self.move_plans.as_ref()?.value.moves.iter().find(|moved| {
            moved.partition == PartitionKey(topic.id, number)
                && partition.adding.contains(&moved.to)
                && partition.replicas.starts_with(&moved.replicas)
        })
    }

    /// Whether new replicas may be placed on a broker: it creates logs, lacks no service, and is
    /// neither cordoned (KIP-1066) nor being drained.
    pub fn takes_replicas(&self, id: BrokerId) -> bool {
        self.creates_logs(id)
            && !self.lacks_service(id)
            && !self.is_cordoned(id)
            && !self.is_draining(id)
    }

    pub fn is_draining(&self, id: BrokerId) -> bool {
        self.move_plans
            .as_ref()
            .is_some_and(|plans| plans.value.running_for(Goal::Drain(id)).is_some())
    }

    /// Whether a broker is live, not shutting down, and has opened all its log directories.
    pub fn creates_logs(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.log_dirs.is_incomplete)
            && self.is_electable(id)
    }

    /// Whether all log directories of a broker are cordoned. Of a broker that is down, the image
    /// knows only a `*` that was set at run time.
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        self.is_cordoned_with(id, self.brokers.get(&id).map(|broker| &broker.log_dirs))
    }

    /// [`Self::is_cordoned`] for a broker that has, or had, these directories.
    pub fn is_cordoned_with(&self, id: BrokerId, registered: Option<&RegisteredLogDirs>) -> bool {
        let cordon = match self.broker_overrides(id).get(CORDON_KEY) {
            Some(text) => Cordon::parse(text),
            None => Cordon(registered.map(|dirs| dirs.cordoned.clone()).unwrap_or_default()),
        };
        cordon.covers_all(registered.map(|dirs| dirs.paths.as_slice()).unwrap_or_default())
            && self.features.allows(MetadataKind::Cordons).is_ok()
    }

    /// Whether a broker may become a leader: it is live and not shutting down.
    pub fn is_electable(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| !broker.shutting_down)
    }
}
