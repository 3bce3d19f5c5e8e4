//! Delays elections after the tree was restored from an older copy.
//!
//! Each broker first writes back what it knows of the lost history, then registers. A broker that
//! has not done so yet may know a newer ISR than the others. So the controller elects no leaders
//! until all earlier brokers have registered again, or a session timeout has passed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::types::BrokerId;
use ottla_metadata::image::MetadataImage;
use tokio::time::Instant;
use tracing::warn;

#[derive(Debug)]
pub(crate) struct ReturningBrokers {
    timeout: Duration,
    /// The last metadata image. When the tree goes back, its brokers are the ones to wait for.
    seen: Arc<MetadataImage>,
    missing: BTreeSet<BrokerId>,
    /// `Some` while elections wait.
    deadline: Option<Instant>,
}

impl ReturningBrokers {
    /// Waits for no broker until the tree goes back.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, seen: Arc::default(), missing: BTreeSet::new(), deadline: None }
    }

    /// Whether elections have to wait. Call this with every new image, and again after a pause.
    pub(crate) fn are_awaited(&mut self, image: &Arc<MetadataImage>) -> bool {
        // `rewinds` counts how often the coordinator's tree was found restored from an older copy.
        if image.rewinds > self.seen.rewinds {
            self.missing = self.seen.brokers.keys().copied().collect();
            self.deadline = Some(Instant::now() + self.timeout);
        }
        self.seen = image.clone();
        let Some(deadline) = self.deadline else { return false };
        self.missing.retain(|broker| !image.brokers.contains_key(broker));
        if !self.missing.is_empty() && Instant::now() < deadline {
            return true;
        }
        self.deadline = None;
        if !self.missing.is_empty() {
            warn!(
                brokers = ?self.missing,
                "electing leaders in the repaired tree without these brokers: they have not \
                 registered again"
            );
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_metadata::image::BrokerImage;

    fn image(rewinds: u64, brokers: &[i32]) -> Arc<MetadataImage> {
        let registered = |id: &i32| (BrokerId(*id), BrokerImage::registered(BrokerId(*id)));
        let brokers = brokers.iter().map(registered).collect();
        Arc::new(MetadataImage { rewinds, brokers, ..MetadataImage::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn elections_wait_for_the_brokers_from_before_a_restore_until_a_timeout() {
        let mut returning = ReturningBrokers::new(Duration::from_secs(6));
        assert!(!returning.are_awaited(&image(0, &[1, 2, 3])));
        assert!(!returning.are_awaited(&image(0, &[1, 2])), "the tree has not gone back");
        assert!(returning.are_awaited(&image(1, &[1])));
        assert!(!returning.are_awaited(&image(1, &[1, 2])), "3 had gone before");
        assert!(!returning.are_awaited(&image(1, &[1])));
        assert!(returning.are_awaited(&image(2, &[])));
        tokio::time::advance(Duration::from_secs(7)).await;
        assert!(!returning.are_awaited(&image(2, &[])));
    }
}
