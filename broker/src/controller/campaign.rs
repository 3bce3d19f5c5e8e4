//! Campaigns for `/controller` and, once elected, runs the controller's loop: elect leaders,
//! complete reassignments, restore preferred leaders.
//!
//! Every broker runs one `Campaign`. The tree is the coordinator's znode tree; the image is this
//! broker's snapshot of it, which may lag.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{ControllerEpoch, ControllerRegistration, PartitionState};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{Acl, CreateMode, Op, OpResult};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, Zxid};
use ottla_common::{panics, tasks};
use ottla_metadata::config::BrokerConfig;
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Newest};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::election::ElectionKind;
use super::internal_topics::{InternalTopic, missing_replicas};
use super::leaders::{Completions, Election, PartitionName, PartitionScan, rules_of};
use super::planned::{PlannedChange, PlannedOutcome, PlannedWriter};
use super::recoveries::Recoveries;
use super::returning_brokers::ReturningBrokers;
use super::writes::{TreeChange, broker_epoch_check, topic_check, write};
use crate::metrics::Metrics;
use crate::transfers::{Transfer, Transfers};

/// How long to wait before retrying a failed step if no new image arrives.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub struct Campaign {
    pub client: Client,
    pub newest: ImageHandle<Newest>,
    pub config: Arc<BrokerConfig>,
    pub metrics: Arc<Metrics>,
    pub transfers: Transfers,
}

/// The guard of an elected controller's writes.
#[derive(Clone, Copy, Debug)]
struct ControllerTerm {
    controller_epoch: i32,
    /// The version of `/controller_epoch` after this election. The next election changes it.
    node_version: i32,
    /// The zxid of the election. An older image shows another controller, or none.
    since: Zxid,
}

impl ControllerTerm {
    /// The check that fences this controller's writes.
    fn guard(&self) -> Op {
        Op::Check {
            path: ControllerEpoch::PATH.to_owned(),
            version: Some(self.node_version),
            czxid: None,
        }
    }

    /// Whether the image shows that this broker is no longer the controller.
    fn has_ended(&self, image: &MetadataImage, broker_id: BrokerId) -> bool {
        image.zxid >= self.since && image.controller != Some(broker_id)
    }
}

/// The state of an elected controller.
#[derive(Debug)]
struct ControllerState {
    term: ControllerTerm,
    /// The client's count of expired sessions at the election. The controller's term ends with its
    /// session.
    expired_sessions: u64,
    /// The last image that was processed.
    previous: Option<Arc<MetadataImage>>,
    /// Partitions whose write failed because another writer was first, or whose election waits.
    /// The next round decides them again.
    retry: BTreeSet<PartitionName>,
    recoveries: Recoveries,
    /// Partitions whose preferred leaders have handed over to fitter replicas. They return as
    /// soon as they can, without waiting for the next balance.
    displaced: BTreeSet<PartitionName>,
    /// Planned elections wait for leaders, and so run beside the loop. Each task returns its
    /// partitions.
    transfers: FuturesUnordered<AbortOnDropHandle<Vec<PartitionName>>>,
    /// The partitions of those tasks.
    in_transfer: BTreeSet<PartitionName>,
}

impl ControllerState {
    fn new(term: ControllerTerm, expired_sessions: u64, session_timeout: Duration) -> Self {
        Self {
            term,
            expired_sessions,
            previous: None,
            retry: BTreeSet::new(),
            recoveries: Recoveries::new(session_timeout),
            displaced: BTreeSet::new(),
            transfers: FuturesUnordered::new(),
            in_transfer: BTreeSet::new(),
        }
    }
}

/// Waits until some planned elections are written or given up, and has them decided again.
async fn until_transfers_end(controller: &mut Option<ControllerState>) {
    let Some(held) = controller else { return std::future::pending().await };
    let Some(ended) = held.transfers.next().await else { return std::future::pending().await };
    for name in panics::propagate(ended).unwrap_or_default() {
        held.in_transfer.remove(&name);
        held.retry.insert(name);
    }
}

impl Campaign {
    /// Runs until shutdown.
    pub async fn run(self, shutdown: Shutdown) {
        let mut changed = self.newest.changed();
        let mut controller: Option<ControllerState> = None;
        let session_timeout = self.config.coordinator.session_timeout_ms;
        let mut returning =
            ReturningBrokers::new(Duration::from_millis(u64::from(session_timeout)));
        let interval_s = self.config.replication.leader_imbalance_check_interval_seconds;
        // The largest values, which mean never, would overflow the clock.
        let interval = Duration::from_secs(interval_s.clamp(1, u32::MAX.into()));
        let mut balances = tokio::time::interval_at(Instant::now() + interval, interval);
        balances.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let is_balancing = self.config.replication.auto_leader_rebalance_enable;
        let mut is_balance_due = false;
        loop {
            let image = self.newest.load();
            // `rewinds` counts how often the tree was found restored from an older copy. An image
            // with a lower count than the client's shows the lost history: wait for the repair.
            // After it, wait for the other brokers, which may know newer ISRs.
            let is_current = image.rewinds >= self.client.rewinds();
            let is_settled = is_current
                && !returning.are_awaited(&image)
                && self.round(image, &mut controller, std::mem::take(&mut is_balance_due)).await;
            tokio::select! {
                _ = balances.tick(), if is_balancing => is_balance_due = true,
                () = shutdown.stopped() => return,
                () = until_transfers_end(&mut controller) => {}
                more = changed.changed() => if more.is_err() { return },
                () = tokio::time::sleep(RETRY_PAUSE), if !is_settled => {}
            }
        }
    }

    /// Processes the newest image. Returns false to retry after a pause, such as when the
    /// coordinator cannot be reached, which brings no new image.
    async fn round(
        &self,
        image: Arc<MetadataImage>,
        controller: &mut Option<ControllerState>,
        is_balance_due: bool,
    ) -> bool {
        let broker_id = self.config.broker_id;
        let expired_sessions = self.client.expired_sessions();
        controller.take_if(|held| held.expired_sessions != expired_sessions);
        let ended = controller.take_if(|held| held.term.has_ended(&image, broker_id));
        if ended.is_some() && image.controller.is_none() {
            let path = ControllerRegistration::PATH;
            warn!("{path} was deleted while this broker was the controller; campaigning again");
        }
        let is_registered = image.brokers.contains_key(&broker_id);
        let is_taken = image.controller.is_some_and(|holder| holder != broker_id);
        if controller.is_none() && (is_taken || !is_registered) {
            return true;
        }
        if controller.is_none() {
            let term = self.campaign(&image).await;
            let timeout = Duration::from_millis(self.config.coordinator.session_timeout_ms.into());
            *controller = term.map(|term| ControllerState::new(term, expired_sessions, timeout));
        }
        let Some(held) = controller else { return false };
        match self.act(image, held, is_balance_due).await {
            Ok(()) => held.retry.is_empty(),
            Err(error) if error.refusal().is_some() => {
                warn!(%error, "elections were rejected: this broker is no longer the controller");
                *controller = None;
                false
            }
            Err(error) => {
                warn!(%error, "leader elections failed; retrying");
                false
            }
        }
    }

    /// Writes the decided changes and waits until the image shows them, because the next decision
    /// is based on it.
    async fn act(
        &self,
        image: Arc<MetadataImage>,
        controller: &mut ControllerState,
        is_balance_due: bool,
    ) -> Result<(), CoordinationClientError> {
        let (elections, completions) = self.decide(&image, controller, is_balance_due);
        let (planned, elections): (Vec<_>, Vec<_>) =
            elections.into_iter().partition(|election| election.kind.is_planned());
        self.begin_transfers(&image, controller, planned);
        let changes = elections
            .iter()
            .map(|election| election_change(&image, election))
            .chain(completions)
            .collect();
        // Before the write, which may take effect although its answer is lost.
        for Election { topic, partition, .. } in
            elections.iter().filter(|election| election.kind == ElectionKind::Unclean)
        {
            warn!(%topic, partition, "unclean election: committed records may be lost");
        }
        let written = write(&self.client, &controller.term.guard(), changes).await?;
        controller.retry = written.lost.into_iter().flat_map(partitions_of).collect();
        self.report(&elections, &controller.retry);
        controller.retry.extend(controller.recoveries.waiting());
        controller.previous = Some(image);
        self.newest.reached(written.zxid, RETRY_PAUSE).await;
        Ok(())
    }

    fn begin_transfers(
        &self,
        image: &Arc<MetadataImage>,
        controller: &mut ControllerState,
        mut planned: Vec<Election>,
    ) {
        planned.retain(|election| controller.in_transfer.insert(election.name()));
        if planned.is_empty() {
            return;
        }
        let (campaign, image, term) = (self.clone(), image.clone(), controller.term);
        controller.transfers.push(AbortOnDropHandle::new(tasks::spawn(async move {
            if !campaign.transfer(&image, term, &planned).await {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            planned.iter().map(Election::name).collect()
        })));
    }

    /// Returns whether all were written.
    async fn transfer(
        &self,
        image: &MetadataImage,
        term: ControllerTerm,
        planned: &[Election],
    ) -> bool {
        let change = |election: &Election| {
            let transfer = (image.topic(&election.topic))
                .and_then(|topic| Transfer::of(topic, election.partition, election.state.leader));
            let change = election_change(image, election);
            PlannedChange { change, transfers: Vec::from_iter(transfer) }
        };
        let Self { client, transfers, .. } = self;
        let writer = PlannedWriter { client, transfers, guard: &term.guard(), zxid: image.zxid };
        let PlannedOutcome { written, postponed } =
            match writer.write(planned.iter().map(change).collect()).await {
                Ok(outcome) => outcome,
                Err(error) => {
                    warn!(%error, "cannot transfer leaderships");
                    return false;
                }
            };
        if let Some(TreeChange { topic, partitions, .. }) = postponed.first() {
            let count = postponed.len();
            info!(%topic, ?partitions, count, "leaders stay until their successors have caught up");
        }
        let left: BTreeSet<_> =
            written.lost.into_iter().chain(postponed).flat_map(partitions_of).collect();
        self.report(planned, &left);
        self.newest.reached(written.zxid, RETRY_PAUSE).await;
        left.is_empty()
    }

    /// Logs and counts the elections that were written.
    fn report(&self, elections: &[Election], lost: &BTreeSet<PartitionName>) {
        let is_made = |e: &&Election| !lost.contains(&e.name());
        for election in elections.iter().filter(is_made) {
            log_election(election);
            if election.state.leader.is_some() && election.kind != ElectionKind::Isr {
                self.metrics.leader_elections.add(1);
            }
            if election.kind == ElectionKind::Unclean {
                self.metrics.unclean_leader_elections.add(1);
            }
        }
    }

    /// Returns the elections that are due, and the reassignments to complete or to begin for
    /// internal topics with too few replicas.
    fn decide(
        &self,
        image: &MetadataImage,
        controller: &mut ControllerState,
        is_balance_due: bool,
    ) -> (Vec<Election>, Vec<TreeChange>) {
        let scan = PartitionScan {
            image,
            previous: controller.previous.as_deref(),
            retry: &controller.retry,
            rules: &|topic| rules_of(&self.config, image, topic),
            controller_epoch: controller.term.controller_epoch,
        };
        let mut elections = scan.elections();
        let Completions { changes: mut completions, transfers } = scan.completions(&elections);
        elections.extend(transfers);
        if self.config.replication.auto_leader_rebalance_enable {
            let returning = returning_leaders(&scan, &elections, &mut controller.displaced);
            let mut back = if is_balance_due { scan.preferred() } else { returning };
            if !back.is_empty() {
                // One write per partition: a second would fail on the node's version.
                let taken: BTreeSet<_> =
                    elections.iter().map(|e| (&e.topic, e.partition)).collect();
                back.retain(|back| !taken.contains(&(&back.topic, back.partition)));
            }
            elections.extend(back);
        }
        let elections = controller.recoveries.review(image, elections, scan.rules, Instant::now());
        for topic in InternalTopic::ALL {
            let wanted = usize::try_from(topic.replication_factor(&self.config)).unwrap_or(1);
            completions.extend(missing_replicas(image, topic.name(), wanted));
        }
        // The topic may be another registry's, unless ours is switched on.
        let registry = &self.config.registry;
        if registry.listen.is_some() {
            let wanted = usize::try_from(registry.replication_factor).unwrap_or(1);
            completions.extend(missing_replicas(image, &registry.topic, wanted));
        }
        (elections, completions)
    }

    /// Tries to create `/controller`. Losing is not an error: the image will show the winner.
    async fn campaign(&self, image: &MetadataImage) -> Option<ControllerTerm> {
        match self.become_controller(image).await {
            Ok(term) => {
                info!(controller_epoch = term.controller_epoch, "elected as controller");
                Some(term)
            }
            Err(error) => {
                info!(%error, "not elected as controller");
                self.delete_own_controller_node().await;
                None
            }
        }
    }

    /// An attempt with an unknown outcome may have succeeded. Its controller epoch is unknown, so
    /// this deletes the node; the deletion triggers the next campaign.
    async fn delete_own_controller_node(&self) {
        let path = ControllerRegistration::PATH;
        let Ok(Some(stat)) = self.client.exists(path).await else { return };
        if Some(stat.ephemeral_owner) != self.client.session_id() {
            return;
        }
        let guard = Op::Check { path: path.to_owned(), version: None, czxid: Some(stat.czxid) };
        let delete = Op::Delete { path: path.to_owned(), version: None };
        if let Err(error) = self.client.multi(vec![guard, delete]).await {
            warn!(%error, "cannot delete {path} after an election with an unknown outcome");
        }
    }

    async fn become_controller(
        &self,
        image: &MetadataImage,
    ) -> Result<ControllerTerm, CoordinationClientError> {
        let found = self.client.get(ControllerEpoch::PATH).await?;
        let held = found.as_ref().and_then(|(data, _)| ControllerEpoch::decode(data).ok());
        // A tree restored from an older copy may hold a lower epoch than the brokers have seen.
        let held = held.map_or(0, |epoch| epoch.0).max(image.controller_epoch.value);
        let states = image.topics.values().flat_map(|topic| &topic.partitions);
        let used = states.fold(held, |used, state| used.max(state.controller_epoch));
        let controller_epoch = used.saturating_add(1);
        let value = ControllerEpoch(controller_epoch).encode();
        let path = ControllerEpoch::PATH.to_owned();
        let raise_epoch = match found {
            Some((_, stat)) => Op::SetData { path, data: value, version: Some(stat.version) },
            None => {
                Op::Create { path, data: value, mode: CreateMode::Persistent, acl: Acl::open() }
            }
        };
        let registration =
            ControllerRegistration { broker_id: self.config.broker_id, since_ms: wall_time_ms() };
        let take = Op::Create {
            path: ControllerRegistration::PATH.to_owned(),
            data: registration.encode(),
            mode: CreateMode::Ephemeral,
            acl: Acl::open(),
        };
        let results = self.client.multi(vec![take, raise_epoch]).await?;
        let raised = results.iter().rev().find_map(|result| match result {
            OpResult::Set { stat } | OpResult::Created { stat, .. } => Some(stat),
            _ => None,
        });
        let stat = raised.ok_or(CoordinationClientError::WrongAnswer)?;
        Ok(ControllerTerm { controller_epoch, node_version: stat.version, since: stat.mzxid })
    }
}

/// The elections that give `displaced` partitions back to their preferred leaders. Brings
/// `displaced` up to date with the image and with the `elections` of this round.
fn returning_leaders(
    scan: &PartitionScan<'_>,
    elections: &[Election],
    displaced: &mut BTreeSet<PartitionName>,
) -> Vec<Election> {
    let is_led_by_preferred = |topic: &str, number: i32| {
        let partition = scan.image.topic(topic).and_then(|topic| topic.partition(number));
        partition.map(|partition| partition.leader == partition.replicas.first().copied())
    };
    // The image may not show a handover yet; the partition is not settled then.
    displaced.retain(|(topic, number)| {
        is_led_by_preferred(topic, *number) == Some(false)
            || scan.is_settled(topic, *number) == Some(false)
    });
    let handovers = elections.iter().filter(|election| {
        matches!(election.kind, ElectionKind::Handover(_))
            && is_led_by_preferred(&election.topic, election.partition) == Some(true)
    });
    displaced.extend(handovers.map(Election::name));
    let back =
        |(topic, number): &PartitionName| scan.preferred_of(scan.image.topic(topic)?, *number);
    displaced.iter().filter_map(back).collect()
}

/// The write of a partition's new state. It checks the leader's broker epoch: otherwise a leader
/// that restarted in between would keep its leader epoch, and its followers would not notice the
/// restart.
fn election_change(image: &MetadataImage, election: &Election) -> TreeChange {
    let write = Op::SetData {
        path: PartitionState::path(&election.topic, election.partition),
        data: election.state.encode(),
        version: Some(election.state_version),
    };
    let mut ops: Vec<Op> =
        image.topic(&election.topic).map(|t| topic_check(t)).into_iter().collect();
    ops.extend(broker_epoch_check(image, election.state.leader));
    ops.push(write);
    TreeChange { topic: election.topic.clone(), partitions: vec![election.partition], ops }
}

fn partitions_of(change: TreeChange) -> impl Iterator<Item = PartitionName> {
    change.partitions.into_iter().map(move |partition| (change.topic.clone(), partition))
}

fn log_election(election: &Election) {
    let Election { topic, partition, state, kind, .. } = election;
    let PartitionState { leader_epoch, isr, elr, .. } = state;
    let leader = state.leader.map_or(-1, |leader| leader.0);
    let [isr, elr] = [isr, elr].map(|ids| ids.iter().map(|id| id.0).collect::<Vec<_>>());
    match kind {
        ElectionKind::Nobody => {
            info!(%topic, partition, leader_epoch, ?isr, ?elr, "no replica can lead the partition");
        }
        ElectionKind::Isr => {
            debug!(%topic, partition, leader, ?isr, ?elr, "removed brokers from the ISR");
        }
        _ => info!(%topic, partition, leader, leader_epoch, ?isr, ?elr, ?kind, "elected leader"),
    }
}
