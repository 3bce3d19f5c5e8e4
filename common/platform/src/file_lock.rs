//! The lock that gives a server its folder.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

/// An exclusive lock on a file, until this is dropped or the process ends. It excludes other
/// servers in this process and in others, and Kafka, which locks with `fcntl`.
#[derive(Debug)]
pub struct FileLock(Arc<File>);

impl FileLock {
    /// Does not wait, and fails with `WouldBlock` if the file is locked. It must be open for
    /// writing.
    pub fn take(file: Arc<File>) -> io::Result<Self> {
        let exclusive = FlockOperation::NonBlockingLockExclusive;
        fcntl_lock(&file, exclusive).map_err(explain)?;
        if flock(&file, exclusive).is_err() {
            // On NFS, SMB and macOS both kinds are one lock, so ours may be in its own way. `flock`
            // alone then excludes everybody.
            fcntl_lock(&file, FlockOperation::NonBlockingUnlock).map_err(explain)?;
            flock(&file, exclusive).map_err(explain)?;
            // Succeeds only if the kinds are separate after all, and their holder has just ended.
            let _ = fcntl_lock(&file, exclusive);
        }
        Ok(Self(file))
    }
}

fn explain(errno: Errno) -> io::Error {
    match errno {
        // POSIX allows this for a lock that is taken, and SMB uses it.
        Errno::ACCESS => io::ErrorKind::WouldBlock.into(),
        Errno::NOLCK | Errno::NOTSUP | Errno::NOSYS => {
            let lack = "the file system has no file locks, so two servers could use this directory \
                        at once; use another volume, or enable locking on the NFS server";
            io::Error::new(io::ErrorKind::Unsupported, format!("{lack} ({errno})"))
        }
        _ => errno.into(),
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough. A child process that any thread is starting has a copy of
        // the descriptor until it calls `exec`, and would keep the lock for that long.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let path = tempfile::NamedTempFile::new().unwrap();
        let take = || FileLock::take(Arc::new(path.reopen().unwrap()));
        let lock = take().unwrap();
        let _inherited = lock.0.try_clone().unwrap();
        assert_eq!(take().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        take().unwrap();
    }
}
