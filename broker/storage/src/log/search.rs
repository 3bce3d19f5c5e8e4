//! Searches a log for the records that a filter may match, and builds the key indexes that let a
//! search skip most of it. Both read like a fetch, beside the appends. Their errors do not take the
//! log directory offline.

use std::ops::Range;
use std::sync::Arc;

use ottla_protocol::record_batch::{BatchHeader, RecordBatch};
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordView};
use ottla_search::fetch_fields::Searched;
use ottla_search::framing::Part;
use ottla_search::limits::RECORD_LIMITS;
use ottla_search::{Content, Contents, Filter, Matcher, Verdict};

use super::Log;
use super::reader::{LogReadError, aborted_entries};
use super::segments::segments_from;
use crate::error::StorageError;
use crate::segment::Segment;
use crate::segment::aborted_index::AbortedEntry;
use crate::segment::batch_scan::ScanError;
pub use crate::segment::key_index::IndexShape;
use crate::segment::key_index::KeyIndexBuilder;
use crate::segment::whole_batches::WholeBatches;

/// The index of the active segment is extended by at least this many chunks, since a lookup probes
/// each extension.
const EXTENSION_CHUNKS_MIN: u64 = 8;

/// Decodes a framed key or value. Returns [`Content::Encoded`] to leave that to the client.
pub type Decode<'a> = &'a dyn Fn(Part, &RecordView<'_>) -> Content;

pub struct LogSearch<'a> {
    pub filter: &'a Filter,
    /// `None` if the filter is to see only bytes.
    pub decode: Option<Decode<'a>>,
    /// Must end at the high watermark or the last stable offset, or before.
    pub offsets: Range<i64>,
    pub skips_aborted: bool,
    /// The search stops after the batch that reaches one of these limits.
    pub result_bytes_max: usize,
    pub scanned_bytes_max: u64,
    pub has_time: &'a dyn Fn() -> bool,
    pub shape: IndexShape,
}

#[derive(Debug, Default)]
pub struct LogMatches {
    /// Batches with the records that match or may match. They may have others too.
    pub records: Vec<u8>,
    pub searched: Searched,
    /// [`Log::index_keys`] has work to do.
    pub wants_index: bool,
}

impl Log {
    /// Always makes progress, unless the range is empty.
    ///
    /// # Errors
    /// If the range does not begin in the log, or the disk fails.
    pub fn search(&self, search: &LogSearch<'_>) -> Result<LogMatches, LogReadError> {
        let Range { start, end } = search.offsets;
        self.check_readable(start)?;
        let all = self.segments.load_full();
        let segments = segments_from(&all, start);
        let mut scan = Scan {
            search,
            segments,
            matcher: Matcher::new(search.filter, self.topic_partition().partition),
            aborted: None,
            found: LogMatches::default(),
        };
        let searched = &mut scan.found.searched;
        (searched.next_offset, searched.first_timestamp, searched.last_timestamp) = (start, -1, -1);
        let (hashes, topic_id) = (search.filter.key_hashes(), self.topic_id().unwrap_or_default());
        for (index, segment) in segments.iter().enumerate() {
            let next = segments.get(index + 1);
            let part_end = next.map_or(end, |next| next.base_offset().min(end));
            let part = scan.found.searched.next_offset..part_end;
            if part.is_empty() || part.start > start && !scan.is_within_limits() {
                break;
            }
            let invalid = |error: ScanError| error.into_storage_error(segment.file());
            if scan.found.searched.first_timestamp < 0
                && let Some(first) = segment.find_batch(start).map_err(invalid)?
            {
                scan.found.searched.first_timestamp = first.header.max_timestamp;
            }
            let mut candidates = Vec::from([part.clone()]);
            if let Some(hashes) = &hashes {
                let lookup = segment.look_up_keys(topic_id, hashes, part);
                candidates = lookup.candidates;
                scan.found.searched.used_index |= lookup.used_index;
                if needs_index(segment, next.is_none(), search.shape, EXTENSION_CHUNKS_MIN) {
                    segment.want_key_index();
                    scan.found.wants_index = true;
                }
            }
            scan.aborted = None;
            for offsets in candidates {
                if !scan.range(segment, offsets, part_end).map_err(invalid)? {
                    return Ok(scan.found);
                }
            }
            scan.found.searched.next_offset = part_end;
        }
        Ok(scan.found)
    }

    /// Builds the key indexes that searches have asked for, or all with `key.index.enable`, newest
    /// first. Takes as long as reading these segments, unless `may_continue` returns false.
    ///
    /// # Errors
    /// The first one, after the other segments have been indexed.
    pub fn index_keys(
        &self,
        shape: IndexShape,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<(), StorageError> {
        let (segments, is_enabled) = (self.segments.load_full(), self.config().key_index_enable);
        // Records need the disk's space more.
        let may_continue = || may_continue() && !self.is_closed() && !self.dir().space().is_short();
        let mut result = Ok(());
        for (age, segment) in segments.iter().rev().enumerate().take_while(|_| may_continue()) {
            let is_wanted = segment.take_key_index_wish();
            let chunks = if is_wanted { EXTENSION_CHUNKS_MIN } else { shape.group_chunks as u64 };
            if (is_wanted || is_enabled) && needs_index(segment, age == 0, shape, chunks) {
                result = result.and(self.index_segment(segment, shape, &may_continue));
            }
        }
        result
    }

    fn index_segment(
        &self,
        segment: &Arc<Segment>,
        shape: IndexShape,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<(), StorageError> {
        let builder = {
            let _writer = self.writer()?;
            let segments = self.segments.load();
            let current = segments_from(&segments, segment.base_offset()).first();
            if !current.is_some_and(|current| Arc::ptr_eq(current, segment)) {
                return Ok(());
            }
            KeyIndexBuilder::open(segment).map_err(segment.error("create the key index of"))?
        };
        let built = builder.run(self.topic_id().unwrap_or_default(), shape, may_continue);
        built.map_err(|error| match error {
            ScanError::Io(source) => segment.error("index the keys of")(source),
            invalid => invalid.into_storage_error(segment.file()),
        })
    }
}

/// The active segment waits until it has `chunks` new chunks.
fn needs_index(segment: &Segment, is_active: bool, shape: IndexShape, chunks: u64) -> bool {
    match is_active {
        true => segment.unindexed_bytes() >= chunks * shape.chunk_bytes,
        false => segment.unindexed_bytes() > 0 && segment.size() >= shape.chunk_bytes,
    }
}

struct Scan<'a> {
    search: &'a LogSearch<'a>,
    segments: &'a [Arc<Segment>],
    matcher: Matcher<'a>,
    /// Those that touch the current segment, by producer and first offset. Read when needed.
    aborted: Option<Vec<AbortedEntry>>,
    found: LogMatches,
}

impl Scan<'_> {
    fn is_within_limits(&self) -> bool {
        self.found.records.len() < self.search.result_bytes_max
            && self.found.searched.scanned_bytes < self.search.scanned_bytes_max
            && (self.search.has_time)()
    }

    /// Returns false if it stops early. The search of this segment ends at `part_end`.
    fn range(
        &mut self,
        segment: &Segment,
        offsets: Range<i64>,
        part_end: i64,
    ) -> Result<bool, ScanError> {
        let Some(first) = segment.find_batch(offsets.start)? else { return Ok(true) };
        let mut batches = WholeBatches::new(segment.file(), first.position, segment.size());
        while let Some(batch) = batches.next_batch()? {
            let header = &batch.header;
            if header.base_offset >= offsets.end {
                break;
            }
            let wanted = offsets.start..header.next_offset().min(offsets.end);
            let is_hidden = header.is_control() || self.is_aborted(header, part_end);
            let reached = match is_hidden {
                true => wanted.end,
                false => self.batch(&batch, &wanted).unwrap_or_else(|| {
                    // The client reports what is wrong with it.
                    self.found.records.extend_from_slice(&batch.bytes);
                    wanted.end
                }),
            };
            let searched = &mut self.found.searched;
            searched.scanned_bytes += batch.bytes.len() as u64;
            (searched.next_offset, searched.last_timestamp) = (reached, header.max_timestamp);
            if reached < wanted.end || !self.is_within_limits() {
                return Ok(false);
            }
            if reached == offsets.end {
                break;
            }
        }
        Ok(true)
    }

    /// Adds the batch's matches among `offsets` to the result. Returns the offset that it has
    /// reached, or `None` if the batch cannot be read.
    fn batch(&mut self, batch: &RecordBatch, offsets: &Range<i64>) -> Option<i64> {
        batch.validate().ok()?;
        let buffer = batch.record_buffer(RECORD_LIMITS).ok()?;
        let options = BatchOptions { base_offset: batch.header.base_offset, ..Default::default() };
        let (mut matches, mut reached) = (None::<BatchBuilder>, offsets.end);
        let is_full = |matches: &BatchBuilder| matches.estimated_size() >= batch.bytes.len();
        for record in buffer.views() {
            let record = record.ok()?;
            if !offsets.contains(&record.offset) {
                continue;
            }
            let (verdict, is_costly) = self.judge(&record);
            if verdict != Verdict::No {
                let matches = matches.get_or_insert_with(|| BatchBuilder::new(options));
                matches.append_view(&record).ok()?;
                if is_full(matches) {
                    // The batch as it is, perhaps compressed, is no larger.
                    self.found.records.extend_from_slice(&batch.bytes);
                    return Some(offsets.end);
                }
            }
            if is_costly && !(self.search.has_time)() {
                reached = record.offset + 1;
                break;
            }
        }
        if let Some(matches) = matches {
            self.found.records.extend_from_slice(&matches.build().ok()?);
        }
        Some(reached)
    }

    /// Also tells whether that may have taken long.
    fn judge(&mut self, record: &RecordView<'_>) -> (Verdict, bool) {
        let mut contents = Contents::of(record, self.search.decode.is_some());
        let mut is_costly = self.search.filter.is_costly();
        loop {
            let verdict = self.matcher.verdict(record, &contents);
            let Some(decode) = self.search.decode.filter(|_| verdict == Verdict::Maybe) else {
                return (verdict, is_costly);
            };
            let part = self.matcher.wanted();
            is_costly = true;
            match decode(part, record) {
                Content::Encoded => return (verdict, is_costly),
                content => contents.set(part, content),
            }
        }
    }

    fn is_aborted(&mut self, batch: &BatchHeader, part_end: i64) -> bool {
        if !self.search.skips_aborted || !batch.is_transactional() {
            return false;
        }
        let order = |entry: &AbortedEntry| (entry.producer_id, entry.first_offset);
        let segments = self.segments;
        let aborted = self.aborted.get_or_insert_with(|| {
            let mut aborted = aborted_entries(segments, batch.base_offset, part_end);
            aborted.sort_unstable_by_key(order);
            aborted
        });
        let own = (batch.producer_id, batch.last_offset());
        let begun = aborted.partition_point(|entry| order(entry) <= own);
        let last = begun.checked_sub(1).and_then(|index| aborted.get(index));
        last.is_some_and(|last| last.producer_id == own.0 && last.last_offset >= own.1)
    }
}
