//! Looks at all partitions every second, and starts a task for each that has work: a full object to
//! upload or, every `remote.log.manager.task.interval.ms`, retention and eviction.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ottla_bucket::archiver::{Archiver, LedLog as _, Round};
use ottla_bucket::error::BucketError;
use ottla_bucket::names::PartitionKey;
use ottla_bucket::rules::Policy;
use ottla_common::clock::{monotonic_ms, wall_time_ms};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{TopicPartition, Uuid};
use ottla_common::{panics, tasks};
use tokio::sync::{Mutex, Semaphore};
use tracing::warn;

use super::led::Led;
use super::service::{Service, spawn_until_stopped};
use super::{download, eviction};
use crate::replication::partition::Partition;

const TICK_MAX_MS: u64 = 1000;
/// Partitions that use the bucket at once.
const BUSY_MAX: usize = 32;
/// Each holds some tens of MiB.
const DOWNLOADS_MAX: usize = 4;

/// The work of one replica. A task holds a lock for as long as it runs.
struct Job {
    partition: Arc<Partition>,
    archiving: Arc<Mutex<Archiving>>,
    downloading: Arc<Mutex<()>>,
    /// By [`Work`].
    failures: parking_lot::Mutex<[Option<BucketError>; 3]>,
}

#[derive(Clone, Copy)]
enum Work {
    Uploads,
    Downloads,
    Objects,
}

#[derive(Default)]
struct Archiving {
    archiver: Option<Archiver>,
    due_at_ms: u64,
    /// The log start offset when the last round began.
    start: i64,
    /// The leader epoch of the last round, if this broker led.
    led_in: Option<i32>,
    owner: Option<Uuid>,
}

pub(super) async fn run(service: Arc<Service>, background: Shutdown) {
    let tick = Duration::from_millis(service.config.task_interval_ms.min(TICK_MAX_MS));
    let (busy, downloads) =
        (Arc::new(Semaphore::new(BUSY_MAX)), Arc::new(Semaphore::new(DOWNLOADS_MAX)));
    let mut jobs: HashMap<PartitionKey, Arc<Job>> = HashMap::new();
    loop {
        tokio::time::sleep(tick).await;
        let effective = service.dynamic.at(&service.pointers.image.load());
        let rates = &effective.config.bucket;
        service.bucket.set_rates(rates.copy_bytes_per_second_max, rates.fetch_bytes_per_second_max);
        service.remote.set_timeout(Duration::from_millis(rates.list_offsets_timeout_ms));
        let mut known = std::mem::take(&mut jobs);
        for partition in service.replicas.all() {
            let job = known.remove(&partition.log().key());
            let job = job.filter(|job| Arc::ptr_eq(&job.partition, &partition));
            jobs.insert(partition.log().key(), job.unwrap_or_else(|| Job::new(partition)));
        }
        for job in jobs.values() {
            let can_evict = eviction::may_evict(&service, &job.partition)
                && job.failures.lock()[Work::Uploads as usize].is_none();
            job.partition.log().retention().set_can_evict(can_evict);
            if let Some(offset) =
                job.partition.log().tier().take_requested_start().max(job.given_up_until())
            {
                let (pointers, partition) = (service.pointers.clone(), job.partition.clone());
                // Whoever has asked repeats the request.
                let moving = async move { _ = pointers.move_start(&partition, offset).await };
                spawn_until_stopped(&background, moving);
            }
            if service.ownership().is_some() {
                job.start_archiving(&service, &busy, &background);
                job.start_download(&service, &downloads, &background);
            }
        }
        settle_starts(&service, jobs.values().map(|job| &job.partition).cloned().collect()).await;
        report(&service, &jobs);
    }
}

/// Applies to the logs what has become of their pointers.
async fn settle_starts(service: &Service, mut all: Vec<Arc<Partition>>) {
    all.retain(|it| {
        !it.log().is_stalled()
            && (it.log().tier().has_become_whole()
                || (it.log().tier().has_deleted_records() && it.is_leader()))
    });
    if all.is_empty() {
        return;
    }
    let logs = service.replicas.logs().clone();
    let settle = move || {
        let (whole, others): (Vec<_>, Vec<_>) =
            all.iter().partition(|it| it.log().tier().has_become_whole());
        if !whole.is_empty() {
            // An older inventory would make a restart take downloaded records for deleted ones.
            logs.checkpoint();
        }
        let marked = whole.into_iter().map(|it| (it, it.mark_whole()));
        for (partition, result) in
            marked.chain(others.into_iter().map(|it| (it, it.log().tier().drop_deleted_records())))
        {
            if let Some(error) = result.err().filter(|error| !error.is_disk_full()) {
                let partition = partition.topic_partition();
                warn!(%partition, %error, "cannot move the log's start");
            }
        }
    };
    panics::propagate(tasks::spawn_blocking(settle).await);
}

fn report(service: &Service, jobs: &HashMap<PartitionKey, Arc<Job>>) {
    for (kind, work, verb) in [
        (Work::Uploads, "uploads", "upload or evict"),
        (Work::Downloads, "downloads", "download"),
        (Work::Objects, "objects", "serve all of"),
    ] {
        let failure = |job: &'_ Arc<Job>| {
            let error = job.failures.lock()[kind as usize].clone()?;
            Some((job.partition.topic_partition().clone(), error))
        };
        let failed: BTreeMap<TopicPartition, BucketError> =
            jobs.values().filter_map(failure).collect();
        let sentence = failed.first_key_value().map(|(name, error)| match failed.len() - 1 {
            0 => format!("cannot {verb} {name}: {error}"),
            more => format!("cannot {verb} {name} and {more} more: {error}"),
        });
        service.note(work, sentence);
    }
    service.note("reads", service.remote.recent_failure());
    let image = service.pointers.image.load();
    let lacking = image.remote.brokers_without.first().map(|broker| {
        format!(
            "broker {broker} has no bucket: no records are evicted, and the backup lacks its \
             partitions"
        )
    });
    service.note("brokers", lacking);
}

/// Names a hole in a leader's log that the bucket does not have.
fn hidden_records(partition: &Partition) -> Option<BucketError> {
    let pointer = partition.log().pointer()?;
    let offset = partition.log().tier().first_lost_offset(pointer.start_offset)?;
    let is_skipped =
        offset >= partition.log().figures().offsets.start || !partition.log().has_remote_part();
    (is_skipped && offset < pointer.end_offset).then(|| {
        BucketError::Refused(format!(
            "the log has lost records at offset {offset}, and consumers skip them. \"ottla bucket \
             restore-topic\" copies the topic with them"
        ))
    })
}

impl Job {
    fn new(partition: Arc<Partition>) -> Arc<Self> {
        let (archiving, downloading, failures) = Default::default();
        Arc::new(Self { partition, archiving, downloading, failures })
    }

    /// Where a partition starts whose evicted records were given up with a lost bucket.
    fn given_up_until(&self) -> Option<i64> {
        let partition = &self.partition;
        let is_due = partition.log().pointer()?.is_given_up() && partition.log().has_remote_part();
        // Only once the leader has not found them: its bucket may not be the one that was meant.
        let has_sought =
            matches!(self.failures.lock()[Work::Uploads as usize], Some(BucketError::Refused(_)));
        (is_due && has_sought && partition.is_leader())
            .then(|| partition.log().figures().offsets.start)
    }

    fn note(&self, work: Work, result: Result<(), BucketError>) {
        self.failures.lock()[work as usize] =
            result.err().filter(|error| *error != BucketError::Outdated);
    }

    fn start_archiving(
        self: &Arc<Self>,
        service: &Arc<Service>,
        busy: &Arc<Semaphore>,
        background: &Shutdown,
    ) {
        let Ok(mut archiving) = self.archiving.clone().try_lock_owned() else { return };
        let (partition, now_ms) = (&self.partition, monotonic_ms());
        let (leadership, pointer) = (partition.leadership(), partition.log().pointer());
        let owner = service.ownership().map(|ownership| ownership.id);
        if archiving.led_in != leadership || archiving.owner != owner {
            *archiving = Archiving { led_in: leadership, owner, ..Archiving::default() };
            self.note(Work::Uploads, Ok(()));
            self.note(Work::Objects, Ok(()));
        }
        let has_failed = self.failures.lock()[Work::Uploads as usize].is_some();
        let is_due = now_ms >= archiving.due_at_ms
            || (!has_failed && eviction::is_urgent(service, partition));
        let start = partition.log().log_start_offset();
        // A restore must bring back neither deleted records nor keys whose tombstones have gone.
        let cannot_wait = || {
            let uploaded = pointer.as_ref().map_or(0, |pointer| pointer.end_offset).max(start);
            let is_full =
                partition.log().bytes_between(uploaded, i64::MAX) >= service.config.object_bytes;
            let is_overtaken = partition.log().figures().offsets.cleaned > uploaded;
            start > archiving.start || (service.uploads(partition) && (is_full || is_overtaken))
        };
        let leads = leadership.is_some()
            && (service.uploads(partition)
                || pointer.is_some()
                || partition.log().starts_in_bucket());
        let has_work = match is_due {
            true => leads || partition.log().tiering().is_enabled,
            false => leads && cannot_wait(),
        };
        if !has_work || partition.log().is_stalled() {
            return;
        }
        archiving.start = start;
        let (job, service, busy) = (self.clone(), service.clone(), busy.clone());
        spawn_until_stopped(background, async move {
            let (mut is_due, mut result) = (is_due, Ok(()));
            loop {
                // Once for each step, so that a backlog lets other partitions through.
                let _slot = busy.acquire().await;
                let mut step = Ok(false);
                if let Some(leader_epoch) = leadership.filter(|_| leads) {
                    step = job.archive(&service, &mut archiving, leader_epoch, is_due).await;
                }
                if is_due {
                    archiving.due_at_ms = monotonic_ms() + service.config.task_interval_ms;
                    result = eviction::evict(&service, &job.partition).await;
                    if let Some(archiver) = &mut archiving.archiver
                        && result.as_ref().is_err_and(BucketError::is_loss)
                    {
                        archiver.look_for_losses();
                    }
                }
                if step != Ok(true) {
                    // What has failed is tried again soon.
                    if step.is_err() || result.is_err() {
                        archiving.due_at_ms =
                            archiving.due_at_ms.min(monotonic_ms() + 5 * TICK_MAX_MS);
                    }
                    return job.note(Work::Uploads, step.and(result));
                }
                is_due = true;
            }
        });
    }

    async fn archive(
        &self,
        service: &Service,
        archiving: &mut Archiving,
        leader_epoch: i32,
        is_due: bool,
    ) -> Result<bool, BucketError> {
        let (partition, ownership) =
            (&self.partition, service.ownership().ok_or(BucketError::Outdated)?);
        let (retention, tiering) =
            (partition.log().retention().limits(), partition.log().tiering());
        let led = Led {
            partition,
            leader_epoch,
            pointers: &service.pointers,
            retention,
            may_resign: false,
        };
        let policy = Policy {
            is_tiered: tiering.is_enabled,
            uploads: service.uploads(partition),
            deletes_on_disable: tiering.deletes_on_disable && !tiering.downloads_on_disable,
            may_delete: service.may_delete(partition),
            retention,
            object_bytes: service.config.object_bytes,
            object_ms: service.config.object_ms,
            delete_delay_ms: service.config.delete_delay_ms,
        };
        let mut awaited_offset = 0;
        if policy.uploads {
            partition.log().tier().flush_committed();
        }
        if is_due && tiering.is_enabled {
            let expired = tasks::block_in_place(|| {
                partition.log().tier().start_within(eviction::local_limits(service, partition))
            });
            let stable_end = led.state().map_or(0, |state| state.stable_end);
            let ends = [expired, partition.log().tier().active_base_offset()].into_iter();
            awaited_offset = ends.filter(|end| *end <= stable_end).max().unwrap_or(0);
        }
        let (wall_ms, owned_at_ms) = (wall_time_ms(), ownership.checked_at_ms);
        let round = Round {
            policy,
            is_due,
            awaited_offset,
            wall_ms,
            monotonic_ms: monotonic_ms(),
            owned_at_ms,
        };
        let archiver = archiving.archiver.get_or_insert_with(|| {
            let (bucket, slots) = (service.bucket.clone(), service.upload_slots.clone());
            Archiver::new(bucket, slots, partition.log().key(), fastrand::u64(..))
        });
        // Otherwise a long upload of a busy compacted log would always have to begin again.
        let hold = partition.log().tier().hold_tombstones_for_upload();
        let has_more = archiver.round(&led, round).await?;
        drop(hold);
        self.note(
            Work::Objects,
            archiver.loss(&led).or_else(|| hidden_records(partition)).map_or(Ok(()), Err),
        );
        let Some(committed) = archiver.committed() else { return Ok(has_more) };
        partition.remote_part().note_manifest(committed);
        if partition.log().starts_in_bucket() {
            partition.log().retention().set_remote_risk(led.risk(&committed.manifest, wall_ms));
        }
        match partition
            .log()
            .tier()
            .first_lost_offset(committed.manifest.end_offset)
            .filter(|_| policy.uploads)
        {
            None => Ok(has_more),
            Some(offset) => Err(BucketError::Refused(format!(
                "the log has lost records at offset {offset}. Uploads continue when a replica with \
                 them leads, or when the partition starts behind them. \"ottla bucket \
                 restore-topic\" saves the earlier records"
            ))),
        }
    }

    fn start_download(
        self: &Arc<Self>,
        service: &Service,
        slots: &Arc<Semaphore>,
        background: &Shutdown,
    ) {
        // While the configs are in doubt, the topic may well be tiered.
        if !download::is_wanted(&self.partition) || !service.may_delete(&self.partition) {
            return self.note(Work::Downloads, Ok(()));
        }
        let Ok(downloading) = self.downloading.clone().try_lock_owned() else { return };
        let (job, slots) = (self.clone(), slots.clone());
        spawn_until_stopped(background, async move {
            let _downloading = downloading;
            loop {
                let _slot = slots.acquire().await;
                let step = download::step(&job.partition).await;
                let has_more = step == Ok(true);
                job.note(Work::Downloads, step.map(drop));
                if !has_more {
                    return;
                }
            }
        });
    }
}
