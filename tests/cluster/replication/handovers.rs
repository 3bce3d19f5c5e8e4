//! Leaders that other brokers cannot reach, or that cannot load their replica, hand over and say
//! why.

use std::os::unix::fs::FileExt;
use std::time::Duration;

use ottla_client::admin::{Admin, ElectionType, NewTopic};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::types::{BrokerId, CONSUMER_OFFSETS, TopicPartition};
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_operations::health::HealthReport;
use ottla_operations::why::{Cause, Subject, WhyOptions, explain};
use ottla_protocol::record_batch::{BATCH_HEADER_SIZE, batches, checksum, set_crc};
use ottla_tests::brokers::Brokers;
use ottla_tests::proxy::Proxy;

use super::bad_disks::connect;
use super::lost_coordinators::get;

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";

/// Three brokers, and a partition that broker 1 leads.
struct Site {
    brokers: Brokers,
    admin: Admin,
    /// Between broker 1 and the brokers that connect to it. Clients have another listener.
    firewall: Proxy,
}

impl Site {
    async fn start(lag_time_max_ms: &str) -> Self {
        let properties = [
            ("http.listen", "127.0.0.1:0"),
            ("replica.lag.time.max.ms", lag_time_max_ms),
            ("min.insync.replicas", "2"),
            ("offsets.topic.num.partitions", "1"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT"),
            ("inter.broker.listener.name", "BROKERS"),
        ];
        let mut brokers = Brokers::start(0, &properties).await.unwrap();
        let inner = [(); 3].map(|()| ottla_testing::free_address().parse().unwrap());
        let firewall = Proxy::start(inner[0]).await.unwrap();
        for (id, inner) in (1..).zip(inner) {
            let clients = ottla_testing::free_address();
            let listeners = |inner| format!("PLAINTEXT://{clients},BROKERS://{inner}");
            let advertised = if id == 1 { firewall.address() } else { inner };
            brokers.set_property("listeners", Some(&listeners(inner)));
            brokers.set_property("advertised.listeners", Some(&listeners(advertised)));
            brokers.start_broker(id).await.unwrap();
        }
        for id in 1..=3 {
            let image = &brokers.broker(id).parts().image;
            image.wait_until(TIMEOUT, |image| image.brokers.len() == 3).await.unwrap();
        }
        let admin = Admin::new(connect(&brokers).await);
        let assignments = [(0, (1..=3).map(BrokerId).collect())].into();
        let topic = NewTopic { assignments, ..NewTopic::new(TOPIC, -1, -1) };
        admin.create_topic(&topic).await.unwrap();
        Self { brokers, admin, firewall }
    }

    async fn write(&self) {
        let cluster = connect(&self.brokers).await;
        let producer = Producer::new(cluster, ProducerOptions::default()).unwrap();
        let record = ProducerRecord { topic: TOPIC, value: Some(b"v"), ..Default::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }

    async fn until(&self, topic: &str, is_met: impl Fn(&PartitionImage) -> bool) -> PartitionImage {
        let first = |image: &MetadataImage| image.topic(topic)?.partition(0).cloned();
        let image = &self.brokers.broker(2).parts().image;
        let met = image.wait_until(TIMEOUT, |image| first(image).is_some_and(|p| is_met(&p))).await;
        first(&met.unwrap_or_else(|| panic!("timed out at {:?}", first(&image.load())))).unwrap()
    }

    async fn assert_named(&self, cause: Cause, broker: i32, words: &str, metric: &str) {
        let address = self.brokers.broker(broker).http_address.unwrap();
        let health = get(address, "/health").await;
        assert!(health.contains(words), "{health}");
        assert!(get(address, "/metrics").await.contains(&format!("\nottla_broker_{metric} 1")));
        let problems = HealthReport::read(&self.admin, 3).await.problems;
        assert!(problems.iter().any(|problem| problem.kind() == cause.name()), "{problems:?}");
        let options = WhyOptions { request_timeout: TIMEOUT, ..WhyOptions::default() };
        let answer = explain(&self.admin, &Subject::Cluster, &options).await;
        assert_eq!(answer.finding.cause, Some(cause), "{answer:#?}");
    }
}

async fn hands_over_and_returns(lag_time_max_ms: &str) {
    let site = Site::start(lag_time_max_ms).await;
    site.write().await;
    site.until(TOPIC, |state| state.isr.len() == 3).await;
    site.firewall.hold_requests(true);
    site.write().await;
    site.until(TOPIC, |state| state.leader != Some(BrokerId(1))).await;
    let image = &site.brokers.broker(2).parts().image;
    let has_reported = |image: &MetadataImage| {
        image.impairments_of(BrokerId(2), image.topic(TOPIC).unwrap().id, 0).has_failure()
    };
    image.wait_until(TIMEOUT, has_reported).await.unwrap();
    site.assert_named(Cause::BrokenLink, 2, "cannot reach broker 1", "unreachable_brokers").await;

    site.firewall.hold_requests(false);
    let state = site.until(TOPIC, |state| state.leader == Some(BrokerId(1))).await;
    assert_eq!(state.leader_epoch, 2, "there and back, once");
    site.write().await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_leader_that_its_followers_cannot_reach_hands_over_and_returns() {
    hands_over_and_returns("600000").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn it_also_hands_over_after_it_has_removed_them_from_the_isr() {
    hands_over_and_returns("2000").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_cannot_load_the_offsets_of_groups_hands_over() {
    let site = Site::start("600000").await;
    site.write().await;
    let partition = TopicPartition::new(TOPIC, 0);
    site.admin.set_group_offsets("billing", &[(partition.clone(), 1)].into()).await.unwrap();
    let mut replicas = site.until(CONSUMER_OFFSETS, |state| state.isr.len() == 3).await.replicas;
    replicas.reverse();
    let damaged = replicas[0];
    let file = format!("0/{CONSUMER_OFFSETS}-0/00000000000000000000.log");
    let path = site.brokers.folder(damaged.0).join(file);
    // With a right CRC, so that no repair finds it.
    let intact = batches(std::fs::read(&path).unwrap().into()).next().unwrap().unwrap().bytes;
    let mut invalid = intact.to_vec();
    invalid[BATCH_HEADER_SIZE..].fill(0xff);
    let crc = checksum(&invalid);
    set_crc(&mut invalid, crc).unwrap();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&invalid, 0).unwrap();

    let offsets = TopicPartition::new(CONSUMER_OFFSETS, 0);
    let reordered = [(offsets.clone(), Some(replicas))].into();
    site.admin.alter_partition_reassignments(&reordered).await.unwrap().remove(0).1.unwrap();
    site.admin.elect_leaders(ElectionType::Preferred, Some(&[offsets])).await.unwrap();
    let state = site.until(CONSUMER_OFFSETS, |state| state.leader_epoch >= 2).await;
    assert_ne!(state.leader, Some(damaged));
    let committed = site.admin.group_offsets("billing").await.unwrap();
    assert_eq!(committed[&partition].offset, 1);
    let words = "cannot load __consumer_offsets-0";
    site.assert_named(Cause::UnusableReplica, damaged.0, words, "unreadable_replicas").await;

    file.write_all_at(&intact, 0).unwrap();
    let image = &site.brokers.broker(2).parts().image;
    let recovered = image.wait_until(TIMEOUT, |image| image.log_reports.impairments.is_empty());
    recovered.await.expect("a follower tries the load again");
    site.brokers.stop().await;
}
