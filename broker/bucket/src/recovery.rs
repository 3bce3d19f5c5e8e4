//! Finds all that the bucket has of a partition, for a restore or an unclean leader. A copy of a
//! bucket may lack any of its newest objects, so nothing is taken on a manifest's word: a missing
//! extent is read from another copy of its records, and tails and pieces continue the end.

mod copies;
pub(crate) mod gaps;
pub mod refill;
pub mod salvage;

use std::ops::Range;

use self::copies::{Copies, Overlaps};
use crate::archiver::writer::{manifest_names, manifests_among};
use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::format::manifest::{Extent, Manifest};
use crate::format::tail::TailEntry;
use crate::names::{PartitionKey, Rank};
use crate::reader::{check_size, load_manifest_with_holes};
use crate::store::{Call, Listed};
use crate::tails::{self, Promise, Tail};

/// A running leader may replace the manifest, and delete its objects, during an attempt.
const ATTEMPTS_MAX: usize = 3;

/// All that the bucket has of a partition.
#[derive(Clone, Debug)]
pub struct Assembled {
    /// With the pieces that continue it.
    pub manifest: Manifest,
    /// Where it ended without them.
    stored_end_offset: i64,
    /// Of the newest manifest, readable or not.
    newest: Option<Rank>,
    /// The highest leader epoch or generation that has written something.
    pub last_epoch: i32,
    pub known_end_offset: i64,
    /// The offsets that no object has. Their extents name a missing object, or none.
    pub lost: Vec<Range<i64>>,
    /// What is wrong with manifests that were passed over.
    pub damage: Vec<String>,
}

impl Assembled {
    pub fn is_whole(&self) -> bool {
        self.lost.is_empty() && self.damage.is_empty()
    }

    /// Leaves out the records that were deleted.
    pub(crate) fn advance_start(&mut self, offset: i64) {
        self.manifest.advance_start(offset);
        self.known_end_offset = self.known_end_offset.max(offset);
        self.lost.retain(|lost| lost.end > offset);
        self.lost.iter_mut().for_each(|lost| lost.start = lost.start.max(offset));
    }

    fn note_lost(&mut self, offsets: Range<i64>) {
        match self.lost.last_mut() {
            Some(last) if last.end == offsets.start => last.end = offsets.end,
            _ => self.lost.push(offsets),
        }
    }

    /// How many offsets it lacks before `end_offset`.
    fn lacks_before(&self, end_offset: i64) -> i64 {
        let inside: i64 = self.lost.iter().map(|lost| lost.end - lost.start).sum();
        inside + (end_offset - self.manifest.end_offset).max(0)
    }
}

/// The tails must have been read before: one is deleted only after a manifest has its records.
pub async fn assemble(
    bucket: &Bucket,
    key: PartitionKey,
    pieces: &[(&Tail, &TailEntry)],
    promise: Option<&Promise>,
) -> Result<Assembled, BucketError> {
    let mut attempts = 0;
    loop {
        let listed = bucket.list(&key.prefix()).await?;
        let found = Search { bucket, key, pieces, promise, listed: &listed }.run().await?;
        attempts += 1;
        if found.is_whole() || attempts == ATTEMPTS_MAX {
            return Ok(found);
        }
        let newest = manifest_names(bucket, key).await?.pop();
        if newest.as_deref().and_then(Rank::of) == found.newest {
            return Ok(found);
        }
    }
}

struct Search<'a> {
    bucket: &'a Bucket,
    key: PartitionKey,
    pieces: &'a [(&'a Tail, &'a TailEntry)],
    promise: Option<&'a Promise>,
    /// The partition's own objects, sorted.
    listed: &'a [Listed],
}

impl Search<'_> {
    async fn run(&self) -> Result<Assembled, BucketError> {
        let mut names = manifests_among(self.key, self.listed);
        let newest = names.last().and_then(|name| Rank::of(name));
        let mut damage = Vec::new();
        let stored = self.pop_readable(&mut names, &mut damage).await?;
        let (manifest, rank) = stored.unwrap_or((Manifest::empty(self.key, 0), Rank::default()));
        let mut best = self.complete(manifest, rank).await?;
        // A compacted log is uploaded again as a whole, and the copy before may be complete.
        while best.lost.first().is_some_and(|lost| lost.start < best.manifest.cleaned_offset)
            && let Some((mut older, rank)) = self.pop_readable(&mut names, &mut Vec::new()).await?
            && older.unclean_epoch == best.manifest.unclean_epoch
        {
            if older.rewritten_at_ms != best.manifest.rewritten_at_ms {
                older.advance_start(best.manifest.start_offset);
                let mut other = self.complete(older, rank).await?;
                let end = best.known_end_offset.max(other.known_end_offset);
                if other.lacks_before(end) < best.lacks_before(end) {
                    other.known_end_offset = end;
                    best = other;
                }
                break;
            }
        }
        let ranks = self.listed.iter().filter_map(|object| Rank::of(&object.key));
        let of_tails = self.pieces.iter().map(|(_, entry)| entry.leader_epoch);
        let last_epoch = ranks.map(|rank| rank.generation).chain(of_tails).fold(-1, i32::max);
        Ok(Assembled { newest, last_epoch, damage, ..best })
    }

    async fn pop_readable(
        &self,
        names: &mut Vec<String>,
        damage: &mut Vec<String>,
    ) -> Result<Option<(Manifest, Rank)>, BucketError> {
        while let Some(name) = names.pop() {
            match load_manifest_with_holes(self.bucket, self.key, &name).await {
                Ok((found, _)) => return Ok(Some((found, Rank::of(&name).unwrap_or_default()))),
                Err(error) if error.is_loss() => damage.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn complete(&self, mut manifest: Manifest, rank: Rank) -> Result<Assembled, BucketError> {
        let mut copies = Copies::new(self.bucket, &manifest, self.listed, self.pieces);
        let stored_end_offset = manifest.end_offset;
        let mut epoch_min = tails::unclean_epoch(&manifest, self.pieces);
        let mut generation_min = epoch_min;
        if rank.generation > manifest.leader_epoch {
            // Epochs have gone back, so they say nothing about the names of earlier objects.
            generation_min = generation_min.max(rank.generation);
        }
        // Objects are uploaded side by side, so one may arrive without those before it. That is no
        // gap, and counts as not uploaded, unless the bucket is known to have had more.
        let promised = self.promise.map_or(0, |promise| promise.due_end(&manifest));
        let due_end = tails::extend(&mut manifest, self.pieces).max(promised);
        let has_only_pieces = rank == Rank::default() && self.promise.is_none();
        let mut found = Assembled {
            manifest,
            stored_end_offset,
            newest: None,
            last_epoch: -1,
            known_end_offset: 0,
            lost: Vec::new(),
            damage: Vec::new(),
        };
        self.mend(&mut found, &mut copies).await?;
        loop {
            let end = found.manifest.end_offset;
            // No writer of an earlier epoch can have had what follows the last record.
            epoch_min = epoch_min.max(found.manifest.epoch_at(end).unwrap_or(-1));
            copies.keep_from(epoch_min, generation_min.max(epoch_min));
            let continues = |copy: &copies::PieceCopy| copy.continues(&found.manifest);
            if let Some(copy) = copies.find(end, end < due_end, &continues).await? {
                found.manifest.push(&copy.object, copy.position, &copy.piece, copy.written_at_ms);
            } else if let Some(next) = copies.next_start(end)
                && (next < due_end || has_only_pieces)
            {
                found.manifest.push_gap(next);
                found.note_lost(end..next);
            } else {
                found.known_end_offset = end.max(due_end);
                return Ok(found);
            }
        }
    }

    /// The places of the extents whose objects are missing or too short.
    async fn missing(&self, manifest: &Manifest) -> Result<Vec<usize>, BucketError> {
        let mut jobs: Vec<Call<'_, Option<usize>>> = Vec::new();
        for (place, extent) in manifest.extents.iter().enumerate() {
            let size = tails::size_of(self.pieces, self.listed, &extent.object);
            if extent.is_gap() {
                jobs.push(Box::pin(std::future::ready(Ok(Some(place)))));
            } else if size < Some(extent.end_position()) {
                // It may be newer than the listing.
                jobs.push(Box::pin(async move {
                    match check_size(self.bucket, extent).await {
                        Err(error) if error.is_loss() => Ok(Some(place)),
                        checked => checked.map(|()| None),
                    }
                }));
            }
        }
        Ok(try_each(jobs).await?.into_iter().flatten().collect())
    }

    /// Reads missing extents from other copies, as far as there are any.
    async fn mend(
        &self,
        found: &mut Assembled,
        copies: &mut Copies<'_>,
    ) -> Result<(), BucketError> {
        let missing = self.missing(&found.manifest).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let unclean_epoch = tails::unclean_epoch(&found.manifest, self.pieces);
        let mut own = Overlaps::new(self.bucket, &found.manifest, self.listed);
        for (place, extent) in std::mem::take(&mut found.manifest.extents).into_iter().enumerate() {
            if missing.binary_search(&place).is_err() {
                found.manifest.extents.push(extent);
                continue;
            }
            found.manifest.pages.retain(|page| page.end_offset < extent.end_offset);
            let mut base_offset = extent.base_offset.max(found.manifest.start_offset);
            while base_offset < extent.end_offset {
                let rest = Extent { base_offset, ..extent.clone() };
                let fits = |copy: &copies::PieceCopy| {
                    copy.replaces(&found.manifest, &rest)
                        && !copy.may_have_other_outcomes(&rest, unclean_epoch)
                };
                let copy = match copies.find(base_offset, true, &fits).await? {
                    None => own.find(base_offset, &fits).await?,
                    copy => copy,
                };
                let part = if let Some(copy) = copy {
                    copy.extent_for(&rest)
                } else {
                    let next = [copies.next_start(base_offset), own.next_start(base_offset)];
                    let end_offset = next.into_iter().flatten().fold(rest.end_offset, i64::min);
                    found.note_lost(base_offset..end_offset);
                    Extent { end_offset, ..rest }
                };
                base_offset = part.end_offset;
                found.manifest.extents.push(part);
            }
        }
        Ok(())
    }
}
