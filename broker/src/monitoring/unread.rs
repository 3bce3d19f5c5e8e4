//! Counts the records that follow a committed offset. Transaction markers and aborted records have
//! offsets, but no consumer commits them, so they must not look like lag.

use std::sync::Arc;

use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader};

use crate::replication::partition::{Isolation, Partition, ReadPurpose, ReadRequest, Reader};

/// How many batch headers one series may cost in a scrape.
const HEADERS_MAX: usize = 256;
/// After so many batches with records the lag is certain, and its exact size matters little.
const BATCHES_WITH_RECORDS_MAX: usize = 4;
/// How much of the log one look at the index covers. Only the headers in it are read.
const REGION_BYTES: usize = 1 << 20;

/// The records from `offset` to the high watermark. What is not looked at counts with all its
/// offsets, so the result is never too low. Waits for the disk.
pub(super) fn unread_records(partition: &Arc<Partition>, offset: i64) -> i64 {
    let high_watermark = partition.high_watermark();
    let mut count =
        Count { position: offset.max(partition.log().log_start_offset()), ..Count::default() };
    while count.position < high_watermark && count.advance(partition).is_some() {}
    count.records + high_watermark.saturating_sub(count.position).max(0)
}

#[derive(Default)]
struct Count {
    position: i64,
    /// The records before `position`.
    records: i64,
    headers: usize,
    batches_with_records: usize,
}

impl Count {
    /// Counts the batches of one read. `None` at a limit, or if nothing can be read.
    fn advance(&mut self, partition: &Arc<Partition>) -> Option<()> {
        let offset = self.position;
        let request =
            ReadRequest::new(Reader::Consumer(Isolation::ReadCommitted), offset, REGION_BYTES);
        let read = partition
            .read_blocking(ReadRequest { purpose: ReadPurpose::Headers, ..request })
            .ok()?;
        let headers = read.bytes();
        let mut aborted = AbortedFilter::new(read.aborted?);
        for header in headers.chunks(BATCH_HEADER_SIZE) {
            if self.headers == HEADERS_MAX || self.batches_with_records == BATCHES_WITH_RECORDS_MAX
            {
                return None;
            }
            let header = BatchHeader::parse(header).ok()?;
            if !aborted.hides(&header) {
                let offsets = header.next_offset() - self.position;
                self.records += offsets.min(header.records_count.into()).max(0);
                self.batches_with_records += 1;
            }
            self.position = header.next_offset().max(self.position);
            self.headers += 1;
        }
        (self.position > offset).then_some(())
    }
}
