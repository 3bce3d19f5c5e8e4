//! The copies of a partition's records that its manifest does not name: pieces in tails, and
//! *loose* objects, whose own manifest was never written, is missing, or has been replaced. The
//! manifest's own pieces may also begin before their extents.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use ottla_protocol::record_batch::{batches, last_gap_end};

use crate::bucket::{Bucket, try_each};
use crate::error::BucketError;
use crate::format;
use crate::format::manifest::{Extent, Manifest, epoch_at};
use crate::format::piece::{Chunk, PieceBuilder, PieceIndex, PieceSummary};
use crate::format::tail::TailEntry;
use crate::limits::REQUESTS_AT_ONCE;
use crate::names::Rank;
use crate::store::{Call, Listed};
use crate::tails::Tail;

/// A name tells where an object begins, not where it ends. So many objects before an offset are
/// looked at one by one. The others are looked at only for a record that the bucket should have.
const CANDIDATES_MAX: usize = 8;
/// Holds the index of most objects.
const FIRST_BYTES: u64 = 8 << 10;

#[derive(Clone, Debug)]
pub(super) struct PieceCopy {
    pub object: String,
    pub position: u64,
    pub piece: PieceSummary,
    pub written_at_ms: i64,
    writer: Writer,
    /// Compaction has removed some of its records, perhaps a tombstone for a value before it.
    is_cleaned: bool,
}

#[derive(Clone, Copy, Debug)]
enum Writer {
    Tail { leader_epoch: i32 },
    Loose { generation: i32 },
}

impl PieceCopy {
    pub(super) fn continues(&self, manifest: &Manifest) -> bool {
        let end = manifest.end_offset;
        let epoch = epoch_at(&self.piece.epochs, end);
        let is_safe = !self.is_cleaned || self.piece.base_offset == end;
        (is_safe || manifest.extents.is_empty())
            && (epoch.is_none() || epoch >= manifest.epoch_at(end))
    }

    /// Two records with the same offset and leader epoch are the same, from any broker.
    pub(super) fn replaces(&self, manifest: &Manifest, extent: &Extent) -> bool {
        let offsets = extent.base_offset..extent.end_offset.min(self.piece.end_offset);
        let starts = manifest.epochs.iter().chain(&self.piece.epochs).map(|start| start.offset);
        let agrees = |offset: i64| {
            let both = epoch_at(&self.piece.epochs, offset).zip(manifest.epoch_at(offset));
            !offsets.contains(&offset) || both.is_none_or(|(own, other)| own == other)
        };
        // An earlier upload may have values whose tombstones the later extents have lost. But the
        // objects of a missing page are the manifest's own.
        let is_safe =
            extent.is_gap() || (!self.is_cleaned && extent.end_offset >= manifest.cleaned_offset);
        is_safe && starts.chain([offsets.start]).all(agrees)
    }

    /// Whether an unclean election may have happened between the uploads of this copy and of the
    /// extent. It can change a transaction's outcome, and only the extent's index records that.
    pub(super) fn may_have_other_outcomes(&self, extent: &Extent, unclean_epoch: i32) -> bool {
        let (Writer::Tail { leader_epoch: own } | Writer::Loose { generation: own }) = self.writer;
        let wanted = Rank::of(&extent.object).map_or(i32::MAX, |rank| rank.generation);
        let has_transactions = !(self.piece.ended.is_empty() && self.piece.unended.is_empty());
        // A gap stands for a missing page, whose own objects may predate the election.
        has_transactions && own < wanted.min(unclean_epoch) && !extent.is_gap()
    }

    /// As much of `wanted` as it has.
    pub(super) fn extent_for(self, wanted: &Extent) -> Extent {
        let PieceSummary { index_bytes, bytes, end_offset, max_timestamp, .. } = self.piece;
        Extent {
            object: self.object,
            position: self.position,
            index_bytes,
            bytes,
            base_offset: wanted.base_offset,
            end_offset: end_offset.min(wanted.end_offset),
            max_timestamp: if max_timestamp < 0 { self.written_at_ms } else { max_timestamp },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Loose<'a> {
    base_offset: i64,
    generation: i32,
    object: &'a Listed,
}

/// To be asked for rising offsets.
pub(super) struct Copies<'a> {
    bucket: &'a Bucket,
    known: Vec<PieceCopy>,
    /// Sorted.
    unread: Vec<Loose<'a>>,
}

impl<'a> Copies<'a> {
    pub(super) fn new(
        bucket: &'a Bucket,
        manifest: &Manifest,
        listed: &'a [Listed],
        pieces: &[(&Tail, &TailEntry)],
    ) -> Self {
        let named: HashSet<&str> = manifest.objects().collect();
        let unread = sorted(listed, &|loose| !named.contains(loose.object.key.as_str()));
        let whole = pieces.iter().filter(|(tail, TailEntry { position, piece, .. })| {
            tail.name.directory_bytes + position + piece.index_bytes + piece.bytes <= tail.bytes
        });
        let known = whole.map(|(tail, entry)| PieceCopy {
            object: tail.key.clone(),
            position: tail.name.directory_bytes + entry.position,
            piece: entry.piece.clone(),
            written_at_ms: tail.name.written_at_ms,
            writer: Writer::Tail { leader_epoch: entry.leader_epoch },
            is_cleaned: false,
        });
        Self { bucket, known: known.collect(), unread }
    }

    /// Forgets those of earlier writers, whose records an unclean election may have given up.
    pub(super) fn keep_from(&mut self, epoch_min: i32, generation_min: i32) {
        self.unread.retain(|loose| loose.generation >= generation_min);
        self.known.retain(|copy| match copy.writer {
            Writer::Tail { leader_epoch } => leader_epoch >= epoch_min,
            Writer::Loose { generation } => generation >= generation_min,
        });
    }

    /// Where the first copy behind `offset` begins.
    pub(super) fn next_start(&self, offset: i64) -> Option<i64> {
        let known = self.known.iter().map(|copy| copy.piece.base_offset);
        let all = known.chain(self.unread.iter().map(|loose| loose.base_offset));
        all.filter(|start| *start > offset).min()
    }

    /// A copy that has `offset`. `is_expected`: the record counts as lost without one.
    pub(super) async fn find(
        &mut self,
        offset: i64,
        is_expected: bool,
        fits: &(dyn Fn(&PieceCopy) -> bool + Sync),
    ) -> Result<Option<PieceCopy>, BucketError> {
        // Taken from `unread`, and sorted like it.
        let mut probed = Vec::new();
        for candidates in 0.. {
            self.known.retain(|copy| copy.piece.end_offset > offset);
            let begun = self.unread.partition_point(|loose| loose.base_offset <= offset);
            let mut known = self.known.iter();
            if let Some(copy) = known.find(|copy| copy.piece.base_offset <= offset && fits(copy)) {
                // Once read, they would take the place of nearer copies at later offsets.
                self.unread.splice(begun..begun, probed);
                return Ok(Some(copy.clone()));
            }
            if probed.is_empty() {
                if begun == 0 || (candidates == CANDIDATES_MAX && !is_expected) {
                    break;
                }
                let count = if candidates < CANDIDATES_MAX { 1 } else { REQUESTS_AT_ONCE };
                let next = self.unread.drain(begun.saturating_sub(count)..begun);
                let probes = next.map(|loose| probe(self.bucket, loose, offset)).collect();
                probed.extend(try_each(probes).await?.into_iter().flatten());
            }
            let Some(loose) = probed.pop() else { continue };
            match self.read(loose).await {
                Err(error) if error.is_loss() => {}
                read => read?,
            }
        }
        Ok(None)
    }

    /// Learns the pieces of an object. That takes all its batches, since only they have the leader
    /// epochs and the producers.
    async fn read(&mut self, loose: Loose<'_>) -> Result<(), BucketError> {
        let Listed { key, bytes } = loose.object;
        let mut rest = self.bucket.get(key, Some(0..*bytes)).await?;
        let mut base_offset = Some(loose.base_offset);
        while !rest.is_empty() {
            let position = bytes - rest.len() as u64;
            let (piece, is_cleaned) = take_piece(key, &mut rest, base_offset.take())?;
            self.known.push(PieceCopy {
                object: key.clone(),
                position,
                piece,
                written_at_ms: ottla_common::clock::wall_time_ms(),
                writer: Writer::Loose { generation: loose.generation },
                is_cleaned,
            });
        }
        Ok(())
    }
}

/// What the manifest's own pieces have before their extents. What they have behind them does not
/// count: an unclean leader may have given it up, or have ended its transactions otherwise.
pub(super) struct Overlaps<'a> {
    copies: Copies<'a>,
    /// The base offset of the last extent, by object and position.
    bases: HashMap<String, HashMap<u64, i64>>,
}

impl<'a> Overlaps<'a> {
    pub(super) fn new(bucket: &'a Bucket, manifest: &Manifest, listed: &'a [Listed]) -> Self {
        let mut bases: HashMap<_, HashMap<_, _>> = HashMap::new();
        for Extent { object, position, base_offset, .. } in &manifest.extents {
            bases.entry(object.clone()).or_default().insert(*position, *base_offset);
        }
        let unread = sorted(listed, &|own| {
            let of_object = bases.get(&own.object.key);
            of_object.is_some_and(|all| all.values().any(|base| own.base_offset < *base))
        });
        Self { copies: Copies { bucket, known: Vec::new(), unread }, bases }
    }

    pub(super) fn next_start(&self, offset: i64) -> Option<i64> {
        self.copies.next_start(offset)
    }

    pub(super) async fn find(
        &mut self,
        offset: i64,
        fits: &(dyn Fn(&PieceCopy) -> bool + Sync),
    ) -> Result<Option<PieceCopy>, BucketError> {
        let base = |copy: &PieceCopy| self.bases.get(&copy.object)?.get(&copy.position).copied();
        self.copies.find(offset, true, &|copy| base(copy) > Some(offset) && fits(copy)).await
    }
}

/// Returns the object, unless it is lost or its first bytes show that it ends before `offset`.
fn probe<'a>(bucket: &'a Bucket, loose: Loose<'a>, offset: i64) -> Call<'a, Option<Loose<'a>>> {
    Box::pin(async move {
        let Listed { key, bytes } = loose.object;
        let first = match bucket.get(key, Some(0..(*bytes).clamp(1, FIRST_BYTES))).await {
            Err(error) if error.is_loss() => return Ok(None),
            first => first?,
        };
        if let Ok((PieceIndex { blocks, .. }, index_bytes)) = format::unwrap_first(key, &first)
            && let Some(last) = blocks.last()
            && last.end_offset <= offset
            && index_bytes as u64 + last.position + last.bytes == *bytes
        {
            return Ok(None);
        }
        Ok(Some(loose))
    })
}

/// The wanted objects that have records.
fn sorted<'a>(listed: &'a [Listed], is_wanted: &dyn Fn(&Loose<'_>) -> bool) -> Vec<Loose<'a>> {
    let loose = |object: &'a Listed| {
        let Rank { generation, sequence } = Rank::of(&object.key)?;
        Some(Loose { base_offset: sequence.try_into().ok()?, generation, object })
    };
    let logs = listed.iter().filter(|it| it.key.ends_with(".log"));
    let mut all: Vec<_> = logs.filter_map(loose).filter(is_wanted).collect();
    all.sort_unstable();
    all
}

/// Summarizes the first piece in `rest`, and says whether it lacks records.
fn take_piece(
    key: &str,
    rest: &mut Bytes,
    base_offset: Option<i64>,
) -> Result<(PieceSummary, bool), BucketError> {
    let (index, index_bytes): (PieceIndex, _) = format::unwrap_first(key, rest)?;
    let bytes: u64 = index.blocks.iter().map(|block| block.bytes).sum();
    let size = usize::try_from(bytes + index_bytes as u64).ok().filter(|size| *size <= rest.len());
    let size = size.ok_or_else(|| BucketError::damaged(key, "it is too short"))?;
    let content = rest.split_to(size).slice(index_bytes..);
    let first = batches(content.clone()).flatten().next().map(|batch| batch.header.base_offset);
    let Some((first, last)) = first.zip(index.blocks.last()) else { return Ok(Default::default()) };
    // An object of copied pieces that version 0.2 wrote may begin before the offset in its name.
    let base_offset = base_offset.unwrap_or(first).min(first);
    let is_cleaned = last_gap_end(content.clone(), base_offset).is_some();
    let aborted = index.aborted.iter().map(|each| (each.producer_id, each.first_offset)).collect();
    let mut piece = PieceBuilder::new(base_offset);
    let chunk = Chunk { batches: content, next_offset: last.end_offset, aborted };
    piece.add(chunk, i64::MAX).map_err(|error| BucketError::damaged(key, error))?;
    Ok((PieceSummary { index_bytes: index_bytes as u64, bytes, ..piece.summary() }, is_cleaned))
}
