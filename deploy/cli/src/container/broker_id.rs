//! Finds the ID of a broker whose settings have none, as Kafka does with ZooKeeper: that of its log
//! directories, or else a new one from a counter in the coordinators.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ottla_common::cluster_tree::{BrokerDirectories, BrokerRegistration, TopicAssignment, access};
use ottla_common::config::Settings;
use ottla_common::coordination::client::{Client, ClientConfig, CoordinationClientError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::shutdown::signalled;
use ottla_common::types::BrokerId;
use ottla_metadata::config::broker::BrokerConfig;

use crate::context::block_on;

/// Each change of its version gives one ID. Kafka counts at the same znode. Its data is empty, or
/// the path in `zookeeper.connect` of the brokers that have taken an ID.
const COUNTER: &str = "/brokers/seqid";

const PAUSE: Duration = Duration::from_secs(1);

/// New IDs are above `reserved_max`. Waits for the coordinators without a limit; `None` if a signal
/// has ended that.
pub(super) fn find(
    config: &BrokerConfig,
    reserved_max: i32,
    path: &str,
) -> anyhow::Result<Option<String>> {
    if let Some(id) = stored(&config.log_dirs)? {
        return Ok(Some(id));
    }
    let mut id = None;
    block_on(async {
        tokio::select! {
            signal = signalled() => signal?,
            new = generate(config, reserved_max, path) => id = Some(new?.0.to_string()),
        }
        Ok(())
    })?;
    Ok(id)
}

/// Fails if there may be logs but no ID: under a new one, the broker would take them for the
/// replicas of another broker, and never serve them.
fn stored(log_dirs: &[PathBuf]) -> anyhow::Result<Option<String>> {
    let files = log_dirs.iter().map(|dir| dir.join("meta.properties"));
    for file in files.filter(|file| file.exists()) {
        let mut stored = Settings::new();
        stored.add_file(&file)?;
        if let Some(id) = stored.get("node.id").or(stored.get("broker.id")) {
            return Ok(Some(id.value.clone()));
        }
    }
    for dir in log_dirs {
        let name = dir.display();
        ensure!(
            !has_logs(dir).with_context(|| format!("cannot look for a broker ID in {name}"))?,
            "{name} holds logs, but no meta.properties says whose they are; set KAFKA_BROKER_ID \
             to the ID that this broker had"
        );
    }
    Ok(None)
}

fn has_logs(dir: &Path) -> std::io::Result<bool> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        if entry?.path().join("partition.metadata").exists() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn generate(
    config: &BrokerConfig,
    reserved_max: i32,
    path: &str,
) -> anyhow::Result<BrokerId> {
    let get = |key: &str| Some(config.access.coordinator_login.get(key)?.expose().to_owned());
    let login = CoordinatorLogin::from_properties(&get).map_err(anyhow::Error::msg)?;
    let sets_acls = login.has_identity() && config.access.coordinator_set_acl;
    let client = Client::start(ClientConfig {
        login,
        node_acl: sets_acls.then_some(access::node_acl),
        ..ClientConfig::new(config.coordinator.addresses.clone(), "a broker without an ID")
    });
    loop {
        match next_free(&client, reserved_max, path).await {
            Ok(NextId::Free(id)) => {
                client.close().await;
                eprintln!("this broker has no KAFKA_BROKER_ID, and takes the new ID {}", id.0);
                return Ok(id);
            }
            Ok(NextId::Taken)
            | Err(CoordinationClientError::Refused(CoordinationError::BadVersion { .. })) => {}
            Ok(NextId::OtherPath(other)) => bail!(
                "zookeeper.connect has the path {path:?}, but the brokers of these coordinators \
                 have {other:?}. Coordinators hold one cluster: give each cluster its own. If it \
                 is the same cluster, use that path, or run \"zkCli.sh set {COUNTER} {path}\""
            ),
            Err(error @ CoordinationClientError::Refused(CoordinationError::NoAuth { .. })) => {
                return Err(error).context("cannot generate an ID; set KAFKA_BROKER_ID");
            }
            Err(error) => {
                let reasons = client.connect_errors().map(|reasons| format!(": {reasons}"));
                eprintln!("waiting for a broker ID: {error}{}", reasons.unwrap_or_default());
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

enum NextId {
    Free(BrokerId),
    Taken,
    /// In ZooKeeper, this broker would belong to another cluster than those that have IDs.
    OtherPath(String),
}

/// An unknown outcome only skips an ID.
async fn next_free(
    client: &Client,
    reserved_max: i32,
    path: &str,
) -> Result<NextId, CoordinationClientError> {
    if client.exists(COUNTER).await?.is_none() {
        client.ensure("/brokers").await?;
        client.ensure(COUNTER).await?;
    }
    let Some((stored, stat)) = client.get(COUNTER).await? else { return Ok(NextId::Taken) };
    if !stored.is_empty() && stored != path.as_bytes() {
        return Ok(NextId::OtherPath(String::from_utf8_lossy(&stored).into_owned()));
    }
    let count = client.set(COUNTER, path.as_bytes().to_vec(), Some(stat.version)).await?.version;
    let id = BrokerId(reserved_max.saturating_add(count));
    Ok(if is_taken(client, id).await? { NextId::Taken } else { NextId::Free(id) })
}

/// Whether a broker has this ID, even one that is down. The counter knows neither the IDs that were
/// set by hand nor those of an adopted cluster.
async fn is_taken(client: &Client, id: BrokerId) -> Result<bool, CoordinationClientError> {
    for path in [BrokerRegistration::path(id), BrokerDirectories::path(id)] {
        if client.exists(&path).await?.is_some() {
            return Ok(true);
        }
    }
    // Only the topics name an adopted broker that has not started since.
    if client.exists(TopicAssignment::PARENT).await?.is_none() {
        return Ok(false);
    }
    for topic in client.children(TopicAssignment::PARENT).await? {
        let found = client.get(&TopicAssignment::path(&topic)).await?;
        let assignment = found.and_then(|(data, _)| TopicAssignment::decode(&data).ok());
        let partitions = assignment.map(|it| it.partitions).unwrap_or_default();
        if partitions.iter().any(|partition| partition.replicas.contains(&id)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_never_get_a_new_id() {
        let volume = tempfile::tempdir().unwrap();
        let dirs = [volume.path().join("missing"), volume.path().to_owned()];
        std::fs::create_dir(volume.path().join("orders-0")).unwrap();
        assert_eq!(stored(&dirs).unwrap(), None);
        std::fs::write(volume.path().join("orders-0/partition.metadata"), "").unwrap();
        assert!(stored(&dirs).unwrap_err().to_string().contains("set KAFKA_BROKER_ID"));
        std::fs::write(volume.path().join("meta.properties"), "node.id=7\n").unwrap();
        assert_eq!(stored(&dirs).unwrap().as_deref(), Some("7"));
    }
}
