//! The decisions of tiered storage: where a log starts, what wins when a log and the bucket
//! disagree, what is uploaded, and what may go. Pure.

use ottla_common::cluster_tree::RemoteLog;
pub use ottla_retention::choice::RetentionLimits;
use ottla_retention::choice::{self, LogBounds, Span};

use crate::format::manifest::{Manifest, epoch_at};
use crate::format::piece::EpochStart;
use crate::format::tail::TailEntry;
use crate::limits::DAY_MS;

/// A replica's log at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalLog {
    pub leader_epoch: i32,
    /// The last leader epoch that began with an unclean election; -1 if there was none.
    pub unclean_epoch: i32,
    /// The first offset on disk.
    pub start: i64,
    /// The log has lost no record from this offset on.
    pub whole_from: i64,
    /// Records before it are committed, flushed, and in no open transaction.
    pub stable_end: i64,
    pub end: i64,
    /// The records before `start` were not deleted, but left to the bucket.
    pub is_evicted: bool,
    pub bytes: u64,
    /// How far the log is compacted.
    pub cleaned: i64,
    /// Tombstones before it may have been removed.
    pub expired: i64,
    /// The log of a mirror has given up the records from this offset on, in this leadership.
    pub cut: Option<i64>,
}

/// What the configs ask of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    pub is_tiered: bool,
    pub uploads: bool,
    pub deletes_on_disable: bool,
    /// False while the configs are in doubt, or an adoption is on hold.
    pub may_delete: bool,
    pub retention: RetentionLimits,
    pub object_bytes: u64,
    pub object_ms: u64,
    pub delete_delay_ms: u64,
}

/// The first offset that clients may read. `None` while a log that continues in the bucket has no
/// pointer: any answer could make a consumer skip records.
pub fn log_start(local_start: i64, is_evicted: bool, pointer: Option<&RemoteLog>) -> Option<i64> {
    match pointer {
        Some(pointer) if is_evicted || pointer.is_tiered => Some(pointer.start_offset),
        Some(pointer) => Some(pointer.start_offset.max(local_start)),
        None => (!is_evicted).then_some(local_start),
    }
}

/// Whether a new leader has to give up its log, and continue at the bucket's end. That is so if it
/// lacks records that the bucket has, unless it has taken others since.
pub fn bucket_wins(pointer: &RemoteLog, log: &LocalLog, epochs: &[EpochStart]) -> bool {
    let has_records = log.start < log.end;
    let last_epoch = epoch_at(epochs, log.end - 1).filter(|_| has_records);
    if pointer.manifest.is_none() || last_epoch.is_some_and(|last| last > pointer.leader_epoch) {
        return false;
    }
    // Compaction removes epochs, so they count only after an election that can lose records.
    let last = pointer.end_offset - 1;
    let differs = log.unclean_epoch > pointer.leader_epoch
        && pointer.has_records()
        && last >= log.start
        && epoch_at(epochs, last) != Some(pointer.last_epoch);
    log.end < pointer.end_offset || differs
}

/// Whether a replica that was elected has to look for newer records in the tails before it leads.
/// `last_epoch` is the last that its log has led or copied.
pub fn needs_salvage(pointer: Option<&RemoteLog>, unclean_epoch: i32, last_epoch: i32) -> bool {
    unclean_epoch > pointer.map_or(-1, |pointer| pointer.leader_epoch).max(last_epoch)
}

/// Whether `next` has only caught up with the start that clients see already.
pub fn is_only_trimmed(
    base: &Manifest,
    next: &Manifest,
    log: &LocalLog,
    pointer: Option<&RemoteLog>,
) -> bool {
    let start = log_start(log.start, log.is_evicted, pointer);
    start == Some(next.start_offset) && next.start_offset > base.start_offset && {
        let mut trimmed = base.clone();
        trimmed.advance_start(next.start_offset);
        trimmed == *next
    }
}

/// The first offset at which the manifest has a record that the log has not, as far as the log
/// reaches back; the manifest's end if there is none.
pub fn agreed_until(manifest: &Manifest, log: &LocalLog, epochs: &[EpochStart]) -> i64 {
    let (from, until) = (manifest.start_offset.max(log.start), manifest.end_offset.min(log.end));
    // The same last record proves all before it. Compaction moves the starts of earlier epochs.
    if manifest.epoch_at(until - 1).is_some_and(|last| epoch_at(epochs, until - 1) == Some(last)) {
        return until;
    }
    let starts = manifest.epochs.iter().chain(epochs).map(|start| start.offset).chain([from]);
    let differs = |offset: &i64| {
        let both = manifest.epoch_at(*offset).zip(epoch_at(epochs, *offset));
        (from..until).contains(offset) && both.is_some_and(|(remote, local)| remote != local)
    };
    starts.filter(differs).min().unwrap_or(until)
}

/// How far a replica may evict, by a manifest that it has read from the bucket itself.
pub fn evictable_until(manifest: &Manifest, log: &LocalLog, epochs: &[EpochStart]) -> Option<i64> {
    let is_current = manifest.is_tiered && manifest.leader_epoch >= log.unclean_epoch;
    is_current.then(|| agreed_until(manifest, log, epochs).min(log.stable_end))
}

/// Where the log starts after retention has removed whole extents. `local_bytes` are those behind
/// the manifest's end, so that a record in both tiers counts once.
pub fn retained_from(
    manifest: &Manifest,
    local_bytes: u64,
    limits: RetentionLimits,
    now_ms: i64,
) -> i64 {
    let (start, bytes) = (manifest.start_offset, manifest.bytes() + local_bytes);
    let spans = manifest.extents.iter().map(|extent| Span {
        end_offset: extent.end_offset,
        bytes: extent.bytes,
        age_ms: now_ms.saturating_sub(extent.max_timestamp),
    });
    // The bucket has only committed records.
    let log = LogBounds { start, high_watermark: i64::MAX, bytes };
    choice::deletable(spans, log, limits).map(|(span, _)| span.end_offset).fold(start, i64::max)
}

/// Whether a backup may have records that compaction has removed from the log.
pub fn is_less_compacted(manifest: &Manifest, log: &LocalLog) -> bool {
    log.cleaned > manifest.cleaned_offset
        && !manifest.extents.is_empty()
        && !log.is_evicted
        && !manifest.is_tiered
}

/// Whether such a backup cannot be continued: the cleaner has removed a tombstone that it lacks, or
/// consumers are about to read it as a tiered topic.
pub fn needs_rewrite(manifest: &Manifest, log: &LocalLog, policy: &Policy) -> bool {
    is_less_compacted(manifest, log) && (log.expired > manifest.end_offset || policy.is_tiered)
}

/// Whether such a backup has twice the log's size, or has kept deleted keys for a day.
pub fn is_worth_a_rewrite(manifest: &Manifest, log: &LocalLog, now_ms: i64) -> bool {
    let is_large = manifest.bytes() >= log.bytes.saturating_mul(2);
    let is_old = now_ms.abs_diff(manifest.rewritten_at_ms) >= DAY_MS;
    is_less_compacted(manifest, log) && (is_large || is_old)
}

/// Whether the log has lost records that the manifest may have.
pub fn has_hole(manifest: &Manifest, log: &LocalLog) -> bool {
    log.whole_from > manifest.start_offset.max(log.start)
}

/// Whether a restore would have no use for a piece of a tail: the manifest has its records and its
/// start, or an unclean election has given them up.
pub fn is_superseded(entry: &TailEntry, pointer: &RemoteLog, unclean_epoch: i32) -> bool {
    let is_given_up = entry.leader_epoch < unclean_epoch;
    let is_covered = entry.piece.end_offset <= pointer.end_offset
        && entry.log_start_offset <= pointer.start_offset;
    pointer.manifest.is_some()
        && pointer.leader_epoch >= unclean_epoch
        && (is_given_up || is_covered)
}

#[cfg(test)]
mod tests;
