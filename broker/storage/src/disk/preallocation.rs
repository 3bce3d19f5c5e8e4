//! Measures XFS's speculative preallocation: the blocks that it allocates beyond the end of a
//! growing file, up to twice the file's size. `statvfs` counts them as used, although XFS takes
//! them back when it needs them.

use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use ottla_common::platform::platform;
use parking_lot::Mutex;

use super::open_files::Slot;

/// A measurement visits every growing file. It is reused for this long, while the free space stays
/// within [`REUSED_SHARE`].
const REUSED_FOR: Duration = Duration::from_millis(500);

/// One part in this many of the volume.
const REUSED_SHARE: u64 = 1000;

/// Of one disk.
#[derive(Debug, Default)]
pub(super) struct Preallocation {
    is_used: OnceLock<bool>,
    files: Mutex<Vec<Arc<GrowingFile>>>,
    last: Mutex<Option<Measurement>>,
}

#[derive(Debug)]
struct GrowingFile {
    slot: Weak<Slot>,
    path: PathBuf,
    /// What it had before it grew. That may be reserved for good, by `log.preallocate`.
    allocated_before: u64,
    /// It is gone, or closed and without such blocks. Its next append lists it again.
    has_ended: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    at: Instant,
    free_bytes: u64,
    bytes: u64,
}

pub(super) fn allocated_bytes(found: &Metadata) -> u64 {
    found.blocks().saturating_mul(512)
}

impl Preallocation {
    /// To be called before each append to a file.
    pub(super) fn note_append(
        &self,
        slot: &Arc<Slot>,
        path: &Path,
        open: impl FnOnce() -> Option<Arc<File>>,
    ) {
        if !*self.is_used.get_or_init(|| platform().allocates_ahead(path)) || slot.set_growing(true)
        {
            return;
        }
        let found = open().and_then(|file| file.metadata().ok());
        let allocated_before = found.map_or(0, |found| allocated_bytes(&found));
        let (slot, path, has_ended) = (Arc::downgrade(slot), path.to_owned(), false.into());
        self.files.lock().push(Arc::new(GrowingFile { slot, path, allocated_before, has_ended }));
    }

    /// The preallocated bytes of a volume that shows these figures. `None` if there can be none.
    pub(super) fn bytes(&self, total_bytes: u64, free_bytes: u64) -> Option<u64> {
        self.is_used.get().filter(|is_used| **is_used)?;
        let is_current = |last: &Measurement| {
            last.at.elapsed() < REUSED_FOR
                && last.free_bytes.abs_diff(free_bytes) <= total_bytes / REUSED_SHARE
        };
        if let Some(last) = self.last.lock().filter(is_current) {
            return Some(last.bytes);
        }
        // Without the lock, which appends take.
        let files = self.files.lock().clone();
        let bytes = files.iter().map(|file| file.measure()).sum();
        self.files.lock().retain(|file| !file.has_ended.load(Ordering::Relaxed));
        *self.last.lock() = Some(Measurement { at: Instant::now(), free_bytes, bytes });
        Some(bytes)
    }
}

impl GrowingFile {
    fn measure(&self) -> u64 {
        let Some(slot) = self.slot.upgrade() else {
            self.has_ended.store(true, Ordering::Relaxed);
            return 0;
        };
        let open = slot.open_file();
        let found = open.as_ref().map_or_else(|| self.path.metadata(), |file| file.metadata());
        let bytes = found.map_or(0, |found| {
            let needed = found.len().next_multiple_of(found.blksize().max(1));
            allocated_bytes(&found).saturating_sub(needed.max(self.allocated_before))
        });
        if bytes == 0 && open.is_none() && !self.has_ended.swap(true, Ordering::Relaxed) {
            slot.set_growing(false);
        }
        bytes
    }
}
