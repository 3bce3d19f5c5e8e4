//! Follows the program that reads standard output through a pipe.
//!
//! A write to a pipe succeeds long before anybody has read it, and the bytes are lost if the reader
//! ends first. A group must not commit such records, and a queue must not accept them.

use std::io;
use std::os::fd::AsFd;

use ottla_common::backoff::Backoff;
use ottla_common::platform::platform;
use rustix::fs::{FileType, fstat};

/// No event tells that a pipe is empty, so it is checked at growing intervals.
const PAUSE_MIN_MS: u64 = 1;
const PAUSE_MAX_MS: u64 = 50;

pub(super) fn is_stdout() -> bool {
    fstat(io::stdout()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo)
}

/// Waits until the pipe is empty. Fails like a write if its reader ends before that.
pub(super) async fn until_read() -> io::Result<()> {
    let stdout = io::stdout();
    let mut backoff = Backoff::new(PAUSE_MIN_MS, PAUSE_MAX_MS);
    while !platform().is_pipe_read(stdout.as_fd())? {
        tokio::time::sleep(backoff.next_without_jitter()).await;
    }
    Ok(())
}
