//! Maintains the record of this broker's log directories in the tree, `/brokers/directories/<id>`:
//! their IDs and a lower bound of each one's generation. At the next start, it shows whether a
//! directory is missing or was replaced by an older copy (see [`resignation`](super::resignation)).
//!
//! The tree is the coordinator's ZooKeeper-like store. A generation is a counter in a file of the
//! directory, so a restored copy has a lower one than the tree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::{BrokerDirectories, Endpoint, LogPosition, RegisteredLogDirs};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::panics;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, TopicId, TopicPartition, Uuid, Zxid};
use ottla_metadata::image::MetadataImage;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use tracing::debug;

/// How often generations advance. Copies of a running broker's directory are detected if they are
/// older than this. Each round costs a small write to every directory, and a write to the tree of
/// which all brokers are notified.
const INTERVAL: Duration = Duration::from_secs(60);

/// How far generations jump when the broker runs without a directory, or on an older copy of it.
/// If the real one comes back, it is then behind the record, and distinct from the copy.
const GENERATION_LEAP: i64 = 1000;

/// How many directories that the broker no longer has are remembered.
const RETIRED_MAX: usize = 64;

/// Keeps the record below the size limit of a znode.
const LAST_ENDS_MAX: usize = 15_000;

type LastEnds = BTreeMap<TopicId, BTreeMap<i32, LogPosition>>;

/// A log directory as the start found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DirectoryVersion {
    pub id: Uuid,
    pub generation: i64,
}

impl DirectoryVersion {
    /// Whether this is the directory that was recorded with the generation `last`, and not a copy.
    pub(super) fn continues(self, last: i64) -> bool {
        (last..last.saturating_add(GENERATION_LEAP)).contains(&self.generation)
    }
}

/// Where a log ends.
pub(super) fn position_of(log: &Log) -> LogPosition {
    let offset = log.log_end_offset();
    // Retention may have deleted the last record.
    let epoch = log.leader_epoch_for_offset(offset - 1).or_else(|| log.latest_leader_epoch());
    LogPosition { epoch: epoch.filter(|_| offset > 0).unwrap_or(-1), offset }
}

/// Sets a persistent node, or creates it. Returns the zxid of the write.
pub(super) async fn put(
    client: &Client,
    path: &str,
    data: Vec<u8>,
) -> Result<Zxid, CoordinationClientError> {
    match client.set(path, data.clone(), None).await {
        Err(CoordinationClientError::Refused(CoordinationError::NoNode { .. })) => {
            Ok(client.create(path, data, CreateMode::Persistent).await?.1.mzxid)
        }
        written => Ok(written?.mzxid),
    }
}

#[derive(Clone)]
pub(crate) struct DirectoryRecord {
    pub client: Client,
    pub broker_id: BrokerId,
    pub logs: Arc<LogManager>,
    /// Recorded with `rack` and `log_dirs`, since the record outlasts the registration.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    pub log_dirs: RegisteredLogDirs,
}

impl DirectoryRecord {
    /// Advances the generations of all directories: first in their files, then in the tree, so that
    /// a directory is never behind its record. Call it before the broker registers.
    pub(crate) async fn advance(&self) -> Result<(), CoordinationClientError> {
        self.write(LastEnds::new()).await
    }

    /// [`Self::advance`] for a broker that appends nothing any more. Also records where the logs
    /// end of which it is the last in-sync replica: if it loses them, another replica that has as
    /// much can take over.
    pub(crate) async fn record_stop(
        &self,
        image: &MetadataImage,
    ) -> Result<(), CoordinationClientError> {
        let mut last_ends = LastEnds::new();
        let last_end = |name: &TopicPartition| {
            let topic = image.topic(&name.topic)?;
            let partition = topic.partition(name.partition)?;
            let is_last = partition.isr == [self.broker_id] && partition.replicas.len() > 1;
            let log =
                self.logs.log(name).filter(|log| is_last && log.topic_id() == Some(topic.id))?;
            Some((topic.id, name.partition, position_of(&log)))
        };
        let logs = self.logs.logs();
        let ends = logs.iter().filter_map(|log| last_end(log.topic_partition()));
        for (topic_id, partition, end) in ends.take(LAST_ENDS_MAX) {
            last_ends.entry(topic_id).or_default().insert(partition, end);
        }
        self.write(last_ends).await
    }

    async fn write(&self, last_ends: LastEnds) -> Result<(), CoordinationClientError> {
        let path = BrokerDirectories::path(self.broker_id);
        let found = self.client.get(&path).await?;
        let known = found.and_then(|(data, _)| BrokerDirectories::decode(&data).ok());
        let BrokerDirectories { directories: before, mut generations, .. } =
            known.unwrap_or_default();
        let dirs = self.logs.dirs();
        let held: BTreeMap<Uuid, i64> =
            dirs.iter().map(|dir| (dir.id(), dir.generation().number())).collect();
        let mut directories: BTreeSet<Uuid> = held.keys().copied().collect();
        if self.logs.lacks_directory() {
            // Which directory is missing is unknown until it can be read again.
            directories.extend(&before);
        }
        for id in before.difference(&directories) {
            let generation = generations.entry(*id).or_default();
            *generation = generation.saturating_add(GENERATION_LEAP);
        }
        // All move to the same generation, which shows which of two directories was used last.
        let newest = generations.values().chain(held.values()).copied().max().unwrap_or(0);
        let is_behind = held.iter().any(|(id, held)| generations.get(id).is_some_and(|g| g > held));
        let floor = newest.saturating_add(if is_behind { GENERATION_LEAP } else { 0 });
        let floors: BTreeMap<Uuid, i64> = held.keys().map(|id| (*id, floor)).collect();
        let logs = self.logs.clone();
        let advanced = tokio::task::spawn_blocking(move || logs.advance_generations(&floors)).await;
        let advanced = panics::propagate(advanced);
        // A directory that cannot be written keeps its generation.
        generations.extend(advanced.unwrap_or_default().into_iter().filter(|(_, g)| *g > floor));
        let retired = generations.iter().filter(|(id, _)| !directories.contains(*id));
        let mut retired: Vec<(i64, Uuid)> = retired.map(|(id, g)| (*g, *id)).collect();
        retired.sort_unstable();
        for (_, id) in retired.iter().rev().skip(RETIRED_MAX) {
            generations.remove(id);
        }
        let mut record = BrokerDirectories::new(directories, generations);
        record.last_ends = last_ends;
        let address = |end: &Endpoint| (end.listener.clone(), (end.host.clone(), end.port));
        record.addresses = self.endpoints.iter().map(address).collect();
        record.rack.clone_from(&self.rack);
        record.log_dirs.clone_from(&self.log_dirs);
        put(&self.client, &path, record.encode()).await.map(drop)
    }

    /// Advances the generations periodically until shutdown.
    pub(crate) async fn run(self, shutdown: Shutdown) {
        loop {
            if shutdown.run_until_stopped(tokio::time::sleep(INTERVAL)).await.is_none() {
                return;
            }
            let Some(advanced) = shutdown.run_until_stopped(self.advance()).await else { return };
            if let Err(error) = advanced {
                debug!(%error, "the generations of the log directories are not on record yet");
            }
        }
    }
}
