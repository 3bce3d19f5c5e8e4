//! Counts the records that follow a committed offset. Transaction markers and aborted records have
//! offsets, but no consumer commits them, so they must not look like lag.

use std::sync::Arc;

use ottla_protocol::aborted::AbortedFilter;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader};
use ottla_retention::position::RecordCount;

use crate::replication::partition::{Isolation, Partition, ReadPurpose, ReadRequest, Reader};

/// How many batch headers one count may cost.
const HEADERS_MAX: usize = 256;
/// After so many batches with records the lag is certain, and its exact size matters little.
const BATCHES_WITH_RECORDS_MAX: usize = 4;
/// How much of the log one look at the index covers. Only the headers in it are read.
const REGION_BYTES: usize = 1 << 20;

/// `None` if the log cannot be read now. Waits for the disk.
pub(super) fn count_records(partition: &Arc<Partition>, offset: i64) -> Option<RecordCount> {
    let (end, from) = (partition.high_watermark(), offset.max(partition.log().log_start_offset()));
    let mut count =
        RecordCount { from, until: from, first_record: from, end: Some(end), ..Default::default() };
    let (mut headers, mut batches_with_records) = (0, 0);
    while count.until < end {
        let offset = count.until;
        let request =
            ReadRequest::new(Reader::Consumer(Isolation::ReadCommitted), offset, REGION_BYTES);
        let request = ReadRequest { purpose: ReadPurpose::Headers, ..request };
        let read = partition.read_blocking(request).ok()?;
        let bytes = read.bytes();
        let mut aborted = AbortedFilter::new(read.aborted.unwrap_or_default());
        for header in bytes.chunks(BATCH_HEADER_SIZE) {
            let header = BatchHeader::parse(header).ok()?;
            let has_records = !aborted.hides(&header) && header.records_count > 0;
            if count.records == 0 {
                let first = if has_records { header.base_offset } else { header.next_offset() };
                count.first_record = first.max(from);
                count.first_timestamp_ms =
                    Some(header.max_timestamp).filter(|ms| has_records && *ms >= 0);
            }
            if has_records {
                let offsets = header.next_offset() - count.until;
                count.records += offsets.min(header.records_count.into()).max(0);
                batches_with_records += 1;
            }
            count.until = header.next_offset().max(count.until);
            headers += 1;
            if headers == HEADERS_MAX || batches_with_records == BATCHES_WITH_RECORDS_MAX {
                // Compaction may yet remove these records.
                count.end.take_if(|_| !partition.log().config().cleanup_compact);
                return Some(count);
            }
        }
        if count.until == offset {
            // An open transaction follows.
            break;
        }
    }
    Some(count)
}
