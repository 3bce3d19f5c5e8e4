//! Counts the records that follow a committed offset. Transaction markers and aborted records have
//! offsets, but no consumer commits them, so they must not look like lag.

use std::os::unix::fs::FileExt;

use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, BatchHeader};
use ottla_storage::log::Log;
use ottla_storage::log::reader::LogReadRequest;

/// How many batch headers one series may cost in a scrape.
const HEADERS_MAX: usize = 256;
/// After so many batches with records the lag is certain, and its exact size matters little.
const BATCHES_WITH_RECORDS_MAX: usize = 4;
/// How much of the log one look at the index covers. Only the headers in it are read.
const REGION_BYTES: usize = 1 << 20;

/// The records from `offset` to the high watermark. What is not looked at counts with all its
/// offsets, so the result is never too low.
pub(super) fn unread_records(log: &Log, offset: i64, high_watermark: i64) -> i64 {
    let mut count = Count { position: offset.max(log.log_start_offset()), ..Count::default() };
    let upper_bound = log.last_stable_offset().min(high_watermark);
    while count.position < upper_bound && count.advance(log, upper_bound).is_some() {}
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
    fn advance(&mut self, log: &Log, upper_bound: i64) -> Option<()> {
        let (offset, max_bytes) = (self.position, REGION_BYTES);
        let request = LogReadRequest { offset, max_bytes, min_one_batch: true, upper_bound };
        let committed = log.read_committed(request).ok()?;
        let (region, mut aborted) = (committed.read.region?, committed.aborted);
        let (mut at, mut bytes) = (0, [0; BATCH_HEADER_SIZE]);
        while at < region.length {
            if self.headers == HEADERS_MAX || self.batches_with_records == BATCHES_WITH_RECORDS_MAX
            {
                return None;
            }
            region.file.read_exact_at(&mut bytes, region.position + at as u64).ok()?;
            let header = BatchHeader::parse(&bytes).ok()?;
            let open = aborted.iter().position(|transaction| {
                transaction.producer_id == header.producer_id
                    && transaction.first_offset <= header.last_offset()
            });
            match open {
                Some(index) if header.is_control() => _ = aborted.remove(index),
                Some(_) if header.is_transactional() => {}
                _ if header.is_control() => {}
                _ => {
                    let offsets = header.next_offset() - self.position;
                    self.records += offsets.min(header.records_count.into()).max(0);
                    self.batches_with_records += 1;
                }
            }
            self.position = header.next_offset().max(self.position);
            self.headers += 1;
            at += header.size_bytes();
        }
        (self.position > offset).then_some(())
    }
}
