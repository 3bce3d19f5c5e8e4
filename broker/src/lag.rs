//! Follows the lag and the losses of the groups that this broker coordinates, wherever their
//! partitions are. The metrics, `/health` and the tools read the report of the last round.
//!
//! A round reads the groups' offsets (`commits`), asks each leader once about its partitions
//! (`probe`), and passes both to the rules in `ottla_retention` (`positions`).

mod commits;
mod positions;
pub(crate) mod probe;
pub(crate) mod report;
mod unread;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_common::clock::monotonic_ms;
use ottla_common::shutdown::Shutdown;
use ottla_common::tasks;
use ottla_common::types::BrokerId;
use ottla_metadata::watcher::ImageHandle;
use ottla_retention::start_history::Miss;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::groups::Groups;
use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;
use crate::share::state_client::StateClient;
use positions::{Answers, Findings, Positions};
use probe::{Probe, ProbeAnswer, Prober};
use report::LagReport;

/// The time between two rounds if nobody asks for one.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);

/// How long another broker may take. Its partitions' lag is unknown then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest pause between two rounds, however often clients ask for one.
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// The misses at followers that may wait to be sent to their leaders.
const UNSENT_MISSES_MAX: usize = 10_000;

/// How long a miss may take to reach the leader. It must not seem later than the commit after it.
const SENDING_MS: u64 = 5_000;

/// Where a round reads.
pub(crate) struct LagSources {
    pub image: ImageHandle,
    pub groups: Groups,
    pub share_state: StateClient,
    pub peers: Peers,
}

pub(crate) struct LagWatch {
    pub prober: Prober,
    /// The number of requests for a round.
    requests: watch::Sender<u64>,
    /// The last report, and the number of requests before its round began.
    latest: watch::Sender<(u64, Arc<LagReport>)>,
    unsent_misses: Mutex<Vec<Probe>>,
    has_misses: Notify,
}

impl LagWatch {
    pub(crate) fn new(replicas: Arc<ReplicaManager>) -> Self {
        let report = LagReport { at_ms: monotonic_ms(), ..LagReport::default() };
        let latest = watch::Sender::new((0, Arc::new(report)));
        Self {
            prober: Prober::new(replicas),
            requests: watch::Sender::new(0),
            latest,
            unsent_misses: Mutex::default(),
            has_misses: Notify::new(),
        }
    }

    pub(crate) fn report(&self) -> Arc<LagReport> {
        self.latest.borrow().1.clone()
    }

    /// Waits for a round that begins after this call. If it is late, the previous report stays.
    pub(crate) async fn refresh(&self, time_limit: Duration) {
        self.requests.send_modify(|count| *count += 1);
        let (request, mut latest) = (*self.requests.borrow(), self.latest.subscribe());
        let _ = timeout(time_limit, latest.wait_for(|(served, _)| *served >= request)).await;
    }

    /// A consumer has asked this replica for deleted records. Some clients do not ask the leader
    /// before they continue elsewhere, so a follower passes it on.
    pub(crate) fn note_miss(&self, partition: &Partition, miss: Miss) {
        partition.log().retention().note_miss(miss.clone());
        if partition.is_leader() {
            return;
        }
        let mut unsent = self.unsent_misses.lock();
        if unsent.len() < UNSENT_MISSES_MAX {
            let probe = Probe::new(partition.topic_partition(), partition.topic_id());
            unsent.push(Probe { miss: Some(Miss { ago_ms: SENDING_MS, ..miss }), ..probe });
            self.has_misses.notify_one();
        }
    }

    async fn send_misses(&self, sources: &LagSources) {
        loop {
            self.has_misses.notified().await;
            let unsent = std::mem::take(&mut *self.unsent_misses.lock());
            self.ask_all(&sources.peers, probe::by_leader(unsent, &sources.image.load())).await;
        }
    }

    pub(crate) async fn run(self: Arc<Self>, sources: LagSources, shutdown: Shutdown) {
        let (mut positions, mut requests) = (Positions::default(), self.requests.subscribe());
        let rounds = async {
            loop {
                let (served, began) = (*requests.borrow_and_update(), Instant::now());
                let report = self.round(&sources, &mut positions).await;
                self.latest.send_replace((served, Arc::new(report)));
                // Rounds take at most half of the time.
                sleep(began.elapsed().clamp(PAUSE_MIN, ROUND_INTERVAL)).await;
                let _ = timeout(ROUND_INTERVAL, requests.changed()).await;
            }
        };
        tokio::select! {
            () = shutdown.stopped() => {}
            () = rounds => {}
            () = self.send_misses(&sources) => {}
        }
    }

    async fn round(&self, sources: &LagSources, positions: &mut Positions) -> LagReport {
        let image = sources.image.load();
        let commits = commits::read(sources, &image, ANSWER_TIMEOUT).await;
        let probes = tasks::block_in_place(|| {
            positions.take_commits(commits, &image);
            positions.probes(&image)
        });
        let asked_at_ms = sources.groups.now().wall_time_ms;
        let answers = self.ask_all(&sources.peers, probes).await;
        let jumps = tasks::block_in_place(|| positions.possible_jumps(&answers));
        let past_commits = commits::read_past(&sources.groups, jumps, asked_at_ms).await;
        let (monotonic_ms, wall_time_ms) = (monotonic_ms(), sources.groups.now().wall_time_ms);
        let findings = Findings { answers, past_commits, monotonic_ms, wall_time_ms };
        tasks::block_in_place(|| positions.observe(&findings))
    }

    async fn ask_all(&self, peers: &Peers, probes: HashMap<BrokerId, Vec<Probe>>) -> Answers {
        let mut asking = Vec::new();
        for (leader, probes) in probes {
            asking.push(self.ask(peers, leader, probes));
        }
        join_all(asking).await.into_iter().flatten().map(|answer| (answer.id, answer)).collect()
    }

    async fn ask(&self, peers: &Peers, leader: BrokerId, probes: Vec<Probe>) -> Vec<ProbeAnswer> {
        if leader != peers.own_id()
            && let Ok(Some(answers)) =
                timeout(ANSWER_TIMEOUT, probe::send(peers, leader, &probes)).await
        {
            return answers;
        }
        // If the leader is silent or of an older release, a follower here knows at least the lag.
        self.prober.answer(probes).await
    }
}
