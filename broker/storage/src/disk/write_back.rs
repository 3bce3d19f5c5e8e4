//! The appended bytes of one file that the disk has not been given yet, and the file's record of
//! lost writes. [`background`](super::background) writes them back, and so does a sync that finds
//! many.
//!
//! The kernel reports a write error only to the first caller that waits. So write-back and syncs
//! wait under one lock, and after either has failed, all later syncs fail.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use ottla_common::platform::platform;
use parking_lot::{FairMutex, Mutex};

use super::activity::DiskActivity;
use super::background::pace::{AGE_BYTES_MAX, FILE_BYTES_MIN, PIECE_BYTES_MIN, STEP_BYTES_MAX};
use super::open_files::Slot;

/// The page that the next append continues is not written back.
const PAGE_BYTES: u64 = 4096;

/// The state of a file's disk at an append.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskLoad {
    /// To all its files, so far.
    pub appended_bytes: u64,
    pub has_spare_time: bool,
}

#[derive(Debug, Default)]
struct Unwritten {
    range: Range<u64>,
    /// [`DiskLoad::appended_bytes`] when `range` got its first whole page.
    since: u64,
    is_queued: bool,
}

impl Unwritten {
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    fn take(&mut self, bytes_max: u64) -> Range<u64> {
        let start = self.range.start;
        let end = self.range.end.min(start.saturating_add(bytes_max));
        self.range.start = (end - end % PAGE_BYTES).max(start);
        start..self.range.start
    }
}

#[derive(Debug)]
pub(super) struct WriteBack {
    slot: Arc<Slot>,
    activity: Arc<DiskActivity>,
    unwritten: Mutex<Unwritten>,
    /// Why data was lost. Held while waiting for the disk.
    /// The lock is fair, so that others get it between the steps of a sync.
    failure: FairMutex<Option<String>>,
}

impl WriteBack {
    pub(super) fn new(slot: Arc<Slot>, activity: Arc<DiskActivity>) -> Self {
        Self { slot, activity, unwritten: Mutex::default(), failure: FairMutex::default() }
    }

    /// Returns whether the caller has to queue the file.
    pub(super) fn note_append(&self, appended: Range<u64>, disk: DiskLoad) -> bool {
        let mut unwritten = self.unwritten.lock();
        if unwritten.bytes() < PAGE_BYTES {
            unwritten.since = disk.appended_bytes;
        }
        // The file may have been cut, or opened with its bytes on disk.
        let start = if unwritten.bytes() == 0 { appended.start } else { unwritten.range.start };
        unwritten.range = start.min(appended.start)..appended.end;
        let is_old = disk.appended_bytes.saturating_sub(unwritten.since) >= AGE_BYTES_MAX;
        let enough = if is_old && disk.has_spare_time { PIECE_BYTES_MIN } else { FILE_BYTES_MIN };
        unwritten.bytes() >= enough && !std::mem::replace(&mut unwritten.is_queued, true)
    }

    /// For a file that was taken from the queue: its step, unless a sync has done the work, and
    /// whether it has to be queued again.
    pub(super) fn take_turn(self: &Arc<Self>, bytes_max: u64) -> (Option<WriteBackStep>, bool) {
        let mut unwritten = self.unwritten.lock();
        let range = (unwritten.bytes() >= PIECE_BYTES_MIN).then(|| unwritten.take(bytes_max));
        let stays_queued = unwritten.bytes() >= FILE_BYTES_MIN;
        unwritten.is_queued = stays_queued;
        drop(unwritten);
        (range.and_then(|range| self.step(range)), stays_queued)
    }

    pub(super) fn write_all(self: &Arc<Self>) {
        let range = self.unwritten.lock().take(u64::MAX);
        self.step(range).iter().for_each(WriteBackStep::wait);
    }

    fn step(self: &Arc<Self>, range: Range<u64>) -> Option<WriteBackStep> {
        // A file that is closed has nothing unsynced.
        Some(WriteBackStep { owner: self.clone(), file: self.slot.open_file()?, range })
    }

    /// Syncs the file. A backlog is first written in steps, between which other syncs get the disk.
    pub(super) fn sync(&self, file: &File) -> io::Result<()> {
        let steps = self.unwritten.lock().bytes().saturating_sub(1) / STEP_BYTES_MAX;
        for _ in 0..steps {
            let range = self.unwritten.lock().take(STEP_BYTES_MAX);
            self.wait_for(|| platform().write_back(file, range))?;
        }
        self.note_written();
        self.wait_for(|| file.sync_data())
    }

    /// A sync that begins now takes care of all that was appended.
    pub(super) fn note_written(&self) {
        let mut unwritten = self.unwritten.lock();
        unwritten.range.start = unwritten.range.end;
    }

    /// Waits for a call in progress.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.lock().is_some()
    }

    fn wait_for(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut failure = self.failure.lock();
        if let Some(cause) = &*failure {
            return Err(io::Error::other(format!("an earlier write to the disk failed: {cause}")));
        }
        call().inspect_err(|error| *failure = Some(error.to_string()))
    }
}

/// A part of a file on its way to the disk. The file's next sync reports an error.
#[derive(Debug)]
pub(super) struct WriteBackStep {
    owner: Arc<WriteBack>,
    file: Arc<File>,
    range: Range<u64>,
}

impl WriteBackStep {
    pub(super) fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(super) fn start(&self) {
        self.run(|| platform().start_write_back(&self.file, self.range.clone()));
    }

    pub(super) fn wait(&self) {
        self.run(|| platform().write_back(&self.file, self.range.clone()));
    }

    /// If ext4 cannot allocate blocks, it drops the data and tells only the caller that started the
    /// write. So later syncs, of the file or of the volume, have to learn it from here.
    fn run(&self, call: impl FnOnce() -> io::Result<()>) {
        let _call = self.owner.activity.calls.begin();
        let mut has_failed = self.owner.activity.has_failed_write_back.lock();
        *has_failed |= self.owner.wait_for(call).is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::super::files::FileSystem;
    use super::super::open_files::OpenFiles;
    use super::*;

    const MIN: u64 = FILE_BYTES_MIN;
    const BUSY: DiskLoad = DiskLoad { appended_bytes: 0, has_spare_time: false };

    fn opened() -> (Arc<WriteBack>, Arc<File>) {
        let slot = OpenFiles::new(10, 10).admit(tempfile::tempfile().unwrap());
        let file = slot.open_file().unwrap();
        (Arc::new(WriteBack::new(slot, Arc::default())), file)
    }

    fn turn(file: &Arc<WriteBack>, bytes_max: u64) -> (Option<Range<u64>>, bool) {
        let (step, stays_queued) = file.take_turn(bytes_max);
        (step.map(|step| step.range), stays_queued)
    }

    #[test]
    fn a_file_is_queued_once_and_each_whole_page_is_written_once() {
        let (file, _) = opened();
        assert!(!file.note_append(MIN..2 * MIN - 1, BUSY));
        assert!(file.note_append(2 * MIN - 1..3 * MIN, BUSY));
        assert!(!file.note_append(3 * MIN..4 * MIN + 10, BUSY));
        assert_eq!(turn(&file, MIN + 1), (Some(MIN..2 * MIN), true));
        assert_eq!(turn(&file, u64::MAX), (Some(2 * MIN..4 * MIN), false));
        assert!(file.note_append(4 * MIN + 10..5 * MIN, BUSY));
        assert_eq!(turn(&file, u64::MAX), (Some(4 * MIN..5 * MIN), false));
    }

    #[test]
    fn a_small_end_is_written_when_it_is_old_and_the_disk_has_time() {
        const PIECE: u64 = PIECE_BYTES_MIN;
        let (file, _) = opened();
        let at = |appended_bytes| DiskLoad { appended_bytes, has_spare_time: true };
        let old = at(100 + AGE_BYTES_MAX);
        assert!(!file.note_append(0..PIECE, at(100)));
        assert!(!file.note_append(PIECE..2 * PIECE, at(99 + AGE_BYTES_MAX)));
        assert!(!file.note_append(2 * PIECE..3 * PIECE, DiskLoad { has_spare_time: false, ..old }));
        assert!(file.note_append(3 * PIECE..3 * PIECE + 1, old));
        assert_eq!(turn(&file, u64::MAX), (Some(0..3 * PIECE), false));
        assert!(!file.note_append(3 * PIECE + 1..5 * PIECE, old), "its age begins again");
    }

    #[test]
    fn a_sync_or_a_truncation_leaves_only_what_follows() {
        let (file, handle) = opened();
        assert!(file.note_append(0..5 * STEP_BYTES_MAX, BUSY));
        file.sync(&handle).unwrap();
        assert_eq!(turn(&file, u64::MAX), (None, false));
        assert!(file.note_append(5 * STEP_BYTES_MAX..6 * STEP_BYTES_MAX, BUSY));
        assert!(!file.note_append(MIN..2 * MIN, BUSY));
        assert_eq!(turn(&file, u64::MAX), (Some(MIN..2 * MIN), false));
    }

    #[test]
    fn a_sync_of_the_volume_does_not_count_for_a_file_whose_own_sync_has_failed() {
        let file = FileSystem::real().open("/dev/null".as_ref()).unwrap();
        assert!(file.end_sync(&file.begin_sync()));
        let begun = file.begin_sync();
        file.sync_data().unwrap_err();
        assert!(!file.end_sync(&begun));
    }

    #[test]
    fn every_sync_reports_an_error_that_write_back_has_taken_from_the_kernel() {
        let (file, handle) = opened();
        assert!(file.note_append(0..MIN, BUSY));
        file.take_turn(MIN).0.unwrap().run(|| Err(rustix::io::Errno::IO.into()));
        assert!(*file.activity.has_failed_write_back.lock() && file.has_failed());
        for _ in 0..2 {
            let error = file.sync(&handle).unwrap_err().to_string();
            assert!(error.contains("Input/output error"), "{error}");
        }
    }
}
