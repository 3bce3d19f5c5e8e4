//! Moves of replicas between the log directories of a broker.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, ConfigChange, ConfigResource, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::consumer::{Consumer, ConsumerOptions, Position};
use ottla_client::producer::{Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_operations::configs;
use ottla_protocol::ErrorCode;
use ottla_protocol::records::RecordLimits;
use ottla_tests::brokers::Brokers;
use ottla_tests::process::{DevProcess, ottla_binary, printed};

/// The timeout for everything that a test waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) const TOPIC: &str = "orders";

pub(super) async fn connect(bootstrap: &str) -> Cluster {
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

/// The log directory of the partition on a broker and, during a move, the target directory with the
/// size and the offset lag of the copy.
async fn place(admin: &Admin, broker: i32) -> (PathBuf, Option<(PathBuf, i64, i64)>) {
    let (mut at, mut to) = (PathBuf::new(), None);
    for dir in admin.describe_log_dirs(BrokerId(broker), Some(&[TOPIC])).await.unwrap() {
        let path = PathBuf::from(&*dir.log_dir);
        for partition in dir.topics.iter().flat_map(|topic| &topic.partitions) {
            match partition.is_future_key {
                true => to = Some((path.clone(), partition.partition_size, partition.offset_lag)),
                false => at = path.clone(),
            }
        }
    }
    (at, to)
}

/// Waits until the partition is in a directory and no move is in progress.
async fn until_in(admin: &Admin, broker: i32, dir: &Path) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let now = place(admin, broker).await;
        if now.0 == dir && now.1.is_none() {
            return;
        }
        assert!(Instant::now() < deadline, "timed out; broker {broker} has it in {now:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn move_to(admin: &Admin, broker: i32, dir: &Path) -> ErrorCode {
    let moves = [(TopicPartition::new(TOPIC, 0), dir.display().to_string())];
    let results = admin.alter_replica_log_dirs(BrokerId(broker), &moves).await.unwrap();
    match &results[0].1 {
        Ok(()) => ErrorCode::None,
        Err(error) => error.code().unwrap(),
    }
}

/// The values of all records of the partition.
pub(super) async fn values(cluster: &Cluster, count: usize) -> Vec<usize> {
    let mut consumer = Consumer::new(cluster.clone(), ConsumerOptions::default());
    consumer.assign(TopicPartition::new(TOPIC, 0), Position::Earliest);
    values_of(consumer, count).await
}

pub(super) async fn values_of(mut consumer: Consumer, count: usize) -> Vec<usize> {
    let mut values: Vec<usize> = Vec::new();
    while values.len() < count {
        let fetched = consumer.poll(TIMEOUT).await.unwrap();
        assert!(!fetched.is_empty(), "only {} of {count} records arrived", values.len());
        for partition in fetched {
            for record in partition.records(RecordLimits::default()) {
                let text = record.unwrap().value.unwrap();
                values.push(std::str::from_utf8(&text).unwrap().trim_start().parse().unwrap());
            }
        }
    }
    values
}

/// Sends a record of `size` bytes whose value is `number`.
pub(super) async fn send(producer: &Producer, number: usize, size: usize) -> Delivery {
    let text = format!("{number:>size$}");
    let record = ProducerRecord {
        topic: TOPIC,
        partition: Some(0),
        value: Some(text.as_bytes()),
        ..ProducerRecord::default()
    };
    producer.send(record).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_can_move_while_records_are_written() {
    let brokers = Brokers::start_with_log_dirs(2, 2, &[]).await.unwrap();
    let cluster = connect(&brokers.bootstrap()).await;
    let admin = Admin::new(cluster.clone());
    admin.create_topic(&NewTopic::new(TOPIC, 1, 2)).await.unwrap();
    let stopping = Arc::new(AtomicBool::new(false));
    let (stop, writing) = (stopping.clone(), cluster.clone());
    let writer = tokio::spawn(async move {
        let producer = Producer::new(writing, ProducerOptions::default()).unwrap();
        let mut written = 0;
        while !stop.load(Ordering::Acquire) {
            send(&producer, written, 1000).await.await.unwrap();
            written += 1;
        }
        written
    });
    for round in 0..4 {
        for broker in 1..=2 {
            let (at, moving) = place(&admin, broker).await;
            assert_eq!(moving, None);
            let folder = brokers.folder(broker);
            let other = [folder.join("0"), folder.join("1")];
            let other = other.iter().find(|dir| **dir != at).unwrap();
            assert_eq!(move_to(&admin, broker, other).await, ErrorCode::None, "round {round}");
            until_in(&admin, broker, other).await;
        }
    }
    stopping.store(true, Ordering::Release);
    let written = writer.await.unwrap();
    assert_eq!(values(&cluster, written).await, (0..written).collect::<Vec<_>>());
    let image = brokers.broker(1).parts().image.load();
    let partition = image.topic(TOPIC).unwrap().partition(0).unwrap().clone();
    assert_eq!(partition.isr.len(), 2, "both are in sync");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_can_only_move_to_a_log_directory_of_its_broker() {
    let brokers = Brokers::start_with_log_dirs(1, 2, &[]).await.unwrap();
    let admin = Admin::new(connect(&brokers.bootstrap()).await);
    let dir = brokers.folder(1).join("1");
    let elsewhere = Path::new("/no/such/dir");
    assert_eq!(move_to(&admin, 1, elsewhere).await, ErrorCode::LogDirNotFound);
    assert_eq!(move_to(&admin, 1, &dir).await, ErrorCode::UnknownTopicOrPartition);
    // This topic takes directory 0, so the next one goes to directory 1.
    admin.create_topic(&NewTopic::new("another", 1, 1)).await.unwrap();
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    until_in(&admin, 1, &dir).await;
    assert_eq!(move_to(&admin, 1, &dir).await, ErrorCode::None, "it is there already");
    assert_eq!(place(&admin, 1).await, (dir, None));
    brokers.stop().await;
}

async fn set_rate(admin: &Admin, bytes_per_second: &str) {
    let key = "replica.alter.log.dirs.io.max.bytes.per.second";
    let changes = vec![ConfigChange::set(key, bytes_per_second)];
    let changes = [(ConfigResource::broker(BrokerId(1)), changes)];
    let results = admin.incremental_alter_configs(&changes, false).await.unwrap();
    results[0].1.as_ref().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_move_continues_after_its_broker_was_killed() {
    const RECORDS: usize = 400;
    let dir = ottla_testing::folder();
    let dirs = ["a", "b"].map(|name| dir.path().join(name));
    let config = format!("log.dirs={},{}", dirs[0].display(), dirs[1].display());
    let mut dev = DevProcess::start(&dir.path().join("dev"), &["--config", &config]).unwrap();
    let cluster = connect(&dev.brokers.join(",")).await;
    let admin = Admin::new(cluster.clone());
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    let producer = Producer::new(cluster, ProducerOptions::default()).unwrap();
    let mut sent = Vec::new();
    for number in 0..RECORDS {
        sent.push(send(&producer, number, 10_000).await);
    }
    for sent in sent {
        sent.await.unwrap();
    }
    // Copies one chunk and then waits for a very long time.
    set_rate(&admin, "1").await;
    let (at, _) = place(&admin, 1).await;
    let other = dirs.iter().find(|dir| **dir != at).unwrap();
    assert_eq!(move_to(&admin, 1, other).await, ErrorCode::None);
    let deadline = Instant::now() + TIMEOUT;
    let lag = loop {
        match place(&admin, 1).await {
            (_, Some((path, size, lag))) if size > 0 => {
                assert_eq!((path.as_path(), lag > 0), (other.as_path(), true));
                break lag;
            }
            now => assert!(Instant::now() < deadline, "timed out; nothing was copied: {now:?}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    dev.kill().unwrap();
    dev.restart().unwrap();
    let cluster = connect(&dev.brokers.join(",")).await;
    let admin = Admin::new(cluster.clone());
    let (still, moving) = place(&admin, 1).await;
    let (path, _, left) = moving.expect("the move does not continue");
    assert_eq!((still.as_path(), path.as_path()), (at.as_path(), other.as_path()));
    assert!(left > 0 && left <= lag, "{left} of {lag}");
    set_rate(&admin, "9223372036854775807").await;
    until_in(&admin, 1, other).await;
    assert_eq!(values(&cluster, RECORDS).await, (0..RECORDS).collect::<Vec<_>>());
    dev.kill().unwrap();
    dev.restart().unwrap();
    let cluster = connect(&dev.brokers.join(",")).await;
    let admin = Admin::new(cluster.clone());
    assert_eq!(place(&admin, 1).await, (other.clone(), None));
    assert_eq!(values(&cluster, RECORDS).await, (0..RECORDS).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn kafkas_tool_throttles_a_move_until_it_is_complete() {
    let brokers = Brokers::start_with_log_dirs(1, 2, &[]).await.unwrap();
    let cluster = connect(&brokers.bootstrap()).await;
    let admin = Admin::new(cluster.clone());
    admin.create_topic(&NewTopic::new(TOPIC, 1, 1)).await.unwrap();
    let producer = Producer::new(cluster, ProducerOptions::default()).unwrap();
    // More than the broker copies in one step.
    for number in 0..60 {
        send(&producer, number, 60_000).await.await.unwrap();
    }
    let (at, _) = place(&admin, 1).await;
    let dirs = ["0", "1"].map(|name| brokers.folder(1).join(name));
    let other = dirs.iter().find(|dir| **dir != at).unwrap();
    let dir = ottla_testing::folder();
    let (link, file) = (dir.path().join("kafka-reassign-partitions"), dir.path().join("plan.json"));
    std::os::unix::fs::symlink(ottla_binary().unwrap(), &link).unwrap();
    let placed =
        serde_json::json!({ "topic": TOPIC, "partition": 0, "replicas": [1], "log_dirs": [other] });
    std::fs::write(&file, format!("{{\"partitions\":[{placed}]}}")).unwrap();
    let tool = async |flags: &[&str]| {
        let mut command = tokio::process::Command::new(&link);
        command.args(flags).args(["--bootstrap-server", &brokers.bootstrap()]);
        printed(&command.arg("--reassignment-json-file").arg(&file).output().await.unwrap())
            .unwrap()
    };
    let rate = async || {
        let entries = configs::describe(&admin, ConfigResource::broker(BrokerId(1))).await.unwrap();
        let key = "replica.alter.log.dirs.io.max.bytes.per.second";
        entries.into_iter().find(|entry| entry.name == key).and_then(|entry| entry.value)
    };
    let unlimited = rate().await;

    let started = tool(&["--execute", "--replica-alter-log-dirs-throttle", "1"]).await;
    assert!(started.contains("The replica-alter-dir throttle limit was set to 1 B/s"), "{started}");
    let moving = tool(&["--verify"]).await;
    assert!(moving.contains("orders-0-1 is still in progress"), "{moving}");
    assert_eq!(rate().await.as_deref(), Some("1"), "the move keeps its throttle");

    set_rate(&admin, "1000000000").await;
    until_in(&admin, 1, other).await;
    let done = tool(&["--verify"]).await;
    assert!(done.contains("Clearing broker-level throttles on broker 1"), "{done}");
    assert_eq!(rate().await, unlimited);
    brokers.stop().await;
}
