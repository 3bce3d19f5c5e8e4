//! A flaw stands from the change that makes it to the one that mends it, also in a new snapshot.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::{DEFAULT_ENTITY, PartitionAssignment};
use ottla_common::coordination::protocol::{Change, ChangeKind, Stat};
use ottla_common::types::{BrokerId, Uuid};

use super::*;

/// A tree, and the image of a broker that has followed all its changes.
#[derive(Default)]
struct Tree {
    nodes: BTreeMap<String, Change>,
    image: MetadataImage,
}

impl Tree {
    /// The topic `t` on broker 1, with configs.
    fn sound() -> Self {
        let mut tree = Self::default();
        tree.set(&TopicAssignment::path("t"), Some(assignment(1)));
        tree.set(&PartitionState::path("t", 0), Some(state()));
        for (kind, name) in [(ConfigKind::Topics, "t"), (ConfigKind::Brokers, DEFAULT_ENTITY)] {
            tree.set(&ConfigOverrides::path(kind, name), Some(configs(&[])));
            assert_eq!(tree.image.flaws.unmarked_configs().count(), 1);
            tree.set(&ConfigOverrides::marker_path(kind, name), Some(Vec::new()));
        }
        assert_eq!(tree.image.flaws.unmarked_configs().count(), 0);
        tree
    }

    /// Writes a node, or removes it.
    fn set(&mut self, path: &str, data: Option<Vec<u8>>) {
        let zxid = Zxid(self.image.zxid.0 + 1);
        let kind = if data.is_some() { ChangeKind::DataSet } else { ChangeKind::Deleted };
        let stat = Stat { czxid: Zxid(1), mzxid: zxid, ..Stat::default() };
        let change = Change { kind, path: path.to_owned(), data: data.unwrap_or_default(), stat };
        self.image = self.image.next(zxid, std::slice::from_ref(&change)).0;
        self.nodes.insert(path.to_owned(), change);
        self.nodes.retain(|_, node| node.kind != ChangeKind::Deleted);
    }

    fn restart(&mut self) {
        let nodes: Vec<Change> = self.nodes.values().cloned().collect();
        self.image = MetadataImage::default().next(self.image.zxid, &nodes).0;
    }
}

fn assignment(broker: i32) -> Vec<u8> {
    let placed = PartitionAssignment { replicas: vec![BrokerId(broker)], ..Default::default() };
    TopicAssignment { topic_id: Uuid([1; 16]), partitions: vec![placed] }.encode()
}

fn state() -> Vec<u8> {
    let (leader, isr) = (Some(BrokerId(1)), vec![BrokerId(1)]);
    PartitionState { leader, leader_epoch: 3, isr, ..PartitionState::default() }.encode()
}

fn configs(entries: &[(&str, &str)]) -> Vec<u8> {
    let owned = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    ConfigOverrides::new(owned.collect()).encode()
}

#[test]
fn every_accident_suspends_deletions_until_it_is_mended() {
    let (topic, partition) = (TopicAssignment::path("t"), PartitionState::path("t", 0));
    let own = ConfigOverrides::path(ConfigKind::Topics, "t");
    let defaults = ConfigOverrides::path(ConfigKind::Brokers, DEFAULT_ENTITY);
    let garbage = || Some(b"{,}".to_vec());
    let shrunk = TopicAssignment { topic_id: Uuid([1; 16]), partitions: Vec::new() };
    let accidents = [
        (&topic, garbage()),
        (&topic, Some(assignment(11))),
        (&topic, Some(shrunk.encode())),
        (&partition, garbage()),
        (&partition, None),
        (&own, garbage()),
        (&own, None),
        (&own, Some(configs(&[("retention.ms", "-1 ms")]))),
        (&own, Some(configs(&[("retension.ms", "-1")]))),
        (&defaults, garbage()),
        (&defaults, None),
        (&defaults, Some(configs(&[("log.retention.ms", "never")]))),
    ];
    for (number, (path, wrong)) in accidents.into_iter().enumerate() {
        for restarts in [false, true] {
            let mut tree = Tree::sound();
            assert!(!tree.image.flaws.affect("t"));
            let right = tree.nodes[path].data.clone();
            tree.set(path, wrong.clone());
            if restarts {
                tree.restart();
            }
            assert!(tree.image.flaws.affect("t"), "accident {number}, restarts: {restarts}");
            assert_eq!(tree.image.flaws.affect("other"), *path == defaults);
            tree.set(path, Some(right));
            assert_eq!(tree.image.flaws.sentences().collect::<Vec<_>>(), [""; 0], "{number}");
            let mended = &tree.image.topic("t").unwrap().partitions[0];
            assert_eq!((mended.leader, mended.leader_epoch), (Some(BrokerId(1)), 3), "{number}");
        }
    }
}

#[test]
fn a_topic_that_is_removed_without_a_tombstone_is_missing() {
    let mut tree = Tree::sound();
    tree.set(&PartitionState::path("t", 0), None);
    tree.set(&TopicAssignment::path("t"), None);
    assert!(tree.image.is_topic_missing("t") && !tree.image.is_topic_missing("other"));
    tree.set(&TopicAssignment::path("t"), Some(assignment(1)));
    tree.set(&PartitionState::path("t", 0), Some(state()));
    assert!(!tree.image.is_topic_missing("t") && !tree.image.flaws.affect("t"));
}
