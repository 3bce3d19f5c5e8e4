//! Completes a new leader's log from the bucket, if it lacks only a little. Otherwise it would give
//! up all its records for those in the bucket, or keep a hole that the bucket can fill.

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::record_batch::batches;

use super::Assembled;
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::format::piece::EpochStart;
use crate::reader::{RemoteRead, RemoteReader};
use crate::rules::{self, LocalLog};

/// All is in memory, with its checksums compared, before the log is touched.
const BYTES_MAX: u64 = 64 << 20;
const CACHE_BYTES: u64 = 16 << 20;

/// What replaces a log's records from an offset on.
#[derive(Debug)]
pub struct Refill {
    pub from: i64,
    pub batches: Vec<Bytes>,
}

/// `lost_from` is the first offset that the log has lost.
pub(super) fn wanted_from(
    manifest: &Manifest,
    log: &LocalLog,
    epochs: &[EpochStart],
    lost_from: Option<i64>,
) -> Option<i64> {
    let agreed = rules::agreed_until(manifest, log, epochs);
    let wins = rules::bucket_wins(&manifest.pointer(""), log, epochs);
    let from = match lost_from {
        Some(lost) if wins || agreed == log.end => lost.min(agreed).max(manifest.start_offset),
        // Without a common record, nothing shows that the earlier ones are the same.
        None if wins && agreed > log.start.max(manifest.start_offset) => agreed,
        _ => return None,
    };
    // The log may have values whose tombstones the bucket has dropped.
    (from >= manifest.cleaned_offset || from == manifest.start_offset).then_some(from)
}

/// `None` if that is too much, or the bucket lacks some of it.
pub(super) async fn read(
    bucket: &Arc<Bucket>,
    found: &Assembled,
    from: i64,
) -> Result<Option<Refill>, BucketError> {
    let manifest = &found.manifest;
    let bytes: u64 = manifest.extents_from(from).iter().map(|extent| extent.bytes).sum();
    if bytes == 0 || bytes > BYTES_MAX || found.lost.iter().any(|lost| lost.end > from) {
        return Ok(None);
    }
    let reader = RemoteReader::new(bucket.clone(), CACHE_BYTES);
    let mut chunks = Vec::new();
    let mut offset = from;
    while offset < manifest.end_offset {
        let chunk = match reader.read(manifest, RemoteRead::at(offset)).await {
            Err(error) if error.is_loss() => return Ok(None),
            chunk => chunk?,
        };
        if chunk.batches.is_empty() {
            return Ok(None);
        }
        offset = chunk.next_offset;
        chunks.push(chunk.batches);
    }
    // A start may lie inside of a batch.
    let first = chunks.first().and_then(|chunk| batches(chunk.clone()).flatten().next());
    Ok(first.map(|first| Refill { from: from.min(first.header.base_offset), batches: chunks }))
}
