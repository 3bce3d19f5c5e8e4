//! Frees the blocks of large removed files piece by piece. A file system that discards freed blocks
//! keeps the disk busy for as long as that takes, which for a whole segment stalls every sync.
//!
//! The name is gone at once. An open descriptor keeps the blocks, and the file is shortened through
//! it, but only while nobody else can see that: no reader has it open, and no other name links it.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use ottla_common::platform::platform;
use ottla_common::process::open_files::files_allowed;

use crate::disk::activity::CallsInProgress;
use crate::disk::client_delay::GAIN_MIN;

/// A multiple of the page cache's largest folio: cutting through one would zero bytes that a socket
/// may still be sending.
const STEP_BYTES: u64 = 2 * 1024 * 1024;

/// After a step, the disk is left to others for this many times as long: it may continue to work on
/// a discard that it has answered.
const PAUSE_FACTOR: u32 = 7;

/// Each takes a descriptor. Further files are freed at once.
const FILES_MAX: usize = 256;

/// They take at most one in this many of the process's descriptors.
const FILES_DIVISOR: usize = 16;

/// Then a file is left to its last reader, such as a backup. The journal keeps one open until the
/// next checkpoint.
const READERS_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(in crate::disk) struct RemovedFile {
    file: File,
    length: Cell<u64>,
    waits_until: Instant,
}

impl RemovedFile {
    /// Opens a segment that is about to be removed, if it is large.
    pub(in crate::disk) fn hold(path: &Path) -> Option<Self> {
        let found = path.symlink_metadata().ok()?;
        let is_segment = path.file_name()?.to_str()?.split('.').nth(1) == Some("log");
        let is_large = is_segment && found.is_file() && found.len() > STEP_BYTES;
        let file = is_large.then(|| OpenOptions::new().write(true).open(path))?.ok()?;
        Some(Self {
            file,
            length: found.len().into(),
            waits_until: Instant::now() + READERS_TIME_MAX,
        })
    }

    /// Returns whether another step should follow. After an error, closing the file does the rest.
    fn shorten(&self) -> bool {
        let Some(found) = self.file.metadata().ok().filter(|found| found.nlink() == 0) else {
            return false;
        };
        match platform().is_open_elsewhere(&self.file) {
            Ok(false) => {
                let length = found.len().saturating_sub(1) / STEP_BYTES * STEP_BYTES;
                self.length.set(length);
                length > 0 && self.file.set_len(length).is_ok()
            }
            Ok(true) => Instant::now() < self.waits_until,
            Err(_) => false,
        }
    }
}

/// Ends early if the disk is being filled so fast that freeing would fall behind.
#[derive(Clone, Copy, Debug)]
struct Pause {
    until: Instant,
    /// To the disk's files, when the pause began.
    appended_bytes: u64,
}

impl Pause {
    fn is_over(&self, now: Instant, appended_bytes: u64) -> bool {
        now >= self.until
            || appended_bytes - self.appended_bytes >= STEP_BYTES / u64::from(GAIN_MIN)
    }
}

#[derive(Debug, Default)]
pub(super) struct Removals {
    files: VecDeque<RemovedFile>,
    pause: Option<Pause>,
}

impl Removals {
    pub(super) fn push(&mut self, file: RemovedFile) {
        if self.files.len() < FILES_MAX.min(files_allowed() / FILES_DIVISOR) {
            self.files.push_back(file);
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.length.get()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    pub(super) fn clear(&mut self) {
        self.files.clear();
    }

    /// Counts among `calls`: housekeeping must not wait for a step that hangs.
    pub(super) fn step(&mut self, calls: &CallsInProgress, appended_bytes: u64) {
        let began = Instant::now();
        if self.pause.is_some_and(|pause| !pause.is_over(began, appended_bytes)) {
            return;
        }
        let Some(file) = self.files.pop_front() else { return };
        let _call = calls.begin();
        if file.shorten() {
            self.files.push_back(file);
        } else {
            drop(file);
        }
        let until = Instant::now() + began.elapsed() * PAUSE_FACTOR;
        self.pause = Some(Pause { until, appended_bytes });
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::platform::is_portable;

    use super::*;

    const LENGTH: u64 = 3 * STEP_BYTES + 5;

    fn segment(folder: &Path) -> (std::path::PathBuf, RemovedFile) {
        let path = folder.join("00000000000000000000.log.deleted");
        File::create(&path).unwrap().set_len(LENGTH).unwrap();
        let held = RemovedFile::hold(&path).unwrap();
        (path, held)
    }

    #[test]
    fn a_removed_file_is_shortened_only_after_its_last_reader() {
        let folder = ottla_testing::folder();
        let (path, held) = segment(folder.path());
        let reader = File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(held.shorten(), !is_portable());
        assert_eq!(reader.metadata().unwrap().len(), LENGTH);
        drop(reader);
        let mut lengths = vec![LENGTH];
        while held.shorten() {
            lengths.push(held.file.metadata().unwrap().len());
        }
        // A child process that another test is starting may hold the reader for a moment.
        lengths.dedup();
        let steps = [LENGTH, 3 * STEP_BYTES, 2 * STEP_BYTES, STEP_BYTES];
        assert_eq!(lengths, steps[..if is_portable() { 1 } else { 4 }]);
    }

    #[test]
    fn a_reader_that_stays_is_left_with_the_whole_file() {
        let folder = ottla_testing::folder();
        let (path, held) = segment(folder.path());
        let reader = File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let mut removals = Removals::default();
        removals.push(RemovedFile { waits_until: Instant::now(), ..held });
        removals.step(&CallsInProgress::default(), 0);
        assert!(removals.is_empty());
        assert_eq!(reader.metadata().unwrap().len(), LENGTH);
    }

    #[test]
    fn a_pause_ends_in_time_to_free_more_than_is_appended() {
        let now = Instant::now();
        let pause = Pause { until: now + Duration::from_secs(1), appended_bytes: 7 };
        assert!(!pause.is_over(now, 6 + STEP_BYTES / 2));
        assert!(pause.is_over(now, 7 + STEP_BYTES / 2));
        assert!(pause.is_over(pause.until, 7));
    }

    #[test]
    fn a_hard_link_keeps_its_content() {
        let folder = ottla_testing::folder();
        let ((path, held), backup) = (segment(folder.path()), folder.path().join("backup"));
        std::fs::hard_link(&path, &backup).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(!held.shorten());
        assert_eq!(backup.metadata().unwrap().len(), LENGTH);
    }

    #[test]
    fn other_files_give_their_space_back_at_once() {
        let folder = ottla_testing::folder();
        let path = folder.path().join("space-reserve");
        File::create(&path).unwrap().set_len(LENGTH).unwrap();
        assert!(RemovedFile::hold(&path).is_none());
    }
}
