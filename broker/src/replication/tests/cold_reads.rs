//! Reads that miss the page cache.

use std::sync::{Mutex, mpsc};
use std::thread::ThreadId;

use ottla_common::platform::platform;
use ottla_common::types::BrokerEpoch;
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, batches};
use ottla_protocol::wire::Records;

use super::*;
use crate::replication::partition::{Fetcher, ReadPurpose, ReadRequest};

const BATCHES: i64 = 20;

/// A disk that has nothing of the topic `cold` in the page cache, and answers when it is let.
#[derive(Debug)]
struct StalledDisk {
    is_cold: AtomicBool,
    /// The test's only async worker, which must not wait.
    worker: ThreadId,
    waiting: tokio::sync::Notify,
    answer: Mutex<mpsc::Receiver<()>>,
}

impl FaultHook for StalledDisk {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let is_cold = self.is_cold.load(Ordering::Relaxed) && path.iter().any(|of| of == "cold-0");
        if operation != FileOperation::Read || !is_cold {
            return Verdict::Proceed;
        }
        if std::thread::current().id() == self.worker {
            return Verdict::Fail(std::io::ErrorKind::WouldBlock.into());
        }
        self.waiting.notify_one();
        let _ = self.answer.lock().unwrap().recv();
        Verdict::Proceed
    }
}

/// A leader with committed batches of two records each.
fn filled(logs: &Arc<LogManager>, topic: &str) -> Arc<Partition> {
    let topic_partition = TopicPartition::new(topic, 0);
    let topic_id = TopicId::random().unwrap();
    let log = logs.get_or_create(&topic_partition, topic_id, Arc::default(), 0).unwrap();
    let partition = Partition::new(PartitionParts {
        topic_partition,
        topic_id,
        topic_czxid: Zxid(1),
        log,
        shared: Arc::new(Shared {
            broker_id: BROKER,
            logs: logs.clone(),
            lease: Arc::new(|_| true),
        }),
        settings: settings(Durability::PageCache),
    });
    partition.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    for _ in 0..BATCHES {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, Some(&[7; 40_000]), &[]).unwrap();
        builder.append(1, None, Some(b"v"), &[]).unwrap();
        partition.append_own(builder.build().unwrap(), 0, Verification::NotNeeded).unwrap();
    }
    partition.log().local().flush().unwrap();
    partition
}

fn records_from(offset: i64) -> ReadRequest {
    ReadRequest::new(Reader::Consumer(Isolation::ReadUncommitted), offset, usize::MAX)
}

fn fetch_from(offset: i64) -> ReadRequest {
    let fetcher =
        Fetcher { follower_allowed: false, current_leader_epoch: 0, last_fetched_epoch: -1 };
    ReadRequest { purpose: ReadPurpose::Fetch(fetcher), ..records_from(offset) }
}

#[tokio::test]
async fn a_read_that_waits_for_the_disk_holds_up_nothing_else() {
    let folder = ottla_testing::folder();
    let (answer, receiver) = mpsc::channel();
    let disk = Arc::new(StalledDisk {
        is_cold: AtomicBool::new(false),
        worker: std::thread::current().id(),
        waiting: tokio::sync::Notify::new(),
        answer: Mutex::new(receiver),
    });
    let config = LogManagerConfig {
        file_system: FileSystem::with_hook(disk.clone()),
        ..LogManagerConfig::new(vec![folder.path().to_owned()], BROKER)
    };
    let logs = LogManager::open(config, 0).unwrap();
    let (cold, warm) = (filled(&logs, "cold"), filled(&logs, "warm"));
    disk.is_cold.store(true, Ordering::Relaxed);

    assert!(cold.read_cached(fetch_from(2)).unwrap().is_none());
    let reader = cold.clone();
    let reading = tokio::spawn(async move { reader.read(fetch_from(2)).await });
    disk.waiting.notified().await;

    assert_eq!(warm.read(fetch_from(2)).await.unwrap().next_offset, 2 * BATCHES);
    // The read holds neither the log's lock nor the role's.
    append_one(&cold.log().local());
    cold.apply(&led_here(), Some(BrokerEpoch(0))).unwrap();
    assert!(!reading.is_finished());

    drop(answer);
    let read = reading.await.unwrap().unwrap();
    assert_eq!(read.next_offset, 2 * BATCHES);
    assert!(matches!(read.records, Records::File(_)), "a fetch is sent from the file");
    assert_eq!(cold.log().figures().dir.offline_reason(), None, "a miss is no failure of the disk");
}

#[tokio::test]
async fn records_that_the_kernel_has_dropped_are_read_again() {
    let folder = ottla_testing::folder();
    let partition = filled(&logs_in(&folder), "t");
    let expected = partition.read_blocking(records_from(0)).unwrap().bytes();
    let Records::File(region) = partition.read_blocking(fetch_from(0)).unwrap().records else {
        panic!("the records were copied");
    };
    platform().reconcile_cache(&region.file).unwrap();
    assert!(partition.read(records_from(0)).await.unwrap().bytes() == expected);
    platform().reconcile_cache(&region.file).unwrap();
    assert_eq!(partition.read(fetch_from(0)).await.unwrap().records.len(), expected.len());
    assert_eq!(partition.log().figures().dir.offline_reason(), None);
}

#[test]
fn a_read_ends_with_the_batch_of_its_last_offset_or_returns_only_headers() {
    let folder = ottla_testing::folder();
    let partition = filled(&logs_in(&folder), "t");
    for (end_offset, expected) in [(3, vec![2]), (4, vec![2]), (5, vec![2, 4]), (7, vec![2, 4, 6])]
    {
        let read = partition.read_blocking(ReadRequest { end_offset, ..records_from(2) }).unwrap();
        let bases: Vec<_> =
            batches(read.bytes()).map(|read| read.unwrap().header.base_offset).collect();
        assert_eq!(bases, expected, "up to {end_offset}");
    }
    let request = ReadRequest { purpose: ReadPurpose::Headers, ..records_from(2 * BATCHES - 6) };
    assert_eq!(partition.read_blocking(request).unwrap().bytes().len(), 3 * BATCH_HEADER_SIZE);
}

#[test]
fn a_request_that_finds_its_log_closed_reports_no_disk_failure() {
    let folder = ottla_testing::folder();
    let logs = logs_in(&folder);
    let partition = filled(&logs, "t");
    assert!(partition.read_blocking(fetch_from(0)).is_ok());
    logs.close(0);
    let refused = partition.read_blocking(fetch_from(0)).err().map(|refused| refused.code);
    assert_eq!(refused, Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(partition.delete_records_before(2), Err(ErrorCode::NotLeaderOrFollower));
}
