//! Writes ISR changes of the partitions that this broker leads to the coordinator.
//!
//! A change is a compare-and-set of the partition's state in a multi (an atomic batch of
//! operations, as in ZooKeeper). The same multi checks that the topic is still the same, and that
//! this broker and each broker that joins still have the broker epochs with which the change was
//! proposed (KIP-903). Many partitions share a multi. If it is refused, each change is written
//! separately, so that one lost race does not hold up the others. A missing answer is not a
//! failure: the state is read back before anything else is done with that partition (KAFKA-2729).
//!
//! When a log directory fails, this broker leaves the ISRs of the partitions in it and gives up
//! their leaderships, so that other replicas can lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::cluster_tree::{BrokerRegistration, PartitionState, TopicAssignment};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::Op;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId, Zxid};
use ottla_metadata::limits::ISR_CHANGES_PER_MULTI_MAX;
use ottla_metadata::watcher::ImageHandle;
use tokio::sync::watch;
use tracing::{info, warn};

use super::resignation::{LastMember, Resignation};
use crate::metrics::Metrics;
use crate::replication::isr_queues::Candidates;
use crate::replication::partition::Partition;
use crate::replication::partition::leading::Leading;
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::leadership::joining::AWAITED_MAX_MS;
use crate::replication::rules::leadership::{IsrRound, Outcome, Proposal};

/// The number of checks for lagging replicas in each `replica.lag.time.max.ms`.
const ROUNDS_PER_LAG_TIME: u32 = 6;

/// Bounds of the interval between two checks of all partitions.
const ROUND_MIN: Duration = Duration::from_millis(50);
const ROUND_MAX: Duration = Duration::from_secs(5);

/// The pause before reading a state back again.
const READ_BACK_PAUSE: Duration = Duration::from_millis(100);

/// The task that maintains the ISRs of the partitions that this broker leads.
pub(crate) struct IsrKeeper {
    pub client: Client,
    pub broker_id: BrokerId,
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    /// `replica.lag.time.max.ms`.
    pub lag_time_max_ms: u64,
    pub metrics: Arc<Metrics>,
}

/// An ISR change in flight.
struct IsrChange {
    partition: Arc<Partition>,
    proposal: Proposal,
}

/// Queues the partitions whose commits wait for a replica outside the ISR.
fn note_awaiting(awaiting: &Candidates, partitions: &[Arc<Partition>]) {
    for partition in partitions {
        if partition.leading().is_some_and(Leading::awaits_replica) {
            awaiting.add(partition);
        }
    }
}

/// Runs beside the ISR changes, which may wait long for the coordinators.
pub(crate) async fn keep_ending_waits(awaiting: &Candidates) {
    loop {
        awaiting.added.notified().await;
        tokio::time::sleep(Duration::from_millis(AWAITED_MAX_MS / 3)).await;
        let partitions = awaiting.take();
        partitions.iter().for_each(|partition| partition.end_overdue_waits(monotonic_ms()));
        note_awaiting(awaiting, &partitions);
    }
}

impl IsrKeeper {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let awaiting = Candidates::default();
        tokio::select! {
            () = self.keep_isrs(&awaiting, shutdown) => {}
            () = keep_ending_waits(&awaiting) => {}
        }
    }

    async fn keep_isrs(&self, awaiting: &Candidates, shutdown: Shutdown) {
        let lag_time = Duration::from_millis(self.lag_time_max_ms);
        let interval = (lag_time / ROUNDS_PER_LAG_TIME).clamp(ROUND_MIN, ROUND_MAX);
        let mut rounds = tokio::time::interval(interval);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let partitions = tokio::select! {
                () = shutdown.stopped() => return,
                () = self.replicas.failed().added.notified() => {
                    if shutdown.run_until_stopped(self.leave_failed()).await.is_none() {
                        return;
                    }
                    continue;
                }
                _ = rounds.tick() => {
                    if shutdown.run_until_stopped(self.leave_failed()).await.is_none() {
                        return;
                    }
                    let all = self.replicas.all();
                    all.iter().for_each(|partition| partition.replica().share_compaction());
                    all
                }
                () = self.replicas.candidates().added.notified() => {
                    self.replicas.candidates().take()
                }
            };
            let changes = self.due(&partitions);
            note_awaiting(awaiting, &partitions);
            for batch in changes.chunks(ISR_CHANGES_PER_MULTI_MAX) {
                if shutdown.run_until_stopped(self.write(batch)).await.is_none() {
                    return;
                }
            }
        }
    }

    /// Leaves the ISRs of partitions in failed log directories. If this broker is the last member
    /// and no eligible replica is alive, it stays on record: its records may be readable again
    /// after a restart.
    async fn leave_failed(&self) {
        let resignation = Resignation { client: self.client.clone(), broker_id: self.broker_id };
        let mut failed = self.replicas.failed().take();
        // Some may have been opened since. An open one leaves only for `refetch::must_leave_elr`.
        failed.retain(|name| {
            self.replicas.partition(&name.topic, name.partition).ok().is_none_or(|replica| {
                let has_leader = replica.follows().is_some() || replica.is_leader();
                !has_leader && !replica.log().local().damage().missing_offsets().is_empty()
            })
        });
        loop {
            match resignation.leave(failed.iter().cloned(), LastMember::Stays).await {
                // These wait for an eligible replica; the next round tries them again.
                Ok(waiting) => return self.replicas.failed().put_back(waiting),
                Err(error) => warn!(%error, "cannot leave the ISRs of a failed log directory yet"),
            }
            tokio::time::sleep(READ_BACK_PAUSE).await;
        }
    }

    /// Collects the ISR changes that are due and marks them as in flight.
    fn due(&self, partitions: &[Arc<Partition>]) -> Vec<IsrChange> {
        let image = self.image.load();
        let (now_ms, lag_time_max_ms) = (monotonic_ms(), self.lag_time_max_ms);
        let keeps_eligible = image.features.has_eligible_replicas();
        let propose = |partition: Arc<Partition>| {
            let number = partition.topic_partition().partition;
            let isr = partition.leading()?.isr();
            let is_needed = isr.len() < partition.replica().settings().min_insync;
            let is_welcome = |id: BrokerId, broker_epoch: BrokerEpoch| {
                let broker = image.brokers.get(&id).filter(|broker| !broker.shutting_down);
                broker.is_some_and(|broker| broker.broker_epoch == broker_epoch)
                    && !self.replicas.candidates().is_closed()
                    && image.may_join(id, self.broker_id, partition.topic_id(), number, is_needed)
            };
            let round =
                IsrRound { now_ms, lag_time_max_ms, is_welcome: &is_welcome, keeps_eligible };
            let proposal = partition.propose_isr(&round)?;
            Some(IsrChange { partition, proposal })
        };
        partitions.iter().cloned().filter_map(propose).collect()
    }

    async fn write(&self, changes: &[IsrChange]) {
        match self.write_together(changes).await {
            Ok(()) => changes.iter().for_each(|change| self.resolve(change, Outcome::Written)),
            Err(error) if error.refusal().is_some() && changes.len() > 1 => {
                for change in changes {
                    self.write_alone(change).await;
                }
            }
            Err(error) => {
                for change in changes {
                    self.conclude(change, &error).await;
                }
            }
        }
    }

    async fn write_alone(&self, change: &IsrChange) {
        match self.write_together(std::slice::from_ref(change)).await {
            Ok(()) => self.resolve(change, Outcome::Written),
            Err(error) => self.conclude(change, &error).await,
        }
    }

    /// Writes the changes in one multi: checks of the brokers, then of the topics, then the states.
    async fn write_together(&self, changes: &[IsrChange]) -> Result<(), CoordinationClientError> {
        let Some(own_epoch) = *self.broker_epoch.borrow() else {
            return Err(CoordinationClientError::Closed);
        };
        let joining = changes.iter().flat_map(|change| change.proposal.joining.iter().copied());
        let mut registrations: BTreeSet<(BrokerId, BrokerEpoch)> = joining.collect();
        registrations.insert((self.broker_id, own_epoch));
        // A broker epoch is the zxid that created the broker's registration (its czxid).
        let checks = registrations.into_iter().map(|(id, broker_epoch)| Op::Check {
            path: BrokerRegistration::path(id),
            version: None,
            czxid: Some(Zxid(broker_epoch.0)),
        });
        // A topic that is created again under the same name starts with the same versions.
        let topics: BTreeMap<&str, Zxid> = changes
            .iter()
            .map(|IsrChange { partition, .. }| {
                (&*partition.topic_partition().topic, partition.topic_czxid())
            })
            .collect();
        let identities = topics.into_iter().map(|(name, czxid)| Op::Check {
            path: TopicAssignment::path(name),
            version: None,
            czxid: Some(czxid),
        });
        let writes = changes.iter().map(|IsrChange { partition, proposal }| Op::SetData {
            path: path_of(partition),
            data: proposal.state.encode(),
            version: Some(proposal.version),
        });
        self.client.multi(checks.chain(identities).chain(writes).collect()).await.map(drop)
    }

    /// Resolves a change that was written separately, or whose result is unknown.
    async fn conclude(&self, change: &IsrChange, error: &CoordinationClientError) {
        let name = change.partition.topic_partition();
        match error {
            CoordinationClientError::Unknown | CoordinationClientError::WrongAnswer => {
                warn!(partition = %name, %error, "the outcome of an ISR change is unknown");
                let outcome = self.read_back(change).await;
                self.resolve(change, outcome);
            }
            error if error.is_lost_race_behind(guards_of(&change.proposal)) => {
                self.resolve(change, Outcome::Overtaken);
            }
            error => {
                info!(partition = %name, %error, "the ISR was not changed");
                self.resolve(change, Outcome::Refused);
            }
        }
    }

    /// Reads the partition's state to find out whether a change was made. This read is ordered
    /// after all earlier writes of the session, and writes of an earlier connection can no longer
    /// take effect.
    async fn read_back(&self, change: &IsrChange) -> Outcome {
        let IsrChange { partition, proposal } = change;
        loop {
            match self.client.get(&path_of(partition)).await {
                Ok(Some((_, stat))) if stat.version == proposal.version => return Outcome::Refused,
                Ok(Some((data, stat))) => {
                    let is_own = stat.version == proposal.version + 1
                        && PartitionState::decode(&data).is_ok_and(|held| held == proposal.state);
                    return if is_own { Outcome::Written } else { Outcome::Overtaken };
                }
                Ok(None) => return Outcome::Overtaken,
                Err(CoordinationClientError::Closed) => return Outcome::Overtaken,
                Err(_) => tokio::time::sleep(READ_BACK_PAUSE).await,
            }
        }
    }

    fn resolve(&self, change: &IsrChange, outcome: Outcome) {
        let IsrChange { partition, proposal } = change;
        if outcome == Outcome::Written {
            self.metrics.isr_expands.add(proposal.joining.len() as u64);
            self.metrics.isr_shrinks.add(proposal.leaving.len() as u64);
            let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
            let joining = proposal.joining.iter().map(|(id, _)| id.0).collect::<Vec<_>>();
            info!(
                partition = %partition.topic_partition(), isr = ?numbers(&proposal.state.isr),
                ?joining, leaving = ?numbers(&proposal.leaving), "ISR changed"
            );
        }
        partition.resolve_isr(proposal, outcome);
    }
}

/// The number of broker checks in the multi of a single change. A failure after them means that the
/// topic or the partition's state has changed.
fn guards_of(proposal: &Proposal) -> usize {
    proposal.joining.len() + 1
}

fn path_of(partition: &Partition) -> String {
    let name = partition.topic_partition();
    PartitionState::path(&name.topic, name.partition)
}
