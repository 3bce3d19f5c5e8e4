//! Adds to the backup of the tree what only the tails know: the partitions and topics of the last
//! seconds, and the settings in the brokers' files.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ottla_common::cluster_tree::{
    ConfigKind, ConfigOverrides, LostFile, PartitionAssignment, PartitionState, RestoredSettings,
    TopicAssignment,
};
use ottla_common::types::{BrokerId, TopicId};
use ottla_metadata::image::MetadataImage;

use super::{image_of, text, topic_name};
use crate::format::tree::Nodes;
use crate::names::PartitionKey;
use crate::tails::{Promise, Tail};

fn is_known(image: &MetadataImage, id: TopicId) -> bool {
    topic_name(image, id).is_some() || image.remote.purged.contains(&id)
}

/// Creates the topics that took records after the backup of the tree, and are not in it. Their
/// names and configs are unknown. Each gets its first partition here. Returns their new names.
pub(super) fn add_topics(nodes: &mut Nodes, tails: &[Tail], taken_at_ms: i64) -> Vec<String> {
    let image = image_of(nodes);
    let mut leaders = BTreeMap::new();
    for Tail { name, directory, .. } in tails {
        let led = directory.led.iter().filter(|(_, all)| all.iter().any(|each| each.2 > 0));
        let ids =
            directory.entries.iter().map(|entry| entry.topic_id).chain(led.map(|(id, _)| *id));
        for id in ids.filter(|id| name.written_at_ms > taken_at_ms && !is_known(&image, *id)) {
            leaders.insert(id, BrokerId(name.broker_id));
        }
    }
    let mut names = Vec::new();
    for (topic_id, leader) in leaders {
        let name = format!("unnamed-{topic_id}");
        let first = PartitionAssignment { replicas: vec![leader], ..Default::default() };
        let assignment = TopicAssignment { topic_id, partitions: vec![first] };
        nodes.insert(TopicAssignment::path(&name), text(assignment.encode()));
        nodes.insert(TopicAssignment::partitions_path(&name), String::new());
        add_state(nodes, &name, 0);
        let configs = ConfigOverrides::new([("cleanup.policy".to_owned(), String::new())].into());
        nodes.insert(ConfigOverrides::path(ConfigKind::Topics, &name), text(configs.encode()));
        names.push(name);
    }
    names
}

fn add_state(nodes: &mut Nodes, topic: &str, partition: i32) {
    nodes.insert(PartitionState::partition_path(topic, partition), String::new());
    nodes.insert(PartitionState::path(topic, partition), text(PartitionState::default().encode()));
}

/// Gives topics the partitions that were added after the backup of the tree. Otherwise their
/// objects would be taken for those of the next partitions that are added.
pub(super) fn add_partitions<'a>(
    nodes: &mut Nodes,
    backed_up: impl Iterator<Item = &'a PartitionKey>,
) {
    let mut last = HashMap::new();
    for key in backed_up {
        let known = last.entry(key.topic_id).or_insert(key.partition);
        *known = key.partition.max(*known);
    }
    for topic in image_of(nodes).topics.values() {
        let path = TopicAssignment::path(&topic.name);
        let found = nodes.get(&path).and_then(|it| TopicAssignment::decode(it.as_bytes()).ok());
        let Some((mut assignment, &last)) = found.zip(last.get(&topic.id)) else { continue };
        let earlier = assignment.partitions.clone();
        // Each is placed like one of the earlier partitions.
        for (number, like) in (0..=last).zip(earlier.iter().cycle()).skip(earlier.len()) {
            let replicas = like.replicas.clone();
            assignment.partitions.push(PartitionAssignment { replicas, ..Default::default() });
            add_state(nodes, &topic.name, number);
        }
        if assignment.partitions.len() > earlier.len() {
            nodes.insert(path, text(assignment.encode()));
        }
    }
}

/// The partitions that had a leader after the backup of the tree, and are not in it.
pub(super) fn created_later(
    image: &MetadataImage,
    promises: &HashMap<PartitionKey, Promise>,
    taken_at_ms: i64,
) -> Vec<String> {
    let mut found = Vec::new();
    for (&PartitionKey { topic_id, partition }, promise) in promises {
        if !is_known(image, topic_id) && promise.round_at_ms > taken_at_ms {
            found.push(format!("ID {topic_id}, partition {partition}"));
        }
    }
    found.sort();
    found
}

/// Notes what the files of these brokers said. Returns that.
pub(super) fn add_settings(
    nodes: &mut Nodes,
    incarnation: u32,
    tails: &[Tail],
    brokers: &BTreeSet<i32>,
) -> BTreeSet<LostFile> {
    let mut newest = BTreeMap::new();
    // A restored cluster that has not backed up its tree has had no settings confirmed.
    for Tail { name, directory, .. } in
        tails.iter().filter(|tail| tail.directory.incarnation <= incarnation)
    {
        newest.extend(directory.settings.iter().map(|settings| (name.broker_id, settings)));
    }
    let mut restored = RestoredSettings::default();
    for &broker_id in brokers {
        // One that was down for long has no tail, and the others have decided about its records.
        let was_down = tails.iter().all(|tail| tail.name.broker_id != broker_id);
        let settings = newest.get(&broker_id).or(newest.values().next().filter(|_| was_down));
        restored.files.insert(LostFile { broker_id, settings: settings.copied().cloned() });
    }
    // The lost cluster may have been restored itself, and never have had its settings confirmed.
    let earlier = nodes.remove(RestoredSettings::PATH).unwrap_or_default();
    if let Ok(RestoredSettings { mut files, settled }) =
        RestoredSettings::decode(earlier.as_bytes())
    {
        files.retain(|file| !settled.contains(&file.broker_id));
        restored.files.append(&mut files);
    }
    if !restored.files.is_empty() {
        nodes.insert(RestoredSettings::PATH.to_owned(), text(restored.encode()));
    }
    restored.files
}
