//! Applies a search's filter to the records that a broker has returned for a partition.

use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::record_batch::{BatchError, RecordBatch};
use ottla_protocol::records::{Record, RecordHeader, RecordView};
use ottla_search::fetch_fields::{self, Searched};
use ottla_search::framing::Part;
use ottla_search::limits::RECORD_LIMITS;
use ottla_search::{Content, Contents, Matcher, Verdict};

use super::SearchOptions;
use super::lane::Lane;
use ottla_client::consumer::visible;

/// A header can take two bytes in a batch, and takes 64 in a hit.
const HEADERS_MAX: usize = 500_000;

pub(super) struct Matching<'a> {
    options: &'a SearchOptions,
    lane: &'a mut Lane,
    matcher: Matcher<'a>,
    /// A hit that exceeds both this and the lane's capacity is kept as a stub.
    hit_bytes_max: usize,
    /// Sentences about records that could not be searched.
    pub gaps: Vec<String>,
}

impl<'a> Matching<'a> {
    pub(super) fn new(
        options: &'a SearchOptions,
        lane: &'a mut Lane,
        hit_bytes_max: usize,
    ) -> Self {
        let matcher = Matcher::new(&options.filter.0, lane.partition);
        Self { options, lane, matcher, hit_bytes_max, gaps: Vec::new() }
    }

    /// Adds the hits among `wanted` to the lane, and tells how far that got.
    pub(super) async fn run(
        &mut self,
        data: &PartitionData,
        wanted: &Range<i64>,
    ) -> Result<Searched, BatchError> {
        let records = data.records.as_ref().and_then(|records| records.as_bytes());
        let records = records.cloned().unwrap_or_default();
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted: Vec<_> = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
        let scanned_bytes = records.len() as u64;
        let mut visible = visible(records, wanted.start, &aborted, false)?;
        visible.batches.retain(|batch| batch.header.base_offset < wanted.end);
        let timestamp =
            |batch: Option<&RecordBatch>| batch.map_or(-1, |it| it.header.max_timestamp);
        let mut searched = fetch_fields::searched(data).unwrap_or(Searched {
            next_offset: visible.next_offset,
            scanned_bytes,
            first_timestamp: timestamp(visible.batches.first()),
            last_timestamp: timestamp(visible.batches.last()),
            used_index: false,
        });
        searched.next_offset = searched.next_offset.min(wanted.end);
        let offsets = wanted.start..searched.next_offset;
        for batch in &visible.batches {
            match self.batch(batch, &offsets).await {
                Ok(None) => {}
                Ok(Some((offset, last_timestamp))) => {
                    return Ok(Searched { next_offset: offset + 1, last_timestamp, ..searched });
                }
                Err(error) => self.gaps.push(format!(
                    "cannot read offsets {} to {} of partition {}: {error}",
                    batch.header.base_offset,
                    batch.header.last_offset(),
                    self.lane.partition
                )),
            }
            // Lets other tasks run, and a caller drop the search.
            if !matches!(batch.header.compression(), Ok(Compression::None)) {
                tokio::task::yield_now().await;
            }
        }
        Ok(searched)
    }

    /// Returns the offset and the timestamp of the last hit, if that has filled the lane.
    async fn batch(
        &mut self,
        batch: &RecordBatch,
        offsets: &Range<i64>,
    ) -> Result<Option<(i64, i64)>, BatchError> {
        batch.validate()?;
        let buffer = batch.record_buffer(RECORD_LIMITS)?;
        for record in buffer.views() {
            let record = record?;
            if offsets.contains(&record.offset) && self.matches(&record).await && !self.add(&record)
            {
                return Ok(Some((record.offset, record.timestamp)));
            }
        }
        Ok(None)
    }

    /// Returns false if the lane has no room for another hit.
    fn add(&mut self, record: &RecordView<'_>) -> bool {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let (mut headers, mut size) = (0, length(record.key) + length(record.value));
        for (key, value) in record.headers.iter() {
            headers += 1;
            size += size_of::<RecordHeader>() + key.len() + length(value);
        }
        if headers > HEADERS_MAX {
            let (offset, partition) = (record.offset, self.lane.partition);
            self.gaps.push(format!(
                "cannot read offset {offset} of partition {partition}: it has {headers} headers, \
                 and the limit is {HEADERS_MAX}"
            ));
            return true;
        }
        match size > self.hit_bytes_max.max(self.lane.capacity.bytes) {
            true => self.lane.add_stub(record.offset, record.timestamp),
            false => self.lane.add_hit(copy(record)),
        }
    }

    async fn matches(&mut self, record: &RecordView<'_>) -> bool {
        let SearchOptions { decoder, topic, filter, .. } = self.options;
        let mut contents = Contents::of(record, decoder.is_some());
        if filter.0.is_costly() {
            tokio::task::yield_now().await;
        }
        loop {
            let verdict = self.matcher.verdict(record, &contents);
            let Some(decoder) = decoder.as_ref().filter(|_| verdict == Verdict::Maybe) else {
                return verdict == Verdict::Yes;
            };
            let part = self.matcher.wanted();
            let content = match decoder.decode_for_filter(topic, record, part).await {
                Some(Ok(decoded)) => Content::Json(decoded.json),
                // Binary keys can look framed. That is no gap for a filter that works on bytes.
                Some(Err(_)) if part == Part::Key && !filter.0.looks_into_keys() => Content::Bytes,
                Some(Err(reason)) if self.gaps.is_empty() => {
                    self.gaps.push(format!("some records were searched undecoded: {reason}"));
                    Content::Bytes
                }
                _ => Content::Bytes,
            };
            contents.set(part, content);
        }
    }
}

/// A hit must not keep its whole response in memory.
fn copy(record: &RecordView<'_>) -> Record {
    let copy = Bytes::copy_from_slice;
    let headers = record.headers.iter();
    Record {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(copy),
        value: record.value.map(copy),
        headers: headers
            .map(|(key, value)| RecordHeader { key: copy(key), value: value.map(copy) })
            .collect(),
    }
}
