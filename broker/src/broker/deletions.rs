//! Tells the cluster when this broker has deleted the logs of a deleted topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::shutdown::Shutdown;
use ottla_metadata::image::MetadataImage;
use tracing::warn;

use crate::handlers::shared::context::Parts;

pub fn start(parts: &Arc<Parts>, background: &Shutdown) {
    background.spawn(confirm_deletions(parts.clone(), background.clone()));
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
        for id in std::mem::take(&mut due) {
            if let Err(error) = parts.admin.confirm_dropped(id, parts.broker_id).await {
                warn!(topic_id = %id, %error, "cannot confirm that a topic's logs are deleted");
                due.insert(id);
            }
        }
        tokio::select! {
            () = shutdown.stopped() => return,
            more = changed.changed() => if more.is_err() { return },
        }
    }
}
