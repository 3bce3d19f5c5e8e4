//! One pass over a log: reads the dirty part, rewrites the segments, and replaces them. The
//! cleaner's threads ([`worker`](super::worker)) call [`clean`] for a part that
//! [`selection`](super::selection) has chosen.

mod rewriting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::RecordLimits;

use super::super::error::StorageError;
use super::super::log::Log;
use super::super::log_config::LogConfig;
use super::super::segment::Segment;
use super::CleanerConfig;
use super::key_map::KeyMap;
use super::progress;
use super::selection::{
    Cleanable, LogView, MergeCandidate, MergeLimits, SegmentView, merge_counts,
};
use super::transactions::{BatchDecision, CleanedTransactions, Control};
use crate::log::cleaning_state::KeptTombstones;
use crate::log::producers::marker::find_marker;
use crate::log::reader::aborted_entries;
use crate::log::segments::segments_from;
use crate::segment::batch_scan::{BatchScan, ScanError, ScannedBatch, read_batch};

/// Why a pass did not come to its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CleanError {
    /// The broker stops, or the cleaner's config changes.
    #[error("compaction was stopped")]
    Stopped,
    /// The log was truncated, deleted, moved or closed meanwhile. A later pass starts over.
    #[error("the log changed while it was compacted")]
    Overtaken,
    /// A batch cannot be read, or the memory is too small for a single batch.
    #[error("the log cannot be compacted: {0}")]
    Uncleanable(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cleaned {
    /// The log is compacted up to here.
    pub end_offset: i64,
    /// How many keys the dirty part has.
    pub keys: usize,
    pub bytes_before: u64,
    pub bytes_after: u64,
    pub segments_before: usize,
    pub segments_after: usize,
    /// Batches with expired tombstones or markers that stay until every replica has compacted them.
    pub kept_for_replicas: usize,
}

/// Called with the number of bytes that were read or written. Waits to keep to the rate limit, and
/// returns `false` if the pass has to stop.
pub(crate) type Spend<'a> = &'a dyn Fn(u64) -> bool;

/// What [`selection`](super::selection) needs to know about a log.
pub(crate) fn view(log: &Log) -> Result<LogView, StorageError> {
    log.check_usable()?;
    let wants_first = log.config().max_compaction_lag_ms < i64::MAX;
    let cleaned_offset = Some(log.offsets().cleaned).filter(|cleaned| *cleaned > 0);
    let segments = log.segments().load_full();
    let mut views = Vec::with_capacity(segments.len());
    for segment in segments.iter() {
        let is_dirty = cleaned_offset.is_none_or(|cleaned| segment.end_offset() > cleaned);
        views.push(SegmentView {
            base_offset: segment.base_offset(),
            end_offset: segment.end_offset(),
            size: segment.size(),
            newest_ms: segment.newest_ms(),
            first_ms: if wants_first && is_dirty { first_ms(segment) } else { None },
        });
    }
    Ok(LogView {
        segments: views,
        start_offset: log.local_start_offset(),
        last_stable_offset: log.last_stable_offset(),
        cleaned_offset,
        tombstones_due_ms: wants_first
            .then(|| log.cleaning().tombstones_due_ms(log.offsets().kept_from())),
    })
}

/// Compacts a part of a log. A pass that fails leaves the log intact, with some of its segments
/// compacted.
///
/// # Errors
/// If the pass did not come to its end.
pub(crate) fn clean(
    log: &Log,
    cleanable: &Cleanable,
    config: &CleanerConfig,
    now_ms: i64,
    spend: Spend<'_>,
) -> Result<Cleaned, CleanError> {
    let offsets = log.offsets();
    let mut pass = Pass {
        log,
        config: log.config(),
        truncations: offsets.truncations,
        cleaned_everywhere: offsets.kept_from().min(cleanable.first_dirty_offset),
        now_ms,
        spend,
        transactions: CleanedTransactions::default(),
        last_of_producer: last_of_producers(log)?,
        epoch_starts: epoch_starts(log),
        keys: KeyMap::new(0, config.load_percent, 0),
        tombstones: KeptTombstones::NONE,
        done: Cleaned::default(),
    };
    match pass.run(cleanable, config) {
        // An error in a log that was truncated meanwhile means nothing.
        Err(CleanError::Storage(_) | CleanError::Uncleanable(_)) if !pass.is_current() => {
            Err(CleanError::Overtaken)
        }
        Err(CleanError::Storage(ref error @ StorageError::Corrupt { ref path, .. })) => {
            let segments = log.segments().load();
            if let Some(segment) = segments.iter().find(|segment| segment.file().path() == path) {
                segment.suspect();
            }
            Err(CleanError::Uncleanable(error.to_string()))
        }
        Err(CleanError::Storage(error)) => Err(CleanError::Storage(log.failed(error))),
        result => result,
    }
}

/// The largest timestamp of a segment's first batch.
fn first_ms(segment: &Segment) -> Option<i64> {
    let mut scan = BatchScan::new(segment.file(), 0, segment.size(), 0);
    let first_ms = scan.next_batch().ok().flatten()?.header.max_timestamp;
    // A timestamp in the future must not postpone compaction.
    Some(first_ms.min(segment.created_ms()))
}

/// What must be kept of each producer that the log remembers: the batch with its last sequence
/// number, or else its last marker.
#[derive(Clone, Copy, Debug)]
struct LastOfProducer {
    last_offset: Option<i64>,
    producer_epoch: i16,
}

fn last_of_producers(log: &Log) -> Result<BTreeMap<i64, LastOfProducer>, CleanError> {
    let mut writer = log.writer().map_err(|error| match log.is_closed() {
        true => CleanError::Overtaken,
        false => error.into(),
    })?;
    let entries = writer.producers().entries();
    let last = entries.map(|(producer_id, entry)| {
        let last_offset = entry.last_batch().map(|batch| batch.last_offset);
        (producer_id, LastOfProducer { last_offset, producer_epoch: entry.producer_epoch })
    });
    Ok(last.collect())
}

/// Where leader epochs begin, except at offset 0. Batches there stay even if they are empty.
fn epoch_starts(log: &Log) -> BTreeSet<i64> {
    let epochs = log.epochs().epochs();
    epochs.entries().iter().map(|entry| entry.start_offset).filter(|&start| start > 0).collect()
}

struct Pass<'a> {
    log: &'a Log,
    config: Arc<LogConfig>,
    /// How often the log had been truncated when the pass began.
    truncations: u64,
    /// No replica has a record that a tombstone or marker before this offset removes. This replica
    /// counts too: a new one may copy its old segments during the pass.
    cleaned_everywhere: i64,
    now_ms: i64,
    spend: Spend<'a>,
    transactions: CleanedTransactions,
    last_of_producer: BTreeMap<i64, LastOfProducer>,
    epoch_starts: BTreeSet<i64>,
    keys: KeyMap,
    tombstones: KeptTombstones,
    done: Cleaned,
}

impl Pass<'_> {
    fn run(
        &mut self,
        cleanable: &Cleanable,
        config: &CleanerConfig,
    ) -> Result<Cleaned, CleanError> {
        if self.log.cleaning().is_being_repaired() || self.log.damage().is_damaged() {
            return Err(CleanError::Overtaken);
        }
        self.secure(cleanable.first_uncleanable_offset)?;
        let segments = self.log.segments().load_full();
        // The active segment is excluded even if it is empty, and so ends where the others do: it
        // continues to grow.
        let Some((_active, closed)) = segments.split_last() else { return Ok(self.done) };
        let closed: Vec<Arc<Segment>> = closed
            .iter()
            .filter(|segment| segment.end_offset() <= cleanable.first_uncleanable_offset)
            .cloned()
            .collect();
        self.index_keys(&closed, cleanable, config)?;
        // Without a dirty part, the pass may end before what is compacted already.
        let end_offset = (self.keys.latest_offset() + 1).max(cleanable.first_dirty_offset);
        self.done.keys = self.keys.len();
        self.done.end_offset = end_offset;
        let rewritten: Vec<Arc<Segment>> =
            closed.into_iter().filter(|segment| segment.base_offset() < end_offset).collect();
        // Segments are rewritten as a whole, so the last one may end behind `end_offset`.
        let rewritten_to = rewritten.last().map_or(end_offset, |segment| segment.end_offset());
        // Reading the keys has used up the first tracker, and rewriting starts at the log's start.
        self.transactions = CleanedTransactions::new(aborted_entries(&segments, 0, rewritten_to));
        let limits = MergeLimits {
            segment_bytes: self.config.planned_segment_bytes(self.log.size_bytes()),
            index_bytes: u64::from(self.config.segment_index_bytes),
        };
        let candidates: Vec<MergeCandidate> =
            rewritten.iter().map(|segment| merge_candidate(segment)).collect();
        // A replaced segment keeps its file's space while it is held. If all were held to the end,
        // the pass would need room for a second copy of the log.
        drop(segments);
        let mut rest = rewritten.into_iter();
        for count in merge_counts(&candidates, limits) {
            self.rewrite(&rest.by_ref().take(count).collect::<Vec<_>>())?;
            self.free_replaced();
        }
        self.log.note_cleaned(end_offset, self.truncations);
        let backoff_ms = i64::try_from(config.backoff_ms).unwrap_or(i64::MAX);
        let pause_ms = self.config.max_compaction_lag_ms.min(self.config.delete_retention_ms);
        let next_pass_ms = self.now_ms.saturating_add(pause_ms.max(backoff_ms));
        self.log.cleaning().set_tombstones(KeptTombstones { next_pass_ms, ..self.tombstones });
        Ok(self.done)
    }

    /// `retention.min.ms` keeps a disk nearly full, so there is no room for the files of replaced
    /// segments to wait for `file.delete.delay.ms`.
    fn free_replaced(&self) {
        if self.config.has_min_age() && self.log.dir().is_filling() {
            self.log.remove_deleted_files(i64::MAX);
            self.log.dir().file_system().background().free_all();
        }
    }

    /// Whether the log was not truncated, closed or set to move since the pass began.
    fn is_current(&self) -> bool {
        let log = self.log;
        let is_truncated = log.offsets().truncations != self.truncations;
        !log.is_closed()
            && !log.cleaning().is_moving()
            && !log.cleaning().is_interrupted()
            && !is_truncated
    }

    fn spend(&self, bytes: u64) -> Result<(), CleanError> {
        if !self.is_current() {
            return Err(CleanError::Overtaken);
        }
        if (self.spend)(bytes) { Ok(()) } else { Err(CleanError::Stopped) }
    }

    /// Moves the checkpointed recovery point to `offset` or behind it, unless the round has.
    fn secure(&self, offset: i64) -> Result<(), CleanError> {
        if progress::secured_offset(self.log) < offset {
            progress::prepare(self.log, offset)?;
            progress::write_recovery_points(&[self.log])?;
        }
        match progress::secured_offset(self.log) >= offset {
            true => Ok(()),
            false => Err(CleanError::Overtaken),
        }
    }

    /// Records the newest offset of each key in the dirty part, as far as there is memory.
    fn index_keys(
        &mut self,
        segments: &[Arc<Segment>],
        cleanable: &Cleanable,
        config: &CleanerConfig,
    ) -> Result<(), CleanError> {
        let (from, to) = (cleanable.first_dirty_offset, cleanable.first_uncleanable_offset);
        let memory_bytes = config.memory_bytes / config.threads.max(1);
        let keys_max = usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
        self.keys = KeyMap::new(memory_bytes, config.load_percent, keys_max);
        self.keys.set_latest_offset(from - 1);
        let all = self.log.segments().load_full();
        self.transactions = CleanedTransactions::new(aborted_entries(&all, from, to));
        for segment in segments_from(segments, from) {
            if !self.index_segment(segment, from)? {
                if self.keys.latest_offset() < from {
                    return Err(CleanError::Uncleanable(format!(
                        "log.cleaner.dedupe.buffer.size, {} bytes, is too small for a batch",
                        config.memory_bytes
                    )));
                }
                return Ok(());
            }
            self.keys.set_latest_offset(segment.end_offset() - 1);
        }
        Ok(())
    }

    /// Returns whether there was room for all keys.
    fn index_segment(&mut self, segment: &Segment, from: i64) -> Result<bool, CleanError> {
        let invalid = |error: ScanError| error.into_storage_error(segment.file());
        let Some(first) = segment.find_batch(from).map_err(invalid)? else { return Ok(true) };
        let mut scan = segment.scan_from(first.position);
        while let Some(scanned) = scan.next_batch().map_err(invalid)? {
            let batch = self.read(segment, &scanned)?;
            if self.judge(&batch, segment)? == BatchDecision::Keep && !batch.header.is_control() {
                let buffer = batch.record_buffer(RecordLimits::default());
                let buffer = buffer.map_err(|error| corrupt(segment, &scanned, &error))?;
                for record in buffer.views() {
                    let record = record.map_err(|error| corrupt(segment, &scanned, &error))?;
                    let Some(key) = record.key else { continue };
                    if record.offset >= from && !self.keys.put(key, record.offset) {
                        return Ok(false);
                    }
                }
            }
            self.keys.set_latest_offset(scanned.header.last_offset());
        }
        Ok(true)
    }

    fn read(&self, segment: &Segment, scanned: &ScannedBatch) -> Result<RecordBatch, CleanError> {
        self.spend(scanned.header.size_bytes() as u64)?;
        let batch = read_batch(segment.file(), scanned).map_err(segment.error("read"))?;
        // Otherwise the new CRC would make a damaged batch look intact.
        batch.validate().map_err(|error| corrupt(segment, scanned, &error))?;
        Ok(batch)
    }

    /// What the batch's transaction means for it.
    fn judge(
        &mut self,
        batch: &RecordBatch,
        segment: &Segment,
    ) -> Result<BatchDecision, CleanError> {
        let header = &batch.header;
        let (producer_id, last_offset) = (header.producer_id, header.last_offset());
        if !header.is_control() {
            let transactional = header.is_transactional();
            return Ok(self.transactions.see_data(producer_id, last_offset, transactional));
        }
        let control = match find_marker(batch) {
            Ok(Some(marker)) => Control::Marker(marker),
            Ok(None) if header.records_count == 0 => Control::Empty,
            Ok(None) => Control::Other,
            Err(error) => {
                let path = segment.file().path().to_owned();
                return Err(StorageError::Corrupt { path, what: error.to_string() }.into());
            }
        };
        Ok(self.transactions.see_control(producer_id, last_offset, control))
    }
}

fn corrupt(segment: &Segment, scanned: &ScannedBatch, error: &BatchError) -> CleanError {
    let what = format!("{error}, at byte {}", scanned.position);
    StorageError::Corrupt { path: segment.file().path().to_owned(), what }.into()
}

fn merge_candidate(segment: &Segment) -> MergeCandidate {
    let state = segment.state().read();
    MergeCandidate {
        base_offset: segment.base_offset(),
        end_offset: state.end_offset,
        size: state.size,
        index_size: state.index_bytes(),
    }
}
