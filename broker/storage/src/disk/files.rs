//! The only access to the file system: storage reads and writes files and folders through a
//! [`FileSystem`]. Tests give it a [`FaultHook`] that fails, shortens or records calls.
//!
//! The calls that other modules can make refuse to destroy records. Those that do are for
//! [`discard`](super::discard) and its trash.

mod failed_reads;
mod renames;

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ottla_common::platform::{platform, sync_folder};
use rustix::io::Errno;

use super::activity::{BegunCall, DiskActivity};
use super::background::{BackgroundWork, RemovedFile};
use super::bad_blocks::FILLER;
use super::folder_names::parse_folder;
use super::open_files::{OpenFiles, Slot};
use super::page_cache;
use super::preallocation::{Preallocation, allocated_bytes};
use super::sync_times::SyncTimes;
use super::usage::{Inodes, VolumeUsage};
use super::write_back::WriteBack;
use crate::error::{UnreadableFile, is_too_many_open};
use failed_reads::Owner;
pub(crate) use failed_reads::{AroundBadBlocks, Whereabouts};

/// Linux's `IOV_MAX`: one `pwritev` call takes no more buffers.
const BUFFERS_PER_WRITE_MAX: usize = 1024;

/// A disk writes this much as a whole or not at all.
pub(crate) const SECTOR_BYTES: usize = 512;

/// How much [`copy`] reads at once.
const COPY_PIECE_BYTES: usize = 256 * 1024;

/// When written files are synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Syncing {
    /// Each file when it is written.
    #[default]
    Each,
    /// Later, by the caller, with the whole volume. Until then nothing counts as being on disk.
    Later,
}

/// A call that a [`FaultHook`] sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOperation {
    /// Opens or creates a file.
    Open,
    /// Reads from a file, or a whole file.
    Read,
    Write,
    /// Truncates or extends a file.
    SetLength,
    /// Reserves disk space for a file.
    Reserve,
    /// Makes the page cache of a file agree with the disk.
    ReconcileCache,
    /// `fdatasync` of a file.
    SyncData,
    /// `fsync` of a folder.
    SyncFolder,
    /// `syncfs` of the volume of a folder.
    SyncVolume,
    /// Renames a file or folder.
    Rename,
    /// Removes a file or folder.
    Remove,
    CreateFolder,
    List,
}

/// How a [`FaultHook`] answers a call.
#[derive(Debug)]
pub enum Verdict {
    /// Make the real call.
    Proceed,
    /// Return this error instead.
    Fail(io::Error),
    /// For a write: write this many bytes, then return the error.
    Short(usize, io::Error),
}

/// For tests: sees every call before it is made.
pub trait FaultHook: Send + Sync + fmt::Debug {
    /// `length` is the number of bytes to write, or 0.
    fn before(&self, operation: FileOperation, path: &Path, length: usize) -> Verdict;
    /// Whether a read of these positions meets a bad block.
    fn is_unreadable(&self, _file: &File, _positions: Range<u64>) -> bool {
        false
    }
    /// A file of `length` bytes was synced.
    fn synced(&self, _path: &Path, _length: u64) {}
    /// Total and usable bytes of a simulated volume.
    fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
        None
    }
}

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FileSystem {
    hook: Option<Arc<dyn FaultHook>>,
    open_files: Arc<OpenFiles>,
    /// Of all disks together.
    sync_times: Arc<SyncTimes>,
    activity: Arc<DiskActivity>,
    background: Arc<BackgroundWork>,
    preallocation: Arc<Preallocation>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FolderEntry {
    /// Without the folder. Names that are not UTF-8 are not listed, since none of ours is.
    pub name: String,
    pub is_folder: bool,
    /// In bytes; meaningless for a folder.
    pub length: u64,
}

impl FileSystem {
    pub fn real() -> Self {
        Self::default()
    }

    pub fn with_hook(hook: Arc<dyn FaultHook>) -> Self {
        Self { hook: Some(hook), ..Self::default() }
    }

    pub fn sync_times(&self) -> &SyncTimes {
        &self.sync_times
    }

    /// A copy that keeps its calls and its background work apart from those of other copies.
    pub(crate) fn for_one_disk(&self) -> Self {
        let (activity, background, preallocation) = Default::default();
        Self { activity, background, preallocation, ..self.clone() }
    }

    pub(crate) fn activity(&self) -> &DiskActivity {
        &self.activity
    }

    pub(crate) fn background(&self) -> &BackgroundWork {
        &self.background
    }

    fn begin_call(&self) -> BegunCall<'_> {
        self.activity.calls.begin()
    }

    fn before(&self, operation: FileOperation, path: &Path) -> io::Result<()> {
        match &self.hook {
            None => Ok(()),
            Some(hook) => match hook.before(operation, path, 0) {
                Verdict::Proceed => Ok(()),
                Verdict::Fail(error) | Verdict::Short(_, error) => Err(error),
            },
        }
    }

    /// Fails as a bad block does, if the hook says so.
    pub(super) fn before_read(&self, file: &File, position: u64, length: usize) -> io::Result<()> {
        let positions = position..position.saturating_add(length as u64);
        match &self.hook {
            Some(hook) if hook.is_unreadable(file, positions) => Err(Errno::IO.into()),
            _ => Ok(()),
        }
    }

    /// Opens a file for reading and writing. Creates it if it is missing.
    pub fn open(&self, path: &Path) -> io::Result<DataFile> {
        let _call = self.begin_call();
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = self.open_files.with_room(|| {
            self.before(FileOperation::Open, path)?;
            options.open(path)
        })?;
        let slot = self.open_files.admit(file);
        let write_back = Arc::new(WriteBack::new(slot.clone(), self.activity.clone()));
        let (path, file_system) = (path.to_owned(), self.clone());
        Ok(DataFile { slot, path, file_system, write_back, owner: None })
    }

    /// [`FileSystem::open`] for writes that bypass the page cache, if the file system offers that.
    /// They must be of whole blocks from aligned memory. The file stays open.
    pub(crate) fn open_direct(&self, path: &Path) -> io::Result<DataFile> {
        let file = self.open(path)?;
        file.keep_open();
        platform().bypass_cache(&*file.handle()?)?;
        Ok(file)
    }

    /// Opens a file that may be lost at any time, and is therefore never synced. To be written, it
    /// is created if it is missing.
    pub(crate) fn open_cache(&self, path: &Path, is_written: bool) -> io::Result<File> {
        self.before(FileOperation::Open, path)?;
        OpenOptions::new().read(true).write(is_written).create(is_written).open(path)
    }

    /// The content of a small file; `None` if it does not exist. For a file with a bad block it is
    /// bytes that no format accepts, so the file counts as damaged.
    pub fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        self.before(FileOperation::Read, path)?;
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut content = Vec::new();
        let read = self.before_read(&file, 0, usize::MAX);
        match read.and_then(|()| io::Read::read_to_end(&mut file, &mut content)) {
            Err(error) if self.activity.bad_files.tolerates(path, &error) => {
                Ok(Some(FILLER.into()))
            }
            read => read.map(|_| Some(content)),
        }
    }

    /// Replaces a small file. After a crash it has either the old or the new content: the new
    /// content is written to a temporary file and synced, then renamed, and the folder synced.
    pub(crate) fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.replace(path, content, Syncing::Each)
    }

    /// [`FileSystem::write_atomically`], which with [`Syncing::Later`] leaves both syncs to the
    /// caller. After a power cut before them, the file may have any content.
    pub fn replace(&self, path: &Path, content: &[u8], syncing: Syncing) -> io::Result<()> {
        let mut name = path.as_os_str().to_owned();
        name.push(".tmp");
        let aside = PathBuf::from(name);
        let file = self.open(&aside)?;
        file.set_length(0)?;
        file.write_all_at(content, 0)?;
        if syncing == Syncing::Each {
            file.sync_data()?;
        }
        self.rename(&aside, path)?;
        match path.parent() {
            Some(folder) if syncing == Syncing::Each => self.sync_folder(folder),
            _ => Ok(()),
        }
    }

    /// False only if there is no such name. A path that cannot be examined counts as present, so
    /// that the next call on it fails with the cause.
    pub fn exists(&self, path: &Path) -> bool {
        !path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// False for a folder and if there is no such name; any other failure is an error.
    pub fn is_file(&self, path: &Path) -> io::Result<bool> {
        match path.metadata() {
            Ok(metadata) => Ok(metadata.is_file()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// When a file was last modified, in milliseconds since 1970.
    pub(crate) fn modified_ms(&self, path: &Path) -> io::Result<i64> {
        let modified = std::fs::metadata(path)?.modified()?;
        let since_epoch = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    /// In milliseconds since 1970.
    pub(crate) fn set_modified_ms(&self, path: &Path, modified_ms: i64) -> io::Result<()> {
        let since_epoch = Duration::from_millis(u64::try_from(modified_ms).unwrap_or(0));
        OpenOptions::new().write(true).open(path)?.set_modified(UNIX_EPOCH + since_epoch)
    }

    /// The entries of a folder, by name. Follows symbolic links. One that leads nowhere counts as a
    /// folder, whose disk may not be mounted.
    pub fn list(&self, folder: &Path) -> io::Result<Vec<FolderEntry>> {
        self.before(FileOperation::List, folder)?;
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            if let Ok(name) = entry.file_name().into_string() {
                let target =
                    if metadata.is_symlink() { entry.path().metadata() } else { Ok(metadata) };
                let (is_folder, length) = target.map_or((true, 0), |it| (it.is_dir(), it.len()));
                entries.push(FolderEntry { name, is_folder, length });
            }
        }
        entries.sort();
        Ok(entries)
    }

    /// Creates a folder and its parents.
    pub fn create_folder(&self, path: &Path) -> io::Result<()> {
        let _call = self.begin_call();
        self.before(FileOperation::CreateFolder, path)?;
        std::fs::create_dir_all(path)
    }

    /// Removes a file, if it exists. Refuses to remove records. The space of a large segment
    /// returns a little later, or with [`BackgroundWork::free_all`].
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        refuse_records(path)?;
        let _call = self.begin_call();
        self.before(FileOperation::Remove, path)?;
        match self.unlink(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        // Only on local file systems: NFS and FUSE rename a file that is removed while it is open,
        // and then its folder cannot be removed.
        let held = RemovedFile::hold(path).filter(|_| platform().can_sync_volume(path));
        std::fs::remove_file(path)?;
        if let Some(held) = held {
            self.background.free_later(held);
        }
        Ok(())
    }

    /// Removes the files in a folder and below it, without following links. The caller removes the
    /// folder, and meets any error again.
    fn unlink_all(&self, folder: &Path) {
        if folder.is_symlink() {
            return;
        }
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.unlink_all(&entry.path());
            } else {
                let _ = self.unlink(&entry.path());
            }
        }
    }

    /// Removes a folder with its content, if it exists.
    pub(super) fn remove_folder(&self, path: &Path) -> io::Result<()> {
        self.before(FileOperation::Remove, path)?;
        self.unlink_all(path);
        match std::fs::remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Syncs a folder's list of names, so that created and renamed files survive a power cut.
    pub fn sync_folder(&self, path: &Path) -> io::Result<()> {
        let _call = self.begin_call();
        sync_folder(&self.folder_for(FileOperation::SyncFolder, path)?)
    }

    fn folder_for(&self, operation: FileOperation, path: &Path) -> io::Result<File> {
        self.open_files.with_room(|| {
            self.before(operation, path)?;
            File::open(path)
        })
    }

    /// Opens a folder for a later sync, which then cannot fail for want of a descriptor.
    pub(crate) fn open_folder(&self, path: &Path) -> io::Result<OpenFolder> {
        let _call = self.begin_call();
        let folder = Arc::new(self.folder_for(FileOperation::Open, path)?);
        let slot = self.open_files.admit(folder.clone());
        Ok(OpenFolder { folder, slot, path: path.to_owned(), file_system: self.clone() })
    }

    /// Syncs everything on the volume of an open folder.
    pub(crate) fn sync_volume(&self, folder: &File, path: &Path) -> io::Result<()> {
        let _call = self.begin_call();
        self.before(FileOperation::SyncVolume, path)?;
        platform().sync_volume(folder)?;
        if *self.activity.has_failed_write_back.lock() {
            return Err(io::Error::other("a segment on this volume could not be written"));
        }
        sync_folder(folder)
    }

    /// Whether too many files are open because they have unsynced data. Syncing them allows closing
    /// them.
    pub(crate) fn is_crowded(&self) -> bool {
        self.open_files.is_crowded()
    }

    #[cfg(test)]
    pub(crate) fn open_count(&self) -> usize {
        self.open_files.count()
    }

    /// Total and usable bytes of the volume of a folder, as it reports them.
    pub(crate) fn volume_bytes(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.reported_usage(path).map(|usage| (usage.total_bytes, usage.free_bytes))
    }

    pub(crate) fn volume_usage(&self, path: &Path) -> io::Result<VolumeUsage> {
        let usage @ VolumeUsage { total_bytes, free_bytes, .. } = self.reported_usage(path)?;
        let Some(ahead) = self.preallocation.bytes(total_bytes, free_bytes) else {
            return Ok(usage);
        };
        // Blocks that were taken back during the measurement must not count as used.
        let free_bytes = free_bytes.max(self.reported_usage(path)?.free_bytes);
        Ok(VolumeUsage { free_bytes: total_bytes.min(free_bytes + ahead), ..usage })
    }

    fn reported_usage(&self, path: &Path) -> io::Result<VolumeUsage> {
        let simulated = self.hook.as_ref().and_then(|hook| hook.volume_bytes(path));
        if let Some((total_bytes, free_bytes)) = simulated {
            return Ok(VolumeUsage { total_bytes, free_bytes, inodes: None });
        }
        let volume = rustix::fs::statvfs(path)?;
        let inodes = Inodes { total: volume.f_files, free: volume.f_favail };
        Ok(VolumeUsage {
            total_bytes: volume.f_blocks.saturating_mul(volume.f_frsize),
            free_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
            // Network file systems may report any numbers.
            inodes: (inodes.total > 0 && inodes.free <= inodes.total).then_some(inodes),
        })
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// Fails for a segment that is not empty, and for the folder of a log.
fn refuse_records(path: &Path) -> io::Result<()> {
    let is_log = || path.file_name().and_then(|name| parse_folder(name.to_str()?)).is_some();
    if !is_segment(path) && !is_log() {
        return Ok(());
    }
    match std::fs::metadata(path) {
        Ok(found) if found.is_dir() || (is_segment(path) && found.len() > 0) => Err(protected()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn protected() -> io::Error {
    io::Error::other("it holds records, and no reason was given to discard them")
}

/// Copies a part of a file to position `at` of another one.
pub(crate) fn copy(
    from: &dyn ReadAt,
    range: Range<u64>,
    to: &DataFile,
    mut at: u64,
) -> io::Result<()> {
    let mut position = range.start;
    let mut piece = vec![0; COPY_PIECE_BYTES];
    while position < range.end {
        let left = usize::try_from(range.end - position).unwrap_or(usize::MAX);
        let piece = piece.get_mut(..left.min(COPY_PIECE_BYTES)).unwrap_or_default();
        if from.read_at(piece, position)? < piece.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_all_at(piece, at)?;
        position += piece.len() as u64;
        at += piece.len() as u64;
    }
    Ok(())
}

/// See [`FileSystem::open_folder`].
#[derive(Debug)]
pub(crate) struct OpenFolder {
    folder: Arc<File>,
    /// Counts the folder among the open files.
    slot: Arc<Slot>,
    path: PathBuf,
    file_system: FileSystem,
}

impl Drop for OpenFolder {
    fn drop(&mut self) {
        self.file_system.open_files.remove(&self.slot);
    }
}

impl OpenFolder {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// See [`FileSystem::sync_folder`].
    pub(crate) fn sync(&self) -> io::Result<()> {
        let _call = self.file_system.begin_call();
        self.file_system.before(FileOperation::SyncFolder, &self.path)?;
        sync_folder(&self.folder)
    }
}

/// A write at the end of a file that failed.
#[derive(Debug)]
pub struct AppendFailure {
    pub source: io::Error,
    /// The file is as it was before.
    pub is_undone: bool,
}

/// What had been written to a file when a sync of its volume began.
#[derive(Debug)]
pub(crate) struct BegunSync {
    writes: u64,
    length: u64,
}

/// A file that is read and written by position, shared by a writer, fetches and flushes. It may be
/// closed while it is idle, and is opened again when it is needed.
#[derive(Debug)]
pub struct DataFile {
    /// The entry in `OpenFiles`, which holds the descriptor and counts unsynced writes: a file with
    /// any is not closed.
    slot: Arc<Slot>,
    path: PathBuf,
    file_system: FileSystem,
    write_back: Arc<WriteBack>,
    owner: Option<Owner>,
}

impl Drop for DataFile {
    fn drop(&mut self) {
        self.file_system.open_files.remove(&self.slot);
    }
}

/// What scans read: a file through the page cache, or from the device.
pub(crate) trait ReadAt {
    /// Reads until `buffer` is full or the file ends. Returns the number of bytes.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
}

impl ReadAt for DataFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        Self::read_at(self, buffer, position)
    }
}

impl DataFile {
    /// The path at which the file was opened.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn file_system(&self) -> &FileSystem {
        &self.file_system
    }

    /// The open file, for `sendfile`. It is not closed as long as the caller has this.
    pub fn handle(&self) -> io::Result<Arc<File>> {
        self.file_system.open_files.get(&self.slot, || {
            self.file_system.before(FileOperation::Open, &self.path)?;
            self.check_reopened(OpenOptions::new().read(true).write(true).open(&self.path))
        })
    }

    /// To be called before the file is renamed or removed. Current readers can continue.
    pub(crate) fn keep_open(&self) {
        // If it cannot be opened, readers get the error for a deleted file.
        self.slot.lose_name(self.handle().ok());
    }

    /// Must be called before the folder is renamed, if the file is no longer read. It is not opened
    /// again, because another file may soon have its path.
    pub(crate) fn forget_name(&self) {
        self.slot.lose_name(None);
    }

    /// In bytes.
    pub fn length(&self) -> io::Result<u64> {
        Ok(self.handle()?.metadata()?.len())
    }

    /// Reads until `buffer` is full or the file ends. Returns the number of bytes.
    pub fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let _call = self.file_system.begin_call();
        self.file_system.before(FileOperation::Read, &self.path)?;
        let file = self.handle()?;
        let read = self.file_system.before_read(&file, position, buffer.len());
        let read = read.and_then(|()| page_cache::read_at(&file, buffer, position));
        read.map_err(|error| self.read_failed(error))
    }

    /// Fills `buffer`, or fails.
    pub fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        if self.read_at(buffer, position)? == buffer.len() {
            return Ok(());
        }
        Err(self.read_failed(io::ErrorKind::UnexpectedEof.into()))
    }

    /// After an error, some of the bytes may have been written.
    pub fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_all_vectored_at(&mut [IoSlice::new(bytes)], position)
    }

    /// Writes all buffers, one after another, without copying them. After an error, some of the
    /// bytes may have been written.
    pub(crate) fn write_all_vectored_at(
        &self,
        buffers: &mut [IoSlice<'_>],
        position: u64,
    ) -> io::Result<()> {
        let _call = self.file_system.begin_call();
        self.slot.note_write(|| self.write_buffers(buffers, position))
    }

    fn write_buffers(&self, mut buffers: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let file = self.handle()?;
        if let Some(hook) = &self.file_system.hook {
            let length = buffers.iter().map(|buffer| buffer.len()).sum();
            match hook.before(FileOperation::Write, &self.path, length) {
                Verdict::Proceed => {}
                Verdict::Fail(error) => return Err(error),
                Verdict::Short(count, error) => {
                    let bytes: Vec<u8> = buffers.iter().flat_map(|b| b.iter().copied()).collect();
                    let part = bytes.get(..count).unwrap_or(&bytes);
                    file.write_all_at(part, position)?;
                    return Err(error);
                }
            }
        }
        let mut position = position;
        // Drops leading empty buffers: writing only those would look like `WriteZero`.
        IoSlice::advance_slices(&mut buffers, 0);
        while !buffers.is_empty() {
            let some = buffers.get(..BUFFERS_PER_WRITE_MAX).unwrap_or(buffers);
            match rustix::io::pwritev(&file, some, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    IoSlice::advance_slices(&mut buffers, count);
                    position = position.saturating_add(count as u64);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Truncates the file, or extends it with zeros. Refuses to shorten a segment.
    pub(crate) fn set_length(&self, length: u64) -> io::Result<()> {
        if is_segment(&self.path) && length < self.length()? {
            return Err(protected());
        }
        self.cut_records(length)
    }

    pub(super) fn cut_records(&self, length: u64) -> io::Result<()> {
        let _call = self.file_system.begin_call();
        self.file_system.before(FileOperation::SetLength, &self.path)?;
        let file = self.handle()?;
        // After a truncation to length 0, even of an empty file, ext4 starts writeback when the
        // file is closed (`auto_da_alloc`). For thousands of files that takes seconds.
        if file.metadata()?.len() == length {
            return Ok(());
        }
        file.set_len(length)
    }

    /// Writes at `end`, the end of the file, and cuts off what a failed write has left. That counts
    /// as a write that has to be synced.
    pub(crate) fn append_at(
        &self,
        buffers: &mut [IoSlice<'_>],
        end: u64,
    ) -> Result<(), AppendFailure> {
        let bytes: u64 = buffers.iter().map(|buffer| buffer.len() as u64).sum();
        self.file_system.preallocation.note_append(&self.slot, &self.path, || self.handle().ok());
        self.write_all_vectored_at(buffers, end).map_err(|source| {
            // A file that could not be opened was not written to.
            let is_undone = is_too_many_open(&source)
                || UnreadableFile::within(&source).is_some()
                || self.slot.note_write(|| self.cut_records(end)).is_ok();
            AppendFailure { source: self.cause_of_failed_append(source, end), is_undone }
        })?;
        self.file_system.background.note_append(&self.write_back, end..end + bytes);
        Ok(())
    }

    /// Gives the disk what was appended, and waits for it. The next sync reports an error.
    pub(crate) fn write_back(&self) {
        self.write_back.write_all();
    }

    pub(crate) fn has_unsynced_writes(&self) -> bool {
        self.slot.has_unsynced_writes()
    }

    /// Lets the file be closed although it has unsynced writes. If it is, the next sync may not
    /// learn that they were lost, so the caller has to check the content after that sync.
    pub(crate) fn allow_closing(&self) {
        self.slot.note_synced(self.slot.ended_writes());
    }

    /// Reserves disk space for `length` bytes without changing the file's length. Returns false on
    /// systems that cannot do this, or only pretend to, as ZFS does.
    pub fn reserve(&self, length: u64) -> io::Result<bool> {
        let _call = self.file_system.begin_call();
        self.file_system.before(FileOperation::Reserve, &self.path)?;
        let file = self.handle()?;
        Ok(platform().reserve(&file, length)? && allocated_bytes(&file.metadata()?) >= length)
    }

    /// Keeps data that an earlier run failed to write from passing for data on disk.
    pub(crate) fn reconcile_cache(&self) -> io::Result<()> {
        self.file_system.before(FileOperation::ReconcileCache, &self.path)?;
        let reconciled = platform().reconcile_cache(&*self.handle()?);
        // The fallback reads the file, which may have a bad block.
        reconciled.map_err(|error| self.first_failed_read().unwrap_or(error))
    }

    /// Syncs the file's data and length. After a failure the data may be lost although the kernel
    /// would report success the next time, so all later calls fail.
    pub(crate) fn sync_data(&self) -> io::Result<()> {
        let _call = self.file_system.begin_call();
        let FileSystem { sync_times, activity, .. } = &self.file_system;
        sync_times.time(|| activity.syncs.time(|| self.sync_untimed()))
    }

    fn sync_untimed(&self) -> io::Result<()> {
        // It was synced before it was closed, and cannot be opened again.
        if self.slot.is_gone() {
            return Ok(());
        }
        self.file_system.before(FileOperation::SyncData, &self.path)?;
        let file = match self.handle() {
            // Likewise, but somebody else has removed it.
            Err(error) if UnreadableFile::within(&error).is_some() => return Ok(()),
            file => file?,
        };
        let length = match &self.file_system.hook {
            Some(_) => self.length()?,
            None => 0,
        };
        self.slot.note_sync(|| self.write_back.sync(&file))?;
        if let Some(hook) = &self.file_system.hook {
            hook.synced(&self.path, length);
        }
        Ok(())
    }

    /// To be called before a sync of the volume, and [`DataFile::end_sync`] after it.
    pub(crate) fn begin_sync(&self) -> BegunSync {
        let length = match &self.file_system.hook {
            Some(_) => self.length().unwrap_or(0),
            None => 0,
        };
        self.write_back.note_written();
        BegunSync { writes: self.slot.ended_writes(), length }
    }

    /// The volume was synced. Returns whether everything written before [`DataFile::begin_sync`] is
    /// on disk: a sync of this file alone may have been the only one to learn of lost data.
    #[must_use]
    pub(crate) fn end_sync(&self, begun: &BegunSync) -> bool {
        if self.write_back.has_failed() {
            return false;
        }
        self.slot.note_synced(begun.writes);
        if let Some(hook) = &self.file_system.hook {
            hook.synced(&self.path, begun.length);
        }
        true
    }
}
