//! The controller's backup of the tree. It follows the tree itself, since the image has only what
//! brokers understand, and uploads all of it within `bucket.backup.interval.ms` of a change.

use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::error::BucketError;
use ottla_bucket::format::tree::{Nodes, TreeBackup, is_backed_up};
use ottla_bucket::names::{Rank, TREE, tree_key};
use ottla_bucket::restore::load_tree;
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::cluster_tree::ClusterId;
use ottla_common::coordination::protocol::ChangeKind;
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::tasks;
use ottla_common::types::Uuid;
use parking_lot::Mutex;

use super::service::{Ownership, Service};

#[derive(Default)]
struct Followed {
    /// `None` until the first snapshot.
    nodes: Option<Nodes>,
    changes: u64,
}

/// The last backup of this controller.
#[derive(Clone, Copy)]
struct Written {
    owner: Uuid,
    changes: u64,
    sequence: u64,
}

pub(super) struct MetadataBackup {
    service: Arc<Service>,
    followed: Mutex<Followed>,
    /// Locked for a whole round.
    written: tokio::sync::Mutex<Option<Written>>,
    complete_at_ms: Mutex<Option<u64>>,
}

impl Followed {
    fn apply(&mut self, event: SubscriptionEvent) {
        let text = |data: &[u8]| String::from_utf8_lossy(data).into_owned();
        match (event, &mut self.nodes) {
            (SubscriptionEvent::Snapshot { nodes, .. }, known) => {
                let kept = nodes.into_iter().filter(|node| is_backed_up(&node.path));
                *known = Some(kept.map(|node| (node.path, text(&node.data))).collect());
                self.changes += 1;
            }
            (SubscriptionEvent::Changes { changes, .. }, Some(nodes)) => {
                for change in changes.into_iter().filter(|change| is_backed_up(&change.path)) {
                    match change.kind {
                        ChangeKind::Deleted => nodes.remove(&change.path),
                        ChangeKind::AclSet => continue,
                        _ => nodes.insert(change.path, text(&change.data)),
                    };
                    self.changes += 1;
                }
            }
            (SubscriptionEvent::Changes { .. }, None) => {}
        }
    }
}

impl MetadataBackup {
    pub(super) fn new(service: &Arc<Service>) -> Arc<Self> {
        let (followed, written, complete_at_ms) = Default::default();
        Arc::new(Self { service: service.clone(), followed, written, complete_at_ms })
    }

    pub(super) fn age_ms(&self) -> Option<u64> {
        self.complete_at_ms.lock().map(|at_ms| monotonic_ms().saturating_sub(at_ms))
    }

    pub(super) async fn follow(self: Arc<Self>) {
        let (pointers, own) = (&self.service.pointers, Some(self.service.broker_id));
        let mut images = pointers.image.changed();
        while images.wait_for(|_| pointers.image.load().controller == own).await.is_ok() {
            let mut tree = Subscription::open(&pointers.client, "/");
            while self.service.is_controller() {
                let Some(event) = tree.next().await else { return };
                self.followed.lock().apply(event);
            }
            self.followed.lock().nodes = None;
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        let interval = Duration::from_millis(self.service.config.backup_interval_ms);
        loop {
            self.service.until_owned().await;
            self.round().await;
            // A new controller, or a new cluster, is not left without a backup for an interval.
            let is_waiting = self.service.is_controller() && self.followed.lock().nodes.is_none();
            tokio::time::sleep(if is_waiting { interval / 20 } else { interval }).await;
        }
    }

    pub(super) async fn round(&self) {
        let failure = self.back_up().await.err().filter(|error| *error != BucketError::Outdated);
        self.service
            .note("metadata", failure.map(|it| format!("cannot back up the metadata: {it}")));
    }

    /// Instead of [`MetadataBackup::run`]. An earlier backup must not pass for a current one.
    pub(super) async fn mark_as_off(self: Arc<Self>) {
        let (service, mut is_marked) = (&self.service, false);
        loop {
            service.until_owned().await;
            if !service.is_controller() {
                is_marked = false;
            } else if !is_marked {
                // The check of the owner reports a bucket that fails.
                is_marked = self.write_mark().await.is_ok();
            }
            tokio::time::sleep(Duration::from_millis(service.config.backup_interval_ms)).await;
        }
    }

    async fn write_mark(&self) -> Result<(), BucketError> {
        let (bucket, now_ms) = (&self.service.bucket, wall_time_ms());
        let incarnation = self.service.ownership().ok_or(BucketError::Outdated)?.incarnation;
        if load_tree(bucket, &mut Vec::new()).await?.is_none_or(|it| it.is_outdated) {
            return Ok(());
        }
        let mark = TreeBackup { taken_at_ms: now_ms, is_off: true, ..TreeBackup::default() };
        let sequence = now_ms.unsigned_abs().max(self.last_sequence().await?.saturating_add(1));
        let key = tree_key(incarnation, sequence, fastrand::u64(..));
        bucket.put(&key, ottla_bucket::format::wrap(&mark).into()).await
    }

    async fn last_sequence(&self) -> Result<u64, BucketError> {
        let all = self.service.bucket.list(TREE).await?;
        Ok(all.iter().filter_map(|it| Some(Rank::of(&it.key)?.sequence)).max().unwrap_or(0))
    }

    async fn back_up(&self) -> Result<(), BucketError> {
        let (service, mut written) = (&*self.service, self.written.lock().await);
        let (began_at_ms, client) = (monotonic_ms(), &service.pointers.client);
        // Without a lease, another broker may be the controller.
        if !service.is_controller() || !client.lease().is_valid() {
            *written = None;
            return Ok(());
        }
        let Ownership { incarnation, id: owner, .. } =
            service.ownership().ok_or(BucketError::Outdated)?;
        written.take_if(|written| written.owner != owner);
        let changed = {
            let followed = self.followed.lock();
            // Coordinators that have lost their data must not replace the backup.
            let nodes = followed.nodes.as_ref().filter(|nodes| {
                let found = nodes.get(ClusterId::PATH).map(|it| ClusterId::decode(it.as_bytes()));
                matches!(found, Some(Ok(found)) if found.id == service.bucket.cluster_id())
            });
            let nodes = nodes.ok_or(BucketError::Outdated)?;
            let is_written = written.is_some_and(|it| it.changes == followed.changes);
            (!is_written).then(|| (nodes.clone(), followed.changes))
        };
        if let Some((nodes, changes)) = changed {
            // The order must not depend on the clocks of controllers.
            let last = match written.take() {
                Some(written) => written.sequence,
                None => self.last_sequence().await?,
            };
            let (now_ms, password) = (wall_time_ms(), service.config.backup_password.clone());
            let sequence = now_ms.unsigned_abs().max(last.saturating_add(1));
            let encode = move || {
                let backup =
                    TreeBackup::new(nodes, password.as_ref().map(|it| it.expose()), now_ms)?;
                Ok::<_, BucketError>((
                    ottla_bucket::format::wrap(&backup),
                    backup.sealed.is_none() && backup.secret_nodes > 0,
                ))
            };
            let (content, omits) =
                tasks::spawn_blocking(encode).await.map_err(|_| BucketError::Outdated)??;
            let key = tree_key(incarnation, sequence, fastrand::u64(..));
            service.bucket.put(&key, content.into()).await?;
            *written = Some(Written { owner, changes, sequence });
            let sentence = "the backup lacks users, tokens and mirrors: set bucket.backup.password";
            service.note("secrets", omits.then(|| sentence.to_owned()));
        }
        *self.complete_at_ms.lock() = Some(began_at_ms);
        Ok(())
    }
}
