//! The key index of a segment, `N.keyindex`: Bloom filters that tell in which ranges of offsets a
//! key may be. It is a cache. It is never synced, Kafka ignores it, and a search scans whatever it
//! does not cover.
//!
//! There are two levels. A **chunk** is about a MiB of batches, and a **group** up to 64 chunks. A
//! lookup probes each group, and the chunks of those that may have the key.
//!
//! The file has the filters, each chunk before its group, and then a [`Directory`]. It covers a
//! prefix of the segment, so the active segment can have one too, and it grows in place: a new
//! group overwrites the directory. Every block that a lookup reads has its own checksum, so a crash
//! or a concurrent writer makes the index unusable, never wrong.
//!
//! The directory names the topic and the last covered batch, with its position, leader epoch and
//! CRC. That detects an index that another program left behind when it changed the segment.

mod bloom;
mod builder;
mod directory;

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_common::types::TopicId;

use super::{Segment, segment_file};
use bloom::BLOCK_BYTES;
pub use builder::IndexShape;
pub(crate) use builder::KeyIndexBuilder;
use directory::{Directory, Span};

pub(crate) const KEY_INDEX_SUFFIX: &str = ".keyindex";

/// What a segment remembers of its key index, so that finding work needs no disk.
#[derive(Debug, Default)]
pub(crate) struct KeyIndexState {
    /// The bytes of the segment that it is known to cover.
    covered_bytes: AtomicU64,
    /// A search has asked for it to be built or extended.
    is_wanted: AtomicBool,
}

/// Where the keys of a lookup may be.
#[derive(Debug, Default)]
pub(crate) struct KeyLookup {
    /// In order. They include what the index does not cover.
    pub candidates: Vec<Range<i64>>,
    pub used_index: bool,
}

impl Segment {
    fn key_index_path(&self) -> PathBuf {
        segment_file(&self.folder, self.base_offset, KEY_INDEX_SUFFIX)
    }

    /// A file that stays does no harm: its directory does not fit a changed segment.
    pub(crate) fn remove_key_index(&self) {
        self.key_index.covered_bytes.store(0, Ordering::Relaxed);
        let path = self.key_index_path();
        if self.file_system.exists(&path) {
            let _ = self.file_system.remove(&path);
        }
    }

    pub(crate) fn unindexed_bytes(&self) -> u64 {
        self.size().saturating_sub(self.key_index.covered_bytes.load(Ordering::Relaxed))
    }

    pub(crate) fn want_key_index(&self) {
        self.key_index.is_wanted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_key_index_wish(&self) -> bool {
        self.key_index.is_wanted.swap(false, Ordering::Relaxed)
    }

    /// The parts of `offsets` that may have a key with one of these hashes.
    pub(crate) fn look_up_keys(
        &self,
        topic_id: TopicId,
        hashes: &[u64],
        offsets: Range<i64>,
    ) -> KeyLookup {
        let look_up = || {
            let file = self.file_system.open_cache(&self.key_index_path(), false).ok()?;
            let directory = Directory::read(&file, self, topic_id)?;
            let found = candidates(&file, &directory, hashes, &offsets);
            if found.is_none() {
                self.remove_key_index();
            }
            Some((found?, directory))
        };
        let Some((mut candidates, directory)) = look_up() else {
            self.key_index.covered_bytes.store(0, Ordering::Relaxed);
            return KeyLookup { candidates: Vec::from([offsets]), used_index: false };
        };
        self.key_index.covered_bytes.store(directory.covered_bytes(), Ordering::Relaxed);
        let covered_offset = directory.covered_offset();
        if covered_offset < offsets.end {
            candidates.push(covered_offset.max(offsets.start)..offsets.end);
        }
        KeyLookup { candidates, used_index: covered_offset > offsets.start }
    }
}

/// `None` if a filter is damaged.
fn candidates(
    file: &File,
    directory: &Directory,
    hashes: &[u64],
    offsets: &Range<i64>,
) -> Option<Vec<Range<i64>>> {
    let clipped =
        |span: &Span| span.offsets.start.max(offsets.start)..span.offsets.end.min(offsets.end);
    let probe = |span: &Span, hashes: &[u64]| {
        let mut present = Vec::new();
        for &hash in hashes {
            let (number, mut block) = (bloom::block_of(hash, span.blocks), [0; BLOCK_BYTES]);
            let position = span.position + u64::from(number) * BLOCK_BYTES as u64;
            file.read_exact_at(&mut block, position).ok()?;
            if bloom::contains(&block, directory.seed(span), number, hash)? {
                present.push(hash);
            }
        }
        Some(present)
    };
    let mut found: Vec<Range<i64>> = Vec::new();
    for spans in directory.spans.split_inclusive(|span| span.is_group) {
        let (group, chunks) = spans.split_last()?;
        if clipped(group).is_empty() {
            continue;
        }
        let present = probe(group, hashes)?;
        for chunk in chunks {
            let range = clipped(chunk);
            if range.is_empty() || chunk.has_filter() && probe(chunk, &present)?.is_empty() {
                continue;
            }
            match found.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => found.push(range),
            }
        }
    }
    Some(found)
}
