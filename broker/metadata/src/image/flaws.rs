//! What is wrong with the coordinator's tree: values that cannot be read, nodes that are missing,
//! and nodes that contradict each other. The image builder keeps this up to date.
//!
//! Defaults in the place of lost configs could delete records, so a flaw suspends retention,
//! compaction, the removal of replicas and the expiry of offsets for the topics that it affects.
//!
//! A topic or broker without configs has no node under `/config`. To tell that from a node that
//! was lost, the controller creates a *marker* elsewhere in the tree for each one that it sees.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, PartitionLosses, PartitionState, RESTORED_PATH, TopicAssignment,
    TreePath,
};
use ottla_common::types::Zxid;

use super::{MetadataImage, Overrides, TopicImage};
use crate::config::keys;

/// What a flaw affects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The configs of brokers hold the defaults of all topics.
    AllTopics,
    Topic(String),
    NoTopic,
}

impl Scope {
    pub(super) fn of(path: &TreePath) -> Self {
        match path {
            TreePath::Topic(name)
            | TreePath::MirroredTopic(name)
            | TreePath::PartitionState { topic: name, .. }
            | TreePath::Config { kind: ConfigKind::Topics, name } => Self::Topic(name.clone()),
            TreePath::Config { kind: ConfigKind::Brokers, .. }
            | TreePath::Restored
            | TreePath::RestoredSettings
            | TreePath::Adoption => Self::AllTopics,
            _ => Self::NoTopic,
        }
    }
}

/// How a flaw was found, which decides when it is looked at again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// In one node. It stands until that node is written or removed.
    Node,
    /// By comparing nodes. It is checked again when any of them changes.
    Comparison,
}

#[derive(Clone, Debug, Default)]
pub struct Flaws {
    /// What is wrong with a path, as the rest of a sentence that begins with the path.
    found: OrdMap<(Scope, String, Origin), String>,
    pub(super) markers: OrdSet<(ConfigKind, String)>,
    unmarked: OrdSet<(ConfigKind, String)>,
}

impl Flaws {
    /// Whether the records of a topic must not be deleted.
    pub fn affect(&self, topic: &str) -> bool {
        !self.found.is_empty() && (self.affect_all() || self.any(Scope::Topic(topic.to_owned())))
    }

    /// The same, without the mark of a restore.
    pub fn affect_besides_restore(&self, topic: &str) -> bool {
        let mut general = self.found.keys().take_while(|(scope, ..)| *scope == Scope::AllTopics);
        general.any(|(_, path, _)| path != RESTORED_PATH)
            || self.any(Scope::Topic(topic.to_owned()))
    }

    /// Whether the configs of brokers are in doubt, or the whole tree.
    pub fn affect_all(&self) -> bool {
        self.any(Scope::AllTopics)
    }

    /// Whether the assignment of a topic, or the state of one of its partitions, is flawed.
    pub fn concern_replicas_of(&self, topic: &str) -> bool {
        let first = (Scope::Topic(topic.to_owned()), TopicAssignment::path(topic), Origin::Node);
        let found = self.found.get_next(&first);
        found.is_some_and(|((scope, path, _), _)| *scope == first.0 && path.starts_with(&first.1))
    }

    /// Whether the node at this path is unreadable, missing or contradicted.
    pub fn concern(&self, path: &str) -> bool {
        let Some(scope) = TreePath::parse(path).as_ref().map(Scope::of) else { return false };
        let has = |origin| self.found.contains_key(&(scope.clone(), path.to_owned(), origin));
        has(Origin::Node) || has(Origin::Comparison)
    }

    /// One sentence for each flaw.
    pub fn sentences(&self) -> impl ExactSizeIterator<Item = String> {
        self.found.iter().map(|((_, path, _), what)| format!("{path} {what}"))
    }

    /// The same for the flaws that may keep a topic from being served, or hide a loss of records.
    pub fn grave_sentences(&self) -> impl Iterator<Item = String> {
        let parents = [TopicAssignment::PARENT, PartitionLosses::PARENT];
        let is_grave = move |path: &str| parents.iter().any(|parent| path.starts_with(parent));
        let grave = self.found.iter().filter(move |((_, path, _), _)| is_grave(path));
        grave.map(|((_, path, _), what)| format!("{path} {what}"))
    }

    /// The topics and brokers whose configs have no marker yet.
    pub fn unmarked_configs(&self) -> impl Iterator<Item = &(ConfigKind, String)> {
        self.unmarked.iter()
    }

    fn any(&self, scope: Scope) -> bool {
        let next = self.found.range((scope.clone(), String::new(), Origin::Node)..).next();
        next.is_some_and(|((found, ..), _)| *found == scope)
    }

    /// Records a flaw, or with `None` that it is mended. Returns whether that is a change.
    pub(super) fn set(
        &mut self,
        scope: Scope,
        path: &str,
        origin: Origin,
        what: Option<String>,
    ) -> bool {
        match what {
            Some(what) => self.found.insert((scope, path.to_owned(), origin), what).is_none(),
            None if self.found.is_empty() => false,
            None => self.found.remove(&(scope, path.to_owned(), origin)).is_some(),
        }
    }
}

impl MetadataImage {
    /// Compares a topic's assignment with its partition states and its configs.
    pub(super) fn check_topic(&mut self, name: &str) {
        let has_more_states = || {
            let next = self.detached_states.range((name.to_owned(), 0)..).next();
            next.filter(|((topic, _), _)| topic == name).map(|((_, number), _)| *number)
        };
        let what = self.topic(name).and_then(|topic| {
            let lacking = has_more_states().map(|number| format!("lacks partition {number}"));
            lacking.or_else(|| contradiction(topic))
        });
        let (scope, path) = (Scope::Topic(name.to_owned()), TopicAssignment::path(name));
        self.flaws.set(scope, &path, Origin::Comparison, what);
        self.check_configs(ConfigKind::Topics, name);
    }

    /// Compares the configs of a topic or broker with their marker.
    pub(super) fn check_configs(&mut self, kind: ConfigKind, name: &str) {
        let (scope, exists, has_owner) = match kind {
            ConfigKind::Topics => (
                Scope::Topic(name.to_owned()),
                self.topic_configs.contains_key(name),
                self.topics.contains_key(name),
            ),
            _ => (Scope::AllTopics, self.broker_configs.contains_key(name), true),
        };
        let (key, path) = ((kind, name.to_owned()), ConfigOverrides::path(kind, name));
        let is_marked = self.flaws.markers.contains(&key);
        let is_unreadable =
            self.flaws.found.contains_key(&(scope.clone(), path.clone(), Origin::Node));
        let is_lost = has_owner && is_marked && !exists && !is_unreadable;
        let what = is_lost.then(|| {
            let marker = ConfigOverrides::marker_path(kind, name);
            format!("is missing (put it back, or delete {marker} to go on without it)")
        });
        self.flaws.set(scope, &path, Origin::Comparison, what);
        if has_owner && exists && !is_marked {
            self.flaws.unmarked.insert(key);
        } else {
            self.flaws.unmarked.remove(&key);
        }
    }
}

fn contradiction(topic: &TopicImage) -> Option<String> {
    (0_i32..).zip(&topic.partitions).find_map(|(number, partition)| {
        if partition.state_mzxid == Zxid(0) {
            let path = PartitionState::path(&topic.name, number);
            return Some(format!("has a partition whose state {path} is missing or unreadable"));
        }
        let mut named = partition.isr.iter().chain(&partition.elr).chain(&partition.leader);
        let stranger = named.find(|broker| !partition.replicas.contains(broker))?;
        Some(format!(
            "does not assign partition {number} to broker {stranger}, which is its leader or in \
             its ISR or ELR"
        ))
    })
}

/// What is wrong with configs that were written without the checks of the admin API. A value that
/// is skipped leaves the default in force. Values are not quoted, since some are secret.
pub(super) fn invalid_config(kind: ConfigKind, configs: &Arc<Overrides>) -> Option<String> {
    configs.iter().find_map(|(name, value)| {
        let key = match kind {
            ConfigKind::Topics => keys::topic_key(name),
            ConfigKind::Brokers => keys::broker_key(name),
            _ => None,
        };
        match key {
            Some(key) => key.parse(value).err().map(|_| format!("has an invalid value for {name}")),
            None => (kind == ConfigKind::Topics).then(|| format!("has the unknown key {name}")),
        }
    })
}

#[cfg(test)]
mod tests;
