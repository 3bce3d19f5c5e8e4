//! Reads records from the bucket, through a cache in memory and with read-ahead.
//!
//! All downloads are tasks of their own. So a caller that must not wait polls a read once, drops
//! it, and finds the records in the cache later.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_protocol::crc32c;
use ottla_protocol::record_batch::{BatchError, RecordBatch, batches};
use ottla_protocol::records::RecordLimits;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::bucket::{Bucket, each};
use crate::cache::{Cache, CacheKey};
use crate::error::BucketError;
use crate::format;
use crate::format::manifest::{Extent, Manifest};
use crate::format::piece::{Block, Chunk, PieceIndex};
use crate::limits::{BLOCK_BYTES, DOWNLOADS_MAX, READ_AHEAD_BLOCKS_MAX, RUN_BLOCKS};
use crate::names::PartitionKey;
use crate::store::Call;

/// A partition that is not read for so long loses its share of the read-ahead.
const STREAM_IDLE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub struct RemoteRead {
    pub offset: i64,
    /// The read ends with the batch that holds the offset before this one, or else the next batch.
    pub end_offset: i64,
    pub max_bytes: usize,
    pub min_one_batch: bool,
    /// False if the read only loads the cache for another.
    pub consumes: bool,
}

impl RemoteRead {
    /// The rest of the block with this offset.
    pub fn at(offset: i64) -> Self {
        let (end_offset, max_bytes) = (i64::MAX, usize::MAX);
        Self { offset, end_offset, max_bytes, min_one_batch: true, consumes: true }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    pub offset: i64,
    pub timestamp: i64,
    pub leader_epoch: i32,
}

/// Reads a manifest with its pages, and checks that it is whole and of this partition.
pub async fn load_manifest(
    bucket: &Bucket,
    key: PartitionKey,
    name: &str,
) -> Result<Manifest, BucketError> {
    let (manifest, loss) = load_manifest_with_holes(bucket, key, name).await?;
    loss.map_or(Ok(manifest), Err)
}

/// Has a gap for each page that is lost, and returns what is wrong with the first.
pub(crate) async fn load_manifest_with_holes(
    bucket: &Bucket,
    key: PartitionKey,
    name: &str,
) -> Result<(Manifest, Option<BucketError>), BucketError> {
    let object = key.manifest(name);
    let mut manifest: Manifest = bucket.load(&object, None).await?;
    if manifest.key() != key {
        return Err(BucketError::damaged(&object, "it describes another partition"));
    }
    let mut jobs: Vec<Call<'_, Vec<Extent>>> = Vec::new();
    for page in &manifest.pages {
        jobs.push(Box::pin(bucket.load(&page.object, None)));
    }
    let mut extents: Vec<Extent> = Vec::new();
    let mut loss = None;
    for (loaded, page) in each(jobs).await.into_iter().zip(&manifest.pages) {
        match loaded {
            Err(error) if error.is_loss() => {
                let from = extents.last().map_or(manifest.start_offset, |last| last.end_offset);
                extents.push(Extent::gap(from..page.end_offset));
                loss.get_or_insert(error);
            }
            loaded => extents.extend(loaded?),
        }
    }
    extents.retain(|extent| extent.end_offset > manifest.start_offset);
    extents.append(&mut manifest.extents);
    manifest.extents = extents;
    manifest.flaw().map_or(Ok((manifest, loss)), |flaw| Err(BucketError::damaged(&object, flaw)))
}

/// Fails unless the extent's object is there, and long enough.
pub(crate) async fn check_size(bucket: &Bucket, extent: &Extent) -> Result<(), BucketError> {
    let end = extent.end_position();
    bucket.get(&extent.object, Some(end.saturating_sub(1)..end)).await.map(drop)
}

pub(crate) async fn load_index(bucket: &Bucket, of: &Extent) -> Result<PieceIndex, BucketError> {
    if of.is_gap() {
        return Ok(PieceIndex::default());
    }
    bucket.load(&of.object, Some(of.position..of.position + of.index_bytes)).await
}

pub(crate) async fn load_block(
    bucket: &Bucket,
    extent: &Extent,
    block: Block,
) -> Result<Bytes, BucketError> {
    let (object, position) = block_key(extent, &block);
    let bytes = bucket.get(&object, Some(position..position + block.bytes)).await?;
    check_block(extent, &block, &bytes).map(|()| bytes)
}

/// An extent's index and all its blocks, in one request.
pub(crate) async fn load_piece(bucket: &Bucket, extent: &Extent) -> Result<Bytes, BucketError> {
    let piece = bucket.get(&extent.object, Some(extent.position..extent.end_position())).await?;
    let index: PieceIndex = format::unwrap(&extent.object, part_of(&piece, 0, extent.index_bytes))?;
    for block in &index.blocks {
        check_block(
            extent,
            block,
            part_of(&piece, extent.index_bytes + block.position, block.bytes),
        )?;
    }
    Ok(piece)
}

/// Empty if `all` is too short.
fn part_of(all: &[u8], from: u64, bytes: u64) -> &[u8] {
    let range = usize::try_from(from).ok().zip(usize::try_from(from + bytes).ok());
    range.and_then(|(from, end)| all.get(from..end)).unwrap_or_default()
}

fn check_block(extent: &Extent, block: &Block, bytes: &[u8]) -> Result<(), BucketError> {
    if crc32c::checksum(bytes) == block.crc {
        return Ok(());
    }
    let (object, position) = block_key(extent, block);
    Err(BucketError::damaged(&object, format!("wrong checksum at byte {position}")))
}

fn block_key(extent: &Extent, block: &Block) -> CacheKey {
    (extent.object.clone(), extent.position + extent.index_bytes + block.position)
}

fn index_key(extent: &Extent) -> CacheKey {
    (extent.object.clone(), extent.position)
}

/// The blocks from the one with `offset` on.
fn blocks_from(index: &PieceIndex, offset: i64) -> &[Block] {
    &index.blocks[index.blocks.partition_point(|block| block.end_offset <= offset)..]
}

pub struct RemoteReader {
    bucket: Arc<Bucket>,
    slots: Arc<Semaphore>,
    manifests: Cache<Arc<Manifest>>,
    indexes: Cache<Arc<PieceIndex>>,
    blocks: Cache<Bytes>,
    /// Half of the cache, in blocks.
    read_ahead: usize,
    /// When each partition was last read, and how many blocks since it was idle.
    streams: Mutex<HashMap<PartitionKey, (Instant, u32)>>,
}

impl RemoteReader {
    pub fn new(bucket: Arc<Bucket>, cache_bytes: u64) -> Self {
        Self {
            bucket,
            slots: Arc::new(Semaphore::new(DOWNLOADS_MAX)),
            // Their users keep manifests, so this only shares the downloads.
            manifests: Cache::new(DOWNLOADS_MAX as u64),
            indexes: Cache::new(cache_bytes / 8),
            blocks: Cache::new(cache_bytes - cache_bytes / 8),
            read_ahead: usize::try_from(cache_bytes / 2).unwrap_or(usize::MAX) / BLOCK_BYTES,
            streams: Mutex::default(),
        }
    }

    pub fn cached_bytes(&self) -> u64 {
        self.indexes.bytes() + self.blocks.bytes()
    }

    pub async fn manifest(
        &self,
        key: PartitionKey,
        name: &str,
    ) -> Result<Arc<Manifest>, BucketError> {
        let load = || -> Call<'static, Arc<Manifest>> {
            let (bucket, name) = (self.bucket.clone(), name.to_owned());
            Box::pin(async move { load_manifest(&bucket, key, &name).await.map(Arc::new) })
        };
        let cache_key = (key.manifest(name), 0);
        let manifest = self.manifests.get(&cache_key, 1, &load).await?;
        self.manifests.forget(&cache_key);
        Ok(manifest)
    }

    fn fetch_index(&self, extent: &Extent) -> Call<'static, Arc<PieceIndex>> {
        let (bucket, slots, extent) = (self.bucket.clone(), self.slots.clone(), extent.clone());
        Box::pin(async move {
            let _slot = slots.acquire().await;
            load_index(&bucket, &extent).await.map(Arc::new)
        })
    }

    fn fetch_block(&self, extent: &Extent, block: Block) -> Call<'static, Bytes> {
        let (bucket, slots, extent) = (self.bucket.clone(), self.slots.clone(), extent.clone());
        Box::pin(async move {
            let _slot = slots.acquire().await;
            load_block(&bucket, &extent, block).await
        })
    }

    async fn index(&self, extent: &Extent) -> Result<Arc<PieceIndex>, BucketError> {
        let key = index_key(extent);
        let index = self.indexes.get(&key, weight(extent), &|| self.fetch_index(extent)).await?;
        self.indexes.release(&key);
        Ok(index)
    }

    async fn block(&self, extent: &Extent, block: Block) -> Result<Bytes, BucketError> {
        let key = block_key(extent, &block);
        self.blocks.get(&key, block.bytes, &|| self.fetch_block(extent, block)).await
    }

    /// Batches of one block. Without any, `next_offset` is the manifest's end if compaction has
    /// left nothing before it, or else the offset that was asked for.
    pub async fn read(&self, manifest: &Manifest, read: RemoteRead) -> Result<Chunk, BucketError> {
        if !(manifest.start_offset..manifest.end_offset).contains(&read.offset) {
            return Err(BucketError::Outdated);
        }
        for extent in manifest.extents_from(read.offset) {
            let (offset, index) = (read.offset.max(extent.base_offset), self.index(extent).await?);
            let Some(&block) = blocks_from(&index, offset).first() else { continue };
            let bytes = self.block(extent, block).await?;
            let Some((range, next_offset)) = select(&bytes, offset..extent.end_offset, read) else {
                continue;
            };
            let is_finished = next_offset >= block.end_offset.min(extent.end_offset);
            if read.consumes && is_finished {
                self.blocks.release(&block_key(extent, &block));
            }
            let blocks = self.window(manifest.key(), read.consumes && is_finished);
            self.read_ahead(manifest, block.end_offset, blocks);
            // Further ahead, or each object would cost the wait for its index.
            self.read_indexes_ahead(manifest, block.end_offset, 3 * blocks);
            let aborted = index.aborted.iter().chain(&manifest.aborted);
            let aborted =
                aborted.filter(|it| it.last_offset >= offset && it.first_offset < next_offset);
            let mut aborted: Vec<_> = aborted.map(|it| (it.producer_id, it.first_offset)).collect();
            aborted.sort_unstable_by_key(|&(producer_id, first)| (first, producer_id));
            aborted.dedup();
            return Ok(Chunk { batches: bytes.slice(range), next_offset, aborted });
        }
        Ok(Chunk { next_offset: manifest.end_offset, ..Chunk::default() })
    }

    /// How many blocks to read ahead. That doubles with each block that was read, so a look at
    /// one record costs little, and is shared among the partitions that are being read.
    fn window(&self, key: PartitionKey, has_advanced: bool) -> usize {
        let (mut streams, now) = (self.streams.lock(), Instant::now());
        if has_advanced || !streams.contains_key(&key) {
            streams.retain(|_, (read_at, _)| now - *read_at < STREAM_IDLE);
        }
        let stream = streams.entry(key).or_insert((now, 0));
        *stream = (now, stream.1.saturating_add(has_advanced.into()));
        let grown = 1_usize << stream.1.min(16);
        // Under a rate limit, other readers queue behind the read-ahead: keep it to two seconds.
        let paced = self.bucket.download_rate().map(|rate| rate / (BLOCK_BYTES as u64 / 2));
        let paced = paced.and_then(|blocks| usize::try_from(blocks).ok()).unwrap_or(usize::MAX);
        grown.min(READ_AHEAD_BLOCKS_MAX).min(self.read_ahead.min(paced) / streams.len())
    }

    /// Starts the downloads of `count` blocks from `offset` on, across objects. The blocks of an
    /// object whose index has not arrived yet follow with a later read.
    fn read_ahead(&self, manifest: &Manifest, offset: i64, mut count: usize) {
        // Larger requests cost less, but several must be in flight.
        let run_bytes = if count >= 4 * RUN_BLOCKS { (RUN_BLOCKS * BLOCK_BYTES) as u64 } else { 1 };
        for extent in manifest.extents_from(offset) {
            if count == 0 {
                return;
            }
            let load = || self.fetch_index(extent);
            let index = self.indexes.start(&index_key(extent), weight(extent), &load);
            let Some(Ok(index)) = index.and_then(|index| index.peek()) else {
                count = count.saturating_sub(blocks_of(extent));
                continue;
            };
            let blocks = blocks_from(&index, offset.max(extent.base_offset));
            for run in blocks.chunk_by(|a, b| a.position / run_bytes == b.position / run_bytes) {
                // A block with one large batch counts as several.
                let size: u64 = run.iter().map(|it| it.bytes.div_ceil(BLOCK_BYTES as u64)).sum();
                let left = count.checked_sub(usize::try_from(size).unwrap_or(usize::MAX));
                let Some(left) = left.filter(|_| self.start_missing(extent, run)) else { return };
                count = left;
            }
            count = count.saturating_sub(blocks.is_empty().into());
        }
    }

    /// Starts the downloads of those of these consecutive blocks that the cache lacks. Returns
    /// whether it had room for all.
    fn start_missing(&self, extent: &Extent, blocks: &[Block]) -> bool {
        let runs: Vec<_> = blocks.split(|it| self.blocks.has(&block_key(extent, it))).collect();
        runs.into_iter().all(|run| self.start_run(extent, run))
    }

    fn start_run(&self, extent: &Extent, run: &[Block]) -> bool {
        let [first, .., last] = run else {
            return run.iter().all(|&block| {
                let load = || self.fetch_block(extent, block);
                self.blocks.start(&block_key(extent, &block), block.bytes, &load).is_some()
            });
        };
        let (object, start) = block_key(extent, first);
        let range = start..block_key(extent, last).1 + last.bytes;
        if !self.blocks.make_room(range.end - range.start) {
            return false;
        }
        let (bucket, slots) = (self.bucket.clone(), self.slots.clone());
        let request = async move {
            let _slot = slots.acquire().await;
            bucket.get(&object, Some(range)).await
        };
        let request = request.shared();
        run.iter().all(|&block| {
            let load = || -> Call<'static, Bytes> {
                let (request, alone) = (request.clone(), self.fetch_block(extent, block));
                let (extent, from) = (extent.clone(), block.position - first.position);
                Box::pin(async move {
                    let bytes = match request.await {
                        // A slice would keep the others' memory after they have left the cache.
                        Ok(all) => Bytes::copy_from_slice(part_of(&all, from, block.bytes)),
                        // The object may end behind this block.
                        Err(error) if error.is_loss() => return alone.await,
                        Err(error) => return Err(error),
                    };
                    check_block(&extent, &block, &bytes).map(|()| bytes)
                })
            };
            self.blocks.start(&block_key(extent, &block), block.bytes, &load).is_some()
        })
    }

    /// Starts the downloads of the indexes for about `count` blocks from `offset` on.
    fn read_indexes_ahead(&self, manifest: &Manifest, offset: i64, mut count: usize) {
        for extent in manifest.extents_from(offset) {
            let load = || self.fetch_index(extent);
            if count == 0 || self.indexes.start(&index_key(extent), weight(extent), &load).is_none()
            {
                return;
            }
            count = count.saturating_sub(blocks_of(extent));
        }
    }

    /// The largest timestamp from the start of `offsets` on, in the extents that begin before their
    /// end.
    pub async fn largest_time(
        &self,
        manifest: &Manifest,
        offsets: Range<i64>,
    ) -> Result<Option<i64>, BucketError> {
        let mut largest = None;
        for extent in manifest.extents_from(offsets.start) {
            if extent.base_offset >= offsets.end {
                break;
            }
            if extent.base_offset >= offsets.start {
                largest = largest.max(Some(extent.max_timestamp));
                continue;
            }
            // The extent's own may be that of a deleted record.
            let index = self.index(extent).await?;
            let [first, later @ ..] = blocks_from(&index, offsets.start) else { continue };
            let bytes = self.block(extent, *first).await?;
            self.blocks.release(&block_key(extent, first));
            let own = largest_from(bytes, offsets.start);
            let own = own.map_err(|it| BucketError::damaged(&extent.object, it))?;
            largest = own.max(later.iter().map(|block| block.max_timestamp).max());
        }
        Ok(largest)
    }

    /// The first record in `offsets` with a timestamp of at least `timestamp`.
    pub async fn find_time(
        &self,
        manifest: &Manifest,
        offsets: Range<i64>,
        timestamp: i64,
    ) -> Result<Option<TimedOffset>, BucketError> {
        for extent in manifest.extents_from(offsets.start) {
            let wanted = offsets.start.max(extent.base_offset)..offsets.end.min(extent.end_offset);
            if wanted.is_empty() || extent.max_timestamp < timestamp {
                continue;
            }
            let index = self.index(extent).await?;
            for &block in blocks_from(&index, wanted.start) {
                if block.max_timestamp < timestamp {
                    continue;
                }
                let bytes = self.block(extent, block).await?;
                self.blocks.release(&block_key(extent, &block));
                let found = first_at(bytes, &wanted, timestamp);
                if let Some(found) = found.map_err(|it| BucketError::damaged(&extent.object, it))? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }
}

/// An estimate, for as long as the index is not known.
fn blocks_of(extent: &Extent) -> usize {
    (usize::try_from(extent.bytes).unwrap_or(0) / BLOCK_BYTES).max(1)
}

/// About what an index takes in the cache.
fn weight(extent: &Extent) -> u64 {
    extent.index_bytes + 512
}

/// The bytes of a block that answer a read, and the offset after them. `None` if the block has no
/// batch in `offsets`.
fn select(block: &Bytes, offsets: Range<i64>, read: RemoteRead) -> Option<(Range<usize>, i64)> {
    let (mut range, mut next_offset, mut has_batch) = (0..0, read.offset, false);
    for RecordBatch { header, bytes } in batches(block.clone()).flatten() {
        if header.next_offset() <= offsets.start {
            range = range.end + bytes.len()..range.end + bytes.len();
            continue;
        }
        if header.base_offset >= offsets.end || (has_batch && next_offset >= read.end_offset) {
            break;
        }
        let must_fit = has_batch || !read.min_one_batch;
        has_batch = true;
        if must_fit && range.len() + bytes.len() > read.max_bytes {
            break;
        }
        (range.end, next_offset) = (range.end + bytes.len(), header.next_offset());
    }
    has_batch.then_some((range, next_offset))
}

fn largest_from(block: Bytes, start: i64) -> Result<Option<i64>, BatchError> {
    let mut largest = None;
    for batch in batches(block) {
        let batch = batch?;
        if batch.header.base_offset >= start {
            largest = largest.max(Some(batch.header.max_timestamp));
        } else if batch.header.next_offset() > start {
            let buffer = batch.record_buffer(RecordLimits::default())?;
            for record in buffer.views() {
                let record = record?;
                largest = largest.max((record.offset >= start).then_some(record.timestamp));
            }
        }
    }
    Ok(largest)
}

fn first_at(
    block: Bytes,
    offsets: &Range<i64>,
    timestamp: i64,
) -> Result<Option<TimedOffset>, BatchError> {
    for batch in batches(block) {
        let batch = batch?;
        if batch.header.max_timestamp < timestamp || batch.header.next_offset() <= offsets.start {
            continue;
        }
        for record in batch.record_buffer(RecordLimits::default())?.views() {
            let record = record?;
            if record.timestamp >= timestamp && offsets.contains(&record.offset) {
                let (offset, timestamp) = (record.offset, record.timestamp);
                let leader_epoch = batch.header.partition_leader_epoch;
                return Ok(Some(TimedOffset { offset, timestamp, leader_epoch }));
            }
        }
    }
    Ok(None)
}
