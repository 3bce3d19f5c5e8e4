//! Puts an empty bucket in the place of a running cluster's lost one. The pointers forget their
//! manifests, so that the leaders upload all that they have, and then the bucket gets an owner.

use std::collections::BTreeSet;

use ottla_common::cluster_tree::{BucketOwner, RemoteLog};
use ottla_common::coordination::client::Client;
use serde::Serialize;

use crate::archiver::writer::manifests_among;
use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::names::PartitionKey;
use crate::owners;
use crate::restore::topic::present;
use crate::restore::topic_name;
use crate::store::Call;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Replacement {
    /// How many are uploaded again.
    pub partitions: usize,
    /// They lose the records that had left the disks.
    pub tiered_topics: BTreeSet<String>,
}

/// May be repeated after a failure. Deletes no object.
pub async fn replace(
    bucket: &Bucket,
    client: &Client,
    allow_loss: bool,
) -> Result<Replacement, BucketError> {
    let image = present(client).await?;
    let refused = |reason: &str| BucketError::Refused(reason.to_owned());
    let own = image.remote.owner.filter(|owner| !owner.is_restoring);
    let own = own.ok_or_else(|| refused("the cluster has no bucket yet: set bucket.url"))?;
    let found = owners::list(bucket).await?;
    for owner in &found {
        if owner.incarnation > own.incarnation {
            return Err(refused("another cluster was restored from this bucket, and owns it"));
        } else if owner.id == own.id {
            return Err(refused("this is the cluster's bucket already, or a copy of it"));
        }
    }
    // It counts once the tree names it. A folder without one passes for an empty mount point.
    let owner = match found.last().filter(|last| last.incarnation == own.incarnation) {
        Some(earlier) => *earlier,
        None => owners::add(bucket, own.incarnation).await?,
    };
    let mut jobs: Vec<Call<'_, _>> = Vec::new();
    for node in image.remote.logs.values() {
        let Some(pointer) = &node.value else { continue };
        let Some(name) = &pointer.manifest else { continue };
        let key = PartitionKey { topic_id: pointer.topic_id, partition: pointer.partition };
        jobs.push(Box::pin(async move {
            let listed = bucket.list(&key.prefix()).await?;
            let is_lost = !manifests_among(key, &listed).contains(name);
            Ok(is_lost.then_some((pointer, node.node_version, listed.is_empty())))
        }));
    }
    let lost: Vec<_> = try_each(jobs).await?.into_iter().flatten().collect();
    let mut report = Replacement { partitions: lost.len(), ..Replacement::default() };
    let mut writes: Vec<Call<'_, ()>> = Vec::new();
    for (pointer, version, is_empty) in lost {
        if pointer.is_tiered && pointer.has_records() {
            report.tiered_topics.extend(topic_name(&image, pointer.topic_id));
        }
        // Objects that have reached this bucket may have some of the evicted records.
        let data = pointer.without_manifest(allow_loss && is_empty).encode();
        let path = RemoteLog::path(pointer.topic_id, pointer.partition);
        writes.push(Box::pin(async move {
            client.set(&path, data, Some(version)).await?;
            Ok(())
        }));
    }
    if !allow_loss && !report.tiered_topics.is_empty() {
        let names = Vec::from_iter(report.tiered_topics).join(", ");
        return Err(BucketError::Refused(format!(
            "these tiered topics may have records only in the old bucket: {names}. If it still \
             exists, copy it to this one instead. --allow-loss gives those records up"
        )));
    }
    try_each(writes).await?;
    client.set(BucketOwner::PATH, owner.encode(), None).await?;
    Ok(report)
}
