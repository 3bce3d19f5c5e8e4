//! Copies a topic, as the bucket has it or as of a time, to a new topic of the running cluster. The
//! copy has objects of its own, so neither topic's retention affects the other.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{
    ClusterId, ConfigKind, ConfigOverrides, PartitionAssignment, PartitionState, RemoteLog,
    TopicAssignment,
};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::placement::{PlacementRequest, ReplicaCandidate, place};
use ottla_common::topic_name::check_topic_name;
use ottla_common::types::{TopicId, Uuid, is_internal_name};
use ottla_metadata::config::Overrides;
use ottla_metadata::config::retention::is_hold_or_floor;
use ottla_metadata::image::MetadataImage;
use serde::Serialize;

use super::copy::PartitionCopy;
use super::{RestoredPartition, create, image_of, load_tree};
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::names::{PartitionKey, topic_prefix};
use crate::reader::RemoteReader;
use crate::tails;

/// For each page of the coordinators' tree.
const TREE_TIMEOUT: Duration = Duration::from_secs(60);
const CACHE_BYTES: u64 = 128 << 20;

#[derive(Clone, Debug)]
pub struct TopicRestore {
    /// The name or ID of a topic that exists, or is in the trash.
    pub source: String,
    pub name: String,
    /// Each partition ends before its first batch with a later timestamp.
    pub until_ms: Option<i64>,
    pub object_bytes: u64,
    /// Leave out the records whose objects are missing or damaged.
    pub allow_loss: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicCopy {
    pub partitions: Vec<RestoredPartition>,
    /// Sentences without a capital or a full stop.
    pub warnings: Vec<String>,
}

struct Source {
    id: TopicId,
    partitions: usize,
    replication_factor: usize,
    configs: Overrides,
}

fn refused<T>(reason: String) -> Result<T, BucketError> {
    Err(BucketError::Refused(reason))
}

/// The topic that has the name now, or else the one that was deleted last.
fn find(image: &MetadataImage, source: &str) -> Option<Source> {
    let id: Option<TopicId> = source.parse().ok();
    if let Some(topic) = image.topic(source).or_else(|| image.topic_by_id(id?)) {
        return Some(Source {
            id: topic.id,
            partitions: topic.partitions.len(),
            replication_factor: topic.partitions.iter().map(|it| it.replicas.len()).min()?,
            configs: Overrides::clone(&image.topic_overrides(&topic.name)),
        });
    }
    let named =
        image.trash.iter().filter(|(it, topic)| Some(**it) == id || topic.value.name == source);
    let (id, topic) = named.max_by_key(|(_, topic)| topic.value.deleted_at_ms)?;
    Some(Source {
        id: *id,
        partitions: topic.value.partitions.len(),
        replication_factor: topic.value.partitions.first()?.replicas.len(),
        configs: topic.value.configs.clone(),
    })
}

/// The ID of the cluster that these coordinators have.
pub async fn cluster_id(client: &Client) -> Result<Option<String>, BucketError> {
    let found = client.get(ClusterId::PATH).await?;
    Ok(found.and_then(|(data, _)| ClusterId::decode(&data).ok()).map(|cluster| cluster.id))
}

/// The cluster as it is now.
pub(crate) async fn present(client: &Client) -> Result<MetadataImage, BucketError> {
    let mut tree = Subscription::open(client, "/");
    match tree.next_unless_stalled(TREE_TIMEOUT).await {
        Ok(Some(SubscriptionEvent::Snapshot { zxid, nodes })) => {
            Ok(MetadataImage::from_snapshot(zxid, &nodes).0)
        }
        _ => Err(BucketError::Unavailable("cannot read the coordinators' tree".to_owned())),
    }
}

pub async fn restore(
    bucket: &Arc<Bucket>,
    client: &Client,
    wanted: &TopicRestore,
) -> Result<TopicCopy, BucketError> {
    let (name, mut warnings) = (&wanted.name, Vec::new());
    check_topic_name(name).map_err(BucketError::Refused)?;
    let mut image = present(client).await?;
    // The coordinators may have lost it.
    if find(&image, &wanted.source).is_none()
        && let Some(backup) = load_tree(bucket, &mut Vec::new()).await?
    {
        image = image_of(&backup.tree.nodes);
    }
    let Some(source) = find(&image, &wanted.source) else {
        return refused(format!("there is no topic {:?}, also in the trash", wanted.source));
    };
    for (id, other) in image.trash.iter().filter(|(id, _)| **id != source.id) {
        if other.value.name == wanted.source {
            warnings
                .push(format!("the trash has another topic of that name: copy it by its ID, {id}"));
        }
    }
    let topic_id = Uuid::random().map_err(|error| BucketError::Refused(error.to_string()))?;
    // Before the copy, which may take long, and again after it.
    assign(client, name, &source, topic_id).await?;
    let mut copies = Vec::new();
    let assigned = match copy_all(bucket, &image, &source, topic_id, wanted, &mut copies).await {
        Ok(()) => assign(client, name, &source, topic_id).await,
        Err(error) => Err(error),
    };
    if assigned.is_err() {
        // No znode names these objects. What is left shows in "ottla bucket verify".
        let _ = bucket.delete_below(&topic_prefix(topic_id)).await;
    }
    let assignment = assigned?;
    client.ensure(RemoteLog::PARENT).await?;
    let mut ops = vec![
        create(TopicAssignment::path(name), assignment.encode()),
        create(TopicAssignment::partitions_path(name), Vec::new()),
    ];
    for ((pointer, outcome), placed) in copies.iter_mut().zip(&assignment.partitions) {
        outcome.replicas.clone_from(&placed.replicas);
        let state = PartitionState {
            leader: placed.replicas.first().copied(),
            leader_epoch: pointer.leader_epoch + 1,
            isr: placed.replicas.clone(),
            ..PartitionState::default()
        };
        ops.push(create(RemoteLog::path(topic_id, pointer.partition), pointer.encode()));
        ops.push(create(PartitionState::partition_path(name, pointer.partition), Vec::new()));
        ops.push(create(PartitionState::path(name, pointer.partition), state.encode()));
    }
    let mut configs = source.configs;
    configs.retain(|key, _| !key.ends_with(".throttled.replicas"));
    // No group has offsets in the copy, and a floor would delete what was just restored.
    configs.retain(|key, _| !is_hold_or_floor(key));
    // The oldest records of a topic are always about to expire.
    if configs.get("cleanup.policy").is_none_or(|policy| policy != "compact")
        && configs.insert("retention.ms".into(), "-1".into()).is_none_or(|before| before != "-1")
    {
        warnings.push("the copy has retention.ms=-1, so that its old records stay".to_owned());
    }
    let path = ConfigOverrides::path(ConfigKind::Topics, name);
    ops.push(create(path, ConfigOverrides::new(configs).encode()));
    client.multi(ops).await?;
    let partitions: Vec<_> = copies.into_iter().map(|(_, outcome)| outcome).collect();
    if wanted.until_ms.is_some() && partitions.iter().any(|it| it.complete_at_ms < wanted.until_ms)
    {
        warnings.push(
            "the copy may lack records from before that time: timestamps are out of order, \
             the backup is behind or damaged, or the topic is compacted. A compacted one may also \
             have values that were replaced or deleted by then"
                .to_owned(),
        );
    }
    if partitions.iter().all(|it| it.start_offset == it.end_offset) {
        warnings.push("the copy is empty: the bucket has no such records, or not any more".into());
    }
    Ok(TopicCopy { partitions, warnings })
}

/// Places the new topic, on fewer brokers than the source if there are not enough.
async fn assign(
    client: &Client,
    name: &str,
    source: &Source,
    topic_id: TopicId,
) -> Result<TopicAssignment, BucketError> {
    let (image, Source { partitions, replication_factor, .. }) = (present(client).await?, source);
    if is_internal_name(name)
        || image.topic_colliding_with(name).is_some()
        || client.exists(&TopicAssignment::path(name)).await?.is_some()
    {
        return refused(format!("the name {name} is taken: choose another with --as"));
    }
    let usable = image.brokers.values().filter(|broker| {
        image.takes_replicas(broker.id) && !image.remote.brokers_without.contains(&broker.id)
    });
    let brokers: Vec<_> =
        usable.map(|it| ReplicaCandidate { broker_id: it.id, rack: it.rack.clone() }).collect();
    let request = PlacementRequest {
        first_partition: 0,
        partitions: *partitions,
        replication_factor: *replication_factor.min(&brokers.len()),
        start: fastrand::usize(..1000),
    };
    let Some(placed) = place(&brokers, request) else {
        return refused("no running broker has a bucket and takes new replicas".to_owned());
    };
    let assigned = |replicas| PartitionAssignment { replicas, ..PartitionAssignment::default() };
    Ok(TopicAssignment { topic_id, partitions: placed.into_iter().map(assigned).collect() })
}

async fn copy_all(
    bucket: &Arc<Bucket>,
    image: &MetadataImage,
    source: &Source,
    topic_id: TopicId,
    wanted: &TopicRestore,
    copies: &mut Vec<(RemoteLog, RestoredPartition)>,
) -> Result<(), BucketError> {
    let reader = RemoteReader::new(bucket.clone(), CACHE_BYTES);
    let (all_tails, _) = tails::load(bucket, tails::list(bucket).await?).await?;
    let (pieces, promises) = (tails::by_partition(&all_tails), tails::promises(&all_tails));
    for partition in (0_i32..).take(source.partitions) {
        let from = PartitionKey { topic_id: source.id, partition };
        let pointer = image.remote.log(source.id, partition);
        let copy = PartitionCopy {
            bucket,
            reader: &reader,
            wanted,
            from,
            to: PartitionKey { topic_id, partition },
            start_offset: pointer.map_or(0, |pointer| pointer.start_offset),
            pieces: pieces.get(&from).map_or(&[], Vec::as_slice),
            promise: promises.get(&from),
        };
        copies.push(copy.run().await?);
    }
    Ok(())
}
