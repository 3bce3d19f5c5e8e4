//! A group coordinator's question to a leader about its partitions, and the leader's answer. Both
//! are JSON in a tagged field of DescribeCluster.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_common::{panics, tasks};
use ottla_metadata::image::MetadataImage;
use ottla_protocol::additions::{LAG_TAG, json_field, json_of};
use ottla_protocol::messages::describe_cluster::DescribeClusterRequest;
use ottla_retention::position::RecordCount;
use ottla_retention::start_history::{LogReport, Miss};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::unread::count_records;
use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;

/// The threads that a disk can hold in each of the two steps of an answer.
const THREADS_MAX: usize = 2;
const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);
const COUNTS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long one answer reads batch headers. Later rounds count the rest.
const COUNTING_TIME_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(super) topic: String,
    pub(super) id: (TopicId, i32),
    /// No group needs the history of the offsets before this one.
    pub(super) lowest: i64,
    /// The offsets after which to count records, each unless the log still has the given end.
    pub(super) counts: BTreeMap<i64, Option<i64>>,
    /// From a follower, at which a consumer has missed records.
    pub(super) miss: Option<Miss>,
}

impl Probe {
    pub(super) fn new(name: &TopicPartition, topic_id: TopicId) -> Self {
        let (topic, id) = (name.topic.to_string(), (topic_id, name.partition));
        Self { topic, id, lowest: i64::MAX, counts: BTreeMap::new(), miss: None }
    }
}

/// Omits the probes of partitions without a leader.
pub(super) fn by_leader(
    probes: impl IntoIterator<Item = Probe>,
    image: &MetadataImage,
) -> HashMap<BrokerId, Vec<Probe>> {
    let mut by_leader: HashMap<BrokerId, Vec<Probe>> = HashMap::new();
    for probe in probes {
        let (topic_id, number) = probe.id;
        if let Some(leader) =
            image.topic_by_id(topic_id).and_then(|of| of.partition(number)?.leader)
        {
            by_leader.entry(leader).or_default().push(probe);
        }
    }
    by_leader
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeAnswer {
    pub(super) id: (TopicId, i32),
    /// A follower knows no trims, and only the misses of its own readers.
    pub(super) is_leader: bool,
    pub(super) log: LogReport,
    /// By the offset in the probe.
    pub(super) counts: BTreeMap<i64, RecordCount>,
}

/// `None` if the broker cannot be reached, or does not know the request.
pub(super) async fn send(
    peers: &Peers,
    to: BrokerId,
    probes: &[Probe],
) -> Option<Vec<ProbeAnswer>> {
    let unknown_tagged_fields = vec![json_field(LAG_TAG, &probes)];
    let request = DescribeClusterRequest { unknown_tagged_fields, ..Default::default() };
    json_of(&peers.send(to, &request).await.ok()?.unknown_tagged_fields, LAG_TAG)
}

struct WantedCount {
    /// The index of its answer.
    answer: usize,
    partition: Arc<Partition>,
    offset: i64,
}

/// Answers probes from this broker's replicas.
pub(crate) struct Prober {
    replicas: Arc<ReplicaManager>,
    reporting: Arc<Semaphore>,
    counting: Arc<Semaphore>,
}

impl Prober {
    pub(super) fn new(replicas: Arc<ReplicaManager>) -> Self {
        let threads = || Arc::new(Semaphore::new(THREADS_MAX));
        Self { replicas, reporting: threads(), counting: threads() }
    }

    /// Omits the partitions that it cannot answer for. A slow disk costs only the counts.
    pub(crate) async fn answer(&self, probes: Vec<Probe>) -> Vec<ProbeAnswer> {
        let replicas = self.replicas.clone();
        let reporting = on_thread(&self.reporting, move || reports(&replicas, probes));
        let Ok(Some((mut answers, wanted))) = timeout(REPORTS_TIMEOUT, reporting).await else {
            return Vec::new();
        };
        if !wanted.is_empty() {
            let counting = on_thread(&self.counting, move || counts(wanted));
            let counted = timeout(COUNTS_TIMEOUT, counting).await.ok().flatten();
            for (wanted, count) in counted.unwrap_or_default() {
                if let Some(answer) = answers.get_mut(wanted.answer) {
                    answer.counts.insert(wanted.offset, count);
                }
            }
        }
        answers
    }
}

async fn on_thread<T: Send + 'static>(
    threads: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let permit = threads.clone().acquire_owned().await.ok()?;
    let running = tasks::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    panics::propagate(running.await)
}

fn reports(replicas: &ReplicaManager, probes: Vec<Probe>) -> (Vec<ProbeAnswer>, Vec<WantedCount>) {
    let (mut answers, mut wanted) = (Vec::new(), Vec::new());
    for Probe { topic, id, lowest, counts, miss } in probes {
        let Ok(partition) = replicas.partition(&topic, id.1) else { continue };
        if partition.topic_id() != id.0 || partition.log().is_stalled() {
            continue;
        }
        let is_leader = partition.is_leader();
        let Some(log) = partition.log().retention().report_start(lowest, is_leader) else {
            continue;
        };
        if let Some(miss) = miss.filter(|miss| miss.start <= log.start) {
            partition.log().retention().note_miss(miss);
        }
        for (offset, known_end) in counts {
            if offset.max(log.start) < log.end && known_end != Some(log.end) {
                let partition = partition.clone();
                wanted.push(WantedCount { answer: answers.len(), partition, offset });
            }
        }
        answers.push(ProbeAnswer { id, is_leader, log, counts: BTreeMap::new() });
    }
    (answers, wanted)
}

fn counts(mut wanted: Vec<WantedCount>) -> Vec<(WantedCount, RecordCount)> {
    // Groups that move are counted in every round, and must not always come first.
    fastrand::shuffle(&mut wanted);
    let deadline = Instant::now() + COUNTING_TIME_MAX;
    let in_time = wanted.into_iter().take_while(|_| Instant::now() < deadline);
    let count = |wanted: WantedCount| {
        count_records(&wanted.partition, wanted.offset).map(|count| (wanted, count))
    };
    in_time.filter_map(count).collect()
}
