//! What the leader of one partition does with the bucket: uploads, retention, and the deletion of
//! objects. An [`Archiver`] lives for one leader epoch, and its rounds follow one another.

mod garbage;
pub(crate) mod repair;
pub mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_common::cluster_tree::RemoteLog;
use ottla_common::tasks;
use tokio::sync::Semaphore;
use tracing::{info, warn};

use self::garbage::Garbage;
use self::writer::{ManifestWriter, manifest_names};
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::format::piece::{Chunk, EpochStart, PieceBuilder};
use crate::limits::{BLOCK_BYTES, OBJECTS_PER_COMMIT_MAX};
use crate::names::{PartitionKey, Rank, TAILS};
use crate::reader::load_manifest;
use crate::rules::{self, LocalLog, Policy};
use crate::store::Call;

/// A partition's log and pointer, as its leader has them.
pub trait LedLog: Send + Sync {
    /// `None` once the leadership has ended.
    fn state(&self) -> Option<LocalLog>;

    fn epochs(&self) -> Vec<EpochStart>;

    /// `None` if the znode is missing or unreadable.
    fn pointer(&self) -> Option<Arc<RemoteLog>>;

    /// About how many bytes the log has from `offset` on.
    fn bytes_from(&self, offset: i64) -> u64;

    /// Where the log would start if retention were applied to its segments.
    fn retained_from(&self) -> i64;

    /// At least one batch, if there is one, of the committed records from `offset` on.
    fn read(&self, offset: i64, end_offset: i64, max_bytes: usize) -> Call<'_, Chunk>;

    /// Replaces the pointer, if it is still `known` and the leadership lasts. Afterwards
    /// [`LedLog::pointer`] returns the new one.
    fn commit(&self, known: Option<Arc<RemoteLog>>, next: RemoteLog) -> Call<'_, ()>;

    /// Fails unless the coordinators confirm the leadership.
    fn confirm(&self) -> Call<'_, ()>;
}

/// Reads `offsets` from a log, or as many as make `bytes_max`.
pub async fn read_piece(
    log: &dyn LedLog,
    offsets: std::ops::Range<i64>,
    bytes_max: u64,
) -> Result<PieceBuilder, BucketError> {
    let mut piece = PieceBuilder::new(offsets.start);
    while piece.end_offset() < offsets.end && piece.bytes() < bytes_max {
        let room = usize::try_from(bytes_max - piece.bytes()).unwrap_or(usize::MAX);
        let chunk = log.read(piece.end_offset(), offsets.end, room.min(BLOCK_BYTES)).await?;
        if chunk.batches.is_empty() {
            // Compaction leaves the active segment, so a batch would follow any gap.
            break;
        }
        piece.add(chunk, offsets.end)?;
        // Checksums take a while, and clients share this thread.
        tokio::task::yield_now().await;
    }
    Ok(piece)
}

/// The circumstances of one round.
#[derive(Clone, Copy, Debug, Default)]
pub struct Round {
    pub policy: Policy,
    /// Whether it is time for more than the upload of full objects.
    pub is_due: bool,
    /// Records before this offset wait for their eviction.
    pub awaited_offset: i64,
    pub wall_ms: i64,
    pub monotonic_ms: u64,
    /// When the last check began that found no later owner of the bucket. A restore adds its owner
    /// before it reads manifests, so it needs no object that was garbage by then.
    pub owned_at_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Committed {
    pub name: String,
    pub manifest: Arc<Manifest>,
}

pub struct Archiver {
    bucket: Arc<Bucket>,
    /// Shared by all partitions.
    uploads: Arc<Semaphore>,
    writer: ManifestWriter,
    /// `None` until the bucket was consulted, and after a failure.
    opened: Option<Opened>,
    /// When the oldest record that is not uploaded was first seen.
    pending_since_ms: Option<u64>,
    /// The time of the first round.
    began_ms: Option<u64>,
    /// When a manifest was last written for nothing but a trim.
    trimmed_at_ms: Option<u64>,
    garbage: Garbage,
    /// The objects that the committed manifest needs, and that are missing or damaged.
    lost: BTreeSet<String>,
}

#[derive(Clone)]
struct Opened {
    /// The manifest that the pointer named then.
    pointed: Option<String>,
    base: Option<Committed>,
    /// This archiver has committed it, and begun no other since. Only then is it certain that no
    /// manifest will turn up that needs other objects.
    is_own: bool,
    /// The pointer's manifest cannot be read. The log has all its records that `base` lacks.
    is_lost: bool,
}

impl Archiver {
    pub fn new(bucket: Arc<Bucket>, uploads: Arc<Semaphore>, key: PartitionKey, seed: u64) -> Self {
        let writer = ManifestWriter::new(bucket.clone(), key, seed);
        let (opened, pending_since_ms, began_ms, trimmed_at_ms, garbage, lost) = Default::default();
        Self {
            bucket,
            uploads,
            writer,
            opened,
            pending_since_ms,
            began_ms,
            trimmed_at_ms,
            garbage,
            lost,
        }
    }

    /// The last manifest that was committed or found.
    pub fn committed(&self) -> Option<&Committed> {
        self.opened.as_ref()?.base.as_ref()
    }

    /// Has the next due round look for lost objects, and upload them again.
    pub fn look_for_losses(&mut self) {
        self.garbage.list_again();
    }

    /// The first lost object whose records the log cannot replace.
    pub fn loss(&self, log: &dyn LedLog) -> Option<BucketError> {
        let manifest = &self.committed().filter(|_| !self.lost.is_empty())?.manifest;
        let state = log.state()?;
        let is_lost = |extent: &&Extent| self.lost.contains(&extent.object);
        let extent = manifest.extents.iter().find(is_lost)?;
        let first = extent.base_offset.max(manifest.start_offset);
        let run = manifest.extents_from(first).iter().take_while(is_lost);
        let end = run.last().unwrap_or(extent).end_offset;
        // The log still serves the rest.
        let end = if first < state.whole_from { end.min(state.whole_from) } else { end };
        let lacks_rewrite =
            rules::is_less_compacted(manifest, &state) && rules::has_hole(manifest, &state);
        (first < state.whole_from || lacks_rewrite).then(|| {
            let otherwise = if first == manifest.start_offset && first < state.whole_from {
                format!("\"ottla topics trim\" to offset {end} gives up only these")
            } else {
                format!(
                    "move consumers that wait there to offset {end}; \"ottla bucket restore-topic \
                     --allow-loss\" copies the records on both sides"
                )
            };
            BucketError::Refused(format!(
                "objects with offsets {first} to {1} are missing or damaged, first {0}. Put them \
                 back, or let a replica lead that still has the records. Otherwise {otherwise}",
                extent.object,
                end - 1
            ))
        })
    }

    /// Returns whether more waits to be uploaded at once.
    pub async fn round(&mut self, log: &dyn LedLog, round: Round) -> Result<bool, BucketError> {
        let result = self.archive(log, round).await;
        if result.is_err() {
            // Writes may have happened, or may happen yet.
            self.opened = None;
            self.garbage.list_again();
            return result;
        }
        if let Some(Opened { base: Some(base), is_own, .. }) = &self.opened
            && round.is_due
            && round.policy.may_delete
        {
            if !self.lost.is_empty() {
                // It may have been put back.
                self.garbage.list_again();
            }
            if let Some(lost) =
                self.garbage.look(&self.bucket, base, self.writer.rank(), round).await?
            {
                self.lost.retain(|object| object.starts_with(TAILS));
                self.lost.extend(lost);
            }
            if *is_own {
                self.garbage.delete(&self.bucket, round).await?;
            }
        }
        result
    }

    async fn archive(&mut self, log: &dyn LedLog, round: Round) -> Result<bool, BucketError> {
        // In this order: a deletion moves the pointer first, and then the log's start.
        let (state, pointer) = (log.state().ok_or(BucketError::Outdated)?, log.pointer());
        let pointed = pointer.as_ref().and_then(|pointer| pointer.manifest.clone());
        let opened = match self.opened.clone().filter(|opened| opened.pointed == pointed) {
            Some(opened) => opened,
            None => self.open(log, &state, pointer.as_deref()).await?,
        };
        self.opened = Some(opened.clone());
        let key = self.writer.key();
        let base = opened.base.as_ref().map(|base| base.manifest.clone());
        let base = base.unwrap_or_else(|| Arc::new(Manifest::empty(key, state.start)));
        let mut next = Manifest::clone(&base);
        follow_log(&mut next, log, &state, pointer.as_deref(), &round)?;
        let policy = &round.policy;
        let remote_end = pointer.as_ref().map_or(0, |it| it.end_offset).max(next.end_offset);
        // `follow_log` has made it tiered already, if the topic is.
        let is_tiered = std::mem::replace(&mut next.is_tiered, base.is_tiered);
        let is_rewrite = self.is_rewrite(&opened, &next, &state, &round)?;
        let mut has_more = false;
        if (is_rewrite || opened.is_lost) && policy.uploads && state.stable_end >= remote_end {
            if is_rewrite {
                next = Manifest::empty(key, next.start_offset.max(state.start));
                (next.cleaned_offset, next.rewritten_at_ms) = (state.cleaned, round.wall_ms);
            }
            while self.upload(log, &mut next, state.stable_end, round).await? {}
            // A tombstone may have gone between the reading of its key's value and its own.
            let is_overtaken = log.state().is_none_or(|now| now.expired > state.cleaned);
            if next.end_offset < remote_end || is_overtaken {
                return Err(BucketError::Outdated);
            }
            next.is_tiered = is_tiered;
        } else if opened.is_lost {
            self.opened = None;
            let cause = "their manifest is missing, and uploads are off or behind";
            return if state.is_evicted {
                Err(lacks_records(cause, state.start))
            } else {
                Ok(false)
            };
        } else if !is_rewrite {
            next.is_tiered = is_tiered;
            has_more = self.repair(log, &state, &mut next, round).await?;
            let until = self.due_until(log, &state, next.end_offset, &round);
            if next.leader_epoch < state.unclean_epoch {
                // A manifest comes first, or a late one of the deposed leader would hide uploads.
                has_more |= until.is_some();
            } else if let Some(until) = until {
                if next.extents.is_empty() {
                    (next.cleaned_offset, next.rewritten_at_ms) = (state.cleaned, round.wall_ms);
                } else if next.end_offset < next.cleaned_offset {
                    // The leader that began the upload may have compacted further than this one.
                    next.cleaned_offset = next.cleaned_offset.min(state.cleaned);
                }
                has_more |= self.upload(log, &mut next, until, round).await?;
                // The cleaner has removed a tombstone meanwhile, perhaps before it was read.
                let harmless = state.expired.max(base.end_offset).max(next.cleaned_offset);
                if log.state().is_none_or(|now| now.expired > harmless) {
                    return Err(BucketError::Outdated);
                }
            }
        }
        let is_stale = opened.base.as_ref().is_some_and(|base| {
            Some(&base.name) != pointed.as_ref()
                || self.lost.contains(&key.manifest(&base.name))
                || base.manifest.leader_epoch < state.unclean_epoch
                || (!opened.is_own && !self.garbage.is_empty())
        });
        // Tails may have records that were deleted, or given up, before the first upload.
        let has_past = next.start_offset > 0 || state.unclean_epoch >= 0;
        let is_first = opened.base.is_none() && policy.uploads && has_past;
        let mut has_changed = next != *base;
        if has_changed && rules::is_only_trimmed(&base, &next, &state, pointer.as_deref()) {
            has_changed = self.is_trim_due(&round);
        }
        if has_changed || is_stale || is_first || opened.is_lost {
            self.commit(log, &state, pointer, next, round).await?;
        }
        Ok(has_more)
    }

    /// Kafka Streams trims twice a minute, and each manifest is a paid request. The pointer or the
    /// log has the start meanwhile, and the tails tell it to a restore.
    fn is_trim_due(&mut self, round: &Round) -> bool {
        let interval_ms = round.policy.object_ms.min(round.policy.delete_delay_ms);
        let is_due =
            self.trimmed_at_ms.is_none_or(|at_ms| round.monotonic_ms >= at_ms + interval_ms);
        if is_due {
            self.trimmed_at_ms = Some(round.monotonic_ms);
        }
        is_due
    }

    /// Whether the whole log needs a new upload, which replaces the bucket's copy.
    fn is_rewrite(
        &self,
        opened: &Opened,
        next: &Manifest,
        state: &LocalLog,
        round: &Round,
    ) -> Result<bool, BucketError> {
        let is_needed = (opened.is_lost && opened.base.is_none())
            || rules::needs_rewrite(next, state, &round.policy);
        if !rules::has_hole(next, state) {
            let repairs = !self.lost.is_empty() && rules::is_less_compacted(next, state);
            return Ok(is_needed
                || repairs
                || rules::is_worth_a_rewrite(next, state, round.wall_ms));
        }
        if is_needed && round.policy.uploads {
            return Err(BucketError::Refused(format!(
                "the log has lost records before offset {} that the bucket may have, so it cannot \
                 replace the backup. First copy them with \"ottla bucket restore-topic\", then let \
                 a replica lead that has them",
                state.whole_from
            )));
        }
        Ok(is_needed)
    }

    /// Returns whether more is left to do.
    async fn repair(
        &mut self,
        log: &dyn LedLog,
        state: &LocalLog,
        next: &mut Manifest,
        round: Round,
    ) -> Result<bool, BucketError> {
        let Self { bucket, uploads, writer, began_ms, lost, .. } = self;
        // The commit writes them again.
        if let Some(place) = next.pages.iter().position(|page| lost.contains(&page.object)) {
            next.pages.truncate(place);
        }
        // Right after a restore, the bucket has enough to do.
        let led_ms = round.monotonic_ms - *began_ms.get_or_insert(round.monotonic_ms);
        let leaves_tails = next.uses_tails() && led_ms >= round.policy.object_ms;
        // A single piece of a cleaned log might lack the tombstone for a value in an earlier one.
        let uploads_again = !lost.is_empty()
            && (round.policy.uploads || next.is_tiered)
            && !rules::is_less_compacted(next, state);
        if !round.is_due || !(leaves_tails || uploads_again) {
            return Ok(false);
        }
        let (_slot, mut has_more) = (uploads.acquire().await, false);
        if leaves_tails {
            lost.retain(|object| !object.starts_with(TAILS));
            let object_bytes = round.policy.object_bytes;
            has_more = repair::leave_tails(bucket, writer, next, object_bytes, lost).await?;
        }
        if uploads_again {
            let local = state.whole_from..state.stable_end;
            has_more |= repair::upload_again(bucket, writer, log, local, next, lost).await?;
        }
        Ok(has_more)
    }

    /// Finds the manifest to continue. One that is newer than the pointer's was written by a leader
    /// that failed to commit it, or its commit was lost with the coordinators' data.
    async fn open(
        &mut self,
        log: &dyn LedLog,
        state: &LocalLog,
        pointer: Option<&RemoteLog>,
    ) -> Result<Opened, BucketError> {
        let (key, pointed) = (self.writer.key(), pointer.and_then(|it| it.manifest.clone()));
        let names = manifest_names(&self.bucket, key).await?;
        let newest = names.last().cloned();
        let rank_of = |name: &Option<String>| name.as_deref().and_then(Rank::of);
        let highest = rank_of(&newest).max(rank_of(&pointed)).unwrap_or_default();
        self.writer.succeed(highest, state.leader_epoch, || log.confirm()).await?;
        let mut opened = Opened { pointed, base: None, is_own: false, is_lost: false };
        let newer = newest.filter(|name| Rank::of(name) > rank_of(&opened.pointed));
        let mut loss = None;
        for name in newer.into_iter().chain(opened.pointed.clone()) {
            let is_only_choice = opened.pointed.as_ref().is_none_or(|pointed| *pointed == name);
            match load_manifest(&self.bucket, key, &name).await {
                // An unclean leader may have taken other records at its offsets.
                Ok(found) if !is_only_choice && found.leader_epoch < state.unclean_epoch => {}
                Ok(found) => {
                    opened.base = Some(Committed { name, manifest: Arc::new(found) });
                    return Ok(opened);
                }
                Err(error) if error.is_loss() => loss = Some(error),
                Err(error) => return Err(error),
            }
        }
        let start = rules::log_start(state.start, state.is_evicted, pointer);
        if start.is_none_or(|start| start < state.start) {
            if let Some(pointer) = pointer {
                opened.base = self.earlier_manifest(&names, state, pointer).await?;
            }
            if opened.base.is_none() {
                let cause = loss.map_or("the bucket has no manifest".into(), |it| it.to_string());
                return Err(lacks_records(&cause, state.start));
            }
        }
        if let Some(error) = loss {
            warn!(%error, "uploading the partition again");
            opened.is_lost = true;
        }
        Ok(opened)
    }

    /// The manifest before the pointer's, if the log has all that it lacks. Only one of the same
    /// leadership will do: the next may have given up records.
    async fn earlier_manifest(
        &self,
        names: &[String],
        state: &LocalLog,
        pointer: &RemoteLog,
    ) -> Result<Option<Committed>, BucketError> {
        let pointed = pointer.manifest.as_deref().and_then(Rank::of);
        let Some(name) = names.iter().rfind(|name| Rank::of(name) < pointed) else {
            return Ok(None);
        };
        let found = match load_manifest(&self.bucket, self.writer.key(), name).await {
            Err(error) if error.is_loss() => return Ok(None),
            found => found?,
        };
        let fits = found.is_tiered
            && found.leader_epoch == pointer.leader_epoch
            && found.end_offset >= state.whole_from;
        Ok(fits.then(|| Committed { name: name.clone(), manifest: Arc::new(found) }))
    }

    /// How far to upload now, if at all.
    fn due_until(
        &mut self,
        log: &dyn LedLog,
        state: &LocalLog,
        from: i64,
        round: &Round,
    ) -> Option<i64> {
        if !round.policy.uploads || from >= state.stable_end {
            self.pending_since_ms = None;
            return None;
        }
        // Partitions that were elected together should not upload together for ever.
        let head_start = self.writer.nonce() % (round.policy.object_ms / 4).max(1);
        let since_ms = *self.pending_since_ms.get_or_insert(round.monotonic_ms);
        let is_old = round.monotonic_ms - since_ms + head_start >= round.policy.object_ms;
        let bytes = log.bytes_from(from).saturating_sub(log.bytes_from(state.stable_end));
        let is_awaited = (from + 1..=state.stable_end).contains(&round.awaited_offset);
        if round.is_due && is_awaited && !is_old {
            return Some(round.awaited_offset);
        }
        // Tombstones that the cleaner has passed are uploaded before they expire.
        let is_urgent = bytes >= round.policy.object_bytes || state.cleaned > from;
        (is_urgent || (round.is_due && is_old)).then_some(state.stable_end)
    }

    /// Uploads some objects side by side. Returns whether more are left before `until`.
    async fn upload(
        &mut self,
        log: &dyn LedLog,
        next: &mut Manifest,
        until: i64,
        round: Round,
    ) -> Result<bool, BucketError> {
        let (mut from, mut sent) = (next.end_offset, Vec::new());
        while from < until && sent.len() < OBJECTS_PER_COMMIT_MAX {
            let slot = self.uploads.clone().acquire_owned().await;
            let piece = read_piece(log, from..until, round.policy.object_bytes).await?;
            if piece.end_offset() == from {
                break;
            }
            let (summary, content) = piece.finish();
            let (bucket, object) = (self.bucket.clone(), self.writer.piece_key(from));
            from = summary.end_offset;
            sent.push(tasks::spawn(async move {
                let _slot = slot;
                bucket.put(&object, content).await.map(|()| (object, summary))
            }));
        }
        let has_more = from < until && sent.len() == OBJECTS_PER_COMMIT_MAX;
        for (arrived, upload) in sent.into_iter().enumerate() {
            match upload.await.map_err(|_| BucketError::Outdated)? {
                Ok((object, summary)) => next.push(&object, 0, &summary, round.wall_ms),
                // The next step continues behind those that have arrived.
                Err(_) if arrived > 0 => {
                    self.garbage.list_again();
                    return Ok(true);
                }
                Err(error) => return Err(error),
            }
        }
        if !has_more {
            self.pending_since_ms = None;
        }
        Ok(has_more)
    }

    async fn commit(
        &mut self,
        log: &dyn LedLog,
        state: &LocalLog,
        pointer: Option<Arc<RemoteLog>>,
        mut next: Manifest,
        round: Round,
    ) -> Result<(), BucketError> {
        // What was read counts only if the log was not truncated meanwhile. A leader's never is.
        log.state().ok_or(BucketError::Outdated)?;
        next.leader_epoch = state.leader_epoch;
        next.unclean_epoch = next.unclean_epoch.max(state.unclean_epoch);
        next.written_at_ms = round.wall_ms;
        let name = self.writer.write(&mut next).await?;
        let mut written = next.pointer(&name);
        // DeleteRecords must not undo the upload. The next manifest catches up with it.
        let current = log.pointer();
        let manifest_of = |it: &Option<Arc<RemoteLog>>| it.as_ref()?.manifest.clone();
        if manifest_of(&current) != manifest_of(&pointer) {
            return Err(BucketError::Outdated);
        }
        if let Some(moved) = current.as_ref().filter(|_| current != pointer)
            && moved.start_offset > written.start_offset
        {
            (written.start_offset, written.start_epoch) = (moved.start_offset, moved.start_epoch);
        }
        log.commit(current, written).await?;
        let lost = next.objects().filter(|object| self.lost.contains(*object));
        self.lost = lost.map(str::to_owned).collect();
        let base = Committed { name: name.clone(), manifest: Arc::new(next) };
        if let Some(before) = self.opened.take().and_then(|opened| opened.base) {
            self.garbage.replace(&before, &base);
        }
        self.opened =
            Some(Opened { pointed: Some(name), base: Some(base), is_own: true, is_lost: false });
        Ok(())
    }
}

/// Applies to a manifest what has happened to the log, and retention.
fn follow_log(
    next: &mut Manifest,
    log: &dyn LedLog,
    state: &LocalLog,
    pointer: Option<&RemoteLog>,
    round: &Round,
) -> Result<(), BucketError> {
    let (policy, key) = (&round.policy, next.key());
    let is_unclean = state.unclean_epoch > next.leader_epoch;
    let cut = state.cut.filter(|_| next.leader_epoch < state.leader_epoch);
    if is_unclean || cut.is_some() {
        let agreed = rules::agreed_until(next, state, &log.epochs()).min(cut.unwrap_or(i64::MAX));
        // An empty log proves nothing: it may stand for one that is lost.
        if agreed < next.end_offset && (cut.is_some() || state.start < state.end) {
            if !next.extents.is_empty() {
                warn!(
                    ?key,
                    offset = agreed,
                    "dropping records from the bucket that the log gave up"
                );
            }
            // The markers of what is open in the log may be among them.
            let decided = state.stable_end.max(state.start);
            next.truncate(if cut.is_some() { agreed } else { agreed.min(decided) });
        }
    }
    if next.end_offset > state.end {
        return Err(BucketError::Refused(format!(
            "the bucket has records up to offset {}, but the leader's log ends at {}. \"ottla \
             bucket restore-topic\" copies them to a new topic",
            next.end_offset, state.end
        )));
    }
    match cut {
        Some(cut) if cut < state.start => next.advance_start(state.start),
        Some(_) => {}
        None => next.advance_start(pointer.map_or(0, |it| it.start_offset).min(state.end)),
    }
    let continues = state.is_evicted || next.is_tiered;
    let is_disabled = next.is_tiered && !policy.is_tiered && policy.may_delete;
    if !continues || (is_disabled && policy.deletes_on_disable) {
        next.advance_start(state.start);
    }
    if next.end_offset < state.start {
        let cause = format!("the newest manifest ends at offset {}", next.end_offset);
        return Err(lacks_records(&cause, state.start));
    }
    if continues && round.is_due && policy.may_delete {
        let local_bytes = log.bytes_from(next.end_offset);
        let mut start = rules::retained_from(next, local_bytes, policy.retention, round.wall_ms);
        if start >= next.end_offset {
            start = start.max(log.retained_from().min(state.stable_end));
        }
        if start > next.start_offset {
            info!(?key, offsets = ?(next.start_offset..start), "retention discards records");
            next.advance_start(start);
        }
    }
    next.is_tiered = policy.is_tiered || (next.is_tiered && !policy.may_delete);
    Ok(())
}

fn lacks_records(cause: &str, local_start: i64) -> BucketError {
    BucketError::Refused(format!(
        "records before offset {local_start} were left to the bucket, but {cause}. Put the objects \
         back. Otherwise save the records that the bucket still has with \"ottla bucket \
         restore-topic --allow-loss\": uploads continue only when the partition starts there"
    ))
}
