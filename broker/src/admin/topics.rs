//! Creates and grows topics for the handlers of CreateTopics, CreatePartitions and Metadata. Each
//! request is one multi, so it applies completely or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::{
    BrokerDirectories, ConfigKind, ConfigOverrides, DeletedTopic, PartitionAssignment,
    PartitionState, TopicAssignment,
};
use ottla_common::coordination::client::CoordinationClientError;
use ottla_common::coordination::protocol::{CoordinationError, Op};
use ottla_common::topic_name::check_topic_name;
use ottla_common::types::{BrokerId, TopicId, Uuid};
use ottla_metadata::image::{MetadataImage, Overrides, TopicImage};
use ottla_metadata::limits::{PARTITIONS_PER_TOPIC_MAX, REPLICATION_FACTOR_MAX};
use ottla_protocol::error_code::ErrorCode;
use tracing::info;

use super::known_brokers::{KnownBrokers, Placed};
use super::{
    AdminError, ClusterAdmin, IMAGE_TIMEOUT, is_refused_first, kept_changing, refuse_if_missing,
    unknown_topic,
};
use crate::controller::reassignment::target;
use crate::controller::writes::{create_node, partition_nodes, topic_check};

#[derive(Clone, Debug, Default)]
pub struct TopicSpec {
    pub name: String,
    /// The number of partitions; -1 for the broker's default, or if `assignments` is set.
    pub partitions: i32,
    /// The replication factor; -1 for the broker's default, or if `assignments` is set.
    pub replication_factor: i16,
    /// The replicas of each partition, if the client places them itself.
    pub assignments: BTreeMap<i32, Vec<BrokerId>>,
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic that was created, or that would be created with `validate_only`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub id: TopicId,
    pub partitions: i32,
    pub replication_factor: i16,
}

/// The outcome of a write that is guarded by a node version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Race {
    Won,
    /// Another writer changed the node first: decide again on the newest state.
    Lost,
}

impl ClusterAdmin {
    /// Creates a topic and elects its first leaders.
    pub async fn create_topic(
        &self,
        spec: TopicSpec,
        validate_only: bool,
    ) -> Result<CreatedTopic, AdminError> {
        self.create_topic_as(spec, None, Vec::new(), validate_only).await
    }

    /// Creates a topic, with a given ID or a random one, and applies `more` in the same multi.
    pub(crate) async fn create_topic_as(
        &self,
        spec: TopicSpec,
        id: Option<TopicId>,
        more: Vec<Op>,
        validate_only: bool,
    ) -> Result<CreatedTopic, AdminError> {
        let image = self.image.load();
        check_name(&spec.name, &image)?;
        let place = |known: &KnownBrokers<'_>| self.replicas_of(&spec, known);
        let replicas = self.on_known_brokers(&image, place).await?;
        check_replication_factor(&replicas)?;
        let overrides = self.checked_topic_overrides(&spec.configs)?;
        self.check_retention(&spec.name, None, &overrides).map_err(super::configs::refusal)?;
        let random = || {
            let text = "Cannot generate a topic ID: the system returned no random bytes.";
            AdminError::new(ErrorCode::UnknownServerError, text)
        };
        let id = id.map_or_else(Uuid::random, Ok).map_err(|_| random())?;
        let factor = replicas.first().map_or(0, Vec::len);
        let created = CreatedTopic {
            id,
            partitions: i32::try_from(replicas.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        };
        if validate_only {
            return Ok(created);
        }
        let configs = ConfigOverrides::path(ConfigKind::Topics, &spec.name);
        let make = async |first: Op| {
            let nodes = creation(&spec.name, id, &replicas, &overrides, &image);
            self.client
                .multi(std::iter::once(first).chain(nodes).chain(more.clone()).collect())
                .await
        };
        let mut made = make(Op::CheckAbsent { path: configs.clone() }).await;
        if made.as_ref().is_err_and(is_refused_first) {
            // An older topic of this name was deleted by a broker that did not know its configs
            // yet.
            made = make(Op::Delete { path: configs, version: None }).await;
        }
        match made {
            Ok(_) => {}
            Err(error) => match error.refusal_in_multi() {
                Some(CoordinationError::NodeExists { .. }) => return Err(exists(&spec.name)),
                _ => self.confirm_created(&spec.name, id, &error).await?,
            },
        }
        info!(topic = spec.name, partitions = created.partitions, "created topic");
        self.shown(|image| image.topic_by_id(id).is_some()).await;
        Ok(created)
    }

    /// Places replicas on live brokers. If there are too few, brokers that are down but still have
    /// a record of their log directories count as well, like fenced brokers in Kafka: a topic can
    /// be created while a broker restarts, and its replica catches up later.
    async fn on_known_brokers(
        &self,
        image: &MetadataImage,
        place: impl Fn(&KnownBrokers<'_>) -> Placed,
    ) -> Placed {
        let refusal = match place(&KnownBrokers { image, away: BTreeMap::new() }) {
            Ok(placed) => return Ok(placed),
            Err(error) => error,
        };
        let (factor, assignment) =
            (ErrorCode::InvalidReplicationFactor, ErrorCode::InvalidReplicaAssignment);
        if refusal.code != factor && refusal.code != assignment {
            return Err(refusal);
        }
        let names = self.client.children(BrokerDirectories::PARENT).await?;
        let known = names.iter().filter_map(|name| name.parse().ok().map(BrokerId));
        let mut away = BTreeMap::new();
        for id in known.filter(|id| !image.creates_logs(*id)) {
            let Some((data, _)) = self.client.get(&BrokerDirectories::path(id)).await? else {
                continue;
            };
            away.insert(id, BrokerDirectories::decode(&data).unwrap_or_default().log_dirs);
        }
        place(&KnownBrokers { image, away })
    }

    /// After a write with an unknown outcome: checks whether the topic in the tree is ours.
    async fn confirm_created(
        &self,
        name: &str,
        id: TopicId,
        error: &CoordinationClientError,
    ) -> Result<(), AdminError> {
        let found = self.client.get(&TopicAssignment::path(name)).await;
        let found = found.map_err(|_| AdminError::from_client(error))?;
        let written = found.and_then(|(data, _)| TopicAssignment::decode(&data).ok());
        match written {
            Some(topic) if topic.topic_id == id => Ok(()),
            Some(_) => Err(exists(name)),
            None => Err(AdminError::from_client(error)),
        }
    }

    /// Creates a topic with the broker's defaults because a Metadata request named it.
    pub async fn auto_create_topic(&self, name: &str) -> Result<CreatedTopic, AdminError> {
        refuse_if_missing(name, &self.image.load())?;
        let spec = TopicSpec {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            ..TopicSpec::default()
        };
        self.create_topic(spec, false).await
    }

    /// Whether a topic of this name exists. If the image lacks it, asks the coordinator, since
    /// another broker may just have created it, and waits for the image to catch up.
    pub(crate) async fn has_topic(&self, name: &str) -> Result<bool, AdminError> {
        if self.image.load().topic(name).is_some() {
            return Ok(true);
        }
        self.client.sync().await?;
        let found = self.client.exists(&TopicAssignment::path(name)).await?;
        if let Some(stat) = found {
            self.shown_at(stat.czxid).await;
        }
        Ok(found.is_some())
    }

    /// Waits for the version of a topic that made our last write lose the race.
    async fn newer(&self, topic: &TopicImage) -> Result<Arc<TopicImage>, AdminError> {
        let is_newer = |image: &MetadataImage| {
            let known = image.topic_by_id(topic.id);
            known.is_none_or(|known| known.node_version > topic.node_version)
        };
        let image =
            self.image.wait_until(IMAGE_TIMEOUT, is_newer).await.ok_or_else(kept_changing)?;
        image.topic_by_id(topic.id).cloned().ok_or_else(unknown_topic)
    }

    /// Grows a topic to `total` partitions. `placed` has the replicas of the new ones, if the
    /// client chose them.
    pub async fn create_partitions(
        &self,
        topic: &TopicImage,
        total: i32,
        placed: Option<Vec<Vec<BrokerId>>>,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let mut topic = Arc::new(topic.clone());
        let placed = placed.as_deref();
        while self.grow_as_shown(&topic, total, placed, validate_only).await? == Race::Lost {
            topic = self.newer(&topic).await?;
        }
        Ok(())
    }

    /// Adds the partitions unless the topic has changed since `topic` was read.
    async fn grow_as_shown(
        &self,
        topic: &TopicImage,
        total: i32,
        placed: Option<&[Vec<BrokerId>]>,
        validate_only: bool,
    ) -> Result<Race, AdminError> {
        let image = self.image.load();
        let place = |known: &KnownBrokers<'_>| self.added_replicas(topic, total, placed, known);
        let added = self.on_known_brokers(&image, place).await?;
        if validate_only {
            return Ok(Race::Won);
        }
        let first = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let old = topic.partitions.iter().map(|partition| PartitionAssignment {
            replicas: partition.replicas.clone(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
        });
        let new = added.iter().cloned().map(placed_at);
        let assignment =
            TopicAssignment { topic_id: topic.id, partitions: old.chain(new).collect() };
        let grow = Op::SetData {
            path: TopicAssignment::path(&topic.name),
            data: assignment.encode(),
            version: Some(topic.node_version),
        };
        let mut ops = vec![topic_check(topic), grow];
        for (number, replicas) in (first..).zip(&added) {
            ops.extend(partition_nodes(&topic.name, number, first_state(replicas, &image)));
        }
        match self.client.multi(ops).await {
            Ok(_) => {}
            Err(error) if error.is_lost_race_behind(0) => return Ok(Race::Lost),
            Err(error) => return Err(AdminError::from_client(&error)),
        }
        let wanted = usize::try_from(total).unwrap_or(usize::MAX);
        let grown = |image: &MetadataImage| {
            image.topic_by_id(topic.id).is_none_or(|topic| topic.partitions.len() >= wanted)
        };
        self.shown(grown).await;
        Ok(Race::Won)
    }

    /// Removes this broker from a topic's tombstone once its logs are deleted; the last broker
    /// removes the tombstone.
    pub(crate) async fn confirm_dropped(
        &self,
        id: TopicId,
        broker_id: BrokerId,
    ) -> Result<(), CoordinationClientError> {
        let path = DeletedTopic::path(id);
        loop {
            let Some((data, stat)) = self.client.get(&path).await? else { return Ok(()) };
            let Ok(mut tombstone) = DeletedTopic::decode(&data) else { return Ok(()) };
            if !tombstone.pending.remove(&broker_id) {
                return Ok(());
            }
            let version = Some(stat.version);
            let written = if tombstone.pending.is_empty() {
                self.client.delete(&path, version).await
            } else {
                self.client.set(&path, tombstone.encode(), version).await.map(drop)
            };
            match written {
                Ok(()) => return Ok(()),
                Err(error) => match error.refusal() {
                    Some(
                        CoordinationError::BadVersion { .. } | CoordinationError::NoNode { .. },
                    ) => {}
                    _ => return Err(error),
                },
            }
        }
    }

    fn replicas_of(
        &self,
        spec: &TopicSpec,
        known: &KnownBrokers<'_>,
    ) -> Result<Vec<Vec<BrokerId>>, AdminError> {
        if !spec.assignments.is_empty() {
            return checked_assignments(spec, known);
        }
        let partitions = match spec.partitions {
            -1 => self.config.topics.num_partitions,
            partitions => partitions,
        };
        let factor = match spec.replication_factor {
            -1 => self.config.topics.default_replication_factor,
            factor => factor,
        };
        if partitions < 1 {
            let text = "Number of partitions was set to an invalid non-positive value.";
            return Err(AdminError::new(ErrorCode::InvalidPartitions, text));
        }
        if factor < 1 {
            let text = "Replication factor must be larger than 0, or -1 to use the default value.";
            return Err(AdminError::new(ErrorCode::InvalidReplicationFactor, text));
        }
        let partitions = usize::try_from(partitions).unwrap_or(usize::MAX);
        check_partition_count(partitions)?;
        known.place(0, partitions, usize::try_from(factor).unwrap_or(0))
    }

    fn added_replicas(
        &self,
        topic: &TopicImage,
        total: i32,
        placed: Option<&[Vec<BrokerId>]>,
        known: &KnownBrokers<'_>,
    ) -> Result<Vec<Vec<BrokerId>>, AdminError> {
        let refused = |text: String| AdminError::new(ErrorCode::InvalidPartitions, text);
        let present = topic.partitions.len();
        let wanted = usize::try_from(total).unwrap_or(0);
        if wanted == present {
            return Err(refused(format!("Topic already has {present} partition(s).")));
        }
        if wanted < present {
            return Err(refused(format!(
                "The topic {} currently has {present} partition(s); {total} would not be an \
                 increase.",
                topic.name
            )));
        }
        check_partition_count(wanted)?;
        // During a reassignment, only its target replicas count.
        let factor = topic.partitions.first().map_or(1, |partition| target(partition).len());
        let Some(placed) = placed else {
            return known.place(present, wanted - present, factor);
        };
        let assignment = |text: String| AdminError::new(ErrorCode::InvalidReplicaAssignment, text);
        if placed.len() != wanted - present {
            return Err(assignment(format!(
                "Attempted to add {} additional partition(s), but only {} assignment(s) were \
                 specified.",
                wanted - present,
                placed.len()
            )));
        }
        for (number, replicas) in (present..).zip(placed) {
            known.check(number, replicas)?;
            if replicas.len() != factor {
                return Err(assignment(format!(
                    "The manual partition assignment includes a partition with {} replica(s), but \
                     this is not consistent with previous partitions, which have {factor} \
                     replica(s).",
                    replicas.len()
                )));
            }
        }
        Ok(placed.to_vec())
    }
}

fn exists(name: &str) -> AdminError {
    AdminError::new(ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists."))
}

/// Kafka's rules for topic names.
fn check_name(name: &str, image: &MetadataImage) -> Result<(), AdminError> {
    let refused = |text: String| Err(AdminError::new(ErrorCode::InvalidTopicException, text));
    check_topic_name(name).or_else(refused)?;
    if image.topics.contains_key(name) {
        return Err(exists(name));
    }
    if let Some(other) = image.topic_colliding_with(name) {
        return refused(format!("Topic '{name}' collides with existing topic: {other}"));
    }
    Ok(())
}

fn check_partition_count(partitions: usize) -> Result<(), AdminError> {
    if partitions <= PARTITIONS_PER_TOPIC_MAX {
        return Ok(());
    }
    let text = format!(
        "Number of partitions ({partitions}) exceeds the maximum of {PARTITIONS_PER_TOPIC_MAX}."
    );
    Err(AdminError::new(ErrorCode::PolicyViolation, text))
}

fn check_replication_factor(replicas: &[Vec<BrokerId>]) -> Result<(), AdminError> {
    match replicas.iter().map(Vec::len).max() {
        Some(factor) if factor > REPLICATION_FACTOR_MAX => {
            let text = format!(
                "Replication factor {factor} exceeds the maximum of {REPLICATION_FACTOR_MAX}."
            );
            Err(AdminError::new(ErrorCode::InvalidReplicationFactor, text))
        }
        _ => Ok(()),
    }
}

fn checked_assignments(
    spec: &TopicSpec,
    known: &KnownBrokers<'_>,
) -> Result<Vec<Vec<BrokerId>>, AdminError> {
    let refused = |text: String| AdminError::new(ErrorCode::InvalidReplicaAssignment, text);
    if spec.replication_factor != -1 || spec.partitions != -1 {
        let text = "A manual partition assignment was specified, but the number of partitions or \
                    the replication factor was not set to -1.";
        return Err(AdminError::new(ErrorCode::InvalidRequest, text));
    }
    check_partition_count(spec.assignments.len())?;
    let factor = spec.assignments.values().next().map_or(0, Vec::len);
    for ((number, replicas), expected) in spec.assignments.iter().zip(0_i32..) {
        if *number != expected {
            return Err(refused(
                "partitions should be a consecutive 0-based integer sequence".into(),
            ));
        }
        known.check(usize::try_from(*number).unwrap_or(0), replicas)?;
        if replicas.len() != factor {
            return Err(refused("All partitions should have the same number of replicas.".into()));
        }
    }
    Ok(spec.assignments.values().cloned().collect())
}

fn placed_at(replicas: Vec<BrokerId>) -> PartitionAssignment {
    PartitionAssignment { replicas, ..PartitionAssignment::default() }
}

/// The state of a new partition. If no replica is live, all are in the ISR, so that the first to
/// return can lead.
fn first_state(replicas: &[BrokerId], image: &MetadataImage) -> PartitionState {
    let live: Vec<BrokerId> =
        replicas.iter().copied().filter(|broker| image.is_electable(*broker)).collect();
    PartitionState {
        leader: live.iter().copied().min_by_key(|broker| image.lacks_service(*broker)),
        leader_epoch: 0,
        isr: if live.is_empty() { replicas.to_vec() } else { live },
        controller_epoch: image.controller_epoch.value,
        elr: Vec::new(),
        unclean_epoch: None,
    }
}

fn creation(
    name: &str,
    topic_id: TopicId,
    replicas: &[Vec<BrokerId>],
    overrides: &Overrides,
    image: &MetadataImage,
) -> Vec<Op> {
    let partitions = replicas.iter().cloned().map(placed_at).collect();
    let assignment = TopicAssignment { topic_id, partitions };
    let mut ops = vec![
        create_node(TopicAssignment::path(name), assignment.encode()),
        create_node(TopicAssignment::partitions_path(name), Vec::new()),
    ];
    for (number, replicas) in (0_i32..).zip(replicas) {
        ops.extend(partition_nodes(name, number, first_state(replicas, image)));
    }
    if !overrides.is_empty() {
        let path = ConfigOverrides::path(ConfigKind::Topics, name);
        ops.push(create_node(path, ConfigOverrides::new(overrides.clone()).encode()));
    }
    ops
}
