//! Drains and balancing in the controller: their limits, and what outlives them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::cluster_tree::BalancePage;
use ottla_common::coordination::client::{Client, ClientConfig};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::{BrokerId, TopicPartition};
use ottla_metadata::image::MetadataImage;
use ottla_storage::disk::files::{FaultHook, FileOperation, FileSystem, Verdict};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use serde_json::json;

use super::{CommandResult, Operator, TIMEOUT, cluster, ids, partition_of, until};
use crate::replication::lost_coordinators::get;

pub(super) const MB: u64 = 1_000_000;

/// A disk of 1 GB, with as much free space as the test says.
#[derive(Debug)]
pub(super) struct SmallDisk(pub AtomicU64);

impl FaultHook for SmallDisk {
    fn before(&self, _: FileOperation, _: &Path, _: usize) -> Verdict {
        Verdict::Proceed
    }

    fn volume_bytes(&self, _dir: &Path) -> Option<(u64, u64)> {
        Some((1000 * MB, self.0.load(Ordering::Relaxed)))
    }
}

async fn client(brokers: &Brokers) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

pub(super) async fn write(brokers: &Brokers, topic: &str, count: usize) {
    let producer = Producer::new(client(brokers).await, ProducerOptions::default()).unwrap();
    let value = vec![7; 500_000];
    for _ in 0..count {
        let record = ProducerRecord { topic, value: Some(&value), ..ProducerRecord::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
}

pub(super) struct Site {
    operator: Operator,
    pub brokers: Brokers,
}

impl Site {
    /// Each topic has 3 MB, which takes several fetches. At a byte a second, no move ends.
    pub(super) async fn new(count: i32, topics: &[(&str, &[i32])]) -> Self {
        let site = Self { operator: Operator::new().await, brokers: cluster(count, topics).await };
        for (topic, _) in topics {
            write(&site.brokers, topic, 6).await;
        }
        site
    }

    pub(super) async fn run(&self, line: &str) -> CommandResult {
        self.operator.run(&self.brokers, &line.split(' ').collect::<Vec<_>>()).await
    }

    pub(super) async fn must(&self, line: &str) -> String {
        let result = self.run(line).await;
        assert_eq!(result.code, 0, "{line}: {result:?}");
        result.stdout
    }

    pub(super) async fn until_printed(&self, line: &str, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let result = self.run(line).await;
            if result.stdout.split_whitespace().collect::<Vec<_>>().join(" ").contains(text) {
                return;
            }
            assert!(Instant::now() < deadline, "{line}: {result:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(super) async fn until_replicas(&self, topic: &str, replicas: &[i32]) {
        until(&self.brokers, partition_of(topic, |found| found.replicas == ids(replicas))).await;
    }

    pub(super) async fn cancel_as_kafkas_tools_do(&self, topic: &str) {
        let cancel = [(TopicPartition::new(topic, 0), None)].into();
        let admin = Admin::new(client(&self.brokers).await);
        admin.alter_partition_reassignments(&cancel).await.unwrap().remove(0).1.unwrap();
    }

    pub(super) async fn stop(&mut self, id: i32) {
        self.brokers.stop_broker(id).await.unwrap();
        until(&self.brokers, |image| !image.brokers.contains_key(&BrokerId(id))).await;
    }
}

fn has_throttles(image: &MetadataImage) -> bool {
    format!("{:?}{:?}", image.broker_configs, image.topic_configs).contains("throttled")
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_drain_takes_no_disk_past_the_limit() {
    let mut site = Site::new(1, &[("orders", &[1])]).await;
    let disk = Arc::new(SmallDisk(AtomicU64::new(202 * MB)));
    site.brokers.start_broker_on(2, FileSystem::with_hook(disk.clone())).await.unwrap();
    until(&site.brokers, |image| image.brokers.len() == 2).await;
    let refused = site.run("cluster drain 1").await;
    assert!(refused.stderr.contains("broker 2 has room for 2.0 MB (80 % of 1"), "{refused:?}");
    assert_eq!(site.operator.state_of_first(&site.brokers).await, "up");

    site.must("configs set broker default cluster.moves.disk.max.percent=85").await;
    until(&site.brokers, |image| !image.default_broker_overrides().is_empty()).await;
    site.must("cluster drain 1 --no-wait --throttle 1").await;
    site.until_replicas("orders", &[2, 1]).await;
    disk.0.store(100 * MB, Ordering::Relaxed);
    site.until_replicas("orders", &[1]).await;
    site.until_printed("cluster status", "waiting: there is no room for 1 replica").await;
    site.until_printed("why cluster", "The drain of broker 1 cannot move some replicas now").await;

    disk.0.store(500 * MB, Ordering::Relaxed);
    site.must("cluster drain 1 --throttle 1GB").await;
    site.until_replicas("orders", &[2]).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_drain_can_be_cancelled_in_three_ways() {
    let site = Site::new(3, &[("orders", &[1, 2])]).await;
    let begin = async || {
        site.must("cluster drain 1 --no-wait --throttle 1").await;
        site.until_replicas("orders", &[3, 2, 1]).await;
        assert!(
            site.must("cluster status").await.contains(" 0 under-replicated, 0 offline, 1 moving")
        );
    };
    for (command, state) in [("cluster undrain 1", "up"), ("cluster moves --cancel", "cordoned")] {
        begin().await;
        site.must(command).await;
        site.until_replicas("orders", &[1, 2]).await;
        assert_eq!(site.operator.state_of_first(&site.brokers).await, state);
    }
    begin().await;
    site.cancel_as_kafkas_tools_do("orders").await;
    site.until_printed("cluster moves", "somebody cancelled the reassignment of orders-0").await;
    site.until_replicas("orders", &[2, 1]).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_balancing_outlives_its_command_and_its_controller() {
    let mut site = Site::new(2, &["a", "b", "c", "d", "e", "f"].map(|name| (name, &[1][..]))).await;
    site.must("configs set broker default cluster.moves.bytes.per.second=1").await;
    let two_move = |image: &MetadataImage| {
        image.move_plans.as_ref().is_some_and(|plans| plans.value.moves.len() == 2)
    };
    tokio::select! {
        ended = site.run("cluster balance --execute") => panic!("{ended:?}"),
        () = until(&site.brokers, two_move) => {}
    }
    let image = site.brokers.broker(2).parts().image.load();
    assert!(image.controller == Some(BrokerId(1)) && !has_throttles(&image));
    site.stop(1).await;
    site.until_printed("cluster moves", "there is no leader to copy from").await;
    site.brokers.start_broker(1).await.unwrap();
    site.must("configs set broker default cluster.moves.bytes.per.second=50000000").await;
    site.until_printed("cluster moves", "balancing: complete, 9.0 MB of 9.0 MB, 3 of 3").await;
    assert!(site.must("cluster balance").await.contains("nothing to move"));

    let config = ClientConfig::new(vec![site.brokers.coordinator.to_string()], "test");
    let (tree, deadline) = (Client::connect(config).await.unwrap(), Instant::now() + TIMEOUT);
    while tree.exists(BalancePage::PARENT).await.unwrap().is_some() {
        assert!(Instant::now() < deadline, "the pages of the plan stay");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn replicas_leave_dead_brokers_and_a_forgotten_throttle_is_named() -> io::Result<()> {
    let mut site = Site::new(4, &[("orders", &[1, 2, 3]), ("other", &[1, 2, 3])]).await;
    let client = client(&site.brokers).await;
    site.stop(2).await;
    site.stop(3).await;
    let unanswered = client.while_running::<()>(BrokerId(2), std::future::pending()).await;
    assert!(matches!(unanswered, Err(ClientError::UnknownBroker { broker: 2 })));

    site.must("cluster drain 2 --no-wait --throttle 1").await;
    site.until_replicas("orders", &[1, 4, 3, 2]).await;
    site.must("cluster undrain 2").await;
    site.until_replicas("orders", &[1, 2, 3]).await;
    assert!(!site.brokers.folder(4).join("0/orders-0").exists(), "the partial copy stays");

    let plan = tempfile::NamedTempFile::new()?;
    let text = r#"{"version":1,"partitions":[{"topic":"other","partition":0,"replicas":[1,4,3]}]}"#;
    std::fs::write(plan.path(), text)?;
    let execute = format!("topics reassign --execute {}", plan.path().display());
    site.must(&format!("{execute} --throttle 50000000")).await;
    site.must("cluster drain 2").await;
    site.until_replicas("orders", &[1, 4, 3]).await;
    site.until_replicas("other", &[1, 4, 3]).await;
    assert_eq!(site.must("cluster drain 2").await, "Broker 2 has no replicas\n");
    site.until_printed("why cluster", "Topic other has a replication throttle of 50.0 MB/s").await;
    assert!(!site.run("why topic orders").await.stdout.contains("throttle"));
    site.brokers.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_takes_writes_while_it_moves() {
    let site = Site::new(2, &[("orders", &[1])]).await;
    site.must("configs set broker default min.insync.replicas=2").await;
    site.must("cluster drain 1 --no-wait --throttle 1").await;
    site.until_replicas("orders", &[2, 1]).await;
    write(&site.brokers, "orders", 1).await;
    site.until_replicas("orders", &[2, 1]).await;
    site.must("cluster drain 1 --throttle 1GB").await;
    write(&site.brokers, "orders", 1).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_needs_the_rights_of_its_reassignments_and_of_its_cordon() {
    let properties = [
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let brokers = Brokers::start(1, &properties).await.unwrap();
    let site = Site { operator: Operator::new().await, brokers };
    let lacks = async |line: &str, right: &str| {
        let refused = site.run(line).await;
        assert!(refused.stderr.contains(&format!("needs {right} on the cluster")), "{refused:?}");
    };
    site.must("acls add ANONYMOUS --cluster --operation Alter").await;
    site.must("cluster balance --execute").await;
    lacks("cluster drain 1", "AlterConfigs").await;
    lacks("cluster undrain 1", "AlterConfigs").await;
    site.must("acls add ANONYMOUS --cluster --operation Alter --deny").await;
    site.must("cluster balance").await;
    lacks("cluster balance --execute", "Alter").await;
    lacks("cluster moves --cancel", "Alter").await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_prints_json_and_has_metrics_and_its_copy_is_not_under_replicated() {
    let mut site = Site::new(1, &[("orders", &[1])]).await;
    site.brokers.set_property("http.listen", Some("127.0.0.1:0"));
    site.stop(1).await;
    for id in [1, 2] {
        site.brokers.start_broker(id).await.unwrap();
    }
    until(&site.brokers, |image| image.brokers.len() == 2).await;
    let json = async |line: &str| {
        site.operator.json(&site.brokers, &Vec::from_iter(line.split(' '))).await
    };
    let started = json("cluster drain 1 --no-wait --throttle 1").await;
    let draining = json!({ "broker": 1, "state": "draining", "replicas_left": 1, "changed": true });
    assert_eq!(started, draining);
    site.until_replicas("orders", &[2, 1]).await;
    let address = site.brokers.broker(1).http_address.unwrap();
    let has_figures = async || {
        let page = get(address, "/metrics").await;
        let figures =
            ["moves_in_progress 1", "started_moves_total 1", "under_replicated_partitions 0"];
        let is_there = |figure: &&str| page.contains(&format!("\nottla_broker_{figure}"));
        if figures.iter().all(is_there) { Ok(()) } else { Err(page) }
    };
    Polling::every_ms(50, TIMEOUT).until("the move is in the metrics", has_figures).await;

    let ended = json("cluster drain 1 --throttle 1GB").await;
    let mut end = json!({ "broker": 1, "state": "drained", "replicas_left": 0, "changed": null });
    assert_eq!(ended, end);
    end["changed"] = false.into();
    assert_eq!(json("cluster drain 1").await, end);
    let balanced = site.run("cluster balance").await;
    assert!(balanced.stderr.contains("ottla cluster undrain 1"), "{balanced:?}");
    assert!(balanced.stdout.contains("The rest of the cluster is balanced"), "{balanced:?}");
    let undrained = json!({ "broker": 1, "state": "undrained", "changed": true });
    assert_eq!(json("cluster undrain 1").await, undrained);
    site.brokers.stop().await;
}
