//! Builds a key index, or extends it to the end of its segment. It holds the hashes of one group in
//! memory, and the file is valid after each group.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;

use ottla_common::types::TopicId;
use ottla_protocol::record_batch::RecordBatch;
use ottla_search::keys;
use ottla_search::limits::RECORD_LIMITS;

use super::bloom::{self, CHUNK_KEYS_PER_BLOCK, GROUP_KEYS_PER_BLOCK};
use super::directory::Directory;
use crate::segment::Segment;
use crate::segment::batch_scan::{ScanError, ScannedBatch};
use crate::segment::whole_batches::WholeBatches;

/// A chunk or a group ends when it has this many hashes, which take 4 MiB. A batch with more
/// records is not indexed.
const HASHES_MAX: usize = 1 << 19;

/// The sizes in a key index. Tests have smaller ones.
#[derive(Clone, Copy, Debug)]
pub struct IndexShape {
    /// About how much of the log a lookup reads for each hit. A smaller segment gets no index.
    pub chunk_bytes: u64,
    pub group_chunks: usize,
}

impl Default for IndexShape {
    fn default() -> Self {
        Self { chunk_bytes: 1 << 20, group_chunks: 64 }
    }
}

#[derive(Debug)]
pub(crate) struct KeyIndexBuilder<'a> {
    segment: &'a Segment,
    file: File,
    /// The size of the segment when the file was opened.
    size: u64,
    /// [`Segment::version`] at that time.
    version: u64,
}

impl<'a> KeyIndexBuilder<'a> {
    /// The caller holds the log's writer, so that the segment is in the log and the folder keeps
    /// its name. Whatever changes the segment later removes the file, and so this builder's work.
    pub(crate) fn open(segment: &'a Segment) -> io::Result<Self> {
        let file = segment.file_system.open_cache(&segment.key_index_path(), true)?;
        Ok(Self { segment, file, size: segment.size(), version: segment.version() })
    }

    /// Stops early, with what is complete, when `may_continue` returns false. A log has one builder
    /// at a time.
    pub(crate) fn run(
        self,
        topic_id: TopicId,
        shape: IndexShape,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<(), ScanError> {
        let segment = self.segment;
        let mut directory = match Directory::read(&self.file, segment, topic_id) {
            Some(directory) => directory,
            None => {
                self.file.set_len(0).map(|()| Directory::new(topic_id, segment.base_offset()))?
            }
        };
        let mut batches = WholeBatches::new(segment.file(), directory.covered_bytes(), self.size);
        while segment.version() == self.version {
            segment.key_index.covered_bytes.store(directory.covered_bytes(), Ordering::Relaxed);
            if batches.position() >= self.size {
                break;
            }
            let (position, mut bytes, mut hashes) = (directory.filters_bytes(), vec![], vec![]);
            for _ in 0..shape.group_chunks {
                if !may_continue() {
                    return Ok(());
                }
                hashes.extend(add_chunk(&mut batches, shape, &mut directory, &mut bytes)?);
                if hashes.len() >= HASHES_MAX || batches.position() >= self.size {
                    break;
                }
            }
            hashes.sort_unstable();
            hashes.dedup();
            let blocks = bloom::blocks_for(hashes.len(), GROUP_KEYS_PER_BLOCK);
            let seed = directory.add(directory.covered_offset(), blocks, true);
            bloom::write(&mut bytes, &hashes, blocks, seed);
            directory.encode(&mut bytes);
            // Half an index is of no use, and the disk may be full.
            self.file.write_all_at(&bytes, position).inspect_err(|_| drop(self.file.set_len(0)))?;
        }
        Ok(())
    }
}

/// Reads the next chunk, and appends its filter to `out`. Returns its hashes.
fn add_chunk(
    batches: &mut WholeBatches<'_>,
    shape: IndexShape,
    directory: &mut Directory,
    out: &mut Vec<u8>,
) -> Result<Vec<u64>, ScanError> {
    let (mut hashes, mut is_complete) = (Vec::new(), true);
    let (mut position, mut end_offset) = (batches.position(), directory.covered_offset());
    let end = position + shape.chunk_bytes;
    while position < end
        && hashes.len() < HASHES_MAX
        && let Some(batch) = batches.next_batch()?
    {
        is_complete &= add_hashes(&batch, &mut hashes).is_some();
        directory.last_batch = Some(ScannedBatch { position, header: batch.header });
        (position, end_offset) = (batches.position(), batch.header.next_offset());
    }
    if !is_complete {
        directory.add(end_offset, 0, false);
        return Ok(Vec::new());
    }
    hashes.sort_unstable();
    hashes.dedup();
    let blocks = bloom::blocks_for(hashes.len(), CHUNK_KEYS_PER_BLOCK);
    bloom::write(out, &hashes, blocks, directory.add(end_offset, blocks, false));
    Ok(hashes)
}

/// `None` if the batch cannot be read.
fn add_hashes(batch: &RecordBatch, hashes: &mut Vec<u64>) -> Option<()> {
    if batch.header.is_control() {
        return Some(());
    }
    usize::try_from(batch.header.records_count).ok().filter(|count| *count <= HASHES_MAX)?;
    batch.validate().ok()?;
    for record in batch.record_buffer(RECORD_LIMITS).ok()?.views() {
        if let Some(key) = record.ok()?.key {
            hashes.extend(keys::hashes(key));
        }
    }
    Some(())
}
