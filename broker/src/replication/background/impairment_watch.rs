//! Watches this broker's clock, its links to the other brokers, and whether it can read its
//! replicas. It reports what fails to the controller, which moves leaders to better replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_common::cluster_tree::{Condition, ImpairmentReport, TroubledLink};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId, TopicPartition};
use ottla_metadata::limits::CLOCK_COMPARISON_INTERVAL;
use ottla_metadata::watcher::{ImageHandle, Newest};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::{debug, info, warn};

use super::reports::{LISTED_PARTITIONS_MAX, publish};
use crate::peers::Peers;
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::conditions::{ConditionJudge, LinkJudges};

/// A look counts for this long even if it is late: a pause of this process is no fault of others.
const LOOK_INTERVAL_MS: u64 = 250;

/// Only one look in this many goes through all replicas.
const LOOKS_PER_SCAN: u64 = 4;

/// A shorter timeout would not leave the time for a second ping.
const LINK_TIMEOUT_MIN_MS: u64 = 3_000;

/// Outlasts a comparison, which may show that all clocks were set together.
const CLOCK_TIMEOUT_MS: u64 = CLOCK_COMPARISON_INTERVAL.as_secs() * 1_000 + 3_000;

/// What the last look has found.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnImpairments {
    clock: Condition,
    links: Vec<TroubledLink>,
    /// Unless most clocks agree with this one: how far it is ahead of the others.
    pub clock_ahead_ms: Option<i64>,
    /// The brokers to which the link has failed, and how the last ping did.
    pub unreachable: BTreeMap<BrokerId, String>,
    pub unreadable: Arc<BTreeMap<TopicPartition, UnreadableReplica>>,
}

#[derive(Debug)]
pub(crate) struct UnreadableReplica {
    topic_id: TopicId,
    pub load_failure: Option<String>,
}

impl OwnImpairments {
    fn report(&self, broker_epoch: BrokerEpoch) -> ImpairmentReport {
        let mut report = ImpairmentReport::new(broker_epoch);
        report.clock = self.clock;
        report.links.clone_from(&self.links);
        for (name, replica) in self.unreadable.iter().take(LISTED_PARTITIONS_MAX) {
            report.unreadable.entry(replica.topic_id).or_default().insert(name.partition);
        }
        report
    }

    fn log_changes_since(&self, before: &Self) {
        for (broker, reason) in &self.unreachable {
            if !before.unreachable.contains_key(broker) {
                warn!(%broker, reason, "cannot reach a broker that is registered");
            }
        }
        for link in self.links.iter().filter(|link| link.condition != Condition::Failed) {
            if before.unreachable.contains_key(&link.to) {
                info!(broker = %link.to, "a broker can be reached again");
            }
        }
    }
}

pub(crate) struct ImpairmentWatch {
    pub client: Client,
    pub peers: Peers,
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub newest: ImageHandle<Newest>,
    /// The one from which `peers` takes its addresses.
    pub applied: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    /// Another broker may be silent to this one for as long as to the coordinators.
    pub session_timeout_ms: u64,
    pub found: Arc<ArcSwap<OwnImpairments>>,
}

/// Reports the replicas that the start has found damaged, before the broker registers. The
/// controller would otherwise let them lead, or remove the replicas that can repair them.
pub(crate) async fn report_at_start(
    client: &Client,
    broker_id: BrokerId,
    image: &ImageHandle<Newest>,
    replicas: &ReplicaManager,
    found: &ArcSwap<OwnImpairments>,
) -> Result<(), CoordinationClientError> {
    let unreadable = Arc::new(unreadable(replicas));
    if unreadable.is_empty() {
        return Ok(());
    }
    found.store(Arc::new(OwnImpairments { unreadable, ..OwnImpairments::default() }));
    let report = found.load().report(BrokerEpoch::NONE).encode();
    publish(client, image, &ImpairmentReport::path(broker_id), Some(report)).await
}

fn unreadable(replicas: &ReplicaManager) -> BTreeMap<TopicPartition, UnreadableReplica> {
    let mut unreadable = BTreeMap::new();
    for partition in replicas.all() {
        let load_failure = partition.replica().load_failure();
        if load_failure.is_some() || partition.log().local().damage().is_damaged() {
            let replica = UnreadableReplica { topic_id: partition.topic_id(), load_failure };
            unreadable.insert(partition.topic_partition().clone(), replica);
        }
    }
    unreadable
}

impl ImpairmentWatch {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        tokio::select! {
            () = shutdown.stopped() => {}
            () = self.keep_looking() => {}
            () = self.keep_reporting() => {}
        }
    }

    async fn keep_looking(&self) {
        let timeout_ms = self.session_timeout_ms.max(LINK_TIMEOUT_MIN_MS);
        let ping_timeout = Duration::from_millis(timeout_ms / 2);
        let mut watched = Watched {
            links: LinkJudges::new(self.peers.own_id(), timeout_ms),
            clock: ConditionJudge::default(),
            agreement: ConditionJudge::default(),
            ping_errors: BTreeMap::new(),
            looks: 0,
        };
        let mut pings = FuturesUnordered::new();
        let mut pinged = BTreeSet::new();
        let mut looks = tokio::time::interval(Duration::from_millis(LOOK_INTERVAL_MS));
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = looks.tick() => {
                    self.look(&mut watched);
                    for id in watched.links.silent().filter(|id| pinged.insert(*id)) {
                        pings.push(async move { (id, self.peers.ping(id, ping_timeout).await) });
                    }
                }
                Some((id, answer)) = pings.next() => {
                    pinged.remove(&id);
                    watched.ping_errors.extend(answer.err().map(|error| (id, error)));
                }
            }
        }
    }

    fn look(&self, watched: &mut Watched) {
        let before = self.found.load_full();
        let answered = self.peers.take_answered();
        let (newest, applied) = (self.newest.load(), self.applied.load());
        // A disk that hangs keeps a new registration from being applied. That is no broken link.
        let is_unapplied = |id| newest.brokers.get(&id) != applied.brokers.get(&id);
        let is_fine = |id| answered.contains(&id) || is_unapplied(id);
        watched.links.observe(&newest, is_fine, LOOK_INTERVAL_MS);
        let links = watched.links.troubled();
        let failed = links.iter().filter(|link| link.condition == Condition::Failed);
        let error_of = |id| watched.ping_errors.get(&id).cloned().unwrap_or_default();
        let unreachable = failed.map(|link| (link.to, error_of(link.to))).collect();

        let trusted = self.replicas.logs().clock();
        let is_wrong = trusted.corrected_time_ms().is_some();
        watched.clock.observe(!is_wrong, LOOK_INTERVAL_MS, CLOCK_TIMEOUT_MS);
        let clock = watched.clock.condition();
        let ahead_ms = trusted.disagreement_ms();
        watched.agreement.observe(ahead_ms.is_none(), LOOK_INTERVAL_MS, CLOCK_TIMEOUT_MS);
        let has_lasted = watched.agreement.condition() == Condition::Failed;
        let clock_ahead_ms = ahead_ms.filter(|_| has_lasted);

        watched.looks += 1;
        let unreadable = if watched.looks.is_multiple_of(LOOKS_PER_SCAN) {
            Arc::new(unreadable(&self.replicas))
        } else {
            Arc::clone(&before.unreadable)
        };
        let found = OwnImpairments { clock, links, clock_ahead_ms, unreachable, unreadable };
        found.log_changes_since(&before);
        self.found.store(Arc::new(found));
    }

    /// Runs beside the looks, since it may wait long for the coordinators.
    async fn keep_reporting(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(LOOK_INTERVAL_MS)).await;
            if let Err(error) = self.report().await {
                debug!(%error, "cannot report this broker's impairments yet");
            }
        }
    }

    async fn report(&self) -> Result<(), CoordinationClientError> {
        let Some(broker_epoch) = *self.broker_epoch.borrow() else { return Ok(()) };
        let own_id = self.peers.own_id();
        let wanted = Some(self.found.load().report(broker_epoch)).filter(|all| !all.is_empty());
        let held = self.newest.load().log_reports.impairments.get(&own_id).cloned();
        if wanted.as_ref() == held.as_deref() {
            return Ok(());
        }
        let encoded = wanted.map(|report| report.encode());
        publish(&self.client, &self.newest, &ImpairmentReport::path(own_id), encoded).await
    }
}

/// What one look passes on to the next.
struct Watched {
    links: LinkJudges,
    /// Leaders move only if this clock is known to be wrong. Otherwise they might move to the one
    /// that is, which would delete records by it.
    clock: ConditionJudge,
    /// Any disagreement is reported to the operator.
    agreement: ConditionJudge,
    ping_errors: BTreeMap<BrokerId, String>,
    looks: u64,
}
