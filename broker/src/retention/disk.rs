//! Keeps room in one log directory that has topics with `retention.min.ms`. When its disk is short,
//! it frees what is deleted or expired, then tiered segments and the trash, and only then asks
//! the leaders to delete early.
//!
//! A disk can also be short of inodes. All its figures are then those of the inodes, each counted
//! as its share of the disk's bytes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::monotonic_ms;
use ottla_common::quantities::size_text;
use ottla_common::types::BrokerId;
use ottla_retention::disk::DiskUsage;
use ottla_retention::limits::SHORT_PERCENT;
use ottla_retention::relief::{Candidates, Relief, Survey, oldest_first};
use ottla_storage::dir::log_dirs::LogDir;
use ottla_storage::disk::usage::VolumeUsage;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::early::{ReliefRequest, WantedStart};
use super::leaders::Leaders;
use super::space::{FILES_PER_SEGMENT, evictable_bytes, is_in};
use super::{RetentionWatch, id_of, on_thread};
use crate::peers::Peers;
use crate::replication::partition::Partition;
use crate::replication::replica_manager::ReplicaManager;

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause is this many times a round's duration, which grows with the number of logs.
const PAUSE_FACTOR: u32 = 10;

/// How long after a shortage the disk keeps freeing at once what leaders delete.
const AFTERMATH_MS: u64 = 5_000;

/// A disk that is short for this long is reported.
const REPORTED_AFTER_MS: u64 = 10_000;

type Requests = HashMap<BrokerId, ReliefRequest>;

pub(super) async fn run(watch: Arc<RetentionWatch>, dir: Arc<LogDir>, peers: Peers) {
    let path = dir.path().to_owned();
    let mut disk = Disk {
        broker_id: peers.own_id(),
        dir,
        replicas: watch.replicas.clone(),
        leaders: Leaders::new(watch.early.clone(), peers),
        state: State::default(),
    };
    let mut is_idle = true;
    loop {
        let (watched, began) = (watch.next_round(&mut is_idle).await, Instant::now());
        disk.leaders.take_answers();
        let round = on_thread(move || (disk.round(&watched), disk));
        let Some((requests, returned)) = round.await else { return };
        disk = returned;
        for (leader, request) in requests.unwrap_or_default() {
            disk.leaders.ask(leader, request);
        }
        if let Some(problem) = disk.problem() {
            if watch.problems.lock().insert(path.clone(), problem.clone()).is_none() {
                warn!("{problem}");
            }
        } else {
            watch.problems.lock().remove(&path);
        }
        sleep((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

struct Disk {
    broker_id: BrokerId,
    dir: Arc<LogDir>,
    replicas: Arc<ReplicaManager>,
    leaders: Leaders,
    state: State,
}

/// Times are monotonic.
#[derive(Default)]
struct State {
    relief: Relief,
    frees_until_ms: u64,
    /// Since when the disk is short, and the last survey.
    shortage: Option<(u64, Survey)>,
    /// The lowest [`Survey::other_bytes`] since the journal was emptied.
    other_bytes_min: Option<i128>,
    /// Set while the disk is short of inodes only.
    counted_inodes: Option<VolumeUsage>,
}

/// The replica to which some [`Candidates`] belong.
struct Source {
    partition: Arc<Partition>,
    leader: BrokerId,
}

impl Disk {
    /// Waits for the disk.
    fn round(&mut self, watched: &[Arc<Partition>]) -> Option<Requests> {
        let may_shrink = |partition: &Arc<Partition>| {
            partition.log().retention().may_delete_early() && self.has(partition)
        };
        if !self.dir.is_responsive() || !watched.iter().any(may_shrink) {
            self.state = State::default();
            return None;
        }
        let now_ms = monotonic_ms();
        self.choose_unit()?;
        if self.usage()?.is_short() {
            self.state.frees_until_ms = now_ms + AFTERMATH_MS;
        } else if now_ms >= self.state.frees_until_ms {
            self.note_room();
            return None;
        }
        // Before the logs are listed, so that one which moves to the trash does not count twice.
        let trash_bytes = self.weight(0, self.dir.trash().size_bytes());
        let mut all = self.replicas.all();
        all.retain(|partition| self.has(partition));
        for partition in &all {
            partition.apply_retention(None);
        }
        // Listed before the disk is measured, so that a deletion in between makes it ask for less.
        let (sources, candidates): (Vec<_>, Vec<_>) =
            all.iter().filter_map(|partition| self.candidates(partition)).unzip();
        let survey = self.survey(&all, &candidates, trash_bytes)?;
        let expected = self.state.relief.expected(&survey, now_ms);
        if !expected.is_short() {
            self.note_room();
            return None;
        }
        let since_ms = self.state.shortage.map_or(now_ms, |(since_ms, _)| since_ms);
        let is_reported = expected.after_freeing(survey.trash_bytes).is_short();
        self.state.shortage = is_reported.then_some((since_ms, survey));
        for partition in all.iter().filter(|partition| is_evictable(partition)) {
            partition.log().retention().request_eviction();
        }
        let bytes = self.state.relief.bytes_to_delete(&survey, now_ms).min(survey.expendable_bytes);
        if bytes == 0 || self.dir.free_trash_bytes(expected.excess_bytes()) > 0 {
            return None;
        }
        let starts = oldest_first(&candidates, bytes);
        let mut requests = Requests::new();
        for (Source { partition, leader }, offset) in sources.into_iter().zip(starts) {
            let Some(offset) = offset else { continue };
            let (topic, id) = (partition.topic_partition().topic.to_string(), id_of(&partition));
            let new = ReliefRequest { disk: survey.disk, partitions: Vec::new() };
            requests.entry(leader).or_insert(new).partitions.push(WantedStart {
                topic,
                id,
                offset,
            });
        }
        Some(requests)
    }

    fn has(&self, partition: &Partition) -> bool {
        is_in(partition, &self.dir)
    }

    /// Counts whichever is short, bytes or inodes. Bytes come first.
    fn choose_unit(&mut self) -> Option<()> {
        let volume = self.dir.volume_usage()?;
        let is_short = |free_bytes| self.usage_with(volume, free_bytes).is_short();
        let counts_inodes = match (is_short(volume.free_bytes), volume.free_inodes_as_bytes()) {
            (false, Some(free_bytes)) => {
                is_short(free_bytes) || self.state.counted_inodes.is_some()
            }
            _ => false,
        };
        if counts_inodes != self.state.counted_inodes.is_some() {
            self.state = State::default();
        }
        self.state.counted_inodes = counts_inodes.then_some(volume);
        Some(())
    }

    /// What this many segments of this size weigh.
    fn weight(&self, segments: usize, bytes: u64) -> u64 {
        let files = segments as u64 * FILES_PER_SEGMENT;
        self.state.counted_inodes.and_then(|volume| volume.inodes_as_bytes(files)).unwrap_or(bytes)
    }

    fn note_room(&mut self) {
        self.state.relief.note_room();
        self.state.shortage = None;
    }

    fn usage(&self) -> Option<DiskUsage> {
        let volume = self.dir.volume_usage()?;
        if self.state.counted_inodes.is_some() {
            return Some(self.usage_with(volume, volume.free_inodes_as_bytes()?));
        }
        let deleted_bytes = self.replicas.logs().deleted_log_bytes(&self.dir);
        Some(self.usage_with(volume, volume.free_bytes).after_freeing(deleted_bytes))
    }

    fn usage_with(&self, volume: VolumeUsage, free_bytes: u64) -> DiskUsage {
        DiskUsage { broker: self.broker_id.0, total_bytes: volume.total_bytes, free_bytes }
    }

    fn candidates(&self, partition: &Arc<Partition>) -> Option<(Source, Candidates)> {
        let leader = partition.elected().leader?;
        let mut spans = partition.log().retention().expendable(leader == self.broker_id);
        spans.iter_mut().for_each(|span| span.bytes = self.weight(1, span.bytes));
        let is_overdue = self.leaders.is_overdue(leader, partition);
        Some((Source { partition: partition.clone(), leader }, Candidates { spans, is_overdue }))
    }

    /// Frees what is deleted, and measures the rest.
    fn survey(
        &mut self,
        all: &[Arc<Partition>],
        candidates: &[Candidates],
        trash_bytes: u64,
    ) -> Option<Survey> {
        let size = |partition: &Arc<Partition>| {
            let figures = partition.log().figures();
            self.weight(figures.segment_count(), figures.size_bytes())
        };
        let mut arriving = self.replicas.logs().futures();
        arriving.retain(|log| Arc::ptr_eq(log.dir(), &self.dir));
        let arriving =
            arriving.iter().map(|log| self.weight(log.segment_count(), log.size_bytes()));
        let log_bytes = all.iter().map(size).chain(arriving).sum();
        let (copies, kept): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|partition| self.replicas.is_planned_copy(partition));
        let uploaded_bytes = self.weight(0, evictable_bytes(&kept));
        let reclaimable_bytes = uploaded_bytes + copies.iter().map(size).sum::<u64>();
        let tiered_bytes: u64 = kept.iter().filter(|it| is_evictable(it)).map(size).sum();
        let tiered_bytes = tiered_bytes.saturating_sub(uploaded_bytes);
        let expendable_bytes =
            candidates.iter().flat_map(|log| &log.spans).map(|span| span.bytes).sum();
        self.replicas.logs().free_deleted_segments(&self.dir);
        let mut survey = Survey {
            disk: self.usage()?,
            log_bytes,
            trash_bytes,
            reclaimable_bytes,
            tiered_bytes,
            expendable_bytes,
            counts_inodes: self.state.counted_inodes.is_some(),
        };
        // The journal keeps recent segments open, with their space. Emptying it costs syncs.
        let tolerance = i128::from(survey.disk.total_bytes / 100);
        let lowest =
            self.state.other_bytes_min.filter(|min| survey.other_bytes() <= min + tolerance);
        if lowest.is_none() {
            // A directory that fails reports that by itself.
            self.dir.empty_journal().ok()?;
            self.replicas.logs().free_deleted_segments(&self.dir);
            survey.disk = self.usage()?;
        }
        // A disk that is nearly full may have emptied its trash meanwhile.
        survey.trash_bytes = trash_bytes.min(self.dir.trash().size_bytes());
        self.state.other_bytes_min = Some(survey.other_bytes().min(lowest.unwrap_or(i128::MAX)));
        Some(survey)
    }

    fn problem(&self) -> Option<String> {
        let is_lasting =
            |(since_ms, _): &(u64, Survey)| monotonic_ms() >= since_ms + REPORTED_AFTER_MS;
        let (_, survey) = self.state.shortage.filter(is_lasting)?;
        let (dir, percent) = (self.dir.path().display(), survey.disk.used_percent());
        let cause = if !self.state.relief.is_insufficient() {
            "it waits for leaders to delete, for uploads to the bucket, or for a move to be \
             reverted"
                .to_owned()
        } else if survey.counts_inodes {
            "too few of its files are segments that may go early".to_owned()
        } else {
            let size = size_text(survey.expendable_bytes as f64);
            format!(
                "only {size} may go early. The rest is younger, belongs to other topics or \
                 applications, or is needed by a group in retention.groups"
            )
        };
        let unit = if survey.counts_inodes { " (counting inodes)" } else { "" };
        Some(format!(
            "the disk of {dir} is {percent}% full{unit}, and retention.min.ms has not brought it \
             below {SHORT_PERCENT}%: {cause}"
        ))
    }
}

fn is_evictable(partition: &Partition) -> bool {
    let tiering = partition.log().tiering();
    tiering.is_enabled && !tiering.is_copy_disabled
}
