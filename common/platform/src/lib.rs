//! The system calls that only Linux has, each with a portable fallback that is as durable.
//!
//! Other systems use the fallbacks. So does Linux if `OTTLA_PORTABLE=1` is set, which is how the
//! tests run them.

mod file_lock;
mod folder_sync;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod raw;

use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

pub use file_lock::FileLock;
pub use folder_sync::sync_folder;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{ioctl_fionread, retry_on_intr};
use rustix::time::{ClockId, clock_gettime};

/// The fallbacks copy files in pieces of this size.
const PIECE_BYTES: usize = 256 * 1024;

/// The calls of this system.
pub fn platform() -> &'static dyn Platform {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        return &linux::Linux;
    }
    &Portable
}

/// Whether [`platform`] returns the fallbacks.
pub fn is_portable() -> bool {
    static IS_ASKED: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| std::env::var_os("OTTLA_PORTABLE").is_some_and(|on| on == "1"));
    !cfg!(target_os = "linux") || *IS_ASKED
}

/// Keeps a statically linked glibc from loading the system's name service modules. They belong to
/// another glibc, and can crash the process. Each program calls this before it starts a thread.
pub fn prepare_name_lookups() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        raw::use_built_in_name_services();
    }
}

/// The address of a Unix socket that has no file, and so ends with its process. Only the container
/// image needs one, so there is no fallback.
pub fn abstract_socket(name: &str) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name);
    #[cfg(not(target_os = "linux"))]
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("the socket {name} needs Linux")))
}

struct Portable;

impl Platform for Portable {}

/// The provided methods are the fallbacks.
pub trait Platform {
    /// Lets writes bypass the page cache, if the file system offers that. They must then be of
    /// whole blocks from aligned memory, and still need a sync.
    fn bypass_cache(&self, _file: &File) -> io::Result<()> {
        Ok(())
    }

    /// Reserves disk space for `length` bytes without changing the file's length. Returns false if
    /// the system cannot do that.
    fn reserve(&self, _file: &File, _length: u64) -> io::Result<bool> {
        Ok(false)
    }

    /// Prepares for zeros to be written from `from` to `to`, by extending the file in one piece.
    /// Returns false if zeros would not pay on this file system.
    fn allocate(&self, _file: &File, _from: u64, _to: u64) -> io::Result<bool> {
        // What macOS offers would reserve all of `to` again with each call.
        Ok(true)
    }

    /// Makes sure that what is read from the file afterwards is on disk, or will be after its next
    /// sync. A kernel may keep pages that it failed to write, and treat them as written.
    ///
    /// The fallback writes the file over itself.
    fn reconcile_cache(&self, file: &File) -> io::Result<()> {
        let before = file.metadata()?;
        let mut piece = vec![0; PIECE_BYTES];
        for position in (0..before.len()).step_by(PIECE_BYTES) {
            let left = usize::try_from(before.len() - position).unwrap_or(usize::MAX);
            piece.truncate(left);
            file.read_exact_at(&mut piece, position)?;
            file.write_all_at(&piece, position)?;
        }
        // Retention goes by this time for records without timestamps. Only the owner may set it.
        let _ = file.set_modified(before.modified()?);
        file.sync_data()
    }

    /// Reads from the page cache only, and fails with `WouldBlock` rather than wait for the disk.
    /// The fallback waits.
    fn read_cached(&self, file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        file.read_at(buffer, position)
    }

    /// Starts to write a part of a file from the page cache to the disk. The fallback leaves that
    /// to the kernel. After an error the bytes may be lost, and no later call need report that.
    fn start_write_back(&self, _file: &File, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// The same, and waits until the disk has the bytes. They are not durable before a sync. An
    /// error may be about any lost data of the file, and the next sync does not report it again.
    fn write_back(&self, _file: &File, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// Whether another descriptor of the file exists, in any process. Fails if that is unknown.
    fn is_open_elsewhere(&self, _file: &File) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether [`Platform::sync_volume`] promises as much for this folder as a sync of each file.
    fn can_sync_volume(&self, _folder: &Path) -> bool {
        false
    }

    /// Whether the file system of this path allocates ahead of growing files, and takes that space
    /// back when it needs it.
    fn allocates_ahead(&self, _path: &Path) -> bool {
        false
    }

    /// Syncs everything on the volume of an open folder.
    fn sync_volume(&self, _folder: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether everything that was written to a pipe has been read. Fails like a write if the
    /// reader has ended before that.
    ///
    /// macOS forgets the unread bytes with the reader, so the fallback fails whenever it has ended.
    fn is_pipe_read(&self, pipe: BorrowedFd) -> io::Result<bool> {
        // For the writing end, macOS answers only the second call.
        let is_empty = ioctl_fionread(pipe)? == 0 && rustix::fs::fstat(pipe)?.st_size == 0;
        if has_lost_reader(pipe)? {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(is_empty)
    }

    /// The most open files that a process should count on, whatever its limit says. macOS accepts
    /// any limit, and silently applies one of its own.
    fn open_files_max(&self) -> u64 {
        10_240
    }

    /// Writes to a socket that does not block. `has_more` keeps the kernel from sending a small
    /// packet before what follows.
    fn send(&self, socket: BorrowedFd, slices: &[IoSlice], _has_more: bool) -> io::Result<usize> {
        Ok(rustix::io::writev(socket, slices)?)
    }

    /// Writes up to `length` bytes of a file to a socket that does not block. Returns 0 at the end
    /// of the file.
    fn send_file(
        &self,
        socket: BorrowedFd,
        file: &File,
        position: u64,
        length: usize,
    ) -> io::Result<usize> {
        let mut piece = vec![0; length.min(PIECE_BYTES)];
        let read = file.read_at(&mut piece, position)?;
        piece.truncate(read);
        self.send(socket, &[IoSlice::new(&piece)], false)
    }

    /// Bounds what the kernel queues for a socket before it can send it. Saves time and memory.
    fn limit_unsent(&self, _socket: BorrowedFd, _bytes: u32) {}

    /// Ends a connection whose data stays unacknowledged for this long. With the fallback, the
    /// kernel's own limit applies.
    fn limit_silence(&self, _socket: BorrowedFd, _timeout_ms: u32) -> io::Result<()> {
        Ok(())
    }

    /// Gives the calling thread a tenth of a contended core, for good. Elsewhere than on Linux,
    /// `nice` would slow the whole process.
    fn lower_thread_priority(&self) {}

    fn disable_huge_pages(&self) {}

    /// A clock that never goes back, and counts the time for which the machine was suspended.
    fn uptime(&self) -> Duration {
        // On macOS this clock does, unlike `Instant`.
        Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
    }

    /// Changes whenever the machine starts. Without it, every crash counts as a power cut.
    fn boot_id(&self) -> Option<String> {
        None
    }

    /// A file in which the kernel reports figures, such as `meminfo` or `self/status`.
    fn read_proc(&self, _name: &str) -> Option<String> {
        None
    }
}

fn has_lost_reader(pipe: BorrowedFd) -> io::Result<bool> {
    // macOS reports nothing unless some event is asked for.
    let mut pipe = [PollFd::new(&pipe, PollFlags::OUT)];
    retry_on_intr(|| poll(&mut pipe, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })))?;
    Ok(pipe.iter().any(|pipe| pipe.revents().intersects(PollFlags::ERR | PollFlags::HUP)))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;
    use std::time::UNIX_EPOCH;

    use super::*;

    fn file_of(content: &[u8]) -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(content, 0).unwrap();
        file
    }

    #[test]
    fn reconciling_the_cache_changes_neither_content_nor_time() {
        let modified = UNIX_EPOCH + Duration::from_secs(1_000_000);
        for length in [0, 5, PIECE_BYTES, 2 * PIECE_BYTES + 7] {
            let content: Vec<u8> = (0..=250).cycle().take(length).collect();
            for platform in [platform(), &Portable] {
                let mut file = file_of(&content);
                file.set_modified(modified).unwrap();
                platform.reconcile_cache(&file).unwrap();
                let mut read = Vec::new();
                file.read_to_end(&mut read).unwrap();
                assert!(read == content, "{length}");
                assert_eq!(file.metadata().unwrap().modified().unwrap(), modified);
            }
        }
    }

    #[test]
    fn a_pipe_counts_as_read_only_when_its_reader_has_taken_everything() {
        for platform in [platform(), &Portable] {
            let (mut reader, mut writer) = io::pipe().unwrap();
            writer.write_all(b"ab").unwrap();
            reader.read_exact(&mut [0]).unwrap();
            assert!(!platform.is_pipe_read(writer.as_fd()).unwrap());
            reader.read_exact(&mut [0]).unwrap();
            assert!(platform.is_pipe_read(writer.as_fd()).unwrap());
            writer.write_all(b"c").unwrap();
            drop(reader);
            // A child process that another test is starting may hold the reading end for a moment.
            while let Ok(is_read) = platform.is_pipe_read(writer.as_fd()) {
                assert!(!is_read);
            }
        }
    }

    #[test]
    fn a_part_of_a_file_is_sent_and_nothing_beyond_its_end() {
        let file = file_of(b"0123456789");
        for platform in [platform(), &Portable] {
            let (sender, mut receiver) = UnixStream::pair().unwrap();
            let send = |position, length| {
                platform.send_file(sender.as_fd(), &file, position, length).unwrap()
            };
            assert_eq!([send(2, 3), send(8, 5), send(10, 5)], [3, 2, 0]);
            let mut received = [0; 5];
            receiver.read_exact(&mut received).unwrap();
            assert_eq!(&received, b"23489");
        }
    }
}
