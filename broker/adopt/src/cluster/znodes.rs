//! Reads a [`Cluster`] from znodes, those of Kafka's ZooKeeper mode or Ottla's, and writes it as
//! znodes that both understand.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use ottla_common::acl::AclBinding;
use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, ControllerEpoch, DelegationToken, DeletedTopic, FinalizedFeatures,
    PARENT_PATHS, PartitionAssignment, PartitionState, ProducerIdBlock, ResourceAcls,
    TopicAssignment, TreePath,
};
use ottla_common::types::{BrokerId, Uuid};

use super::checks::RENAME_FIRST;
use super::{Cluster, Partition, Topic, Znodes};
use crate::findings::Findings;

/// Its children name the topics that Kafka's controller is deleting.
const DELETIONS: &str = "/admin/delete_topics/";

impl Cluster {
    /// A znode that cannot be read is a problem: it may hold a retention or a denial.
    pub(crate) fn from_znodes(znodes: &Znodes, findings: &mut Findings) -> Self {
        let mut cluster = Self::default();
        // A path sorts before those below it, so topics come before their states.
        for (path, data) in znodes {
            // The cause is left out where it might quote a credential.
            match cluster.read_znode(path, data) {
                Err(_) if path.starts_with("/config/") => {
                    findings.problem(format!(
                        "cannot read the znode {path}. Correct it; if you delete it, the default \
                         retention may delete records"
                    ));
                }
                read => _ = findings.ok(read.context(format!("cannot read the znode {path}"))),
            }
        }
        for name in znodes.keys().filter_map(|path| path.strip_prefix(DELETIONS)) {
            cluster.finish_deletion(name, findings);
        }
        cluster
    }

    fn read_znode(&mut self, path: &str, data: &[u8]) -> anyhow::Result<()> {
        // Parents have no data.
        let parsed = TreePath::parse(path);
        if data.is_empty() && !matches!(parsed, Some(TreePath::Topic(_))) {
            return Ok(());
        }
        match parsed {
            Some(TreePath::Topic(name)) => _ = self.topics.insert(name, read_topic(data)?),
            Some(TreePath::PartitionState { topic, partition }) => {
                let state = PartitionState::decode(data)?;
                let topic = self.topics.get_mut(&topic);
                let found = topic.and_then(|topic| topic.partitions.get_mut(&partition));
                let found = found.context("its topic has no such partition")?;
                (found.isr, found.elr) = (state.isr, state.elr);
                (found.leader_epoch, found.unclean_epoch) =
                    (state.leader_epoch, state.unclean_epoch);
                self.controller_epoch = self.controller_epoch.max(state.controller_epoch);
            }
            Some(TreePath::Config { .. } | TreePath::UserClientConfig { .. }) => {
                self.configs.insert(path.to_owned(), ConfigOverrides::decode(data)?.config);
            }
            Some(TreePath::Acls(pattern)) => {
                let entries = ResourceAcls::decode(data)?.0.into_iter();
                self.acls
                    .extend(entries.map(|entry| AclBinding { pattern: pattern.clone(), entry }));
            }
            Some(TreePath::DelegationToken(id)) => {
                self.tokens.insert(id, DelegationToken::decode(data)?);
            }
            Some(TreePath::ProducerIdBlock) => {
                self.next_producer_id = ProducerIdBlock::decode(data)?.last.saturating_add(1);
            }
            Some(TreePath::ControllerEpoch) => {
                self.controller_epoch = self.controller_epoch.max(ControllerEpoch::decode(data)?.0);
            }
            Some(TreePath::Features) => self.features = FinalizedFeatures::decode(data)?.features,
            None if path.starts_with("/kafka-acl/") || path.starts_with("/kafka-acl-extended/") => {
                bail!("Ottla would read the name of these ACLs differently. {RENAME_FIRST}")
            }
            _ => {}
        }
        Ok(())
    }

    fn finish_deletion(&mut self, name: &str, findings: &mut Findings) {
        let Some(topic) = self.topics.remove(name) else { return };
        if topic.id.is_zero() {
            findings.problem(format!("Kafka is deleting the topic {name}; let it finish"));
            return;
        }
        findings.warning(format!("Kafka was deleting the topic {name}; the brokers finish that"));
        self.configs.remove(&ConfigOverrides::path(ConfigKind::Topics, name));
        let replicas = topic.partitions.into_values().flat_map(|partition| partition.replicas);
        self.deleted.insert(topic.id, DeletedTopic::new(name, replicas.collect()));
    }

    /// With all parents.
    pub(crate) fn to_znodes(&self) -> Znodes {
        let mut znodes = Znodes::new();
        for (name, topic) in &self.topics {
            self.write_topic(name, topic, &mut znodes);
        }
        for (path, configs) in &self.configs {
            znodes.insert(path.clone(), ConfigOverrides::new(configs.clone()).encode());
        }
        let mut acls: BTreeMap<String, ResourceAcls> = BTreeMap::new();
        for AclBinding { pattern, entry } in &self.acls {
            acls.entry(ResourceAcls::path(pattern)).or_default().0.push(entry.clone());
        }
        znodes.extend(acls.into_iter().map(|(path, acls)| (path, acls.encode())));
        znodes.extend(self.tokens.iter().map(|(id, it)| (DelegationToken::path(id), it.encode())));
        znodes.extend(self.deleted.iter().map(|(id, it)| (DeletedTopic::path(*id), it.encode())));
        let last = self.next_producer_id.saturating_sub(1).max(0);
        let block = ProducerIdBlock { broker_id: BrokerId(-1), first: last, last };
        znodes.insert(ProducerIdBlock::PATH.to_owned(), block.encode());
        let features = FinalizedFeatures::new(self.features.clone());
        znodes.insert(FinalizedFeatures::PATH.to_owned(), features.encode());
        let controller_epoch = ControllerEpoch(self.controller_epoch);
        znodes.insert(ControllerEpoch::PATH.to_owned(), controller_epoch.encode());

        let mut parents: Vec<String> = PARENT_PATHS.map(str::to_owned).into();
        for path in znodes.keys() {
            parents.extend(path.match_indices('/').skip(1).map(|(end, _)| path[..end].to_owned()));
        }
        for parent in parents {
            // A user whose quotas are all those of client IDs needs a readable node too.
            let is_config = matches!(TreePath::parse(&parent), Some(TreePath::Config { .. }));
            let no_configs = is_config.then(|| ConfigOverrides::new(BTreeMap::new()).encode());
            znodes.entry(parent).or_insert(no_configs.unwrap_or_default());
        }
        znodes
    }

    fn write_topic(&self, name: &str, topic: &Topic, znodes: &mut Znodes) {
        let mut partitions = Vec::new();
        for (number, partition) in &topic.partitions {
            let Partition { replicas, adding, removing, isr, elr, leader_epoch, unclean_epoch } =
                partition.clone();
            partitions.push(PartitionAssignment { replicas, adding, removing });
            let (leader, controller_epoch) = (None, self.controller_epoch);
            let state =
                PartitionState { leader, leader_epoch, isr, controller_epoch, elr, unclean_epoch };
            znodes.insert(PartitionState::path(name, *number), state.encode());
        }
        let assignment = TopicAssignment { topic_id: topic.id, partitions };
        znodes.insert(TopicAssignment::path(name), assignment.encode());
    }
}

fn read_topic(data: &[u8]) -> anyhow::Result<Topic> {
    let mut json: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(data)?;
    let id = json.entry("topic_id").or_insert(serde_json::Value::Null);
    if id.is_null() {
        *id = Uuid::ZERO.to_string().into();
    }
    let assignment = TopicAssignment::decode(&serde_json::to_vec(&json)?)?;
    let partitions = assignment.partitions.into_iter().map(|placed| {
        let PartitionAssignment { replicas, adding, removing } = placed;
        Partition { replicas, adding, removing, ..Partition::default() }
    });
    Ok(Topic { id: assignment.topic_id, partitions: (0..).zip(partitions).collect() })
}
