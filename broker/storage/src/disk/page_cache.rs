//! Lets an async worker read a log without waiting for the disk. Within [`cached_only`], a read
//! that misses the page cache fails with `WouldBlock`, and the caller repeats it on another thread.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use ottla_common::platform::platform;
use ottla_protocol::wire::FileRegion;

/// Pages come and go in long runs, so one byte in this many stands for those around it.
pub(crate) const PIECE_BYTES: usize = 512 * 1024;

thread_local! {
    /// Not a parameter, since indexes and scans serve recovery and compaction too, which may wait.
    static IS_CACHED_ONLY: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read`, which must not change a log, without waiting for the disk.
pub fn cached_only<T>(read: impl FnOnce() -> T) -> T {
    /// Also after a panic, which the thread survives.
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_CACHED_ONLY.set(self.0);
        }
    }
    let _restore = Restore(IS_CACHED_ONLY.replace(true));
    read()
}

/// Reads until `buffer` is full or the file ends. Returns the number of bytes.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest @ [_, ..]) = buffer.get_mut(filled..) {
        let position = position.saturating_add(filled as u64);
        let read = if IS_CACHED_ONLY.get() {
            platform().read_cached(file, rest, position)
        } else {
            file.read_at(rest, position)
        };
        match read {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Within [`cached_only`], fails early if a read of the whole region would.
pub(crate) fn probe(region: &FileRegion) -> io::Result<()> {
    if IS_CACHED_ONLY.get() { load(region) } else { Ok(()) }
}

/// Brings a region into the page cache, so that `sendfile` does not wait. Within [`cached_only`],
/// checks that it is there.
pub(crate) fn load(region: &FileRegion) -> io::Result<()> {
    let mut buffer = vec![0; if IS_CACHED_ONLY.get() { 1 } else { region.length.min(PIECE_BYTES) }];
    let last = region.length.saturating_sub(buffer.len());
    for start in (0..last).step_by(PIECE_BYTES).chain([last]) {
        if read_at(&region.file, &mut buffer, region.position + start as u64)? < buffer.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
