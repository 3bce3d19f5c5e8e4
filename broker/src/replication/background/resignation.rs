//! Removes this broker from ISRs, and ends its leaderships, when its replicas no longer have all
//! committed records because a log directory was lost or has failed.
//!
//! A member of an ISR must have every committed record. A broker that starts with an empty disk is
//! still a member from its previous run. If it registered like that, it could be elected, and the
//! other replicas would truncate their logs to its empty ones. So it leaves those ISRs before it
//! registers. It detects the loss with `/brokers/directories/<id>`, the record of its directories
//! and their generations (see [`super::directories`]), and with the records that storage finds
//! missing.
//!
//! The last member that leaves notes which log the partition now awaits, so that it serves again
//! when that log is back (see [`super::log_audit`]). The last member with a damaged log stays, and
//! the controller compares its log with the others.
//!
//! The ELR lists the eligible leader replicas (KIP-966): outside the ISR, but with all committed
//! records. Leaving an ISR here means leaving the ELR too.

mod refetching;
mod sole_replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{TryStreamExt, stream};
use ottla_common::cluster_tree::{
    AwaitedLog, BrokerDirectories, BrokerRegistration, LogHistory, PartitionState, RESTORED_PATH,
    TreeHistory,
};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, Op};
use ottla_common::types::{BrokerId, TopicId, TopicPartition, Uuid, ZXID_STEP, Zxid};
use ottla_metadata::image::MetadataImage;
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::formats::leader_epochs::EpochEntry;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use tracing::{error, warn};

use self::refetching::await_gaps;
use super::directories::{DirectoryVersion, put};
use crate::peers::Peers;
use crate::replication::rules::ownership::{Ownership, ownership};

/// The maximum number of concurrent writes of partition states.
const WRITES_UNDER_WAY_MAX: usize = 64;

/// The logs that existed when the directories were opened, before any new one was created.
pub(crate) struct KeptLogs {
    manager: Arc<LogManager>,
    /// The generations of all directories found, including those whose disk fails.
    directories: BTreeMap<Uuid, i64>,
    /// Those of them whose generation is unknown, because its file is damaged.
    undated: BTreeSet<Uuid>,
    logs: BTreeMap<TopicPartition, KeptLog>,
    /// Logs that exist but cannot be read now.
    unreadable: BTreeSet<TopicPartition>,
    /// A directory could not be accessed; it may contain any log.
    lacks_directory: bool,
    /// All log folders of the last run still exist, unless somebody removed them.
    names_are_safe: bool,
}

struct KeptLog {
    log: Arc<Log>,
    topic_id: Option<TopicId>,
    /// The last run closed the log.
    was_clean: bool,
    /// Some of its records are missing.
    is_incomplete: bool,
    /// All of its records are missing.
    has_lost_all: bool,
    leader_epoch: Option<i32>,
    unconfirmed_epoch: Option<EpochEntry>,
}

/// A replica as the start found it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogAtStart {
    pub(super) topic_id: TopicId,
    pub(super) history: LogHistory,
    /// The latest one in the log.
    pub(super) leader_epoch: Option<i32>,
    pub(super) directory: Option<DirectoryVersion>,
}

impl LogAtStart {
    pub(super) fn without_log(topic_id: TopicId, history: LogHistory) -> Self {
        Self { topic_id, history, leader_epoch: None, directory: None }
    }
}

/// The condition of a log that this broker should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Whole,
    /// The last run did not close the log: unflushed records may be lost.
    Recovered,
    /// The log is damaged, or files of it were removed.
    Incomplete,
    /// The log exists, or may exist, and an operator can restore access to it.
    Unreadable,
    /// No log of this topic ID is in any directory.
    Nowhere,
}

impl KeptLogs {
    pub(crate) fn of(logs: &Arc<LogManager>) -> Self {
        let opened = logs.logs();
        let (online, offline): (Vec<_>, Vec<_>) =
            opened.iter().partition(|log| log.dir().offline_reason().is_none());
        let failed = offline.iter().map(|log| log.topic_partition().clone());
        let kept = |log: &Arc<Log>| KeptLog {
            log: log.clone(),
            topic_id: log.topic_id(),
            was_clean: log.dir().was_clean(),
            is_incomplete: !log.damage().missing_offsets().is_empty(),
            has_lost_all: log.damage().has_lost_all(),
            leader_epoch: log.latest_leader_epoch(),
            unconfirmed_epoch: log.damage().unconfirmed_epoch(),
        };
        let is_safe = |dir: &Arc<LogDir>| dir.was_clean() || dir.generation().is_same_boot();
        let dirs = logs.dirs();
        Self {
            manager: logs.clone(),
            directories: dirs.iter().map(|dir| (dir.id(), dir.generation().number())).collect(),
            undated: dirs
                .iter()
                .filter(|dir| dir.generation().was_lost())
                .map(|dir| dir.id())
                .collect(),
            logs: online.iter().map(|log| (log.topic_partition().clone(), kept(log))).collect(),
            unreadable: failed.chain(logs.damaged().into_keys()).collect(),
            lacks_directory: logs.lacks_directory(),
            names_are_safe: dirs.iter().all(is_safe),
        }
    }

    fn find(&self, name: &TopicPartition, topic_id: TopicId) -> Found {
        match self.logs.get(name) {
            Some(kept) if kept.topic_id.is_none_or(|held| held == topic_id) => match kept {
                KeptLog { is_incomplete: true, .. } => Found::Incomplete,
                KeptLog { was_clean: true, .. } => Found::Whole,
                KeptLog { .. } => Found::Recovered,
            },
            _ if self.lacks_directory || self.unreadable.contains(name) => Found::Unreadable,
            _ => Found::Nowhere,
        }
    }

    fn generations(&self) -> impl Iterator<Item = (&Uuid, &i64)> {
        self.directories.iter().filter(|(id, _)| !self.undated.contains(*id))
    }

    /// The directories whose generation is lower than the recorded one.
    fn outdated(&self, known: &BrokerDirectories) -> BTreeSet<Uuid> {
        let generation = |id| known.generations.get(id).copied().unwrap_or(0);
        let outdated = self.generations().filter(|(id, held)| **held < generation(id));
        outdated.map(|(id, _)| *id).collect()
    }

    /// The least that has happened to any log since this broker wrote the record `known`.
    fn history(&self, known: &BrokerDirectories, is_restored: bool) -> LogHistory {
        let listed = self.generations().filter(|(id, _)| known.directories.contains(*id));
        let leads = listed.filter_map(|(id, held)| held.checked_sub(*known.generations.get(id)?));
        match leads.max() {
            _ if is_restored => LogHistory::AheadOfTree,
            Some(..=0) => LogHistory::Closed,
            // A stop may come between the write to the directory and the write to the tree.
            Some(1) | None => LogHistory::Recovered,
            Some(2..) => LogHistory::AheadOfTree,
        }
    }

    /// All logs, and the replicas of `broker_id` that have none.
    fn describe(
        &self,
        image: &MetadataImage,
        broker_id: BrokerId,
        history: LogHistory,
    ) -> BTreeMap<TopicPartition, LogAtStart> {
        let in_doubt = if history == LogHistory::Closed { LogHistory::Recovered } else { history };
        let mut found = BTreeMap::new();
        for (name, kept) in &self.logs {
            let in_tree = || image.topic(&name.topic).map(|topic| topic.id);
            let Some(topic_id) = kept.topic_id.or_else(in_tree) else { continue };
            let id = kept.log.dir().id();
            let directory =
                self.directories.get(&id).map(|g| DirectoryVersion { id, generation: *g });
            let history = if kept.was_clean { history } else { in_doubt };
            let log = LogAtStart { topic_id, history, leader_epoch: kept.leader_epoch, directory };
            found.insert(name.clone(), log);
        }
        for topic in image.topics.values() {
            for (number, partition) in (0_i32..).zip(&topic.partitions) {
                if partition.replicas.contains(&broker_id) {
                    let name = TopicPartition::new(topic.name.clone(), number);
                    found.entry(name).or_insert(LogAtStart::without_log(topic.id, in_doubt));
                }
            }
        }
        found
    }

    fn is_in(&self, name: &TopicPartition, directories: &BTreeSet<Uuid>) -> bool {
        self.logs.get(name).is_some_and(|kept| directories.contains(&kept.log.dir().id()))
    }
}

/// A partition with this broker in its ISR or ELR.
struct Promise {
    partition: TopicPartition,
    found: Found,
    /// No other broker has a replica.
    is_alone: bool,
}

/// What is known of logs that this broker had and no longer has.
#[derive(Clone, Copy)]
struct Loss<'a> {
    known: &'a BrokerDirectories,
    kept: &'a KeptLogs,
    image: &'a MetadataImage,
    is_tree_old: bool,
}

impl Loss<'_> {
    fn awaited(self, name: &TopicPartition, leader_epoch: i32) -> AwaitedLog {
        let Self { known, kept, image, is_tree_old } = self;
        let mut directories = known.generations.clone();
        directories.retain(|id, last| {
            let last = *last;
            known.directories.contains(id)
                && kept.directories.get(id).is_none_or(|held| *held < last)
        });
        let ends = image.topic(&name.topic).and_then(|topic| known.last_ends.get(&topic.id));
        let end = ends.and_then(|ends| ends.get(&name.partition)).copied();
        AwaitedLog { leader_epoch, directories, end: end.filter(|_| !is_tree_old) }
    }
}

/// What happens to this broker's ISR membership if no other replica is in sync or eligible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastMember {
    /// It stays, unless an eligible replica is alive: the records still exist, although they cannot
    /// be read now.
    Stays,
    /// It stays if no other replica is eligible, but is replaced by an eligible one, which may have
    /// records that this broker has lost.
    GivesWay,
    /// It ends: the records are lost. Only an unclean election can give the partition a leader.
    Leaves,
}

pub struct Resignation {
    pub client: Client,
    pub broker_id: BrokerId,
}

impl Resignation {
    /// Leaves the ISRs of partitions whose logs are missing, unreadable, incomplete or older than
    /// recorded, and lets missing records be fetched again if other replicas have them. Also leaves
    /// the ISRs of logs that were not closed cleanly, for topics for which `is_acked_from_memory`
    /// holds: such a log may have lost records that were acknowledged before they were on disk.
    ///
    /// Call it at startup, before this broker registers and after any earlier process's
    /// registration has ended: a leader that remembers the earlier process's position would add
    /// this broker to the ISR again. Returns what is known of each replica.
    pub(crate) async fn leave_lost(
        &self,
        kept: &KeptLogs,
        image: &MetadataImage,
        peers: &Peers,
        is_acked_from_memory: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<TopicPartition, LogAtStart>, CoordinationClientError> {
        let found = self.client.get(&BrokerDirectories::path(self.broker_id)).await?;
        let found_at = found.as_ref().map_or(Zxid(0), |(_, stat)| stat.mzxid);
        let is_restored = found.is_some() && is_of_earlier_ensemble(found_at, image);
        let known = found.and_then(|(data, _)| BrokerDirectories::decode(&data).ok());
        let known = known.unwrap_or_default();
        let is_one_gone = known.directories.iter().any(|id| !kept.directories.contains_key(id));
        let outdated = kept.outdated(&known);
        let history = kept.history(&known, is_restored);
        let is_tree_old = history == LogHistory::AheadOfTree;
        if is_tree_old {
            self.note_restore(found_at, image).await?;
        }
        let loss = Loss { known: &known, kept, image, is_tree_old };
        let promised = self.promised(image, kept);
        let those = |is_meant: &dyn Fn(&Promise) -> bool| -> Vec<TopicPartition> {
            let meant = promised.iter().filter(|promise| is_meant(promise));
            meant.map(|promise| promise.partition.clone()).collect()
        };
        if !outdated.is_empty() {
            self.leave_outdated(&promised, |name| kept.is_in(name, &outdated), loss).await?;
        }
        // They may be old copies, but one damaged file must not leave a partition without a leader.
        self.leave(
            those(&|promise| kept.is_in(&promise.partition, &kept.undated)),
            LastMember::GivesWay,
        )
        .await?;
        if image.remote.owner.is_some() {
            let may_lack_end = |name: &TopicPartition| {
                let missing = kept.logs.get(name).map(|kept| kept.log.damage().missing_offsets());
                kept.is_in(name, &outdated)
                    || kept.is_in(name, &kept.undated)
                    || missing.iter().flatten().any(|range| range.first == range.next)
            };
            self.mark_unclean(those(&|promise| {
                promise.is_alone && may_lack_end(&promise.partition)
            }))
            .await?;
        }
        sole_replicas::accept_losses(kept, those(&|it| it.is_alone), &outdated).await;
        let unreadable = those(&|promise| promise.found == Found::Unreadable);
        if !unreadable.is_empty() {
            let count = unreadable.len();
            warn!(count, "logs cannot be read: leaving their ISRs");
            self.leave(unreadable, LastMember::Stays).await?;
        }
        let mut unsure = those(&|promise| promise.found == Found::Recovered);
        let names: BTreeSet<&str> = unsure.iter().map(|name| &*name.topic).collect();
        let names: BTreeSet<String> =
            names.into_iter().filter(|name| is_acked_from_memory(name)).map(Into::into).collect();
        unsure.retain(|name| names.contains(&*name.topic));
        if !unsure.is_empty() {
            let count = unsure.len();
            warn!(count, "the ends of logs may be lost: leaving their ISRs");
            self.leave(unsure, LastMember::GivesWay).await?;
        }
        let nowhere = those(&|promise| promise.found == Found::Nowhere);
        if !nowhere.is_empty() {
            let count = nowhere.len();
            // An old tree may assign partitions here that have since moved to other brokers.
            if is_one_gone || !outdated.is_empty() || is_tree_old {
                warn!(count, "logs are gone: leaving their ISRs");
                self.leave_awaiting(nowhere, loss).await?;
            } else if kept.names_are_safe {
                // Otherwise a log that had just been created may have no folder, and no records.
                warn!(count, "logs are gone: leaving their ISRs");
                self.leave(nowhere, LastMember::GivesWay).await?;
            }
        }
        let incomplete = those(&|promise| promise.found == Found::Incomplete);
        self.leave(incomplete, LastMember::GivesWay).await?;
        let disbelieved = self.refetch_false_epochs(kept, image, is_tree_old).await?;
        await_gaps(kept, image, peers).await;
        self.refetch_missing(kept, image).await?;
        self.refetch_outdated(kept, &outdated, image).await?;
        let mut found = kept.describe(image, self.broker_id, history);
        for log in disbelieved {
            let at_start = found.entry(log.topic_partition().clone());
            at_start.and_modify(|found| found.leader_epoch = log.latest_leader_epoch());
        }
        Ok(found)
    }

    /// Suspends deletions in the whole cluster, unless brokers that kept running have written back
    /// the configs since `recorded_at`, the last time that the tree heard of this broker.
    async fn note_restore(
        &self,
        recorded_at: Zxid,
        image: &MetadataImage,
    ) -> Result<(), CoordinationClientError> {
        let repair = self.client.exists(TreeHistory::PATH).await?;
        // A backup may hold the mark of a repair after an earlier restore.
        let is_current = |at: Zxid| at > recorded_at && !is_of_earlier_ensemble(at, image);
        if repair.is_some_and(|stat| is_current(stat.mzxid)) {
            return Ok(());
        }
        error!(
            zxid = image.zxid.0,
            "the coordinator's tree is older than this broker's logs, as after a restore from a \
             backup: partitions without a leader wait for all their replicas, and nothing is \
             deleted until you have checked the configs and removed {RESTORED_PATH}"
        );
        match self.client.exists(RESTORED_PATH).await? {
            // A mark from the backup would vouch for the backup's registrations.
            Some(mark) if mark.mzxid <= recorded_at => {
                put(&self.client, RESTORED_PATH, Vec::new()).await.map(drop)
            }
            Some(_) => Ok(()),
            None => self.client.ensure(RESTORED_PATH).await,
        }
    }

    /// Leaves these ISRs even as their last member, and notes which logs they await.
    async fn leave_awaiting(
        &self,
        partitions: Vec<TopicPartition>,
        loss: Loss<'_>,
    ) -> Result<(), CoordinationClientError> {
        let leave = async |name: TopicPartition| {
            let path = PartitionState::path(&name.topic, name.partition);
            let state = self.client.get(&path).await?;
            let state = state.and_then(|(data, _)| PartitionState::decode(&data).ok());
            let left = state.and_then(|s| state_without(&s, self.broker_id, LastMember::Leaves));
            if let Some(left) = left.filter(|left| left.isr.is_empty() && left.elr.is_empty()) {
                let awaited = loss.awaited(&name, left.leader_epoch).encode();
                put(&self.client, &AwaitedLog::path(&name.topic, name.partition), awaited).await?;
            }
            self.leave_one(name, LastMember::Leaves).await.map(drop)
        };
        let leaving = partitions.into_iter().map(|name| Ok(leave(name)));
        stream::iter(leaving).try_buffer_unordered(WRITES_UNDER_WAY_MAX).try_collect().await
    }

    /// Leaves the ISRs of partitions in outdated directories, unless there is no other replica. The
    /// last member leaves too, since other replicas may have records that are missing here.
    async fn leave_outdated(
        &self,
        promised: &[Promise],
        is_outdated: impl Fn(&TopicPartition) -> bool,
        loss: Loss<'_>,
    ) -> Result<(), CoordinationClientError> {
        let outdated = promised.iter().filter(|promise| is_outdated(&promise.partition));
        let (alone, shared): (Vec<_>, Vec<_>) = outdated.partition(|promise| promise.is_alone);
        error!(
            partitions = shared.len(),
            without_other_replicas = alone.len(),
            "a log directory is older than when this broker used it last, such as a restored \
             backup: leaving the ISRs of its partitions, so that newer replicas lead. Partitions \
             without another replica are served as they are, without the records written since, \
             unless a bucket has them. A partition without a leader then needs its newest replica \
             back, or \"ottla topics elect --unclean\""
        );
        let shared = shared.into_iter().map(|promise| promise.partition.clone());
        self.leave_awaiting(shared.collect(), loss).await
    }

    /// Makes the next election of these partitions count as unclean, so that their only replicas
    /// take the records that they lack from the backup.
    async fn mark_unclean(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<(), CoordinationClientError> {
        let mark = async |name: TopicPartition| {
            let path = PartitionState::path(&name.topic, name.partition);
            while let Some((data, stat)) = self.client.get(&path).await?
                && let Ok(mut state) = PartitionState::decode(&data)
            {
                state.unclean_epoch = Some(state.leader_epoch + 1);
                match self.client.set(&path, state.encode(), Some(stat.version)).await {
                    Err(error)
                        if matches!(
                            error.refusal(),
                            Some(CoordinationError::BadVersion { .. })
                        ) => {}
                    written => return written.map(drop),
                }
            }
            Ok(())
        };
        let marking = partitions.into_iter().map(|name| Ok(mark(name)));
        stream::iter(marking).try_buffer_unordered(WRITES_UNDER_WAY_MAX).try_collect().await
    }

    /// The partitions with this broker in their ISR or ELR, and the condition of their logs.
    fn promised(&self, image: &MetadataImage, kept: &KeptLogs) -> Vec<Promise> {
        let mut promised = Vec::new();
        for topic in image.topics.values() {
            for (number, partition) in (0_i32..).zip(&topic.partitions) {
                if partition.isr.iter().chain(&partition.elr).any(|id| *id == self.broker_id) {
                    let name = TopicPartition::new(topic.name.clone(), number);
                    let held_id = kept.logs.get(&name).and_then(|kept| kept.topic_id);
                    if ownership(image, self.broker_id, &name, held_id) == Ownership::Unknown {
                        // The tree is in doubt, not the log.
                        continue;
                    }
                    let found = kept.find(&name, topic.id);
                    let is_alone = partition.replicas == [self.broker_id];
                    promised.push(Promise { partition: name, found, is_alone });
                }
            }
        }
        promised
    }

    /// Leaves the ISRs of these partitions and ends their leaderships. Returns the partitions to
    /// leave later, once an eligible replica is alive.
    pub async fn leave(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        last: LastMember,
    ) -> Result<Vec<TopicPartition>, CoordinationClientError> {
        let leaving = partitions.into_iter().map(|name| Ok(self.leave_one(name, last)));
        let leaving = stream::iter(leaving).try_buffer_unordered(WRITES_UNDER_WAY_MAX);
        leaving.try_filter_map(async |waits| Ok(waits)).try_collect().await
    }

    /// Returns the partition if this broker has to leave it later.
    async fn leave_one(
        &self,
        name: TopicPartition,
        last: LastMember,
    ) -> Result<Option<TopicPartition>, CoordinationClientError> {
        let path = PartitionState::path(&name.topic, name.partition);
        loop {
            let Some((data, stat)) = self.client.get(&path).await? else { return Ok(None) };
            let Ok(state) = PartitionState::decode(&data) else { return Ok(None) };
            let Some(mut left) = state_without(&state, self.broker_id, last) else {
                return Ok(None);
            };
            if last == LastMember::Stays
                && left.isr.is_empty()
                && !self.any_registered(&left.elr).await?
            {
                return Ok(Some(name));
            }
            // A topic that is created again under the same name has the same versions.
            let same = Op::Check { path: path.clone(), version: None, czxid: Some(stat.czxid) };
            let mut ops = vec![same];
            if let Some(leader) = left.leader {
                match self.registration_check(leader, stat.mzxid).await? {
                    Some(check) => ops.push(check),
                    // The leader has restarted since its election: the controller has to elect
                    // again.
                    None => (left.leader, left.leader_epoch) = (None, left.leader_epoch + 1),
                }
            }
            let (data, version) = (left.encode(), Some(stat.version));
            ops.push(Op::SetData { path: path.clone(), data, version });
            match self.client.multi(ops).await {
                Ok(_) => {
                    warn!(partition = %name, "left the ISR");
                    return Ok(None);
                }
                // Lost a race, or the result is unknown: read the state again.
                Err(CoordinationClientError::Unknown) => {}
                Err(error) => match error.refusal_in_multi() {
                    Some(
                        CoordinationError::BadVersion { .. } | CoordinationError::NoNode { .. },
                    ) => {}
                    _ => return Err(error),
                },
            }
        }
    }

    /// Whether any of these brokers is registered.
    async fn any_registered(&self, brokers: &[BrokerId]) -> Result<bool, CoordinationClientError> {
        for broker in brokers {
            if self.client.exists(&BrokerRegistration::path(*broker)).await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A check that the leader still has the registration with which it was elected, at
    /// `elected_at` or before; `None` if it does not.
    async fn registration_check(
        &self,
        leader: BrokerId,
        elected_at: Zxid,
    ) -> Result<Option<Op>, CoordinationClientError> {
        let path = BrokerRegistration::path(leader);
        let found = self.client.exists(&path).await?;
        let czxid = found.map(|stat| stat.czxid).filter(|czxid| *czxid <= elected_at);
        Ok(czxid.map(|czxid| Op::Check { path, version: None, czxid: Some(czxid) }))
    }
}

/// The partition's state without the broker; `None` if nothing changes.
fn state_without(
    state: &PartitionState,
    broker_id: BrokerId,
    last: LastMember,
) -> Option<PartitionState> {
    let without = |ids: &[BrokerId]| -> Vec<BrokerId> {
        ids.iter().copied().filter(|id| *id != broker_id).collect()
    };
    let (isr, elr) = (without(&state.isr), without(&state.elr));
    if last != LastMember::Leaves && isr.is_empty() && elr.is_empty() {
        return None;
    }
    let leads = state.leader == Some(broker_id);
    let left = PartitionState {
        leader: state.leader.filter(|_| !leads),
        leader_epoch: state.leader_epoch + i32::from(leads),
        isr,
        elr,
        ..state.clone()
    };
    (left != *state).then_some(left)
}

/// An ensemble that is made from a backup or a survivor adds [`ZXID_STEP`] to its zxid.
fn is_of_earlier_ensemble(zxid: Zxid, image: &MetadataImage) -> bool {
    image.zxid.0.abs_diff(zxid.0) > ZXID_STEP / 2
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
    use ottla_storage::log_manager::LogManagerConfig;

    /// A disk that fails to read the files of one partition.
    #[derive(Debug)]
    struct BadSector;

    impl FaultHook for BadSector {
        fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
            match operation == FileOperation::Open && path.to_string_lossy().contains("bad-0") {
                true => Verdict::Fail(rustix::io::Errno::IO.into()),
                false => Verdict::Proceed,
            }
        }
    }

    #[test]
    fn a_log_that_cannot_be_read_is_not_taken_for_lost() {
        let folder = ottla_testing::folder();
        let open = |file_system: FileSystem| {
            let config = LogManagerConfig::new(vec![folder.path().to_owned()], BrokerId(1));
            LogManager::open(LogManagerConfig { file_system, ..config }, 0).unwrap()
        };
        let (id, bad) = (Uuid([1; 16]), TopicPartition::new("bad", 0));
        let logs = open(FileSystem::default());
        logs.get_or_create(&bad, id, Arc::default(), 0).unwrap();
        let whole = KeptLogs::of(&logs);
        assert_eq!(whole.find(&bad, id), Found::Recovered, "this is its first run");
        assert_eq!(whole.find(&bad, Uuid([2; 16])), Found::Nowhere);
        assert_eq!(whole.find(&TopicPartition::new("new", 0), id), Found::Nowhere);
        logs.close(0);
        drop(logs);
        let logs = open(FileSystem::default());
        assert_eq!(KeptLogs::of(&logs).find(&bad, id), Found::Whole);
        logs.close(0);
        drop(logs);
        let kept = KeptLogs::of(&open(FileSystem::with_hook(Arc::new(BadSector))));
        assert_eq!(kept.find(&bad, id), Found::Unreadable);
        assert_eq!(kept.directories, whole.directories, "the directory is there");
    }

    fn state(leader: Option<i32>, isr: &[i32], elr: &[i32]) -> PartitionState {
        let ids = |numbers: &[i32]| numbers.iter().copied().map(BrokerId).collect();
        PartitionState {
            leader: leader.map(BrokerId),
            leader_epoch: 4,
            isr: ids(isr),
            elr: ids(elr),
            ..PartitionState::default()
        }
    }

    fn without_one(state: &PartitionState, last: LastMember) -> Option<PartitionState> {
        state_without(state, BrokerId(1), last)
    }

    #[test]
    fn a_leader_leaves_with_its_leadership() {
        let left = without_one(&state(Some(1), &[1, 2], &[]), LastMember::Stays).unwrap();
        assert_eq!(left, PartitionState { leader_epoch: 5, ..state(None, &[2], &[]) });
    }

    #[test]
    fn a_follower_leaves_the_isr_and_the_eligible_ones_and_the_leader_goes_on() {
        let left = without_one(&state(Some(2), &[2, 1], &[]), LastMember::Leaves);
        assert_eq!(left, Some(state(Some(2), &[2], &[])));
        let left = without_one(&state(Some(2), &[2], &[1, 3]), LastMember::Leaves);
        assert_eq!(left, Some(state(Some(2), &[2], &[3])));
        assert_eq!(without_one(&state(Some(2), &[2], &[3]), LastMember::Leaves), None);
    }

    #[test]
    fn the_last_member_makes_way_for_an_eligible_replica() {
        let left = without_one(&state(Some(1), &[1], &[2, 3]), LastMember::Stays).unwrap();
        assert_eq!(left, PartitionState { leader_epoch: 5, ..state(None, &[], &[2, 3]) });
        assert_eq!(without_one(&state(None, &[], &[1]), LastMember::Stays), None);
    }

    #[test]
    fn the_last_member_leaves_only_if_the_records_are_gone() {
        let alone = state(Some(1), &[1], &[]);
        assert_eq!(without_one(&alone, LastMember::Stays), None);
        let left = without_one(&alone, LastMember::Leaves).unwrap();
        assert_eq!(left, PartitionState { leader_epoch: 5, ..state(None, &[], &[]) });
    }
}
