//! Checks that a bucket has what its manifests, its tails and the cluster's pointers name. Needs no
//! running cluster, and may run beside one.

mod partition;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_common::cluster_tree::{RemoteLog, TreePath};
use ottla_common::coordination::client::Client;
use serde::Serialize;

use self::partition::{Checked, PartitionCheck};
use crate::bucket::{Bucket, each, try_each};
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::limits::REQUESTS_AT_ONCE;
use crate::names::{PartitionKey, TOPICS};
use crate::reader::check_size;
use crate::restore::{image_of, load_tree, topic_name};
use crate::store::Call;
use crate::tails;

/// The listing pauses while the partitions that are being checked have so many objects. Each takes
/// about 400 bytes.
const OBJECTS_HELD_MAX: usize = 50_000;
/// Each of them holds a piece in memory.
const DEEP_CHECKS_AT_ONCE: usize = 8;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Verification {
    pub partitions: usize,
    pub pieces: usize,
    pub bytes: u64,
    /// When the backed-up metadata last changed; `None` if the bucket has no such backup.
    pub metadata_at_ms: Option<i64>,
    /// Each means that records or metadata are lost, or would be in a restore.
    pub problems: Vec<String>,
    /// The IDs of topics that have objects, and that the backed-up metadata does not know.
    pub unknown_topics: BTreeSet<String>,
}

/// The pointers of a running cluster, except those of purged topics, and the paths of unreadable
/// ones.
pub async fn pointers(client: &Client) -> Result<(Vec<RemoteLog>, Vec<String>), BucketError> {
    if client.exists(RemoteLog::PARENT).await?.is_none() {
        return Ok(Default::default());
    }
    let names = client.children(RemoteLog::PARENT).await?;
    let paths: BTreeSet<_> = names.iter().map(|it| format!("{}/{it}", RemoteLog::PARENT)).collect();
    let mut jobs: Vec<Call<'_, Option<Result<RemoteLog, String>>>> = Vec::new();
    for path in &paths {
        let Some(TreePath::RemoteLog(id, partition)) = TreePath::parse(path) else { continue };
        if !paths.contains(&RemoteLog::purge_path(id)) {
            jobs.push(Box::pin(async move {
                let Some((data, _)) = client.get(path).await? else { return Ok(None) };
                Ok(Some(RemoteLog::decode(id, partition, &data).map_err(|_| path.clone())))
            }));
        }
    }
    let (mut readable, mut unreadable) = (Vec::new(), Vec::new());
    for found in each(jobs).await {
        match found? {
            Some(Ok(pointer)) => readable.push(pointer),
            Some(Err(path)) => unreadable.push(path),
            None => {}
        }
    }
    Ok((readable, unreadable))
}

/// `reads_all` downloads all records and compares their checksums. A `password` is tried.
pub async fn verify(
    bucket: &Bucket,
    pointers: &[RemoteLog],
    reads_all: bool,
    password: Option<&str>,
) -> Result<Verification, BucketError> {
    let mut report = Verification::default();
    let newest = load_tree(bucket, &mut report.problems).await?;
    let is_off = newest.as_ref().is_some_and(|newest| newest.is_outdated);
    let mut tree = newest.filter(|_| !is_off).map(|newest| newest.tree);
    let unsealed = tree.as_mut().zip(password).map(|(tree, password)| tree.unseal(password));
    report.problems.extend(unsealed.and_then(Result::err).map(|error| error.to_string()));
    report.metadata_at_ms = tree.as_ref().map(|tree| tree.taken_at_ms);
    let image = tree.map(|tree| image_of(&tree.nodes));
    // What a backup has left before it was switched off promises nothing.
    let names = if is_off { Vec::new() } else { tails::list(bucket).await? };
    let (all_tails, damaged) = tails::load(bucket, names).await?;
    report.problems.extend(damaged.iter().map(ToString::to_string));
    let pieces = tails::by_partition(&all_tails);
    let key_of = |it: &RemoteLog| PartitionKey { topic_id: it.topic_id, partition: it.partition };
    let pointers: HashMap<_, _> = pointers.iter().map(|it| (key_of(it), it)).collect();
    let promises = tails::promises(&all_tails);
    let mut expected: BTreeSet<_> = pieces.keys().chain(pointers.keys()).copied().collect();
    expected.extend(promises.iter().filter(|(_, it)| it.end_offset > 0).map(|(key, _)| *key));

    let name_of = |id| topic_name(image.as_ref()?, id);
    let check = |key: PartitionKey| {
        let pointer = pointers.get(&key).copied();
        let is_known = image.is_none() || name_of(key.topic_id).is_some() || pointer.is_some();
        let pieces = pieces.get(&key).map_or(&[][..], Vec::as_slice);
        let promise = promises.get(&key).copied();
        let listed = Vec::new();
        is_known.then_some(PartitionCheck {
            bucket,
            key,
            listed,
            pieces,
            pointer,
            promise,
            reads_all,
        })
    };
    let at_once = if reads_all { DEEP_CHECKS_AT_ONCE } else { REQUESTS_AT_ONCE };
    let all = check_all(bucket, expected, at_once, &check).await?;
    // The objects of a topic that was purged meanwhile are not missed.
    let mut later = None;
    if all.values().flatten().any(|checked| !checked.problems.is_empty()) {
        later = load_tree(bucket, &mut Vec::new()).await?.map(|now| image_of(&now.tree.nodes));
    }
    for (PartitionKey { topic_id, partition }, checked) in all {
        let name = name_of(topic_id);
        let is_gone = later.as_ref().is_some_and(|later| topic_name(later, topic_id).is_none());
        let Some(checked) = checked.filter(|_| name.is_none() || !is_gone) else {
            report.unknown_topics.insert(topic_id.to_string());
            continue;
        };
        let name = name.unwrap_or_else(|| topic_id.to_string());
        report.partitions += 1;
        report.pieces += checked.pieces;
        report.bytes += checked.bytes;
        let named = |problem| format!("{name}-{partition}: {problem}");
        report.problems.extend(checked.problems.into_iter().map(named));
    }
    Ok(report)
}

/// Checks each partition as soon as one listing of all has passed it, and then those that are
/// `expected` and have no objects. `None` stands for one that `check` has declined.
async fn check_all<'a>(
    bucket: &Bucket,
    expected: BTreeSet<PartitionKey>,
    at_once: usize,
    check: &(dyn Fn(PartitionKey) -> Option<PartitionCheck<'a>> + Sync),
) -> Result<BTreeMap<PartitionKey, Option<Checked>>, BucketError> {
    let (sender, receiver) = tokio::sync::mpsc::channel(1);
    let listing = async move {
        let mut listing = bucket.listing(TOPICS);
        let mut seen = BTreeSet::new();
        let mut open: Option<PartitionCheck<'a>> = None;
        // The receiver goes only after a failure, which ends this too.
        while let Some(page) = listing.next_page().await? {
            for object in page {
                let Some(key) = PartitionKey::of(&object.key) else { continue };
                if seen.insert(key) {
                    _ = sender.send(std::mem::replace(&mut open, check(key))).await;
                }
                if let Some(open) = open.as_mut().filter(|open| open.key == key) {
                    open.listed.push(object);
                }
            }
        }
        _ = sender.send(open).await;
        for key in expected {
            if seen.insert(key) {
                _ = sender.send(check(key)).await;
            }
        }
        Ok(seen)
    };
    let (seen, mut done) = tokio::try_join!(listing, run_checks(receiver, at_once))?;
    Ok(seen.into_iter().map(|key| (key, done.remove(&key))).collect())
}

async fn run_checks(
    mut queue: tokio::sync::mpsc::Receiver<Option<PartitionCheck<'_>>>,
    at_once: usize,
) -> Result<HashMap<PartitionKey, Checked>, BucketError> {
    let mut running: FuturesUnordered<Call<'_, _>> = FuturesUnordered::new();
    let mut done = HashMap::new();
    let mut held = 0;
    loop {
        tokio::select! {
            Some(next) = queue.recv(), if running.len() < at_once && held < OBJECTS_HELD_MAX => {
                let Some(next) = next else { continue };
                let (key, objects) = (next.key, next.listed.len());
                held += objects;
                running.push(Box::pin(async move { Ok((key, objects, next.run().await?)) }));
            }
            Some(result) = running.next() => {
                let (key, objects, checked) = result?;
                held -= objects;
                done.insert(key, checked);
            }
            else => return Ok(done),
        }
    }
}

/// Fails unless the bucket has a manifest, and the objects for these offsets in their full length.
pub async fn check_present(
    bucket: &Bucket,
    name: &str,
    manifest: &Manifest,
    offsets: Range<i64>,
) -> Result<(), BucketError> {
    bucket.get(&manifest.key().manifest(name), Some(0..1)).await?;
    let extents = manifest.extents_from(offsets.start).iter();
    let extents: Vec<_> = extents.take_while(|extent| extent.base_offset < offsets.end).collect();
    // In steps, so that a bucket that is down is not asked for each.
    for extents in extents.chunks(8) {
        let jobs = extents.iter().map(|extent| Box::pin(check_size(bucket, extent)) as _);
        try_each(jobs.collect()).await?;
    }
    Ok(())
}
