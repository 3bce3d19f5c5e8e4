//! Runs `retention.groups` and `retention.min.ms`. The rules are in `ottla_retention`.
//!
//! `holds` asks the groups' coordinators, where `offsets` answers, and gives the answers to the
//! logs. `disk` watches one log directory and asks the `leaders` for room, where `early` deletes.
//! `figures` measures what is kept, and `space` accounts for each disk.

mod disk;
mod early;
mod figures;
mod holds;
mod leaders;
pub(crate) mod offsets;
pub(crate) mod space;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::shutdown::Shutdown;
use ottla_common::types::TopicId;
use ottla_common::{panics, tasks};
use ottla_diagnostics::losses::HoldWarning;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::peers::{Peers, Purpose};
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use early::EarlyDeletion;
use figures::Figures;
use offsets::GroupOffsets;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);

type Partitions = Arc<[Arc<Partition>]>;

pub(crate) struct RetentionWatch {
    pub offsets: GroupOffsets,
    pub early: EarlyDeletion,
    replicas: Arc<ReplicaManager>,
    /// The replicas that have either config. While there is none, all other tasks sleep.
    watched: watch::Sender<Partitions>,
    hold_warnings: Mutex<Vec<HoldWarning>>,
    figures: Mutex<Figures>,
    /// By log directory.
    problems: Mutex<BTreeMap<PathBuf, String>>,
}

impl RetentionWatch {
    pub(crate) fn new(replicas: Arc<ReplicaManager>, offsets: GroupOffsets) -> Self {
        Self {
            offsets,
            early: EarlyDeletion::new(replicas.clone()),
            replicas,
            watched: watch::Sender::default(),
            hold_warnings: Mutex::default(),
            figures: Mutex::default(),
            problems: Mutex::default(),
        }
    }

    /// Of the partitions that this broker leads.
    pub(crate) fn hold_warnings(&self) -> Vec<HoldWarning> {
        self.hold_warnings.lock().clone()
    }

    /// How far back the topics with `retention.min.ms` are complete, in the partitions that this
    /// broker leads.
    pub(crate) fn retained_ms(&self) -> BTreeMap<Arc<str>, u64> {
        self.figures.lock().retained_ms()
    }

    /// As a leader, since the broker's start.
    pub(crate) fn deleted_early_bytes(&self) -> u64 {
        self.early.deleted_bytes()
    }

    /// The disks that stay short.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.problems.lock().values().cloned().collect()
    }

    pub(crate) fn start(self: &Arc<Self>, peers: &Peers, background: &Shutdown) {
        for dir in self.replicas.logs().dirs() {
            spawn(
                background,
                disk::run(self.clone(), dir.clone(), peers.for_purpose(Purpose::Relief)),
            );
        }
        spawn(background, holds::run(self.clone(), peers.for_purpose(Purpose::Holds)));
        spawn(background, figures::run(self.clone()));
        spawn(background, self.clone().scan());
    }

    async fn scan(self: Arc<Self>) {
        loop {
            let replicas = self.replicas.clone();
            let has_either = |partition: &Arc<Partition>| {
                let config = partition.log().config();
                config.has_min_age() || !config.named_groups().is_empty()
            };
            let found = on_thread(move || replicas.all().into_iter().filter(has_either).collect());
            self.watched.send_replace(found.await.unwrap_or_default());
            sleep(SCAN_INTERVAL).await;
        }
    }

    /// The replicas for a task's next round. After a round without any, waits for some.
    async fn next_round(&self, is_idle: &mut bool) -> Partitions {
        let mut watched = self.watched.subscribe();
        let found = watched.wait_for(|all| !*is_idle || !all.is_empty()).await;
        let all = found.map(|all| all.clone()).unwrap_or_default();
        *is_idle = all.is_empty();
        all
    }
}

fn id_of(partition: &Partition) -> (TopicId, i32) {
    (partition.topic_id(), partition.topic_partition().partition)
}

fn spawn(background: &Shutdown, task: impl Future<Output = ()> + Send + 'static) {
    let shutdown = background.clone();
    background.spawn(async move {
        shutdown.run_until_stopped(task).await;
    });
}

/// `None` while the broker stops.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    panics::propagate(tasks::spawn_blocking(work).await)
}
