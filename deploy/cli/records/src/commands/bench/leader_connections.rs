//! A benchmark's connections to the leaders of a topic, each with some of the topic's partitions,
//! and the budget of records and time that ends the run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use ottla_client::cluster::{Cluster, TopicMetadata};
use ottla_common::kafka_client::{ClientOptions, Connection};
use ottla_common::types::BrokerId;

use super::ExtentArguments;

#[derive(Debug)]
pub(crate) struct LeaderConnection {
    pub connection: Connection,
    pub partitions: Vec<i32>,
}

impl LeaderConnection {
    /// Up to `count` handles to the same connection, which share no partitions.
    pub(crate) fn split(&self, count: usize) -> impl Iterator<Item = Self> {
        (0..count.min(self.partitions.len())).map(move |first| Self {
            connection: self.connection.clone(),
            partitions: self.partitions.iter().copied().skip(first).step_by(count).collect(),
        })
    }
}

/// For the connections that a benchmark opens itself, with the cluster's TLS and login.
pub(crate) fn options(cluster: &Cluster) -> ClientOptions {
    let security = cluster.options().client.security.clone();
    ClientOptions { security, ..ClientOptions::named("ottla-bench") }
}

/// Opens up to `connections` connections to each leader and distributes its partitions over them.
/// If a leader has fewer partitions than that, several connections use the same partition if
/// `shared` (producers); otherwise it gets one connection per partition (consumers).
pub(crate) async fn open(
    cluster: &Cluster,
    topic: &TopicMetadata,
    connections: usize,
    shared: bool,
) -> anyhow::Result<Vec<LeaderConnection>> {
    let mut led: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
    for partition in &topic.partitions {
        let leader = cluster.leader(&topic.name, partition.partition).await?;
        led.entry(leader).or_default().push(partition.partition);
    }
    let mut opened = Vec::new();
    for (leader, partitions) in led {
        let address = cluster.connection(leader).await?.address().to_owned();
        for number in 0..connections {
            let mut mine: Vec<i32> =
                partitions.iter().copied().skip(number).step_by(connections).collect();
            if mine.is_empty() && shared {
                mine.extend(partitions.get(number % partitions.len()));
            }
            if !mine.is_empty() {
                let connection = cluster.own_connection_to(&address, &options(cluster)).await?;
                opened.push(LeaderConnection { connection, partitions: mine });
            }
        }
    }
    Ok(opened)
}

/// The remaining records and time of all connections.
#[derive(Debug)]
pub(crate) struct Budget {
    records: AtomicU64,
    deadline: Option<Instant>,
}

impl Budget {
    pub(crate) fn new(extent: &ExtentArguments) -> Arc<Self> {
        let records = AtomicU64::new(extent.records.unwrap_or(u64::MAX));
        Arc::new(Self { records, deadline: extent.deadline() })
    }

    /// Takes up to `wanted` records; returns 0 at the end.
    pub(crate) fn take(&self, wanted: u64) -> u64 {
        if self.is_late() {
            return 0;
        }
        let left = |left: u64| Some(left.saturating_sub(wanted));
        let before = self.records.try_update(Ordering::Relaxed, Ordering::Relaxed, left);
        before.unwrap_or(0).min(wanted)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_late() || self.records.load(Ordering::Relaxed) == 0
    }

    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}
