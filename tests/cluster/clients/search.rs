//! Searches with brokers in this process. The first three tests also run against the cluster of
//! `OTTLA_TEST_BOOTSTRAP`, like those of the client.

use std::time::{Duration, Instant};

use ottla_client::admin::{Admin, NewPartitions, NewTopic, QuotaPart};
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation};
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_common::kafka_client::ClientError;
use ottla_operations::search::{
    Filter, Hit, Order, Progress, Search, SearchEvent, SearchOptions, record,
};
use ottla_protocol::compression::Compression;
use ottla_tests::brokers::Brokers;

use super::kafka_client::{cluster, topic_name};

const TIMEOUT: Duration = Duration::from_secs(120);

/// In the past, and within the retention.
fn first_ms() -> i64 {
    ottla_common::clock::wall_time_ms() / 1000 * 1000 - 3_600_000
}

struct Topic {
    cluster: Cluster,
    name: String,
    partitions: i32,
    first_ms: i64,
}

impl Topic {
    async fn create(cluster: &Cluster, partitions: i32, configs: &[(&str, &str)]) -> Self {
        let mut topic = NewTopic::new(topic_name(), partitions, 1);
        topic.configs.extend(configs.iter().map(|(key, it)| (key.to_string(), it.to_string())));
        Admin::new(cluster.clone()).create_topic(&topic).await.unwrap();
        Self { cluster: cluster.clone(), name: topic.name, partitions, first_ms: first_ms() }
    }

    /// Record `n` has the key `k{n % 1000}`, and is `n` milliseconds after the first.
    async fn send(&self, producer: &Producer, numbers: std::ops::Range<i32>, padding: usize) {
        let mut deliveries = Vec::new();
        for n in numbers {
            let state = if n % 100 == 7 { "Failed" } else { "paid" };
            let value = format!(r#"{{"n":{n},"state":"{state}","pad":"{:padding$}"}}"#, "");
            let key = format!("k{}", n % 1000);
            let record = ProducerRecord {
                topic: &self.name,
                partition: Some(n / 3 % self.partitions),
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                timestamp_ms: Some(self.first_ms + i64::from(n)),
                ..ProducerRecord::default()
            };
            deliveries.push(producer.send(record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
    }

    fn producer(&self, compression: Compression) -> Producer {
        let options = ProducerOptions { compression, ..ProducerOptions::default() };
        Producer::new(self.cluster.clone(), options).unwrap()
    }

    fn options(&self, filter: &str, order: Order) -> SearchOptions {
        let filter = Filter::parse(filter, 0).unwrap();
        SearchOptions { topic: self.name.clone(), filter, order, ..SearchOptions::default() }
    }

    /// The numbers of the next hits, up to `count`.
    async fn take(&self, search: &mut Search, count: usize) -> Vec<i64> {
        let (mut numbers, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
        while numbers.len() < count
            && let Some(event) = search.next().await.unwrap()
        {
            assert!(Instant::now() < deadline, "only {numbers:?}");
            if let SearchEvent::Hit(Hit { record, .. }) = event {
                numbers.push(record.timestamp - self.first_ms);
            }
        }
        numbers
    }

    async fn search(&self, options: SearchOptions) -> (Vec<i64>, Progress) {
        let mut search = Search::start(&self.cluster, options).await.unwrap();
        (self.take(&mut search, usize::MAX).await, search.progress())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hits_of_all_partitions_come_in_the_order_of_their_times() {
    let (node, cluster) = cluster().await;
    let topic = Topic::create(&cluster, 3, &[]).await;
    topic.send(&topic.producer(Compression::None), 0..1500, 0).await;
    topic.send(&topic.producer(Compression::Zstd), 1500..3000, 0).await;
    let times = format!("since:@{} until:@{}", topic.first_ms + 1490, topic.first_ms + 1510);
    let cases: [(&str, Vec<i64>); 6] = [
        ("", (0..3000).collect()),
        ("failed", (7..3000).step_by(100).collect()),
        ("key:k42 OR value.n>=2998", vec![42, 1042, 2042, 2998, 2999]),
        ("partition:1 offset>=2 offset<5", vec![5, 12, 13]),
        (&times, (1490..1510).collect()),
        ("nowhere", Vec::new()),
    ];
    for (filter, mut expected) in cases {
        for order in [Order::OldestFirst, Order::NewestFirst] {
            let (found, progress) = topic.search(topic.options(filter, order)).await;
            assert_eq!(found, expected, "{filter:?}, {order:?}");
            assert!(progress.is_complete && progress.offsets_searched == progress.offsets_total);
            assert_eq!(progress.in_broker, node.is_some());
            if progress.in_broker && filter == "failed" {
                assert!(progress.bytes_received * 10 < progress.bytes_scanned, "{progress:?}");
            }
            expected.reverse();
        }
    }
    for order in [Order::OldestFirst, Order::NewestFirst] {
        let (mut pages, mut cursor) = (Vec::new(), None);
        loop {
            let options =
                SearchOptions { limit: Some(7), cursor, ..topic.options("failed", order) };
            let mut search = Search::start(&cluster, options).await.unwrap();
            pages.extend(topic.take(&mut search, usize::MAX).await);
            cursor = search.cursor().map(|cursor| cursor.to_string().parse().unwrap());
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(pages, topic.search(topic.options("failed", order)).await.0);
    }
    let found = record(&cluster, &topic.name, 1, 3).await.unwrap().unwrap();
    assert_eq!(found.key.unwrap(), "k12");
    assert_eq!(record(&cluster, &topic.name, 1, 9999).await, Ok(None));
    let missing = record(&cluster, &topic.name, 3, 0).await;
    assert!(matches!(missing, Err(ClientError::UnknownPartition { .. })), "{missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_search_begins_at_the_end_and_sees_new_partitions() {
    let (_node, cluster) = cluster().await;
    let mut topic = Topic::create(&cluster, 1, &[]).await;
    topic.send(&topic.producer(Compression::None), 0..200, 0).await;
    let mut live = Search::start(&cluster, topic.options("failed", Order::Live)).await.unwrap();
    topic.send(&topic.producer(Compression::None), 200..400, 0).await;
    assert_eq!(topic.take(&mut live, 2).await, [207, 307]);
    let more = NewPartitions { topic: topic.name.clone(), total: 2, assignments: None };
    Admin::new(cluster.clone()).create_partitions(&[more], false).await.unwrap();
    topic.partitions = 2;
    let deadline = Instant::now() + TIMEOUT;
    while cluster
        .refresh(&[&topic.name])
        .await
        .unwrap()
        .topic(&topic.name)
        .unwrap()
        .leader(1)
        .is_err()
    {
        assert!(Instant::now() < deadline, "the new partition has no leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    topic.send(&topic.producer(Compression::None), 407..408, 0).await;
    assert_eq!(topic.take(&mut live, 1).await, [407]);
    let options = topic.options("failed offset>=100", Order::Live);
    let mut earlier = Search::start(&cluster, options).await.unwrap();
    assert_eq!(topic.take(&mut earlier, 3).await, [107, 207, 307]);
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_and_open_transactions_are_hidden_on_request() {
    let (_node, cluster) = cluster().await;
    let topic = Topic::create(&cluster, 1, &[]).await;
    let options = ProducerOptions { transactional_id: Some(topic_name()), ..Default::default() };
    let producer = Producer::new(cluster.clone(), options).unwrap();
    producer.init_transactions().await.unwrap();
    for n in 0..4 {
        producer.begin_transaction().await.unwrap();
        topic.send(&producer, n..n + 1, 0).await;
        match n {
            0 | 2 => producer.commit_transaction().await.unwrap(),
            1 => producer.abort_transaction().await.unwrap(),
            _ => {}
        }
    }
    let all = topic.options("paid", Order::NewestFirst);
    let committed = SearchOptions { isolation: Isolation::ReadCommitted, ..all.clone() };
    assert_eq!(topic.search(all).await.0, [3, 2, 1, 0]);
    assert_eq!(topic.search(committed).await.0, [2, 0]);
}

async fn connect(brokers: &Brokers) -> Cluster {
    let bootstrap = brokers.bootstrap();
    let servers: Vec<&str> = bootstrap.split(',').collect();
    Cluster::connect(&servers, ClusterOptions::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn keys_are_indexed_after_the_first_lookup_or_by_config() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let (cluster, deadline) = (connect(&brokers).await, Instant::now() + TIMEOUT);
    for is_enabled in [false, true] {
        let configs = [("segment.bytes", "2500000"), ("key.index.enable", &is_enabled.to_string())];
        let topic = Topic::create(&cluster, 1, &configs).await;
        topic.send(&topic.producer(Compression::None), 0..800, 10_000).await;
        let first = brokers.folder(1).join(format!("0/{}-0/{:020}.keyindex", topic.name, 0));
        while first.exists() != is_enabled {
            assert!(is_enabled && Instant::now() < deadline);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        loop {
            let (found, progress) = topic.search(topic.options("key:k5", Order::OldestFirst)).await;
            assert_eq!(found, [5]);
            if progress.used_index && progress.bytes_scanned < 3_000_000 {
                break;
            }
            assert!(Instant::now() < deadline, "{progress:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scanned_bytes_count_towards_the_fetch_quota() {
    let brokers = Brokers::start(1, &[]).await.unwrap();
    let cluster = connect(&brokers).await;
    let topic = Topic::create(&cluster, 1, &[]).await;
    topic.send(&topic.producer(Compression::None), 0..200, 10_000).await;
    let (everybody, rate) = ([(QuotaPart::ClientId, None)].into(), "consumer_byte_rate".to_owned());
    let admin = Admin::new(cluster.clone());
    admin.alter_client_quotas(&everybody, &[(rate, Some(1000.0))], false).await.unwrap();
    let options = topic.options("nowhere", Order::OldestFirst);
    let mut search = Search::start(&cluster, options).await.unwrap();
    for _ in 0..5 {
        assert!(matches!(search.next().await, Ok(Some(SearchEvent::Progress(_)))));
    }
    let progress = search.progress();
    assert!((1..500_000).contains(&progress.bytes_scanned), "{progress:?}");
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_a_leader_is_reported_and_the_others_are_searched() {
    let mut brokers = Brokers::start(2, &[]).await.unwrap();
    let cluster = connect(&brokers).await;
    let topic = Topic::create(&cluster, 2, &[]).await;
    topic.send(&topic.producer(Compression::None), 0..6, 0).await;
    let leader = cluster.leader(&topic.name, 1).await.unwrap().0;
    brokers.stop_broker(leader).await.unwrap();
    let mut search = Search::start(&cluster, topic.options("", Order::NewestFirst)).await.unwrap();
    let warning = loop {
        match search.next().await.unwrap().unwrap() {
            SearchEvent::Warning(warning) => break warning,
            event => assert!(matches!(event, SearchEvent::Progress(_)), "{event:?}"),
        }
    };
    assert!(warning.starts_with("cannot search partition 1"), "{warning}");
    assert_eq!(topic.take(&mut search, 3).await, [2, 1, 0]);
    assert!(!search.progress().is_complete && search.cursor().is_some());
    brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_hits_of_many_partitions_do_not_all_wait_in_memory() {
    let (_node, cluster) = cluster().await;
    let topic = Topic::create(&cluster, 48, &[]).await;
    let (producer, value) = (topic.producer(Compression::Zstd), vec![b'x'; 900_000]);
    for partition in 0..48 {
        let record = ProducerRecord {
            topic: &topic.name,
            partition: Some(partition),
            value: Some(&value),
            timestamp_ms: Some(topic.first_ms + i64::from(partition)),
            ..ProducerRecord::default()
        };
        producer.send(record).await.unwrap().await.unwrap();
    }
    let mut search = Search::start(&cluster, topic.options("", Order::NewestFirst)).await.unwrap();
    let mut partitions = Vec::new();
    while let Some(event) = search.next().await.unwrap() {
        assert!(search.held_bytes() <= 32 << 20, "{} bytes", search.held_bytes());
        if let SearchEvent::Hit(Hit { partition, record }) = event {
            assert!(record.value.unwrap() == value);
            partitions.push(partition);
        }
    }
    assert_eq!(partitions, (0..48).rev().collect::<Vec<_>>());
    assert!(search.progress().is_complete);
}
