//! One accident to one file of a log directory, for every file that the directory has. A file that
//! only repeats what the batches say costs nothing; a log that has lost batches says so.

use std::collections::BTreeMap;

use ottla_common::types::{BrokerId, Uuid};
use ottla_protocol::records::EndTransactionMarker;

use super::*;
use crate::formats::leader_epochs::LeaderEpochs;
use crate::log::AbortedTransaction;
use crate::log_manager::{LogManager, LogManagerConfig};

const TOPIC_ID: Uuid = Uuid([7; 16]);

#[derive(Clone, Copy, Debug)]
enum Accident {
    Removed,
    Emptied,
    CutShort,
    /// The lowest bit of the byte at this many sixths of the file.
    Flipped(usize),
    FlippedAt(usize),
    OlderCopy,
}

/// Everything that clients and followers learn from a log.
#[derive(Debug, PartialEq)]
struct Seen {
    topic_id: Option<Uuid>,
    start: i64,
    offsets: Vec<i64>,
    aborted: Vec<AbortedTransaction>,
    epochs: LeaderEpochs,
    newest_timestamps: Vec<i64>,
    last_sequence: i32,
}

fn seen(log: &Log) -> Seen {
    Seen {
        topic_id: log.topic_id(),
        start: log.local_start_offset(),
        offsets: offsets_of(log),
        aborted: log.aborted_transactions(0, log.log_end_offset()).unwrap(),
        epochs: log.epochs().epochs(),
        newest_timestamps: log.segments().load().iter().map(|it| it.max_timestamp()).collect(),
        last_sequence: log.active_producers()[0].last_sequence,
    }
}

fn open_with(dir: &Path, file_system: FileSystem) -> Arc<LogManager> {
    let config = LogManagerConfig::new(vec![dir.to_owned()], BrokerId(1));
    let config = LogManagerConfig { file_system, flush_threads_per_dir: 1, ..config };
    LogManager::open(config, NOW_MS).unwrap()
}

fn open(dir: &Path) -> Arc<LogManager> {
    open_with(dir, FileSystem::real())
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let folders = [dir.to_owned(), dir.join("t-0")];
    let entries = folders.into_iter().flat_map(|folder| std::fs::read_dir(folder).unwrap());
    let paths = entries.map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.is_file() && !path.ends_with(".lock"));
    paths.map(|it| (it.strip_prefix(dir).unwrap().into(), std::fs::read(&it).unwrap())).collect()
}

struct Stopped {
    dir: tempfile::TempDir,
    before: Seen,
    /// The files at an earlier checkpoint.
    older: BTreeMap<PathBuf, Vec<u8>>,
}

/// Three segments with committed and aborted transactions of several leader epochs.
fn stopped(is_clean: bool) -> Stopped {
    let dir = folder();
    let manager = open(dir.path());
    manager.advance_generations(&BTreeMap::new());
    let config = LogConfig { segment_bytes: 1100, index_interval_bytes: 1, ..LogConfig::default() };
    let log = manager.get_or_create(&name(), TOPIC_ID, Arc::new(config), NOW_MS).unwrap();
    let mut older = BTreeMap::new();
    for number in 0..14 {
        let options = BatchOptions {
            producer_id: 4,
            producer_epoch: 0,
            base_sequence: 3 * number,
            transactional: true,
            ..BatchOptions::default()
        };
        let timestamp = NOW_MS + 10 * i64::from(number);
        append_in(&log, records(options, 3, timestamp, 10), number / 3).unwrap();
        let marker = EndTransactionMarker { commit: number % 3 == 0, coordinator_epoch: 1 };
        let append = append_of(number / 3, AppendOrigin::Coordinator);
        log.append_as_leader(marker.batch(options, timestamp).unwrap(), append).unwrap();
        log.set_high_watermark(log.log_end_offset());
        if number == 7 || number == 13 {
            log.flush().unwrap();
            log.advance_log_start_offset(i64::from(number / 7 * 4 + 4)).unwrap();
            manager.checkpoint();
        }
        if number == 7 {
            older = contents(dir.path());
        }
    }
    let before = seen(&log);
    assert_eq!((before.newest_timestamps.len(), before.start), (3, 8));
    if is_clean {
        manager.close(5);
    }
    Stopped { dir, before, older }
}

fn check(is_clean: bool, file: &Path, accident: Accident) {
    let Stopped { dir, before, older } = stopped(is_clean);
    let path = dir.path().join(file);
    let mut bytes = std::fs::read(&path).unwrap();
    let length = bytes.len();
    match accident {
        Accident::Removed => {}
        Accident::Flipped(_) if bytes.is_empty() => return,
        Accident::Emptied => bytes.clear(),
        // At the end of an entry of `.txnindex`.
        Accident::CutShort => bytes.truncate(length.saturating_sub(34)),
        Accident::Flipped(sixths) => bytes[length * sixths / 6] ^= 1,
        Accident::FlippedAt(place) => bytes[place] ^= 1,
        Accident::OlderCopy => bytes = older.get(file).cloned().unwrap_or(bytes),
    }
    match accident {
        Accident::Removed => std::fs::remove_file(&path).unwrap(),
        _ => std::fs::write(&path, bytes).unwrap(),
    }
    // What the first start finds out, it must not forget.
    for start in 1..=2 {
        let case = format!("{} {accident:?}, clean: {is_clean}, start {start}", file.display());
        let manager = open(dir.path());
        let log =
            manager.log(&name()).unwrap_or_else(|| panic!("{case}: {:?}", manager.problems()));
        let missing = log.damage().missing_offsets();
        if file.extension().is_some_and(|extension| extension == "log") {
            let is_named = |offset| missing.iter().any(|it| (it.first..it.next).contains(offset));
            let found = offsets_of(&log);
            let is_known = |offset| found.contains(offset) || is_named(offset);
            assert!(before.offsets.iter().all(is_known), "{case}: {found:?} {missing:?}");
            assert_eq!(log.log_end_offset(), 56, "{case}");
        } else {
            assert_eq!((&seen(&log), missing), (&before, Vec::new()), "{case}");
        }
        manager.close(5 + start);
    }
}

#[test]
fn no_accident_to_one_file_loses_records_unnoticed_or_shows_aborted_ones() {
    use Accident::{CutShort, Emptied, Flipped, OlderCopy, Removed};
    for is_clean in [true, false] {
        let mut files = contents(stopped(is_clean).dir.path());
        // It says whose the directory is, so its damage stops the start.
        files.remove(Path::new("meta.properties"));
        let accidents = [Removed, Emptied, CutShort, Flipped(1), Flipped(4), OlderCopy];
        let cases = files.keys().flat_map(|file| accidents.map(|accident| (file, accident)));
        for (file, accident) in ottla_testing::sample(cases, 7) {
            check(is_clean, file, accident);
        }
    }
}

#[test]
fn a_transaction_index_that_puts_a_marker_beyond_the_log_is_no_loss() {
    /// The second byte of the first entry's marker offset.
    const PLACE: usize = 19;
    for is_clean in [true, false] {
        let files = contents(stopped(is_clean).dir.path());
        let indexes = files.keys().filter(|it| it.extension().is_some_and(|it| it == "txnindex"));
        let checked = indexes.inspect(|file| check(is_clean, file, Accident::FlippedAt(PLACE)));
        assert_eq!(checked.count(), 3);
    }
}

#[test]
fn all_indexes_are_rebuilt_with_and_without_an_inventory() {
    for has_inventory in [true, false] {
        let Stopped { dir, before, .. } = stopped(true);
        for file in contents(dir.path()).keys() {
            let name = file.to_str().unwrap();
            if name.ends_with("index") || name == "segment-inventory" && !has_inventory {
                std::fs::remove_file(dir.path().join(file)).unwrap();
            }
        }
        assert_eq!(seen(&open(dir.path()).log(&name()).unwrap()), before, "{has_inventory}");
    }
}

#[test]
fn a_start_reads_no_closed_segment_that_is_unchanged() {
    for is_clean in [true, false] {
        let (stopped, faults) = (stopped(is_clean), Arc::new(Faults::default()));
        open_with(stopped.dir.path(), FileSystem::with_hook(faults.clone()));
        let reads = faults.count(FileOperation::Read, "00000000000000000000.log");
        assert_eq!(reads, 1, "only its last bytes; clean: {is_clean}");
        assert_eq!(faults.count(FileOperation::Write, "00000000000000000000.index"), 0);
    }
}

#[test]
fn a_log_that_cannot_be_opened_is_offline_alone() {
    let (Stopped { dir, before, .. }, faults) = (stopped(true), Arc::new(Faults::default()));
    faults.fail(FileOperation::List, "t-0", io::ErrorKind::PermissionDenied);
    let manager = open_with(dir.path(), FileSystem::with_hook(faults));
    let create = |topic| {
        manager.get_or_create(&TopicPartition::new(topic, 0), TOPIC_ID, Arc::default(), NOW_MS)
    };
    std::fs::write(dir.path().join("in-the-way-0"), "a file").unwrap();
    assert!(create("t").is_err() && create("in-the-way").is_err());
    append(&create("other").unwrap(), plain(1, NOW_MS)).unwrap();
    let problems = manager.problems();
    assert!(problems[0].starts_with("t-0 is offline") && problems[0].contains("permission denied"));
    assert!(problems[1].starts_with("in-the-way-0 is offline"), "{problems:?}");
    std::fs::remove_file(dir.path().join("in-the-way-0")).unwrap();
    create("in-the-way").unwrap();
    assert_eq!(manager.problems().len(), 1);
    manager.close(6);
    drop(manager);
    assert_eq!(seen(&open(dir.path()).log(&name()).unwrap()), before);
}

#[test]
fn a_linked_folder_is_a_log_and_a_link_to_nowhere_is_not_a_lost_one() {
    let (Stopped { dir, before, .. }, elsewhere) = (stopped(true), folder());
    let (link, target) = (dir.path().join("t-0"), elsewhere.path().join("t-0"));
    let unmounted = elsewhere.path().join("unmounted");
    std::fs::rename(&link, &unmounted).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    assert!(open(dir.path()).damaged().contains_key(&name()));
    std::fs::rename(unmounted, target).unwrap();
    assert_eq!(seen(&open(dir.path()).log(&name()).unwrap()), before);
}

#[test]
fn swapped_folders_are_not_served_and_stay_as_they_are() {
    for is_clean in [true, false] {
        let (dir, names) = (folder(), [name(), TopicPartition::new("t", 1)]);
        let manager = open(dir.path());
        manager.advance_generations(&BTreeMap::new());
        for (name, count) in names.iter().zip([1, 3]) {
            let log = manager.get_or_create(name, TOPIC_ID, Arc::default(), NOW_MS).unwrap();
            append(&log, plain(count, NOW_MS)).unwrap();
            log.flush().unwrap();
        }
        if is_clean {
            manager.close(5);
        }
        drop(manager);
        let swap = || {
            for (from, to) in [("t-0", "aside"), ("t-1", "t-0"), ("aside", "t-1")] {
                std::fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
            }
        };
        swap();
        let manager = open(dir.path());
        let problems = manager.problems();
        assert!(manager.logs().is_empty(), "clean: {is_clean}");
        assert!(problems[0].contains("this is the directory of t-1"), "{problems:?}");
        manager.close(6);
        drop(manager);
        swap();
        let manager = open(dir.path());
        let offsets = names.map(|name| offsets_of(&manager.log(&name).unwrap()));
        assert_eq!((offsets, manager.problems()), ([vec![0], vec![0, 1, 2]], Vec::new()));
    }
}
