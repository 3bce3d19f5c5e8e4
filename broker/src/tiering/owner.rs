//! Makes sure, at the start and from then on, that the bucket works and belongs to this cluster.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_bucket::owners;
use ottla_common::clock::monotonic_ms;
use ottla_common::cluster_tree::{BucketOwner, RemoteLog};
use ottla_common::coordination::protocol::Op;

use super::service::{Ownership, Service};
use crate::controller::writes::{create_node, is_lost_race};

const CHECK_INTERVAL_MAX_MS: u64 = 30_000;
const RETRY_INTERVAL_MAX_MS: u64 = 2000;

pub(super) async fn watch(service: Arc<Service>) {
    loop {
        let checked_at_ms = monotonic_ms();
        let checked = check(&service).await;
        match &checked {
            Ok(BucketOwner { incarnation, id, .. }) => {
                service.remote.set_wrong(false);
                let ownership = Ownership { incarnation: *incarnation, id: *id, checked_at_ms };
                service.ownership.send_replace(Some(ownership));
            }
            Err(BucketError::Refused(_)) => {
                service.remote.set_wrong(true);
                service.ownership.send_replace(None);
            }
            Err(BucketError::Outdated) => continue,
            // Nothing is deleted without a new check.
            Err(_) => {}
        }
        let url = service.config.url.as_deref().unwrap_or_default();
        let pause_ms = if checked.is_ok() { CHECK_INTERVAL_MAX_MS } else { RETRY_INTERVAL_MAX_MS };
        let failure = checked.err().map(|error| format!("cannot use the bucket {url}: {error}"));
        service.access_failure.lock().clone_from(&failure);
        service.note("access", failure);
        tokio::time::sleep(Duration::from_millis(pause_ms.min(service.config.task_interval_ms)))
            .await;
    }
}

async fn check(service: &Service) -> Result<BucketOwner, BucketError> {
    if service.ownership().is_none() && !service.remote.is_wrong() {
        owners::probe(&service.bucket).await?;
    }
    let image = service.pointers.image.load();
    if image.remote.logs.is_empty() {
        service.pointers.client.ensure(RemoteLog::PARENT).await?;
    }
    let owner = match image.remote.owner {
        Some(owner) => owner,
        None => claim(service).await?,
    };
    owners::check(&service.bucket, owner).await.map(|()| owner)
}

/// The first broker writes its bucket into the tree. One that the cluster has used keeps its owner,
/// unless it has been restored: the lost cluster has the same ID as the restored one.
async fn claim(service: &Service) -> Result<BucketOwner, BucketError> {
    let (client, path) = (&service.pointers.client, BucketOwner::PATH.to_owned());
    let node = client.get(&path).await?;
    if let Some(owner) = node.as_ref().and_then(|(data, _)| BucketOwner::decode(data).ok()) {
        return Ok(owner);
    }
    let owner = match owners::list(&service.bucket).await?.pop() {
        Some(owner) if owner.incarnation > 0 => {
            let verb = if node.is_some() { "set" } else { "create" };
            let value = String::from_utf8_lossy(&owner.encode()).into_owned();
            return Err(BucketError::Refused(format!(
                "a cluster was restored from this bucket, and the znode {path} does not say that \
                 it is this one. Two clusters would delete each other's objects. Only if this \
                 cluster was restored last, run: ottla coordinator {verb} {path} '{value}'"
            )));
        }
        Some(owner) => owner,
        None => owners::add(&service.bucket, 0).await?,
    };
    let write = match node {
        Some((_, stat)) => Op::SetData { path, data: owner.encode(), version: Some(stat.version) },
        None => create_node(path, owner.encode()),
    };
    match client.multi(vec![write]).await {
        Ok(_) => Ok(owner),
        Err(error) if is_lost_race(&error) => Err(BucketError::Outdated),
        Err(error) => Err(error.into()),
    }
}
