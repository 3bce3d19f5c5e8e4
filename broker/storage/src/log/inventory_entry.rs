//! A log as its directory's inventory lists it.

use std::sync::Arc;

use ottla_common::types::TopicPartition;

use super::Log;
use super::damage::start_before_losses;
use crate::dir::inventory::{KnownLog, KnownSegment};
use crate::segment::Segment;
use crate::segment::aborted_index::checksum_before;

/// What the next start is to find of a log.
pub(crate) fn entry_of(log: &Log) -> (&TopicPartition, KnownLog) {
    let (offsets, segments) = (log.offsets(), log.segments().load_full());
    let ends = segments.iter().skip(1).map(|next| next.base_offset()).chain([offsets.end]);
    let describe = |(segment, end_offset): (&Arc<Segment>, i64)| KnownSegment {
        base_offset: segment.base_offset(),
        end_offset,
        size: segment.size(),
        fingerprint: segment.fingerprint(),
    };
    // An operator may put back the segments that are lost before the first one.
    let is_at_first = segments.first().is_some_and(|first| first.base_offset() == offsets.start);
    let lost = if is_at_first { log.damage().missing_offsets() } else { Vec::new() };
    let log_start_offset = start_before_losses(offsets.start, &lost);
    let aborted = segments.iter().filter_map(|segment| {
        let checksum =
            checksum_before(segment.state().read().aborted.entries(), offsets.recovery_point);
        Some((segment.base_offset(), checksum?))
    });
    let known = KnownLog {
        aborted: Some(aborted.collect()),
        topic_id: log.topic_id().unwrap_or_default(),
        log_start_offset,
        recovery_point: offsets.recovery_point,
        epochs_checksum: 0,
        segments: segments.iter().zip(ends).map(describe).collect(),
        snapshots: log.writer.lock().producers().snapshots().checksums(),
    };
    let epochs_checksum = known.checksum_of(log.epochs().epochs());
    (log.topic_partition(), KnownLog { epochs_checksum, ..known })
}
