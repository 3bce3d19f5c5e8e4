//! Removes from a disk the segments of tiered topics that the bucket has: by the local retention,
//! and all of them when the disk is nearly full or a move needs the room. Leaders and followers do
//! that alike.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_bucket::verify::check_present;
use ottla_common::{panics, tasks};
use ottla_retention::choice::RetentionLimits;
use ottla_retention::limits::TARGET_PERCENT;
use ottla_storage::dir::log_dirs::LogDir;

use super::service::Service;
use crate::replication::partition::Partition;

/// This much of a disk, or a tenth of a small one, is left to new records.
const FREE_BYTES_MIN: u64 = 2 << 30;
/// On a disk that is nearly full, a log of this size does not wait for its next round.
const URGENT_BYTES_MIN: u64 = 1 << 20;

/// What a disk can take before it is nearly full. Waits for the disk.
pub(super) fn spare_bytes(dir: &LogDir) -> Option<u64> {
    let (total, free) = dir.scarcest_bytes()?;
    Some(free.saturating_sub(FREE_BYTES_MIN.min(total / 10)))
}

/// The controller counts evictable segments as room for a move, so they go before it arrives.
fn is_needed_for_moves(service: &Service, dir: &LogDir) -> bool {
    let image = service.pointers.image.load();
    let config = &service.dynamic.at(&image).config;
    let moves = image.move_plans.iter().flat_map(|plans| &plans.value.moves);
    let here = moves.filter(|it| it.to == config.broker_id && dir.path() == Path::new(&it.log_dir));
    let incoming: u64 = here.map(|moved| moved.bytes.unsigned_abs()).sum();
    let free_percent = 100 - config.cluster_moves_disk_max_percent.min(TARGET_PERCENT);
    incoming > 0
        && dir
            .scarcest_bytes()
            .is_some_and(|(total, free)| free < incoming + total / 100 * free_percent)
}

/// A task of its own, since a disk may hang.
pub(super) async fn watch_disks(service: Arc<Service>) {
    loop {
        let shared = service.clone();
        let nearly_full = move || {
            let logs = shared.replicas.logs();
            let mut full = logs.dirs().to_vec();
            full.retain(|dir| spare_bytes(dir) == Some(0) || is_needed_for_moves(&shared, dir));
            full.iter().for_each(|dir| logs.free_deleted_segments(dir));
            full.iter().map(|dir| dir.path().to_owned()).collect()
        };
        *service.nearly_full.lock() = tasks::spawn_blocking(nearly_full).await.unwrap_or_default();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn lacks_room(service: &Service, partition: &Partition) -> bool {
    let dir = partition.log().figures().dir;
    partition.log().retention().is_eviction_requested()
        || dir.space().is_short()
        || service.nearly_full.lock().iter().any(|path| path == dir.path())
}

pub(super) fn is_urgent(service: &Service, partition: &Partition) -> bool {
    partition.log().tiering().is_enabled
        && lacks_room(service, partition)
        && partition.log().figures().size_bytes() >= URGENT_BYTES_MIN
}

/// These hold with an empty `cleanup.policy` too, since an eviction deletes no record.
pub(super) fn local_limits(service: &Service, partition: &Partition) -> RetentionLimits {
    if lacks_room(service, partition) {
        // Evicting early is better than refusing records.
        return no_local_records();
    }
    let tiering = partition.log().tiering();
    let limits = service.limits(tiering.local_retention_ms, tiering.local_retention_bytes);
    RetentionLimits { is_local: true, ..limits }
}

pub(super) async fn evict(
    service: &Service,
    partition: &Arc<Partition>,
) -> Result<(), BucketError> {
    evict_before(service, partition, local_limits(service, partition), i64::MAX).await?;
    // The other replicas may have evicted the records that a repair waits for.
    let Some(end) = partition.log().tier().unrepaired_uploaded_end() else { return Ok(()) };
    evict_before(service, partition, no_local_records(), end).await
}

pub(super) fn may_evict(service: &Service, partition: &Partition) -> bool {
    partition.log().tiering().is_enabled
        && !partition.log().config().cleanup_compact
        && service.may_delete(partition)
        && service.ownership().is_some()
        && service.pointers.image.load().remote.brokers_without.is_empty()
}

fn no_local_records() -> RetentionLimits {
    RetentionLimits { max_bytes: Some(0), is_local: true, ..Default::default() }
}

/// Evicts only what this broker has just found in its own bucket, object by object.
async fn evict_before(
    service: &Service,
    partition: &Arc<Partition>,
    limits: RetentionLimits,
    end_max: i64,
) -> Result<(), BucketError> {
    let start = partition.log().figures().offsets.start;
    let may_evict = may_evict(service, partition);
    let pointer = partition.log().pointer().filter(|it| it.is_tiered && it.end_offset > start);
    let Some(name) = pointer.filter(|_| may_evict).and_then(|it| it.manifest.clone()) else {
        return Ok(());
    };
    if tasks::block_in_place(|| partition.log().tier().start_within(limits)) <= start {
        return Ok(());
    }
    let manifest = partition.remote_part().manifest().await?;
    let end = tasks::block_in_place(|| {
        partition.log().tier().evictable_end(&manifest, &partition.local_log(), limits).min(end_max)
    });
    if end <= start {
        if is_urgent(service, partition) && partition.log().tier().active_base_offset() <= start {
            // While records arrive, the bucket never has all of the active segment.
            tasks::block_in_place(|| partition.log().tier().close_segment_of(URGENT_BYTES_MIN));
        }
        return Ok(());
    }
    check_present(&service.bucket, &name, &manifest, start..end).await?;
    let partition = partition.clone();
    let evicted = tasks::spawn_blocking(move || {
        partition.log().tier().evict(&manifest, &partition.local_log(), limits, end)
    })
    .await;
    let evicted = panics::propagate(evicted).ok_or(BucketError::Outdated)?;
    evicted.map(drop).map_err(|error| BucketError::Unavailable(error.to_string()))
}
