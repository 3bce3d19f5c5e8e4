//! Repairs the replicas in which a read, a scrub or the start has found damage, with batches from
//! the other replicas. A replica keeps its role meanwhile, unless the controller moves the leader.

mod copy_request;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::TopicAssignment;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::TopicPartition;
use ottla_common::{panics, tasks};
use ottla_diagnostics::scrub::DamageReport;
use ottla_metadata::watcher::ImageHandle;
use ottla_storage::log::Log;
use ottla_storage::log::damage::{DamagedRange, Obstacle};
use ottla_storage::log_manager::LogManager;
use ottla_storage::repair::{CopiedBatches, WantedBatches, repair_log, resolve_transactions};
use tokio::runtime::Handle;
use tokio::time::MissedTickBehavior;
use tracing::{debug, warn};

use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use crate::replication::rules::repair::{Refusal, awaited_source, sources};
pub(crate) use copy_request::CopyRequest;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);
const CONCURRENT_REPAIRS_MAX: usize = 4;

/// Before the logs are served: those with other replicas wait for the batches that the start has
/// found damaged or missing. For the others these count as lost.
pub(crate) async fn await_copies(
    logs: &LogManager,
    client: &Client,
) -> Result<(), CoordinationClientError> {
    for log in logs.logs().into_iter().filter(|log| !log.damage().missing_offsets().is_empty()) {
        let name = log.topic_partition();
        let found = client.get(&TopicAssignment::path(&name.topic)).await?;
        let topic = found.and_then(|(data, _)| TopicAssignment::decode(&data).ok());
        let topic = topic.filter(|topic| Some(topic.topic_id) == log.topic_id());
        let number = usize::try_from(name.partition).unwrap_or(usize::MAX);
        match topic.and_then(|topic| Some(topic.partitions.get(number)?.replicas.len())) {
            Some(2..) => log.damage().await_repair(),
            Some(_) => {
                let name = name.clone();
                let skip = move || log.damage().skip_lost_start(wall_time_ms());
                if let Some(Err(error)) = panics::propagate(tasks::spawn_blocking(skip).await) {
                    warn!(partition = %name, %error, "cannot start behind lost records");
                }
            }
            None => {}
        }
    }
    Ok(())
}

pub(crate) fn damage_of(logs: &LogManager, name: &TopicPartition) -> Vec<DamageReport> {
    let report = |DamagedRange { file, offsets, obstacle }| DamageReport {
        topic: name.topic.to_string(),
        partition: name.partition,
        file: file.display().to_string(),
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        is_beyond_repair: obstacle.as_ref().is_some_and(|obstacle| obstacle.lost_until.is_some()),
        obstacle: obstacle.map(|obstacle| obstacle.reason),
    };
    logs.any_log(name).into_iter().flat_map(|log| log.damage().ranges()).map(report).collect()
}

/// Whether the log has damage, or may have, at which no repair has failed yet.
pub(super) fn has_new_damage(log: &Log) -> bool {
    log.damage().is_suspect() || log.damage().ranges().iter().any(|range| range.obstacle.is_none())
}

/// The last repair of a replica.
#[derive(Clone, Copy)]
struct Attempt {
    ended: Instant,
    /// No attempt follows sooner, so that suspicions cannot keep a disk busy.
    took: Duration,
    /// Unless there is new damage.
    pause: Duration,
}

impl Attempt {
    fn is_recent(self) -> bool {
        self.ended.elapsed() < self.took + 2 * RETRY_PAUSE_MAX
    }

    fn is_due(self, is_new: bool) -> bool {
        self.ended.elapsed() >= if is_new { self.took } else { self.took.max(self.pause) }
    }
}

pub(crate) struct Repairs {
    pub peers: Peers,
    pub image: ImageHandle,
    pub replicas: Arc<ReplicaManager>,
    pub metrics: Arc<Metrics>,
    pub shutdown: Shutdown,
}

impl Repairs {
    pub(crate) async fn run(self: Arc<Self>) {
        let mut attempts: BTreeMap<TopicPartition, Attempt> = BTreeMap::new();
        let (mut running, mut begun) = (FuturesUnordered::new(), BTreeSet::new());
        let mut queue: Vec<Arc<Partition>> = Vec::new();
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = self.shutdown.stopped() => return,
                _ = looks.tick(), if queue.is_empty() => {
                    attempts.retain(|_, last| last.is_recent());
                    queue = self.due(&attempts);
                    queue.retain(|partition| !begun.contains(partition.topic_partition()));
                }
                Some((name, took)) = running.next() => {
                    begun.remove(&name);
                    let pause = attempts.get(&name).map_or(LOOK_INTERVAL, |last| 2 * last.pause);
                    let pause = pause.min(RETRY_PAUSE_MAX);
                    attempts.insert(name, Attempt { ended: Instant::now(), took, pause });
                }
            }
            while running.len() < CONCURRENT_REPAIRS_MAX
                && let Some(partition) = queue.pop()
            {
                begun.insert(partition.topic_partition().clone());
                running.push(Arc::clone(&self).attempt(partition));
            }
        }
    }

    fn due(&self, attempts: &BTreeMap<TopicPartition, Attempt>) -> Vec<Arc<Partition>> {
        let mut due = self.replicas.all();
        due.retain(|partition| {
            let (log, name) = (partition.log().local(), partition.topic_partition());
            let is_new = || {
                has_new_damage(&log)
                    || log.damage().unresolved().can_be_resolved() && !log.damage().is_damaged()
            };
            log.damage().needs_repair()
                && !partition.log().is_stalled()
                && attempts.get(name).is_none_or(|last| last.is_due(is_new()))
        });
        due
    }

    async fn attempt(self: Arc<Self>, partition: Arc<Partition>) -> (TopicPartition, Duration) {
        let (name, began) = (partition.topic_partition().clone(), Instant::now());
        let runtime = Handle::current();
        panics::propagate(tasks::spawn_blocking(move || self.repair(&partition, &runtime)).await);
        (name, began.elapsed())
    }

    fn repair(&self, partition: &Partition, runtime: &Handle) {
        let log = partition.log().local();
        let source = |wanted: &WantedBatches| {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = self.shutdown.stopped() => Err(Obstacle::temporary("the broker stops")),
                    copied = self.copy(partition, &log, wanted) => copied,
                }
            })
        };
        let pace = |step| {
            std::thread::sleep(log.dir().client_delay().pause_after_read(step, Instant::now()));
            !self.shutdown.is_stopping()
        };
        let before = log.damage().ranges();
        self.metrics.repaired_ranges.add(repair_log(&log, &source, &pace, wall_time_ms()) as u64);
        // Until an election has compared the logs, another one may have the missing records.
        if (partition.is_leader() || partition.follows().is_some())
            && let Err(error) = resolve_transactions(&log, &pace, wall_time_ms())
        {
            debug!(partition = %log.topic_partition(), %error, "cannot put back lost markers yet");
        }
        let is_news = |range: &DamagedRange| range.obstacle.is_some() && !before.contains(range);
        if let Some(range) = log.damage().ranges().into_iter().find(is_news) {
            warn!("{} {range}", partition.topic_partition());
        }
    }

    async fn copy(
        &self,
        partition: &Partition,
        log: &Log,
        wanted: &WantedBatches,
    ) -> Result<CopiedBatches, Obstacle> {
        let (request, image) = (CopyRequest::new(partition, log, wanted), self.image.load());
        let topic = image.topic_by_id(partition.topic_id());
        let state = topic.and_then(|topic| topic.partition(partition.topic_partition().partition));
        let state = state.ok_or_else(|| Obstacle::temporary("its other replicas are not known"))?;
        let (mut refusals, mut lost) = (Vec::new(), request.records.first_offsets.clone());
        for id in sources(state, self.peers.own_id()) {
            match request.send(&self.peers, id).await {
                Ok(copied) => return Ok(copied),
                Err(refused) => {
                    refusals.push((id, refused.reason));
                    lost.end = lost.end.min(refused.end_offset);
                }
            }
        }
        let awaited = awaited_source(state, &refusals, partition.replica().allows_loss());
        let reason = match awaited {
            None if lost == wanted.offsets => "no replica has an intact copy".to_owned(),
            None => format!("no replica has an intact copy of {} to {}", lost.start, lost.end - 1),
            Some((id, Refusal::Absent)) => format!("broker {id} lacks these offsets"),
            Some((id, _)) => format!("its repair waits for broker {id}"),
        };
        Err(Obstacle { lost_until: awaited.is_none().then_some(lost.end), reason })
    }
}
