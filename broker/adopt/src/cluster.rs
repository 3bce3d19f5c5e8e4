//! A cluster's metadata, independent of where it is stored. KRaft's records and znodes are both
//! read into this and written from it. Pure.

pub(crate) mod checks;
mod znodes;

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::acl::AclBinding;
use ottla_common::cluster_tree::{DelegationToken, DeletedTopic};
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::config::Overrides;

/// The data of znodes by path.
pub type Znodes = BTreeMap<String, Vec<u8>>;

/// No `Debug`, since configs hold credentials.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Cluster {
    pub topics: BTreeMap<String, Topic>,
    /// Configs, quotas and SCRAM credentials, by the path of their znode.
    pub configs: BTreeMap<String, Overrides>,
    pub acls: BTreeSet<AclBinding>,
    pub tokens: BTreeMap<String, DelegationToken>,
    pub features: BTreeMap<String, i16>,
    pub next_producer_id: i64,
    pub controller_epoch: i32,
    /// Topics whose deletion Kafka had not finished.
    pub deleted: BTreeMap<TopicId, DeletedTopic>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Topic {
    /// Zero if it has none, as before Kafka 2.8.
    pub id: TopicId,
    pub partitions: BTreeMap<i32, Partition>,
}

/// There is no leader: all brokers are stopped, and the next controller elects one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Partition {
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub elr: Vec<BrokerId>,
    pub leader_epoch: i32,
    pub unclean_epoch: Option<i32>,
}

impl Partition {
    /// Whether the broker has all committed records.
    pub(crate) fn is_member(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker) || self.elr.contains(&broker)
    }
}

impl Cluster {
    /// With the name of the topic and the number of the partition.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&str, i32, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic.partitions.iter().map(move |(number, it)| (name.as_str(), *number, it))
        })
    }

    pub(crate) fn partitions_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.topics.values_mut().flat_map(|topic| topic.partitions.values_mut())
    }

    /// The brokers that have replicas.
    pub(crate) fn brokers(&self) -> BTreeSet<BrokerId> {
        self.partitions().flat_map(|(.., partition)| partition.replicas.iter().copied()).collect()
    }

    /// Sets a config, or with `None` removes it.
    pub(crate) fn configure(&mut self, path: String, key: String, value: Option<String>) {
        let configs = self.configs.entry(path.clone()).or_default();
        match value {
            Some(value) => configs.insert(key, value),
            None => configs.remove(&key),
        };
        if configs.is_empty() {
            self.configs.remove(&path);
        }
    }
}
