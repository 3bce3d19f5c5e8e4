//! A leader's part in a transfer. It first lets the successor copy its backlog while writes
//! continue, and only then pauses them for the rest. So a pause is short, and a successor that
//! hangs causes none, unless the leader is shutting down and has no other.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::tasks;
use ottla_common::types::Zxid;
use ottla_metadata::watcher::ImageHandle;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{ANSWER_TIMEOUT, BACKLOG_MS, ShutdownPause, Transfer, TransferReply, TransferRequest};
use crate::replication::partition::Partition;
use crate::replication::partition::pause::{CatchUp, WritePause, future_isr};
use crate::replication::replica_manager::ReplicaManager;

/// How long a pause waits for an image that shows its successors.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a successor may take, before the pause and again during it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a pause lasts for a broker that has asked for it and then falls silent. It may be
/// waiting for another leader.
const SILENCE_MAX: Duration = ANSWER_TIMEOUT.saturating_add(Duration::from_secs(1));

/// When the three waits of a shutdown end, at the latest: for all followers, then for those of the
/// partitions in which none has caught up, and then with all partitions paused.
const SHUTDOWN_DEADLINES_MS: [u64; 3] = [1_000, 1_000 + BACKLOG_MS, 2_000 + BACKLOG_MS];

/// What is left for a partition that this broker has come to lead late in its shutdown.
const LATE_WAIT: Duration = Duration::from_millis(500);

/// The time between two looks at the successors, unless a look takes longer.
const POLL_PAUSE: Duration = Duration::from_millis(1);

pub(super) struct PausingLeader {
    replicas: Arc<ReplicaManager>,
    image: ImageHandle,
    /// By a random ID.
    pauses: Mutex<HashMap<u64, Vec<WritePause>>>,
}

/// A transfer of one of this broker's replicas.
struct Pending {
    transfer: Transfer,
    partition: Arc<Partition>,
    pause: Option<WritePause>,
}

struct CaughtUp {
    ready: Vec<Pending>,
    lagging: Vec<Pending>,
}

impl PausingLeader {
    pub(super) fn new(replicas: Arc<ReplicaManager>, image: ImageHandle) -> Self {
        Self { replicas, image, pauses: Mutex::default() }
    }

    pub(super) async fn serve(self: &Arc<Self>, request: TransferRequest) -> TransferReply {
        match request {
            TransferRequest::Pause { zxid, transfers } => {
                self.image.reached(Zxid(zxid), IMAGE_TIMEOUT).await;
                self.pause(transfers).await
            }
            TransferRequest::Resume { zxid, pause_id } => {
                let _pauses = self.pauses.lock().remove(&pause_id);
                self.image.reached(Zxid(zxid), SILENCE_MAX).await;
                TransferReply::default()
            }
        }
    }

    async fn pause(self: &Arc<Self>, transfers: Vec<Transfer>) -> TransferReply {
        let first = catch_up(self.pending(transfers), Instant::now() + CATCH_UP_TIMEOUT).await;
        let second = catch_up(paused(first.ready), Instant::now() + CATCH_UP_TIMEOUT).await;
        let (leader, pause_id) = (self.clone(), fastrand::u64(..));
        self.pauses.lock().insert(pause_id, pauses(second.ready));
        tasks::spawn(async move {
            sleep(SILENCE_MAX).await;
            leader.pauses.lock().remove(&pause_id);
        });
        let lagging = first.lagging.into_iter().chain(second.lagging);
        TransferReply { pause_id, lagging: lagging.map(|pending| pending.transfer).collect() }
    }

    pub(super) async fn freeze_successors(&self) {
        self.replicas.candidates().close();
        let deadline = Instant::now() + IMAGE_TIMEOUT;
        let mut waiting = self.replicas.all();
        loop {
            let image = self.image.load();
            waiting.retain(|partition| {
                let topic = image.topic_by_id(partition.topic_id());
                let state =
                    topic.and_then(|it| it.partition(partition.topic_partition().partition));
                state.is_some_and(|it| future_isr(partition).iter().any(|id| !it.isr.contains(id)))
            });
            if waiting.is_empty() || Instant::now() >= deadline {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }

    pub(super) async fn pause_for_shutdown(
        &self,
        transfers: Vec<Transfer>,
        began: Instant,
    ) -> ShutdownPause {
        let [for_all, for_any, last] = SHUTDOWN_DEADLINES_MS
            .map(|millis| (began + Duration::from_millis(millis)).max(Instant::now() + LATE_WAIT));
        let CaughtUp { mut ready, lagging } = catch_up(self.pending(transfers), for_all).await;
        let image = self.image.load();
        let staying = ready.iter().filter(|pending| image.is_electable(pending.transfer.to));
        let covered: HashSet<_> =
            staying.map(|it| it.partition.topic_partition().clone()).collect();
        let mut needed = lagging;
        needed.retain(|pending| !covered.contains(pending.partition.topic_partition()));
        let mut second = catch_up(paused(needed), for_any).await;
        ready.append(&mut second.ready);
        let mut third = catch_up(paused(ready), last).await;
        let complete = third.ready.iter().map(|pending| pending.transfer.clone()).collect();
        for others in [&mut second.lagging, &mut third.lagging] {
            third.ready.append(others);
        }
        ShutdownPause { complete, _pauses: pauses(third.ready) }
    }

    fn pending(&self, transfers: Vec<Transfer>) -> Vec<Pending> {
        let find = |transfer: Transfer| {
            let partition = self.replicas.partition(&transfer.topic, transfer.partition).ok()?;
            Some(Pending { transfer, partition, pause: None })
        };
        transfers.into_iter().filter_map(find).collect()
    }
}

fn paused(mut all: Vec<Pending>) -> Vec<Pending> {
    for pending in &mut all {
        pending.pause = Some(WritePause::begin(&pending.partition));
    }
    all
}

fn pauses(all: Vec<Pending>) -> Vec<WritePause> {
    all.into_iter().filter_map(|pending| pending.pause).collect()
}

/// Waits until the successors have what is acknowledged now.
async fn catch_up(all: Vec<Pending>, deadline: Instant) -> CaughtUp {
    let mut ready = Vec::new();
    let begin =
        |pending: Pending| (CatchUp::begin(&pending.partition, pending.transfer.to), pending);
    let mut waiting: Vec<_> = all.into_iter().map(begin).collect();
    loop {
        let began = Instant::now();
        let done = waiting.extract_if(.., |(catch_up, _)| catch_up.is_done());
        ready.extend(done.map(|(_, pending)| pending));
        if waiting.is_empty() || began >= deadline {
            let lagging = waiting.into_iter().map(|(_, pending)| pending).collect();
            return CaughtUp { ready, lagging };
        }
        sleep(began.elapsed().max(POLL_PAUSE)).await;
    }
}
