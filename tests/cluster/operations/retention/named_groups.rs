//! Age deletes nothing that a group in `retention.groups` still needs. The cases with small disks,
//! wrong clocks and crashes are in `tests/faults/retention_*.py`.

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::types::BrokerId;
use ottla_protocol::messages::offset_fetch::OffsetFetchRequest;
use ottla_protocol::messages::offset_fetch::request::OffsetFetchRequestTopic;
use serde_json::{Value, json};

use super::{Site, until};

/// Each write begins a segment, which is due at once.
const SHORT_RETENTION: &str = "retention.ms=1 segment.ms=1 retention.bytes=1GiB";

impl Site {
    async fn hold_for(&self, groups: &str) {
        self.run(&format!("configs set topic orders {SHORT_RETENTION} retention.groups={groups}"))
            .await;
    }

    fn start_of(&self, topic: &str) -> Option<i64> {
        let replicas = &self.brokers.broker(self.leader).parts().replicas;
        replicas.partition(topic, 0).ok().map(|partition| partition.log().log_start_offset())
    }

    async fn until_start(&self, topic: &str, offset: i64) {
        until(Some(offset), async || self.start_of(topic)).await;
    }

    /// Waits until the leader of `orders` has emptied a new topic, whose named group has read it.
    async fn until_a_control_topic_expires(&self) {
        let bootstrap = self.brokers.bootstrap();
        let addresses = Vec::from_iter(bootstrap.split(','));
        let cluster = Cluster::connect(&addresses, ClusterOptions::default()).await.unwrap();
        let assignments = [(0, vec![BrokerId(self.leader)])].into();
        let topic = NewTopic { assignments, ..NewTopic::new("control", -1, -1) };
        Admin::new(cluster).create_topic(&topic).await.unwrap();
        self.produce("control", 5).await;
        self.run("groups reset reader --topic control --to 5 --execute").await;
        self.run(&format!("configs set topic control {SHORT_RETENTION} retention.groups=reader"))
            .await;
        self.until_start("control", 5).await;
    }

    async fn read_as(&self, group: &str, records: usize) {
        let read = self.run(&format!("consume orders --group {group} -n {records}")).await;
        assert_eq!(read.lines().count(), records);
    }

    async fn warnings(&self) -> Vec<Value> {
        let health = self.run("cluster health --wait --json").await;
        let health: Value = serde_json::from_str(&health).unwrap();
        health["warnings"].as_array().unwrap().clone()
    }

    /// Waits for a warning whose kind and text, taken together, have all of these words.
    async fn until_warning_with(&self, words: &[&str]) {
        until(Ok(()), async || {
            let all: Vec<String> = self.warnings().await.iter().map(Value::to_string).collect();
            let is_found = all.iter().any(|text| words.iter().all(|word| text.contains(*word)));
            if is_found { Ok(()) } else { Err(all) }
        })
        .await;
    }

    async fn assert_refused(&self, line: &str, reason: &str) {
        let output = self.output(line).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{line}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_named_group_misses_nothing_when_an_upgrade_outlasts_the_retention() {
    let mut site = Site::start().await;
    site.commit("billing", 10).await;
    site.hold_for("billing").await;

    // The leader returns first, and has no coordinator to ask.
    site.brokers.stop_broker(site.coordinator).await.unwrap();
    site.brokers.stop_broker(site.leader).await.unwrap();
    site.brokers.start_broker(site.leader).await.unwrap();
    site.produce("orders", 100).await;
    site.run("topics create plain -p 1 -r 1 -c retention.ms=1").await;
    site.produce("plain", 5).await;
    site.until_start("plain", 5).await;
    site.brokers.start_broker(site.coordinator).await.unwrap();
    site.until_a_control_topic_expires().await;
    site.until_lag_and_lost("billing", json!([1090, 0])).await;

    site.read_as("billing", 1090).await;
    site.until_start("orders", 1100).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn records_go_without_a_warning_once_all_named_groups_have_ingested_them() {
    let site = Site::start().await;
    site.commit("billing", 0).await;
    site.commit("audit", 0).await;
    site.hold_for("billing,audit").await;
    site.produce("orders", 1).await;

    site.commit("billing", 1001).await;
    site.commit("audit", 1000).await;
    site.until_a_control_topic_expires().await;
    site.until_start("orders", 1000).await;
    // The last record is older than `retention.ms`, but not at risk.
    site.until_metric("consumer_group_lag{group=\"audit\"", 1.0).await;
    assert_eq!(site.warnings().await, Vec::<Value>::new());

    site.commit("audit", 1001).await;
    site.until_start("orders", 1001).await;
    site.until_metric("lost_offsets_total", 0.0).await;
    assert_eq!(site.warnings().await, Vec::<Value>::new());
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_mistyped_group_holds_everything_with_a_warning_and_an_unnamed_one_nothing() {
    let site = Site::start().await;
    site.commit("billing", 1000).await;
    site.commit("stalled", 10).await;
    site.hold_for("billing,adit").await;
    site.until_warning_with(&["retention_held", "retention.groups", "orders", "adit"]).await;
    until(true, async || {
        let page = site.page_of(site.leader, "/health").await;
        ["retention.groups", "orders", "adit"].iter().all(|word| page.contains(*word))
    })
    .await;
    site.until_a_control_topic_expires().await;
    assert_eq!(site.start_of("orders"), Some(0));

    site.hold_for("billing").await;
    site.until_start("orders", 1000).await;
    site.until_warnings(&["group stalled has lost 990 unread offsets of orders to retention"])
        .await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_named_group_blocks_no_producer_and_loses_to_the_size_limit() {
    let site = Site::start().await;
    site.commit("billing", 0).await;
    site.hold_for("billing").await;
    let file = site.dir.path().join("large");
    std::fs::write(&file, "x".repeat(90_000)).unwrap();
    let write_90_kb = format!("produce orders --whole {}", file.display());

    site.run("configs set topic orders retention.bytes=110000").await;
    site.run(&write_90_kb).await;
    let risk = "group billing has unread records near the retention limit in 1 partition of orders";
    site.until_warnings(&[risk]).await;
    assert_eq!(site.start_of("orders"), Some(0));

    site.run(&write_90_kb).await;
    site.until_start("orders", 1000).await;
    site.until_warning_with(&["group billing has lost 1", "of orders"]).await;
    site.until_metric("group_lost_offsets{group=\"billing\"", 1000.0).await;

    // The overtaken group still holds all that the limit allows.
    site.run(&write_90_kb).await;
    site.until_a_control_topic_expires().await;
    site.until_start("orders", 1001).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_configs_are_refused_and_a_trim_past_a_named_group_is_reported() {
    let site = Site::start().await;
    let unlimited = "needs retention.bytes";
    site.assert_refused("topics create new -r 1 -c retention.groups=billing", unlimited).await;
    site.assert_refused("configs set topic orders retention.groups=billing", unlimited).await;
    for configs in ["retention.groups=billing", "retention.min.ms=6h"] {
        let line = format!("configs set topic __consumer_offsets {configs}");
        site.assert_refused(&line, "internal topic").await;
    }
    site.commit("billing", 10).await;
    site.hold_for("billing").await;
    site.assert_refused("configs unset topic orders retention.bytes", unlimited).await;
    site.assert_refused("configs set topic orders retention.bytes=-1", unlimited).await;

    site.run("topics trim orders --before 300 --yes").await;
    site.until_warning_with(&["group billing has lost 290 unread offsets of orders"]).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_group_begins_an_added_partition_at_its_start() {
    let site = Site::start().await;
    for group in ["billing", "unnamed"] {
        site.commit(group, 10).await;
    }
    site.run("configs set topic orders retention.bytes=1GiB retention.groups=billing,new").await;
    site.run("topics alter orders --partitions 2").await;
    site.produce("orders --partition 1", 5).await;
    site.run("topics trim orders:1 --before 2 --yes").await;
    let offsets_of = async |group: &str| {
        let partition_indexes = vec![0, 1, 2];
        let name = "orders".into();
        let topic = OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() };
        let (group_id, topics) = (group.to_owned().into(), Some(vec![topic]));
        let request = OffsetFetchRequest { group_id, topics, ..Default::default() };
        let mut client = site.brokers.client(site.coordinator).await.unwrap();
        let response = client.call(5, &request).await.unwrap();
        Vec::from_iter(response.topics[0].partitions.iter().map(|it| it.committed_offset))
    };
    until(vec![10, 2, -1], async || offsets_of("billing").await).await;
    assert_eq!(offsets_of("unnamed").await, [10, -1, -1]);
    assert_eq!(offsets_of("new").await, [-1, -1, -1], "it has yet to choose where to begin");
    site.brokers.stop().await;
}
