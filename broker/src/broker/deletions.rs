//! Tells the cluster when this broker has deleted the logs of a deleted topic, and ends the time in
//! which a deleted topic can be restored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::image::MetadataImage;
use ottla_storage::log_manager::folder_discards::FolderDiscards;
use tracing::{debug, warn};

use crate::handlers::shared::context::Parts;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn start(parts: &Arc<Parts>, background: &Shutdown) {
    background.spawn(confirm_deletions(parts.clone(), background.clone()));
    let (parts, shutdown) = (parts.clone(), background.clone());
    background.spawn(async move {
        shutdown.run_until_stopped(expire_trash(&parts)).await;
    });
}

/// How often a deletion that waits for its folders is looked at.
const DISCARD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// As controller, purges the topics that were deleted more than `log.trash.retention.ms` ago, and
/// confirms deletions for brokers that were unregistered.
async fn expire_trash(parts: &Parts) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let image = parts.image.load();
        if image.controller != Some(parts.broker_id) {
            continue;
        }
        if let Err(error) = parts.admin.release_tombstones().await {
            debug!(%error, "cannot confirm deletions for unregistered brokers; trying again");
        }
        if !parts.replicas.logs().clock().is_trusted() {
            continue;
        }
        let latest_ms = wall_time_ms().saturating_sub(parts.admin.trash_retention_ms());
        let expired = image.trash.iter().filter(|(_, it)| it.value.deleted_at_ms <= latest_ms);
        for id in expired.map(|(id, _)| *id).collect::<Vec<_>>() {
            // The failure is logged, and the next round tries again.
            if parts.admin.purge_topic(id).await.is_err() {
                break;
            }
        }
    }
}

/// Removes this broker from the tombstones of deleted topics whose logs it has deleted. A tombstone
/// is a znode that lists the brokers that have yet to delete them. Failures are retried with the
/// next image.
async fn confirm_deletions(parts: Arc<Parts>, shutdown: Shutdown) {
    let mut changed = parts.image.changed();
    let mut seen = Arc::new(MetadataImage::default());
    let mut due = BTreeSet::new();
    loop {
        let image = parts.image.load();
        due.extend(parts.replicas.new_deletions(&image, &seen));
        seen = image;
        let mut is_waiting = false;
        for id in std::mem::take(&mut due) {
            // After a restart, only the tombstone would say what to do with such a folder.
            if FolderDiscards::of(parts.replicas.logs()).is_waiting(id) {
                is_waiting = true;
                due.insert(id);
            } else if let Err(error) = parts.admin.confirm_dropped(id, parts.broker_id).await {
                warn!(topic_id = %id, %error, "cannot confirm that a topic's logs are deleted");
                due.insert(id);
            }
        }
        let pause = if is_waiting { DISCARD_CHECK_INTERVAL } else { Duration::MAX };
        let woken =
            shutdown.run_until_stopped(tokio::time::timeout(pause, changed.changed())).await;
        let Some(Ok(Ok(())) | Err(_)) = woken else { return };
    }
}
