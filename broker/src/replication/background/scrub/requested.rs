//! The scrubs of single topics that operators have asked for. They take turns, a segment each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::types::{BrokerId, TopicId, TopicPartition};
use ottla_diagnostics::scrub::{ScrubProgress, ScrubReport};
use ottla_metadata::image::TopicImage;
use ottla_storage::log::Log;
use ottla_storage::log_manager::LogManager;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Scrubbed, Scrubber};
use crate::replication::background::repairs::{damage_of, has_new_damage};

/// A failing disk gives many partitions the same problem.
const LISTED_FAILURES_MAX: usize = 10;
const LISTED_RANGES_MAX: usize = 100;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const REOPEN_LOOKS_MAX: usize = 50;

type SharedProgress = Arc<Mutex<ScrubProgress>>;

#[derive(Default)]
pub(crate) struct RequestedScrubs {
    /// Of each topic's last scrub.
    progress: Mutex<BTreeMap<TopicId, SharedProgress>>,
    queue: Mutex<VecDeque<Job>>,
    queued: Notify,
}

struct Job {
    topic_id: TopicId,
    /// The first one is being checked, before `offset`.
    replicas: VecDeque<TopicPartition>,
    offset: i64,
    progress: SharedProgress,
}

impl RequestedScrubs {
    /// Does nothing while a scrub of the topic is running.
    pub(crate) fn start(&self, topic: &TopicImage, own_id: BrokerId, logs: &LogManager) {
        let total_bytes = logs.logs_of_topic(&topic.name).iter().map(|log| log.size_bytes()).sum();
        let mut all = self.progress.lock();
        if all.get(&topic.id).is_some_and(|last| !last.lock().is_finished) {
            return;
        }
        let held =
            (0..).zip(&topic.partitions).filter(|(_, state)| state.replicas.contains(&own_id));
        let replicas = held.map(|(number, _)| TopicPartition::new(topic.name.clone(), number));
        let progress = Arc::new(Mutex::new(ScrubProgress { total_bytes, ..Default::default() }));
        all.insert(topic.id, Arc::clone(&progress));
        let job =
            Job { topic_id: topic.id, replicas: replicas.collect(), offset: i64::MAX, progress };
        self.queue.lock().push_back(job);
        self.queued.notify_one();
    }

    pub(crate) fn report(&self, topic: &TopicImage, logs: &LogManager) -> ScrubReport {
        // In this order, so that the damage includes all that a finished scrub or check has found.
        let mut progress = self.progress(topic.id);
        let held = logs.logs_of_topic(&topic.name);
        let is_repairing = held.iter().any(|log| log.dir().is_responsive() && has_new_damage(log));
        let damage = held.iter().flat_map(|log| damage_of(logs, log.topic_partition()));
        let damage = damage.take(LISTED_RANGES_MAX).collect();
        if let Some(progress) = &mut progress {
            let found =
                held.iter().flat_map(|log| loss_of(log).into_iter().chain(difference_of(log)));
            progress.failures.extend(found.take(LISTED_FAILURES_MAX));
        }
        ScrubReport { progress, damage, is_repairing }
    }

    fn progress(&self, topic_id: TopicId) -> Option<ScrubProgress> {
        let mut progress = self.progress.lock().get(&topic_id)?.lock().clone();
        progress.total_bytes = progress.total_bytes.max(progress.checked_bytes);
        Some(progress)
    }
}

fn loss_of(log: &Log) -> Option<String> {
    let (name, start) = (log.topic_partition(), log.local_start_offset());
    let lost = log
        .damage()
        .missing_offsets()
        .into_iter()
        .find(|lost| lost.first.max(start) < lost.next)?;
    Some(format!("{name} has lost the offsets {} to {}", lost.first, lost.next - 1))
}

fn difference_of(log: &Log) -> Option<String> {
    Some(format!("{} {}", log.topic_partition(), log.damage().differences().undecided()?))
}

async fn until_unresponsive(log: &Log) {
    while log.dir().is_responsive() {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let scrubs = &scrubber.requested;
    loop {
        let next = scrubs.queue.lock().pop_front();
        let Some(mut job) = next else {
            scrubs.progress.lock().retain(|id, _| scrubber.image.load().topic_by_id(*id).is_some());
            scrubs.queued.notified().await;
            continue;
        };
        let Some(name) = job.replicas.front().cloned() else {
            job.progress.lock().is_finished = true;
            continue;
        };
        match job.check_segment(&scrubber, &name).await {
            Ok(Some(offset)) => job.offset = offset,
            ended => {
                let failures = &mut job.progress.lock().failures;
                failures.extend(ended.err().map(|cause| format!("{name} {cause}")));
                failures.truncate(LISTED_FAILURES_MAX);
                job.replicas.pop_front();
                job.offset = i64::MAX;
            }
        }
        scrubs.queue.lock().push_back(job);
    }
}

impl Job {
    /// A move to another directory closes the log for a moment.
    async fn open_log(&self, scrubber: &Scrubber, name: &TopicPartition) -> Option<Arc<Log>> {
        for _ in 0..REOPEN_LOOKS_MAX {
            let log =
                scrubber.logs.log(name).filter(|log| log.topic_id() == Some(self.topic_id))?;
            if !log.is_closed() {
                return Some(log);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        None
    }

    /// Returns the offset before which the replica has more to check, if it has.
    async fn check_segment(
        &self,
        scrubber: &Arc<Scrubber>,
        name: &TopicPartition,
    ) -> Result<Option<i64>, String> {
        let log = self.open_log(scrubber, name).await.ok_or("is offline or has been removed")?;
        let (before, shared) = (self.progress.lock().checked_bytes, Arc::clone(&self.progress));
        let on_read = move |bytes| shared.lock().checked_bytes += bytes;
        let checked = tokio::select! {
            biased;
            () = until_unresponsive(&log) => return Err("is on a disk that fails".to_owned()),
            checked = scrubber.scrub(&log, self.offset, on_read) => checked,
        };
        let mut progress = self.progress.lock();
        progress.checked_bytes = before;
        if log.is_closed() {
            return Ok(Some(i64::MAX));
        }
        let scrubbed = checked.map_err(|error| format!("cannot be checked: {error}"))?;
        let Some(Scrubbed { checked, uncompared_bytes }) = scrubbed else { return Ok(None) };
        progress.uncompared_bytes += uncompared_bytes;
        progress.checked_bytes += checked.size_bytes;
        progress.damaged_ranges += checked.damaged_ranges;
        progress.rebuilt_indexes += usize::from(checked.has_new_indexes);
        Ok(Some(checked.base_offset))
    }
}
