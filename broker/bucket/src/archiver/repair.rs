//! Gives extents new objects: from the log if theirs are lost, and as copies if they lie in tails.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::record_batch::batches;
use tracing::warn;

use super::writer::ManifestWriter;
use super::{LedLog, read_piece};
use crate::bucket::{Bucket, each};
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::limits::OBJECTS_PER_COMMIT_MAX;
use crate::names::TAILS;
use crate::reader::load_piece;
use crate::store::Call;

/// Uploads the extents of `lost` objects again, as far as they lie in `local`. Returns whether more
/// are left.
pub(super) async fn upload_again(
    bucket: &Bucket,
    writer: &mut ManifestWriter,
    log: &dyn LedLog,
    local: Range<i64>,
    manifest: &mut Manifest,
    lost: &BTreeSet<String>,
) -> Result<bool, BucketError> {
    let mut count = 0;
    for place in 0..manifest.extents.len() {
        let extent = &manifest.extents[place];
        let (base_offset, end_offset) =
            (extent.base_offset.max(manifest.start_offset), extent.end_offset);
        if !lost.contains(&extent.object) || base_offset < local.start || end_offset > local.end {
            continue;
        }
        if count == OBJECTS_PER_COMMIT_MAX {
            return Ok(true);
        }
        warn!(object = extent.object, "an object is missing or too short: uploading it again");
        let (piece, content) = read_piece(log, base_offset..end_offset, u64::MAX).await?.finish();
        if piece.end_offset < end_offset {
            return Err(BucketError::Outdated);
        }
        let object = writer.piece_key(base_offset);
        bucket.put(&object, content).await?;
        let (index_bytes, bytes) = (piece.index_bytes, piece.bytes);
        let new = Extent { object, position: 0, index_bytes, bytes, base_offset, ..*extent };
        manifest.replace(place, new);
        count += 1;
    }
    Ok(false)
}

/// Copies pieces that a restore has found in tails to one object of the partition. A tail holds the
/// records of other topics too, which must not stay for as long as these. Adds the tails that
/// cannot be read to `lost`. Returns whether more are left.
pub(super) async fn leave_tails(
    bucket: &Bucket,
    writer: &mut ManifestWriter,
    manifest: &mut Manifest,
    object_bytes: u64,
    lost: &mut BTreeSet<String>,
) -> Result<bool, BucketError> {
    let mut places: Vec<usize> = (0..manifest.extents.len()).collect();
    places.retain(|place| manifest.extents[*place].object.starts_with(TAILS));
    while !places.is_empty() {
        let count = places.len();
        let damaged = copy_extents(bucket, writer, manifest, &mut places, object_bytes).await?;
        let has_copied = damaged.len() < count - places.len();
        lost.extend(damaged);
        if has_copied {
            break;
        }
    }
    Ok(!places.is_empty())
}

/// Takes as many of the first `places` as fill an object, and copies their extents to it. Returns
/// the objects of those that cannot be read.
pub(crate) async fn copy_extents(
    bucket: &Bucket,
    writer: &mut ManifestWriter,
    manifest: &mut Manifest,
    places: &mut Vec<usize>,
    object_bytes: u64,
) -> Result<Vec<String>, BucketError> {
    let mut jobs: Vec<Call<'_, Bytes>> = Vec::new();
    let mut bytes = 0;
    while bytes < object_bytes
        && let Some(place) = places.get(jobs.len())
    {
        let extent = &manifest.extents[*place];
        bytes += extent.index_bytes + extent.bytes;
        jobs.push(Box::pin(load_piece(bucket, extent)));
    }
    let loaded = each(jobs).await;
    let (mut pieces, mut damaged) = (Vec::new(), Vec::new());
    for (place, piece) in places.drain(..loaded.len()).zip(loaded) {
        match piece {
            Err(error) if error.is_loss() => damaged.push(manifest.extents[place].object.clone()),
            piece => {
                let piece = piece?;
                pieces.push((first_offset(&manifest.extents[place], &piece), place, piece));
            }
        }
    }
    // A recovery finds an object by the offset in its name, and takes it for the first piece's.
    pieces.sort_by_key(|(first, ..)| *first);
    let Some(&(first, ..)) = pieces.first() else { return Ok(damaged) };
    let (mut content, mut moved) = (Vec::new(), Vec::new());
    for (_, place, piece) in pieces {
        moved.push((place, content.len() as u64));
        content.extend_from_slice(&piece);
    }
    let object = writer.piece_key(first);
    bucket.put(&object, content.into()).await?;
    for (place, position) in moved {
        let new = Extent { object: object.clone(), position, ..manifest.extents[place] };
        manifest.replace(place, new);
    }
    Ok(damaged)
}

/// Where the piece of an extent begins, which may be before the extent.
fn first_offset(extent: &Extent, piece: &Bytes) -> i64 {
    let first = batches(piece.slice(extent.index_bytes as usize..)).flatten().next();
    first.map_or(i64::MAX, |batch| batch.header.base_offset).min(extent.base_offset)
}
