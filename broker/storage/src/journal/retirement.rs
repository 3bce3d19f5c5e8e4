//! Syncs what a lap stands in for, so that its file can be cleared: its segments, and the folders
//! of those that are new.

use super::laps::Lap;
use super::policy::{RETIRING_THREADS, Urgency};
use crate::disk::parallel;
use crate::disk::volume::{Unsynced, Volume, sync_all};
use crate::error::StorageError;

/// Asks for the `urgency` before each sync.
pub(super) fn sync_segments(
    lap: &Lap,
    volume: Option<&Volume>,
    urgency: impl Fn() -> Urgency + Sync,
) -> Result<(), StorageError> {
    let files = lap.segments().map(|journaled| journaled.segment.file());
    // A file that its log has synced may be closed, and opening it again may fail.
    let files = files.filter(|file| file.has_unsynced_writes());
    let mut folders: Vec<_> = lap.segments().flat_map(|it| it.new_in.as_deref()).collect();
    folders.sort_by_key(|folder| folder.path());
    folders.dedup_by_key(|folder| folder.path());
    let folders = folders.into_iter().map(Unsynced::Folder);
    let mut left: Vec<_> = files.map(Unsynced::File).chain(folders).collect();
    for (threads, urgency_max) in [(1, Urgency::OneAtATime), (RETIRING_THREADS, Urgency::Several)] {
        let sync_or_leave = |unsynced| {
            if urgency() > urgency_max {
                return Ok(Some(unsynced));
            }
            Unsynced::sync(unsynced).map(|()| None)
        };
        let results = parallel::map(left, threads, sync_or_leave).into_iter();
        left = results.filter_map(Result::transpose).collect::<Result<_, _>>()?;
    }
    sync_all(volume, &left)?;
    lap.segments().for_each(|journaled| journaled.offsets.note_retired(&journaled.before));
    Ok(())
}
