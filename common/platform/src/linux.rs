//! Linux's own calls.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::net::{SendAncillaryBuffer, SendFlags, sockopt};
use rustix::time::{ClockId, clock_gettime};

use super::{Platform, has_lost_reader, raw};

/// A `statfs` type.
const XFS: i128 = 0x5846_5342;

/// The `statfs` types of ext4, XFS, Btrfs and tmpfs, where `syncfs` writes data and names.
const SYNCFS_FILE_SYSTEMS: [i128; 4] = [0xEF53, XFS, 0x9123_683E, 0x0102_1994];

/// The first Linux whose `syncfs` reports data that could not be written.
const SYNCFS_KERNEL_MIN: (u32, u32) = (5, 8);

/// Added to the nice value of a background thread.
const NICENESS: i32 = 10;

pub(super) struct Linux;

impl Platform for Linux {
    fn bypass_cache(&self, file: &File) -> io::Result<()> {
        match rustix::fs::fcntl_setfl(file, OFlags::DIRECT) {
            Err(Errno::INVAL) => Ok(()),
            result => Ok(result?),
        }
    }

    fn reserve(&self, file: &File, length: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, length) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn allocate(&self, file: &File, from: u64, to: u64) -> io::Result<bool> {
        match rustix::fs::fallocate(file, FallocateFlags::empty(), from, to - from) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Drops the pages that count as written.
    fn reconcile_cache(&self, file: &File) -> io::Result<()> {
        match rustix::fs::fadvise(file, 0, None, Advice::DontNeed) {
            Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            result => Ok(result?),
        }
    }

    fn read_cached(&self, file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match preadv2(file, &mut [IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT) {
            // Linux 5.9 and 5.10 may return 0 before the end of the file.
            Ok(0) | Err(Errno::AGAIN) => Err(io::ErrorKind::WouldBlock.into()),
            Ok(count) => Ok(count),
            // Not all file systems know the flag. A real error comes again.
            Err(_) => Ok(rustix::io::pread(file, buffer, position)?),
        }
    }

    fn start_write_back(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        write_range(file, range, libc::SYNC_FILE_RANGE_WRITE)
    }

    fn write_back(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        write_range(file, range, libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER)
    }

    fn is_open_elsewhere(&self, file: &File) -> io::Result<bool> {
        match raw::try_lease(file) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            leased => leased.map(|()| false),
        }
    }

    fn can_sync_volume(&self, folder: &Path) -> bool {
        let kernel = version_of(&rustix::system::uname().release().to_string_lossy());
        let kind = rustix::fs::statfs(folder).map(|volume| i128::from(volume.f_type));
        kernel >= Some(SYNCFS_KERNEL_MIN)
            && kind.is_ok_and(|kind| SYNCFS_FILE_SYSTEMS.contains(&kind))
    }

    fn allocates_ahead(&self, path: &Path) -> bool {
        rustix::fs::statfs(path).is_ok_and(|volume| i128::from(volume.f_type) == XFS)
    }

    fn sync_volume(&self, folder: &File) -> io::Result<()> {
        Ok(rustix::fs::syncfs(folder)?)
    }

    fn is_pipe_read(&self, pipe: BorrowedFd) -> io::Result<bool> {
        // In this order, since a reader may take the rest and end at once.
        let has_ended = has_lost_reader(pipe)?;
        match rustix::io::ioctl_fionread(pipe)? {
            0 => Ok(true),
            _ if has_ended => Err(io::ErrorKind::BrokenPipe.into()),
            _ => Ok(false),
        }
    }

    fn open_files_max(&self) -> u64 {
        u64::MAX
    }

    fn send(&self, socket: BorrowedFd, slices: &[IoSlice], has_more: bool) -> io::Result<usize> {
        let mut flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        flags.set(SendFlags::MORE, has_more);
        Ok(rustix::net::sendmsg(socket, slices, &mut SendAncillaryBuffer::default(), flags)?)
    }

    fn send_file(
        &self,
        socket: BorrowedFd,
        file: &File,
        mut position: u64,
        length: usize,
    ) -> io::Result<usize> {
        Ok(rustix::fs::sendfile(socket, file, Some(&mut position), length)?)
    }

    fn limit_unsent(&self, socket: BorrowedFd, bytes: u32) {
        let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(bytes);
    }

    fn limit_silence(&self, socket: BorrowedFd, timeout_ms: u32) -> io::Result<()> {
        Ok(sockopt::set_tcp_user_timeout(socket, timeout_ms)?)
    }

    fn lower_thread_priority(&self) {
        let _ = rustix::process::nice(NICENESS);
    }

    fn disable_huge_pages(&self) {
        // Fails only on kernels that have none.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }

    fn uptime(&self) -> Duration {
        Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
    }

    fn boot_id(&self) -> Option<String> {
        let id = self.read_proc("sys/kernel/random/boot_id")?;
        Some(id.trim().to_owned()).filter(|id| !id.is_empty())
    }

    fn read_proc(&self, name: &str) -> Option<String> {
        fs::read_to_string(Path::new("/proc").join(name)).ok()
    }
}

fn write_range(file: &File, range: Range<u64>, flags: libc::c_uint) -> io::Result<()> {
    // A length of 0 would mean the rest of the file.
    if range.is_empty() {
        return Ok(());
    }
    unless_missing(flags, |flags| raw::sync_file_range(file, range.clone(), flags))
}

/// Sandboxes may lack or forbid the call. The error's number does not tell, since NFS and FUSE
/// report lost data with any. But without flags the call does nothing, and fails only if it is
/// missing.
fn unless_missing(
    flags: libc::c_uint,
    call: impl Fn(libc::c_uint) -> io::Result<()>,
) -> io::Result<()> {
    call(flags).or_else(|error| match call(0) {
        Err(again) if again.raw_os_error() == error.raw_os_error() => Ok(()),
        _ => Err(error),
    })
}

fn version_of(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_data_is_not_taken_for_a_missing_call() {
        for errno in [Errno::PERM, Errno::INVAL, Errno::NOSYS] {
            assert!(unless_missing(1, |_| Err(errno.into())).is_ok());
            let lost = unless_missing(1, |flags| match flags {
                0 => Ok(()),
                _ => Err(errno.into()),
            });
            assert_eq!(lost.unwrap_err().raw_os_error(), Some(errno.raw_os_error()));
        }
    }

    #[test]
    fn kernels_tell_their_version() {
        assert_eq!(version_of("6.18.44-fc"), Some((6, 18)));
        assert_eq!(version_of("5.8-rc1"), Some((5, 8)));
        assert_eq!(version_of("strange"), None);
        assert!(version_of("5.10.0") >= Some(SYNCFS_KERNEL_MIN));
        assert!(version_of("4.19.0") < Some(SYNCFS_KERNEL_MIN));
    }
}
