//! The last step after a placeholder was replaced. Recovery has worked out producers and aborted
//! transactions without the lost batches, so that is done again from there on. `damaged-offsets`
//! names the range until then, so that a crash repeats this step.

use super::find_placeholder;
use crate::error::StorageError;
use crate::log::Log;
use crate::log::producers::ProducerState;
use crate::log::segments::segments_from;
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::batch_scan::ScanError;

/// What the batches of one segment say, as far as they were read.
#[derive(Default)]
struct Replayed {
    position: u64,
    aborted: Vec<AbortedEntry>,
}

impl Replayed {
    fn read_on(
        &mut self,
        segment: &Segment,
        producers: &mut ProducerState,
    ) -> Result<(), StorageError> {
        let invalid = |error| segment.scan_failed(error);
        if let Some(known) = segment.damage().first() {
            return Err(invalid(ScanError::damaged(known.positions.start, &known.offsets)));
        }
        let mut scan = segment.scan_from(self.position);
        while let Some(batch) = scan.next_verified().map_err(invalid)? {
            self.aborted.extend(producers.append_scanned(segment, &batch)?);
            self.position = batch.end();
        }
        Ok(())
    }
}

/// Ends the wait for the ranges whose placeholders were replaced, truncated or deleted.
pub(super) fn settle_placeholders(log: &Log) -> Result<(), StorageError> {
    let truncations = log.writer().map(|_writer| log.offsets().truncations)?;
    let mut gone = Vec::new();
    for range in log.damage().awaited_offsets() {
        gone.extend(find_placeholder(log, range)?.is_none().then_some(range));
    }
    if let Some(first) = gone.first()
        && replay_from(log, first.first)?
    {
        log.prepare_checkpoint()?;
        let mut writer = log.writer()?;
        if log.offsets().truncations == truncations {
            log.damage().note_repaired(&mut writer, &gone)?;
        }
    }
    Ok(())
}

/// Returns `false` if the log has changed meanwhile. Appends wait only for the last batches.
pub(super) fn replay_from(log: &Log, offset: i64) -> Result<bool, StorageError> {
    let mut writer = log.writer()?;
    let (segments, truncations) = (log.segments().load_full(), log.offsets().truncations);
    let Some(mut segment) = segments_from(&segments, offset).first().cloned() else {
        return Ok(true);
    };
    let before = writer.producers().state_at(segment.base_offset(), &segments)?;
    drop((writer, segments));
    let mut producers = ProducerState::new(before);
    loop {
        let mut replayed = Replayed::default();
        let read = replayed.read_on(&segment, &mut producers);
        let mut writer = log.writer()?;
        if log.offsets().truncations != truncations || !log.segments().contains(&segment) {
            return Ok(false);
        }
        read.and_then(|()| replayed.read_on(&segment, &mut producers))?;
        let has_changed = segment.state().read().aborted.entries() != replayed.aborted;
        if has_changed {
            segment.replace_aborted(replayed.aborted)?;
        }
        producers.transactions().advance_high_watermark(log.high_watermark());
        let base_offset = segment.base_offset();
        let next = segments_from(&log.segments().load(), base_offset).get(1).cloned();
        let inside = base_offset + 1..next.as_ref().map_or(i64::MAX, |next| next.base_offset());
        writer.producers().snapshots().remove_if(|offset| inside.contains(&offset))?;
        let Some(next) = next else {
            let unstable = writer.producers().transactions();
            unstable.adopt_unreplicated(producers.transactions());
            writer.producers().truncate(log.log_end_offset(), producers.into_producers())?;
            unstable.advance_high_watermark(log.high_watermark());
            return Ok(true);
        };
        writer.producers().snapshots().write(next.base_offset(), producers.producers())?;
        segment = next;
    }
}
