//! The lock that gives a server its folder.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::{FlockOperation, fcntl_lock, flock};

/// An exclusive lock on a file, until this is dropped or the process ends. It excludes other
/// servers in this process and in others, and Kafka, which locks with `fcntl`.
#[derive(Debug)]
pub struct FileLock(Arc<File>);

impl FileLock {
    /// Does not wait. The file must be open for writing.
    pub fn take(file: Arc<File>) -> io::Result<Self> {
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        let lock = Self(file);
        // On macOS and the BSDs both kinds are one lock, and would conflict.
        if cfg!(target_os = "linux") {
            fcntl_lock(&lock.0, FlockOperation::NonBlockingLockExclusive)?;
        }
        Ok(lock)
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
