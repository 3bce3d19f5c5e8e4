//! What a replica does before it leads, if it was elected uncleanly or has a damaged log. Tails may
//! have committed records that neither its log nor the manifest has, and it would give their
//! offsets out again. So it first writes a manifest with them, and [`rules::bucket_wins`] decides.

use std::collections::HashSet;
use std::sync::Arc;

use ottla_common::cluster_tree::RemoteLog;
use tracing::{info, warn};

use super::refill::{self, Refill};
use super::{Assembled, assemble, gaps};
use crate::archiver::repair::copy_extents;
use crate::archiver::writer::ManifestWriter;
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest, epoch_at};
use crate::format::piece::EpochStart;
use crate::names::{PartitionKey, Rank, TAILS};
use crate::rules::{self, LocalLog};
use crate::store::Call;
use crate::tails::{Promise, TailPieces};

/// A replica that was elected, and does not lead yet.
pub struct Elected<'a> {
    pub key: PartitionKey,
    pub log: LocalLog,
    pub epochs: Vec<EpochStart>,
    /// The first offset that the log has lost.
    pub lost_from: Option<i64>,
    pub pointer: Option<&'a RemoteLog>,
    /// Fails unless the coordinators confirm the election.
    pub confirm: &'a (dyn Fn() -> Call<'a, ()> + Sync),
    pub object_bytes: u64,
}

/// To be applied in this order.
#[derive(Debug, Default)]
pub struct Salvaged {
    /// `None` if the bucket has no more than the present one names.
    pub pointer: Option<RemoteLog>,
    pub refill: Option<Refill>,
}

pub async fn salvage(
    bucket: &Arc<Bucket>,
    elected: &Elected<'_>,
    mut pieces: TailPieces<'_>,
    promise: Option<&Promise>,
) -> Result<Salvaged, BucketError> {
    let key = elected.key;
    let mut unreadable = HashSet::new();
    loop {
        let mut found = assemble(bucket, key, &pieces, promise).await?;
        if !elected.fits(&mut found) {
            return Ok(Salvaged::default());
        }
        let Elected { log, epochs, lost_from, .. } = elected;
        let refill = match refill::wanted_from(&found.manifest, log, epochs, *lost_from) {
            Some(from) => refill::read(bucket, &found, from).await?,
            None => None,
        };
        if !elected.commits(&found, refill.is_some())? {
            return Ok(Salvaged { pointer: None, refill });
        }
        let mut writer = elected.writer(bucket, found.newest).await?;
        // The controller deletes the tails, and a deposed leader its own loose objects.
        let is_borrowed = |extent: &Extent| {
            extent.object.starts_with(TAILS) || extent.end_offset > found.stored_end_offset
        };
        let mut places: Vec<usize> = (0..found.manifest.extents.len()).collect();
        places.retain(|place| {
            let extent = &found.manifest.extents[*place];
            is_borrowed(extent) && !extent.is_gap()
        });
        let manifest = &mut found.manifest;
        let count = unreadable.len();
        while !places.is_empty() {
            let damaged =
                copy_extents(bucket, &mut writer, manifest, &mut places, elected.object_bytes);
            for object in damaged.await? {
                warn!(?key, object, "cannot take records from an object that is damaged");
                pieces.retain(|(tail, _)| tail.key != object);
                unreadable.insert(object);
            }
        }
        if unreadable.len() > count {
            continue;
        }
        gaps::fill(bucket, &mut writer, manifest).await?;
        // These records are served from now on, so no log of an earlier leader may replace them.
        manifest.leader_epoch = manifest.leader_epoch.max(elected.epoch_before(manifest));
        let name = writer.write(manifest).await?;
        if !found.lost.is_empty() {
            warn!(?key, offsets = ?found.lost, "the bucket lacks records");
        }
        info!(?key, end_offset = manifest.end_offset, "took the newest records from the backup");
        return Ok(Salvaged { pointer: Some(manifest.pointer(&name)), refill });
    }
}

impl Elected<'_> {
    /// The highest leader epoch that a salvaged manifest may have. It stays one from before the
    /// election, which the log has yet to agree with.
    fn epoch_before(&self, manifest: &Manifest) -> i32 {
        let LocalLog { leader_epoch, unclean_epoch, .. } = self.log;
        if manifest.leader_epoch < unclean_epoch { unclean_epoch - 1 } else { leader_epoch - 1 }
    }

    /// Fits what was found to the pointer and the election. Returns whether it is of any use.
    fn fits(&self, found: &mut Assembled) -> bool {
        let Self { log, epochs, pointer, .. } = self;
        found.advance_start(pointer.map_or(0, |pointer| pointer.start_offset));
        let manifest = &mut found.manifest;
        let written_in = found.last_epoch.min(self.epoch_before(manifest));
        manifest.leader_epoch = manifest.leader_epoch.max(written_in);
        let last_epoch = epoch_at(epochs, log.end - 1).filter(|_| log.start < log.end);
        // An earlier unclean leader has given those records up, and has taken others.
        let has_moved_on = last_epoch > Some(manifest.leader_epoch)
            && rules::agreed_until(manifest, log, epochs) < manifest.end_offset;
        !has_moved_on && manifest.end_offset >= pointer.map_or(0, |pointer| pointer.end_offset)
    }

    /// A manifest must not make the log give up records that only it has.
    fn commits(&self, found: &Assembled, is_refilled: bool) -> Result<bool, BucketError> {
        let Self { log, epochs, pointer, .. } = self;
        let manifest = &found.manifest;
        let known = pointer.map_or(0..0, |pointer| pointer.start_offset..pointer.end_offset);
        let has_news = manifest.end_offset > known.end
            || manifest.start_offset > known.start
            || manifest.uses_tails();
        let mut lost = found.lost.iter();
        let only_local = lost.find(|lost| lost.start.max(log.start) < lost.end.min(log.end));
        match only_local {
            None => Ok(has_news),
            // The leader uploads a missing object again, but not a gap.
            Some(_) if is_refilled && !manifest.extents.iter().any(Extent::is_gap) => Ok(has_news),
            Some(_) if is_refilled || !rules::bucket_wins(&manifest.pointer(""), log, epochs) => {
                Ok(false)
            }
            Some(lost) => Err(BucketError::Refused(format!(
                "the bucket has newer records than the log, but lacks the offsets {} to {}, of \
                 which the log has some. Put the objects back, or copy the bucket's records with \
                 \"ottla bucket restore-topic --allow-loss\"",
                lost.start,
                lost.end - 1
            ))),
        }
    }

    async fn writer(
        &self,
        bucket: &Arc<Bucket>,
        newest: Option<Rank>,
    ) -> Result<ManifestWriter, BucketError> {
        let pointed = self.pointer.and_then(|pointer| Rank::of(pointer.manifest.as_ref()?));
        let highest = newest.max(pointed).unwrap_or_default();
        let mut writer = ManifestWriter::new(bucket.clone(), self.key, fastrand::u64(..));
        writer.succeed(highest, self.log.leader_epoch, self.confirm).await?;
        Ok(writer)
    }
}
