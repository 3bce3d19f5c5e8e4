//! A search with key indexes finds what a consumer finds, whatever has happened to the log.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;

use ottla_protocol::ErrorCode;
use ottla_protocol::compression::Compression;
use ottla_protocol::records::EndTransactionMarker;
use ottla_search::keys::Candidates;
use ottla_search::scan::{Batches, LogMatches, LogSearch, SearchedLog};
use ottla_search::{Content, Filter};

use super::compaction::{clean_at, compacted, end_transaction, producer, put, roll};
use super::*;
use crate::log::key_lookup::IndexShape;

const SHAPE: IndexShape = IndexShape { chunk_bytes: 150, group_chunks: 3 };

impl SearchedLog for Log {
    fn read(&self, offset: i64, max_bytes: usize) -> Result<Batches, ErrorCode> {
        // Small reads, so that transactions reach across them.
        let (max_bytes, upper_bound) = (max_bytes.min(300), self.log_end_offset());
        let request = LogReadRequest { offset, max_bytes, min_one_batch: true, upper_bound };
        let found = self.read_committed(request).unwrap();
        let bytes = found.read.region.map(|region| read_region(&region).unwrap());
        let aborted = found.aborted.iter().map(|txn| (txn.producer_id, txn.first_offset));
        Ok(Batches { bytes: bytes.unwrap_or_default(), aborted: aborted.collect() })
    }

    fn look_up_keys(&self, hashes: &[u64], offsets: Range<i64>) -> Candidates {
        self.look_up_keys(hashes, offsets, SHAPE)
    }
}

fn parse(text: &str) -> Filter {
    Filter::parse(text, &mut |_| Ok(0)).unwrap()
}

fn search_of(filter: &Filter, offsets: Range<i64>) -> LogSearch<'_> {
    LogSearch {
        filter,
        decode: None,
        offsets,
        partition: 0,
        result_bytes_max: usize::MAX,
        scanned_bytes_max: u64::MAX,
        has_time: &|| true,
    }
}

fn search_all(log: &Log, filter: &str) -> LogMatches {
    let offsets = log.local_start_offset()..log.log_end_offset();
    search_of(&parse(filter), offsets).run(log).unwrap()
}

/// The offsets and keys of the returned records.
fn returned(found: &LogMatches) -> Vec<(i64, Bytes)> {
    let found = batches(Bytes::from(found.records.clone())).map(Result::unwrap);
    let records = found.flat_map(|batch| batch.records(RecordLimits::default()));
    records.map(Result::unwrap).map(|record| (record.offset, record.key.unwrap())).collect()
}

/// The offsets and keys of what a consumer reads with `read_committed`, by the markers alone.
fn consumed(log: &Log) -> Vec<(i64, Bytes)> {
    let (mut visible, mut open) = (Vec::new(), Vec::new());
    for batch in read_all(log, log.local_start_offset()) {
        let id = batch.header.producer_id;
        for record in batch.records(RecordLimits::default()).map(Result::unwrap) {
            let key = record.key.unwrap();
            if batch.header.is_control() {
                let marker = EndTransactionMarker::parse(&key, &record.value.unwrap()).unwrap();
                let ended = open.extract_if(.., |(owner, _)| *owner == id).collect::<Vec<_>>();
                visible.extend(ended.into_iter().filter(|_| marker.commit).map(|(_, it)| it));
            } else if batch.header.is_transactional() {
                open.push((id, (record.offset, key)));
            } else {
                visible.push((record.offset, key));
            }
        }
    }
    visible.sort();
    visible
}

fn index_files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "keyindex"));
    paths.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns whether an index was used.
fn check(log: &Log, random: &mut fastrand::Rng) -> bool {
    let (all, mut used_index) = (consumed(log), false);
    let (start, end) = (log.local_start_offset(), log.last_stable_offset());
    for _ in 0..3 {
        let key = format!("k{}", random.u32(0..40));
        let from = random.i64(start..=end);
        let offsets = if random.bool() { start..end } else { from..random.i64(from..=end) };
        let (filter, mut found, mut next) = (parse(&format!("key:{key}")), vec![], offsets.start);
        let scanned_bytes_max = random.u64(1..3000);
        while next < offsets.end {
            let search = LogSearch { scanned_bytes_max, ..search_of(&filter, next..offsets.end) };
            let matches = search.run(log).unwrap();
            let searched = next..matches.searched.next_offset;
            assert!(!searched.is_empty() && searched.end <= offsets.end);
            found.extend(returned(&matches).into_iter().filter(|it| searched.contains(&it.0)));
            (next, used_index) = (searched.end, used_index || matches.searched.used_index);
        }
        found.retain(|(_, own)| *own == key);
        let expected = all.iter().filter(|(offset, own)| offsets.contains(offset) && *own == key);
        assert_eq!(found, expected.cloned().collect::<Vec<_>>(), "{key} in {offsets:?}");
    }
    used_index
}

fn append_some(log: &Log, step: i64, random: &mut fastrand::Rng) {
    let keys: Vec<_> = (0..random.u32(1..6)).map(|_| format!("k{}", random.u32(0..40))).collect();
    let value = format!("written in step {step}");
    let records: Vec<_> = keys.iter().map(|key| (key.as_str(), Some(value.as_str()))).collect();
    let compression = [Compression::None, Compression::Lz4][random.usize(0..2)];
    if random.u8(..) < 60 {
        put(log, BatchOptions { transactional: true, ..producer(step, 0) }, &records);
        put(log, BatchOptions::default(), &records[..1]);
        end_transaction(log, step, random.bool());
    } else {
        put(log, BatchOptions { compression, ..BatchOptions::default() }, &records);
    }
    log.set_high_watermark(log.log_end_offset());
}

/// What a power cut may leave of a file that was never synced.
fn damage(path: &Path, random: &mut fastrand::Rng) {
    let mut bytes = std::fs::read(path).unwrap();
    let at = random.usize(0..=bytes.len());
    match random.u8(0..3) {
        0 => bytes.truncate(at),
        1 => bytes.iter_mut().skip(at).take(200).for_each(|byte| *byte = 0),
        _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1),
    }
    std::fs::write(path, bytes).unwrap();
}

fn run(seed: u64) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let fixture = Fixture::new(LogConfig {
        segment_bytes: random.u32(1000..4000),
        key_index_enable: random.bool(),
        ..compacted()
    });
    let (mut log, mut indexed_searches) = (fixture.open(), 0);
    // Offsets between transactions, at which the log may be cut.
    let mut ends = vec![0];
    for step in 0..120 {
        let (start, folder) = (log.local_start_offset(), log.folder().to_owned());
        let saved: Vec<_> =
            index_files(&folder).into_iter().map(|it| (std::fs::read(&it).unwrap(), it)).collect();
        ends.retain(|end| (start.max(log.offsets().cleaned)..=log.log_end_offset()).contains(end));
        ends.push(log.log_end_offset());
        let cut = ends[ends.len().saturating_sub(random.usize(1..10))];
        match random.u32(0..100) {
            0..65 => append_some(&log, step, &mut random),
            65..78 => {
                let left = Cell::new(random.u32(1..60));
                log.index_keys(SHAPE, &|| left.replace(left.get().saturating_sub(1)) > 0).unwrap();
            }
            78..84 => log.truncate_to(cut).unwrap(),
            84..89 => {
                roll(&log);
                clean_at(&log, NOW_MS + 100, 1 << 16).transpose().unwrap();
                ends.clear();
            }
            89..93 => {
                log.advance_log_start_offset(ends[random.usize(..ends.len().div_ceil(3))]).unwrap();
                log.delete_old_segments(NOW_MS).unwrap();
            }
            _ => {
                drop(log);
                if let Some((_, path)) = random.choice(&saved) {
                    damage(path, &mut random);
                }
                log = fixture
                    .try_open(OpenOptions { log_start_offset: start, ..crashed(0) })
                    .unwrap();
                log.set_high_watermark(log.log_end_offset());
            }
        }
        for path in index_files(&folder) {
            assert!(path.with_extension("log").exists(), "step {step} left {path:?}");
        }
        // A program that does not know the indexes leaves them where they are.
        for (bytes, path) in saved.iter().filter(|_| random.bool()) {
            if path.with_extension("log").exists() {
                std::fs::write(path, bytes).unwrap();
            }
        }
        indexed_searches += usize::from(check(&log, &mut random));
    }
    indexed_searches
}

#[test]
fn an_indexed_search_equals_a_scan() {
    let indexed: usize = ottla_testing::seeds(3, 15).map(run).sum();
    assert!(indexed > 0, "no search has used an index");
}

fn log_of_200_keys(fixture: &Fixture) -> Log {
    let log = fixture.open();
    for number in 0..100 {
        let keys = [format!("a{number}"), format!("b{number}")];
        put(&log, BatchOptions::default(), &[(&keys[0], Some("one")), (&keys[1], Some("two"))]);
    }
    log.set_high_watermark(log.log_end_offset());
    log
}

#[test]
fn an_index_is_built_after_the_first_lookup_and_saves_reading() {
    let fixture = Fixture::new(LogConfig { segment_bytes: 3500, ..compacted() });
    let log = log_of_200_keys(&fixture);
    assert!(!search_all(&log, "two").wants_index);
    log.index_keys(SHAPE, &|| true).unwrap();
    assert_eq!(index_files(log.folder()).len(), 0, "nobody has asked for one");
    let first = search_all(&log, "key:b50");
    assert!(first.wants_index && first.searched.scanned_bytes == log.size_bytes());
    log.index_keys(SHAPE, &|| true).unwrap();
    assert_eq!(index_files(log.folder()).len(), 3, "the active segment has one too");
    let second = search_all(&log, "key:b50");
    assert_eq!(returned(&second), [(101, Bytes::from("b50"))]);
    assert!(!second.wants_index && second.searched.scanned_bytes < log.size_bytes() / 10);

    log.truncate_to(100).unwrap();
    assert_eq!(index_files(log.folder()).len(), 1);
    drop(log);
    std::fs::write(fixture.path("00000000000000099999.keyindex"), "of no segment").unwrap();
    assert_eq!(index_files(fixture.open().folder()).len(), 1);
}

#[test]
fn a_damaged_filter_is_built_again() {
    let fixture = Fixture::new(LogConfig { key_index_enable: true, ..LogConfig::default() });
    let log = log_of_200_keys(&fixture);
    log.index_keys(SHAPE, &|| true).unwrap();
    let path = &index_files(log.folder())[0];
    let mut bytes = std::fs::read(path).unwrap();
    bytes[..1000].fill(0);
    std::fs::write(path, bytes).unwrap();
    for is_repaired in [false, true] {
        let found = search_all(&log, "key:a0");
        assert_eq!((returned(&found).len(), found.searched.used_index), (1, is_repaired));
        log.index_keys(SHAPE, &|| true).unwrap();
    }
}

#[test]
fn framed_values_are_decoded_or_left_to_the_client() {
    let fixture = Fixture::new(compacted());
    let log = fixture.open();
    let records = [("a", Some("\0\0\0\0\x011")), ("b", Some("\0\0\0\0\x012")), ("c", Some("2"))];
    put(&log, BatchOptions::default(), &records);
    let filter = parse("value.n:2");
    let keys = |search: &LogSearch<'_>| {
        let found = search.run(&log).unwrap();
        let keys: Vec<_> = returned(&found).into_iter().map(|(_, key)| key).collect();
        (String::from_utf8(keys.concat()).unwrap(), found.searched.next_offset)
    };
    let mut search = search_of(&filter, 0..3);
    assert_eq!(keys(&search), (String::new(), 3));
    search.decode = Some(&|_, _| Content::Encoded);
    assert_eq!(keys(&search), ("ab".to_owned(), 3));
    search.decode = Some(&|_, record| Content::Json(format!("{{\"n\":{}}}", record.offset + 1)));
    assert_eq!(keys(&search), ("b".to_owned(), 3));
    search.has_time = &|| false;
    assert_eq!(keys(&search), (String::new(), 1), "it stops within the batch");
}
