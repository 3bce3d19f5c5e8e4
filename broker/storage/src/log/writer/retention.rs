//! Deleting the oldest segments, whole, when they are too old or the log is too large.

use std::sync::Arc;

use ottla_retention::choice::{self, Cause, LogBounds, RetentionLimits, Span};
use parking_lot::MutexGuard;

use super::LogWriter;
use crate::disk::discard::{Discard, Reason};
use crate::error::StorageError;
use crate::log_config::LogConfig;
use crate::offsets::LogOffsets;
use crate::segment::Segment;

impl LogWriter {
    /// Deletes the oldest segments that are beyond the limits or before the log's start, but never
    /// any above the high watermark. Returns them.
    pub(crate) fn delete_old_segments(
        &mut self,
        limits: RetentionLimits,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<Vec<(Span, Cause)>, StorageError> {
        let offsets @ LogOffsets { start, high_watermark, .. } = self.offsets.get();
        let mut chosen = deletable(&self.segments.list().load(), &offsets, limits, now_ms);
        let unneeded_before = limits.needed_from.unwrap_or(i64::MAX).min(high_watermark);
        let reason = |&(Span { age_ms, .. }, cause): &(Span, Cause)| match cause {
            Cause::BeforeStart => Reason::BeforeStart { log_start_offset: start },
            Cause::Age { retention_ms } => Reason::Age { age_ms, retention_ms, unneeded_before },
            Cause::ShortDisk { min_ms, disk } => {
                Reason::ShortDisk { age_ms, min_ms, disk, unneeded_before }
            }
            Cause::Size { bytes_left, retention_bytes } => {
                Reason::Size { bytes_left, retention_bytes, high_watermark }
            }
        };
        let count = self.delete_oldest(chosen.iter().map(reason).collect(), config, now_ms)?;
        chosen.truncate(count);
        Ok(chosen)
    }

    /// Deletes a segment for each reason.
    pub(crate) fn delete_oldest(
        &mut self,
        mut reasons: Vec<Reason>,
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<usize, StorageError> {
        // If the active segment goes too, appends need a new one.
        if reasons.len() == self.segments.list().load().len()
            && let Err(error) = self.roll(config, self.offsets.get().end, now_ms)
        {
            // Deleting the others needs no space, and makes room for the next attempt.
            reasons.pop();
            if reasons.is_empty() || !error.is_disk_full() {
                return Err(error);
            }
        }
        let count = reasons.len();
        let start = self.segments.list().load().get(count).map(|segment| segment.base_offset());
        let Some(start) = start.filter(|_| count > 0) else { return Ok(0) };
        self.secure_start(count).map_err(|error| self.folder.failed(error))?;
        self.mark_start(start)?;
        // The log start offset moves first, so that no reader looks for records that are gone.
        self.advance_start(start);
        let due_ms = now_ms.saturating_add(config.file_delete_delay_ms);
        let folder = self.folder.clone();
        // There may be thousands. Each is dropped, and so closed, before the next one is renamed.
        for (segment, reason) in self.segments.take_oldest(count).into_iter().zip(reasons) {
            let deleted = self.delete_segment(&segment, due_ms, &mut folder.discard(reason));
            deleted.map_err(|error| folder.failed(error))?;
        }
        Ok(count)
    }

    /// Records on disk that the segments before `offset` go on purpose. If even the reserve leaves
    /// no room for that, the deletion has to come first, and the next retention marks it.
    pub(super) fn mark_start(&self, offset: i64) -> Result<(), StorageError> {
        let write = || self.start_mark.write(offset).map_err(|error| self.folder.failed(error));
        match write().or_else(|error| if error.is_disk_full() { write() } else { Err(error) }) {
            Err(error) if error.is_disk_full() => Ok(()),
            written => written,
        }
    }

    /// Marks the start that the log has without its `count` oldest segments. Appends continue
    /// during the sync, so that the deletion which follows does not hold them up.
    pub(crate) fn mark_start_ahead(
        writer: &mut MutexGuard<'_, Self>,
        count: usize,
    ) -> Result<(), StorageError> {
        let kept = writer.segments.list().load().get(count).map(|segment| segment.base_offset());
        let (mark, folder) = (writer.start_mark.clone(), writer.folder.clone());
        // The deletion tries again, and reports a failure.
        if kept.is_some_and(|start| mark.offset() < start && mark.set(start).is_ok()) {
            let synced = MutexGuard::unlocked(writer, || mark.sync());
            folder.check_usable()?;
            synced.or_else(
                |error| if error.is_shortage() { Ok(()) } else { Err(folder.failed(error)) },
            )?;
        }
        Ok(())
    }

    /// A power cut may undo the deletion of the `count` oldest segments, or keep nothing but it.
    /// The next segment has to survive either. Usually all of this has long been on disk.
    fn secure_start(&self, count: usize) -> Result<(), StorageError> {
        let (offsets, segments) = (self.offsets.get(), self.segments.list().load_full());
        // Recovery would cut the log behind a segment that comes back without its end.
        for segment in segments.iter().take(count).filter(|it| it.end_offset() > offsets.flushed) {
            segment.file().sync_data().map_err(segment.error("flush"))?;
        }
        // Replay creates a missing segment only behind another one.
        if segments.get(count).is_some_and(|it| it.size() > 0 && it.base_offset() >= offsets.synced)
        {
            let path = self.folder.path();
            self.folder.file_system().sync_folder(path).map_err(StorageError::io("flush", path))?;
        }
        Ok(())
    }

    pub(crate) fn deletable(&self, limits: RetentionLimits, now_ms: i64) -> Vec<(Span, Cause)> {
        deletable(&self.segments.list().load(), &self.offsets.get(), limits, now_ms)
    }

    /// Renames the files of a segment that is out of the list, with its producer snapshot.
    pub(super) fn delete_segment(
        &mut self,
        segment: &Segment,
        due_ms: i64,
        discard: &mut Discard<'_>,
    ) -> Result<(), StorageError> {
        self.segments.delete(segment, due_ms, discard)?;
        let snapshot = self.producers.snapshots().rename_deleted(segment.base_offset())?;
        self.segments.list().deleted().add(snapshot, due_ms);
        Ok(())
    }
}

/// Why each of the oldest of these segments may go.
pub(crate) fn deletable(
    segments: &[Arc<Segment>],
    offsets: &LogOffsets,
    limits: RetentionLimits,
    now_ms: i64,
) -> Vec<(Span, Cause)> {
    // Read once, since the active segment may grow.
    let mut sizes: Vec<u64> = segments.iter().map(|segment| segment.size()).collect();
    // An empty active segment stays.
    sizes.pop_if(|size| *size == 0);
    let LogOffsets { start, high_watermark, end, .. } = *offsets;
    let log = LogBounds { start, high_watermark, bytes: sizes.iter().sum() };
    let age_ms = |segment: &Segment, end_offset: i64| {
        // An age may cost a call to the disk.
        limits
            .max_age_ms
            .or(limits.min_age_ms)
            .filter(|_| start < end_offset && end_offset <= high_watermark)?;
        let written_ms = if limits.is_local { segment.written_ms() } else { i64::MAX };
        Some(now_ms.saturating_sub(segment.newest_ms().min(written_ms)))
    };
    let ends = segments.iter().skip(1).map(|next| next.base_offset()).chain([end]);
    let spans = segments.iter().zip(sizes).zip(ends).map(|((segment, bytes), end_offset)| Span {
        end_offset,
        bytes,
        age_ms: age_ms(segment, end_offset).unwrap_or(0),
    });
    choice::deletable(spans, log, limits).collect()
}
