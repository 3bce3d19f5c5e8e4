//! Which cluster may use a bucket. The tree names an object below `owners/`; a broker that does not
//! find it has another bucket than its peers. A restore adds one of a higher incarnation, which
//! tells brokers of the lost cluster, should any be alive, to delete nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::cluster_tree::BucketOwner;
use ottla_common::types::Uuid;

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::store::ObjectStore;

const OWNERS: &str = "/owners/";

fn key(cluster_id: &str, owner: BucketOwner) -> String {
    format!("{OWNERS}{cluster_id}/{:06}-{}", owner.incarnation, owner.id)
}

fn parse(key: &str) -> Option<(&str, BucketOwner)> {
    let (cluster_id, name) = key.strip_prefix(OWNERS)?.split_once('/')?;
    let (incarnation, id) = name.split_once('-')?;
    let (incarnation, id) = (incarnation.parse().ok()?, id.parse().ok()?);
    Some((cluster_id, BucketOwner { incarnation, id, is_restoring: false }))
}

/// The IDs of the clusters that have used a store.
pub async fn clusters(store: &Arc<dyn ObjectStore>) -> Result<BTreeSet<String>, BucketError> {
    let listed = Bucket::new(store.clone(), "").list(OWNERS).await?;
    Ok(listed.iter().filter_map(|it| Some(parse(&it.key)?.0.to_owned())).collect())
}

/// The latest incarnation last.
pub async fn list(bucket: &Bucket) -> Result<Vec<BucketOwner>, BucketError> {
    let listed = bucket.list(&format!("{OWNERS}{}/", bucket.cluster_id())).await?;
    Ok(listed.iter().filter_map(|it| Some(parse(&it.key)?.1)).collect())
}

pub async fn add(bucket: &Bucket, incarnation: u32) -> Result<BucketOwner, BucketError> {
    let id = Uuid::random().map_err(|error| BucketError::Unavailable(error.to_string()))?;
    let owner = BucketOwner { incarnation, id, is_restoring: false };
    let key = key(bucket.cluster_id(), owner);
    let content = Bytes::from_static(b"An Ottla cluster uses this bucket. Keep this object.\n");
    bucket.put(&key, content).await?;
    Ok(owner)
}

/// Fails with [`BucketError::Refused`] if the cluster whose tree has `own` must not use the bucket.
pub async fn check(bucket: &Bucket, own: BucketOwner) -> Result<(), BucketError> {
    let (all, cluster_id) = (list(bucket).await?, bucket.cluster_id());
    if let Some(later) = all.last().filter(|last| last.incarnation > own.incarnation) {
        return Err(BucketError::Refused(format!(
            "another cluster was restored from this bucket ({}) and owns it now, so this one \
             uploads, evicts and deletes nothing. Move the clients to that cluster",
            key(cluster_id, *later)
        )));
    }
    if !all.iter().any(|owner| owner.id == own.id) {
        return Err(BucketError::Refused(format!(
            "this is not the bucket that the cluster uses: it lacks {}. All brokers need the same \
             bucket.url, and a directory must be mounted and shared by them. If the cluster's \
             bucket is lost for good, \"ottla bucket replace\" puts this one in its place",
            key(cluster_id, own)
        )));
    }
    Ok(())
}

/// Tries a listing of several pages. Brokers do not: a store that lacks them serves a small
/// cluster, and must not stop doing so.
pub async fn probe_paging(bucket: &Bucket) -> Result<(), BucketError> {
    let prefix = format!("{OWNERS}probes/");
    let keys = [(); 2].map(|()| format!("{prefix}{:016x}", fastrand::u64(..)));
    for key in &keys {
        bucket.put(key, Bytes::new()).await?;
    }
    let listed = bucket.list_singly(&prefix).await;
    for key in &keys {
        bucket.delete(key).await?;
    }
    let listed = listed?;
    if !keys.iter().all(|key| listed.iter().any(|object| object.key == *key)) {
        let reason =
            "the server ends a listing before its last page; it must support ListObjectsV2";
        return Err(BucketError::Refused(reason.to_owned()));
    }
    Ok(())
}

/// Tries each kind of request that brokers send.
pub async fn probe(bucket: &Bucket) -> Result<(), BucketError> {
    let prefix = format!("{OWNERS}probes/");
    let key = format!("{prefix}{:016x}", fastrand::u64(..));
    bucket.put(&key, Bytes::from_static(b"0123456789")).await?;
    let part = bucket.get(&key, Some(2..5)).await;
    let listed = bucket.list(&prefix).await;
    bucket.delete(&key).await?;
    if part? != "234" || !listed?.iter().any(|object| object.key == key) {
        let reason = "the server does not return ranges, or does not list new objects at once";
        return Err(BucketError::Refused(reason.to_owned()));
    }
    Ok(())
}
