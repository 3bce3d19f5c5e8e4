//! Brokers that run although a log directory is missing or a file is damaged.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::producer::{Producer, ProducerOptions};
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_moves::requests::MoveRequest;
use ottla_operations::health::{HealthProblem, HealthReport};
use ottla_operations::replication_factor;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_tests::brokers::Brokers;

use super::log_dirs::{TIMEOUT, TOPIC, connect, send, values};

/// Waits until `ottla cluster health` would name these kinds of problems, and no other.
pub(super) async fn until_problems(admin: &Admin, kinds: &[&str]) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let problems = HealthReport::read(admin, 2).await.problems;
        if problems.iter().map(HealthProblem::kind).eq(kinds.iter().copied()) {
            return;
        }
        assert!(Instant::now() < deadline, "{problems:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(super) fn topic_on(name: &str, brokers: &[i32]) -> NewTopic {
    let replicas = brokers.iter().copied().map(BrokerId).collect();
    NewTopic { assignments: [(0, replicas)].into(), ..NewTopic::new(name, -1, -1) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_one_of_its_directories_says_so_and_is_spared_new_replicas() {
    let mut brokers = Brokers::start_with_log_dirs(2, 2, &[]).await.unwrap();
    brokers.stop_broker(1).await.unwrap();
    let missing = brokers.folder(1).join("1");
    std::fs::remove_dir_all(&missing).unwrap();
    std::fs::write(&missing, "not a folder").unwrap();
    brokers.start_broker(1).await.unwrap();
    let admin = Admin::new(connect(&brokers.bootstrap()).await);
    until_problems(&admin, &["disk_offline"]).await;
    let dirs = admin.describe_log_dirs(BrokerId(1), None).await.unwrap();
    let errors: Vec<i16> = dirs.iter().map(|dir| dir.error_code).collect();
    assert_eq!(errors, [0, ErrorCode::KafkaStorageError.code()]);

    let refusal = admin.create_topic(&topic_on("here", &[1])).await.unwrap_err().to_string();
    assert!(refusal.contains("Broker 1 creates no logs"), "{refusal}");
    admin.create_topic(&NewTopic::new("anywhere", 4, 1)).await.unwrap();
    admin.create_topic(&NewTopic::new(TOPIC, 1, 2)).await.unwrap();
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap();
    send(&producer, 0, 10).await.await.unwrap();
    let image = brokers.broker(2).parts().image.load();
    let partitions = &image.topic("anywhere").unwrap().partitions;
    assert!(partitions.iter().all(|partition| partition.replicas == [BrokerId(2)]));

    let moved = [(TopicPartition::new("anywhere", 0), Some(vec![BrokerId(1)]))].into();
    let refusal = admin.alter_partition_reassignments(&moved).await.unwrap().remove(0).1;
    assert!(refusal.unwrap_err().to_string().contains("a log directory of it is missing"));
    assert!(replication_factor::plan(&admin, "anywhere", 2).await.is_err());
    let refusal = ottla_operations::moves::ask(&admin, MoveRequest::PlanBalance)
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("broker 1 has a log directory that is offline"), "{refusal}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_a_read_has_met_is_repaired_while_the_client_retries() {
    let brokers = Brokers::start(2, &[]).await.unwrap();
    let admin = Admin::new(connect(&brokers.bootstrap()).await);
    let configs = [("segment.bytes".to_owned(), "1048576".to_owned())].into();
    admin.create_topic(&NewTopic { configs, ..topic_on(TOPIC, &[1, 2]) }).await.unwrap();
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default()).unwrap();
    for number in 0..40 {
        send(&producer, number, 60_000).await.await.unwrap();
    }
    // As if on the disk itself: the file keeps its time.
    let path = brokers.folder(1).join(format!("0/{TOPIC}-0/00000000000000000000.log"));
    let before = std::fs::read(&path).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(&[0; 100], 0).unwrap();
    file.set_modified(modified).unwrap();

    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() };
    let response = brokers.client(1).await.unwrap().call(12, &request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::KafkaStorageError.code());
    assert_eq!(values(admin.cluster(), 40).await, (0..40).collect::<Vec<_>>());
    until_problems(&admin, &[]).await;
    assert!(std::fs::read(&path).unwrap() == before);
    brokers.stop().await;
}
