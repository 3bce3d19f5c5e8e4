//! Puts back the transaction markers that were lost with records which no replica has.
//!
//! Each gap is examined once, for the transactions that are open where it begins. When all of those
//! have an outcome, their markers take the gap's last offsets. The log is then an ordinary one
//! again, for consumers, compaction, new replicas and Kafka.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::slice;

use bytes::Bytes;
use ottla_common::cluster_tree::{InterruptedTransaction, TransactionOutcome};
use ottla_protocol::record_batch::BatchError;
use ottla_protocol::records::{BatchOptions, EndTransactionMarker};
use tracing::{error, warn};

use super::outcomes::{NextMarker, Sequel, outcome_of};
use super::side_files::replay_from;
use super::{CopiedBatches, Repair, WantedBatches, find_placeholder};
use crate::disk::device::Pace;
use crate::error::StorageError;
use crate::formats::checkpoints::OffsetRange;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::formats::unresolved_losses::{GapEvidence, UnresolvedLosses};
use crate::log::placeholders::{epoch_of_lost, is_placeholder, placeholder};
use crate::log::producers::marker::find_marker;
use crate::log::segments::segments_from;
use crate::log::writer::follower_batches;
use crate::log::{Keep, Log};
use crate::segment::batch_scan::read_batch;

/// For a log whose gaps are final: it has no other replicas, or has kept them under a leader. It
/// must not run beside [`repair_log`](super::repair_log), and waits for that to mend all damage.
pub fn resolve_transactions(log: &Log, pace: Pace<'_>, now_ms: i64) -> Result<(), StorageError> {
    if log.damage().is_damaged() || log.damage().has_repairable_loss() {
        return Ok(());
    }
    examine_gaps(log)?;
    let pending = log.damage().unresolved().get().pending;
    let mut gaps: BTreeMap<(i64, i64), Vec<InterruptedTransaction>> = BTreeMap::new();
    for transaction in pending {
        gaps.entry((transaction.gap.start, transaction.gap.end)).or_default().push(transaction);
    }
    for ((first, next), transactions) in gaps {
        settle_gap(log, OffsetRange { first, next }, transactions, pace, now_ms)?;
        // One at a time.
        if log.damage().unresolved().get().rewritten_gap == Some(first) {
            break;
        }
    }
    Ok(())
}

/// For a log that may have lost its end, and has just begun a leader epoch: the markers of its open
/// transactions may have been there, so it gets a gap with an offset for each.
pub fn reserve_markers(log: &Log, now_ms: i64) -> Result<(), StorageError> {
    let losses = log.damage().unresolved();
    if losses.lost_end().is_none() || losses.get().has_reserved_markers {
        return Ok(());
    }
    let mut writer = log.writer()?;
    let (first, count) = (log.log_end_offset(), log.open_transactions());
    let gap = OffsetRange { first, next: first.saturating_add_unsigned(count as u64) };
    if count > 0 {
        log.damage().give_up(&mut writer, gap)?;
        let mut append = || -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let batches = follower_batches(placeholder(gap, &log.epochs().epochs())?)?;
            writer.append_as_follower(&batches, &log.config(), now_ms, Keep::Never)?;
            Ok(log.segments().active().file().sync_data()?)
        };
        append().map_err(io::Error::other).map_err(StorageError::io("append to", log.folder()))?;
    }
    losses.change(&mut writer, |losses| losses.has_reserved_markers = true)
}

fn examine_gaps(log: &Log) -> Result<(), StorageError> {
    let (before, unexamined) = (log.offsets(), log.damage().unresolved().get().unexamined);
    let mut found = Vec::new();
    for gap in log.damage().missing_offsets() {
        let covering = unexamined.iter().filter(|evidence| evidence.overlaps(gap));
        let evidence = covering
            .max_by_key(|it| it.offsets.end.min(gap.next) - it.offsets.start.max(gap.first));
        let Some(evidence) = evidence.filter(|it| gap.first > before.start && !it.has_no_marker)
        else {
            continue;
        };
        if find_placeholder(log, gap)?.is_some() {
            let interrupted = examine(log, gap, evidence, &found)?;
            found.extend(interrupted);
        }
    }
    let mut writer = log.writer()?;
    if log.offsets().truncations != before.truncations {
        return Ok(());
    }
    for transaction in found.iter().filter(|transaction| transaction.outcome.is_none()) {
        let InterruptedTransaction { producer_id, offsets, gap, .. } = transaction;
        error!(
            log = %log.topic_partition(), producer_id, start_offset = offsets.start, ?gap,
            "the outcome of a transaction may be lost: read_committed consumers wait before it"
        );
    }
    log.damage().unresolved().change(&mut writer, |losses| {
        losses.unexamined.retain(|evidence| !unexamined.contains(evidence));
        losses.settled.retain(|known| known.gap.start > before.start);
        losses.settled.retain(|known| !found.iter().any(|new| new.is_same(known)));
        found.retain(|new| !losses.pending.iter().any(|known| known.is_same(new)));
        losses.pending.append(&mut found);
    })
}

/// The transactions that are open where the gap begins. `earlier` are those of earlier gaps.
fn examine(
    log: &Log,
    gap: OffsetRange,
    evidence: &GapEvidence,
    earlier: &[InterruptedTransaction],
) -> Result<Vec<InterruptedTransaction>, StorageError> {
    let producers = log.writer()?.producers().state_at(gap.first, &log.segments().load_full())?;
    let open = producers.entries().iter().filter_map(|(&producer_id, entry)| {
        let first_offset = entry.current_txn_first_offset?;
        let last_offset = entry.last_batch().map_or(first_offset, |batch| batch.last_offset);
        Some(InterruptedTransaction {
            producer_id,
            producer_epoch: entry.producer_epoch,
            coordinator_epoch: entry.coordinator_epoch.max(0),
            timestamp: entry.last_timestamp,
            offsets: first_offset..last_offset + 1,
            gap: gap.first..gap.next,
            outcome: None,
        })
    });
    let has_same_records = |one: &InterruptedTransaction, other: &InterruptedTransaction| {
        (one.producer_id, one.offsets.end) == (other.producer_id, other.offsets.end)
    };
    let has_ended =
        |open: &_| earlier.iter().any(|it| has_same_records(it, open) && it.needs_marker());
    let mut open: Vec<_> = open.filter(|open| !has_ended(open)).collect();
    let sequels = sequels(log, gap.next, &open)?;
    for (transaction, sequel) in open.iter_mut().zip(sequels) {
        let mut before = earlier.iter().filter(|it| has_same_records(it, transaction));
        if before.all(|it| it.outcome.is_some()) {
            transaction.outcome = outcome_of(transaction, sequel, evidence);
        }
    }
    let offsets = gap.first..gap.next;
    if !InterruptedTransaction::markers_fit(&open, &offsets) {
        open.iter_mut().filter(|it| it.needs_marker()).for_each(|it| it.outcome = None);
    }
    // If every offset of the gap is an abort that the index names, the others have not ended there.
    let aborts = open.iter().filter(|it| it.outcome == Some(TransactionOutcome::Aborted)).count();
    if i64::try_from(aborts) == Ok(gap.next - gap.first) {
        open.iter_mut().for_each(|it| _ = it.outcome.get_or_insert(TransactionOutcome::Continued));
    }
    Ok(open)
}

/// Reads on from `offset` until each transaction's producer has a marker.
fn sequels(
    log: &Log,
    offset: i64,
    transactions: &[InterruptedTransaction],
) -> Result<Vec<Sequel>, StorageError> {
    let mut sequels = vec![Sequel::default(); transactions.len()];
    let segments = log.segments().load_full();
    for segment in segments_from(&segments, offset) {
        let invalid = |error| segment.scan_failed(error);
        let Some(first) = segment.find_batch(offset).map_err(invalid)? else { continue };
        let mut scan = segment.scan_from(first.position);
        while sequels.iter().any(|sequel| sequel.marker.is_none())
            && let Some(batch) = scan.next_verified().map_err(invalid)?
        {
            let (header, offset) = (&batch.header, batch.header.base_offset);
            let open = transactions.iter().zip(&mut sequels).filter(|(_, it)| it.marker.is_none());
            for (transaction, sequel) in open {
                sequel.has_other_gap |= is_placeholder(header);
                if header.producer_id != transaction.producer_id {
                    continue;
                }
                if header.is_control() {
                    let bytes =
                        read_batch(segment.file(), &batch).map_err(segment.error("read"))?;
                    let marker = find_marker(&bytes).ok().flatten();
                    sequel.marker = marker.map(|it| NextMarker { offset, is_abort: it.aborted });
                } else if header.producer_epoch > transaction.producer_epoch {
                    sequel.newer_epoch_at.get_or_insert(offset);
                }
            }
        }
    }
    Ok(sequels)
}

/// Writes the markers of a gap's transactions, if all have an outcome. After a crash, this is
/// repeated until they count as settled.
fn settle_gap(
    log: &Log,
    gap: OffsetRange,
    mut transactions: Vec<InterruptedTransaction>,
    pace: Pace<'_>,
    now_ms: i64,
) -> Result<(), StorageError> {
    let (offsets, before) = (gap.first..gap.next, log.offsets());
    // The log is fetching the gap again.
    if before.start < gap.first && before.end < gap.next {
        return Ok(());
    }
    let found = if gap.first > before.start { find_placeholder(log, gap)? } else { None };
    transactions.sort_by_key(|transaction| transaction.producer_id);
    let ended: Vec<_> = transactions.iter().filter(|it| it.needs_marker()).collect();
    if let Some(part) = found {
        if transactions.iter().any(|transaction| transaction.outcome.is_none()) {
            return Ok(());
        }
        if !InterruptedTransaction::markers_fit(&transactions, &offsets) {
            let what = format!("offsets {offsets:?} cannot hold {} markers", ended.len());
            return Err(StorageError::Corrupt { path: log.folder().to_owned(), what });
        }
        if let Some(segment) = log.segments().find(gap.first).filter(|_| !ended.is_empty()) {
            let built = with_markers(&offsets, &ended, &log.epochs().epochs());
            let batches = built.map_err(io::Error::other).map_err(segment.error("repair"))?;
            let copy = CopiedBatches { batches, end_offset: gap.next, aborted: Vec::new() };
            let source = |_: &WantedBatches| Ok(copy.clone());
            let mut repair = Repair::new(log, &source, pace, now_ms);
            let lost_next = gap.next.saturating_sub_unsigned(ended.len() as u64);
            let rewriting = |losses: &mut UnresolvedLosses| losses.rewritten_gap = Some(gap.first);
            log.damage().unresolved().change(&mut *log.writer()?, rewriting)?;
            log.damage().shorten_missing(&*log.writer()?, gap, lost_next)?;
            repair.rewrite(&segment, slice::from_ref(&part))?;
            if repair.repaired == 0 {
                return Ok(());
            }
        }
    }
    if !ended.is_empty() {
        if !replay_from(log, gap.first)? {
            return Ok(());
        }
        log.prepare_checkpoint()?;
    }
    for InterruptedTransaction { producer_id, offsets, outcome, .. } in ended {
        let (log, start_offset) = (log.topic_partition(), offsets.start);
        warn!(%log, producer_id, start_offset, ?outcome, "a lost transaction marker is back");
    }
    let mut writer = log.writer()?;
    if log.offsets().truncations != before.truncations {
        return Ok(());
    }
    log.damage().unresolved().change(&mut writer, |losses| {
        losses.pending.retain(|known| !transactions.iter().any(|done| done.is_same(known)));
        losses.settled.append(&mut transactions);
        losses.rewritten_gap.take_if(|first| *first == gap.first);
    })
}

/// A placeholder, and the markers behind it. The bucket may still supply the gap from its start.
fn with_markers(
    gap: &Range<i64>,
    ended: &[&InterruptedTransaction],
    epochs: &LeaderEpochs,
) -> Result<Bytes, BatchError> {
    let lost =
        OffsetRange { first: gap.start, next: gap.end.saturating_sub_unsigned(ended.len() as u64) };
    let mut batches = Vec::new();
    if lost.first < lost.next {
        batches.push(placeholder(lost, epochs)?);
    }
    for (base_offset, transaction) in (lost.next..).zip(ended) {
        let InterruptedTransaction { producer_id, producer_epoch, coordinator_epoch, .. } =
            **transaction;
        let options = BatchOptions {
            base_offset,
            producer_id,
            producer_epoch,
            partition_leader_epoch: epoch_of_lost(base_offset, epochs),
            ..BatchOptions::default()
        };
        let commit = transaction.outcome == Some(TransactionOutcome::Committed);
        let marker = EndTransactionMarker { commit, coordinator_epoch };
        batches.push(marker.batch(options, transaction.timestamp)?);
    }
    Ok(batches.concat().into())
}
