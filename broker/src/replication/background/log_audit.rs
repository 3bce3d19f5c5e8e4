//! Compares this broker's logs with the coordinator's tree, once before the broker registers and
//! then after every change, because the tree may be older than the logs or wrong. It
//!
//! - raises leader epochs that are below those of the logs, and reclaims partitions that wait for a
//!   log that has come back ([`corrections`]);
//! - adds this broker to partitions that have moved here without the tree's knowledge ([`claims`]);
//! - reports the logs of partitions without a leader, so that the most complete one is elected, and
//!   the topics that the tree has lost;
//! - reports the logs of eligible replicas that cannot reach their leader, and may take over;
//! - tells the operator what is wrong with the metadata, and what elections wait for
//!   ([`warnings`]).

mod claims;
mod corrections;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ottla_common::cluster_tree::{Condition, LogHistory, LogReport, ReportedLog};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::problems::Problems;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicPartition, Zxid};
use ottla_metadata::image::{MetadataImage, PartitionImage, TopicChange, TopicImage};
use ottla_metadata::watcher::ImageHandle;
use tokio::sync::watch;
use tracing::{debug, warn};

use self::claims::{CLAIMS_MAX, Claim};
use self::corrections::Correction;
use super::directories::{position_of, put};
use super::resignation::LogAtStart;
use crate::replication::replica_manager::ReplicaManager;

/// Keeps a page well below the size limit of a znode.
const ENTRIES_PER_PAGE_MAX: usize = 2000;

const WRITES_IN_FLIGHT_MAX: usize = 64;

/// The pause after a failed round, and the longest wait for an image that shows our own writes.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct AuditInputs {
    pub client: Client,
    pub broker_id: BrokerId,
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub problems: Problems,
}

pub(crate) struct LogAudit {
    inputs: AuditInputs,
    /// The replicas that have not been in sync under a leader since the start, or since they were
    /// found to be newer than the tree.
    unconfirmed: BTreeMap<TopicPartition, LogAtStart>,
    /// The logs of the start that no image has assigned to this broker yet.
    unassigned: BTreeSet<TopicPartition>,
    /// The partitions with a replica here and no leader.
    leaderless: BTreeSet<TopicPartition>,
    /// The last image for which all corrections were made.
    seen: Arc<MetadataImage>,
}

impl LogAudit {
    pub(crate) fn new(inputs: AuditInputs, at_start: BTreeMap<TopicPartition, LogAtStart>) -> Self {
        let (unassigned, leaderless) = (at_start.keys().cloned().collect(), BTreeSet::new());
        Self { inputs, unconfirmed: at_start, unassigned, leaderless, seen: Arc::default() }
    }

    /// Runs until shutdown.
    pub(crate) async fn run(mut self, shutdown: Shutdown) {
        let mut images = self.inputs.image.changed();
        let mut broker_epochs = self.inputs.broker_epoch.clone();
        let rounds = async {
            loop {
                if let Err(error) = self.round().await {
                    debug!(%error, "cannot write to the coordinator what the logs show yet");
                    tokio::time::sleep(RETRY_PAUSE).await;
                    continue;
                }
                tokio::select! {
                    more = images.changed() => if more.is_err() { return },
                    Ok(()) = broker_epochs.changed() => {}
                }
            }
        };
        shutdown.run_until_stopped(rounds).await;
    }

    /// Handles the current image. The first round must complete before the broker registers.
    pub(crate) async fn round(&mut self) -> Result<(), CoordinationClientError> {
        let (image, seen) = (self.inputs.image.load(), self.seen.clone());
        let mut due = Vec::new();
        for change in image.topic_changes(&seen) {
            let (before, topic) = match change {
                TopicChange::Created(topic) => (None, topic),
                TopicChange::Changed { before, now } => (Some(before), now),
                TopicChange::Deleted(_) => continue,
            };
            let before = before.filter(|before| before.id == topic.id);
            for (number, partition) in (0_i32..).zip(&topic.partitions) {
                let is_same = before.and_then(|before| before.partition(number)) == Some(partition);
                if !is_same && partition.replicas.contains(&self.inputs.broker_id) {
                    due.extend(self.inspect(topic, number, partition));
                }
            }
        }
        let broker_id = self.inputs.broker_id;
        self.leaderless.retain(|name| {
            let partition = image.topic(&name.topic).and_then(|t| t.partition(name.partition));
            partition.is_some_and(|p| p.leader.is_none() && p.replicas.contains(&broker_id))
        });
        warnings::update(&self.inputs, &image, &self.leaderless);
        let client = self.inputs.client.clone();
        let writes = due.into_iter().map(|due| due.write(client.clone(), broker_id));
        let writes: Vec<_> = writes.collect();
        let written: Vec<_> =
            stream::iter(writes).buffer_unordered(WRITES_IN_FLIGHT_MAX).collect().await;
        written.into_iter().collect::<Result<(), _>>()?;
        self.seen = image.clone();
        self.claim_moved(&image).await?;
        self.publish(&image).await
    }

    async fn claim_moved(&mut self, image: &MetadataImage) -> Result<(), CoordinationClientError> {
        let AuditInputs { client, broker_id, replicas, .. } = &self.inputs;
        let is_restored = image.restored_at.is_some();
        let mut due: BTreeMap<Arc<str>, Vec<Claim>> = BTreeMap::new();
        self.unassigned.retain(|name| {
            let (Some(found), Some(_)) =
                (self.unconfirmed.get_mut(name), replicas.logs().any_log(name))
            else {
                return false;
            };
            let topic = image.topic(&name.topic).filter(|topic| topic.id == found.topic_id);
            let Some(state) = topic.and_then(|topic| topic.partition(name.partition)) else {
                return true;
            };
            // The backup may be from during the move.
            let is_arriving = state.adding.contains(broker_id)
                && !state.isr.contains(broker_id)
                && !state.elr.contains(broker_id);
            if state.replicas.contains(broker_id) && !is_arriving {
                return false;
            }
            let is_led = state.leader.is_some_and(|id| image.brokers.contains_key(&id));
            if is_arriving && (is_led || !is_restored) {
                return true;
            }
            let Some(leader_epoch) = found.leader_epoch else { return false };
            let claim = Claim { partition: name.partition, leader_epoch };
            // A mistyped assignment is the operator's to mend.
            if claim.is_due(state, is_restored) && !image.flaws.concern_replicas_of(&name.topic) {
                found.history = LogHistory::AheadOfTree;
                due.entry(name.topic.clone()).or_default().push(claim);
            }
            true
        });
        for (name, mut claims) in due {
            let Some(topic) = image.topic(&name) else { continue };
            claims.truncate(CLAIMS_MAX);
            match client.multi(claims::ops(topic, &claims, *broker_id)).await {
                Ok(_) => warn!(
                    topic = %name, partitions = claims.len(),
                    "this broker has logs that are newer than their partitions' states, as after a \
                     restore of the coordinators: joined their replicas. The most complete leads"
                ),
                // The next image shows the change that was faster.
                Err(error) if error.refusal().is_some() && error.is_lost_race_behind(0) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Takes note of a partition's new state. Returns the write that it calls for.
    fn inspect(
        &mut self,
        topic: &TopicImage,
        number: i32,
        state: &PartitionImage,
    ) -> Option<Correction> {
        let (name, broker_id) =
            (TopicPartition::new(topic.name.clone(), number), self.inputs.broker_id);
        if state.leader.is_none() {
            self.leaderless.insert(name.clone());
        }
        let replica = self.inputs.replicas.partition(&topic.name, number).ok();
        let replica =
            replica.filter(|r| r.topic_id() == topic.id && state.state_mzxid != Zxid(0))?;
        let log = replica.log().local();
        let at_start =
            self.unconfirmed.get(&name).filter(|found| found.topic_id == topic.id).copied();
        let earlier = self.seen.topic_by_id(topic.id).and_then(|topic| topic.partition(number));
        // The log may be ahead of this image only because the replica has applied a later one.
        let in_log = log.latest_leader_epoch().filter(|epoch| *epoch > replica.leader_epoch());
        let known = earlier.map(|earlier| earlier.leader_epoch).max(in_log);
        let mut used = known.filter(|known| *known > state.leader_epoch);
        // A state from before the restart that was written again: the log may have lost its end.
        if state.leader == Some(broker_id) && replica.leadership() == Some(state.leader_epoch) {
            let epoch_at_start = at_start.and_then(|found| found.leader_epoch);
            used = used.max(epoch_at_start.filter(|epoch| *epoch >= state.leader_epoch));
        }
        if let Some(used) = used {
            let used = used.max(replica.leader_epoch());
            let leader_epoch = at_start.and_then(|found| found.leader_epoch);
            let found = LogAtStart::without_log(topic.id, LogHistory::AheadOfTree);
            self.unconfirmed.insert(name.clone(), LogAtStart { leader_epoch, ..found });
            return Some(Correction::raise(name, topic.czxid, used));
        }
        let registered_at = *self.inputs.broker_epoch.borrow();
        if state.leader.is_some() {
            let is_written_since =
                registered_at.is_some_and(|epoch| epoch.began_by(state.state_mzxid));
            if is_written_since && state.isr.contains(&broker_id) {
                self.unconfirmed.remove(&name);
            }
            return None;
        }
        let end = log.damage().missing_offsets().is_empty().then(|| position_of(&log));
        let directory = at_start.and_then(|found| found.directory);
        let has_no_members = state.isr.is_empty() && state.elr.is_empty();
        has_no_members.then(|| Correction::reclaim(name, topic.czxid, directory, end))
    }

    /// Brings this broker's report in the tree up to date.
    async fn publish(&self, image: &MetadataImage) -> Result<(), CoordinationClientError> {
        let AuditInputs { client, broker_id, .. } = &self.inputs;
        let mut held: BTreeMap<u32, &LogReport> = image.log_reports.of(*broker_id).collect();
        let mut newest = Zxid(0);
        for (number, page) in (0_u32..).zip(self.pages(image)) {
            if held.remove(&number) != Some(&page) {
                client.ensure(LogReport::PARENT).await?;
                newest = put(client, &LogReport::path(*broker_id, number), page.encode()).await?;
            }
        }
        for number in held.into_keys() {
            match client.delete(&LogReport::path(*broker_id, number), None).await {
                // A refusal means that it is gone already.
                Err(error) if error.refusal().is_none() => return Err(error),
                _ => {}
            }
        }
        self.inputs.image.reached(newest, RETRY_PAUSE).await;
        Ok(())
    }

    fn pages(&self, image: &MetadataImage) -> Vec<LogReport> {
        let registered_at = *self.inputs.broker_epoch.borrow();
        let empty = || LogReport {
            broker_epoch: registered_at.unwrap_or(BrokerEpoch::NONE),
            ..Default::default()
        };
        let missing = self.inputs.replicas.unserved_topics().unknown;
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let page = |names: &[String]| LogReport {
            missing_topics: names.iter().cloned().collect(),
            ..empty()
        };
        let mut pages: Vec<LogReport> = missing.chunks(ENTRIES_PER_PAGE_MAX).map(page).collect();
        let mut room = 0;
        let locked_out = self.locked_out(image);
        for name in self.leaderless.iter().chain(&locked_out).filter(|_| registered_at.is_some()) {
            let Some(topic) = image.topic(&name.topic) else { continue };
            let Some(log) = self.describe(image, topic, name) else { continue };
            if room == 0 {
                pages.push(empty());
                room = ENTRIES_PER_PAGE_MAX;
            }
            room -= 1;
            if let Some(page) = pages.last_mut() {
                page.logs.entry(topic.id).or_default().insert(name.partition, log);
            }
        }
        pages
    }

    /// The partitions in which this broker is eligible, and cannot reach the leader.
    fn locked_out(&self, image: &MetadataImage) -> Vec<TopicPartition> {
        let broker_id = self.inputs.broker_id;
        let mut found = Vec::new();
        if !image.log_reports.impairments.contains_key(&broker_id) {
            return found;
        }
        for topic in image.topics.values() {
            for (number, state) in (0_i32..).zip(&topic.partitions) {
                let link = |id| image.impairments_of(broker_id, topic.id, number).link_to(id);
                if state.elr.contains(&broker_id)
                    && state.leader.map(link) == Some(Condition::Failed)
                {
                    found.push(TopicPartition::new(topic.name.clone(), number));
                }
            }
        }
        found
    }

    /// `None` if the log cannot be read, or there is no other to compare it with.
    fn describe(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        name: &TopicPartition,
    ) -> Option<ReportedLog> {
        let state = topic.partition(name.partition).filter(|state| state.replicas.len() > 1)?;
        let replica = self.inputs.replicas.partition(&name.topic, name.partition).ok()?;
        if replica.topic_id() != topic.id || replica.leader_epoch() != state.leader_epoch {
            return None;
        }
        let log = replica.log().local();
        let end = position_of(&log);
        let at_start = self.unconfirmed.get(name).filter(|found| found.topic_id == topic.id);
        let history = match at_start {
            None => LogHistory::Running,
            // Only the first start after a restore finds its directories newer than their record.
            Some(_) if image.restored_at.is_some() => LogHistory::AheadOfTree,
            Some(found) => found.history,
        };
        Some(ReportedLog {
            leader_epoch: state.leader_epoch,
            end,
            epoch_start: log
                .end_offset_for_leader_epoch(end.epoch - 1)
                .map_or(0, |before| before.end_offset),
            history,
            lost_from: log.damage().missing_offsets().first().map(|range| range.first),
            is_epoch_unconfirmed: log.damage().unconfirmed_epoch().is_some(),
        })
    }
}
