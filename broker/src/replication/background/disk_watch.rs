//! Watches the disks of this broker, and reports those that hang, are slow or are full in an
//! ephemeral znode. The controller then moves their leaders to replicas on better disks.
//!
//! The watchdog has a thread of its own, because a disk that hangs may hold the runtime's workers.
//! If it holds all of them, the broker's session expires, and its leaders move for that reason.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ottla_common::cluster_tree::{DiskCondition, DiskReport, TroubledDisk};
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::{BrokerEpoch, BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::watcher::{ImageHandle, Newest};
use ottla_storage::dir::log_dirs::LogDir;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{debug, error};

use super::reports::{LISTED_PARTITIONS_MAX, publish};
use crate::replication::replica_manager::ReplicaManager;

const LOOKS_PER_TIMEOUT: u64 = 24;
const LOOK_INTERVAL_MAX_MS: u64 = 250;

pub(crate) struct DiskWatch {
    pub client: Client,
    pub broker_id: BrokerId,
    pub broker_epoch: watch::Receiver<Option<BrokerEpoch>>,
    pub newest: ImageHandle<Newest>,
    pub replicas: Arc<ReplicaManager>,
    /// `log.dir.stall.timeout.ms`.
    pub timeout_ms: u64,
}

impl DiskWatch {
    pub(crate) fn start(self, background: &Shutdown) {
        let watchdog = Watchdog {
            broker_id: self.broker_id,
            newest: self.newest.clone(),
            replicas: Arc::downgrade(&self.replicas),
            timeout_ms: self.timeout_ms,
            runtime: Handle::current(),
        };
        let (interval, shutdown) = (self.interval(), background.clone());
        let thread = std::thread::Builder::new().name("disk-watchdog".to_owned());
        let guard = background.panics().guard();
        if let Err(error) = thread.spawn(move || guard.run(|| watchdog.run(interval, &shutdown))) {
            error!(%error, "cannot start a thread: disks that hang will not be noticed");
        }
        let shutdown = background.clone();
        background.spawn(async move {
            shutdown.run_until_stopped(self.keep_reporting()).await;
        });
    }

    fn interval(&self) -> Duration {
        Duration::from_millis((self.timeout_ms / LOOKS_PER_TIMEOUT).min(LOOK_INTERVAL_MAX_MS))
    }

    async fn keep_reporting(&self) {
        loop {
            tokio::time::sleep(self.interval()).await;
            if let Err(error) = self.report().await {
                debug!(%error, "cannot report the condition of the disks yet");
            }
        }
    }

    /// Brings the report in the tree up to date.
    async fn report(&self) -> Result<(), CoordinationClientError> {
        let Some(broker_epoch) = *self.broker_epoch.borrow() else { return Ok(()) };
        let image = self.newest.load();
        let disks = self.troubled_disks(&image);
        let wanted = (!disks.is_empty()).then(|| DiskReport::new(broker_epoch, disks));
        if wanted.as_ref() == image.log_reports.disks.get(&self.broker_id).map(|held| &**held) {
            return Ok(());
        }
        let path = DiskReport::path(self.broker_id);
        publish(&self.client, &self.newest, &path, wanted.map(|report| report.encode())).await
    }

    fn troubled_disks(&self, image: &MetadataImage) -> Vec<TroubledDisk> {
        let dirs = self.replicas.logs().dirs();
        // A broker that cannot apply images fails the partitions on its other disks too.
        let concerns_all = dirs.len() == 1 || self.replicas.applying().age_ms() >= self.timeout_ms;
        let describe = |dir: &Arc<LogDir>| {
            let condition = match dir.health().condition() {
                DiskCondition::Healthy => return None,
                // It matters only in comparison with other brokers.
                DiskCondition::Slow if image.brokers.len() == 1 => return None,
                condition => condition,
            };
            let partitions = if concerns_all { None } else { self.partitions_in(dir) };
            Some(TroubledDisk { condition, partitions })
        };
        dirs.iter().filter(|dir| dir.offline_reason().is_none()).filter_map(describe).collect()
    }

    /// `None`, which names all replicas, if there are too many to list.
    fn partitions_in(&self, dir: &Arc<LogDir>) -> Option<BTreeMap<TopicId, BTreeSet<i32>>> {
        let all = self.replicas.all();
        if all.len() > LISTED_PARTITIONS_MAX {
            return None;
        }
        let mut listed: BTreeMap<TopicId, BTreeSet<i32>> = BTreeMap::new();
        for partition in
            all.iter().filter(|partition| Arc::ptr_eq(partition.log().local().dir(), dir))
        {
            let number = partition.topic_partition().partition;
            listed.entry(partition.topic_id()).or_default().insert(number);
        }
        Some(listed)
    }
}

struct Watchdog {
    broker_id: BrokerId,
    newest: ImageHandle<Newest>,
    replicas: Weak<ReplicaManager>,
    timeout_ms: u64,
    runtime: Handle,
}

impl Watchdog {
    fn run(&self, interval: Duration, shutdown: &Shutdown) {
        let mut looked_at = Instant::now();
        loop {
            std::thread::sleep(interval);
            if shutdown.is_stopping() {
                return;
            }
            let Some(replicas) = self.replicas.upgrade() else { return };
            // The time for which the whole process was suspended is not the disk's fault.
            let elapsed = std::mem::replace(&mut looked_at, Instant::now()).elapsed();
            let elapsed_ms = u64::try_from(elapsed.min(interval * 2).as_millis()).unwrap_or(0);
            self.look(&replicas, elapsed_ms);
        }
    }

    fn look(&self, replicas: &ReplicaManager, elapsed_ms: u64) {
        let image = self.newest.load();
        let is_probe_asked = image.log_reports.disks.keys().any(|id| *id != self.broker_id);
        let dirs = replicas.logs().dirs();
        dirs.iter().for_each(|dir| dir.examine(elapsed_ms, self.timeout_ms, is_probe_asked));
        replicas.applying().advance(elapsed_ms);
        if dirs.iter().any(|dir| dir.health().is_late()) {
            // The worker that waits for the disk may be the one that watched sockets and timers. A
            // new task wakes a sleeping worker, which takes that over.
            let _in_runtime = self.runtime.enter();
            tasks::spawn(async {});
        }
    }
}
