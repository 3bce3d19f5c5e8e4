//! Checks that a bucket has what its manifests, its tails and the cluster's pointers name. Needs no
//! running cluster, and may run beside one.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use ottla_common::cluster_tree::{RemoteLog, TreePath};
use ottla_common::coordination::client::Client;
use serde::Serialize;

use crate::bucket::{Bucket, each};
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::limits::REQUESTS_AT_ONCE;
use crate::names::{PartitionKey, TAILS, TOPICS};
use crate::reader::{load_block, load_index};
use crate::restore::{assemble, image_of, load_tree};
use crate::store::Call;
use crate::tails;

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
    let listed = [bucket.list(TOPICS).await?, bucket.list(TAILS).await?].concat();
    let sizes: HashMap<&str, u64> = listed.iter().map(|it| (it.key.as_str(), it.bytes)).collect();
    let key_of = |it: &RemoteLog| PartitionKey { topic_id: it.topic_id, partition: it.partition };
    let pointers: HashMap<_, _> = pointers.iter().map(|it| (key_of(it), it)).collect();
    let mut keys: BTreeSet<_> = listed.iter().filter_map(|it| PartitionKey::of(&it.key)).collect();
    keys.extend(pieces.keys().chain(pointers.keys()));
    let promises = tails::promises(&all_tails);
    keys.extend(promises.iter().filter(|(_, it)| it.end_offset > 0).map(|(key, _)| *key));

    let mut jobs: Vec<Call<'_, Verification>> = Vec::new();
    for key in keys {
        let name = image.as_ref().and_then(|image| {
            let live = image.topic_by_id(key.topic_id).map(|topic| topic.name.to_string());
            live.or_else(|| Some(image.trash.get(&key.topic_id)?.value.name.clone()))
        });
        let pointer = pointers.get(&key).copied();
        if image.is_some() && name.is_none() && pointer.is_none() {
            report.unknown_topics.insert(key.topic_id.to_string());
            continue;
        }
        let name = name.unwrap_or_else(|| key.topic_id.to_string());
        let (pieces, sizes) = (pieces.get(&key).map_or(&[][..], Vec::as_slice), &sizes);
        let promise = promises.get(&key).copied();
        jobs.push(Box::pin(async move {
            let found = assemble(bucket, key, pieces).await?;
            let (manifest, mut problems) = (&found.manifest, found.damage);
            let pointed =
                pointer.filter(|it| it.has_records() && it.leader_epoch >= manifest.unclean_epoch);
            let known_end = found.known_end_offset.max(pointed.map_or(0, |it| it.end_offset));
            if known_end.max(promise.map_or(0, |it| it.due_end(manifest))) > manifest.end_offset {
                let end = manifest.end_offset;
                problems.push(format!("no manifest or tail has the offsets from {end} on"));
            }
            for extent in &manifest.extents {
                let size = sizes.get(extent.object.as_str()).copied();
                match check(bucket, extent, size, reads_all).await {
                    Err(error) if error.is_loss() => {
                        let (first, last) = (extent.base_offset, extent.end_offset - 1);
                        problems.push(format!("offsets {first} to {last}: {error}"));
                    }
                    checked => checked?,
                }
            }
            let named = |problem| format!("{name}-{}: {problem}", key.partition);
            Ok(Verification {
                pieces: manifest.extents.len(),
                bytes: manifest.bytes(),
                problems: problems.into_iter().map(named).collect(),
                ..Verification::default()
            })
        }));
    }
    // Each of them may hold a piece in memory.
    let at_once = if reads_all { 8 } else { REQUESTS_AT_ONCE };
    while !jobs.is_empty() {
        for checked in each(jobs.drain(..at_once.min(jobs.len())).collect()).await {
            let checked = checked?;
            report.partitions += 1;
            report.pieces += checked.pieces;
            report.bytes += checked.bytes;
            report.problems.extend(checked.problems);
        }
    }
    Ok(report)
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
        let jobs = extents.iter().map(|it| Box::pin(check(bucket, it, None, false)) as _).collect();
        each::<Result<(), _>>(jobs).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// `size` is the object's in a listing, which may have missed a new one.
async fn check(
    bucket: &Bucket,
    extent: &Extent,
    size: Option<u64>,
    reads_all: bool,
) -> Result<(), BucketError> {
    let end = extent.end_position();
    if size.is_none_or(|size| size < end) {
        bucket.get(&extent.object, Some(end.saturating_sub(1)..end)).await?;
    }
    if reads_all {
        let mut jobs: Vec<Call<'_, ()>> = Vec::new();
        for block in load_index(bucket, extent).await?.blocks {
            jobs.push(Box::pin(async move { load_block(bucket, extent, block).await.map(drop) }));
        }
        each(jobs).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}
