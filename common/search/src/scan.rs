//! The broker's part of a search: reads a range of a log as a consumer would, and keeps the records
//! that the filter may match. It skips what the key index rules out.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::record_batch::{BatchHeader, RecordBatch, batches};
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordView};

use crate::fetch_fields::Searched;
use crate::framing::Part;
use crate::keys::Candidates;
use crate::limits::RECORD_LIMITS;
use crate::{Content, Contents, Filter, Matcher, Verdict};

/// The reads of a range grow between these sizes, since many ranges have only a few batches.
const READ_BYTES_MIN: usize = 32 * 1024;
const READ_BYTES_MAX: usize = 512 * 1024;

/// Decodes a framed key or value. Returns [`Content::Encoded`] to leave that to the client.
pub type Decode<'a> = &'a dyn Fn(Part, &RecordView<'_>) -> Content;

pub struct Batches {
    pub bytes: Bytes,
    /// The producer ID and first offset of each aborted transaction that is to be skipped.
    pub aborted: Vec<(i64, i64)>,
}

pub trait SearchedLog {
    /// Whole batches from `offset` on: the first whatever its size, and none at the log's end.
    fn read(&self, offset: i64, max_bytes: usize) -> Result<Batches, ErrorCode>;

    /// Answers for at least the first of the offsets.
    fn look_up_keys(&self, hashes: &[u64], offsets: Range<i64>) -> Candidates;
}

pub struct LogSearch<'a> {
    pub filter: &'a Filter,
    /// `None` if the filter is to see only bytes.
    pub decode: Option<Decode<'a>>,
    pub partition: i32,
    /// Must end where reads end, or before.
    pub offsets: Range<i64>,
    /// The search stops after the batch that reaches one of these limits.
    pub result_bytes_max: usize,
    pub scanned_bytes_max: u64,
    pub has_time: &'a dyn Fn() -> bool,
}

#[derive(Debug, Default)]
pub struct LogMatches {
    /// Batches with the records that match or may match. They may have others too.
    pub records: Vec<u8>,
    pub searched: Searched,
    /// See [`Candidates::wants_index`].
    pub wants_index: bool,
}

impl LogMatches {
    /// The result of a search that has not left `next_offset`.
    pub fn none(next_offset: i64) -> Self {
        let searched =
            Searched { next_offset, first_timestamp: -1, last_timestamp: -1, ..Default::default() };
        Self { searched, ..Self::default() }
    }
}

impl LogSearch<'_> {
    /// Always makes progress, unless the range is empty.
    ///
    /// # Errors
    /// If the range does not begin in the log, or the log cannot be read.
    pub fn run(&self, log: &dyn SearchedLog) -> Result<LogMatches, ErrorCode> {
        let Range { start, end } = self.offsets;
        let matcher = Matcher::new(self.filter, self.partition);
        let mut scan = Scan { search: self, log, matcher, found: LogMatches::none(start) };
        let first = BatchHeader::parse(&log.read(start, 0)?.bytes).ok().filter(|_| start < end);
        scan.found.searched.first_timestamp = first.map_or(-1, |first| first.max_timestamp);
        let hashes = self.filter.key_hashes();
        let mut next = start;
        while next < end && (next == start || scan.is_within_limits()) {
            let candidates = match &hashes {
                Some(hashes) => log.look_up_keys(hashes, next..end),
                None => Candidates::all(next..end),
            };
            scan.found.searched.used_index |= candidates.used_index;
            scan.found.wants_index |= candidates.wants_index;
            for offsets in candidates.ranges {
                if !scan.range(offsets)? {
                    return Ok(scan.found);
                }
            }
            next = candidates.end_offset;
            scan.found.searched.next_offset = next;
        }
        Ok(scan.found)
    }
}

struct Scan<'a> {
    search: &'a LogSearch<'a>,
    log: &'a dyn SearchedLog,
    matcher: Matcher<'a>,
    found: LogMatches,
}

impl Scan<'_> {
    fn is_within_limits(&self) -> bool {
        self.found.records.len() < self.search.result_bytes_max
            && self.found.searched.scanned_bytes < self.search.scanned_bytes_max
            && (self.search.has_time)()
    }

    /// Returns false if it stops early.
    fn range(&mut self, mut offsets: Range<i64>) -> Result<bool, ErrorCode> {
        let mut max_bytes = READ_BYTES_MIN;
        while !offsets.is_empty() {
            let read = self.log.read(offsets.start, max_bytes)?;
            if read.bytes.is_empty() {
                break;
            }
            let (mut aborted, from) = (AbortedFilter::new(read.aborted), offsets.start);
            for batch in batches(read.bytes).map_while(Result::ok) {
                let header = &batch.header;
                if header.base_offset >= offsets.end {
                    return Ok(true);
                }
                let wanted = offsets.start..header.next_offset().min(offsets.end);
                let reached = if aborted.hides(header) {
                    Some(wanted.end)
                } else {
                    self.batch(&batch, &wanted)
                };
                offsets.start = reached.unwrap_or_else(|| {
                    // The client reports what is wrong with it.
                    self.found.records.extend_from_slice(&batch.bytes);
                    wanted.end
                });
                let searched = &mut self.found.searched;
                searched.scanned_bytes += batch.bytes.len() as u64;
                searched.next_offset = offsets.start;
                searched.last_timestamp = header.max_timestamp;
                if offsets.start < wanted.end || !self.is_within_limits() {
                    return Ok(false);
                }
            }
            if offsets.start <= from {
                // A header is damaged.
                return Err(ErrorCode::KafkaStorageError);
            }
            max_bytes = (max_bytes * 4).min(READ_BYTES_MAX);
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
}
