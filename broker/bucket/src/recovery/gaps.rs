//! Gives up the offsets that no object has, and keeps the records on both sides of them. A *gap* is
//! stored as an empty batch, behind markers for the transactions whose own may have been in it.

use std::ops::Range;
use std::sync::Arc;

use ottla_common::cluster_tree::UnendedTransaction;
use ottla_protocol::record_batch::BatchError;
use ottla_protocol::records::{BatchBuilder, BatchOptions, EndTransactionMarker};

use super::Assembled;
use crate::archiver::writer::ManifestWriter;
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::format::piece::{Chunk, PieceBuilder};
use crate::reader::{RemoteRead, RemoteReader};

/// How far open transactions are sought before a gap. Each piece names all aborted ones, so one
/// that is missed was committed.
const SEARCH_BYTES: u64 = 16 << 20;
const SEARCH_EXTENTS: usize = 64;
/// The offsets of a batch are 32 bits wide, relative to its segment's first.
const BATCH_OFFSETS_MAX: i64 = 1 << 29;

impl Assembled {
    /// Makes the manifest start and end where the records do, with gaps for those in between.
    pub async fn give_up_lost(&mut self, bucket: &Arc<Bucket>) -> Result<(), BucketError> {
        let manifest = &mut self.manifest;
        for lost in &self.lost {
            if lost.end == manifest.end_offset {
                manifest.truncate(lost.start);
                manifest.unended = open_before(bucket, manifest, lost.start).await?;
            } else if lost.start == manifest.start_offset {
                manifest.advance_start(lost.end);
            } else {
                let place = |offset| manifest.extents.len() - manifest.extents_from(offset).len();
                let places = place(lost.start)..place(lost.end);
                manifest.extents.splice(places, [Extent::gap(lost.clone())]);
            }
        }
        Ok(())
    }
}

async fn open_before(
    bucket: &Arc<Bucket>,
    manifest: &Manifest,
    offset: i64,
) -> Result<Vec<UnendedTransaction>, BucketError> {
    let before = manifest.extents.len() - manifest.extents_from(offset).len();
    let mut from = offset;
    let mut bytes = 0;
    for extent in manifest.extents[..before].iter().rev().take(SEARCH_EXTENTS) {
        if extent.is_gap() || bytes >= SEARCH_BYTES {
            break;
        }
        from = extent.base_offset.max(manifest.start_offset);
        bytes += extent.bytes;
    }
    let reader = RemoteReader::new(bucket.clone(), SEARCH_BYTES);
    let mut piece = PieceBuilder::new(from);
    while piece.end_offset() < offset {
        match reader.read(manifest, RemoteRead::at(piece.end_offset())).await {
            Err(error) if error.is_loss() => {
                let damaged = manifest.extents_from(piece.end_offset()).first();
                piece = PieceBuilder::new(damaged.map_or(offset, |extent| extent.end_offset));
            }
            chunk => piece.add(chunk?, offset)?,
        }
    }
    Ok(piece.open_transactions())
}

/// The piece that stands for lost `offsets` of a manifest, or for those right behind its end.
pub(crate) async fn filler(
    bucket: &Arc<Bucket>,
    manifest: &Manifest,
    offsets: Range<i64>,
) -> Result<PieceBuilder, BucketError> {
    let mut open = open_before(bucket, manifest, offsets.start).await?;
    let mut piece = PieceBuilder::new(offsets.start);
    let refused = |error: BatchError| BucketError::Refused(error.to_string());
    while piece.end_offset() < offsets.end {
        let base_offset = piece.end_offset();
        let partition_leader_epoch = manifest.epoch_at(base_offset).unwrap_or(-1);
        let mut options =
            BatchOptions { base_offset, partition_leader_epoch, ..Default::default() };
        let mut chunk = Chunk::default();
        if let Some(ended) = open.pop() {
            options.producer_id = ended.producer_id;
            options.producer_epoch = ended.producer_epoch;
            let marker = EndTransactionMarker { commit: !ended.is_aborted, coordinator_epoch: 0 };
            chunk.batches = marker.batch(options, 0).map_err(refused)?;
            chunk
                .aborted
                .extend(ended.is_aborted.then_some((ended.producer_id, ended.first_offset)));
        } else {
            let mut batch = BatchBuilder::new(options);
            let last = offsets.end.min(base_offset + BATCH_OFFSETS_MAX) - 1;
            batch.set_last_offset(last).map_err(refused)?;
            chunk.batches = batch.build().map_err(refused)?;
        }
        piece.add(chunk, offsets.end)?;
    }
    Ok(piece)
}

/// Gives each gap an object, before the manifest is written.
pub(crate) async fn fill(
    bucket: &Arc<Bucket>,
    writer: &mut ManifestWriter,
    manifest: &mut Manifest,
) -> Result<(), BucketError> {
    while let Some(place) = manifest.extents.iter().position(Extent::is_gap) {
        let gap = manifest.extents[place].clone();
        let (piece, content) =
            filler(bucket, manifest, gap.base_offset..gap.end_offset).await?.finish();
        let object = writer.piece_key(gap.base_offset);
        bucket.put(&object, content).await?;
        let filled = Extent { object, index_bytes: piece.index_bytes, bytes: piece.bytes, ..gap };
        manifest.replace(place, filled);
    }
    Ok(())
}
