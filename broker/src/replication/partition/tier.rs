//! What differs in a partition that has records in the bucket. Its log holds only the local part;
//! the pointer in the tree says where the whole begins. The decisions are in
//! [`ottla_bucket::rules`], the reads in [`remote_reads`](super::remote_reads).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use ottla_bucket::archiver::Committed;
use ottla_bucket::format::manifest::Manifest;
use ottla_bucket::format::piece::EpochStart;
use ottla_bucket::names::PartitionKey;
use ottla_bucket::rules::{self, LocalLog};
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::RemoteLog;
use ottla_metadata::config::topic::TieringConfig;
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use ottla_storage::error::{AppendError, StorageError};
use ottla_storage::log::tier::{EarlierRecords, ProducerSeed, RetentionLimits};
use ottla_storage::log::{AppendOrigin, LeaderAppend, Log};
use parking_lot::Mutex;
use tracing::{info, warn};

use super::{FollowError, Partition, Verification};
use crate::replication::divergence::LogEnd;
use crate::replication::fetch_fields::LocalStart;
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::remote::Remote;

#[derive(Default)]
pub(super) struct Tier {
    pub remote: OnceLock<Arc<Remote>>,
    /// The last readable one.
    pointer: ArcSwapOption<RemoteLog>,
    config: Mutex<TieringConfig>,
    /// The last manifest that was needed.
    pub manifest: Mutex<Option<Committed>>,
    /// The offsets that waiting fetches are woken for.
    pub awaited: Mutex<BTreeSet<i64>>,
    /// The log start offset in the last response of a leader.
    leader_start: AtomicI64,
    /// A log start offset that has to reach the pointer before the log may take it.
    requested_start: AtomicI64,
    /// The leader epoch in which a mirror has cut its log, and where.
    cut: Mutex<Option<(i32, i64)>>,
}

fn epochs_of(log: &Log) -> Vec<EpochStart> {
    let all = log.leader_epochs().into_iter();
    all.map(|it| EpochStart { epoch: it.leader_epoch, offset: it.start_offset }).collect()
}

impl Partition {
    pub(crate) fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic_id, partition: self.topic_partition.partition }
    }

    pub(in crate::replication) fn set_tiering(&self, config: TieringConfig) {
        *self.tier.config.lock() = config;
    }

    pub(crate) fn tiering(&self) -> TieringConfig {
        *self.tier.config.lock()
    }

    pub(in crate::replication) fn attach_remote(&self, remote: &Arc<Remote>) {
        self.tier.remote.get_or_init(|| remote.clone());
    }

    pub(in crate::replication) fn set_pointer(&self, pointer: &Arc<RemoteLog>) {
        let before = self.log_start_offset();
        self.tier.pointer.store(Some(pointer.clone()));
        if self.log_start_offset() != before {
            self.tell_followers(FollowerUpdate::MoreToSend);
            self.waiters.look_again();
        }
    }

    /// Without what a mirror has cut since the pointer was written.
    pub(crate) fn pointer(&self) -> Option<Arc<RemoteLog>> {
        let pointer = self.tier.pointer.load_full()?;
        let Some((_, cut)) =
            self.tier.cut.lock().filter(|(epoch, _)| pointer.leader_epoch < *epoch)
        else {
            return Some(pointer);
        };
        let local_start = self.log().local_start_offset();
        let start_offset =
            if cut < local_start { local_start } else { pointer.start_offset.min(cut) };
        let end_offset = pointer.end_offset.min(cut).max(start_offset);
        Some(Arc::new(RemoteLog { start_offset, end_offset, ..RemoteLog::clone(&pointer) }))
    }

    pub(crate) fn note_manifest(&self, committed: &Committed) {
        *self.tier.manifest.lock() = Some(committed.clone());
    }

    /// Where the last manifest starts that this replica has seen; 0 without one.
    pub(crate) fn manifest_start(&self) -> i64 {
        self.tier.manifest.lock().as_ref().map_or(0, |known| known.manifest.start_offset)
    }

    /// Where the partition starts if its log starts at `local_start`; see [`rules::log_start`].
    pub(super) fn start_with(&self, log: &Log, local_start: i64) -> Option<i64> {
        let pointer = self.pointer();
        let is_evicted =
            if pointer.is_some() { log.was_evicted_before(local_start) } else { log.is_evicted() };
        let start = rules::log_start(local_start, is_evicted, pointer.as_deref());
        if !is_evicted || self.tier.leader_start.load(Ordering::Relaxed) < local_start {
            return start;
        }
        // A leader that has all records has deleted those before, and its pointer is behind.
        Some(start.map_or(local_start, |start| start.max(local_start)))
    }

    /// The first offset that may be read; `None` while that is unknown.
    pub(super) fn known_start(&self) -> Option<i64> {
        let log = self.log();
        self.start_with(&log, log.local_start_offset())
    }

    /// Whether some records are only in the bucket.
    pub(crate) fn has_remote_part(&self) -> bool {
        let log = self.log();
        self.has_remote_part_before(&log, log.local_start_offset())
    }

    pub(super) fn has_remote_part_before(&self, log: &Log, local_start: i64) -> bool {
        self.start_with(log, local_start).is_none_or(|start| start < local_start)
    }

    /// Whether a deletion has to move the pointer before the log's start. Otherwise it could not be
    /// told from an eviction.
    pub(crate) fn starts_in_bucket(&self) -> bool {
        self.tiering().is_enabled
            || self.has_remote_part()
            || self.tier.pointer.load().as_ref().is_some_and(|pointer| pointer.is_tiered)
    }

    pub(super) fn request_start(&self, offset: i64) {
        self.tier.requested_start.fetch_max(offset, Ordering::Relaxed);
    }

    pub(crate) fn take_requested_start(&self) -> Option<i64> {
        Some(self.tier.requested_start.swap(0, Ordering::Relaxed)).filter(|offset| *offset > 0)
    }

    pub(super) fn note_leader_start(&self, offset: i64) {
        self.tier.leader_start.store(offset, Ordering::Relaxed);
    }

    pub(super) fn note_cut(&self, leader_epoch: i32, offset: i64) {
        *self.tier.cut.lock() = Some((leader_epoch, offset));
        self.note_leader_start(0);
    }

    pub(crate) fn local_log(&self) -> LocalLog {
        self.local_log_in(self.leader_epoch())
    }

    /// Takes no lock of the role.
    fn local_log_in(&self, leader_epoch: i32) -> LocalLog {
        let log = self.log();
        let (last_stable_offset, offsets) = (log.last_stable_offset(), log.offsets());
        let uploaded = self.pointer().map_or(0, |pointer| pointer.end_offset).max(offsets.start);
        let mut missing = log.missing_offsets();
        missing.retain(|range| range.first < range.next);
        // The empty batches that stand for lost records must not reach the bucket.
        let gap = missing.iter().find(|range| range.next > uploaded).map(|range| range.first);
        let cut = self.tier.cut.lock().filter(|(epoch, _)| *epoch == leader_epoch);
        LocalLog {
            leader_epoch,
            unclean_epoch: self.committed.unclean_epoch.load(Ordering::Relaxed),
            start: offsets.start,
            whole_from: missing.iter().map(|range| range.next).fold(offsets.start, i64::max),
            stable_end: last_stable_offset.min(offsets.flushed).min(gap.unwrap_or(i64::MAX)),
            end: offsets.end,
            // A start that has moved because segments were lost is no deletion either.
            is_evicted: self.has_remote_part_before(&log, offsets.start)
                || missing.iter().any(|it| it.first < offsets.start),
            bytes: log.size_bytes(),
            cleaned: offsets.cleaned.max(offsets.expired),
            expired: offsets.expired,
            cut: cut.map(|(_, offset)| offset),
        }
    }

    pub(crate) fn leader_epochs(&self) -> Vec<EpochStart> {
        epochs_of(&self.log())
    }

    /// The first of the records that the log has lost, in a range that reaches beyond `offset`.
    pub(crate) fn first_lost_offset(&self, offset: i64) -> Option<i64> {
        let mut missing = self.log().missing_offsets().into_iter();
        missing.find(|range| range.first.max(offset) < range.next).map(|range| range.first)
    }

    /// Asks for a flush if committed records wait for one before their upload.
    pub(crate) fn flush_committed(&self) -> bool {
        let offsets = self.log().offsets();
        let is_behind = offsets.flushed < offsets.high_watermark;
        if is_behind {
            self.request_flush();
        }
        is_behind
    }

    /// Asks for a flush if a record that this replica took as a leader waits for one.
    pub(crate) fn flush_appended(&self) -> bool {
        let log = self.log();
        let offsets = log.offsets();
        let works = !self.is_stalled() && log.dir().offline_reason().is_none();
        let resigned_at = self.resigned().map_or(0, |resigned| resigned.high_watermark);
        let end = if self.is_leader() { offsets.end } else { resigned_at.min(offsets.end) };
        let is_behind = works && offsets.flushed < end;
        if is_behind {
            self.request_flush();
        }
        is_behind
    }

    /// As a leadership begins: starts the log over at the bucket's end if the bucket wins.
    pub(super) fn yield_to_bucket(&self, leader_epoch: i32) -> Result<(), StorageError> {
        let (log, state) = (self.log(), self.local_log_in(leader_epoch));
        let pointer = self.pointer().filter(|_| self.tier.remote.get().is_some());
        let Some(pointer) = pointer.filter(|_| state.cut.is_none()) else { return Ok(()) };
        let replaces_all =
            log.has_lost_all() && pointer.has_records() && pointer.end_offset >= state.end;
        if !replaces_all && !rules::bucket_wins(&pointer, &state, &epochs_of(&log)) {
            return Ok(());
        }
        let (partition, offset) = (&self.topic_partition, pointer.end_offset);
        match state.start < state.end {
            true => {
                warn!(%partition, offset, "the log lacks records of the bucket: continuing there")
            }
            false => info!(%partition, offset, "continuing behind the records in the bucket"),
        }
        let mut producers = ProducerSeed::default();
        for open in &pointer.unended {
            producers.add_open(open.producer_id, open.producer_epoch, open.first_offset);
        }
        self.note_leader_start(0);
        log.continue_at(offset, pointer.last_epoch, producers)
    }

    /// As a leadership begins: ends the transactions whose markers were lost with other replicas.
    /// Their coordinators have finished with them.
    pub(super) fn end_uploaded_transactions(&self, leader_epoch: i32) -> Result<(), StorageError> {
        let Some(pointer) = self.pointer().filter(|pointer| !pointer.unended.is_empty()) else {
            return Ok(());
        };
        let (log, now_ms) = (self.log(), wall_time_ms());
        for open in log.active_producers() {
            let is_uploaded = (0..pointer.end_offset).contains(&open.current_txn_start_offset);
            let decided = pointer.unended.iter().find(|it| it.producer_id == open.producer_id);
            let Some(decided) = decided.filter(|_| is_uploaded) else { continue };
            let (producer_id, producer_epoch) = (open.producer_id, open.producer_epoch);
            let options = BatchOptions { producer_id, producer_epoch, ..BatchOptions::default() };
            let coordinator_epoch = open.coordinator_epoch.max(0);
            let marker = EndTransactionMarker { commit: !decided.is_aborted, coordinator_epoch };
            let origin = AppendOrigin::Marker { transaction_version: 0 };
            let verification = Verification::NotNeeded;
            let append = LeaderAppend {
                leader_epoch,
                origin,
                now_ms,
                verification,
                may_reuse_sequence: false,
            };
            let Ok(batch) = marker.batch(options, now_ms) else { continue };
            match log.append_as_leader(batch, append) {
                Ok(_) => {}
                Err(AppendError::Storage(error)) => return Err(error),
                Err(error) => warn!(producer_id, %error, "cannot end a transaction of the bucket"),
            }
        }
        Ok(())
    }

    /// Whether a follower has to start over at the local start: it ends before that, or in an epoch
    /// that has left the log, so that nothing shows whether its records are the right ones.
    pub(super) fn is_before_local(&self, end: LogEnd) -> bool {
        if !self.has_remote_part() {
            return false;
        }
        let log = self.log();
        let start = log.local_start_offset();
        let is_at_remote_end = self.pointer().is_some_and(|pointer| {
            (pointer.end_offset, pointer.last_epoch) == (end.offset, end.epoch)
        });
        let first_epoch = log.leader_epoch_for_offset(start).unwrap_or(-1);
        end.offset < start || ((0..first_epoch).contains(&end.epoch) && !is_at_remote_end)
    }

    /// What such a follower needs. Waits for the disk.
    pub(crate) fn local_start(&self) -> Option<LocalStart> {
        let log = self.log();
        let (offset, producers) = log.start_with_producers().ok()?;
        let leader_epoch = log.leader_epoch_for_offset(offset).unwrap_or(-1);
        Some(LocalStart { offset, leader_epoch, producers: producers.encode().into() })
    }

    /// As a follower: leaves the records before the leader's local start to the bucket.
    pub(crate) fn start_at_local(
        &self,
        leader_epoch: i32,
        start: &LocalStart,
    ) -> Result<(), FollowError> {
        if self.tier.remote.get().is_none_or(|remote| remote.is_wrong()) {
            return Err(FollowError::NoBucket);
        }
        self.following(leader_epoch, || {
            let log = self.log();
            let is_known = log.latest_leader_epoch().is_none_or(|last| last >= start.leader_epoch);
            // The answer to an earlier request.
            if log.log_end_offset() >= start.offset && is_known {
                return Ok(());
            }
            self.check_cut(start.offset, leader_epoch)?;
            self.note_leader_start(0);
            let producers = ProducerSeed::decode(&start.producers).unwrap_or_default();
            Ok(log.continue_at(start.offset, -1, producers)?)
        })
    }

    /// Where the log would start within these limits. May wait for the disk.
    pub(crate) fn start_within(&self, limits: RetentionLimits) -> i64 {
        self.log().start_within(limits, wall_time_ms())
    }

    /// Too high by an index interval at most. Waits for the disk.
    pub(crate) fn local_bytes_from(&self, offset: i64) -> u64 {
        self.log().bytes_between(offset, i64::MAX)
    }

    pub(crate) fn active_base_offset(&self) -> i64 {
        self.log().active_base_offset()
    }

    /// Where the segments end that are beyond the limits and in the manifest. May block.
    pub(crate) fn evictable_end(&self, manifest: &Manifest, limits: RetentionLimits) -> i64 {
        let (log, state) = (self.log(), self.local_log());
        let until = rules::evictable_until(manifest, &state, &epochs_of(&log));
        until.map_or(state.start, |until| log.evictable_end(limits, until, wall_time_ms()))
    }

    /// Removes those segments, up to `end`. Waits for the disk.
    pub(crate) fn evict(
        &self,
        manifest: &Manifest,
        limits: RetentionLimits,
        end: i64,
    ) -> Result<usize, StorageError> {
        self.log().evict(limits, end.min(self.evictable_end(manifest, limits)), wall_time_ms())
    }

    /// Closes the active segment if it has at least this size. Waits for the disk.
    pub(crate) fn close_segment_of(&self, bytes_min: u64) {
        // A full disk takes no more records, and a failed one has been reported.
        let _ = self.log().close_segment_of(bytes_min, wall_time_ms());
    }

    /// Waits for the disk.
    pub(crate) fn prepend(&self, records: EarlierRecords) -> Result<bool, StorageError> {
        self.log().prepend(records, wall_time_ms())
    }

    /// Whether the log is marked as evicted, but has all records again.
    pub(crate) fn has_become_whole(&self) -> bool {
        self.log().is_evicted() && !self.has_remote_part()
    }

    /// The log's start must be on disk, in the inventory too. Waits for the disk.
    pub(crate) fn mark_whole(&self) -> Result<(), StorageError> {
        // Neither a new leadership nor a follower's start marks the log meanwhile.
        let _role = self.role.write();
        if self.has_become_whole() { self.log().set_evicted(false) } else { Ok(()) }
    }

    /// Whether the pointer starts behind the log, whose first records are thus deleted.
    pub(crate) fn has_deleted_records(&self) -> bool {
        self.log_start_offset() > self.log().local_start_offset()
    }

    /// Waits for the disk.
    pub(crate) fn drop_deleted_records(&self) -> Result<(), StorageError> {
        let start = self.log_start_offset();
        self.with_log(|log| log.move_start(start).and_then(|_| log.write_start()))
    }
}
