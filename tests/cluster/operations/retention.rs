//! Lag and loss are seen although the groups' coordinator has no replica of their partition.

mod named_groups;

use std::process::Output;
use std::time::Duration;

use ottla_client::admin::{Admin, NewTopic};
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_common::clock::wall_time_ms;
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_protocol::messages::fetch::request::{FetchPartition, FetchTopic};
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit::request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::process::{ottla_binary, printed};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(90);

const PROPERTIES: [(&str, &str); 9] = [
    ("http.listen", "127.0.0.1:0"),
    ("log.retention.check.interval.ms", "100"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
];

struct Site {
    brokers: Brokers,
    coordinator: i32,
    leader: i32,
    dir: tempfile::TempDir,
}

async fn until<T: PartialEq + std::fmt::Debug>(expected: T, read: impl AsyncFn() -> T) {
    let look = async || {
        let found = read().await;
        if found == expected { Ok(()) } else { Err(found) }
    };
    Polling::every_ms(50, TIMEOUT).until(&format!("it is {expected:?}"), look).await;
}

impl Site {
    /// The topic `orders` has 1,000 records.
    async fn start() -> Self {
        let brokers = Brokers::start(2, &PROPERTIES).await.unwrap();
        let cluster = Cluster::connect(
            &Vec::from_iter(brokers.bootstrap().split(',')),
            ClusterOptions::default(),
        )
        .await;
        let admin = Admin::new(cluster.unwrap());
        admin.group_offsets("any").await.unwrap();
        let coordinator = admin.cluster().retry(|| admin.group_coordinator("any")).await.unwrap().0;
        let leader = 3 - coordinator;
        let assignments = [(0, vec![BrokerId(leader)])].into();
        let topic = NewTopic { assignments, ..NewTopic::new("orders", -1, -1) };
        admin.create_topic(&topic).await.unwrap();
        let site = Self { brokers, coordinator, leader, dir: ottla_testing::folder() };
        site.produce("orders", 1000).await;
        site
    }

    async fn output(&self, line: &str) -> Output {
        let ottla = tokio::task::spawn_blocking(ottla_binary).await.unwrap().unwrap();
        let mut command = Command::new(ottla);
        command.args(line.split(' ')).args(["-b", &self.brokers.bootstrap()]).kill_on_drop(true);
        tokio::time::timeout(TIMEOUT, command.output()).await.expect(line).unwrap()
    }

    async fn run(&self, line: &str) -> String {
        printed(&self.output(line).await).expect(line)
    }

    async fn produce(&self, arguments: &str, records: usize) {
        let file = self.dir.path().join("records");
        std::fs::write(&file, "record\n".repeat(records)).unwrap();
        self.run(&format!("produce {arguments} {}", file.display())).await;
    }

    async fn commit(&self, group: &str, offset: i64) {
        self.run(&format!("groups reset {group} --topic orders --to {offset} --execute")).await;
    }

    async fn expire_all(&self) {
        self.run("configs set topic orders retention.ms=1").await;
        let replicas = &self.brokers.broker(self.leader).parts().replicas;
        let partition = replicas.partition("orders", 0).unwrap();
        until(partition.log().log_end_offset(), async || partition.log().log_start_offset()).await;
        self.run("configs unset topic orders retention.ms").await;
    }

    async fn fetch(&self, broker: i32, fetch_offset: i64) -> ErrorCode {
        let partitions = vec![FetchPartition { fetch_offset, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
        let mut consumer = self.brokers.client(broker).await.unwrap();
        let response = consumer.call(11, &FetchRequest { topics, ..Default::default() }).await;
        ErrorCode::from_code(response.unwrap().responses[0].partitions[0].error_code)
    }

    /// A page of the groups' coordinator.
    async fn page(&self, path: &str) -> String {
        self.page_of(self.coordinator, path).await
    }

    async fn page_of(&self, broker: i32, path: &str) -> String {
        let address = self.brokers.broker(broker).http_address.unwrap();
        let (mut stream, mut page) = (TcpStream::connect(address).await.unwrap(), String::new());
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        page
    }

    /// The value of the first series that begins so.
    async fn metric(&self, prefix: &str) -> Option<f64> {
        let (page, prefix) = (self.page("/metrics").await, format!("ottla_broker_{prefix}"));
        page.lines().find(|line| line.starts_with(&prefix))?.rsplit(' ').next()?.parse().ok()
    }

    async fn until_metric(&self, prefix: &str, value: f64) {
        until(Some(value), async || self.metric(prefix).await).await;
    }

    async fn until_lag_and_lost(&self, group: &str, expected: Value) {
        until(expected, async || {
            let row = self.run(&format!("lag {group} --json")).await;
            let row: Value = serde_json::from_str(&row).unwrap();
            json!([row["lag"], row["lost"]])
        })
        .await;
    }

    /// Compares the warnings of `ottla cluster health`, without their times.
    async fn until_warnings(&self, expected: &[&str]) {
        until(json!(expected), async || {
            let health = self.run("cluster health --wait --json").await;
            let health: Value = serde_json::from_str(&health).unwrap();
            let warnings = health["warnings"].as_array().unwrap().iter();
            warnings.map(|warning| warning["text"].as_str()?.split(" (").next()).collect()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_stopped_group_that_retention_overtakes_is_reported_everywhere() {
    let site = Site::start().await;
    site.commit("billing", 10).await;
    site.produce("orders --transactional-id t", 1).await;
    site.commit("audit", 1001).await;
    site.until_lag_and_lost("billing", json!([991, 0])).await;
    site.until_metric("consumer_group_lag{group=\"audit\"", 0.0).await;
    site.until_warnings(&[]).await;

    site.expire_all().await;
    site.produce("orders", 100).await;
    let sentence = "group billing has lost 992 unread offsets of orders to retention";
    site.until_warnings(&[sentence]).await;
    assert!(site.page("/health").await.contains(sentence));
    site.until_metric("group_lost_offsets{group=\"billing\",topic=\"orders\"}", 992.0).await;
    site.until_metric("lost_offsets_total", 992.0).await;
    site.until_lag_and_lost("audit", json!([100, 0])).await;
    site.commit("billing", 1102).await;
    site.until_lag_and_lost("billing", json!([0, 992])).await;
    assert!(site.run("lag").await.contains("LOST"));

    site.run("groups delete billing").await;
    site.until_warnings(&[]).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn readers_that_jump_past_deleted_records_are_reported() {
    let site = Site::start().await;
    site.commit("billing", 10).await;
    site.commit("workers --share", 400).await;
    site.until_metric("share_group_lag{group=\"workers\"", 600.0).await;
    site.expire_all().await;
    until(ErrorCode::OffsetOutOfRange, async || site.fetch(site.leader, 10).await).await;
    site.commit("billing", 1000).await;
    site.produce("orders", 1).await;
    site.run("consume orders --share workers -n 1").await;
    site.until_metric("group_lost_offsets{group=\"billing\"", 990.0).await;
    site.until_metric("group_lost_offsets{group=\"workers\"", 600.0).await;
    let why = String::from_utf8(site.output("why group workers --json").await.stdout).unwrap();
    assert!(why.contains("has lost 600 unread offsets"), "{why}");
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_member_that_misses_records_at_a_follower_is_reported() {
    let site = Site::start().await;
    site.run("topics alter orders -r 2").await;
    site.commit("billing", 10).await;
    // It subscribes and then waits, so that only its fetch shows how far it has read.
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "billing".into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["orders".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let mut member = site.brokers.client(site.coordinator).await.unwrap();
    let joined = member.call(0, &join).await.unwrap();
    site.expire_all().await;
    until(ErrorCode::OffsetOutOfRange, async || site.fetch(site.coordinator, 700).await).await;
    site.until_lag_and_lost("billing", json!([0, null])).await;
    let partitions =
        vec![OffsetCommitRequestPartition { committed_offset: 1000, ..Default::default() }];
    let commit = OffsetCommitRequest {
        group_id: "billing".into(),
        member_id: joined.member_id.unwrap(),
        generation_id_or_member_epoch: joined.member_epoch,
        topics: vec![OffsetCommitRequestTopic {
            name: "orders".into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(member.call(9, &commit).await.unwrap().topics[0].partitions[0].error_code, 0);
    site.until_metric("group_lost_offsets{group=\"billing\"", 300.0).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_trim_is_only_shown_and_a_risk_is_announced() {
    let site = Site::start().await;
    site.commit("billing", 10).await;
    site.run("topics trim orders --before 300 --yes").await;
    site.until_lag_and_lost("billing", json!([700, 290])).await;
    site.until_warnings(&[]).await;

    site.run("topics create old -p 1 -r 1 --config retention.ms=10d").await;
    site.produce(&format!("old --timestamp-ms {}", wall_time_ms() - 9 * 86_400_000), 5).await;
    site.run("groups reset billing --topic old --to earliest --execute").await;
    let risk = "group billing has unread records near the retention limit in 1 partition of old";
    site.until_warnings(&[risk]).await;
    site.until_metric("group_partitions_at_risk{group=\"billing\",topic=\"old\"}", 1.0).await;
    site.run("configs set topic old retention.ms=20d").await;
    site.until_warnings(&[]).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn omitted_and_unknown_lags_are_counted() {
    let mut site = Site::start().await;
    site.run("topics create wide -p 4 -r 1").await;
    site.produce("wide", 7).await;
    site.run("groups reset all --topic wide --to earliest --execute").await;
    site.commit("billing", 10).await;
    site.until_metric("series_left_out", 0.0).await;
    site.run("configs set broker default metrics.series.max=4").await;
    site.until_metric(r#"consumer_group_lag{group="all",topic="wide",partition="all"}"#, 7.0).await;
    site.until_metric("consumer_group_lag{group=\"billing\"", 990.0).await;
    assert!(site.metric("series_left_out").await >= Some(3.0));

    site.run("groups delete all").await;
    site.brokers.stop_broker(site.leader).await.unwrap();
    site.until_metric("unknown_lags", 1.0).await;
    assert_eq!(site.metric("consumer_group_lag{").await, None);
    site.until_lag_and_lost("billing", json!([null, null])).await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_a_size_limit_prints_its_total() {
    let site = Site::start().await;
    let notes = async |line| String::from_utf8(site.output(line).await.stderr).unwrap();
    let create =
        "topics create logs -p 24 -r 2 -c retention.bytes=1000000 -c segment.bytes=2000000";
    let fitting = notes(create).await;
    let total = "logs can take 48.0 MB (24 partitions, 48 replicas), or 144.0 MB";
    assert!(fitting.contains(total), "{fitting}");
    assert!(!fitting.contains("Warning") && !fitting.contains("unknown"), "{fitting}");
    let excessive = notes("configs set topic logs retention.bytes=1000000000000000").await;
    assert!(excessive.contains("Warning: broker 1 would store up to 24.0 PB"), "{excessive}");
    assert!(!notes("configs set topic logs retention.bytes=-1").await.contains("Note"));
    site.brokers.stop().await;
}
