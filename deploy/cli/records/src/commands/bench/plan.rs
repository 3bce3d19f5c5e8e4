//! Runs benchmarks for Kafka's performance tools, which have their own flags.

use std::sync::Arc;
use std::time::Duration;

use ottla_client::cluster::Cluster;
use ottla_client::producer::{Acks, ProducerOptions};

use super::payloads::Payloads;
use super::report::{Counters, Summary};
use super::transactions::{CommitArguments, CommitInterval};
use super::{
    BenchConsumeArguments, BenchProduceArguments, ExtentArguments, SendArguments, TopicArguments,
    consume, produce,
};
use crate::commands::produce::options_from_properties;

/// A run of `ottla bench produce` with the properties of Kafka's producer.
#[derive(Clone, Debug)]
pub(crate) struct ProducePlan {
    pub topic: String,
    pub records: u64,
    pub record_bytes: usize,
    /// In place of random letters of that size.
    pub payloads: Option<Arc<Payloads>>,
    pub seed: u64,
    /// Records per second; 0 for no limit.
    pub rate: u64,
    /// `acks`, `batch.size`, `linger.ms`, `compression.type`, …
    pub properties: Vec<(String, String)>,
    /// When transactions are committed; `None` if there are none.
    pub commit_interval: Option<Duration>,
}

impl ProducePlan {
    pub(crate) async fn run(
        &self,
        cluster: &Cluster,
        counters: Arc<Counters>,
    ) -> anyhow::Result<Summary> {
        let options = options_from_properties(ProducerOptions::default(), &self.properties)?;
        let acks = match options.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        };
        let arguments = BenchProduceArguments {
            topic: TopicArguments {
                topic: self.topic.clone(),
                partitions: -1,
                replication_factor: -1,
                config: Vec::new(),
            },
            extent: ExtentArguments { records: Some(self.records), duration: None },
            send: SendArguments {
                record_size: self
                    .payloads
                    .as_ref()
                    .map_or(self.record_bytes, |it| it.usual_bytes()),
                acks,
                batch_size: options.batch_bytes,
                linger_ms: options.linger_ms,
                compression: options.compression,
                idempotent: options.idempotent,
                rate: self.rate,
                in_flight: options.in_flight_max,
                seed: self.seed,
                payloads: self.payloads.clone(),
            },
            connections: 1,
            timeline: false,
            commit: CommitArguments {
                transactions: self.commit_interval.map(CommitInterval::Time),
                transactional_id: options.transactional_id,
                transaction_timeout_ms: Some(options.transaction_timeout_ms),
            },
        };
        produce::run(cluster, &arguments, counters).await
    }
}

/// A run of `ottla bench consume`.
#[derive(Clone, Debug)]
pub(crate) struct ConsumePlan {
    pub topic: String,
    pub records: u64,
    /// The largest part of a partition in a fetch response.
    pub partition_fetch_bytes: usize,
    /// How long to wait for the next record.
    pub idle_timeout: Duration,
}

impl ConsumePlan {
    pub(crate) async fn run(
        &self,
        cluster: &Cluster,
        counters: Arc<Counters>,
    ) -> anyhow::Result<Summary> {
        let arguments = BenchConsumeArguments {
            topic: self.topic.clone(),
            extent: ExtentArguments { records: Some(self.records), duration: None },
            connections: 1,
            in_flight: 1,
            fetch_size: 50 << 20,
            partition_fetch_size: self.partition_fetch_bytes,
            follow: false,
            no_check: false,
        };
        consume::run(cluster, &arguments, self.idle_timeout, counters).await
    }
}
