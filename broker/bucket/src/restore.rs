//! Brings a cluster back from its bucket, or one topic into a running cluster. Both write a
//! manifest and a pointer for each partition. No broker takes part: an empty log is shorter than
//! the bucket, so whichever replica leads first continues at the bucket's end.

mod additions;
pub mod cluster;
mod copy;
mod groups;
pub mod topic;

use std::ops::Range;
use std::sync::Arc;

use ottla_common::coordination::protocol::{Acl, CreateMode, Op, SnapshotNode, Stat};
use ottla_common::quantities::count_of;
use ottla_common::types::{BrokerId, TopicId, Zxid, is_internal_name};
use ottla_metadata::image::MetadataImage;
use serde::Serialize;

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::format::tree::{Nodes, TreeBackup};
use crate::names::{Rank, TREE};
use crate::owners;
use crate::recovery::Assembled;
use crate::store::ObjectStore;
use crate::tails::Promise;

/// What a partition has after a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RestoredPartition {
    pub topic: String,
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
    /// It has all records that were committed then. `None` if no such time is known.
    pub complete_at_ms: Option<i64>,
    /// The lost cluster is known to have had records up to here.
    pub known_end_offset: i64,
    /// The offsets before the end whose records the bucket lacks. Consumers skip them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Range<i64>>,
    /// The producers whose last transactions are aborted here for lack of their markers. Other
    /// partitions may have these transactions as committed.
    pub aborted_producers: Vec<i64>,
    /// Where the copy of a topic is placed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<BrokerId>,
}

impl RestoredPartition {
    /// Adds what the bucket knows of the records behind the end.
    fn with_losses(mut self, found: &Assembled, promise: Option<&Promise>) -> Self {
        let is_whole = found.known_end_offset <= self.end_offset && found.is_whole();
        self.gaps = found.lost.iter().filter(|lost| lost.end <= self.end_offset).cloned().collect();
        self.known_end_offset = found.known_end_offset.max(promise.map_or(0, Promise::known_end));
        self.complete_at_ms =
            promise.filter(|_| is_whole).and_then(|it| it.complete_at_ms(self.end_offset));
        self
    }
}

/// The part of a store that belongs to this cluster, or to the only one.
pub async fn find_cluster(
    store: Arc<dyn ObjectStore>,
    cluster_id: Option<&str>,
) -> Result<Arc<Bucket>, BucketError> {
    let all: Vec<String> = owners::clusters(&store).await?.into_iter().collect();
    let reason = match (cluster_id, &all[..]) {
        (Some(id), _) if all.iter().any(|known| known == id) => {
            return Ok(Bucket::for_command(store, id));
        }
        (None, [only]) => return Ok(Bucket::for_command(store, only)),
        (_, []) => "no cluster has used this bucket: check bucket.url and its prefix".to_owned(),
        (Some(id), _) => format!("the bucket has no cluster {id}, but: {}", all.join(", ")),
        (None, _) => {
            let mut described = Vec::new();
            for id in &all {
                described.push(describe(&Bucket::new(store.clone(), id)).await?);
            }
            format!("choose one of its clusters with --cluster-id: {}", described.join("; "))
        }
    };
    Err(BucketError::Refused(reason))
}

/// Enough to tell a cluster from others.
async fn describe(bucket: &Bucket) -> Result<String, BucketError> {
    let id = bucket.cluster_id();
    let Some(found) = load_tree(bucket, &mut Vec::new()).await? else {
        return Ok(format!("{id} (no backup)"));
    };
    let image = image_of(&found.tree.nodes);
    let mut names: Vec<&str> = image.topics.values().map(|topic| &*topic.name).collect();
    names.retain(|name| !is_internal_name(name));
    let example = names.iter().min().map(|name| format!(", such as {name}")).unwrap_or_default();
    Ok(format!("{id} ({}{example})", count_of(names.len(), "topic")))
}

/// The newest readable backup of the tree.
#[derive(Clone, Debug)]
pub struct NewestTree {
    pub tree: TreeBackup,
    pub incarnation: u32,
    /// The backup was switched off afterwards.
    pub is_outdated: bool,
}

/// Adds to `damage` what is wrong with newer backups.
pub async fn load_tree(
    bucket: &Bucket,
    damage: &mut Vec<String>,
) -> Result<Option<NewestTree>, BucketError> {
    let mut is_outdated = false;
    for object in bucket.list(TREE).await?.iter().rev() {
        let Some(rank) = Rank::of(&object.key) else { continue };
        match bucket.load::<TreeBackup>(&object.key, None).await {
            Ok(mark) if mark.is_off => is_outdated = true,
            Ok(tree) => {
                let incarnation = rank.generation.unsigned_abs();
                return Ok(Some(NewestTree { tree, incarnation, is_outdated }));
            }
            Err(error) if error.is_loss() => damage.push(error.to_string()),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn no_backup() -> BucketError {
    let reason = "the bucket has no readable backup of the cluster's metadata: brokers write one \
                  unless bucket.backup.enable is false";
    BucketError::Refused(reason.to_owned())
}

pub fn image_of(nodes: &Nodes) -> MetadataImage {
    let stat = Stat { czxid: Zxid(1), mzxid: Zxid(1), ..Stat::default() };
    let node = |(path, value): (&String, &String)| SnapshotNode {
        path: path.clone(),
        data: value.clone().into_bytes(),
        stat,
    };
    MetadataImage::from_snapshot(Zxid(1), &nodes.iter().map(node).collect::<Vec<_>>()).0
}

/// The name of a topic that exists, or is in the trash.
pub(crate) fn topic_name(image: &MetadataImage, id: TopicId) -> Option<String> {
    let live = image.topic_by_id(id).map(|topic| topic.name.to_string());
    live.or_else(|| Some(image.trash.get(&id)?.value.name.clone()))
}

/// Describes what a partition lacks.
fn losses_of(topic: &str, found: &Assembled) -> Vec<String> {
    let partition = found.manifest.partition;
    let describe = |lost: &Range<i64>| {
        format!(
            "no object has the offsets {} to {} of {topic}-{partition}",
            lost.start,
            lost.end - 1
        )
    };
    found.damage.iter().cloned().chain(found.lost.iter().map(describe)).collect()
}

fn text(json: Vec<u8>) -> String {
    String::from_utf8_lossy(&json).into_owned()
}

fn outcome(topic: &str, manifest: &Manifest) -> RestoredPartition {
    let undone = manifest.aborted.iter().filter(|it| it.last_offset == manifest.end_offset);
    RestoredPartition {
        topic: topic.to_owned(),
        partition: manifest.partition,
        start_offset: manifest.start_offset,
        end_offset: manifest.end_offset,
        complete_at_ms: None,
        known_end_offset: manifest.end_offset,
        aborted_producers: undone.map(|aborted| aborted.producer_id).collect(),
        gaps: Vec::new(),
        replicas: Vec::new(),
    }
}

fn create(path: String, data: Vec<u8>) -> Op {
    Op::Create { path, data, mode: CreateMode::Persistent, acl: Acl::open() }
}
