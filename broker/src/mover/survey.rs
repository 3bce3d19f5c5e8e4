//! Describes the cluster for `ottla_moves`: the image, and each broker's answer to DescribeLogDirs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::cluster_tree::PartitionKey;
use ottla_common::tasks;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::dynamic_config::DynamicConfig;
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use ottla_moves::survey::{
    Availability, Disk, MeasuredLog, MoveLimits, Survey, SurveyedBroker, SurveyedPartition,
};
use ottla_protocol::additions::{
    EXPENDABLE_BYTES_TAG, FLOOR_TAG, INODE_COUNT_TAG, INODES_TAG, RECLAIMABLE_BYTES_TAG, array_of,
    data_of,
};
use ottla_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use ottla_protocol::messages::describe_log_dirs::response::{
    DescribeLogDirsPartition, DescribeLogDirsResult,
};
use ottla_protocol::wire::UnknownTaggedField;
use tokio::time::timeout;

use crate::admin::{AdminError, ClusterAdmin};
use crate::controller::election::PartitionElection;
use crate::controller::fitness::Presence;
use crate::controller::reassignment::target;
use crate::peers::Peers;

/// A broker that takes longer gets no replicas in this round.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A service that a broker may lack for a moment after each start.
const OAUTH_KEYS: &str = "the OAuth provider's keys";

/// The log directories of the brokers that have answered.
type Answers = BTreeMap<BrokerId, Vec<DescribeLogDirsResult>>;

pub(super) struct Surveyor {
    peers: Peers,
    admin: Arc<ClusterAdmin>,
    dynamic: DynamicConfig,
}

impl Surveyor {
    pub(super) fn new(peers: Peers, admin: &Arc<ClusterAdmin>, dynamic: &DynamicConfig) -> Self {
        Self { peers, admin: admin.clone(), dynamic: dynamic.clone() }
    }

    /// The disks are measured after the image was taken, so they include every replica that it
    /// shows as in sync.
    pub(super) async fn survey(&self, image: &MetadataImage) -> Result<Survey, AdminError> {
        let answers = join_all(image.brokers.keys().map(|id| self.ask(*id))).await;
        let answers: Answers = answers.into_iter().flatten().collect();
        let mut brokers = BTreeMap::new();
        for (id, recorded) in self.admin.stopped_brokers(image).await? {
            let (rack, is_cordoned) = (recorded.rack, image.is_cordoned(id));
            brokers.insert(id, SurveyedBroker { rack, is_cordoned, ..SurveyedBroker::default() });
        }
        for (&id, registered) in &image.brokers {
            let dirs = answers.get(&id);
            let availability = match dirs {
                _ if registered.shutting_down => Availability::Down,
                None => Availability::Silent,
                Some(dirs) if dirs.iter().all(|dir| dir.error_code == 0) => Availability::Up,
                Some(_) => Availability::DirectoryOffline,
            };
            let (rack, is_cordoned) = (registered.rack.clone(), image.is_cordoned(id));
            let disks = dirs.into_iter().flatten().map(disk).collect();
            let mut services = image.services_of(registered);
            services.extend((!registered.awaits_keys).then(|| OAUTH_KEYS.to_owned()));
            let broker = SurveyedBroker {
                rack,
                availability,
                is_cordoned,
                disks,
                epoch: Some(registered.broker_epoch),
                services,
                lacked_service: image.lacked_services.get(&id).cloned(),
                crash_loop: None,
            };
            brokers.insert(id, broker);
        }
        let config = &self.dynamic.at(image).config;
        let limits = MoveLimits {
            bytes_per_second: config.throttles.planned_rate,
            disk_max_percent: config.cluster_moves_disk_max_percent.cast_signed(),
        };
        Ok(tasks::block_in_place(|| Survey::new(brokers, partitions(image, &answers), limits)))
    }

    async fn ask(&self, id: BrokerId) -> Option<(BrokerId, Vec<DescribeLogDirsResult>)> {
        let request = DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() };
        let response = timeout(ANSWER_TIMEOUT, self.peers.send(id, &request)).await.ok()?.ok()?;
        (response.error_code == 0).then_some((id, response.results))
    }
}

fn number(fields: &[UnknownTaggedField], tag: u32) -> i64 {
    array_of(fields, tag).map_or(0, i64::from_be_bytes).max(0)
}

/// A volume of unknown size has no room.
fn disk(dir: &DescribeLogDirsResult) -> Disk {
    let (fields, total_bytes) = (&dir.unknown_tagged_fields, dir.total_bytes.max(0));
    let free_bytes = dir.usable_bytes.saturating_add(number(fields, RECLAIMABLE_BYTES_TAG));
    let expendable_bytes = number(fields, EXPENDABLE_BYTES_TAG).min(total_bytes);
    let logs = dir.topics.iter().flat_map(|topic| &topic.partitions);
    Disk {
        log_dir: dir.log_dir.to_string(),
        total_bytes,
        free_bytes: free_bytes.clamp(0, total_bytes),
        inodes_used_percent: number(fields, INODES_TAG).min(100),
        bytes_per_inode: total_bytes.checked_div(number(fields, INODE_COUNT_TAG)).unwrap_or(0),
        expendable_bytes,
        // Version 0.3 sends only the bytes.
        has_floor: data_of(fields, FLOOR_TAG).is_some() || expendable_bytes > 0,
        log_bytes: logs.map(|log| log.partition_size - evictable_bytes(log)).sum(),
        is_cordoned: dir.is_cordoned,
    }
}

fn evictable_bytes(log: &DescribeLogDirsPartition) -> i64 {
    number(&log.unknown_tagged_fields, RECLAIMABLE_BYTES_TAG).min(log.partition_size)
}

fn partitions(image: &MetadataImage, answers: &Answers) -> Vec<SurveyedPartition> {
    let mut topics: HashMap<&str, Vec<SurveyedPartition>> = HashMap::new();
    for topic in image.topics.values() {
        let is_writable = !image.flaws.concern_replicas_of(&topic.name);
        let numbered = (0_i32..).zip(&topic.partitions);
        let surveyed = numbered.map(|(number, placed)| SurveyedPartition {
            is_writable,
            ..unmeasured(image, topic, number, placed)
        });
        topics.insert(&topic.name, surveyed.collect());
    }
    for (&broker, dirs) in answers {
        let numbered = dirs.iter().enumerate();
        for (disk, logs) in numbered.flat_map(|(n, dir)| dir.topics.iter().map(move |t| (n, t))) {
            let Some(topic) = topics.get_mut(logs.name.as_str()) else { continue };
            for log in logs.partitions.iter().filter(|log| !log.is_future_key) {
                let index = usize::try_from(log.partition_index).ok();
                let Some(partition) = index.and_then(|index| topic.get_mut(index)) else {
                    continue;
                };
                let bytes = log.partition_size;
                if partition.complete.contains(&broker) {
                    partition.bytes = partition.bytes.max(Some(bytes));
                }
                partition.logs.push(MeasuredLog {
                    broker,
                    disk,
                    bytes,
                    evictable_bytes: evictable_bytes(log),
                    files: number(&log.unknown_tagged_fields, INODE_COUNT_TAG),
                });
            }
        }
    }
    image.topics.keys().filter_map(|name| topics.remove(&**name)).flatten().collect()
}

fn unmeasured(
    image: &MetadataImage,
    topic: &TopicImage,
    number: i32,
    placed: &PartitionImage,
) -> SurveyedPartition {
    let presence = |id| Presence::of(image, id, topic.id, number);
    let election = PartitionElection::new(placed, image.controller_epoch.value, presence);
    SurveyedPartition {
        key: PartitionKey(topic.id, number),
        name: TopicPartition::new(topic.name.clone(), number),
        replicas: target(placed),
        adding: placed.adding.clone(),
        removing: placed.removing.clone(),
        complete: [&placed.isr[..], &placed.elr].concat(),
        leader: placed.leader,
        is_writable: true,
        needs_election: election.prefer().is_some(),
        bytes: None,
        logs: Vec::new(),
    }
}
