//! The journal: when it is used, what it restores, and what happens when it fails.

use ottla_common::types::{BrokerId, TopicId, Uuid};

use super::*;
use crate::disk::folder_names::parse_folder;
use crate::flush::journal_committer::JournalCommitter;
use crate::log_manager::{LogManager, LogManagerConfig};

const JOURNAL_BYTES_MAX: u64 = 256 * 1024;
pub(super) const SEGMENT: &str = "t-0/00000000000000000000.log";

pub(super) fn config(dir: &Path, file_system: FileSystem) -> LogManagerConfig {
    let config = LogManagerConfig::new(vec![dir.to_owned()], BrokerId(1));
    LogManagerConfig {
        file_system,
        recovery_threads_per_dir: 1,
        flush_threads_per_dir: 1,
        ..config
    }
}

/// Logs with a journal whose work is done on the test's thread.
pub(super) struct Journaled {
    pub manager: Arc<LogManager>,
    committer: JournalCommitter,
}

impl Journaled {
    pub(crate) fn open(dir: &Path, file_system: FileSystem) -> Self {
        Self::with_journal_of(JOURNAL_BYTES_MAX, dir, file_system)
    }

    pub(crate) fn with_journal_of(bytes_max: u64, dir: &Path, file_system: FileSystem) -> Self {
        let manager = LogManager::open(config(dir, file_system), NOW_MS).unwrap();
        let fallback = Box::new(|log: Arc<Log>| {
            let _ = log.flush();
            log.sync().request().end();
        });
        let dir = manager.dirs()[0].clone();
        Self { manager, committer: JournalCommitter::new(dir, bytes_max, fallback) }
    }

    pub(crate) fn create(&self, partition: i32) {
        let config = Arc::new(LogConfig { segment_bytes: 12_000, ..LogConfig::default() });
        let (name, id) = (TopicPartition::new("t", partition), TopicId::random().unwrap());
        self.manager.get_or_create(&name, id, config, NOW_MS).unwrap().flush().unwrap();
    }

    pub(crate) fn log(&self, partition: i32) -> Arc<Log> {
        self.manager.any_log(&TopicPartition::new("t", partition)).unwrap()
    }

    pub(crate) fn commit(&self, partitions: &[i32]) {
        let logs: Vec<_> = partitions.iter().map(|partition| self.log(*partition)).collect();
        logs.iter().for_each(|log| self.committer.push(log.clone()));
        self.committer.commit_now();
        logs.iter().for_each(|log| assert_eq!(log.unflushed_records(), 0));
    }

    pub(crate) fn maintain(&self) {
        self.manager.dirs()[0].journal().maintain().unwrap();
    }

    pub(crate) fn grow(&self) {
        self.manager.dirs()[0].journal().grow();
    }

    pub(crate) fn write(&self, partition: i32, timestamp: i64) {
        append(&self.log(partition), plain(2, timestamp)).unwrap();
        self.commit(&[partition]);
    }
}

/// Three empty logs and a journal that is ready.
pub(super) fn start() -> (tempfile::TempDir, Arc<Faults>, Journaled) {
    let (dir, faults) = (folder(), Arc::new(Faults::default()));
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(faults.clone()));
    (0..3).for_each(|partition| broker.create(partition));
    broker.maintain();
    faults.calls.lock().clear();
    (dir, faults, broker)
}

pub(super) fn journal_syncs(faults: &Faults) -> usize {
    let syncs = |name| faults.count(FileOperation::SyncData, name);
    syncs("journal.a") + syncs("journal.b")
}

fn has_journal(dir: &Path) -> bool {
    dir.join("journal.a").exists() || dir.join("journal.b").exists()
}

fn journal_bytes(dir: &Path) -> u64 {
    ["journal.a", "journal.b"].map(|name| dir.join(name).metadata().unwrap().len()).iter().sum()
}

/// Fills both files several times, faster than they are retired.
fn fill(broker: &Journaled) {
    for round in 1..=200 {
        broker.write(round % 3, NOW_MS);
        broker.grow();
        if round % 50 == 0 {
            broker.maintain();
        }
    }
}

pub(super) fn reopened_end(dir: &Path) -> i64 {
    Journaled::open(dir, FileSystem::real()).log(0).log_end_offset()
}

/// Two batches of t-0 are only in the journal.
fn after_a_power_cut() -> tempfile::TempDir {
    let (dir, _, broker) = start();
    broker.write(0, NOW_MS);
    broker.write(0, NOW_MS + 10);
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    dir
}

/// Runs a broker on the directory that does not know the journal.
pub(super) fn without_the_journal(dir: &Path, run: impl FnOnce(Journaled)) {
    let names = ["journal.a", "journal.b"].map(|name| dir.join(name));
    let kept = names.clone().map(|path| std::fs::read(path).unwrap());
    names.iter().for_each(|path| std::fs::remove_file(path).unwrap());
    run(Journaled::open(dir, FileSystem::real()));
    names.iter().zip(kept).for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
}

#[test]
fn one_sync_flushes_many_logs() {
    let (_dir, faults, broker) = start();
    for partition in 0..3 {
        append(&broker.log(partition), plain(2, NOW_MS)).unwrap();
    }
    broker.commit(&[0, 1, 2]);
    assert_eq!((journal_syncs(&faults), faults.count(FileOperation::SyncData, ".log")), (1, 0));
    let log = broker.log(0);
    assert_eq!(log.prepare_checkpoint().unwrap(), 0, "the segment is not on disk");
    broker.manager.checkpoint();
    assert_eq!(log.offsets().recovery_point, 2);
}

#[test]
fn a_large_write_is_synced_in_its_own_file() {
    let (_dir, faults, broker) = start();
    append(&broker.log(0), records(BatchOptions::default(), 1, NOW_MS, 9_000)).unwrap();
    broker.commit(&[0]);
    assert_eq!((journal_syncs(&faults), faults.count(FileOperation::SyncData, ".log")), (0, 1));
    broker.write(0, NOW_MS);
    assert_eq!(journal_syncs(&faults), 1);
}

#[test]
fn replay_restores_what_the_segments_lost_and_removes_the_journal() {
    let dir = after_a_power_cut();
    assert_eq!(reopened_end(dir.path()), 4);
    assert!(!has_journal(dir.path()));
}

#[test]
fn a_clean_stop_leaves_no_journal() {
    let (dir, _, broker) = start();
    broker.write(0, NOW_MS);
    assert!(has_journal(dir.path()));
    broker.manager.close(1);
    assert!(!has_journal(dir.path()));
}

#[test]
fn replay_does_not_undo_a_truncation() {
    let (dir, _, broker) = start();
    broker.write(0, NOW_MS);
    broker.write(0, NOW_MS + 10);
    broker.log(0).truncate_to(2).unwrap();
    drop(broker);
    assert_eq!(reopened_end(dir.path()), 2);
}

#[test]
fn replay_leaves_alone_what_another_program_wrote_after_the_crash() {
    for stops_cleanly in [false, true] {
        let dir = after_a_power_cut();
        without_the_journal(dir.path(), |other| {
            append(&other.log(0), plain(1, NOW_MS + 500)).unwrap();
            if stops_cleanly {
                other.manager.close(1);
            }
        });
        let written = std::fs::read(dir.path().join(SEGMENT)).unwrap();
        assert_eq!(reopened_end(dir.path()), 1);
        assert_eq!(std::fs::read(dir.path().join(SEGMENT)).unwrap(), written);
        assert!(!has_journal(dir.path()));
    }
}

#[test]
fn replay_writes_nothing_into_another_topic_of_the_same_name() {
    let dir = after_a_power_cut();
    without_the_journal(dir.path(), |other| {
        other.manager.delete(&TopicPartition::new("t", 0)).unwrap();
        other.create(0);
    });
    assert_eq!(reopened_end(dir.path()), 0);
}

#[test]
fn entries_that_cannot_be_replayed_wait_for_a_later_start_and_other_logs_go_on() {
    let (dir, faults, broker) = start();
    for partition in [0, 1, 0, 1] {
        broker.write(partition, NOW_MS);
    }
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    for _ in 0..2 {
        faults.fail(FileOperation::Open, SEGMENT, io::ErrorKind::PermissionDenied);
        let broker = Journaled::open(dir.path(), FileSystem::with_hook(faults.clone()));
        assert_eq!(broker.manager.damaged().len(), 1);
        broker.log(1).truncate_to(2).unwrap();
        broker.manager.close(1);
    }
    let broker = Journaled::open(dir.path(), FileSystem::real());
    assert_eq!([0, 1].map(|partition| broker.log(partition).log_end_offset()), [4, 2]);
    assert!(!dir.path().join("journal.pending").exists());
}

#[test]
fn entries_that_wait_for_a_later_start_share_commits() {
    let (dir, faults, broker) = start();
    // More than one commit holds, in two segments.
    for _ in 0..12 {
        append(&broker.log(0), records(BatchOptions::default(), 1, NOW_MS, 1_500)).unwrap();
        broker.commit(&[0]);
    }
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    faults.fail(FileOperation::Open, SEGMENT, io::ErrorKind::PermissionDenied);
    drop(Journaled::open(dir.path(), FileSystem::with_hook(faults)));
    let pending = dir.path().join("journal.pending").metadata().unwrap().len();
    assert!((16 * 1024 + 1..=24 * 1024).contains(&pending), "{pending}");
    let broker = Journaled::open(dir.path(), FileSystem::real());
    assert_eq!(offsets_of(&broker.log(0)), (0..12).collect::<Vec<i64>>());
}

#[test]
fn a_damaged_commit_costs_its_own_batches_and_every_log_knows() {
    // In the magic, the salt, the length and the batches of the first commit, and in the second.
    for position in [0, 20, 26, 200, 4096 + 200] {
        let (dir, _, broker) = start();
        (0..3).for_each(|round| broker.write(0, NOW_MS + round));
        drop(broker);
        std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
        let path = dir.path().join("journal.b");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[position] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let broker = Journaled::open(dir.path(), FileSystem::real());
        let first = 2 * (position / 4096) as i64;
        let intact: Vec<_> = (0..first).chain(first + 2..6).collect();
        assert_eq!(offsets_of(&broker.log(0)), intact, "byte {position}");
        assert_eq!(damage::missing(&broker.log(0)), [(first, first + 2), (6, 6)]);
        assert_eq!(
            damage::missing(&broker.log(1)),
            [(0, 0)],
            "the commit may have had its batches"
        );
        assert!(!broker.log(1).damage().has_lost_all());
        assert_eq!(std::fs::read(dir.path().join("journal.kept")).unwrap(), bytes);
        broker.log(1).damage().refetch_missing().unwrap();
        drop(broker);
        assert!(
            Journaled::open(dir.path(), FileSystem::real())
                .log(1)
                .damage()
                .missing_offsets()
                .is_empty()
        );
    }
}

#[test]
fn a_segment_that_is_gone_is_missed_if_the_journal_has_batches_of_it() {
    let dir = after_a_power_cut();
    std::fs::remove_dir_all(dir.path().join("t-0")).unwrap();
    assert!(Journaled::open(dir.path(), FileSystem::real()).log(0).damage().has_lost_all());
}

#[test]
fn a_journal_of_an_earlier_version_is_replayed_and_no_file_has_the_name_of_a_log() {
    let dir = after_a_power_cut();
    for (name, earlier) in [("journal.a", "journal-0"), ("journal.b", "journal-1")] {
        std::fs::rename(dir.path().join(name), dir.path().join(earlier)).unwrap();
    }
    let name = TopicPartition::new("journal", 0);
    for round in 0..2 {
        let broker = Journaled::open(dir.path(), FileSystem::real());
        assert_eq!(broker.log(0).log_end_offset(), 4);
        broker.maintain();
        let log = broker.manager.get_or_create(&name, Uuid([1; 16]), Arc::default(), NOW_MS);
        assert_eq!(append(&log.unwrap(), plain(1, NOW_MS)).unwrap().first_offset, round);
        let entries = FileSystem::real().list(dir.path()).unwrap();
        let mut files = entries.iter().filter(|entry| !entry.is_folder);
        assert!(files.all(|file| parse_folder(&file.name).is_none()), "{entries:?}");
    }
}

#[test]
fn logs_sync_their_own_files_while_the_journal_cannot_be_written() {
    let (dir, faults, broker) = start();
    // The second failure is that of clearing the file, which is then removed.
    for _ in 0..2 {
        faults.fail(FileOperation::Write, "journal.b", io::ErrorKind::StorageFull);
    }
    broker.write(0, NOW_MS);
    broker.maintain();
    broker.write(0, NOW_MS);
    assert!(broker.manager.has_online_dir() && !has_journal(dir.path()));
    assert_eq!((broker.log(0).offsets().synced, journal_syncs(&faults)), (4, 0));

    broker.manager.checkpoint();
    broker.maintain();
    broker.write(0, NOW_MS);
    assert_eq!(broker.log(0).offsets().synced, 4, "the journal is used again");
    drop(broker);
    assert_eq!(reopened_end(dir.path()), 6);
}

#[test]
fn a_segment_that_cannot_be_synced_takes_the_directory_offline_and_keeps_the_journal() {
    let (dir, faults, broker) = start();
    broker.write(0, NOW_MS);
    faults.fail(FileOperation::SyncData, ".log", io::ErrorKind::Other);
    broker.manager.checkpoint();
    assert!(!broker.manager.has_online_dir());
    broker.manager.close(1);
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    assert_eq!(reopened_end(dir.path()), 2);
}

#[test]
fn an_undone_append_is_synced_before_the_journal_takes_its_place() {
    let (_dir, faults, broker) = start();
    faults.cut_short(".log", 200, io::ErrorKind::StorageFull);
    assert!(append(&broker.log(0), plain(2, NOW_MS)).is_err());
    broker.commit(&[0]);
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 1);
}

#[test]
fn retiring_does_not_open_a_segment_that_its_log_has_synced() {
    let (_dir, faults, broker) = start();
    broker.write(0, NOW_MS);
    broker.log(0).flush().unwrap();
    broker.manager.dirs()[0].empty_journal().unwrap();
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 1);
}

#[test]
fn the_files_grow_to_their_limit_and_shrink_when_the_broker_has_long_been_quiet() {
    let (dir, _, broker) = start();
    let smallest = journal_bytes(dir.path());
    fill(&broker);
    assert_eq!(journal_bytes(dir.path()), JOURNAL_BYTES_MAX);
    broker.manager.checkpoint();
    for _ in 0..4 {
        assert_eq!(journal_bytes(dir.path()), JOURNAL_BYTES_MAX, "a short quiet changes nothing");
        broker.write(0, NOW_MS);
        broker.manager.checkpoint();
    }
    broker.manager.checkpoint();
    assert_eq!(journal_bytes(dir.path()), smallest);
}

#[test]
fn a_load_that_one_file_holds_lets_no_file_grow() {
    let (dir, _, broker) = start();
    let smallest = journal_bytes(dir.path());
    for round in 0..30 {
        broker.write(round % 3, NOW_MS);
        broker.grow();
        if round % 3 == 2 {
            broker.manager.checkpoint();
        }
    }
    assert_eq!(journal_bytes(dir.path()), smallest);
}

#[test]
fn commits_only_overwrite_what_was_written_and_synced_before() {
    /// Counts the syncs of a file of the journal that has grown, and checks that it grew by zeros.
    #[derive(Debug, Default)]
    struct Growth(Mutex<(std::collections::HashMap<PathBuf, usize>, usize)>);
    impl FaultHook for Growth {
        fn before(&self, operation: FileOperation, path: &Path, _: usize) -> Verdict {
            if operation == FileOperation::SyncData && path.file_stem() == Some("journal".as_ref())
            {
                let (bytes, (lengths, steps)) = (std::fs::read(path).unwrap(), &mut *self.0.lock());
                let new = &bytes[lengths.insert(path.to_owned(), bytes.len()).unwrap_or(0)..];
                assert!(new.iter().all(|byte| *byte == 0), "a commit has extended {path:?}");
                *steps += usize::from(!new.is_empty());
            }
            Verdict::Proceed
        }
    }
    let (dir, growth) = (folder(), Arc::new(Growth::default()));
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(growth.clone()));
    (0..3).for_each(|partition| broker.create(partition));
    broker.maintain();
    fill(&broker);
    assert_eq!(journal_bytes(dir.path()), JOURNAL_BYTES_MAX);
    let steps = growth.0.lock().1;
    fill(&broker);
    assert!(steps > 2 && growth.0.lock().1 == steps, "the files are kept");
}

#[test]
fn a_file_that_cannot_grow_keeps_its_commits_and_logs_sync_their_own_files() {
    let (dir, faults, broker) = start();
    let smallest = journal_bytes(dir.path());
    // Both files are full then.
    (0..8).for_each(|_| broker.write(0, NOW_MS));
    faults.cut_short("journal.a", 4096, io::ErrorKind::StorageFull);
    broker.write(1, NOW_MS);
    assert_eq!((broker.log(1).offsets().synced, journal_bytes(dir.path())), (2, smallest));
    assert!(broker.manager.has_online_dir());
    drop(broker);
    std::fs::write(dir.path().join(SEGMENT), b"").unwrap();
    assert_eq!(reopened_end(dir.path()), 16);
}

#[test]
fn a_disk_that_fills_up_gets_the_space_of_the_journal_back() {
    #[derive(Debug)]
    struct FreeSpace(Mutex<u64>);
    impl FaultHook for FreeSpace {
        fn before(&self, _: FileOperation, _: &Path, _: usize) -> Verdict {
            Verdict::Proceed
        }
        fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
            Some((1 << 30, *self.0.lock()))
        }
    }
    let (dir, free) = (folder(), Arc::new(FreeSpace(Mutex::new(1 << 30))));
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(free.clone()));
    (0..3).for_each(|partition| broker.create(partition));
    broker.maintain();
    let smallest = journal_bytes(dir.path());
    fill(&broker);
    *free.0.lock() = 0;
    broker.manager.housekeeping(NOW_MS);
    assert_eq!(journal_bytes(dir.path()), smallest);
    assert_eq!(broker.log(0).offsets().synced, broker.log(0).log_end_offset());
}

#[test]
fn the_journal_shrinks_when_records_are_refused_although_the_volume_has_room() {
    let (dir, _, broker) = start();
    let (smallest, log_dir) = (journal_bytes(dir.path()), broker.manager.dirs()[0].clone());
    fill(&broker);
    for _ in 0..4 {
        log_dir.space().refused(dir.path(), 0, &log_dir.reserve().full());
        broker.manager.housekeeping(NOW_MS);
    }
    assert_eq!(journal_bytes(dir.path()), smallest);
}

#[test]
fn many_small_entries_end_a_lap_before_its_file_is_full() {
    let (_dir, faults, broker) = start();
    fill(&broker);
    broker.manager.checkpoint();
    (0..3).for_each(|partition| broker.log(partition).set_config(Arc::default()));
    faults.calls.lock().clear();
    for _ in 0..22 {
        for partition in 0..3 {
            append(&broker.log(partition), plain(1, NOW_MS)).unwrap();
        }
        broker.commit(&[0, 1, 2]);
    }
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 0);
    broker.maintain();
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 3);
}

#[test]
fn a_checkpoint_syncs_single_segments_between_commits_and_a_truncation_all_at_once() {
    /// Commits before each sync of a segment.
    #[derive(Default)]
    struct BusyProducer(Mutex<Option<Box<dyn Fn() + Send>>>, Faults);
    impl std::fmt::Debug for BusyProducer {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("BusyProducer")
        }
    }
    impl FaultHook for BusyProducer {
        fn before(&self, operation: FileOperation, path: &Path, length: usize) -> Verdict {
            if operation == FileOperation::SyncData && path.extension() == Some("log".as_ref()) {
                self.0.lock().iter().for_each(|commit| commit());
            }
            self.1.before(operation, path, length)
        }
    }
    let (dir, hook) = (folder(), Arc::new(BusyProducer::default()));
    let broker = Arc::new(Journaled::open(dir.path(), FileSystem::with_hook(hook.clone())));
    (0..6).for_each(|partition| broker.create(partition));
    broker.maintain();
    let (log_dir, same) = (broker.manager.dirs()[0].clone(), broker.clone());
    let syncs_of = |retire: &dyn Fn()| {
        (0..5).for_each(|partition| _ = append(&broker.log(partition), plain(2, NOW_MS)).unwrap());
        broker.commit(&[0, 1, 2, 3, 4]);
        hook.1.calls.lock().clear();
        retire();
        let count = |operation, suffix| hook.1.count(operation, suffix);
        (count(FileOperation::SyncData, ".log"), count(FileOperation::SyncVolume, ""))
    };
    *hook.0.lock() = Some(Box::new(move || same.write(5, NOW_MS)));
    assert_eq!(syncs_of(&|| log_dir.retire_journal_gently(u64::MAX).unwrap()), (5, 0));
    *hook.0.lock() = None;
    let (_, volume_syncs) = syncs_of(&|| broker.log(0).truncate_to(0).unwrap());
    assert_eq!(volume_syncs, usize::from(log_dir.syncing(5) == Syncing::Later));
}

#[test]
fn an_ended_lap_is_retired_while_a_commit_waits_for_the_disk() {
    /// Runs a job on another thread during the next sync of the journal, and waits for it.
    #[derive(Default)]
    struct DuringCommit(Mutex<Option<Box<dyn FnOnce() + Send>>>);
    impl std::fmt::Debug for DuringCommit {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("DuringCommit")
        }
    }
    impl FaultHook for DuringCommit {
        fn before(&self, operation: FileOperation, _path: &Path, _length: usize) -> Verdict {
            let job = self.0.lock().take_if(|_| operation == FileOperation::SyncData);
            if let Some(job) = job {
                let thread = std::thread::spawn(job);
                ottla_testing::until(|| thread.is_finished());
            }
            Verdict::Proceed
        }
    }
    let (dir, hook) = (folder(), Arc::new(DuringCommit::default()));
    let broker = Journaled::open(dir.path(), FileSystem::with_hook(hook.clone()));
    (0..2).for_each(|partition| broker.create(partition));
    broker.maintain();
    // The first lap has room for four commits.
    (0..4).for_each(|_| broker.write(0, NOW_MS));
    broker.write(1, NOW_MS);
    let log_dir = broker.manager.dirs()[0].clone();
    *hook.0.lock() = Some(Box::new(move || log_dir.retire_journal_through(1).unwrap()));
    broker.write(1, NOW_MS);
    let synced = [0, 1].map(|partition| broker.log(partition).offsets().synced);
    assert_eq!(synced, [broker.log(0).log_end_offset(), 0]);
}

#[test]
fn commits_keep_a_file_while_a_checkpoint_retires_two_laps() {
    let (_dir, faults, broker) = start();
    (0..5).for_each(|_| broker.write(0, NOW_MS));
    // The checkpoint ends while it retires the first lap.
    faults.fail(FileOperation::SyncData, ".log", io::ErrorKind::Other);
    assert!(broker.manager.dirs()[0].journal().retire_gently(u64::MAX).is_err());
    broker.write(1, NOW_MS);
    assert_eq!(journal_syncs(&faults), 6);
}

#[test]
fn compaction_retires_only_laps_with_its_own_segments_and_never_syncs_the_volume() {
    use super::compaction::{clean, compacted, contents, put, roll};

    let (dir, faults, broker) = start();
    (3..6).for_each(|partition| broker.create(partition));
    let keyed = broker.log(0);
    keyed.set_config(Arc::new(compacted()));
    let write = |value| {
        put(&keyed, BatchOptions::default(), &[("k", Some(value))]);
        broker.commit(&[0]);
        (1..6).for_each(|partition| broker.write(partition, NOW_MS));
    };
    let only_in_journal = || broker.log(1).offsets().synced < broker.log(1).log_end_offset();

    ["a", "b"].into_iter().for_each(write);
    roll(&keyed);
    broker.manager.checkpoint();
    ["c", "d"].into_iter().for_each(write);
    keyed.set_high_watermark(keyed.log_end_offset());
    clean(&keyed, NOW_MS);
    assert!(only_in_journal(), "the lap has batches of the active segment only");

    roll(&keyed);
    faults.calls.lock().clear();
    clean(&keyed, NOW_MS);
    assert!(!only_in_journal());
    assert_eq!(faults.count(FileOperation::SyncVolume, ""), 0);
    drop((keyed, broker));
    let reopened = Journaled::open(dir.path(), FileSystem::real());
    assert_eq!(contents(&reopened.log(0)), "k=d@3");
}

#[test]
fn a_lap_is_retired_when_its_file_is_full() {
    let (_dir, faults, broker) = start();
    (0..4).for_each(|round| broker.write(round % 3, NOW_MS));
    broker.maintain();
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 0);
    broker.write(0, NOW_MS);
    broker.maintain();
    assert_eq!(faults.count(FileOperation::SyncData, ".log"), 3);
}

#[test]
fn the_threads_create_the_files_retire_laps_and_let_both_files_grow() {
    let dir = folder();
    let config = config(dir.path(), FileSystem::real());
    let config = LogManagerConfig { journal_bytes_max: JOURNAL_BYTES_MAX, ..config };
    let manager = LogManager::open(config, NOW_MS).unwrap();
    let log = manager::create(&manager, 0, TopicId::random().unwrap());
    let started = std::time::Instant::now();
    let write_until = |what: &str, holds: &dyn Fn() -> bool| {
        while !holds() {
            assert!(started.elapsed().as_secs() < 60, "never did {what}");
            append(&log, plain(1, NOW_MS)).unwrap();
            manager::flush(&manager, &log);
        }
    };
    write_until("a flush take the journal", &|| log.offsets().synced < log.offsets().flushed);
    let journaled = log.log_end_offset();
    write_until("a retirement sync it", &|| log.offsets().synced >= journaled);
    let has_grown = |name| dir.path().join(name).metadata().unwrap().len() > 16 * 1024;
    write_until("the files grow", &|| has_grown("journal.a") && has_grown("journal.b"));
}

#[test]
fn concurrent_writers_are_flushed_by_the_threads() {
    let dir = folder();
    let config = config(dir.path(), FileSystem::real());
    let config = LogManagerConfig { journal_bytes_max: JOURNAL_BYTES_MAX, ..config };
    let manager = LogManager::open(config, NOW_MS).unwrap();
    std::thread::scope(|scope| {
        for partition in 0..4 {
            let manager = &manager;
            scope.spawn(move || {
                let log = manager::create(manager, partition, TopicId::random().unwrap());
                for round in 1..=200 {
                    append(&log, plain(1, NOW_MS)).unwrap();
                    manager::flush(manager, &log);
                    if round % 50 == 0 {
                        log.truncate_to(log.log_end_offset() - 5).unwrap();
                    }
                }
            });
        }
    });
    assert!(has_journal(dir.path()));
    drop(manager);
    assert_eq!(reopened_end(dir.path()), 180);
}
