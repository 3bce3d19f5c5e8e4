//! The calls of Linux that rustix does not wrap. They take only numbers and constant strings.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

use libc::{c_int, c_uint};

/// The same on all architectures that Rust supports; libc lacks it.
const F_SETSIG: c_int = 10;

pub(crate) fn sync_file_range(file: &File, range: Range<u64>, flags: c_uint) -> io::Result<()> {
    let number = |value: u64| value.try_into().map_err(|_| io::ErrorKind::InvalidInput);
    let (start, length) = (number(range.start)?, number(range.end.saturating_sub(range.start))?);
    // SAFETY: the descriptor is open for as long as `file` is borrowed, and no pointer is passed.
    checked(unsafe { libc::sync_file_range(file.as_raw_fd(), start, length, flags) })
}

/// Takes a write lease and gives it back. The kernel grants one only while no other descriptor of
/// the file exists, in any process.
pub(crate) fn try_lease(file: &File) -> io::Result<()> {
    // Opening a leased file sends its holder a signal. The default one would end the process.
    let calls = [
        (F_SETSIG, libc::SIGURG),
        (libc::F_SETLEASE, libc::F_WRLCK),
        (libc::F_SETLEASE, libc::F_UNLCK),
    ];
    calls.into_iter().try_for_each(|(command, argument)| {
        // SAFETY: the descriptor is open for as long as `file` is borrowed, and both commands take
        // an integer.
        checked(unsafe { libc::fcntl(file.as_raw_fd(), command, argument) })
    })
}

/// Overrides `/etc/nsswitch.conf` with the sources that are part of glibc since version 2.34.
#[cfg(target_env = "gnu")]
pub(crate) fn use_built_in_name_services() {
    unsafe extern "C" {
        fn __nss_configure_lookup(
            database: *const libc::c_char,
            sources: *const libc::c_char,
        ) -> c_int;
    }
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both strings are constant and end with NUL. A failure changes nothing.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}

fn checked(result: c_int) -> io::Result<()> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
