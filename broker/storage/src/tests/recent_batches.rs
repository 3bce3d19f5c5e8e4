//! New batches in memory: who reads them, when they go, and that they never differ from the file.

use ottla_common::types::TopicId;

use super::journal::{SEGMENT, config, start};
use super::*;
use crate::limits::{RECENT_APPEND_BYTES_MAX, RECENT_LOG_BYTES_MAX};
use crate::log_manager::{LogManager, LogManagerConfig};

fn recent_from(log: &Log, offset: i64) -> Option<Bytes> {
    let upper_bound = log.log_end_offset();
    log.read_recent(LogReadRequest { offset, max_bytes: 1 << 20, min_one_batch: true, upper_bound })
}

fn in_file_from(log: &Log, offset: i64) -> Vec<u8> {
    read_all(log, offset).iter().flat_map(|batch| batch.bytes.to_vec()).collect()
}

fn append_kept(log: &Log, records: Bytes, keep: Keep) {
    let append = LeaderAppend { keep, ..append_of(0, AppendOrigin::Client) };
    log.append_as_leader(records, append).unwrap();
}

fn of_bytes(value_bytes: usize) -> Bytes {
    records(BatchOptions::default(), 1, NOW_MS, value_bytes)
}

/// Logs in two directories, with a budget of this size.
fn logs_with(budget: usize, count: i32) -> (tempfile::TempDir, Arc<LogManager>, Vec<Arc<Log>>) {
    let dir = folder();
    let config = LogManagerConfig {
        dirs: vec![dir.path().join("a"), dir.path().join("b")],
        recent_memory: Arc::new(RecentMemory::new(budget)),
        ..config(dir.path(), FileSystem::real())
    };
    let manager = LogManager::open(config, NOW_MS).unwrap();
    let create = |partition| {
        let (name, id) = (TopicPartition::new("t", partition), TopicId::random().unwrap());
        manager.get_or_create(&name, id, Arc::default(), NOW_MS).unwrap()
    };
    let logs = (0..count).map(create).collect();
    (dir, manager, logs)
}

#[test]
fn the_journal_reads_back_only_batches_that_were_not_kept() {
    let (_dir, faults, broker) = start();
    let (log, memory) = (broker.log(0), broker.manager.recent_memory());
    for _ in 0..3 {
        append_kept(&log, plain(2, NOW_MS), Keep::UntilFlushed);
    }
    assert!(memory.used() > 0);
    broker.commit(&[0]);
    assert_eq!((faults.count(FileOperation::Read, SEGMENT), memory.used()), (0, 0));

    for keep in [Keep::UntilFlushed, Keep::Never, Keep::UntilFlushed] {
        append_kept(&log, plain(2, NOW_MS), keep);
    }
    broker.commit(&[0]);
    assert_eq!((faults.count(FileOperation::Read, SEGMENT), memory.used()), (1, 0));
}

#[test]
fn a_leader_keeps_batches_until_they_are_committed() {
    let (_dir, manager, logs) = logs_with(1 << 20, 1);
    let log = &logs[0];
    for _ in 0..3 {
        append_in(log, plain(2, NOW_MS), 7).unwrap();
    }
    log.flush().unwrap();
    for offset in [0, 2, 4] {
        assert_eq!(recent_from(log, offset).unwrap(), in_file_from(log, offset));
    }
    assert_eq!(recent_from(log, 1), None, "only the file finds an offset inside a batch");
    let too_small =
        LogReadRequest { offset: 0, max_bytes: 300, min_one_batch: true, upper_bound: 6 };
    assert_eq!(log.read_recent(too_small), None);
    let (before, joined) = (manager.recent_memory().used(), recent_from(log, 0).unwrap());
    assert!(manager.recent_memory().used() >= before + joined.len());
    drop(joined);

    log.set_high_watermark(4);
    assert_eq!(recent_from(log, 2), None);
    assert!(recent_from(log, 4).is_some());
    log.set_high_watermark(6);
    assert_eq!(manager.recent_memory().used(), 0);
}

#[test]
fn logs_that_cannot_commit_stay_within_one_budget_and_let_go_in_time() {
    const BUDGET: usize = 100_000;
    let (_dir, manager, logs) = logs_with(BUDGET, 20);
    let memory = manager.recent_memory();
    for round in 0..10 {
        for log in &logs {
            append(log, of_bytes(8_000)).unwrap();
            assert!(memory.used() <= BUDGET);
            assert!(recent_from(log, round).is_none_or(|kept| kept == in_file_from(log, round)));
        }
    }
    assert!(memory.used() > BUDGET * 9 / 10);
    assert!(recent_from(&logs[0], 9).is_some(), "a log's old batches yield to its new ones");

    let response = recent_from(&logs[0], 9).unwrap();
    manager.housekeeping(NOW_MS + 2 * crate::limits::FRESH_MS);
    assert!((response.len()..2 * response.len()).contains(&memory.used()));
    drop(response);
    assert_eq!(memory.used(), 0);
}

#[test]
fn one_log_takes_only_its_part_and_no_large_appends() {
    let (_dir, manager, logs) = logs_with(8 * RECENT_LOG_BYTES_MAX, 1);
    for _ in 0..30 {
        append(&logs[0], of_bytes(RECENT_LOG_BYTES_MAX / 10)).unwrap();
        assert!((1..=RECENT_LOG_BYTES_MAX).contains(&manager.recent_memory().used()));
    }
    append(&logs[0], of_bytes(RECENT_APPEND_BYTES_MAX)).unwrap();
    assert_eq!(manager.recent_memory().used(), 0);
}

#[test]
fn a_truncation_drops_the_batches_even_if_others_of_the_same_size_follow() {
    let (_dir, _faults, broker) = start();
    let log = broker.log(0);
    for timestamp in [NOW_MS, NOW_MS + 10] {
        append(&log, plain(2, timestamp)).unwrap();
    }
    log.truncate_to(2).unwrap();
    assert_eq!(broker.manager.recent_memory().used(), 0);
    append_in(&log, plain(2, NOW_MS + 20), 1).unwrap();
    assert_eq!(recent_from(&log, 2).unwrap(), in_file_from(&log, 2));
    log.truncate_fully_and_start_at(2).unwrap();
    assert_eq!(broker.manager.recent_memory().used(), 0);
}

#[test]
fn a_repair_drops_the_batches_and_a_suspect_segment_is_read_from_its_file() {
    let (_dir, manager, logs) = logs_with(1 << 20, 1);
    let log = &logs[0];
    append(log, plain(2, NOW_MS)).unwrap();
    log.damage().verify_reads_at(0);
    assert_eq!(recent_from(log, 0), None);

    append(log, plain(2, NOW_MS)).unwrap();
    assert!(recent_from(log, 2).is_some());
    log.segments().active().overwrite(0, &in_file_from(log, 0)).unwrap();
    assert_eq!(manager.recent_memory().used(), 0);
}

#[test]
fn a_deleted_log_lets_go_although_somebody_holds_it() {
    let (_dir, manager, logs) = logs_with(1 << 20, 1);
    append(&logs[0], plain(2, NOW_MS)).unwrap();
    assert!(manager.recent_memory().used() > 0);
    assert!(manager.delete(logs[0].topic_partition()).unwrap());
    assert_eq!(manager.recent_memory().used(), 0);
}

#[test]
fn memory_and_file_agree_whatever_happens_to_a_log() {
    const SEED: u64 = 1;
    println!("seed {SEED}");
    let mut random = fastrand::Rng::with_seed(SEED);
    let (_dir, _faults, broker) = start();
    let (log, mut served) = (broker.log(0), 0);
    for step in 0..600 {
        let offsets = log.offsets();
        match random.u8(..10) {
            0 => log.truncate_to(random.i64(offsets.high_watermark..=offsets.end)).unwrap(),
            1 => _ = log.set_high_watermark(random.i64(..=offsets.end)),
            2 => broker.commit(&[0]),
            3 => append_kept(&log, plain(1, NOW_MS + step), Keep::Never),
            _ => _ = append(&log, plain(1, NOW_MS + step)).unwrap(),
        }
        let end = log.log_end_offset();
        for offset in (end - 3).max(0)..end {
            let Some(kept) = recent_from(&log, offset) else { continue };
            assert_eq!(kept, in_file_from(&log, offset), "step {step}, offset {offset}");
            served += 1;
        }
    }
    assert!(served > 300, "{served}");
}
