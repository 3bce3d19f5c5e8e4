//! Maintains the record of this broker's log directories in the tree, `/brokers/directories/<id>`:
//! their IDs and a lower bound of each one's generation. At the next start, it shows whether a
//! directory is missing or was replaced by an older copy (see [`resignation`](super::resignation)).
//!
//! The tree is the coordinator's ZooKeeper-like store. A generation is a counter in a file of the
//! directory, so a restored copy has a lower one than the tree.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::cluster_tree::BrokerDirectories;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::CreateMode;
use ottla_common::shutdown::Shutdown;
use ottla_common::types::{BrokerId, Uuid};
use ottla_storage::log_manager::LogManager;
use tracing::debug;

/// How often generations advance. Copies of a running broker's directory are detected if they are
/// older than this. Each round costs a small write to every directory, and a write to the tree of
/// which all brokers are notified.
const INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct DirectoryRecord {
    pub client: Client,
    pub broker_id: BrokerId,
    pub logs: Arc<LogManager>,
}

impl DirectoryRecord {
    /// Advances the generations of all directories: first in their files, then in the tree, so that
    /// a directory is never behind its record. Call it before the broker registers.
    pub async fn advance(&self) -> Result<(), CoordinationClientError> {
        let path = BrokerDirectories::path(self.broker_id);
        let found = self.client.get(&path).await?;
        let known = found.as_ref().and_then(|(data, _)| BrokerDirectories::decode(data).ok());
        let known = known.unwrap_or_default();
        let (logs, before) = (self.logs.clone(), known.generations.clone());
        let advanced = tokio::task::spawn_blocking(move || logs.advance_generations(&before));
        let mut generations = advanced.await.unwrap_or(known.generations);
        let mut directories: BTreeSet<Uuid> = self.logs.dirs().iter().map(|dir| dir.id()).collect();
        if self.logs.lacks_directory() {
            // Which directory is missing is unknown until it can be read again.
            directories.extend(known.directories);
        }
        generations.retain(|id, _| directories.contains(id));
        let value = BrokerDirectories::new(directories, generations).encode();
        match found {
            Some(_) => self.client.set(&path, value, None).await.map(drop),
            None => self.client.create(&path, value, CreateMode::Persistent).await.map(drop),
        }
    }

    /// Advances the generations periodically until shutdown.
    pub async fn run(self, shutdown: Shutdown) {
        loop {
            tokio::select! {
                () = shutdown.stopped() => return,
                () = tokio::time::sleep(INTERVAL) => {}
            }
            let advanced = tokio::select! {
                () = shutdown.stopped() => return,
                advanced = self.advance() => advanced,
            };
            if let Err(error) = advanced {
                debug!(%error, "the generations of the log directories are not on record yet");
            }
        }
    }
}
