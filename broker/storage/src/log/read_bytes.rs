//! Gets the bytes of a read: from memory, or from the region that [`Log::read`] has found.

use bytes::Bytes;
use ottla_protocol::wire::FileRegion;

use super::Log;
use super::reader::{self, LogReadRequest};
use crate::disk::page_cache;
use crate::error::StorageError;

impl Log {
    /// All batches from `request.offset` to its upper bound, if they are in memory and fit. If not,
    /// [`Log::read`] finds them in the file, or says what is wrong.
    pub fn read_recent(&self, request: LogReadRequest) -> Option<Bytes> {
        let LogReadRequest { offset, upper_bound, max_bytes, .. } = request;
        let segment = self.segments.active();
        let memory = self.dir().recent_memory();
        let (position, bytes) = segment.recent().read(offset..upper_bound, max_bytes, memory)?;
        // A follower that has met damage must get bytes that were verified.
        let is_trusted = !segment.is_distrusted(position) && !segment.is_damaged();
        let is_readable = self.check_readable(offset).is_ok()
            && self.damage().repaired_until(offset).is_ok_and(|until| until >= upper_bound);
        (is_trusted && is_readable).then_some(bytes)
    }

    /// Copies a region that [`Log::read`] has found, or a part of it.
    pub fn copy_region(&self, region: &FileRegion) -> Result<Bytes, StorageError> {
        reader::read_region(region).map_err(|error| self.read_failed(region, error))
    }

    /// Makes sure that a region is in the page cache, from which it can be sent without a wait.
    pub fn cache_region(&self, region: &FileRegion) -> Result<(), StorageError> {
        page_cache::load(region).map_err(|error| self.read_failed(region, error))
    }

    fn read_failed(&self, region: &FileRegion, mut error: std::io::Error) -> StorageError {
        if error.kind() != std::io::ErrorKind::WouldBlock {
            let segments = self.segments.load();
            let Some(segment) = segments.iter().find(|it| it.file().is_open_as(&region.file))
            else {
                let what = format!("a segment that has left the log cannot be read: {error}");
                let path = self.folder().to_owned();
                return self.folder.read_failed(StorageError::Corrupt { path, what });
            };
            error = segment.file().read_failed(error);
        }
        self.folder.read_failed(StorageError::io("read", self.folder())(error))
    }
}
