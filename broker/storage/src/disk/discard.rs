//! The one place that makes records disappear. Every caller gives a [`Reason`] with its evidence.
//! This module checks the evidence, puts the records into the [`Trash`] unless their end is
//! routine, and logs what it dropped.
//!
//! There is no way around it: [`FileSystem`] refuses to remove, rename, replace or shorten a
//! segment that is not empty, and to rename a log's folder. The calls that do so are private to
//! `disk`.

mod reason;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_common::types::{TopicId, TopicPartition};
use tracing::{info, warn};

use super::files::{AroundBadBlocks, DataFile, FileSystem, ReadAt, Whereabouts, copy};
use super::folder_names::{DELETE_SUFFIX, DELETED_SUFFIX, FUTURE_SUFFIX, unique_folder};
use super::trash::{Trash, TrashedLog};
use crate::error::{StorageError, is_too_many_open};
pub use reason::Reason;

/// In the trash: bytes that recovery found invalid, with what followed them.
const DAMAGED_SUFFIX: &str = ".damaged";
/// In the trash: a segment or the end of one. `ottla log` reads it.
const KEPT_SUFFIX: &str = ".log.kept";

/// Drops parts of one log for one reason. They share an entry of the trash.
pub(crate) struct Discard<'a> {
    trash: &'a Trash,
    log: &'a TopicPartition,
    topic_id: Option<TopicId>,
    reason: Reason,
    /// The entry, once something was put there.
    entry: Option<PathBuf>,
}

impl<'a> Discard<'a> {
    pub(crate) fn new(
        trash: &'a Trash,
        log: &'a TopicPartition,
        topic_id: Option<TopicId>,
        reason: Reason,
    ) -> Self {
        Self { trash, log, topic_id, reason, entry: None }
    }

    /// Permits moving the log's start past `offsets`. Their files go later.
    pub(crate) fn start(&self, offsets: Range<i64>) -> Result<(), StorageError> {
        self.check(&offsets)?;
        self.report(&offsets, 0, None);
        Ok(())
    }

    /// Takes a `.log` file out of its log. Unless it went to the trash, returns its new name,
    /// `*.deleted`, which the caller removes when no reader needs it.
    pub(crate) fn segment(
        &mut self,
        file: &DataFile,
        offsets: Range<i64>,
    ) -> Result<Option<PathBuf>, StorageError> {
        self.check(&offsets)?;
        let (file_system, path) = (self.trash.file_system(), file.path());
        let whereabouts = file.whereabouts().map_err(StorageError::io("find", path))?;
        // Fetches that have found a batch here can still read it.
        file.keep_open();
        match whereabouts {
            Whereabouts::InPlace => {}
            Whereabouts::Removed => return Ok(None),
            Whereabouts::Replaced => {
                // The reason says nothing about the records of this other file.
                let other = file_system.open(path).map_err(StorageError::io("open", path))?;
                let reason = Reason::Repair { valid_until: offsets.start };
                let mut discard = Discard::new(self.trash, self.log, self.topic_id, reason);
                return discard.segment(&other, offsets);
            }
        }
        let bytes = file.length().map_err(StorageError::io("read", path))?;
        let mut is_moved = false;
        let kept = self.keep(offsets.start, KEPT_SUFFIX, bytes, |to| {
            match file_system.move_records(path, to) {
                // The log's folder is a link to another disk.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    copy_out(file_system, file, 0..bytes, to, true)
                }
                moved => moved.inspect(|()| is_moved = true),
            }
        })?;
        let mut deleted = None;
        if !is_moved {
            let mut to = path.as_os_str().to_owned();
            to.push(DELETED_SUFFIX);
            let to = deleted.insert(PathBuf::from(to));
            file_system.move_records(path, to).map_err(StorageError::io("rename", path))?;
        }
        if bytes > 0 {
            self.report(&offsets, bytes, kept.as_deref());
        }
        Ok(deleted)
    }

    /// Cuts a `.log` file at `position`. The caller syncs it.
    pub(crate) fn tail(
        &mut self,
        file: &DataFile,
        position: u64,
        offsets: Range<i64>,
    ) -> Result<(), StorageError> {
        let length = file.length().map_err(StorageError::io("read", file.path()))?;
        if position >= length {
            return Ok(());
        }
        self.bytes(file, position..length, offsets, || file.cut_records(position))
    }

    /// Replaces a `.log` file by `replacement`, a copy without the bytes in `range`. The caller
    /// syncs the folder.
    pub(crate) fn middle(
        &mut self,
        file: &DataFile,
        range: Range<u64>,
        offsets: Range<i64>,
        replacement: &Path,
    ) -> Result<(), StorageError> {
        let file_system = self.trash.file_system();
        self.bytes(file, range, offsets, || file_system.move_records(replacement, file.path()))
    }

    /// Replaces a `.log` file that has bad blocks by `replacement`, a copy of the others. The trash
    /// gets the file itself, since the disk may read it again one day. The caller syncs the folder.
    pub(crate) fn unreadable(
        &mut self,
        file: &DataFile,
        base_offset: i64,
        replacement: &Path,
    ) -> Result<(), StorageError> {
        self.check(&(base_offset..base_offset))?;
        let (file_system, path) = (self.trash.file_system(), file.path());
        let bytes = file.length().map_err(StorageError::io("read", path))?;
        let put = |to: &Path| {
            let linked = file_system.link_records(path, to);
            linked.or_else(|_| copy_out(file_system, file, 0..bytes, to, true))
        };
        let kept = self.keep(base_offset, KEPT_SUFFIX, bytes, put)?;
        file_system.move_records(replacement, path).map_err(StorageError::io("replace", path))?;
        let trash = kept.as_deref().map(|path| tracing::field::display(path.display()));
        warn!(file = %path.display(), trash, "replaced a segment by what can be read of it");
        Ok(())
    }

    /// Keeps damaged bytes that the caller is about to replace by intact ones.
    pub(crate) fn replaced(
        &mut self,
        file: &dyn ReadAt,
        positions: Range<u64>,
        offsets: Range<i64>,
    ) -> Result<(), StorageError> {
        self.check(&offsets)?;
        let file_system = self.trash.file_system();
        let size = positions.end.saturating_sub(positions.start);
        let put = |to: &Path| {
            let kept = file_system.open(to)?;
            let written = copy(file, positions, &kept, 0).and_then(|()| kept.sync_data());
            written.inspect_err(|_| drop(file_system.remove(to)))
        };
        let kept = self.keep(offsets.start, DAMAGED_SUFFIX, size, put)?;
        let trash = kept.as_deref().map(|path| tracing::field::display(path.display()));
        warn!(log = %self.log, ?offsets, bytes = size, trash, "replacing damaged bytes");
        Ok(())
    }

    fn bytes(
        &mut self,
        file: &DataFile,
        range: Range<u64>,
        offsets: Range<i64>,
        cut: impl FnOnce() -> io::Result<()>,
    ) -> Result<(), StorageError> {
        self.check(&offsets)?;
        let is_invalid = matches!(self.reason, Reason::Repair { .. });
        let suffix = if is_invalid { DAMAGED_SUFFIX } else { KEPT_SUFFIX };
        let (file_system, bytes) = (self.trash.file_system(), range.end - range.start);
        let sync = !self.reason.is_urgent();
        let put = |to: &Path| copy_out(file_system, file, range, to, sync);
        let kept = self.keep(offsets.start, suffix, bytes, put)?;
        cut().map_err(StorageError::io("truncate", file.path()))?;
        self.report(&offsets, bytes, kept.as_deref());
        Ok(())
    }

    fn check(&self, offsets: &Range<i64>) -> Result<(), StorageError> {
        match self.reason.permits_offsets(offsets) {
            true => Ok(()),
            false => Err(refusal(format!("offsets {offsets:?} of {}", self.log), &self.reason)),
        }
    }

    /// Has `put` create a file in the trash, and returns it. A trash without room keeps nothing:
    /// what it holds is the first to go on a full disk.
    fn keep(
        &mut self,
        offset: i64,
        suffix: &str,
        bytes: u64,
        put: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<Option<PathBuf>, StorageError> {
        let label = self.reason.trash_label().filter(|_| bytes > 0 && self.trash.is_enabled());
        let Some(label) = label else { return Ok(None) };
        let (trash, file_system) = (self.trash, self.trash.file_system());
        let keep = || {
            let entry = match self.entry.clone() {
                Some(entry) => entry,
                None => self.entry.insert(trash.begin_parts(label, self.topic_id)?).clone(),
            };
            let folder = entry.join(self.log.to_string());
            file_system.create_folder(&folder)?;
            let to = folder.join(format!("{offset:020}{suffix}"));
            put(&to)?;
            trash.add_bytes(&entry, bytes);
            if !self.reason.is_urgent() {
                let synced = file_system.sync_folder(&folder);
                let synced = synced.and_then(|()| file_system.sync_folder(&entry));
                // The file may have left its log already, so a shortage must not fail the discard.
                match synced.and_then(|()| trash.sync_entries()) {
                    Err(error) if is_too_many_open(&error) => {
                        warn!(%error, "cannot fsync the trash")
                    }
                    synced => synced?,
                }
            }
            Ok(to)
        };
        let kept = keep().map_err(StorageError::io("write to", trash.path()));
        // A truncation that fails halfway takes the whole log directory offline.
        let is_begun = matches!(self.reason, Reason::Truncation { .. } | Reason::StartOver { .. });
        match kept {
            Err(error) if is_begun && error.is_too_many_open() => {
                warn!(%error, "cannot write to the trash: discarding truncated records for good");
                Ok(None)
            }
            kept => without_room(kept),
        }
    }

    fn report(&self, offsets: &Range<i64>, bytes: u64, kept: Option<&Path>) {
        report(self.log, &self.reason, offsets, bytes, kept);
    }
}

/// A whole log that is about to be discarded.
#[derive(Clone, Debug)]
pub(crate) struct ClosedLog {
    pub folder: PathBuf,
    pub topic_id: Option<TopicId>,
    pub has_records: bool,
    /// What is needed to serve it again.
    pub kept: TrashedLog,
}

impl ClosedLog {
    fn is_copy(&self) -> bool {
        self.folder.to_str().is_some_and(|name| name.ends_with(FUTURE_SUFFIX))
    }

    /// To be called before the log is taken out of service, so that a refusal changes nothing.
    pub(crate) fn check(&self, reason: &Reason) -> Result<(), StorageError> {
        match reason.permits_log(self) {
            true => Ok(()),
            false => Err(refusal(format!("the log {}", self.kept.name), reason)),
        }
    }
}

/// Where the folder of a discarded log is.
#[derive(Clone, Debug)]
pub(crate) struct DiscardedLog {
    pub path: PathBuf,
    /// If not, it is named `*-delete`, and the caller passes it to [`remove_deleted`] when no
    /// reader needs it.
    pub is_in_trash: bool,
}

/// Discards logs of one topic in the directory of `trash`, with a fixed number of syncs. The result
/// is in the order of `logs`, and on disk. It has `None` for a log that stays in its place, because
/// the file system does not rename a folder with an open file.
pub(crate) fn logs(
    trash: &Trash,
    logs: &[ClosedLog],
    reason: &Reason,
) -> Result<Vec<Option<DiscardedLog>>, StorageError> {
    logs.iter().try_for_each(|log| log.check(reason))?;
    let (file_system, Some(first)) = (trash.file_system(), logs.first()) else {
        return Ok(Vec::new());
    };
    let kept = || logs.iter().map(|log| log.kept.clone()).collect::<Vec<_>>();
    let entry = match reason.trash_label().filter(|_| trash.is_enabled()) {
        Some(label) => {
            let begun = trash.begin_logs(label, first.topic_id, &kept());
            without_room(begun.map_err(StorageError::io("write to", trash.path())))?
        }
        None => None,
    };
    let mut discarded = Vec::with_capacity(logs.len());
    for ClosedLog { folder, kept, .. } in logs {
        let log = match move_away(trash, entry.as_deref(), folder, &kept.name.to_string()) {
            Err(error) if error.is_folder_in_use() => {
                discarded.push(None);
                continue;
            }
            moved => moved?,
        };
        let place = log.is_in_trash.then_some(log.path.as_path());
        report(&kept.name, reason, &(kept.start_offset..kept.end_offset), kept.bytes, place);
        discarded.push(Some(log));
    }
    if discarded.iter().all(Option::is_none) {
        entry.inspect(|entry| trash.remove_folder(entry));
        return Ok(discarded);
    }
    if let Some(entry) = &entry {
        let is_in_trash =
            |log: &Option<DiscardedLog>| log.as_ref().is_some_and(|log| log.is_in_trash);
        let arrived = kept().into_iter().zip(&discarded).filter(|(_, log)| is_in_trash(log));
        let arrived = arrived.map(|(kept, _)| kept).collect();
        trash.end_logs(entry, arrived);
    }
    for folder in entry.as_deref().into_iter().chain([trash.dir()]) {
        file_system.sync_folder(folder).map_err(StorageError::io("flush", folder))?;
    }
    Ok(discarded)
}

/// Moves a log's folder into an entry of the trash if that has room, or else renames it.
fn move_away(
    trash: &Trash,
    entry: Option<&Path>,
    folder: &Path,
    name: &str,
) -> Result<DiscardedLog, StorageError> {
    let file_system = trash.file_system();
    if let Some(path) = entry.map(|entry| entry.join(name)) {
        let moved = file_system.move_records(folder, &path);
        if without_room(moved.map_err(StorageError::io("rename", folder)))?.is_some() {
            return Ok(DiscardedLog { path, is_in_trash: true });
        }
    }
    let path = rename_deleted(file_system, trash.dir(), folder, name)?;
    Ok(DiscardedLog { path, is_in_trash: false })
}

/// Renames the folder of a log that a crash left next to its complete copy in another directory.
/// `mark` is the file that says that the copy is complete.
pub(crate) fn replaced_log(
    file_system: &FileSystem,
    dir: &Path,
    name: &TopicPartition,
    mark: &Path,
) -> Result<(), StorageError> {
    if !mark.is_file() {
        return Err(StorageError::Kept {
            what: format!("the log {name}"),
            reason: format!("{} is missing", mark.display()),
        });
    }
    let folder = name.to_string();
    rename_deleted(file_system, dir, &dir.join(&folder), &folder)?;
    info!(log = %name, mark = %mark.display(), "discarded a log that its copy has replaced");
    file_system.sync_folder(dir).map_err(StorageError::io("flush", dir))
}

/// Removes the folder of a log that was discarded, or an unfinished copy.
pub(crate) fn remove_deleted(file_system: &FileSystem, folder: &Path) -> io::Result<()> {
    let name = folder.to_string_lossy();
    if !name.ends_with(DELETE_SUFFIX) && !name.ends_with(FUTURE_SUFFIX) {
        return Err(io::Error::other("the log has not been discarded"));
    }
    file_system.remove_folder(folder)
}

fn rename_deleted(
    file_system: &FileSystem,
    dir: &Path,
    folder: &Path,
    name: &str,
) -> Result<PathBuf, StorageError> {
    let to = unique_folder(dir, name, DELETE_SUFFIX)?;
    file_system.move_records(folder, &to).map_err(StorageError::io("rename", folder))?;
    Ok(to)
}

fn copy_out(
    file_system: &FileSystem,
    file: &DataFile,
    range: Range<u64>,
    to: &Path,
    sync: bool,
) -> io::Result<()> {
    let kept = file_system.open(to)?;
    let copied = copy(&AroundBadBlocks::new(file), range, &kept, 0);
    let copied = copied.and_then(|()| if sync { kept.sync_data() } else { Ok(()) });
    // The space is needed elsewhere. If this fails too, the file expires with its entry.
    copied.inspect_err(|_| drop(file_system.remove(to)))
}

/// Turns a full disk into `None`. A lack of file descriptors passes by itself, so it is an error.
fn without_room<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(error) if error.is_disk_full() => {
            warn!(%error, "the trash has no room: discarding records for good");
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn refusal(what: String, reason: &Reason) -> StorageError {
    StorageError::Kept { what, reason: format!("{reason:?}") }
}

fn report(
    log: &TopicPartition,
    reason: &Reason,
    offsets: &Range<i64>,
    bytes: u64,
    kept: Option<&Path>,
) {
    let trash = kept.map(|path| tracing::field::display(path.display()));
    if reason.is_accident() {
        warn!(%log, ?offsets, bytes, ?reason, trash, "discarded records");
    } else {
        info!(%log, ?offsets, bytes, ?reason, trash, "discarded records");
    }
}
