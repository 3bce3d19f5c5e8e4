//! What a replica has in every role. It cannot lock the role, so its methods may be called
//! under that lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use ottla_bucket::rules;
use ottla_common::cluster_tree::RemoteLog;
use ottla_storage::formats::leader_epochs::EpochEnd;
use ottla_storage::trusted_clock::TrustedClock;
use parking_lot::Mutex;

use super::Shared;
use super::handover::Handover;
use super::mirroring::Mirroring;
use crate::replication::follower_session::FollowerUpdate;
use crate::replication::rules::divergence::{LogEnd, is_prefix, mirrored_end_of};
use crate::replication::rules::leadership::Ends;
use crate::replication::rules::settings::{Durability, PartitionSettings};
use crate::replication::throttle::ReplicaThrottles;
use crate::replication::unified_log::UnifiedLog;
use crate::replication::unified_log::remote_part::RemotePart;
use crate::replication::watchers::Watchers;

pub struct Replica {
    pub(super) shared: Arc<Shared>,
    pub(super) log: Arc<UnifiedLog>,
    pub(super) remote_part: Arc<RemotePart>,
    pub(super) watchers: Watchers,
    pub(super) handover: Handover,
    pub(super) settings: ArcSwap<PartitionSettings>,
    throttles: ReplicaThrottles,
    /// Bytes appended since the last flush request.
    unflushed_size: AtomicUsize,
    /// How many [`WritePause`](super::pause::WritePause)s exist.
    pub(super) pauses: AtomicUsize,
    /// Whether the log cannot be a leftover of an earlier assignment.
    pub(super) is_current_copy: AtomicBool,
    pub(super) committed: Committed,
    pub(super) mirroring: Mirroring,
    /// Why this replica of an internal topic cannot be loaded.
    load_failure: Mutex<Option<String>>,
}

/// Decides whether a follower may truncate records that it knows to be committed.
pub(super) struct Committed {
    /// The last leader epoch that began with an unclean election; -1 if there was none.
    pub unclean_epoch: AtomicI32,
    /// `unclean.leader.election.enable`.
    pub may_be_lost: AtomicBool,
    /// The leader epoch whose leader lacks committed records and is therefore not followed; -1 if
    /// there is none.
    pub refused_epoch: AtomicI32,
}

impl Default for Committed {
    fn default() -> Self {
        Self {
            unclean_epoch: AtomicI32::new(-1),
            may_be_lost: AtomicBool::new(false),
            refused_epoch: AtomicI32::new(-1),
        }
    }
}

/// The position from which a follower continues to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowPosition {
    pub ends: Ends,
    pub log_start_offset: i64,
    /// The leader epoch of its last record; -1 if its log is empty.
    pub last_fetched_epoch: i32,
    pub high_watermark: i64,
    /// How far its log is compacted.
    pub cleaned_offset: i64,
}

impl Replica {
    pub(super) fn new(log: UnifiedLog, shared: Arc<Shared>, settings: PartitionSettings) -> Self {
        let log = Arc::new(log);
        let watchers = Watchers::default();
        Self {
            shared,
            remote_part: Arc::new(RemotePart::new(log.clone(), watchers.waiters().clone())),
            log,
            watchers,
            handover: Handover::default(),
            settings: ArcSwap::from_pointee(settings),
            throttles: Default::default(),
            unflushed_size: AtomicUsize::new(0),
            pauses: AtomicUsize::new(0),
            is_current_copy: AtomicBool::new(false),
            committed: Committed::default(),
            mirroring: Mirroring::default(),
            load_failure: Mutex::default(),
        }
    }

    pub(crate) fn clock(&self) -> &TrustedClock {
        self.shared.logs.clock()
    }

    pub(crate) fn load_failure(&self) -> Option<String> {
        self.load_failure.lock().clone()
    }

    pub(crate) fn set_load_failure(&self, failure: Option<String>) {
        *self.load_failure.lock() = failure;
    }

    pub(super) fn unclean_epoch(&self) -> i32 {
        self.committed.unclean_epoch.load(Ordering::Relaxed)
    }

    pub fn settings(&self) -> PartitionSettings {
        **self.settings.load()
    }

    pub(super) fn needs_disk(&self) -> bool {
        self.settings.load().durability == Durability::Disk
    }

    pub(crate) fn throttles(&self) -> &ReplicaThrottles {
        &self.throttles
    }

    /// Sets `unclean.leader.election.enable`, with which an operator permits the loss of committed
    /// records.
    pub fn allow_loss(&self, is_allowed: bool) {
        self.committed.may_be_lost.store(is_allowed, Ordering::Relaxed);
    }

    pub(crate) fn allows_loss(&self) -> bool {
        self.committed.may_be_lost.load(Ordering::Relaxed)
    }

    /// Whether `check_cut` found that the leader of this epoch lacks committed records, and their
    /// loss is still not permitted.
    pub(super) fn refuses(&self, leader_epoch: i32) -> bool {
        leader_epoch >= 0
            && self.committed.refused_epoch.load(Ordering::Relaxed) == leader_epoch
            && !self.committed.may_be_lost.load(Ordering::Relaxed)
    }

    /// Whether no leader is known to have begun since the last unclean election.
    pub(crate) fn is_newly_unclean(&self) -> bool {
        let last_epoch = self.log.local().latest_leader_epoch().unwrap_or(-1);
        rules::needs_salvage(self.log.pointer().as_deref(), self.unclean_epoch(), last_epoch)
    }

    pub(crate) fn follow_position(&self) -> FollowPosition {
        let offsets = self.log.local().offsets();
        FollowPosition {
            ends: Ends { log_end_offset: offsets.end, flushed_offset: offsets.flushed },
            // The leader answers DeleteRecords by it.
            log_start_offset: self.log.local().written_start_offset(),
            last_fetched_epoch: self.log.local().latest_leader_epoch().unwrap_or(-1),
            high_watermark: offsets.high_watermark,
            cleaned_offset: offsets.cleaned,
        }
    }

    /// Whether a commit of the records before this offset waits for this replica's disk.
    pub(crate) fn awaits_flush(&self, offset: i64) -> bool {
        let ends = self.log.ends();
        ends.flushed_offset < offset.min(ends.log_end_offset) && self.needs_disk()
    }

    /// Whether a follower on a stalled disk still takes records: nobody waits for its syncs.
    pub(crate) fn follows_in_memory(&self) -> bool {
        !self.needs_disk() && !self.log.local().dir().health().are_writes_stuck()
    }

    /// Returns how many bytes a leader has appended since it last requested a flush.
    pub(super) fn add_unflushed(&self, appended_size: usize) -> usize {
        self.unflushed_size.fetch_add(appended_size, Ordering::Relaxed) + appended_size
    }

    pub(super) fn unflushed_size(&self) -> usize {
        self.unflushed_size.load(Ordering::Relaxed)
    }

    /// Requests a flush of what a leader has appended.
    pub(super) fn request_flush(&self) {
        self.unflushed_size.store(0, Ordering::Relaxed);
        self.log.request_flush();
    }

    /// Requests a flush of records that no client waits for, with disk durability. Monitoring and
    /// consumers that read from followers look at the high watermark without asking the leader. A
    /// follower has such records if it wrote them as the leader, or with page-cache durability; it
    /// is not in sync until they are on disk.
    pub(crate) fn flush_tail(&self) {
        let ends = self.log.ends();
        if self.needs_disk() && ends.flushed_offset < ends.log_end_offset {
            self.request_flush();
        }
    }

    pub(in crate::replication) fn set_pointer(&self, pointer: &Arc<RemoteLog>) {
        if self.log.set_pointer(pointer) {
            self.watchers.tell_followers(FollowerUpdate::MoreToSend);
            self.watchers.waiters().look_again();
        }
    }

    /// Tells the followers if retention has moved the log start offset from `before`. Those of an
    /// idle partition would otherwise keep the expired records.
    pub(crate) fn announce_start(&self, before: i64) {
        if self.log.log_start_offset() > before {
            self.watchers.tell_followers(FollowerUpdate::MoreToSend);
        }
    }

    /// Lets the other replicas know how far logs are compacted, if that must not wait for a write.
    pub(crate) fn share_compaction(&self) {
        if self.log.local().config().max_compaction_lag_ms < i64::MAX {
            self.watchers.signal_fetcher();
            self.watchers.tell_followers(FollowerUpdate::MoreCommitted);
        }
    }

    /// Where the last epoch of a follower's log ends, as the leader tells it.
    pub(super) fn end_for_follower(&self, end: LogEnd, is_copy: bool) -> Option<EpochEnd> {
        let (log, epoch) = (self.log.local(), end.epoch);
        // The placeholder of lost records has one epoch, although others may have begun in them.
        let ends_with_placeholder = |own: EpochEnd| {
            own.epoch == epoch
                && own.end_offset < end.offset
                && log.placeholder_ends_after(own.end_offset).any(|offset| offset == end.offset)
        };
        let end_of = |epoch| {
            let own = log.end_offset_for_leader_epoch(epoch)?;
            let end_offset = if ends_with_placeholder(own) { end.offset } else { own.end_offset };
            Some(EpochEnd { end_offset, ..own })
        };
        if !is_copy {
            return end_of(epoch);
        }
        mirrored_end_of(epoch, log.latest_leader_epoch(), log.log_end_offset(), end_of)
    }

    /// Whether a follower's log with this end is a prefix of this log.
    pub(crate) fn has_prefix(&self, end: LogEnd, is_copy: bool) -> bool {
        let log_end_offset = self.log.log_end_offset();
        !self.log.is_before_local(end)
            && is_prefix(end, log_end_offset, |_| self.end_for_follower(end, is_copy))
    }

    /// Asks for a flush if a record that this replica took as a leader waits for one.
    pub(crate) fn flush_appended(&self, is_leader: bool) -> bool {
        let log = self.log.local();
        let offsets = log.offsets();
        let works = !self.log.is_stalled() && log.dir().offline_reason().is_none();
        let resigned_at = self.handover.resigned().map_or(0, |resigned| resigned.high_watermark);
        let end = if is_leader { offsets.end } else { resigned_at.min(offsets.end) };
        let is_behind = works && offsets.flushed < end;
        if is_behind {
            self.log.request_flush();
        }
        is_behind
    }
}
