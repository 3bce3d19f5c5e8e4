//! Measures what the topics with `retention.min.ms` keep, and what their disks could free.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::types::TopicId;
use tokio::time::sleep;

use super::{RetentionWatch, on_thread};
use crate::replication::partition::Partition;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Older figures show that a disk holds up the rounds, and do not count.
const AGE_MAX_MS: u64 = 60_000;

/// The timestamp at a partition's start offset, which is read only once.
type FirstTimestamps = HashMap<(TopicId, i32, i64), i64>;

#[derive(Default)]
pub(super) struct Figures {
    /// Monotonic.
    valid_until_ms: u64,
    topics: BTreeMap<Arc<str>, Kept>,
    expendable_bytes: HashMap<PathBuf, u64>,
}

/// The timestamps of the first records of a topic's partitions.
#[derive(Default)]
struct Kept {
    oldest_ms: Option<i64>,
    /// Among the partitions that have deleted records.
    newest_ms: Option<i64>,
    is_unknown: bool,
}

pub(super) async fn run(watch: Arc<RetentionWatch>) {
    let (mut is_idle, mut known) = (true, FirstTimestamps::new());
    loop {
        let all = watch.next_round(&mut is_idle).await;
        let Some((figures, read)) = on_thread(move || measure(&all, &known)).await else { return };
        *watch.figures.lock() = figures;
        known = read;
        sleep(ROUND_INTERVAL).await;
    }
}

fn measure(all: &[Arc<Partition>], known: &FirstTimestamps) -> (Figures, FirstTimestamps) {
    let valid_until_ms = monotonic_ms() + AGE_MAX_MS;
    let (mut figures, mut read) =
        (Figures { valid_until_ms, ..Figures::default() }, FirstTimestamps::new());
    for partition in all.iter().filter(|partition| partition.log().retention().may_delete_early()) {
        let (log, name) = (partition.log(), partition.topic_partition());
        let kept = figures.topics.entry(name.topic.clone()).or_default();
        if log.is_stalled() {
            kept.is_unknown = true;
            continue;
        }
        let (local, is_leader) = (log.figures(), partition.is_leader());
        if partition.elected().leader.is_some() {
            let bytes: u64 =
                log.retention().expendable(is_leader).iter().map(|span| span.bytes).sum();
            *figures.expendable_bytes.entry(local.dir.path().to_owned()).or_default() += bytes;
        }
        let start = local.offsets.start;
        if !is_leader || start >= local.offsets.high_watermark {
            continue;
        }
        let key = (partition.topic_id(), name.partition, start);
        let Some(first_ms) =
            known.get(&key).copied().or_else(|| log.retention().first_timestamp_ms())
        else {
            kept.is_unknown = true;
            continue;
        };
        read.insert(key, first_ms);
        kept.oldest_ms = Some(first_ms.min(kept.oldest_ms.unwrap_or(i64::MAX)));
        kept.newest_ms = kept.newest_ms.max((start > 0).then_some(first_ms));
    }
    (figures, read)
}

impl Figures {
    fn is_current(&self) -> bool {
        monotonic_ms() < self.valid_until_ms
    }

    pub(super) fn retained_ms(&self) -> BTreeMap<Arc<str>, u64> {
        let age = |(topic, kept): (&Arc<str>, &Kept)| {
            let first_ms = kept.newest_ms.or(kept.oldest_ms).filter(|_| !kept.is_unknown)?;
            Some((topic.clone(), wall_time_ms().saturating_sub(first_ms).max(0).unsigned_abs()))
        };
        self.topics.iter().filter(|_| self.is_current()).filter_map(age).collect()
    }

    pub(super) fn expendable_bytes(&self, dir: &Path) -> u64 {
        self.expendable_bytes.get(dir).copied().filter(|_| self.is_current()).unwrap_or(0)
    }
}
