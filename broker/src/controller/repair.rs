//! Repairs the coordinator's tree after its members were restored from an older copy while brokers
//! kept running.
//!
//! Every broker still holds the newest image that it saw of the lost history. Before it registers
//! again, it writes back what the tree lacks, one broker at a time ([`REPAIR_LOCK`]). The first one
//! also deletes the controller and all broker registrations, which date from before the backup, and
//! raises the controller epoch: after that everything is elected again, based on the repaired
//! states. `/cluster/history` records how far the tree was repaired, so that another broker only
//! adds to it if it has seen more.
//!
//! An image is a broker's snapshot of the tree. Here `known` is the last one from the lost history,
//! and `tree` is one of the restored tree.

mod plan;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use ottla_common::cluster_tree::{
    BrokerRegistration, BucketOwner, ClusterId, ConfigKind, ConfigOverrides, ControllerEpoch,
    ControllerRegistration, InterBrokerSecret, PARENT_PATHS, QuotaEntity, ResourceAcls,
    TreeHistory, TreePath,
};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::leader_election::LeaderElection;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Op};
use ottla_common::coordination::subscription::{Subscription, SubscriptionEvent};
use ottla_common::problems::Problems;
use ottla_common::types::{BrokerId, Zxid};
use ottla_metadata::config::Overrides;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::RepairTree;
use parking_lot::Mutex;
use tracing::{error, info, warn};

use self::plan::Plan;
use super::writes::{create_node, is_lost_race, write};

/// The ephemeral lock node of the repairing broker.
const REPAIR_LOCK: &str = "/cluster/repairing";

/// The key of a failed repair among the warnings of `/health`.
const PROBLEM: &str = "metadata/repair";

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reads of the tree per attempt; a lost race costs one.
const ROUNDS_MAX: usize = 10;

/// Failed attempts per logged error.
const ATTEMPTS_PER_LOG: usize = 20;

/// Writes a broker's last image back to the tree.
#[derive(Clone)]
pub(crate) struct TreeRepair {
    pub client: Client,
    pub broker_id: BrokerId,
    pub problems: Problems,
    pub pending: PendingRepair,
}

/// When a repair began that has not ended. Meanwhile the broker's metadata is not updated, although
/// it reaches the coordinators.
#[derive(Clone, Default)]
pub(crate) struct PendingRepair(Arc<Mutex<Option<Instant>>>);

impl PendingRepair {
    pub(crate) fn age(&self) -> Option<Duration> {
        self.0.lock().map(|since| since.elapsed())
    }
}

#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Client(#[from] CoordinationClientError),
    #[error("other writers kept changing the nodes to restore")]
    Overtaken,
    #[error(
        "the coordinators at coordinator.connect serve cluster {found}, but this broker belongs to \
         cluster {own}: wrote nothing there. Correct coordinator.connect, or if they were \
         restored from another cluster's backup, restore this one's and keep this broker running"
    )]
    OtherCluster { found: String, own: Arc<str> },
    #[error(
        "the coordinators at coordinator.connect serve a cluster that was restored from the \
         bucket, and this broker belongs to the lost one: wrote nothing there. Stop it, and move \
         its log directories away before it starts again"
    )]
    Replaced,
}

/// How far the tree was repaired, as seen by a broker that knows the lost history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// No broker has repaired it.
    Untouched,
    /// A broker repaired it that had seen less than this one.
    FromOlderImage,
    /// A broker repaired it that had seen as much or more.
    Done,
}

impl Progress {
    fn of(known: &MetadataImage, tree: &MetadataImage) -> Self {
        let (known_repairs, held) = (known.history.value.repairs, tree.history.value);
        if held.repairs <= known_repairs {
            Self::Untouched
        } else if held.repairs == known_repairs + 1 && held.repaired_from < known.zxid {
            Self::FromOlderImage
        } else {
            Self::Done
        }
    }
}

impl TreeRepair {
    pub(crate) fn new(client: Client, broker_id: BrokerId, problems: Problems) -> Self {
        Self { client, broker_id, problems, pending: PendingRepair::default() }
    }

    /// The callback that the metadata watcher calls when it finds that the tree has gone back.
    pub(crate) fn into_callback(self) -> RepairTree {
        let repair = Arc::new(self);
        Arc::new(move |known| {
            let repair = repair.clone();
            async move { repair.run(&known).await }.boxed()
        })
    }

    /// Returns when the tree has everything that the image `known` shows.
    pub(crate) async fn run(&self, known: &MetadataImage) {
        error!(
            zxid = known.zxid.0,
            "the coordinator's tree is older than this broker's metadata, as after a restore from \
             a backup: writing back the changes that it lacks. Records are safe; partitions have \
             no leaders until this is done"
        );
        *self.pending.0.lock() = Some(Instant::now());
        for attempt in 0_usize.. {
            let Err(error) = self.attempt(known).await else { break };
            self.problems.set(PROBLEM, format!("cannot repair the coordinator's tree: {error}"));
            if attempt % ATTEMPTS_PER_LOG == 0 {
                error!(%error, "cannot repair the coordinator's tree; retrying");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.problems.clear(PROBLEM);
        *self.pending.0.lock() = None;
    }

    async fn attempt(&self, known: &MetadataImage) -> Result<(), RepairError> {
        self.check_cluster(known).await?;
        // Sets the znode ACLs again: the copy may be from before the brokers logged in.
        ottla_common::cluster_tree::access::protect(&self.client).await?;
        for path in PARENT_PATHS {
            self.client.ensure(path).await?;
        }
        let election = LeaderElection::new(&self.client, REPAIR_LOCK);
        let lock = election.campaign(self.broker_id.to_string().into_bytes()).await?;
        let repaired = self.repair(known, &lock.guard()).await;
        lock.resign().await?;
        repaired
    }

    /// Fails if the tree belongs to another cluster, or to this one's successor. An empty tree gets
    /// our cluster ID.
    async fn check_cluster(&self, known: &MetadataImage) -> Result<(), RepairError> {
        let owner = self.client.get(BucketOwner::PATH).await?;
        let owner = owner.and_then(|(data, _)| BucketOwner::decode(&data).ok());
        let incarnation = known.remote.owner.map_or(0, |owner| owner.incarnation);
        if owner.is_some_and(|it| it.is_restoring || it.incarnation > incarnation) {
            return Err(RepairError::Replaced);
        }
        let Some(own) = &known.cluster_id else { return Ok(()) };
        let Some((data, _)) = self.client.get(ClusterId::PATH).await? else {
            self.client.ensure("/cluster").await?;
            let value = ClusterId::new(&**own).encode();
            self.client.create(ClusterId::PATH, value, CreateMode::Persistent).await?;
            return Ok(());
        };
        match ClusterId::decode(&data) {
            Ok(found) if *found.id != **own => {
                Err(RepairError::OtherCluster { found: found.id, own: own.clone() })
            }
            _ => Ok(()),
        }
    }

    async fn repair(&self, known: &MetadataImage, guard: &Op) -> Result<(), RepairError> {
        self.prepare_user_clients(known).await?;
        // Sorted, parents come before their children.
        let acl_parents = known.acl_node_versions.keys().flat_map(ResourceAcls::parents);
        for path in acl_parents.collect::<BTreeSet<_>>() {
            self.client.ensure(&path).await?;
        }
        if !known.role_node_versions.is_empty() {
            self.client.ensure(ottla_common::cluster_tree::StoredRole::PARENT).await?;
        }
        if !known.losses.is_empty() {
            self.client.ensure(ottla_common::cluster_tree::PartitionLosses::PARENT).await?;
        }
        for _ in 0..ROUNDS_MAX {
            let tree = self.tree().await?;
            let progress = Progress::of(known, &tree);
            if progress == Progress::Done {
                info!("another broker has repaired the coordinator's tree");
                return Ok(());
            }
            let plan = Plan::of(known, &tree);
            let count = plan.changes.len();
            if !write(&self.client, guard, plan.changes).await?.lost.is_empty() {
                continue;
            }
            let mut ops = vec![guard.clone(), mark(known, &tree)];
            if progress == Progress::Untouched {
                if let Some(secret) = &known.inter_broker_secret {
                    self.put(InterBrokerSecret::PATH, secret.encode()).await?;
                }
                ops.extend(self.reset_registrations(known, &tree).await?);
            }
            match self.client.multi(ops).await {
                Ok(_) => {}
                Err(error) if is_lost_race(&error) => continue,
                Err(error) => return Err(error.into()),
            }
            warn!(
                known_zxid = known.zxid.0,
                tree_zxid = tree.zxid.0,
                changes = count,
                "repaired the coordinator's tree"
            );
            if !plan.returned_topics.is_empty() {
                warn!(
                    topics = ?plan.returned_topics,
                    "the restored tree contains topics that had been deleted: delete them again \
                     if they are not needed"
                );
            }
            return Ok(());
        }
        Err(RepairError::Overtaken)
    }

    /// Reads the whole tree.
    async fn tree(&self) -> Result<MetadataImage, CoordinationClientError> {
        let mut subscription = Subscription::open(&self.client, "/");
        match subscription.next().await {
            Some(SubscriptionEvent::Snapshot { zxid, nodes }) => {
                Ok(MetadataImage::from_snapshot(zxid, &nodes).0)
            }
            Some(SubscriptionEvent::Changes { .. }) => Err(CoordinationClientError::WrongAnswer),
            None => Err(CoordinationClientError::Closed),
        }
    }

    /// Deletes the broker registrations and the controller that the restored copy contains, and
    /// fences all earlier controllers.
    async fn reset_registrations(
        &self,
        known: &MetadataImage,
        tree: &MetadataImage,
    ) -> Result<Vec<Op>, CoordinationClientError> {
        let mut gone: Vec<String> =
            tree.brokers.keys().map(|id| BrokerRegistration::path(*id)).collect();
        gone.extend(tree.controller.map(|_| ControllerRegistration::PATH.to_owned()));
        let gone = gone.into_iter().map(|path| Op::Delete { path, version: None });
        let epoch = known.controller_epoch.value.max(tree.controller_epoch.value);
        let (path, data) = (ControllerEpoch::PATH.to_owned(), ControllerEpoch(epoch).encode());
        // Even with the same value, the write changes the node's version, which controllers check.
        let raise = match self.client.exists(&path).await? {
            Some(stat) => Op::SetData { path, data, version: Some(stat.version) },
            None => create_node(path, data),
        };
        Ok(gone.chain([raise]).collect())
    }

    /// The node of a user's client quotas is below the user's node, which has its own configs.
    async fn prepare_user_clients(
        &self,
        known: &MetadataImage,
    ) -> Result<(), CoordinationClientError> {
        for (user, client_id) in known.user_client_configs.keys() {
            let (owner, client_id) = (user.clone(), client_id.clone());
            let entity = QuotaEntity::of(&TreePath::UserClientConfig { user: owner, client_id });
            let Some([own, clients]) = entity.and_then(|entity| entity.parents()) else { continue };
            let configs = known.other_configs.get(&(ConfigKind::Users, user.clone()));
            let configs = configs.map_or_else(Overrides::new, |held| (*held.value).clone());
            let data = ConfigOverrides::new(configs).encode();
            match self.client.create(&own, data, CreateMode::Persistent).await {
                Ok(_)
                | Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
                Err(error) => return Err(error),
            }
            self.client.ensure(&clients).await?;
        }
        Ok(())
    }

    async fn put(&self, path: &str, data: Vec<u8>) -> Result<(), CoordinationClientError> {
        match self.client.create(path, data.clone(), CreateMode::Persistent).await {
            Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {
                self.client.set(path, data, None).await.map(drop)
            }
            created => created.map(drop),
        }
    }
}

/// The write that records a repair from the image `known`.
fn mark(known: &MetadataImage, tree: &MetadataImage) -> Op {
    let repaired_from: Zxid = known.zxid;
    let history = TreeHistory::new(known.history.value.repairs.saturating_add(1), repaired_from);
    let (path, data) = (TreeHistory::PATH.to_owned(), history.encode());
    match tree.history.value == TreeHistory::default() {
        true => create_node(path, data),
        false => Op::SetData { path, data, version: Some(tree.history.node_version) },
    }
}
