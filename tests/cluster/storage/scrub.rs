//! Running brokers find damage in their logs, and repair it from each other.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::health::HealthReport;
use ottla_operations::scrub::{Scrub, ScrubStatus};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, batches};
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;

use super::log_dirs::{TIMEOUT, TOPIC, connect, send, values};
use super::unusable::{topic_on, until_problems};

/// One in each batch; they fill two segments and a part of a third.
const RECORDS: usize = 80;
const VALUE_BYTES: usize = 30_000;

struct Site {
    brokers: Brokers,
    admin: Admin,
    /// All segments of an intact replica, one after another.
    intact: Vec<u8>,
}

/// As if on the disk itself: the file keeps its time.
fn flip(path: &Path, position: usize, bits: u8) {
    let file = std::fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(&[std::fs::read(path).unwrap()[position] ^ bits], position as u64).unwrap();
    file.set_modified(modified).unwrap();
}

impl Site {
    async fn start(replicas: &[i32]) -> Self {
        let properties = [("log.scrub.interval.ms", "0")];
        let brokers = Brokers::start(3, &properties).await.unwrap();
        let admin = Admin::new(connect(&brokers.bootstrap()).await);
        let configs = [("segment.bytes".to_owned(), "1048576".to_owned())].into();
        admin.create_topic(&NewTopic { configs, ..topic_on(TOPIC, replicas) }).await.unwrap();
        let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap();
        for number in 0..RECORDS {
            send(&producer, number, VALUE_BYTES).await.await.unwrap();
        }
        let site = Self { brokers, admin, intact: Vec::new() };
        Self { intact: site.content(1, "log"), ..site }
    }

    fn files(&self, id: i32, extension: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.brokers.folder(id).join(format!("0/{TOPIC}-0")));
        let mut paths: Vec<_> = entries.into_iter().flatten().map(|e| e.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|found| found == extension));
        paths.sort();
        paths
    }

    fn content(&self, id: i32, extension: &str) -> Vec<u8> {
        let files = self.files(id, extension).into_iter();
        files.filter_map(|path| std::fs::read(path).ok()).collect::<Vec<_>>().concat()
    }

    /// Changes a byte of the batch with this offset.
    fn damage(&self, id: i32, offset: usize, within: usize, bits: u8) {
        let earlier = batches(self.intact.clone().into()).flatten().take(offset);
        let mut position = earlier.map(|batch| batch.bytes.len()).sum::<usize>() + within;
        for path in self.files(id, "log") {
            let length = usize::try_from(path.metadata().unwrap().len()).unwrap();
            if position < length {
                return flip(&path, position, bits);
            }
            position -= length;
        }
        panic!("broker {id} lacks offset {offset}");
    }

    /// From the leader, which alone answers this version.
    async fn fetch(&self, fetch_offset: i64) -> PartitionData {
        let wanted =
            FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let topic =
            FetchTopic { topic: TOPIC.into(), partitions: vec![wanted], ..Default::default() };
        let request =
            FetchRequest { max_bytes: 1 << 20, topics: vec![topic], ..Default::default() };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            for id in 1..=3 {
                let response =
                    self.brokers.client(id).await.unwrap().call(10, &request).await.unwrap();
                let data = response.responses[0].partitions[0].clone();
                let elsewhere =
                    [ErrorCode::NotLeaderOrFollower, ErrorCode::UnknownTopicOrPartition];
                if !elsewhere.contains(&ErrorCode::from_code(data.error_code)) {
                    return data;
                }
            }
            assert!(Instant::now() < deadline, "no broker leads");
        }
    }

    async fn scrub(&self) -> ScrubStatus {
        let mut scrub = Scrub::of(self.admin.cluster(), TOPIC).await.unwrap();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = scrub.poll().await;
            if status.is_finished {
                return status;
            }
            assert!(Instant::now() < deadline, "{status:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until(&self, what: &str, is_met: impl Fn() -> bool) {
        Polling::every_ms(100, TIMEOUT).until_true(what, async || is_met()).await;
    }

    async fn stop_when_intact(self) {
        self.until("all are repaired", || (1..=3).all(|id| self.content(id, "log") == self.intact))
            .await;
        let admin = Admin::new(connect(&self.brokers.bootstrap()).await);
        until_problems(&admin, &[]).await;
        assert_eq!(values(admin.cluster(), RECORDS).await, (0..RECORDS).collect::<Vec<_>>());
        self.brokers.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_scrub_repairs_random_damage_on_all_replicas() {
    let site = Site::start(&[1, 2, 3]).await;
    let status = site.scrub().await;
    assert_eq!((status.damaged_ranges, status.rebuilt_indexes, status.problems.len()), (0, 0, 0));
    assert_eq!(status.checked_bytes, 3 * site.intact.len() as u64);
    for seed in 0..4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut offsets: Vec<usize> = (0..RECORDS).collect();
        random.shuffle(&mut offsets);
        let mut indexes = Vec::new();
        for (id, offsets) in (1..=3).zip(offsets.chunks(6)) {
            // A CRC covers all but the first 17 bytes.
            for (offset, reach) in
                offsets.iter().zip([17, BATCH_HEADER_SIZE, VALUE_BYTES].repeat(2))
            {
                site.damage(id, *offset, random.usize(..reach), random.u8(1..));
            }
            for extension in ["index", "timeindex"] {
                let path = site.files(id, extension).remove(random.usize(..2));
                let before = std::fs::read(&path).unwrap();
                flip(&path, random.usize(..before.len()), random.u8(1..));
                indexes.push((path, before));
            }
        }
        assert_eq!(site.scrub().await.problems, [""; 0], "seed {seed}");
        assert!((1..=3).all(|id| site.content(id, "log") == site.intact), "seed {seed}");
        for (path, before) in indexes {
            assert_eq!(std::fs::read(&path).unwrap(), before, "seed {seed}, {}", path.display());
        }
    }
    site.stop_when_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn damage_at_one_offset_everywhere_is_reported_and_kept() {
    let site = Site::start(&[1, 2, 3]).await;
    (1..=3).for_each(|id| site.damage(id, 7, 100, 1));
    let damaged = site.content(1, "log");
    let problems = site.scrub().await.problems;
    let health = HealthReport::read(&site.admin, 3).await.problems;
    assert_eq!(health.iter().map(ToString::to_string).collect::<Vec<_>>(), problems);
    for id in 1..=3 {
        let file = site.files(id, "log").remove(0);
        let words = format!("offsets 7 to 7 in {}; no replica has an intact copy", file.display());
        assert!(problems.iter().any(|problem| problem.ends_with(&words)), "{problems:?}");
        assert!(site.content(id, "log") == damaged);
    }
    for (fetch_offset, code) in [(6, ErrorCode::None), (7, ErrorCode::CorruptMessage)] {
        let data = site.fetch(fetch_offset).await;
        assert_eq!(data.error_code, code.code());
        assert!(data.records.as_ref().map_or(0, |records| records.len()) < 2 * VALUE_BYTES);
    }
    // One copy comes back, as from a backup.
    site.damage(2, 7, 100, 1);
    site.stop_when_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_new_replica_makes_its_leader_find_the_damage_and_copies_none() {
    let site = Site::start(&[1, 2]).await;
    // In each segment: a value, an offset that falls, and an epoch that falls.
    for (offset, within, bits) in [(5, 100, 1), (50, 7, 32), (75, 12, 128)] {
        site.damage(1, offset, within, bits);
    }
    let plan = [(TopicPartition::new(TOPIC, 0), Some((1..=3).map(BrokerId).collect()))].into();
    site.admin.alter_partition_reassignments(&plan).await.unwrap().remove(0).1.unwrap();
    site.until("the new replica is whole", || site.content(3, "log") == site.intact).await;
    // The leader may have handed over before the rest was read.
    site.scrub().await;
    site.stop_when_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn brokers_that_all_start_with_damage_lose_nothing() {
    let mut site = Site::start(&[1, 2, 3]).await;
    for (id, offset) in [(1, 5), (2, 33), (3, 75)] {
        site.brokers.stop_broker(id).await.unwrap();
        site.damage(id, offset, 100, 1);
        for path in site.files(id, "index") {
            std::fs::remove_file(path).unwrap();
        }
    }
    for id in 1..=3 {
        site.brokers.start_broker(id).await.unwrap();
    }
    site.stop_when_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_periodic_scrub_continues_where_it_was_and_repairs_unasked() {
    let mut site = Site::start(&[1, 2, 3]).await;
    site.brokers.stop_broker(3).await.unwrap();
    [5, 40].into_iter().for_each(|offset| site.damage(3, offset, 100, 1));
    let checkpoint = site.brokers.folder(3).join("0/scrub-offset-checkpoint");
    std::fs::write(&checkpoint, format!("0\n1\n{TOPIC} 0 1\n")).unwrap();
    site.brokers.set_property("log.scrub.interval.ms", Some("1000"));
    site.brokers.set_property("log.scrub.io.max.bytes.per.second", Some("1048576"));
    site.brokers.start_broker(3).await.unwrap();
    site.until("a range is repaired", || {
        site.brokers.broker(3).parts().metrics.repaired_ranges.get() > 0
    })
    .await;
    let oldest = std::fs::read(&site.files(3, "log")[0]).unwrap();
    assert!(site.intact.starts_with(&oldest), "a new round would reach the oldest segment last");
    site.stop_when_intact().await;
}

/// Lets the next read of a segment miss the page cache.
#[derive(Debug, Default)]
struct ColdOnce(AtomicBool);

impl FaultHook for ColdOnce {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let is_meant =
            operation == FileOperation::Read && path.ends_with("00000000000000000000.log");
        if is_meant && self.0.swap(false, Ordering::Relaxed) {
            return Verdict::Fail(std::io::ErrorKind::WouldBlock.into());
        }
        Verdict::Proceed
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_from_the_disk_are_verified_if_that_is_on() {
    let mut site = Site::start(&[1]).await;
    site.damage(1, 7, 100, 1);
    for (verifies, code) in [("false", ErrorCode::None), ("true", ErrorCode::KafkaStorageError)] {
        let disk = Arc::new(ColdOnce::default());
        site.brokers.stop_broker(1).await.unwrap();
        site.brokers.set_property("log.verify.cold.reads", Some(verifies));
        site.brokers.start_broker_on(1, FileSystem::with_hook(disk.clone())).await.unwrap();
        assert_eq!(site.fetch(40).await.error_code, 0);
        disk.0.store(true, Ordering::Relaxed);
        assert_eq!(site.fetch(5).await.error_code, code.code());
    }
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_start_does_not_believe_a_damaged_offset_of_the_last_batch() {
    let mut site = Site::start(&[1, 2, 3]).await;
    for (id, within) in [(1, 6), (2, 1)] {
        site.brokers.stop_broker(id).await.unwrap();
        site.damage(id, RECORDS - 1, within, 1);
        site.brokers.start_broker(id).await.unwrap();
    }
    site.stop_when_intact().await;
}

impl Site {
    /// Changes a value, and its checksum with it.
    fn falsify(&self, id: i32) {
        let path = self.files(id, "log").remove(0);
        let first = batches(self.intact.clone().into()).flatten().next().unwrap();
        let mut bytes = first.bytes.to_vec();
        bytes[1000] ^= 1;
        let checksum = ottla_protocol::crc32c::checksum(&bytes[21..]);
        bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
        std::fs::File::options().write(true).open(path).unwrap().write_all_at(&bytes, 0).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_replicas_outvote_a_leader_whose_checksums_are_right() {
    let site = Site::start(&[1, 2, 3]).await;
    site.falsify(1);
    let status = site.scrub().await;
    assert_eq!((status.damaged_ranges, status.problems), (1, vec![]));
    site.stop_when_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn one_replica_against_one_is_reported_and_nothing_changes() {
    let mut site = Site::start(&[1, 2]).await;
    site.falsify(2);
    let falsified = site.content(2, "log");
    assert_eq!(site.scrub().await.problems.len(), 2);
    until_problems(&site.admin, &["replicas_differ"; 2]).await;
    assert!(site.content(1, "log") == site.intact && site.content(2, "log") == falsified);
    site.brokers.stop_broker(2).await.unwrap();
    std::fs::remove_dir_all(site.files(2, "log")[0].parent().unwrap()).unwrap();
    site.brokers.start_broker(2).await.unwrap();
    until_problems(&Admin::new(connect(&site.brokers.bootstrap()).await), &[]).await;
    site.brokers.stop().await;
}
