//! Copies one partition to the objects of another. The source's leader keeps working meanwhile: it
//! moves records from tails to objects, uploads a compacted log again, and applies retention.

use std::sync::Arc;

use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::RemoteLog;
use ottla_protocol::record_batch::{batches, last_gap_end};
use ottla_protocol::records::RecordLimits;

use super::topic::TopicRestore;
use super::{RestoredPartition, losses_of, outcome};
use crate::archiver::writer::ManifestWriter;
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::format::manifest::Manifest;
use crate::format::piece::{Chunk, PieceBuilder};
use crate::format::tail::TailEntry;
use crate::names::PartitionKey;
use crate::reader::{RemoteRead, RemoteReader};
use crate::recovery::{Assembled, assemble, gaps};
use crate::tails::{Promise, Tail};

pub(super) struct PartitionCopy<'a> {
    pub bucket: &'a Arc<Bucket>,
    pub reader: &'a RemoteReader,
    pub wanted: &'a TopicRestore,
    pub from: PartitionKey,
    pub to: PartitionKey,
    /// The pointer's, which a trim moves before the manifest's.
    pub start_offset: i64,
    pub pieces: &'a [(&'a Tail, &'a TailEntry)],
    pub promise: Option<&'a Promise>,
}

struct Progress {
    source: Assembled,
    /// Where the copy ends.
    until: i64,
    /// Whether that is before a batch that is too late.
    is_cut: bool,
    is_compacted: bool,
}

enum Found {
    Records(Chunk),
    /// The source has none before this offset.
    GapUntil(i64),
}

impl PartitionCopy<'_> {
    pub(super) async fn run(&self) -> Result<(RemoteLog, RestoredPartition), BucketError> {
        let source = self.assemble().await?;
        let mut writer = ManifestWriter::new(self.bucket.clone(), self.to, fastrand::u64(..));
        let mut copy = Manifest::empty(self.to, source.manifest.start_offset);
        let mut lost = source.lost.clone();
        lost.retain(|lost| lost.end <= copy.start_offset);
        let until = source.manifest.end_offset;
        let mut progress = Progress { source, until, is_cut: false, is_compacted: false };
        while copy.end_offset < progress.until {
            let mut piece = PieceBuilder::new(copy.end_offset);
            let gap_end = self.fill(&mut piece, &mut progress).await?;
            writer.append(&mut copy, piece, wall_time_ms()).await?;
            if let Some(end) = gap_end {
                let gap = copy.end_offset..end.min(progress.until);
                let filler = gaps::filler(self.bucket, &copy, gap.clone()).await?;
                writer.append(&mut copy, filler, wall_time_ms()).await?;
                lost.push(gap);
            }
        }
        copy.abort_unended();
        copy.leader_epoch = copy.epochs.last().map_or(0, |last| last.epoch + 1);
        writer.stay_above(copy.leader_epoch, None);
        let name = writer.write(&mut copy).await?;
        let mut outcome = outcome(&self.wanted.name, &copy);
        if !progress.is_cut {
            // What the source has gained during the copy is not missing from it.
            let source = &mut progress.source;
            if source.known_end_offset == source.manifest.end_offset {
                source.known_end_offset = copy.end_offset;
            }
            outcome = outcome.with_losses(source, self.promise);
        } else if !progress.is_compacted {
            // The later records are not wanted. But compaction may have removed values that they
            // replaced, and some of them may have earlier timestamps.
            let earliest = self.earliest_time(&mut progress).await.ok().flatten();
            let before = earliest.map(|earliest| earliest.saturating_sub(1));
            outcome.complete_at_ms = self.wanted.until_ms.min(before);
        }
        outcome.complete_at_ms = outcome.complete_at_ms.filter(|_| lost.is_empty());
        Ok((copy.pointer(&name), RestoredPartition { gaps: lost, ..outcome }))
    }

    async fn assemble(&self) -> Result<Assembled, BucketError> {
        let mut found = assemble(self.bucket, self.from, self.pieces, self.promise).await?;
        found.advance_start(self.start_offset);
        if let Some(first) = losses_of(&self.wanted.source, &found).first()
            && !self.wanted.allow_loss
        {
            return Err(BucketError::Refused(format!("{first}. --allow-loss copies the rest")));
        }
        found.give_up_lost(self.bucket).await?;
        Ok(found)
    }

    /// Reads a piece, or as far as the next gap. Returns that gap's end.
    async fn fill(
        &self,
        piece: &mut PieceBuilder,
        progress: &mut Progress,
    ) -> Result<Option<i64>, BucketError> {
        while piece.end_offset() < progress.until && piece.bytes() < self.wanted.object_bytes {
            let chunk = match self.read(progress, piece.end_offset()).await? {
                Found::Records(chunk) => chunk,
                Found::GapUntil(end) => return Ok(Some(end)),
            };
            progress.is_compacted |= has_gap(&chunk, piece.end_offset());
            let is_late = |time: i64| self.wanted.until_ms.is_some_and(|until| time > until);
            let mut all = batches(chunk.batches.clone()).flatten();
            if let Some(late) = all.find(|batch| is_late(batch.header.max_timestamp)) {
                progress.until = late.header.base_offset.max(piece.end_offset());
                progress.is_cut = true;
            }
            piece.add(chunk, progress.until)?;
        }
        Ok(None)
    }

    /// Follows the records if their object has gone.
    async fn read(&self, progress: &mut Progress, offset: i64) -> Result<Found, BucketError> {
        loop {
            let manifest = &progress.source.manifest;
            let extent = match manifest.extents_from(offset).first() {
                _ if offset < manifest.start_offset => {
                    return Ok(Found::GapUntil(manifest.start_offset));
                }
                None => return Ok(Found::GapUntil(i64::MAX)),
                Some(gap) if gap.is_gap() => return Ok(Found::GapUntil(gap.end_offset)),
                Some(extent) => extent,
            };
            let error = match self.reader.read(manifest, RemoteRead::at(offset)).await {
                Err(error) if error.is_loss() => error,
                read => return read.map(Found::Records),
            };
            let now = self.assemble().await?;
            if now.manifest.extents_from(offset).first() == Some(extent) {
                let reason = format!("{error}. --allow-loss copies the rest");
                let gap = self.wanted.allow_loss.then_some(Found::GapUntil(extent.end_offset));
                return gap.ok_or(BucketError::Refused(reason));
            }
            if now.manifest.unclean_epoch != manifest.unclean_epoch
                && now.manifest.epoch_at(offset - 1) != manifest.epoch_at(offset - 1)
            {
                let reason = "an unclean election has changed the topic: run the command again";
                return Err(BucketError::Refused(reason.to_owned()));
            }
            // Compaction has removed values for the sake of later ones, which the copy needs then.
            if now.manifest.cleaned_offset > manifest.cleaned_offset && !progress.is_cut {
                progress.until = progress.until.max(now.manifest.end_offset);
            }
            progress.source = now;
        }
    }

    /// The smallest timestamp of the records behind the copy. `None` if some are gone.
    async fn earliest_time(&self, progress: &mut Progress) -> Result<Option<i64>, BucketError> {
        let mut earliest = i64::MAX;
        let mut offset = progress.until;
        let end = progress.source.manifest.end_offset;
        while offset < end {
            let chunk = match self.read(progress, offset).await? {
                Found::Records(chunk) if !has_gap(&chunk, offset) => chunk,
                _ => return Ok(None),
            };
            let unreadable = |error| BucketError::Refused(format!("after {offset}: {error}"));
            for batch in batches(chunk.batches).flatten().filter(|each| !each.header.is_control()) {
                let records = batch.record_buffer(RecordLimits::default()).map_err(unreadable)?;
                for record in records.views() {
                    earliest = earliest.min(record.map_err(unreadable)?.timestamp);
                }
            }
            offset = chunk.next_offset;
        }
        Ok(Some(earliest))
    }
}

/// Whether compaction has removed records from what was read at `offset`.
fn has_gap(chunk: &Chunk, offset: i64) -> bool {
    chunk.batches.is_empty() || last_gap_end(chunk.batches.clone(), offset).is_some()
}
