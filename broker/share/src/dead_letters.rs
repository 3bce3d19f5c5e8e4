//! The records that stand for undeliverable ones in a dead-letter topic (KIP-1191).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::record_batch::batches;
use ottla_protocol::records::{BatchBuilder, BatchOptions, Record, RecordHeader, RecordLimits};

use crate::partition::{LogRange, RecordSource, Undeliverable};

/// Where the undeliverable records come from, and how their dead letters are made.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub group_id: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    /// The log from which keys and values are copied, if they are.
    pub log: Option<&'a dyn RecordSource>,
    /// `max.message.bytes` of the dead-letter topic.
    pub size_max: usize,
    pub now_ms: i64,
}

/// One batch to produce.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    pub batch: Bytes,
    /// The records that it stands for.
    pub offsets: Vec<RangeInclusive<i64>>,
}

/// Makes dead letters for the first of the records, as many as fit into a batch. A record that the
/// log no longer has, or that is too large for the topic, gets a letter without key and value.
///
/// # Errors
/// Fails if a record must be copied but cannot be read now.
pub fn build(origin: Origin<'_>, records: &[Undeliverable]) -> Result<DeadLetters, ErrorCode> {
    let invalid = |_| ErrorCode::InvalidRecord;
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let mut covered: Vec<RangeInclusive<i64>> = Vec::new();
    let mut originals = Originals::default();
    let empty_size = builder.estimated_size();
    let each = records.iter().flat_map(|it| it.offsets.clone().map(move |offset| (offset, it)));
    for (offset, undeliverable) in each {
        let headers = headers(origin, offset, undeliverable);
        let original = origin.log.map(|log| originals.take(log, offset)).transpose()?.flatten();
        let fields = |record: &Record| (record.key.clone(), record.value.clone());
        let (mut key, mut value) = original.as_ref().map(fields).unwrap_or_default();
        let mut size = BatchBuilder::record_size_max(key.as_deref(), value.as_deref(), &headers);
        if empty_size + size > origin.size_max {
            (key, value, size) = (None, None, BatchBuilder::record_size_max(None, None, &headers));
        }
        if !builder.is_empty() && builder.estimated_size() + size > origin.size_max {
            break;
        }
        builder
            .append(origin.now_ms, key.as_deref(), value.as_deref(), &headers)
            .map_err(invalid)?;
        match covered.last_mut() {
            Some(last) if last.end() + 1 == offset => *last = *last.start()..=offset,
            _ => covered.push(offset..=offset),
        }
    }
    Ok(DeadLetters { batch: builder.build().map_err(invalid)?, offsets: covered })
}

fn headers(origin: Origin<'_>, offset: i64, record: &Undeliverable) -> [RecordHeader; 6] {
    let message = match record.is_rejected {
        true => "Offset rejected by client.",
        false => "Offset delivery count exceeded the threshold.",
    };
    [
        RecordHeader::new("__dlq.errors.topic", origin.topic.to_owned()),
        RecordHeader::new("__dlq.errors.partition", origin.partition.to_string()),
        RecordHeader::new("__dlq.errors.offset", offset.to_string()),
        RecordHeader::new("__dlq.errors.group", origin.group_id.to_owned()),
        RecordHeader::new("__dlq.errors.delivery.count", record.delivery_count.to_string()),
        RecordHeader::new("__dlq.errors.message", message),
    ]
}

/// The records of one batch, for offsets that are asked for in ascending order.
#[derive(Default)]
struct Originals {
    records: BTreeMap<i64, Record>,
    end_offset: i64,
}

impl Originals {
    fn take(&mut self, log: &dyn RecordSource, offset: i64) -> Result<Option<Record>, ErrorCode> {
        if offset >= self.end_offset && offset >= log.start_offset() {
            // The high watermark of a new leader may be behind that of the last one.
            if offset >= log.end_offset(false) {
                return Err(ErrorCode::OffsetNotAvailable);
            }
            let range = LogRange {
                first_offset: offset,
                end_offset: offset + 1,
                max_bytes: 0,
                is_read_committed: false,
            };
            self.records.clear();
            if let Some(Ok(batch)) = batches(log.read(range)?.bytes).next() {
                self.end_offset = batch.header.next_offset();
                let records = batch.records(RecordLimits::default()).flatten();
                self.records.extend(records.map(|record| (record.offset, record)));
            }
        }
        Ok(self.records.remove(&offset))
    }
}
