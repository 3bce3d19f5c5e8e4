//! Logs as their users see them: what happens to a log, and what must hold afterwards.
#![allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]

mod accidents;
mod bad_blocks;
mod compaction;
mod compaction_races;
mod comparisons;
mod costs;
mod damage;
mod discarding;
mod faults;
mod foreign;
mod full_disk;
mod gaps;
mod journal;
mod journal_power;
mod journal_rolls;
mod lost_markers;
mod manager;
mod model;
mod movements;
mod open_files;
mod power;
mod prepending;
mod reading;
mod recent_batches;
mod recovery;
mod repair;
mod search;
mod short_disk;
mod together;
mod transactions;
mod volatile_disk;
mod volume;
mod writing;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_common::types::TopicPartition;
use ottla_common::verification::Verification;
use ottla_protocol::crc32c;
use ottla_protocol::record_batch::{RecordBatch, batches};
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordLimits};
use ottla_testing::folder;
use parking_lot::Mutex;

use super::error::{AppendError, StorageError};
use super::log::{AppendInfo, AppendOrigin, Keep, LeaderAppend, Log};
use super::log_config::LogConfig;
use crate::dir::log_dirs::LogDir;
use crate::dir::open_options::OpenOptions;
use crate::disk::files::Syncing;
use crate::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use crate::log::reader::{LogReadRequest, read_region};
use crate::segment::recent_batches::RecentMemory;

const NOW_MS: i64 = 1_700_000_000_000;

/// A log directory with one log in it.
struct Fixture {
    folder: tempfile::TempDir,
    file_system: FileSystem,
    config: LogConfig,
}

impl Fixture {
    fn new(config: LogConfig) -> Self {
        let folder = folder();
        Self { folder, file_system: FileSystem::real(), config }
    }

    fn with_faults(config: LogConfig) -> (Self, Arc<Faults>) {
        let faults = Arc::new(Faults::default());
        let file_system = FileSystem::with_hook(faults.clone());
        (Self { file_system, ..Self::new(config) }, faults)
    }

    fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join("t-0").join(name)
    }

    /// The newest file of this name that was cut from the log.
    fn trashed(&self, name: &str) -> PathBuf {
        let mut found = trash_entries(self.folder.path()).into_iter().rev();
        let found = found.find_map(|entry| entry.join("t-0").join(name).canonicalize().ok());
        found.unwrap_or_default()
    }

    fn try_open(&self, options: OpenOptions) -> Result<Log, StorageError> {
        let dir = Arc::new(open_dir(&self.file_system, self.folder.path()));
        super::recovery::open(&dir, self.topic_partition(), Arc::new(self.config.clone()), options)
    }

    /// Opens as after a crash, with nothing known to be on disk.
    fn open(&self) -> Log {
        self.try_open(crashed(0)).unwrap()
    }

    /// Opens as after a clean stop.
    fn open_clean(&self) -> Log {
        self.try_open(OpenOptions { was_clean: true, ..crashed(0) }).unwrap()
    }
}

fn open_dir(file_system: &FileSystem, path: &Path) -> LogDir {
    LogDir::open(file_system, path, Arc::new(RecentMemory::of_this_machine())).unwrap()
}

fn trash_entries(dir: &Path) -> Vec<PathBuf> {
    let trash = std::fs::read_dir(dir.join(crate::disk::folder_names::TRASH_FOLDER));
    let mut entries: Vec<_> = trash.into_iter().flatten().map(|it| it.unwrap().path()).collect();
    entries.sort();
    entries
}

/// For a log that was not closed.
fn crashed(recovery_point: i64) -> OpenOptions {
    OpenOptions {
        was_clean: false,
        recovery_point,
        known_end: 0,
        may_lack_end: false,
        is_same_boot: false,
        recovery_point_is_lost: false,
        is_distrusting: false,
        start_marks: crate::dir::open_options::StartMarks::Required,
        may_be_kafkas: false,
        log_start_offset: 0,
        high_watermark: 0,
        now_ms: NOW_MS,
        syncing: Syncing::Each,
    }
}

/// Records one millisecond apart.
fn records(options: BatchOptions, count: i64, timestamp: i64, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for number in 0..count {
        let value = vec![b'v'; value_bytes];
        builder.append(timestamp + number, Some(b"k"), Some(&value), &[]).unwrap();
    }
    builder.build().unwrap()
}

fn plain(count: i64, timestamp: i64) -> Bytes {
    records(BatchOptions::default(), count, timestamp, 100)
}

fn idempotent(producer_epoch: i16, base_sequence: i32, count: i64) -> Bytes {
    let options =
        BatchOptions { producer_id: 9, producer_epoch, base_sequence, ..BatchOptions::default() };
    records(options, count, NOW_MS, 100)
}

fn append(log: &Log, records: Bytes) -> Result<AppendInfo, AppendError> {
    append_in(log, records, 0)
}

fn append_in(log: &Log, records: Bytes, leader_epoch: i32) -> Result<AppendInfo, AppendError> {
    log.append_as_leader(records, append_of(leader_epoch, AppendOrigin::Client))
}

fn append_of(leader_epoch: i32, origin: AppendOrigin) -> LeaderAppend {
    LeaderAppend {
        leader_epoch,
        origin,
        now_ms: NOW_MS,
        verification: Verification::NotNeeded,
        may_reuse_sequence: false,
        keep: Keep::UntilCommitted,
    }
}

/// All batches from an offset on.
fn read_all(log: &Log, mut offset: i64) -> Vec<RecordBatch> {
    let mut found = Vec::new();
    loop {
        let upper_bound = log.log_end_offset();
        let request = LogReadRequest { offset, max_bytes: 4000, min_one_batch: true, upper_bound };
        let read = log.read(request).unwrap();
        let Some(region) = read.region else { return found };
        let bytes = read_region(&region).unwrap();
        let read_batches: Vec<_> = batches(bytes).collect::<Result<_, _>>().unwrap();
        for batch in &read_batches {
            batch.validate().unwrap();
        }
        assert_eq!(read_batches.first().unwrap().header.base_offset, read.first_offset);
        assert!(read_batches.last().unwrap().header.next_offset() <= read.next_offset);
        offset = read.next_offset;
        found.extend(read_batches);
    }
}

fn offsets_of(log: &Log) -> Vec<i64> {
    let found = read_all(log, log.local_start_offset());
    let records = found.iter().flat_map(|batch| batch.records(RecordLimits::default()));
    records.map(|record| record.unwrap().offset).collect()
}

/// Length and checksum of the files of a log's folder, by name.
fn files(folder: &Path) -> Vec<(String, (usize, u32))> {
    let mut files: Vec<_> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap())
        .map(|entry| {
            let content = std::fs::read(entry.path()).unwrap();
            let name = entry.file_name().into_string().unwrap();
            (name, (content.len(), crc32c::checksum(&content)))
        })
        .collect();
    files.sort();
    files
}

type Rule = (FileOperation, &'static str, Verdict);

/// Fails the calls that match a rule. Each rule is used once.
#[derive(Debug, Default)]
struct Faults {
    rules: Mutex<Vec<Rule>>,
    calls: Mutex<Vec<(FileOperation, String)>>,
    /// Each is held open, so that no other file gets its inode.
    bad_blocks: Mutex<Vec<(File, u64)>>,
}

impl Faults {
    /// The next such call on a file with this suffix fails.
    fn fail(&self, operation: FileOperation, suffix: &'static str, kind: io::ErrorKind) {
        self.rules.lock().push((operation, suffix, Verdict::Fail(kind.into())));
    }

    /// The next write to a file with this suffix stops after some bytes.
    fn cut_short(&self, suffix: &'static str, bytes: usize, kind: io::ErrorKind) {
        self.rules.lock().push((FileOperation::Write, suffix, Verdict::Short(bytes, kind.into())));
    }

    /// Every read of this position fails, for as long as the file is the same.
    fn spoil(&self, path: &Path, position: u64) {
        self.bad_blocks.lock().push((File::open(path).unwrap(), position));
    }

    fn count(&self, operation: FileOperation, suffix: &str) -> usize {
        let calls = self.calls.lock();
        calls.iter().filter(|call| call.0 == operation && call.1.ends_with(suffix)).count()
    }
}

impl FaultHook for Faults {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let path = path.to_string_lossy().into_owned();
        let mut rules = self.rules.lock();
        let place = rules.iter().position(|rule| rule.0 == operation && path.ends_with(rule.1));
        self.calls.lock().push((operation, path));
        place.map_or(Verdict::Proceed, |place| rules.remove(place).2)
    }

    fn is_unreadable(&self, file: &File, positions: Range<u64>) -> bool {
        let inode = |file: &File| file.metadata().unwrap().ino();
        let bad = self.bad_blocks.lock();
        bad.iter().any(|(bad, position)| positions.contains(position) && inode(bad) == inode(file))
    }
}
