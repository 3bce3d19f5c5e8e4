//! Fetches back the records that a replica has only in the bucket although its topic is not tiered:
//! after a restore, or when tiering was switched off. The newest come first, so the log stays in
//! one piece and serves all the while.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_bucket::error::BucketError;
use ottla_bucket::reader::RemoteRead;
use ottla_common::{panics, tasks};
use ottla_protocol::record_batch::batches;
use ottla_storage::log::tier::{EarlierRecords, ProducerSeed};

use super::eviction::spare_bytes;
use crate::replication::partition::Partition;

/// About the size of the segments that are made.
const SEGMENT_BYTES: u64 = 32 << 20;
/// The indexes of a segment hold offsets below 2^31, relative to its first.
const SEGMENT_OFFSETS_MAX: i64 = 1 << 30;

pub(super) fn is_wanted(partition: &Partition) -> bool {
    partition.log().has_remote_part()
        && !partition.log().tiering().is_enabled
        // Until the leader has noticed the change, the records may be about to be deleted.
        && partition.log().pointer().is_some_and(|pointer| !pointer.is_tiered)
}

/// Puts one segment before the log. Returns whether it has.
pub(super) async fn step(partition: &Arc<Partition>) -> Result<bool, BucketError> {
    if !is_wanted(partition) || partition.log().is_stalled() {
        return Ok(false);
    }
    let (manifest, figures) =
        (partition.remote_part().manifest().await?, partition.log().figures());
    let (end_offset, mut bytes) = (figures.offsets.start, 0);
    let mut base_offset = end_offset;
    for extent in manifest.extents.iter().rev().filter(|extent| extent.base_offset < end_offset) {
        if bytes >= SEGMENT_BYTES {
            break;
        }
        (base_offset, bytes) = (extent.base_offset, bytes + extent.bytes);
    }
    if tasks::block_in_place(|| spare_bytes(&figures.dir)).is_some_and(|spare| spare <= bytes) {
        let dir = figures.dir.path().display();
        return Err(BucketError::Refused(format!("the disk of {dir} is nearly full: make room")));
    }
    let start = partition.log().log_start_offset();
    let base_offset = base_offset.max(start).max(end_offset - SEGMENT_OFFSETS_MAX);
    if base_offset >= end_offset || manifest.end_offset < end_offset {
        return Err(BucketError::Outdated);
    }
    let (mut content, mut headers, mut aborted) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut offset = base_offset;
    while offset < end_offset {
        let chunk = partition.remote_part().read_remote(RemoteRead::at(offset)).await?;
        for batch in
            batches(chunk.batches).flatten().take_while(|it| it.header.base_offset < end_offset)
        {
            content.extend_from_slice(&batch.bytes);
            headers.push(batch.header);
        }
        aborted.extend(chunk.aborted);
        offset = chunk.next_offset.max(offset + 1);
    }
    // A segment that is not the log's first begins with a whole batch.
    let first = headers.first().map_or(base_offset, |header| header.base_offset);
    let base_offset = base_offset.min(first).max(start);
    let mut producers = ProducerSeed::default();
    for (producer_id, first_offset) in aborted.into_iter().filter(|(_, begun)| *begun < first) {
        let next = headers.iter().find(|header| header.producer_id == producer_id);
        producers.add_open(producer_id, next.map_or(0, |it| it.producer_epoch), first_offset);
    }
    let records = EarlierRecords { base_offset, end_offset, batches: content.into(), producers };
    let partition = partition.clone();
    let prepended = tasks::spawn_blocking(move || partition.log().tier().prepend(records)).await;
    let prepended = panics::propagate(prepended).ok_or(BucketError::Outdated)?;
    prepended.map_err(|error| BucketError::Unavailable(error.to_string()))
}
