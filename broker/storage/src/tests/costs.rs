//! Work on many logs must not visit or list all logs for each of them. Nor must work on a
//! log's end visit all its segments.

use ottla_common::types::{BrokerId, TopicId};

use super::compaction::{compacted, contents, put, roll, settings};
use super::*;
use crate::cleaner::CleanerConfig;
use crate::log_manager::{LogManager, LogManagerConfig};

const LOGS: i32 = 40;

fn create(manager: &LogManager, partition: i32) -> Arc<Log> {
    let (name, id) = (TopicPartition::new("t", partition), TopicId::random().unwrap());
    manager.get_or_create(&name, id, Arc::new(compacted()), NOW_MS).unwrap()
}

#[test]
fn new_logs_are_spread_over_the_directories_without_counting_the_others() {
    let folders = [folder(), folder()];
    let dirs = folders.iter().map(|folder| folder.path().to_owned()).collect();
    let manager = LogManager::open(LogManagerConfig::new(dirs, BrokerId(1)), NOW_MS).unwrap();
    let before = manager.scans_of_all_logs();
    let logs: Vec<_> = (0..LOGS).map(|partition| create(&manager, partition)).collect();
    assert_eq!(manager.scans_of_all_logs(), before);
    let is_in_second = |log: &Arc<Log>| log.dir().path() == folders[1].path();
    assert_eq!(logs.iter().filter(|log| is_in_second(log)).count(), logs.len() / 2);
    for log in logs.iter().filter(|log| is_in_second(log)).take(3) {
        manager.set_stray(log.topic_partition()).unwrap();
    }
    assert!((LOGS..LOGS + 3).all(|partition| is_in_second(&create(&manager, partition))));
}

#[test]
fn a_round_of_compaction_writes_each_checkpoint_once() {
    let (folder, faults) = (folder(), Arc::new(Faults::default()));
    let config = || LogManagerConfig {
        file_system: FileSystem::with_hook(faults.clone()),
        ..LogManagerConfig::new(vec![folder.path().to_owned()], BrokerId(1))
    };
    let manager = LogManager::open(config(), NOW_MS).unwrap();
    let logs: Vec<_> = (0..LOGS).map(|partition| create(&manager, partition)).collect();
    for log in &logs {
        put(log, BatchOptions::default(), &[("a", Some("1")), ("a", Some("2"))]);
        roll(log);
    }
    let writes = || {
        let calls = faults.calls.lock();
        let writes = calls.iter().filter(|call| call.0 == FileOperation::Write);
        writes.filter(|call| call.1.contains("-offset-checkpoint")).count()
    };
    let (writes_before, scans_before) = (writes(), manager.scans_of_all_logs());
    let sleepy = CleanerConfig { backoff_ms: u64::MAX >> 1, ..settings(1 << 20) };
    manager.set_cleaner_config(sleepy);
    let started = std::time::Instant::now();
    while logs.iter().any(|log| log.dir().cleaner_offset(log.topic_partition()).is_none()) {
        assert!(started.elapsed().as_secs() < 60, "not all logs were compacted");
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    assert!(logs.iter().all(|log| contents(log) == "a=2@1"));
    assert_eq!(writes() - writes_before, 2, "recovery points and cleaner offsets");
    assert!(
        manager.scans_of_all_logs() - scans_before <= 3,
        "this round, its inventory, and an empty round"
    );
    manager.close(1);
    let manager = LogManager::open(config(), NOW_MS).unwrap();
    assert!(manager.logs().iter().all(|log| log.offsets().cleaned == 2));
}

#[test]
fn appends_rolls_and_flushes_do_not_visit_old_segments() {
    let fixture = Fixture::new(LogConfig { segment_bytes: 200, ..LogConfig::default() });
    let log = Arc::new(fixture.open());
    let write = |log: &Log| {
        for _ in 0..5 {
            append(log, plain(1, NOW_MS)).unwrap();
            log.flush().unwrap();
        }
    };
    write(&log);
    let (of_reader, same) = (log.segments().load_full(), log.clone());
    let oldest = of_reader[0].state().write();
    let (written, has_written) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        write(&same);
        written.send(()).unwrap();
    });
    let ended = has_written.recv_timeout(std::time::Duration::from_secs(60));
    ended.expect("the writer waits for the oldest segment");
    drop(oldest);
    assert_eq!((of_reader.len(), log.segments().load().len()), (5, 10));
    assert_eq!(offsets_of(&log), (0..10).collect::<Vec<_>>());
}
