//! Exchanges logs with Apache Kafka's own tools and broker. `OTTLA_FOREIGN_DIR` names a folder to
//! write one to, or a data directory of Kafka to read. Without it, both use a temporary folder.

use ottla_common::types::BrokerId;
use ottla_protocol::compression::Compression;
use ottla_protocol::records::EndTransactionMarker;

use super::*;
use crate::dir::ownership::ADOPTION_FILE;
use crate::log_manager::{LogManager, LogManagerConfig};
use crate::recovery;

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// A log with everything that a log can hold.
fn write(path: &Path) -> i64 {
    let dir = Arc::new(open_dir(&FileSystem::real(), path));
    let config = LogConfig { segment_bytes: 40_000, ..LogConfig::default() };
    let key = TopicPartition::new("t", 0);
    let log = recovery::open(&dir, key, Arc::new(config), crashed(0)).unwrap();
    for number in 0..60_i32 {
        let options = BatchOptions {
            compression: Compression::ALL[number as usize % 5],
            producer_id: 9,
            producer_epoch: 0,
            base_sequence: number * 20,
            ..BatchOptions::default()
        };
        let timestamp = NOW_MS + i64::from(number) * 1000;
        append_in(&log, records(options, 20, timestamp, 100), number / 20).unwrap();
        let transaction = BatchOptions {
            producer_id: 4,
            producer_epoch: 0,
            base_sequence: number * 2,
            transactional: true,
            ..BatchOptions::default()
        };
        append_in(&log, records(transaction, 2, timestamp, 300), number / 20).unwrap();
        let marker = EndTransactionMarker { commit: number % 3 != 0, coordinator_epoch: 1 };
        let append = append_of(number / 20, AppendOrigin::Coordinator);
        let batch = marker.batch(BatchOptions { base_sequence: -1, ..transaction }, timestamp);
        log.append_as_leader(batch.unwrap(), append).unwrap();
        log.set_high_watermark(log.log_end_offset());
    }
    log.close().unwrap();
    log.log_end_offset()
}

/// Opens all logs of a data directory, reads them completely, and prints what is in them.
fn read(path: &Path) -> i64 {
    let broker_id = variable("OTTLA_FOREIGN_BROKER").map_or(1, |id| id.parse().unwrap());
    std::fs::write(path.join(ADOPTION_FILE), "").unwrap();
    let config = LogManagerConfig::new(vec![path.to_owned()], BrokerId(broker_id));
    let manager = LogManager::open(config, NOW_MS).unwrap();
    println!("clean: {}, damaged: {:?}", manager.was_clean_start(), manager.damaged());
    let mut all = 0;
    for log in manager.logs() {
        let batches = read_all(&log, log.local_start_offset());
        let records = batches.iter().flat_map(|b| b.records(RecordLimits::default()));
        let records: i64 = records.map(|record| record.map(|_| 1).unwrap()).sum();
        all += records;
        let (key, id) = (log.topic_partition(), log.topic_id());
        let producers = log.active_producers().len();
        println!(
            "{key} {id:?}: {} batches, {records} records, {producers} producers",
            batches.len()
        );
        println!("{:?} {:?}", log.offsets(), log.offset_of_max_timestamp().unwrap());
        if variable("OTTLA_FOREIGN_APPEND").as_deref() == Some(&key.topic) {
            let epoch = log.latest_leader_epoch().unwrap_or(0);
            for number in 0..100 {
                append_in(&log, plain(5, NOW_MS + number), epoch).unwrap();
            }
        }
    }
    manager.close(1);
    all
}

#[test]
fn a_log_can_hold_everything_that_kafka_writes() {
    match variable("OTTLA_FOREIGN_DIR") {
        Some(path) => assert!(write(Path::new(&path)) > 0),
        None => {
            let folder = folder();
            assert_eq!(write(folder.path()), 60 * 23);
        }
    }
}

#[test]
fn a_whole_directory_is_read() {
    match variable("OTTLA_FOREIGN_DIR") {
        Some(path) => assert!(read(Path::new(&path)) > 0),
        None => {
            let folder = folder();
            let written = write(folder.path());
            assert_eq!(read(folder.path()), written);
            assert_eq!(read(folder.path()), written, "after a clean stop");
        }
    }
}

#[test]
fn a_directory_with_logs_of_kafka_is_refused_and_left_as_it_is() {
    let (own, kafkas) = (folder(), folder());
    write(kafkas.path());
    std::fs::remove_file(kafkas.path().join(".lock")).unwrap();
    let properties = "#\n#Sun Nov 22 17:00:00 UTC 2026\nnode.id=1\nversion=1\n";
    std::fs::write(kafkas.path().join("meta.properties"), properties).unwrap();
    let listed = |path: &Path| FileSystem::real().list(path).unwrap();
    let all = || (listed(own.path()), listed(kafkas.path()), files(&kafkas.path().join("t-0")));
    let before = all();
    let config = LogManagerConfig::new(vec![own.path().into(), kafkas.path().into()], BrokerId(1));
    let refusal = LogManager::open(config.clone(), NOW_MS).err().unwrap().to_string();
    assert!(refusal.contains("logs of Apache Kafka, such as t-0"), "{refusal}");
    assert_eq!(all(), before);
    // The first versions of this program left no other trace than the missing date.
    std::fs::write(kafkas.path().join("meta.properties"), "#\nnode.id=1\nversion=1\n").unwrap();
    assert_eq!(LogManager::open(config, NOW_MS).unwrap().logs().len(), 1);
}

#[test]
fn messages_of_an_old_format_are_not_repaired() {
    for (format, batches_before) in [(0, 0), (1, 0), (1, 1)] {
        let fixture = Fixture::new(LogConfig::default());
        let log = fixture.open();
        for _ in 0..batches_before {
            append(&log, plain(1, NOW_MS)).unwrap();
        }
        drop(log);
        // Attributes, a timestamp from format 1 on, no key, and a value of one byte.
        let timestamp = vec![1; 8 * usize::from(format)];
        let covered = [&[format, 0], &timestamp[..], &[0xff; 4], &[0, 0, 0, 1, b'v']].concat();
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &covered) as u32;
        let path = fixture.path("00000000000000000000.log");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.extend(i64::from(batches_before).to_be_bytes());
        bytes.extend((covered.len() as u32 + 4).to_be_bytes());
        bytes.extend(crc.to_be_bytes());
        bytes.extend(covered);
        std::fs::write(&path, &bytes).unwrap();
        let refusal = fixture.try_open(crashed(0)).unwrap_err().to_string();
        assert!(refusal.contains(&format!("messages of format v{format}")), "{refusal}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
    }
}
