//! Builds the key indexes of a log, and looks up keys in them, so that a search can skip most of
//! it. Both work beside the appends. Their errors do not take the log directory offline.

use std::ops::Range;
use std::sync::Arc;

use ottla_search::keys::Candidates;

use super::Log;
use super::segments::segments_from;
use crate::error::StorageError;
use crate::segment::Segment;
use crate::segment::batch_scan::ScanError;
pub use crate::segment::key_index::IndexShape;
use crate::segment::key_index::KeyIndexBuilder;

/// The index of the active segment is extended by at least this many chunks, since a lookup probes
/// each extension.
const EXTENSION_CHUNKS_MIN: u64 = 8;

impl Log {
    /// Finds where the keys with these hashes may be, in the first segment of `offsets`.
    pub fn look_up_keys(
        &self,
        hashes: &[u64],
        offsets: Range<i64>,
        shape: IndexShape,
    ) -> Candidates {
        let all = self.segments.load_full();
        let [segment, later @ ..] = segments_from(&all, offsets.start) else {
            return Candidates::all(offsets);
        };
        // Those records are in the bucket, which has no key indexes.
        if offsets.start < segment.base_offset() {
            return Candidates::all(offsets.start..offsets.end.min(segment.base_offset()));
        }
        let end_offset =
            later.first().map_or(offsets.end, |next| next.base_offset().min(offsets.end));
        let topic_id = self.topic_id().unwrap_or_default();
        let lookup = segment.look_up_keys(topic_id, hashes, offsets.start..end_offset);
        let wants_index = needs_index(segment, later.is_empty(), shape, EXTENSION_CHUNKS_MIN);
        if wants_index {
            segment.want_key_index();
        }
        Candidates {
            ranges: lookup.candidates,
            end_offset,
            used_index: lookup.used_index,
            wants_index,
        }
    }

    /// Builds the key indexes that searches have asked for, or all with `key.index.enable`, newest
    /// first. Takes as long as reading these segments, unless `may_continue` returns false.
    ///
    /// # Errors
    /// The first one, after the other segments have been indexed.
    pub fn index_keys(
        &self,
        shape: IndexShape,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<(), StorageError> {
        let (segments, is_enabled) = (self.segments.load_full(), self.config().key_index_enable);
        // Records need the disk's space more.
        let may_continue = || may_continue() && !self.is_closed() && !self.dir().space().is_short();
        let mut result = Ok(());
        for (age, segment) in segments.iter().rev().enumerate().take_while(|_| may_continue()) {
            let is_wanted = segment.take_key_index_wish();
            let chunks = if is_wanted { EXTENSION_CHUNKS_MIN } else { shape.group_chunks as u64 };
            if (is_wanted || is_enabled) && needs_index(segment, age == 0, shape, chunks) {
                result = result.and(self.index_segment(segment, shape, &may_continue));
            }
        }
        result
    }

    fn index_segment(
        &self,
        segment: &Arc<Segment>,
        shape: IndexShape,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<(), StorageError> {
        let builder = {
            let _writer = self.writer()?;
            let segments = self.segments.load();
            let current = segments_from(&segments, segment.base_offset()).first();
            if !current.is_some_and(|current| Arc::ptr_eq(current, segment)) {
                return Ok(());
            }
            KeyIndexBuilder::open(segment).map_err(segment.error("create the key index of"))?
        };
        let built = builder.run(self.topic_id().unwrap_or_default(), shape, may_continue);
        built.map_err(|error| match error {
            ScanError::Io(source) => segment.error("index the keys of")(source),
            invalid => invalid.into_storage_error(segment.file()),
        })
    }
}

/// The active segment waits until it has `chunks` new chunks.
fn needs_index(segment: &Segment, is_active: bool, shape: IndexShape, chunks: u64) -> bool {
    if is_active {
        return segment.unindexed_bytes() >= chunks * shape.chunk_bytes;
    }
    segment.unindexed_bytes() > 0 && segment.size() >= shape.chunk_bytes
}
