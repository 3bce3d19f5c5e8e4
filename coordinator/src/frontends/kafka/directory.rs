//! The brokers, topics and leaders in the tree, decoded once and cached until they change.
//!
//! Versions of the tree share unchanged nodes: if a node with children is the same object as
//! before, neither it nor anything below it has changed. So a new directory decodes only the topics
//! that have changed since the last one.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_common::cluster_tree::{
    BrokerRegistration, ClusterId, ControllerRegistration, InvalidValue, PartitionState,
    TopicAssignment,
};
use ottla_common::coordination::protocol::permission;
use ottla_common::types::{BrokerId, TopicId, is_internal_name};

use crate::tree::{Node, NodeRef, Tree, acl};

/// The brokers and topics in one version of the tree. Contains only nodes that everyone may read,
/// since Kafka clients have not authenticated.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    source: Source,
    /// `None` until a broker has chosen the ID.
    pub cluster_id: Option<String>,
    /// The active controller.
    pub controller: Option<BrokerId>,
    pub brokers: BTreeMap<BrokerId, BrokerRegistration>,
    pub topics: BTreeMap<String, Arc<Topic>>,
    names: BTreeMap<TopicId, String>,
}

/// The nodes that a directory was decoded from: `/brokers`, the cluster ID and the controller.
#[derive(Debug, Default)]
struct Source([Option<Arc<Node>>; 3]);

#[derive(Debug)]
pub(crate) struct Topic {
    /// The topic's node when this was decoded, to tell whether anything has changed since.
    source: Arc<Node>,
    pub name: String,
    pub id: TopicId,
    /// Indexed by partition number.
    pub partitions: Vec<Partition>,
}

#[derive(Debug)]
pub(crate) struct Partition {
    /// The preferred leader is first.
    pub replicas: Vec<BrokerId>,
    /// The leader and the in-sync replicas.
    pub state: PartitionState,
}

impl Source {
    fn of(tree: &Tree) -> Self {
        let paths = ["/brokers", ClusterId::PATH, ControllerRegistration::PATH];
        Self(paths.map(|path| tree.node(path).map(NodeRef::into_shared)))
    }

    fn is(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(ours, theirs)| match (ours, theirs) {
            (Some(ours), Some(theirs)) => ours.is_still(theirs),
            (None, None) => true,
            _ => false,
        })
    }
}

impl Directory {
    /// The directory of a tree; `before` if nothing has changed since.
    pub(crate) fn of(tree: &Tree, before: &Arc<Self>) -> Arc<Self> {
        let source = Source::of(tree);
        if before.source.is(&source) {
            return Arc::clone(before);
        }
        let [_, cluster_id, controller] = &source.0;
        let cluster_id = read(cluster_id.as_deref(), ClusterId::PATH, ClusterId::decode);
        let path = ControllerRegistration::PATH;
        let controller = read(controller.as_deref(), path, ControllerRegistration::decode);
        let brokers = children(tree, BrokerRegistration::PARENT).filter_map(|(name, node)| {
            let id = BrokerId(name.parse().ok()?);
            Some((id, read(Some(&node), &name, BrokerRegistration::decode)?))
        });
        let brokers = brokers.collect();
        let topics = children(tree, TopicAssignment::PARENT).filter_map(|(name, node)| {
            let known = before.topics.get(&name);
            let topic = match known.filter(|topic| topic.source.is_still(&node)) {
                Some(topic) => Arc::clone(topic),
                None => Arc::new(Topic::read(&name, &node)?),
            };
            Some((topic.name.clone(), topic))
        });
        let topics: BTreeMap<String, Arc<Topic>> = topics.collect();
        let names = topics.values().map(|topic| (topic.id, topic.name.clone())).collect();
        Arc::new(Self {
            cluster_id: cluster_id.map(|cluster| cluster.id),
            controller: controller.map(|controller| controller.broker_id),
            brokers,
            topics,
            names,
            source,
        })
    }

    pub(crate) fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }
}

impl Topic {
    fn read(name: &str, node: &Arc<Node>) -> Option<Self> {
        let assignment = read(Some(node), name, TopicAssignment::decode)?;
        let partitions = node.children.get("partitions");
        let state_of = |number: usize| {
            let partition = partitions.as_ref()?.children.get(number.to_string().as_str())?;
            let state = partition.children.get("state");
            read(state.as_deref(), name, PartitionState::decode)
        };
        let partitions = assignment.partitions.into_iter().enumerate();
        let partitions = partitions.map(|(number, partition)| Partition {
            replicas: partition.replicas,
            state: state_of(number).unwrap_or_default(),
        });
        Some(Self {
            source: Arc::clone(node),
            name: name.to_owned(),
            id: assignment.topic_id,
            partitions: partitions.collect(),
        })
    }

    /// Whether brokers store their own state in this topic.
    pub(crate) fn is_internal(&self) -> bool {
        is_internal_name(&self.name)
    }
}

fn children(tree: &Tree, path: &str) -> impl Iterator<Item = (String, Arc<Node>)> {
    tree.node(path).into_iter().flat_map(|parent| parent.children.iter())
}

/// Decodes a node's value. `None` if the node does not exist, is not readable by everyone, or is
/// invalid.
fn read<T>(
    node: Option<&Node>,
    name: &str,
    decode: fn(&[u8]) -> Result<T, InvalidValue>,
) -> Option<T> {
    let node = node.filter(|node| acl::allows(&node.acl, permission::READ, &[]))?;
    let value = decode(node.data());
    value.inspect_err(|error| tracing::warn!(name, %error, "cannot read what stands there")).ok()
}
