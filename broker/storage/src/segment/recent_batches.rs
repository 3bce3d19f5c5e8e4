//! The newest appends of an active segment, kept in memory so that the journal and the followers
//! need not read them back. The file always has the same bytes, so any of them may be dropped at
//! any time.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_common::process::machine_memory::machine_memory;

use crate::limits::{
    RECENT_APPEND_BYTES_MAX, RECENT_LOG_BYTES_MAX, RECENT_MEMORY_DIVISOR, RECENT_MEMORY_MAX,
    RECENT_MEMORY_MIN,
};
use crate::offsets::LogOffsets;

/// What an append takes besides its batches: its place in the queue, and the owner of its bytes.
const OVERHEAD_BYTES: usize = 256;

/// How long the batches of an append stay in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Nobody is about to read them.
    Never,
    /// For the journal alone.
    UntilFlushed,
    /// Until the high watermark passes them: for the followers, and for the flush that a commit
    /// waits for.
    UntilCommitted,
}

/// The budget for the recent batches of all logs of a broker.
#[derive(Debug)]
pub struct RecentMemory {
    size: usize,
    used: AtomicUsize,
}

impl RecentMemory {
    pub fn new(size: usize) -> Self {
        Self { size, used: AtomicUsize::new(0) }
    }

    /// A share of the memory of this machine or cgroup.
    pub fn of_this_machine() -> Self {
        let share = usize::try_from(machine_memory().unwrap_or(0) / RECENT_MEMORY_DIVISOR);
        Self::new(share.unwrap_or(usize::MAX).clamp(RECENT_MEMORY_MIN, RECENT_MEMORY_MAX))
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Joins the buffers, if the budget has room for their `length`. They count until the last
    /// reader drops them, which may be a response that waits for a stopped follower.
    fn copy<'a>(
        self: &Arc<Self>,
        buffers: impl Iterator<Item = IoSlice<'a>>,
        length: usize,
    ) -> Option<Bytes> {
        let add = |used| Some(used + length + OVERHEAD_BYTES).filter(|used| *used <= self.size);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        let mut bytes = Vec::with_capacity(length);
        buffers.for_each(|buffer| bytes.extend_from_slice(&buffer));
        Some(Bytes::from_owner(CountedBytes { bytes, memory: Arc::clone(self) }))
    }
}

struct CountedBytes {
    bytes: Vec<u8>,
    memory: Arc<RecentMemory>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for CountedBytes {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.bytes.len() + OVERHEAD_BYTES, Ordering::Relaxed);
    }
}

/// Where the batches of one append are in their segment, and how long they stay in memory.
#[derive(Clone, Debug)]
pub(crate) struct RecentAppend {
    pub position: u64,
    pub offsets: Range<i64>,
    pub keep: Keep,
}

#[derive(Debug)]
struct Kept {
    append: RecentAppend,
    bytes: Bytes,
}

impl Kept {
    fn end(&self) -> u64 {
        self.append.position + self.bytes.len() as u64
    }

    fn is_needed(&self, log: &LogOffsets) -> bool {
        match self.append.keep {
            Keep::Never => false,
            Keep::UntilFlushed => self.append.offsets.end > log.flushed,
            Keep::UntilCommitted => self.append.offsets.end > log.high_watermark,
        }
    }
}

/// Oldest first, and without gaps.
#[derive(Debug, Default)]
pub(crate) struct RecentBatches {
    appends: VecDeque<Kept>,
}

impl RecentBatches {
    /// Keeps a copy of batches that are in the file now. Older ones of this log yield if it has too
    /// many, or if the budget is used up.
    pub(crate) fn add<'a>(
        &mut self,
        append: RecentAppend,
        buffers: impl Iterator<Item = IoSlice<'a>> + Clone,
        memory: &Arc<RecentMemory>,
    ) {
        let length: usize = buffers.clone().map(|buffer| buffer.len()).sum();
        if append.keep == Keep::Never || length > RECENT_APPEND_BYTES_MAX {
            return self.clear();
        }
        if self.appends.back().is_some_and(|last| last.end() != append.position) {
            self.clear();
        }
        while self.counted_bytes() + length + OVERHEAD_BYTES > RECENT_LOG_BYTES_MAX {
            self.appends.pop_front();
        }
        loop {
            if let Some(bytes) = memory.copy(buffers.clone(), length) {
                return self.appends.push_back(Kept { append, bytes });
            }
            if self.appends.pop_front().is_none() {
                return self.clear();
            }
        }
    }

    fn counted_bytes(&self) -> usize {
        let (Some(first), Some(last)) = (self.appends.front(), self.appends.back()) else {
            return 0;
        };
        let length = usize::try_from(last.end() - first.append.position).unwrap_or(usize::MAX);
        length + self.appends.len() * OVERHEAD_BYTES
    }

    /// Drops the batches that nobody needs at these offsets of their log.
    pub(crate) fn release(&mut self, log: &LogOffsets) {
        while self.appends.pop_front_if(|oldest| !oldest.is_needed(log)).is_some() {}
        // The queue of a backlog is not in the budget once its entries are gone.
        if self.appends.capacity() > 2 * self.appends.len().max(4) {
            self.appends.shrink_to_fit();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.appends = VecDeque::new();
    }

    /// Fills `buffer` with the whole appends from a position on. Returns whether all are here.
    pub(crate) fn copy_to(&self, mut buffer: &mut [u8], position: u64) -> bool {
        let found = self.appends.binary_search_by_key(&position, |kept| kept.append.position);
        let Ok(first) = found else { return false };
        for kept in self.appends.range(first..) {
            let Some(part) = buffer.split_off_mut(..kept.bytes.len()) else { break };
            part.copy_from_slice(&kept.bytes);
        }
        buffer.is_empty()
    }

    /// The position and the bytes of the whole appends with these offsets, if all are here and take
    /// at most `max_bytes`. Several are joined, if the budget has room for that.
    pub(crate) fn read(
        &self,
        offsets: Range<i64>,
        max_bytes: usize,
        memory: &Arc<RecentMemory>,
    ) -> Option<(u64, Bytes)> {
        let appends = &self.appends;
        let first = appends.binary_search_by_key(&offsets.start, |kept| kept.append.offsets.start);
        let last = appends.binary_search_by_key(&offsets.end, |kept| kept.append.offsets.end);
        let (first, last) = (first.ok()?, last.ok()?);
        let position = appends.get(first)?.append.position;
        let length = usize::try_from(appends.get(last)?.end().checked_sub(position)?).ok()?;
        if last < first || length > max_bytes.min(RECENT_APPEND_BYTES_MAX) {
            return None;
        }
        if first == last {
            return Some((position, appends.get(first)?.bytes.clone()));
        }
        let buffers = appends.range(first..=last).map(|kept| IoSlice::new(&kept.bytes));
        Some((position, memory.copy(buffers, length)?))
    }
}
