//! Searches of a broker that ignores the filter, cuts batches short, and fails now and then.

use super::*;
use ottla_client::cluster::ClusterOptions;
use ottla_client::producer::{Producer, ProducerOptions, ProducerRecord};
use ottla_fake_cluster::{FakeCluster, Faults, TOPIC};

#[tokio::test]
async fn a_broker_that_does_not_search_is_scanned() {
    let fake = FakeCluster::start(2, 1).await;
    let cluster = Cluster::connect(&[fake.address()], ClusterOptions::default()).await.unwrap();
    let options = ProducerOptions { batch_bytes: 200, ..ProducerOptions::default() };
    let producer = Producer::new(cluster.clone(), options).unwrap();
    for number in 0..600 {
        let value = format!("number {number}.");
        let record = ProducerRecord {
            topic: TOPIC,
            partition: Some(number % 2),
            value: Some(value.as_bytes()),
            timestamp_ms: Some(number.into()),
            ..ProducerRecord::default()
        };
        drop(producer.send(record).await.unwrap());
    }
    producer.flush().await;
    fake.set_faults(Faults { not_leader: 5, lost_before: 5, ..Faults::default() });
    let mut expected: Vec<i64> = (0..600).filter(|n| n % 100 == 11 || n % 100 == 22).collect();
    for order in [Order::OldestFirst, Order::NewestFirst] {
        let filter = Filter::parse("11. OR 22.", 0).unwrap();
        let options = SearchOptions { topic: TOPIC.into(), filter, order, ..Default::default() };
        let (mut search, mut found) = (Search::start(&cluster, options).await.unwrap(), vec![]);
        while let Some(event) = search.next().await.unwrap() {
            if let SearchEvent::Hit(hit) = event {
                found.push(hit.record.timestamp);
            }
        }
        assert_eq!(found, expected);
        let progress = search.progress();
        assert!(progress.is_complete && !progress.in_broker, "{progress:?}");
        assert_eq!((progress.offsets_searched, progress.offsets_total), (600, 600));
        expected.reverse();
    }
}
