//! Takes the newest records from the backup for the replicas that were elected uncleanly or with a
//! damaged log, and then lets them lead. While the bucket fails, an unclean leader waits, unless
//! its topic permits the loss: it would give the offsets of those records out again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_bucket::error::BucketError;
use ottla_bucket::limits::UPLOADS_MAX;
use ottla_bucket::names::PartitionKey;
use ottla_bucket::recovery::salvage::{Elected, Salvaged, salvage};
use ottla_bucket::tails::{self, Promise, Tail, TailPieces};
use ottla_common::cluster_tree::RemoteLog;
use ottla_common::{panics, tasks};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::service::Service;
use crate::replication::partition::Partition;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The replicas of one image are elected one after another, and should share the reading of tails.
const GATHERING: Duration = Duration::from_millis(50);
/// How long a broker that has just started waits for the first check of its bucket.
const OWNERSHIP_TIMEOUT: Duration = Duration::from_secs(3);
/// A replica that need not wait leads after failures for so long.
const FAILING_MAX: Duration = Duration::from_secs(5);

/// With the leader epoch of its election.
type Waiting = (Arc<Partition>, i32);

pub(super) async fn run(service: Arc<Service>) {
    let mut failing_since: HashMap<PartitionKey, Instant> = HashMap::new();
    let mut images = service.pointers.image.changed();
    loop {
        if failing_since.is_empty() {
            service.remote.awaited.notified().await;
        }
        sleep(if failing_since.is_empty() { GATHERING } else { RETRY_PAUSE }).await;
        // A replica can be found, and its election confirmed, once its image is published.
        images.mark_unchanged();
        service.pointers.image.apply_again();
        if images.changed().await.is_err() {
            return;
        }
        let began = Instant::now();
        let earlier = std::mem::take(&mut failing_since);
        let mut first = None;
        for ((partition, leader_epoch), error) in round(&service).await {
            let since = earlier.get(&partition.log().key()).copied().unwrap_or(began);
            let name = partition.topic_partition();
            failing_since.insert(partition.log().key(), since);
            if error == BucketError::Outdated {
                continue;
            }
            let is_lossy =
                partition.replica().is_newly_unclean() || matches!(error, BucketError::Refused(_));
            let must_wait = is_lossy && !partition.replica().allows_loss();
            if !must_wait && since.elapsed() >= FAILING_MAX {
                warn!(partition = %name, %error, "leading without the backup's newest records");
                release(&service, &partition, leader_epoch);
            } else if must_wait && first.is_none() {
                first = Some(format!(
                    "{name} waits for its newest records from the backup: {error}. With \
                     unclean.leader.election.enable=true, it leads without them, and may also lose \
                     those that the bucket lacks"
                ));
            }
        }
        service.note("elections", first);
    }
}

fn release(service: &Service, partition: &Partition, leader_epoch: i32) {
    partition.handover().end_wait_for_backup(leader_epoch);
    service.pointers.image.apply_again();
}

/// Returns those that keep waiting.
async fn round(service: &Service) -> Vec<(Waiting, BucketError)> {
    let mut waiting: Vec<Waiting> = Vec::new();
    for partition in service.replicas.all() {
        match partition.handover().awaited_epoch() {
            Some(epoch) if service.is_backed_up(&partition) => waiting.push((partition, epoch)),
            Some(epoch) => release(service, &partition, epoch),
            None => {}
        }
    }
    if waiting.is_empty() {
        return Vec::new();
    }
    let all = match load_tails(service).await {
        Ok(all) => all,
        Err(error) => return waiting.into_iter().map(|each| (each, error.clone())).collect(),
    };
    let mut pieces = tails::by_partition(&all);
    let promises = &tails::promises(&all);
    let slots = &Semaphore::new(UPLOADS_MAX);
    let mut jobs: Vec<BoxFuture<'_, _>> = Vec::new();
    for (partition, leader_epoch) in waiting {
        let pieces = pieces.remove(&partition.log().key()).unwrap_or_default();
        jobs.push(Box::pin(async move {
            let _slot = slots.acquire().await;
            let promise = promises.get(&partition.log().key());
            let error =
                take_records(service, &partition, leader_epoch, pieces, promise).await.err()?;
            Some(((partition, leader_epoch), error))
        }));
    }
    join_all(jobs).await.into_iter().flatten().collect()
}

async fn load_tails(service: &Service) -> Result<Vec<Tail>, BucketError> {
    let unusable = |_| BucketError::Unavailable("the bucket cannot be used".to_owned());
    timeout(OWNERSHIP_TIMEOUT, service.until_owned()).await.map_err(unusable)?;
    let (all, damaged) = tails::load(&service.bucket, tails::list(&service.bucket).await?).await?;
    for error in damaged {
        warn!(%error, "cannot look for records in a tail");
    }
    Ok(all)
}

async fn take_records(
    service: &Service,
    partition: &Arc<Partition>,
    leader_epoch: i32,
    pieces: TailPieces<'_>,
    promise: Option<&Promise>,
) -> Result<(), BucketError> {
    let key = partition.log().key();
    let pointers = &service.pointers;
    let known = pointers.image.load().remote.log(key.topic_id, key.partition).cloned();
    let elected = Elected {
        key,
        log: partition.local_log(),
        epochs: partition.log().tier().leader_epochs(),
        lost_from: partition.log().tier().first_lost_offset(0),
        pointer: known.as_deref(),
        confirm: &|| Box::pin(pointers.confirm(partition, leader_epoch)),
        object_bytes: service.config.object_bytes,
    };
    // A follower's log changes, and its epoch is another leader's generation.
    if partition.handover().awaited_epoch() != Some(leader_epoch) {
        return Err(BucketError::Outdated);
    }
    let Salvaged { pointer, refill } = salvage(&service.bucket, &elected, pieces, promise).await?;
    if let Some(next) = pointer {
        let next = |now: Option<&Arc<RemoteLog>>| (now == known.as_ref()).then(|| next.clone());
        pointers.write(partition, leader_epoch, &next).await?;
    }
    if let Some(refill) = refill {
        let name = partition.topic_partition();
        info!(partition = %name, from = refill.from, "completing the log from the bucket");
        let partition = partition.clone();
        let refilled = tasks::spawn_blocking(move || partition.refill(leader_epoch, refill)).await;
        let refilled = panics::propagate(refilled).ok_or(BucketError::Outdated)?;
        refilled.map_err(|error| BucketError::Unavailable(error.to_string()))?;
    }
    release(service, partition, leader_epoch);
    Ok(())
}
