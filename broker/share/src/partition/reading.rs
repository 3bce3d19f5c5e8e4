//! How a share partition reads its log: in chunks of whole batches, each of which is read once for
//! an acquisition, whether it is inspected, delivered or both.

use std::hash::{DefaultHasher, Hasher};
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::delivery_time;
use ottla_protocol::record_batch::{BatchError, BatchHeader, RecordBatch};
use ottla_protocol::records::{RecordLimits, RecordView};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    pub first_offset: i64,
    /// No batch that begins at or after this offset is needed.
    pub end_offset: i64,
    pub max_bytes: usize,
    pub is_read_committed: bool,
}

#[derive(Clone, Debug, Default)]
pub struct LogChunk {
    /// Whole batches.
    pub bytes: Bytes,
    /// With read_committed: the producer and the first offset of each aborted transaction that
    /// reaches into the batches.
    pub aborted: Vec<(i64, i64)>,
}

/// The committed records of a partition.
pub trait RecordSource {
    fn start_offset(&self) -> i64;

    /// The high watermark, or the last stable offset.
    fn end_offset(&self, is_read_committed: bool) -> i64;

    /// Reads from the batch that holds the first offset, or the next one. Returns that batch
    /// whatever the limits are, and nothing if there is none. May fail rather than wait for a disk;
    /// a later acquisition continues where this one has ended.
    fn read(&self, range: LogRange) -> Result<LogChunk, ErrorCode>;
}

#[derive(Clone, Debug)]
pub(super) struct ChunkBatch {
    pub header: BatchHeader,
    /// Its place in the chunk's bytes.
    pub position: Range<usize>,
    /// It has nothing to deliver: it is a marker, empty, or aborted.
    pub is_void: bool,
}

#[derive(Debug)]
pub(super) struct Chunk {
    pub bytes: Bytes,
    batches: Vec<ChunkBatch>,
    /// It tells what these offsets hold, which may be nothing.
    pub offsets: Range<i64>,
    is_read_committed: bool,
}

/// What inspection looks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lens<'a> {
    pub delay_header: Option<&'a str>,
    /// Earlier times count as none.
    pub times_from_ms: i64,
    pub wants_keys: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Delay {
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// From the record's timestamp to that time.
    pub length_ms: i64,
}

/// What offsets hold. A record with a key or a delay is a finding of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    Records { key: Option<u64>, delay: Option<Delay> },
}

const PLAIN: Finding = Finding::Records { key: None, delay: None };

/// Consecutive offsets, without gaps.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub list: Vec<(RangeInclusive<i64>, Finding)>,
    pub invalid_times: i64,
    /// The first offset after the list.
    pub next_offset: i64,
}

impl Findings {
    /// Adds the offsets from `next_offset` to `last`, if there are any.
    fn extend_to(&mut self, last: i64, finding: Finding) {
        if last < self.next_offset {
            return;
        }
        let joins = finding == PLAIN || finding == Finding::Nothing;
        match self.list.last_mut() {
            Some((offsets, known)) if joins && *known == finding => {
                *offsets = *offsets.start()..=last;
            }
            _ => self.list.push((self.next_offset..=last, finding)),
        }
        self.next_offset = last + 1;
    }

    fn add_record(&mut self, record: &RecordView<'_>, lens: Lens<'_>) {
        let key = record.key.filter(|_| lens.wants_keys).map(|key| {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            hasher.finish()
        });
        let header = lens.delay_header.and_then(|name| {
            record.headers.iter().filter(|(key, _)| *key == name.as_bytes()).last()?.1
        });
        let time_ms = header.and_then(delivery_time::parse);
        self.invalid_times += i64::from(header.is_some() && time_ms.is_none());
        let delay = time_ms.filter(|time_ms| *time_ms >= lens.times_from_ms).map(|time_ms| {
            let has_timestamp = record.timestamp >= 0;
            Delay {
                time_ms,
                length_ms: if has_timestamp { time_ms.saturating_sub(record.timestamp) } else { 0 },
            }
        });
        self.extend_to(record.offset - 1, Finding::Nothing);
        self.extend_to(record.offset, Finding::Records { key, delay });
    }
}

impl Chunk {
    /// `None` if the read has returned nothing.
    fn new(read: LogChunk, range: LogRange) -> Result<Option<Self>, BatchError> {
        let LogChunk { bytes, aborted } = read;
        let mut filter = AbortedFilter::new(aborted);
        let mut batches = Vec::new();
        let mut next = 0;
        while let Some(rest) = bytes.get(next..).filter(|rest| !rest.is_empty()) {
            let header = BatchHeader::parse(rest)?;
            if header.size_bytes() > rest.len() {
                let (needed, available) = (header.size_bytes(), rest.len());
                return Err(BatchError::Truncated { needed, available });
            }
            let is_void = filter.hides(&header) || header.records_count == 0;
            let position = next..next + header.size_bytes();
            next = position.end;
            batches.push(ChunkBatch { header, position, is_void });
        }
        let end = batches.last().map(|last| last.header.next_offset());
        let is_read_committed = range.is_read_committed;
        let offsets = end.map(|end| range.first_offset..end).filter(|offsets| !offsets.is_empty());
        Ok(offsets.map(|offsets| Self { bytes, batches, offsets, is_read_committed }))
    }

    /// The batches that end at `offset` or later.
    pub(super) fn batches_from(&self, offset: i64) -> &[ChunkBatch] {
        let before = self.batches.partition_point(|batch| batch.header.last_offset() < offset);
        self.batches.get(before..).unwrap_or_default()
    }
}

/// The reads of one acquisition.
pub(super) struct ChunkReader<'a> {
    log: &'a dyn RecordSource,
    last: Option<Rc<Chunk>>,
    /// The bytes that were read, and those that were decoded.
    pub work: usize,
}

impl<'a> ChunkReader<'a> {
    pub(super) fn new(log: &'a dyn RecordSource) -> Self {
        Self { log, last: None, work: 0 }
    }

    /// The last chunk, if it covers the offset.
    pub(super) fn cached(&self, offset: i64, is_read_committed: bool) -> Option<Rc<Chunk>> {
        let last = self.last.as_ref().filter(|last| last.is_read_committed == is_read_committed);
        last.filter(|chunk| chunk.offsets.contains(&offset)).cloned()
    }

    /// A chunk that covers the first offset of the range; `None` if that is not committed yet.
    pub(super) fn chunk(&mut self, range: LogRange) -> Result<Option<Rc<Chunk>>, ErrorCode> {
        if let Some(chunk) = self.cached(range.first_offset, range.is_read_committed) {
            return Ok(Some(chunk));
        }
        if range.first_offset >= self.log.end_offset(range.is_read_committed) {
            return Ok(None);
        }
        let read = self.log.read(range)?;
        self.work += read.bytes.len();
        self.last = Chunk::new(read, range).map_err(|error| corrupt(range, &error))?.map(Rc::new);
        Ok(self.last.clone())
    }

    /// Tells what the offsets from the first of the range on hold: as far as one chunk reaches, and
    /// not beyond `last`. Records are decoded only if the lens needs them.
    pub(super) fn inspect(
        &mut self,
        range: LogRange,
        last: i64,
        lens: Lens<'_>,
    ) -> Result<Option<Findings>, ErrorCode> {
        let Some(chunk) = self.chunk(range)? else { return Ok(None) };
        let mut found = Findings { next_offset: range.first_offset, ..Findings::default() };
        for ChunkBatch { header, position, is_void } in chunk.batches_from(range.first_offset) {
            // Compaction has removed whole batches.
            found.extend_to(header.base_offset - 1, Finding::Nothing);
            if header.base_offset > last {
                break;
            }
            if !is_void && lens.delay_header.is_none() && !lens.wants_keys {
                found.extend_to(header.last_offset().min(last), PLAIN);
            } else if !is_void {
                self.work += position.len();
                let batch =
                    RecordBatch { header: *header, bytes: chunk.bytes.slice(position.clone()) };
                inspect_records(&batch, last, lens, &mut found)
                    .map_err(|error| corrupt(range, &error))?;
            }
            found.extend_to(header.last_offset().min(last), Finding::Nothing);
        }
        Ok(Some(found))
    }
}

fn inspect_records(
    batch: &RecordBatch,
    last: i64,
    lens: Lens<'_>,
    found: &mut Findings,
) -> Result<(), BatchError> {
    let buffer = batch.record_buffer(RecordLimits::default())?;
    for record in buffer.views() {
        let record = record?;
        if record.offset > last {
            break;
        }
        if record.offset >= found.next_offset {
            found.add_record(&record, lens);
        }
    }
    Ok(())
}

/// To pass over the batch would lose its records, or break their order.
fn corrupt(range: LogRange, error: &BatchError) -> ErrorCode {
    let offset = range.first_offset;
    tracing::debug!(offset, %error, "cannot decode a batch for a share group");
    ErrorCode::CorruptMessage
}
