//! `ottla cluster` and `ottla topics` with several brokers, some of them stopped.
//!
//! An image is a broker's immutable view of the cluster's metadata, built from the coordinator's
//! tree of znodes.

mod apply;
mod healing;
mod mirror;
mod moves;
mod upkeep;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_tests::brokers::Brokers;
use ottla_tests::process::ottla_binary;
use serde_json::Value;
use tokio::process::Command;

/// The timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

/// Runs the `ottla` command.
struct Operator {
    ottla: PathBuf,
}

/// The result of a command.
#[derive(Debug)]
struct CommandResult {
    code: i32,
    stdout: String,
    stderr: String,
}

impl Operator {
    async fn new() -> Self {
        let ottla = tokio::task::spawn_blocking(ottla_binary).await.unwrap().unwrap();
        Self { ottla }
    }

    async fn run(&self, brokers: &Brokers, arguments: &[&str]) -> CommandResult {
        let mut command = Command::new(&self.ottla);
        command.args(arguments).args(["--bootstrap-server", &brokers.bootstrap()]);
        command.args(["--coordinators", &brokers.coordinator.to_string()]).kill_on_drop(true);
        let ended = tokio::time::timeout(TIMEOUT, command.output()).await;
        let output = ended.unwrap_or_else(|_| panic!("{arguments:?} timed out")).unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let code = output.status.code().unwrap();
        CommandResult { code, stdout: text(output.stdout), stderr: text(output.stderr) }
    }

    /// Runs a command that must succeed and print one line of JSON.
    async fn json(&self, brokers: &Brokers, arguments: &[&str]) -> Value {
        let result = self.run(brokers, &[&["--json"], arguments].concat()).await;
        assert_eq!(result.code, 0, "{result:?}");
        serde_json::from_str(&result.stdout).unwrap()
    }

    /// The state of broker 1 in `ottla cluster status`.
    async fn state_of_first(&self, brokers: &Brokers) -> String {
        let status = self.json(brokers, &["cluster", "status"]).await;
        status["brokers"][0]["state"].as_str().unwrap().to_owned()
    }
}

/// Starts `count` brokers and creates topics with one partition each on the given brokers.
async fn cluster(count: i32, topics: &[(&str, &[i32])]) -> Brokers {
    let brokers = Brokers::start(count, &[]).await.unwrap();
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    let client = Cluster::connect(&servers, ClusterOptions::default()).await.unwrap();
    let admin = Admin::new(client);
    for (name, replicas) in topics {
        let assignments = BTreeMap::from([(0, ids(replicas))]);
        let topic = NewTopic { assignments, ..NewTopic::new(*name, -1, -1) };
        admin.create_topic(&topic).await.unwrap();
        until(&brokers, partition_of(name, |known| known.isr == ids(replicas))).await;
    }
    brokers
}

fn partition_of(
    topic: &str,
    condition: impl Fn(&PartitionImage) -> bool,
) -> impl Fn(&MetadataImage) -> bool {
    move |image| image.topic(topic).and_then(|topic| topic.partition(0)).is_some_and(&condition)
}

/// Waits until the images of all running brokers meet the condition.
async fn until(brokers: &Brokers, condition: impl Fn(&MetadataImage) -> bool) {
    for id in brokers.ids() {
        let image = &brokers.broker(id).parts().image;
        let is_met = image.wait_until(TIMEOUT, &condition).await.is_some();
        assert!(is_met, "timed out on broker {id}: {:?}", image.load());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_named_twice_does_not_lower_the_replication_factor() {
    let operator = Operator::new().await;
    let brokers = cluster(2, &[("orders", &[1, 2])]).await;
    let generate = ["topics", "reassign", "--generate", "orders", "--brokers", "1,1"];
    let refused = operator.run(&brokers, &generate).await;
    assert!(refused.code == 1 && refused.stderr.contains("replication factor 2"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_broker_can_be_removed_after_its_replicas_have_moved() {
    let operator = Operator::new().await;
    let mut brokers = cluster(3, &[("orders", &[1, 2]), ("wide", &[1, 2, 3])]).await;
    let refused = operator.run(&brokers, &["cluster", "drain", "1"]).await;
    assert!(refused.stderr.contains("wide-0 is on every other broker"), "{refused:?}");
    assert_eq!(operator.state_of_first(&brokers).await, "up", "it still accepts replicas");
    let deleted = operator.run(&brokers, &["topics", "delete", "typo", "wide"]).await;
    assert_eq!((deleted.code, &*deleted.stdout), (1, "Deleted topic wide\n"), "{deleted:?}");
    assert!(deleted.stderr.contains("topic typo does not exist"), "{deleted:?}");

    // The throttle keeps the move from finishing.
    moves::write(&brokers, "orders", 6).await;
    let drain = ["cluster", "drain", "1", "--no-wait", "--throttle"];
    for attempt in 1..=2 {
        let begun = operator.run(&brokers, &[&drain[..], &["1"]].concat()).await;
        assert_eq!(begun.stdout, "Moving 1 replica off broker 1\n", "{attempt}: {begun:?}");
        assert_eq!(operator.state_of_first(&brokers).await, "draining");
    }
    until(&brokers, partition_of("orders", |partition| partition.adding == ids(&[3]))).await;
    let plan = tempfile::NamedTempFile::new().unwrap();
    let back = r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2]}]}"#;
    std::fs::write(plan.path(), back).unwrap();
    let reassign = ["topics", "reassign", "--execute", plan.path().to_str().unwrap()];
    let second = operator.run(&brokers, &reassign).await;
    assert!(second.code == 1 && second.stderr.contains("--additional"), "{second:?}");

    assert_eq!(operator.run(&brokers, &[&drain[..], &["1GB"]].concat()).await.code, 0);
    // `remove` only drains a running broker. Once it is stopped, a second run unregisters it.
    let drained = operator.json(&brokers, &["cluster", "remove", "1"]).await;
    assert_eq!(drained, serde_json::json!({ "broker": 1, "state": "drained" }));
    until(&brokers, partition_of("orders", |partition| partition.replicas == ids(&[3, 2]))).await;
    brokers.stop_broker(1).await.unwrap();
    until(&brokers, |image| !image.brokers.contains_key(&BrokerId(1))).await;
    let forgotten = operator.json(&brokers, &["cluster", "remove", "1"]).await;
    assert_eq!(forgotten, serde_json::json!({ "broker": 1, "state": "forgotten" }));
    until(&brokers, |image| !image.broker_configs.contains_key("1")).await;
    for id in [2, 3] {
        assert!(!brokers.broker(id).parts().image.load().flaws.affect_all(), "retention applies");
    }
    for unknown in ["1", "99"] {
        let refused = operator.run(&brokers, &["cluster", "remove", unknown]).await;
        assert!(refused.code == 1 && refused.stderr.contains("does not exist"), "{refused:?}");
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_dead_broker_with_the_only_replica_fails_at_once() {
    let operator = Operator::new().await;
    let mut brokers = cluster(2, &[("only", &[2])]).await;
    brokers.stop_broker(2).await.unwrap();
    let is_gone = |image: &MetadataImage| !image.brokers.contains_key(&BrokerId(2));
    until(&brokers, is_gone).await;
    until(&brokers, partition_of("only", |partition| partition.leader.is_none())).await;
    let refused = operator.run(&brokers, &["cluster", "remove", "2"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("only-0"), "{refused:?}");
    until(&brokers, partition_of("only", |partition| partition.replicas == ids(&[2]))).await;
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_broker_is_not_shown_as_running() {
    let operator = Operator::new().await;
    let mut brokers = cluster(2, &[("orders", &[1, 2])]).await;
    brokers.stop_broker(2).await.unwrap();
    until(&brokers, |image| !image.brokers.contains_key(&BrokerId(2))).await;
    let status = operator.json(&brokers, &["cluster", "status"]).await;
    assert_eq!(status["brokers"][1]["state"], "down", "{status}");
    let described = operator.json(&brokers, &["cluster", "describe"]).await;
    assert_eq!(described["brokers"].as_array().unwrap().len(), 1, "{described}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cordon_in_the_file_counts_however_it_spells_the_path_and_outlasts_undrain() {
    let operator = Operator::new().await;
    let mut brokers = cluster(1, &[]).await;
    brokers.stop_broker(1).await.unwrap();
    // The same directory, by way of the root.
    let dir = brokers.folder(1).join("0");
    let here = std::env::current_dir().unwrap();
    let relative = "../".repeat(here.components().count()) + &dir.to_str().unwrap()[1..];
    let absolute = here.join(&relative);
    brokers.set_property("log.dirs", Some(&relative));
    brokers.set_property("cordoned.log.dirs", absolute.to_str());
    brokers.start_broker(1).await.unwrap();
    until(&brokers, |image| image.is_cordoned(BrokerId(1))).await;
    assert_eq!(operator.state_of_first(&brokers).await, "drained");
    let refused = operator.run(&brokers, &["cluster", "undrain", "1"]).await;
    assert!(refused.code == 1 && refused.stderr.contains("config file"), "{refused:?}");
    let drained = operator.json(&brokers, &["cluster", "drain", "1"]).await;
    assert_eq!(drained["changed"], true, "the drain sets a cordon of its own: {drained}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_is_listed_restored_and_purged() {
    let operator = Operator::new().await;
    let brokers = cluster(1, &[("orders", &[1]), ("__consumer_offsets", &[1])]).await;
    let run = async |arguments: &str| {
        operator.run(&brokers, &arguments.split(' ').collect::<Vec<_>>()).await
    };
    let deleted = run("topics delete orders").await;
    assert!(deleted.code == 0 && !deleted.stderr.contains("warning"), "{deleted:?}");
    assert_eq!(operator.json(&brokers, &["topics", "deleted"]).await["topic"], "orders");
    assert!(run("topics restore orders").await.stdout.starts_with("Restored topic orders"));
    assert_eq!(run("topics delete orders").await.code, 0);
    assert!(run("topics delete orders --purge").await.stdout.contains("from the trash"));
    let missing = run("topics restore orders").await;
    assert!(missing.code == 1 && missing.stderr.contains("no topic orders"), "{missing:?}");
    let warned = run("topics delete __consumer_offsets").await;
    assert!(warned.code == 0 && warned.stderr.contains("committed offsets"), "{warned:?}");
}
