//! The second half of a compaction pass: writes the records that remain of several segments to a
//! new one, and replaces them.

use std::sync::Arc;

use ottla_protocol::record_batch::BatchHeader;
use tracing::debug;

use super::super::super::error::StorageError;
use super::super::super::segment::Segment;
use super::super::batch_writer::BatchWriter;
use super::super::filter::{Judge, Remains};
use super::super::transactions::BatchDecision;
use super::{CleanError, Pass, corrupt};
use crate::log::writer::ReplacedSegments;
use crate::segment::batch_scan::ScanError;

impl Pass<'_> {
    /// Compacts several segments into one.
    pub(super) fn rewrite(&mut self, sources: &[Arc<Segment>]) -> Result<(), CleanError> {
        let Some(first) = sources.first() else { return Ok(()) };
        let base_offset = first.base_offset();
        let written = self.write_cleaned(base_offset, sources).and_then(|bytes_after| {
            if self.replace(sources)? { Ok(bytes_after) } else { Err(CleanError::Overtaken) }
        });
        let bytes_after =
            written.inspect_err(|_| self.log.log_folder().remove_cleaned(base_offset))?;
        let bytes_before: u64 = sources.iter().map(|segment| segment.size()).sum();
        debug!(
            log = %self.log.topic_partition(), base_offset, segments = sources.len(), bytes_before,
            bytes_after, "compacted segments into one"
        );
        self.done.bytes_before += bytes_before;
        self.done.bytes_after += bytes_after;
        self.done.segments_before += sources.len();
        self.done.segments_after += 1;
        Ok(())
    }

    /// Puts the complete `.cleaned` segment in the place of its sources. Returns `false` if the log
    /// is being copied to another directory, was truncated during the pass, or has lost a source.
    fn replace(&self, sources: &[Arc<Segment>]) -> Result<bool, StorageError> {
        // The directory's journal (its write-ahead log) must have no entries for the sources: they
        // refer to positions in the old files. Retiring them is slow, so it happens
        // before the writer's lock is taken; the sources are closed and get no new entries.
        self.log.retire_entries_of(sources)?;
        let mut writer = self.log.writer()?;
        if self.log.cleaning().is_moving() {
            return Ok(false);
        }
        writer.replace_segments(&ReplacedSegments {
            sources,
            second_base_offset: None,
            truncations: self.truncations,
            now_ms: self.now_ms,
            due_ms: self.now_ms.saturating_add(self.log.config().file_delete_delay_ms),
        })
    }

    /// Writes what remains of some segments to a `.cleaned` one, and syncs it. Returns its size.
    fn write_cleaned(
        &mut self,
        base_offset: i64,
        sources: &[Arc<Segment>],
    ) -> Result<u64, CleanError> {
        let (file_system, folder) = (self.log.dir().file_system(), self.log.folder());
        let cleaned = Segment::create_cleaned(file_system, folder, base_offset, self.now_ms);
        let cleaned = cleaned.map_err(StorageError::io("create a segment in", folder))?;
        let mut writer = BatchWriter::new(&cleaned, self.config.index_interval_bytes);
        let last_with_batches = sources.iter().rposition(|segment| segment.size() > 0);
        for (number, segment) in sources.iter().enumerate() {
            let is_last = Some(number) == last_with_batches;
            self.filter_segment(segment, is_last, &mut writer)?;
        }
        writer.flush()?;
        let sealed = cleaned.seal().and_then(|()| cleaned.file().sync_data());
        sealed.and_then(|()| cleaned.sync_indexes()).map_err(cleaned.error("flush"))?;
        // Retention uses the file's time where records have no timestamps.
        if let Some(last) = sources.last()
            && let Ok(modified_ms) = file_system.modified_ms(last.file().path())
        {
            let _ = file_system.set_modified_ms(cleaned.file().path(), modified_ms);
        }
        Ok(cleaned.size())
    }

    fn filter_segment(
        &mut self,
        segment: &Segment,
        is_last: bool,
        writer: &mut BatchWriter<'_>,
    ) -> Result<(), CleanError> {
        let size = segment.size();
        let mut scan = segment.scan_from(0);
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        while let Some(scanned) = scan.next_batch().map_err(invalid)? {
            let batch = self.read(segment, &scanned)?;
            let decision = self.judge(&batch, segment)?;
            let header = &batch.header;
            let may_expire = header.last_offset() < self.cleaned_everywhere;
            let is_expired = header.delete_horizon_ms().is_some_and(|ms| ms <= self.now_ms);
            self.done.kept_for_replicas += usize::from(is_expired && !may_expire);
            if is_expired && may_expire {
                self.log.note_expired(header.next_offset());
            }
            let judge = Judge {
                may_expire,
                keys: &self.keys,
                now_ms: self.now_ms,
                delete_retention_ms: self.config.delete_retention_ms,
                discard: decision == BatchDecision::Discard,
                // Even if empty, these stay: a producer's last batch, a leader epoch's first, and
                // the last of the sources, which preserves the segment's end offset.
                keep_empty: self.is_last_of_producer(header)
                    || self.epoch_starts.contains(&header.base_offset)
                    || (is_last && scanned.end() == size),
            };
            let remains = judge.judge(&batch).map_err(|e| corrupt(segment, &scanned, &e))?;
            let kept = match remains {
                Remains::Nothing => None,
                Remains::Original => Some((batch.header, batch.bytes)),
                Remains::Rewritten(bytes) => {
                    let header = BatchHeader::parse(&bytes);
                    Some((header.map_err(|e| corrupt(segment, &scanned, &e))?, bytes))
                }
            };
            if let Some((header, bytes)) = kept {
                let kept = &mut self.tombstones;
                if is_expired && !may_expire {
                    kept.first_held_offset = kept.first_held_offset.min(header.last_offset());
                } else if let Some(ms) = header.delete_horizon_ms().filter(|_| !is_expired) {
                    kept.first_expiry_ms = kept.first_expiry_ms.min(ms);
                }
                self.spend(bytes.len() as u64)?;
                writer.push(header, bytes)?;
            }
            if let BatchDecision::KeepAborted(entry) = decision {
                writer.push_aborted(entry)?;
            }
        }
        Ok(())
    }

    /// Whether the batch has its producer's last sequence number or, if the log remembers no batch
    /// of that producer, is a marker of its current epoch.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.last_of_producer.get(&header.producer_id);
        last.filter(|_| header.has_producer_id()).is_some_and(|last| match last.last_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.producer_epoch,
        })
    }
}
