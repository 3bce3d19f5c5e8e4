//! Logs with `retention.min.ms`.

use std::cell::Cell;

use ottla_retention::choice::Unwanted;
use ottla_retention::disk::DiskUsage;

use super::compaction::{RULES, clean, clean_at, put, roll, settings};
use super::*;
use crate::cleaner::pass::{self, CleanError};
use crate::cleaner::selection::cleanable;

/// Ten records of 100 KB, two in each segment.
fn written() -> (Fixture, Log) {
    let config =
        LogConfig { retention_min_ms: 1000, cleanup_compact: true, ..LogConfig::default() };
    let fixture = Fixture::new(config);
    let (log, value) = (fixture.open(), "v".repeat(100_000));
    for key in 0..10 {
        put(&log, BatchOptions::default(), &[(&key.to_string(), Some(&value))]);
    }
    roll(&log);
    (fixture, log)
}

/// Asks for the first three records, and returns the log's start.
fn ask(log: &Log, age_ms: i64, is_clock_trusted: bool) -> i64 {
    let disk = DiskUsage { broker: 1, total_bytes: 100, free_bytes: 10 };
    let unwanted = Some(Unwanted { before: 3, disk });
    log.delete_for_short_disk(NOW_MS + age_ms, is_clock_trusted, unwanted).unwrap();
    log.local_start_offset()
}

#[test]
fn only_a_leader_with_a_trusted_clock_deletes_early() {
    let (_fixture, log) = written();
    assert_eq!([ask(&log, 1000, true), ask(&log, 1001, false)], [0, 0]);
    log.set_follower(true);
    assert_eq!(ask(&log, 1001, true), 0);
    log.set_follower(false);
    assert_eq!([ask(&log, 1001, true), ask(&log, 1001, true)], [4, 4]);
}

#[test]
fn compaction_gives_way_to_a_short_disk_and_keeps_segments_small() {
    let (_fixture, log) = written();
    log.cleaning().begin();
    assert_eq!(ask(&log, 1001, true), 0);
    assert!(matches!(clean_at(&log, NOW_MS, 1 << 16), Some(Err(CleanError::Overtaken))));
    log.cleaning().end(None);
    clean(&log, NOW_MS);
    assert_eq!(ask(&log, 1001, true), 4);
}

#[test]
fn a_compaction_releases_each_segment_when_it_has_replaced_it() {
    let (_fixture, log) = written();
    let sources: Vec<_> = log.segments().load().iter().map(Arc::downgrade).collect();
    let released = Cell::new(0);
    let spend = |_| {
        released.set(sources.iter().filter(|source| source.strong_count() == 0).count());
        true
    };
    let part = cleanable(&pass::view(&log).unwrap(), &RULES, NOW_MS).unwrap();
    let done = pass::clean(&log, &part, &settings(1 << 16), NOW_MS, &spend).unwrap();
    assert_eq!((done.segments_before, released.get()), (5, 4), "while the last one is rewritten");
}
