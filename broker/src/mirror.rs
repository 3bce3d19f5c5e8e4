//! Mirroring: copies topics of another cluster, the *source*, batch for batch, until they are
//! promoted or fail over. `docs/migrate/mirror.md` describes it for operators.
//!
//! Every broker runs each [`link`] of the tree, with a share of its duties:
//!
//! | duty | where | module |
//! |---|---|---|
//! | copy records, keep leader epochs above the source's | each partition's leader | [`copying`] |
//! | pass writes on to the source | each partition's leader | [`forwarding`] |
//! | copy offsets of groups | each group's coordinator | [`following`] |
//! | copy topics, configs, ACLs and quotas | the controller | [`following`] |
//! | compare all of these with the source | where each is copied | [`control`] |
//! | serve operators: links, promotion, failover, status | any broker | [`control`] |
//!
//! Followers replicate a copy like any partition; `replication::partition::mirroring` has what
//! differs. [`rules`] are the pure decisions about records, which the simulator shares.
//! [`ownership`] decides what still follows the source, and [`owned`] stores that. [`source`]
//! connects to the other cluster, and [`tree`] writes to the coordinators. Without links, nothing
//! here runs.

mod control;
mod copying;
mod error;
mod following;
pub(crate) mod forwarding;
mod group_rounds;
mod link;
mod owned;
mod ownership;
mod progress;
pub mod rules;
mod source;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_common::shutdown::Shutdown;
use ottla_protocol::ErrorCode;
use ottla_protocol::wire::KafkaString;
use parking_lot::Mutex;

use crate::peers::Peers;
pub(crate) use control::peers::PeerRequest;
pub(crate) use control::reports::LinkReport;
use forwarding::Permits;
use link::Link;
pub(crate) use link::LocalBroker;

/// All links, as this broker runs them.
pub struct Mirrors {
    local: Arc<LocalBroker>,
    peers: Peers,
    links: Mutex<BTreeMap<Arc<str>, Arc<Link>>>,
    permits: Arc<Permits>,
    background: Shutdown,
}

impl Mirrors {
    pub(crate) fn start(local: LocalBroker, peers: Peers, background: &Shutdown) -> Arc<Self> {
        let mirrors = Arc::new(Self {
            peers,
            local: Arc::new(local),
            links: Mutex::default(),
            permits: Arc::default(),
            background: background.clone(),
        });
        background.spawn(Arc::clone(&mirrors).run());
        mirrors
    }

    async fn run(self: Arc<Self>) {
        let mut changes = self.local.image.changed();
        loop {
            self.links();
            let Some(Ok(())) = self.background.run_until_stopped(changes.changed()).await else {
                break;
            };
        }
    }

    /// The links of the current image. Starts those that are new, and stops those that are gone.
    fn links(self: &Arc<Self>) -> Vec<Arc<Link>> {
        let mut links = self.links.lock();
        let image = self.local.image.load();
        links.retain(|name, link| {
            let exists = image.mirrors.links.contains_key(name);
            if !exists {
                link.stop();
            }
            exists
        });
        for name in image.mirrors.links.keys() {
            links.entry(Arc::clone(name)).or_insert_with(|| {
                let link = Arc::new(Link::new(name, &self.local, &self.background));
                link.spawn(copying::run(Arc::clone(&link)));
                link.spawn(copying::bounds::watch(Arc::clone(&link)));
                link.spawn(following::offsets::run(Arc::clone(&link)));
                link.spawn(following::run(Arc::clone(&link)));
                link.spawn(Arc::clone(self).take_over_abandoned(Arc::clone(&link)));
                link
            });
        }
        links.values().cloned().collect()
    }

    fn link(self: &Arc<Self>, name: &str) -> Option<Arc<Link>> {
        let known = self.links.lock().get(name).cloned();
        known.or_else(|| self.links().into_iter().find(|link| *link.name == *name))
    }

    /// Runs work that must not end with its caller. `None` if the broker stops first.
    pub(crate) async fn detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let background = self.background.clone();
        let task =
            self.background.spawn_isolated(async move { background.run_until_stopped(work).await });
        task.await.ok().flatten()
    }

    /// Those of these missing topics that a link is going to create. If a client's request created
    /// one first, its records would be split between the clusters.
    pub(crate) async fn to_be_mirrored(
        self: &Arc<Self>,
        names: &[KafkaString],
    ) -> BTreeSet<Arc<str>> {
        let links = self.links();
        let asked: Vec<_> = links.iter().map(|link| following::wanted(link, names)).collect();
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Decides whether a member may join a group; see [`following::admission::admits`].
    pub(crate) async fn admit_member(self: &Arc<Self>, group: &str) -> Result<(), ErrorCode> {
        for link in self.links() {
            if !following::admission::admits(&link, group).await {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
        }
        Ok(())
    }
}
