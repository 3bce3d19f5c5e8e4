//! The client of a source cluster. It is pinned to the source's cluster ID and never retries: each
//! duty repeats its work on its own schedule, and a forwarded write must not be sent twice.
//!
//! Each kind of work has its own lane of connections, so that a long listing of groups or configs
//! delays neither a forwarded write nor the search for a leader.

pub(super) mod groups;
pub(super) mod login;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions, Isolation, LATEST_TIMESTAMP, TopicMetadata};
use ottla_common::kafka_client::ClientOptions;
use ottla_common::mirror::requests::{MirrorReply, MirrorRequest};
use ottla_common::types::{TopicPartition, is_internal_name};
use tokio::time::Instant;

use super::error::SourceError;

/// Kafka works on one request of a connection at a time, so forwarded writes use several.
const FORWARDING_LANES: usize = 8;

pub(super) type SourceTopics = BTreeMap<Arc<str>, Arc<TopicMetadata>>;

pub(super) struct Source {
    pub made_at: Instant,
    /// The lane for the leaders and offsets of partitions. All lanes share its metadata.
    pub cluster: Cluster,
    /// The lane for the list of all topics, and for configs, ACLs and quotas.
    pub admin: Admin,
    groups: Admin,
    forwarding: [Cluster; FORWARDING_LANES],
}

impl Source {
    /// Without a `cluster_id`, the first cluster that answers is the source.
    pub(super) fn new(
        bootstrap: Vec<String>,
        client: ClientOptions,
        cluster_id: Option<String>,
    ) -> Self {
        let options = ClusterOptions { client, api_timeout_ms: 0, ..ClusterOptions::default() };
        let cluster = Cluster::pinned(bootstrap, options, cluster_id);
        Self {
            made_at: Instant::now(),
            admin: Admin::new(cluster.new_lane()),
            groups: Admin::new(cluster.new_lane()),
            forwarding: std::array::from_fn(|_| cluster.new_lane()),
            cluster,
        }
    }

    /// Writes with the same `lane` share a connection to each broker, and so keep their order.
    pub(super) fn forwarding(&self, lane: u16) -> &Cluster {
        &self.forwarding[usize::from(lane) % FORWARDING_LANES]
    }

    /// A topic as the last refresh has shown it.
    pub(super) fn topic(&self, name: &str) -> Option<Arc<TopicMetadata>> {
        self.cluster.metadata().topic(name).filter(|topic| can_be_copied(topic)).cloned()
    }

    /// Fetches the brokers and these topics. Returns those that exist.
    pub(super) async fn refresh(&self, names: &[Arc<str>]) -> Result<SourceTopics, SourceError> {
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let metadata = self.cluster.refresh(&names).await?;
        Ok(by_name(names.iter().filter_map(|name| metadata.topic(name))))
    }

    pub(super) async fn refresh_all(&self) -> Result<SourceTopics, SourceError> {
        Ok(by_name(self.admin.cluster().refresh_all().await?.topics()))
    }

    /// The high watermarks of partitions, by the known leaders. Omits those that do not answer.
    pub(super) async fn ends(&self, names: &[TopicPartition]) -> BTreeMap<TopicPartition, i64> {
        let wanted: Vec<_> = names.iter().map(|name| (name.clone(), LATEST_TIMESTAMP)).collect();
        let found = self.offsets_at(&wanted).await;
        found.into_iter().filter_map(|(name, end)| Some((name, end?))).collect()
    }

    /// The first offsets with these timestamps or later ones, likewise.
    pub(super) async fn offsets_at(
        &self,
        wanted: &[(TopicPartition, i64)],
    ) -> BTreeMap<TopicPartition, Option<i64>> {
        // The client would refresh its metadata once for each partition without a leader.
        let led = wanted.iter().filter(|(name, _)| {
            self.topic(&name.topic).is_some_and(|topic| topic.leader(name.partition).is_ok())
        });
        let wanted: Vec<_> = led.cloned().collect();
        let answers = self.cluster.list_offsets(&wanted, Isolation::ReadUncommitted).await;
        answers.into_iter().filter_map(|(name, found)| Some((name, found.ok()?.offset))).collect()
    }

    /// The source's own links. Only an Ottla answers, and only if the login may describe it.
    pub(super) async fn mirrors(&self) -> Option<MirrorReply> {
        let response = self.admin.cluster().send_to_any(&MirrorRequest::List.wrap()).await;
        MirrorReply::of(&response.ok()?)
    }
}

/// Internal topics hold the state of the source's own coordinators.
fn can_be_copied(topic: &TopicMetadata) -> bool {
    !topic.partitions.is_empty() && !topic.is_internal && !is_internal_name(&topic.name)
}

fn by_name<'a>(topics: impl Iterator<Item = &'a Arc<TopicMetadata>>) -> SourceTopics {
    let topics = topics.filter(|topic| can_be_copied(topic));
    topics.map(|topic| (Arc::clone(&topic.name), Arc::clone(topic))).collect()
}
