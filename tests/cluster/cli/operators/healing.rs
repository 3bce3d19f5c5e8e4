//! Healing in running brokers, as an operator sees and steers it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_common::types::BrokerId;
use ottla_metadata::image::{MetadataImage, PartitionImage};
use ottla_storage::disk::files::FileSystem;

use super::moves::{MB, Site, SmallDisk};

const SET: &str = "configs set broker default";

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_dead_broker_is_replaced_once_healing_is_on_and_not_paused() {
    // Each broker is a rack, and the absence of one of three racks would suspend healing.
    let mut site = Site::new(4, &[("orders", &[1, 3])]).await;
    site.until_printed("cluster status", "healing: plan only, nothing to do").await;
    site.stop(3).await;
    site.until_printed("why topic orders", "Broker 3 is down, and would be replaced in").await;
    site.must(&format!("{SET} cluster.healing.replace.delay.ms=1")).await;
    site.until_printed("cluster status", "of broker 3 would move 1 replica (3.0 MB)").await;
    site.until_printed("why cluster", "is due, but healing only plans").await;

    site.must(&format!("{SET} cluster.healing=on cluster.moves.bytes.per.second=1")).await;
    for stop in ["cluster pause --for 2h", "cluster moves --cancel"] {
        site.until_replicas("orders", &[1, 2, 3]).await;
        site.must(stop).await;
        site.until_replicas("orders", &[1, 3]).await;
        site.until_printed("cluster status", "healing: on, paused for another").await;
        site.must("cluster resume").await;
    }
    site.until_replicas("orders", &[1, 2, 3]).await;
    site.cancel_as_kafkas_tools_do("orders").await;
    site.until_printed("cluster status", "healing: on, paused for another").await;
    site.until_replicas("orders", &[1, 3]).await;
    site.must("cluster resume").await;
    for (time, refusal) in [("8d", "at most 7 days"), ("3600", "with a unit")] {
        assert!(site.run(&format!("cluster pause --for {time}")).await.stderr.contains(refusal));
    }
    site.must(&format!("{SET} cluster.moves.bytes.per.second=50000000")).await;
    site.until_replicas("orders", &[1, 2]).await;
    site.until_printed("cluster moves", "replacement of broker 3: complete").await;
    site.until_printed("cluster status", "ottla cluster remove 3").await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_is_filled_and_relieved_when_its_disk_fills() {
    let mut site = Site::new(1, &["a", "b", "c"].map(|name| (name, &[1][..]))).await;
    let disks = [(); 2].map(|()| Arc::new(SmallDisk(AtomicU64::new(900 * MB))));
    for (id, disk) in (2..).zip(&disks) {
        site.brokers.start_broker_on(id, FileSystem::with_hook(disk.clone())).await.unwrap();
    }
    site.must(&format!("{SET} cluster.healing=on cluster.healing.fill.delay.ms=1")).await;
    for id in [2, 3] {
        let complete = format!("filling of broker {id}: complete, 3.0 MB of 3.0 MB");
        site.until_printed("cluster moves", &complete).await;
    }
    disks[0].0.store(100 * MB, Ordering::Relaxed);
    site.until_printed("cluster moves", "disk relief of broker 2: complete, 3.0 MB").await;
    site.until_printed("cluster status", "broker 2 has 0 of its share of 1 replica, but").await;
    site.until_printed("why cluster", "on broker 2 is 90 % full").await;
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_lacks_a_listener_is_named_and_gets_no_replicas() {
    let mut site = Site::new(1, &[]).await;
    assert!(!site.must("cluster health --json").await.contains("placement"));
    site.brokers.set_property("listeners", Some("PLAINTEXT://127.0.0.1:0,SHOP://localhost:0"));
    let protocols = "PLAINTEXT:PLAINTEXT,SHOP:PLAINTEXT";
    site.brokers.set_property("listener.security.protocol.map", Some(protocols));
    for id in [2, 3] {
        site.brokers.start_broker(id).await.unwrap();
    }
    super::until(&site.brokers, |image| image.brokers.len() == 3).await;
    site.until_printed("cluster health --json", "broker 1 lacks the PLAINTEXT listener SHOP").await;
    site.must("topics create new -p 6 -r 2").await;
    let is_placed = |image: &MetadataImage| {
        let lacks = |it: &PartitionImage| !it.replicas.contains(&BrokerId(1));
        image.topic("new").is_some_and(|topic| topic.partitions.iter().all(lacks))
    };
    super::until(&site.brokers, is_placed).await;
    site.stop(3).await;
    assert!(site.brokers.broker(2).parts().image.load().lacks_service(BrokerId(1)));
    site.brokers.stop().await;
}
