//! A server stops when one of its long-lived tasks panics, and the others continue without it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::producer::{Delivery, Producer, ProducerOptions, ProducerRecord};
use ottla_common::shutdown::Shutdown;
use ottla_common::types::BrokerId;
use ottla_coordinator::server::{Config, Server};
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;

const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";
const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;

/// Once armed, panics in the next such operation on a path that contains the text.
#[derive(Debug)]
struct Bug {
    operation: FileOperation,
    text: &'static str,
    is_armed: AtomicBool,
}

impl FaultHook for Bug {
    fn before(&self, operation: FileOperation, path: &Path, _length: usize) -> Verdict {
        let is_hit = operation == self.operation && path.to_string_lossy().contains(self.text);
        assert!(!(is_hit && self.is_armed.swap(false, Ordering::AcqRel)), "the test's bug");
        Verdict::Proceed
    }
}

struct Site {
    brokers: Brokers,
    admin: Admin,
    producer: Producer,
}

impl Site {
    /// Two brokers with a record in one partition. From then on, broker `faulty` has the bug.
    async fn start(faulty: i32, operation: FileOperation, text: &'static str) -> Self {
        // Without a journal, the flusher's threads sync the segments.
        let properties = [("min.insync.replicas", "1"), ("log.journal.bytes", "0")];
        let mut brokers = Brokers::start(0, &properties).await.unwrap();
        let bug = Arc::new(Bug { operation, text, is_armed: AtomicBool::new(false) });
        for id in [LEADER, FOLLOWER] {
            let disks = (id == faulty).then(|| FileSystem::with_hook(bug.clone()));
            brokers.start_broker_on(id, disks.unwrap_or_default()).await.unwrap();
        }
        let image = &brokers.broker(LEADER).parts().image;
        image.wait_until(TIMEOUT, |image| image.brokers.len() == 2).await.unwrap();
        let cluster = super::bad_disks::connect(&brokers).await;
        let producer = Producer::new(cluster.clone(), ProducerOptions::default()).unwrap();
        let site = Self { brokers, admin: Admin::new(cluster), producer };
        site.admin.create_topic(&on_both(TOPIC)).await.unwrap();
        site.send().await.await.unwrap();
        bug.is_armed.store(true, Ordering::Release);
        site
    }

    async fn send(&self) -> Delivery {
        let record = ProducerRecord { topic: TOPIC, value: Some(b"v"), ..Default::default() };
        self.producer.send(record).await.unwrap()
    }

    /// Waits until the follower fails in a task from this file, and stops it as `serve` does.
    async fn expect_failure(&mut self, origin: &str) {
        let failure = self.brokers.broker(FOLLOWER).failed();
        let error = tokio::time::timeout(TIMEOUT, failure).await.unwrap().to_string();
        assert!(error.contains(origin) && error.contains("has panicked"), "{error}");
        self.brokers.stop_broker(FOLLOWER).await.unwrap_err();
        assert!(!self.has_stopped_cleanly(FOLLOWER), "the next start has to check the logs");
    }

    fn has_stopped_cleanly(&self, id: i32) -> bool {
        self.brokers.folder(id).join("0/.kafka_cleanshutdown").exists()
    }
}

fn on_both(name: &str) -> NewTopic {
    let assignments = [(0, vec![BrokerId(LEADER), BrokerId(FOLLOWER)])].into();
    NewTopic { assignments, ..NewTopic::new(name, -1, -1) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panicking_fetcher_stops_its_broker() {
    let mut site = Site::start(FOLLOWER, FileOperation::Write, "0.log").await;
    let delivery = site.send().await;
    site.expect_failure("fetcher_pool.rs").await;
    delivery.await.unwrap();
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panicking_flusher_stops_its_broker() {
    let mut site = Site::start(FOLLOWER, FileOperation::SyncData, "0.log").await;
    let delivery = site.send().await;
    site.expect_failure("flusher.rs").await;
    delivery.await.unwrap();
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_while_an_image_is_applied_stops_the_broker() {
    let mut site = Site::start(FOLLOWER, FileOperation::CreateFolder, "payments").await;
    let admin = site.admin.clone();
    let creating = tokio::spawn(async move { admin.create_topic(&on_both("payments")).await });
    site.expect_failure("parts.rs").await;
    creating.abort();
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panicking_request_costs_only_its_connection() {
    let mut site = Site::start(LEADER, FileOperation::Write, "0.log").await;
    site.send().await.await.unwrap();
    site.brokers.stop_broker(LEADER).await.unwrap();
    assert!(site.has_stopped_cleanly(LEADER));
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panicking_task_stops_its_coordinator() {
    let folder = ottla_testing::folder();
    let config = Config {
        listen: ottla_testing::free_address(),
        ..Config::new(folder.path().join("member"))
    };
    let shutdown = Shutdown::new();
    let member = Server::start(config, shutdown.clone()).await.unwrap();
    shutdown.spawn(async { panic!("the test's bug") });
    tokio::time::timeout(TIMEOUT, shutdown.stopped()).await.unwrap();
    assert!(member.ensemble().failed().await.contains("has panicked"));
    assert!(shutdown.finish(TIMEOUT).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_balancing_interval_does_not_stop_the_broker() {
    let never = i64::MAX.to_string();
    let properties = [("leader.imbalance.check.interval.seconds", never.as_str())];
    Brokers::start(1, &properties).await.unwrap().stop().await;
}
