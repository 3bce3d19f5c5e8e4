//! Follows the coordinator's change stream and publishes metadata images.
//!
//! An image is published after this broker has applied it: partitions that an image shows as led
//! here are already led here. Changes that arrive meanwhile are combined into one next image; after
//! thousands of elections, one image per write would only cost time.
//!
//! The controller does not wait for that, because the broker's disk may be busy for seconds with
//! the logs of a large topic while partitions need leaders. It reads the [`Newest`] image,
//! which is published as soon as changes arrive.
//!
//! If the tree goes back because the coordinators were restored from an older copy, the last image
//! stays in force until the missing changes have been written back.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Fuse, FusedFuture as _};
use ottla_common::cluster_tree::InvalidValue;
use ottla_common::coordination::client::Client;
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::Zxid;
use ottla_common::{panics, tasks};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{error, warn};

use super::image::{Delta, MetadataImage};

/// The stage of images whose roles and configs this broker's partitions have. The next one may wait
/// for a disk.
#[derive(Clone, Debug)]
pub enum Applied {}

/// The stage of images as they arrive. The next one never waits for a disk.
#[derive(Clone, Debug)]
pub enum Newest {}

/// Access to the last image that has reached a stage.
#[derive(Clone, Debug)]
pub struct ImageHandle<Stage = Applied> {
    image: Arc<ArcSwap<MetadataImage>>,
    /// A later image whose publication waits for a stalled disk.
    delayed: Arc<ArcSwapOption<MetadataImage>>,
    /// The zxid of the published image; -1 before the first.
    zxid: watch::Receiver<Zxid>,
    repetition: Arc<Notify>,
    stage: PhantomData<Stage>,
}

impl<Stage> ImageHandle<Stage> {
    pub fn load(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Notifies of every image published after this call.
    pub fn changed(&self) -> watch::Receiver<Zxid> {
        let mut receiver = self.zxid.clone();
        receiver.mark_unchanged();
        receiver
    }

    /// Waits up to `timeout` until the image includes the change `zxid`. Returns whether it does.
    pub async fn reached(&self, zxid: Zxid, timeout: Duration) -> bool {
        let mut receiver = self.zxid.clone();
        let reached = receiver.wait_for(|published| *published >= zxid);
        matches!(tokio::time::timeout(timeout, reached).await, Ok(Ok(_)))
    }

    /// Waits up to `timeout` for an image that satisfies `condition`.
    pub async fn wait_until(
        &self,
        timeout: Duration,
        condition: impl Fn(&MetadataImage) -> bool,
    ) -> Option<Arc<MetadataImage>> {
        let mut receiver = self.zxid.clone();
        let satisfied = receiver.wait_for(|_| condition(&self.load()));
        let found = tokio::time::timeout(timeout, satisfied).await;
        matches!(found, Ok(Ok(_))).then(|| self.load())
    }
}

impl ImageHandle<Applied> {
    /// The image in which to look up other brokers' leaderships. Unlike [`Self::load`], it does not
    /// wait for a stalled disk, so this broker's partitions may lack its roles and configs.
    pub fn load_for_routing(&self) -> Arc<MetadataImage> {
        // In this order, since a delayed image is dropped only after it was published.
        let delayed = self.delayed.load_full();
        let published = self.load();
        delayed.filter(|delayed| is_newer(delayed, &published)).unwrap_or(published)
    }

    pub fn set_delayed(&self, image: Arc<MetadataImage>) {
        self.delayed.store(Some(image));
    }

    /// Frees the delayed image once the published one has caught up.
    pub fn drop_outdated_delayed(&self) {
        if self.delayed.load_full().is_some_and(|delayed| !is_newer(&delayed, &self.load())) {
            self.delayed.store(None);
        }
    }

    /// Has the newest image applied and published again, when what it waited for has happened.
    pub fn apply_again(&self) {
        self.repetition.notify_one();
    }
}

fn is_newer(image: &MetadataImage, other: &MetadataImage) -> bool {
    (image.rewinds, image.zxid) > (other.rewinds, other.zxid)
}

#[derive(Debug)]
pub struct ImagePublisher<Stage = Applied> {
    image: Arc<ArcSwap<MetadataImage>>,
    zxid: watch::Sender<Zxid>,
    repetition: Arc<Notify>,
    stage: PhantomData<Stage>,
}

/// Creates a handle with an empty image, which the first snapshot replaces.
pub fn image_channel<Stage>() -> (ImagePublisher<Stage>, ImageHandle<Stage>) {
    let image = Arc::new(ArcSwap::from_pointee(MetadataImage::default()));
    let (sender, receiver) = watch::channel(Zxid(-1));
    let repetition = Arc::new(Notify::new());
    let handle = ImageHandle {
        image: image.clone(),
        delayed: Arc::default(),
        zxid: receiver,
        repetition: repetition.clone(),
        stage: PhantomData,
    };
    (ImagePublisher { image, zxid: sender, repetition, stage: PhantomData }, handle)
}

impl<Stage> ImagePublisher<Stage> {
    fn has_published(&self) -> bool {
        *self.zxid.borrow() >= Zxid::default()
    }

    pub fn publish(&self, image: Arc<MetadataImage>) {
        let zxid = image.zxid;
        // Before the notification, so that a woken task loads this image or a later one.
        self.image.store(image);
        self.zxid.send_replace(zxid);
    }
}

/// Changes that are combined into one image at most.
const EVENTS_PER_IMAGE_MAX: usize = 1000;

/// How often the last image is applied again, to retry what failed.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Publishers {
    pub newest: ImagePublisher<Newest>,
    pub applied: ImagePublisher<Applied>,
}

/// Applies a new image to this broker before it is published. May block.
pub type ApplyImage = Arc<dyn Fn(&MetadataImage, &Delta) + Send + Sync>;

/// Writes what the tree has lost since the last image back to it. Completes when that is done.
pub type RepairTree = Arc<dyn Fn(Arc<MetadataImage>) -> BoxFuture<'static, ()> + Send + Sync>;

pub struct TreeCallbacks {
    /// Called with every image.
    pub apply: ApplyImage,
    /// Called when the tree has gone back.
    pub repair: RepairTree,
}

/// The change stream, with what is needed to detect that the tree went back.
struct TreeStream {
    client: Client,
    subscription: Subscription,
    /// A snapshot that arrived where changes were expected.
    snapshot: Option<SubscriptionEvent>,
    /// The client's count of times that the tree went back, as of the current image.
    rewinds: u64,
    /// Whether the next snapshot is that of a repaired tree, which may contradict the last image.
    is_repaired: bool,
}

impl TreeStream {
    fn open(client: Client) -> Self {
        let subscription = Subscription::open(&client, "/");
        let rewinds = client.rewinds();
        Self { client, subscription, snapshot: None, rewinds, is_repaired: false }
    }

    async fn next(&mut self) -> Option<SubscriptionEvent> {
        match self.snapshot.take() {
            Some(snapshot) => Some(snapshot),
            None => self.subscription.next().await,
        }
    }

    /// The image after an event and all further changes that have already arrived. `None` if the
    /// event is a snapshot of a tree that went back.
    fn image(
        &mut self,
        present: &MetadataImage,
        is_first: bool,
        event: SubscriptionEvent,
    ) -> Option<(MetadataImage, Delta)> {
        let is_snapshot = matches!(event, SubscriptionEvent::Snapshot { .. });
        let (mut image, mut delta) = next_image(present, event);
        if is_snapshot && is_first {
            self.rewinds = self.client.rewinds();
        } else if is_snapshot {
            let is_expected = std::mem::take(&mut self.is_repaired);
            let went_back = !is_expected && image.contradicts(present);
            if went_back || self.client.rewinds() > self.rewinds {
                return None;
            }
        }
        for _ in 1..EVENTS_PER_IMAGE_MAX {
            let Some(Some(event)) = self.subscription.next().now_or_never() else { break };
            if matches!(event, SubscriptionEvent::Snapshot { .. }) {
                self.snapshot = Some(event);
                break;
            }
            let (next, more) = next_image(&image, event);
            image = next;
            delta.add(more);
        }
        image.rewinds = self.rewinds;
        Some((image, delta))
    }

    /// Runs the repair, then subscribes again.
    async fn repair(&mut self, present: Arc<MetadataImage>, repair: &RepairTree) {
        // Read this first: the tree may go back again meanwhile.
        let rewinds = self.client.rewinds();
        repair(present).await;
        self.subscription = Subscription::open(&self.client, "/");
        self.snapshot = None;
        self.rewinds = rewinds;
        self.is_repaired = true;
    }
}

/// Follows the tree and publishes images until shutdown.
pub async fn follow(
    client: Client,
    publishers: Publishers,
    callbacks: TreeCallbacks,
    shutdown: Shutdown,
) {
    let Publishers { newest, applied } = publishers;
    let TreeCallbacks { apply, repair } = callbacks;
    let mut tree = TreeStream::open(client);
    let first = Instant::now() + REMINDER_INTERVAL;
    let mut reminders = tokio::time::interval_at(first, REMINDER_INTERVAL);
    reminders.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Changes that arrived since the image that is being applied.
    let mut due: Option<Delta> = None;
    // Applies one image at a time; terminated while there is none to apply.
    let mut acting = std::pin::pin!(Fuse::terminated());
    loop {
        tokio::select! {
            () = shutdown.stopped() => break,
            image = &mut acting, if !acting.is_terminated() => applied.publish(image),
            event = tree.next() => {
                let Some(event) = event else {
                    if !shutdown.is_stopping() {
                        error!(
                            "the coordinator's change stream ended: this broker's metadata is no \
                             longer updated. Restart the broker"
                        );
                    }
                    break;
                };
                let present = newest.image.load_full();
                match tree.image(&present, !newest.has_published(), event) {
                    Some((image, delta)) => {
                        newest.publish(Arc::new(image));
                        due.get_or_insert_default().add(delta);
                    }
                    None => {
                        let repairing = tree.repair(present, &repair);
                        if shutdown.run_until_stopped(repairing).await.is_none() {
                            break;
                        }
                    }
                }
            }
            // Publishing the image again also wakes tasks that wait for what has succeeded now.
            _ = reminders.tick(), if applied.has_published() => {
                due.get_or_insert_default().is_reminder = true;
            }
            () = applied.repetition.notified(), if applied.has_published() => {
                due.get_or_insert_default();
            }
        }
        if acting.is_terminated()
            && let Some(delta) = due.take()
        {
            acting.set(act_on(apply.clone(), newest.image.load_full(), delta).fuse());
        }
    }
    // The logs are closed next, and must not be in use then.
    if !acting.is_terminated() {
        acting.await;
    }
}

/// Returns the image that was applied.
async fn act_on(apply: ApplyImage, image: Arc<MetadataImage>, delta: Delta) -> Arc<MetadataImage> {
    let acted_on = image.clone();
    panics::propagate(tasks::spawn_blocking(move || apply(&image, &delta)).await);
    acted_on
}

fn next_image(present: &MetadataImage, event: SubscriptionEvent) -> (MetadataImage, Delta) {
    let (image, delta, invalid) = match event {
        SubscriptionEvent::Snapshot { zxid, nodes } => {
            let (image, mut delta, invalid) = MetadataImage::from_snapshot(zxid, &nodes);
            // Topics that were deleted since the last image count as changed too.
            delta.topics.extend(present.topics.keys().cloned());
            (image, everything_changed(delta), invalid)
        }
        SubscriptionEvent::Changes { zxid, changes } => present.next(zxid, &changes),
    };
    warn_about(&invalid);
    (image, delta)
}

fn everything_changed(delta: Delta) -> Delta {
    Delta { brokers: true, controller: true, broker_configs: true, quotas: true, ..delta }
}

fn warn_about(invalid: &[(String, InvalidValue)]) {
    for (path, error) in invalid {
        warn!(path, %error, "ignoring an unreadable value in the coordinator's tree");
    }
}
