//! Keeps the way back from handing Kafka outdated metadata or logs. A broker of Ottla would notice
//! them and delete nothing. Kafka trusts what it is given: it drops the logs of topics that the
//! metadata lacks, applies default retention, and truncates replicas to an outdated leader.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use ottla_common::cluster_tree::{
    AdoptionPhase, BrokerDirectories, ConfigKind, ConfigOverrides, RESTORED_PATH, TreePath,
};
use ottla_common::types::BrokerId;

use crate::cluster::Cluster;
use crate::findings::Findings;
use crate::folders::read_text;
use crate::node::{KafkaNode, properties};
use crate::state::RETURNED;
use crate::tree::{EXCHANGE, TreeCopy};

/// Finds the signs that the tree has lost something.
pub(crate) fn check_tree(tree: &TreeCopy, cluster: &Cluster, findings: &mut Findings) {
    let tiered = tree.znodes.iter().filter_map(|(path, data)| {
        let name = path.strip_prefix("/config/topics/")?;
        let config = ottla_common::cluster_tree::ConfigOverrides::decode(data).ok()?.config;
        ottla_metadata::config::dynamic::is_tiered(&config).then(|| name.to_owned())
    });
    findings.problem_of(
        "these topics are tiered, and Kafka cannot read Ottla's bucket",
        &tiered.collect::<Vec<_>>(),
        "Start the brokers, and set remote.storage.enable=false and \
         remote.log.download.on.disable=true for them",
    );
    if tree.znodes.contains_key(RESTORED_PATH) {
        findings.problem(format!(
            "the coordinators were restored from a backup, and Kafka deletes the logs of topics \
             that they lack. Start the brokers, check that all topics and their configs are there, \
             and only then delete the znode {RESTORED_PATH}"
        ));
    }
    let is_lost = |marker: &&String| match TreePath::parse(marker) {
        Some(TreePath::ConfigMarker { kind, name }) => {
            let has_owner = kind != ConfigKind::Topics || cluster.topics.contains_key(&name);
            has_owner && !cluster.configs.contains_key(&ConfigOverrides::path(kind, &name))
        }
        _ => false,
    };
    findings.problem_of(
        "the configs that belong to these znodes are missing",
        &tree.znodes.keys().filter(is_lost).cloned().collect::<Vec<_>>(),
        "Start the brokers and set the configs again. If you delete these znodes instead, the \
         default retention may delete records",
    );
}

/// Fails unless the node's folders are those that this tree was last used with.
pub(crate) fn check_node(
    tree: &TreeCopy,
    phase: AdoptionPhase,
    node: &KafkaNode,
) -> anyhow::Result<()> {
    let id = node.id;
    ensure!(
        !tree.znodes.contains_key(&format!("{EXCHANGE}/{RETURNED}{id}")),
        "these coordinators have given node {id} back already, so it was adopted again with \
         others; name those"
    );
    let path = BrokerDirectories::path(BrokerId(id));
    let known = tree.znodes.get(&path).map(|data| BrokerDirectories::decode(data)).transpose();
    let known = known.with_context(|| format!("cannot read the znode {path}"))?.unwrap_or_default();
    let mut dirs = BTreeMap::new();
    for dir in &node.log_dirs {
        dirs.extend(properties(dir)?.directory_id.map(|id| (id, dir)));
    }
    ensure!(
        known.directories.iter().all(|id| dirs.contains_key(id)),
        "broker {id} last ran with a directory that log.dirs lacks; add it. If it is lost, start \
         all brokers, wait until all replicas are in sync, and stop them"
    );
    for (directory_id, dir) in dirs {
        let held = match generation(dir)? {
            // A run that was interrupted has removed the file.
            None if phase == AdoptionPhase::Returned => continue,
            held => held.unwrap_or(0),
        };
        let recorded = known.generations.get(&directory_id).copied().unwrap_or(0);
        ensure!(
            held >= recorded,
            "{} is an older copy of broker {id}'s directory; put the newest back. If that is \
             lost, start all brokers, wait until all replicas are in sync, and stop them",
            dir.display()
        );
        // A broker writes the file first, and may have stopped before it wrote the znode.
        ensure!(
            held <= recorded.saturating_add(1),
            "{} is newer than the coordinators' metadata; name those that the brokers used last. \
             If these were restored from a backup, start and stop the brokers first",
            dir.display()
        );
    }
    Ok(())
}

/// The counter that a broker raises in each directory, and then in the tree. A damaged one is 0.
fn generation(dir: &Path) -> anyhow::Result<Option<i64>> {
    let number = |line: &str| line.strip_prefix("generation:")?.trim().parse().ok();
    let text = read_text(&dir.join("directory-generation"))?;
    Ok(text.map(|text| text.lines().find_map(number).unwrap_or(0)))
}
