//! A node of the cluster on this machine: its `server.properties`, and who owns its folders.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use ottla_common::config::Settings;
use ottla_common::platform::FileLock;
use ottla_common::types::Uuid;
use ottla_storage::dir::ownership::{ADOPTION_FILE, was_used};
use ottla_storage::disk::files::FileSystem;
use ottla_storage::formats::meta_properties::{self, ADOPTED_VERSION, MetaProperties};

use crate::folders::survey::METADATA_FOLDER;
use crate::folders::{read_text, replace};

pub(crate) const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";

const NOTE: &str = "version: 1\nOttla has adopted this directory. \"ottla adopt --back\" returns \
    it to Kafka.\n";

#[derive(Clone, Debug)]
pub struct KafkaNode {
    pub settings: Settings,
    pub id: i32,
    pub cluster_id: String,
    /// Empty for a controller that is no broker.
    pub log_dirs: Vec<PathBuf>,
    /// The directory with KRaft's metadata; `None` in ZooKeeper mode.
    pub metadata_dir: Option<PathBuf>,
    pub is_controller: bool,
}

/// Keeps Kafka, a broker and other runs out of directories.
#[derive(Debug)]
pub(crate) struct DirectoryLocks {
    _locks: Vec<FileLock>,
}

impl KafkaNode {
    /// `overrides` are `KEY=VALUE`.
    pub fn read(file: &Path, overrides: &[String]) -> anyhow::Result<Self> {
        let mut settings = Settings::new();
        settings.add_file(file)?;
        overrides.iter().try_for_each(|text| settings.add_flag("--override", text))?;
        Self::of(settings).with_context(|| file.display().to_string())
    }

    pub(crate) fn of(settings: Settings) -> anyhow::Result<Self> {
        let roles = settings.list("process.roles", "");
        let has_role = |role: &str| roles.iter().any(|it| it.eq_ignore_ascii_case(role));
        let dirs = settings.list("log.dirs", &settings.text("log.dir", ""));
        let mut log_dirs: Vec<PathBuf> = dirs.into_iter().map(PathBuf::from).collect();
        let own_dir = settings.list("metadata.log.dir", "").first().map(PathBuf::from);
        let metadata_dir = own_dir.or(log_dirs.first().cloned()).filter(|_| !roles.is_empty());
        if !roles.is_empty() && !has_role("broker") {
            log_dirs.clear();
        }
        let (id, cluster_id, is_controller) = (-1, String::new(), has_role("controller"));
        let mut node = Self { settings, id, cluster_id, log_dirs, metadata_dir, is_controller };
        let owners = node.dirs().into_iter().map(|dir| {
            let MetaProperties { broker_id, cluster_id, .. } = properties(dir)?;
            let owner = broker_id.map(|id| id.0).zip(cluster_id);
            owner.with_context(|| format!("{} names no node or no cluster", dir.display()))
        });
        let mut owners = owners.collect::<anyhow::Result<BTreeSet<_>>>()?;
        ensure!(owners.len() <= 1, "its directories belong to different nodes: {owners:?}");
        (node.id, node.cluster_id) = owners.pop_first().context("it does not set log.dirs")?;
        let named = node.settings.text("node.id", &node.settings.text("broker.id", "-1"));
        ensure!(
            ["-1", &node.id.to_string()].contains(&named.trim()),
            "it is the file of node {named}, but its directories belong to node {}",
            node.id
        );
        Ok(node)
    }

    pub fn is_broker(&self) -> bool {
        !self.log_dirs.is_empty()
    }

    /// All of them. That of the metadata is the last: Kafka does not start without it.
    pub(crate) fn dirs(&self) -> Vec<&Path> {
        let others = self.log_dirs.iter().filter(|dir| Some(*dir) != self.metadata_dir.as_ref());
        others.chain(&self.metadata_dir).map(PathBuf::as_path).collect()
    }

    pub(crate) fn metadata_folder(&self) -> Option<PathBuf> {
        self.metadata_dir.as_ref().map(|dir| dir.join(METADATA_FOLDER))
    }

    /// The voters of a static quorum.
    pub(crate) fn static_voters(&self) -> anyhow::Result<BTreeSet<i32>> {
        let voters = self.settings.list("controller.quorum.voters", "");
        let id = |voter: &String| {
            let id = voter.split_once('@').and_then(|(id, _)| id.trim().parse().ok());
            id.with_context(|| format!("controller.quorum.voters: {voter:?} is not ID@HOST:PORT"))
        };
        voters.iter().map(id).collect()
    }

    /// Whether one of Ottla's brokers has run on it.
    pub(crate) fn was_used(&self) -> bool {
        self.log_dirs.iter().any(|dir| was_used(&FileSystem::real(), dir))
    }

    /// Whether any part of it is not Kafka's.
    pub(crate) fn is_taken(&self) -> anyhow::Result<bool> {
        let line = format!("version={ADOPTED_VERSION}");
        let mut is_taken = self.was_used();
        for dir in self.dirs() {
            let text = read_text(&dir.join(meta_properties::FILE))?.unwrap_or_default();
            is_taken |= text.lines().any(|it| it == line);
        }
        Ok(is_taken)
    }

    pub(crate) fn lock(&self) -> anyhow::Result<DirectoryLocks> {
        let mut locks = Vec::new();
        for dir in self.dirs() {
            let (path, owner) = (dir.join(".lock"), dir.metadata()?.uid());
            ensure!(
                owner == 0 || !rustix::process::geteuid().is_root(),
                "{} belongs to the user {owner}; run this as that user, or the broker cannot open \
                 the new files",
                dir.display()
            );
            let file = File::options().create(true).truncate(false).write(true).open(&path);
            let file = file.with_context(|| format!("cannot open {}", path.display()))?;
            match FileLock::take(file.into()) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    let (id, path) = (self.id, path.display());
                    bail!("node {id} is running ({path} is locked); stop it first")
                }
                lock => {
                    locks.push(lock.with_context(|| format!("cannot lock {}", path.display()))?)
                }
            }
        }
        Ok(DirectoryLocks { _locks: locks })
    }

    /// From here on Kafka refuses to start.
    pub(crate) fn lock_kafka_out(&self) -> anyhow::Result<()> {
        let comment = "Adopted by Ottla. \"ottla adopt --back\" returns this directory to Kafka.";
        let mut dirs = self.dirs().into_iter().rev();
        dirs.try_for_each(|dir| self.write_properties(dir, comment, ADOPTED_VERSION))
    }

    pub(crate) fn let_ottla_in(&self) -> anyhow::Result<()> {
        self.log_dirs.iter().try_for_each(|dir| replace(&dir.join(ADOPTION_FILE), NOTE.as_bytes()))
    }

    pub(crate) fn let_kafka_in(&self) -> anyhow::Result<()> {
        // A broker takes a file without a comment for its own.
        let comment = "Returned to Kafka by Ottla.";
        let version = if self.metadata_dir.is_some() { "1" } else { "0" };
        self.dirs().into_iter().try_for_each(|dir| self.write_properties(dir, comment, version))
    }

    fn write_properties(&self, dir: &Path, comment: &str, version: &str) -> anyhow::Result<()> {
        // Without an ID for the directory, a broker would write the file again.
        let directory_id = properties(dir)?.directory_id.map_or_else(Uuid::random, Ok)?;
        let id_key = if version == "0" { "broker.id" } else { "node.id" };
        let Self { id, cluster_id, .. } = self;
        let text = format!(
            "# {comment}\ncluster.id={cluster_id}\ndirectory.id={directory_id}\n{id_key}={id}\n\
             version={version}\n"
        );
        replace(&dir.join(meta_properties::FILE), text.as_bytes())
    }
}

pub(crate) fn properties(dir: &Path) -> anyhow::Result<MetaProperties> {
    MetaProperties::read(&FileSystem::real(), dir)?.with_context(|| {
        format!("{} has no meta.properties; is this the node's machine?", dir.display())
    })
}

/// The cluster of these nodes, and whether it uses KRaft.
pub(crate) fn common_cluster(nodes: &[KafkaNode]) -> anyhow::Result<(&str, bool)> {
    let kinds = nodes.iter().map(|node| (node.cluster_id.as_str(), node.metadata_dir.is_some()));
    let kinds: BTreeSet<_> = kinds.collect();
    ensure!(
        kinds.len() <= 1,
        "the files are of different clusters, or of KRaft and ZooKeeper mode"
    );
    let ids: BTreeSet<i32> = nodes.iter().map(|node| node.id).collect();
    ensure!(ids.len() == nodes.len(), "two of the files are of the same node");
    kinds.first().copied().context("name the server.properties of a node")
}
