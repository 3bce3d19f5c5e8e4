//! Appending: producer checks, offsets, rolling, the write, and what the log remembers of a batch.

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::verification::Verification;
use ottla_protocol::record_batch::{
    BATCH_HEADER_SIZE, BatchHeader, LOG_OVERHEAD, PatchedHeader, RecordBatch, TimestampType,
    batches,
};

use super::super::append_validation::{AppendOrigin, ValidBatch, batch_error};
use super::super::producers::entry::BatchMetadata;
use super::super::producers::marker::{Marker, find_marker};
use super::super::producers::{AppendChecks, ProducerBatch};
use super::LogWriter;
use crate::error::{AppendError, StorageError};
use crate::formats::leader_epochs::EpochEntry;
use crate::log_config::LogConfig;
use crate::segment::Segment;
use crate::segment::recent_batches::{Keep, RecentAppend};

#[derive(Clone, Copy, Debug)]
pub struct LeaderAppend {
    pub leader_epoch: i32,
    pub origin: AppendOrigin,
    /// Wall time, for `LogAppendTime`, timestamp checks and rolling.
    pub now_ms: i64,
    /// For a batch that opens a transaction: the proof that its coordinator has confirmed it.
    pub verification: Verification,
    /// See [`AppendChecks::may_reuse_sequence`].
    pub may_reuse_sequence: bool,
    pub keep: Keep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the first record. For a duplicate: where it was appended the first time.
    pub first_offset: i64,
    /// One less than the first offset if nothing was appended.
    pub last_offset: i64,
    /// -1 if there is none.
    pub max_timestamp: i64,
    /// The broker's time if the topic has `LogAppendTime`, else -1.
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
    pub size_bytes: usize,
    /// An idempotent retry: the batch was appended before, and nothing was written now.
    pub duplicate: bool,
    /// `flush.messages` is reached or a segment was closed: the caller should ask for a flush.
    pub flush_due: bool,
}

impl AppendInfo {
    fn nothing_appended(log_start_offset: i64, log_end_offset: i64) -> Self {
        Self {
            first_offset: log_end_offset,
            last_offset: log_end_offset - 1,
            max_timestamp: -1,
            log_append_time_ms: -1,
            log_start_offset,
            size_bytes: 0,
            duplicate: false,
            flush_due: false,
        }
    }
}

/// A batch with its offsets, ready to be written.
#[derive(Debug)]
pub(crate) struct PlacedBatch {
    header: BatchHeader,
    /// Replaces the header in `bytes`. A follower writes the leader's bytes as they are.
    head: Option<PatchedHeader>,
    bytes: Bytes,
    marker: Option<Marker>,
    /// `transaction.version` of the marker's transaction; 0 if unknown.
    transaction_version: i16,
}

impl PlacedBatch {
    fn buffers(&self) -> [IoSlice<'_>; 2] {
        match &self.head {
            Some(head) => {
                let body = self.bytes.get(BATCH_HEADER_SIZE..).unwrap_or_default();
                [IoSlice::new(head.as_bytes()), IoSlice::new(body)]
            }
            None => [IoSlice::new(&self.bytes), IoSlice::new(&[])],
        }
    }

    fn producer_batch(&self) -> ProducerBatch<'_> {
        ProducerBatch {
            header: &self.header,
            marker: self.marker.as_ref(),
            transaction_version: self.transaction_version,
        }
    }
}

/// Checks the batches that a leader sent. A batch that is cut off at the end is ignored.
pub(crate) fn follower_batches(records: Bytes) -> Result<Vec<PlacedBatch>, AppendError> {
    let place = |batch: RecordBatch| {
        let marker = find_marker(&batch).map_err(batch_error)?;
        let RecordBatch { header, bytes } = batch;
        Ok(PlacedBatch { header, head: None, bytes, marker, transaction_version: 0 })
    };
    let corrupt = |error: &dyn std::fmt::Display| AppendError::CorruptMessage(error.to_string());
    batches(records)
        .map(|batch| {
            let batch = batch.map_err(|error| corrupt(&error))?;
            batch.validate().map_err(|error| corrupt(&error))?;
            place(batch)
        })
        .collect()
}

impl LogWriter {
    /// Numbers and writes batches. Nothing is appended if this fails.
    pub(crate) fn append_as_leader(
        &mut self,
        batches: Vec<ValidBatch>,
        append: &LeaderAppend,
        config: &LogConfig,
    ) -> Result<AppendInfo, AppendError> {
        let transaction_version = match append.origin {
            AppendOrigin::Marker { transaction_version } => transaction_version,
            AppendOrigin::Client | AppendOrigin::Coordinator => 0,
        };
        let mut offset = self.offsets.get().end;
        let mut placed = Vec::with_capacity(batches.len());
        for ValidBatch { mut head, bytes, marker } in batches {
            head.set_base_offset(offset);
            head.set_partition_leader_epoch(append.leader_epoch);
            let header = head.header();
            offset = header.last_offset().checked_add(1).ok_or_else(|| {
                let message = "the partition has reached the highest offset".to_owned();
                AppendError::InvalidRecord { message, record_errors: Vec::new() }
            })?;
            let head = Some(head);
            placed.push(PlacedBatch { header, head, bytes, marker, transaction_version });
        }
        let producer_batches = placed.iter().map(PlacedBatch::producer_batch);
        let checks = AppendChecks {
            sequence: append.origin == AppendOrigin::Client,
            verification: append.verification,
            gaps_before_offset: self.gaps_before_offset(config),
            may_reuse_sequence: append.may_reuse_sequence,
        };
        if let Some(duplicate) = self.producers.check(producer_batches, checks)? {
            return Ok(self.duplicate_info(&duplicate, config));
        }
        self.admit(append.origin != AppendOrigin::Client)?;
        self.write(&placed, config, append.now_ms, append.keep)
    }

    /// Where [`LogConfig::sequence_gaps_before_epoch`] begins. `None` once the log starts there or
    /// later: producers from before cannot be told from others then.
    pub(crate) fn gaps_before_offset(&self, config: &LogConfig) -> Option<i64> {
        let last_epoch = config.sequence_gaps_before_epoch?.saturating_sub(1);
        let offsets = self.offsets.get();
        let offset = self.epochs.end_offset_for(last_epoch, offsets.end)?.end_offset;
        (offset > offsets.start).then_some(offset)
    }

    /// Refuses records while the disk is so full that the directory's reserve is in use.
    fn admit(&self, is_essential: bool) -> Result<(), StorageError> {
        let admitted = self.folder.dir().reserve().admit(is_essential);
        admitted.map_err(|error| self.folder.failed(error))
    }

    fn duplicate_info(&self, duplicate: &BatchMetadata, config: &LogConfig) -> AppendInfo {
        let set_by_broker = config.message_timestamp_type == TimestampType::LogAppendTime;
        AppendInfo {
            first_offset: duplicate.first_offset(),
            last_offset: duplicate.last_offset,
            max_timestamp: duplicate.timestamp,
            log_append_time_ms: if set_by_broker { duplicate.timestamp } else { -1 },
            log_start_offset: self.offsets.get().start,
            size_bytes: 0,
            duplicate: true,
            flush_due: false,
        }
    }

    /// Writes batches of the leader. If one fails, those before it have been appended.
    pub(crate) fn append_as_follower(
        &mut self,
        batches: &[PlacedBatch],
        config: &LogConfig,
        now_ms: i64,
        keep: Keep,
    ) -> Result<AppendInfo, AppendError> {
        self.admit(false)?;
        let start = self.make_room_for_start(batches)?;
        let offsets = self.offsets.get();
        let mut expected = offsets.end;
        for PlacedBatch { header, .. } in batches {
            if header.base_offset < expected {
                return Err(AppendError::OffsetsOutOfOrder {
                    first_offset: header.base_offset,
                    log_end_offset: offsets.end,
                });
            }
            expected = header.next_offset();
        }
        let mut info = AppendInfo::nothing_appended(offsets.start, offsets.end);
        let mut rest = batches;
        while let Some(first) = rest.first() {
            // As many as fit into a segment, whose indexes hold 31 bits of each offset.
            let base_offset = self.next_base_offset(&first.header);
            let mut size = 0;
            let fitting = rest.iter().take_while(|batch| {
                size += batch.bytes.len();
                let span = batch.header.last_offset() - base_offset;
                size <= config.segment_bytes as usize && span <= i64::from(i32::MAX)
            });
            let count = fitting.count().max(1);
            let (group, others) = rest.split_at(count.min(rest.len()));
            let written = self.write(group, config, now_ms, keep)?;
            info = AppendInfo {
                first_offset: if info.size_bytes == 0 {
                    written.first_offset
                } else {
                    info.first_offset
                },
                max_timestamp: info.max_timestamp.max(written.max_timestamp),
                size_bytes: info.size_bytes + written.size_bytes,
                flush_due: info.flush_due || written.flush_due,
                ..written
            };
            rest = others;
        }
        if let Some(start) = start {
            self.advance_start(start);
            info.log_start_offset = start;
        }
        Ok(info)
    }

    /// After records were deleted, a leader's log may start inside a batch. An empty follower then
    /// has to begin its segment with that whole batch. Returns where its log starts.
    fn make_room_for_start(
        &mut self,
        batches: &[PlacedBatch],
    ) -> Result<Option<i64>, StorageError> {
        let offsets = self.offsets.get();
        let Some(PlacedBatch { header, .. }) = batches.first() else { return Ok(None) };
        let is_within = header.base_offset < offsets.end && header.last_offset() >= offsets.end;
        if offsets.start != offsets.end || !is_within {
            return Ok(None);
        }
        self.reset(header.base_offset)?;
        self.write_start(offsets.start)?;
        Ok(Some(offsets.start))
    }

    /// Writes batches that go into one segment together, and records them.
    fn write(
        &mut self,
        placed: &[PlacedBatch],
        config: &LogConfig,
        now_ms: i64,
        keep: Keep,
    ) -> Result<AppendInfo, AppendError> {
        let (Some(first), Some(last)) = (placed.first(), placed.last()) else {
            let offsets = self.offsets.get();
            return Ok(AppendInfo::nothing_appended(offsets.start, offsets.end));
        };
        let headers: Vec<BatchHeader> = placed.iter().map(|batch| batch.header).collect();
        let active = self.segments.list().active();
        let segment = self.segment_for(&headers, config, now_ms)?;
        self.note_epoch(&headers);
        let buffers = || placed.iter().flat_map(PlacedBatch::buffers);
        let interval = config.index_interval_bytes;
        let appended = segment.append(&headers, &mut Vec::from_iter(buffers()), interval);
        let position = appended.map_err(|failure| {
            let error = segment.error("append to")(failure.source);
            if !failure.is_undone {
                self.folder.dir().fail(&error);
            }
            // The undone batches may be on disk, where they would contradict a journal entry. This
            // makes the next flush sync the file itself.
            self.folder.note_changed_names();
            self.folder.failed(error)
        })?;
        // Helps to tell when a full disk has room again.
        self.folder.dir().space().written();
        let size_bytes: usize = placed.iter().map(|batch| batch.bytes.len()).sum();
        self.folder.dir().client_delay().note_append(size_bytes as u64, config.cleanup_compact);
        for batch in placed {
            self.record(&segment, batch)?;
        }
        let offsets = first.header.base_offset..last.header.next_offset();
        let memory = self.folder.dir().recent_memory();
        segment.recent().add(RecentAppend { position, offsets, keep }, buffers(), memory);
        // Last, since readers see the batches from here on.
        let offsets = self.offsets.advance_end(last.header.next_offset());
        let set_by_broker = first.header.timestamp_type() == TimestampType::LogAppendTime;
        let has_rolled = !Arc::ptr_eq(&active, &segment);
        Ok(AppendInfo {
            first_offset: first.header.base_offset,
            last_offset: last.header.last_offset(),
            max_timestamp: headers.iter().map(|header| header.max_timestamp).max().unwrap_or(-1),
            log_append_time_ms: if set_by_broker { first.header.max_timestamp } else { -1 },
            log_start_offset: offsets.start,
            size_bytes,
            duplicate: false,
            flush_due: has_rolled || offsets.end - offsets.flushed >= config.flush_messages,
        })
    }

    /// Notes the epoch of the last of these batches, which are about to be written.
    fn note_epoch(&mut self, headers: &[BatchHeader]) {
        let leader_epoch = headers.last().map_or(-1, |last| last.partition_leader_epoch);
        let of_epoch =
            headers.iter().rev().take_while(|it| it.partition_leader_epoch == leader_epoch);
        let Some(first) = of_epoch.last().filter(|_| leader_epoch >= 0) else { return };
        let known = self.epochs.latest_entry().filter(|known| known.leader_epoch == leader_epoch);
        let entry = known.unwrap_or(EpochEntry { leader_epoch, start_offset: first.base_offset });
        self.epoch_note.write(self.folder.file_system(), self.folder.path(), entry);
    }

    /// The segment for these batches: the active one, or a new one.
    fn segment_for(
        &mut self,
        headers: &[BatchHeader],
        config: &LogConfig,
        now_ms: i64,
    ) -> Result<Arc<Segment>, StorageError> {
        // The limits apply to all of them as if they were one batch.
        let size: usize = headers.iter().map(BatchHeader::size_bytes).sum();
        let mut whole = headers.first().copied().unwrap_or_default();
        let base_offset = whole.base_offset;
        let last_offset = headers.last().map_or(base_offset, BatchHeader::last_offset);
        whole.batch_length = i32::try_from(size.saturating_sub(LOG_OVERHEAD)).unwrap_or(i32::MAX);
        whole.last_offset_delta = i32::try_from(last_offset - base_offset).unwrap_or(i32::MAX);
        whole.max_timestamp = headers.iter().map(|header| header.max_timestamp).max().unwrap_or(-1);
        let active = self.segments.list().active();
        let log_bytes = || self.segments.list().size_bytes();
        let rolls_early =
            config.has_min_age() && self.early_roll.is_due(active.size(), size as u64, log_bytes);
        if !rolls_early && !active.should_roll(&whole, config, now_ms) {
            return Ok(active);
        }
        self.roll(config, self.next_base_offset(&whole), now_ms)
    }

    /// Where a new segment for this batch would start: where the one before it ends, so that
    /// recovery can tell when one lost its end. A gap left by compaction then lies at the start of
    /// a segment, if offsets relative to that start can express it.
    fn next_base_offset(&self, header: &BatchHeader) -> i64 {
        let end = self.offsets.get().end;
        if header.last_offset() - end <= i64::from(i32::MAX) { end } else { header.base_offset }
    }

    /// Updates leader epochs, producers and transactions for a batch that is in the segment, before
    /// readers can see it.
    fn record(&mut self, segment: &Segment, batch: &PlacedBatch) -> Result<(), StorageError> {
        let header = &batch.header;
        if header.partition_leader_epoch >= 0 {
            self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        }
        let Some(aborted) = self.producers.append(batch.producer_batch()) else { return Ok(()) };
        // The marker is in the log already. Without its entry, aborted records would pass for
        // committed ones, so a failure takes the directory offline. A full disk is no failure here.
        segment
            .append_aborted(aborted)
            .map_err(segment.error("note an aborted transaction of"))
            .inspect_err(|error| self.folder.dir().fail(error))
    }
}
