//! A phase of the start: connects to the coordinator, makes sure that no other process has
//! this broker's ID, and agrees with the other brokers on the cluster ID and the secret.

use std::time::Duration;

use ottla_common::cluster_tree::{BucketOwner, ClusterId, InterBrokerSecret, PARENT_PATHS, access};
use ottla_common::coordination::client::{Client, ClientConfig, CoordinationClientError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::{CoordinationError, CreateMode};
use ottla_common::types::Uuid;
use ottla_metadata::config::broker::BrokerConfig;
use ottla_metadata::previous_registration::{IdHolder, PreviousRegistration};
use ottla_storage::dir::lock_files;

use super::waiting::CoordinatorWait;
use super::{adoption, ensemble_members, live};
use crate::error::Error;

/// What a broker learns from the coordinator before it opens its logs.
pub(crate) struct ClusterFacts {
    pub cluster_id: Uuid,
    /// The broker's configs with the dynamic ones, which no image shows yet.
    pub stored_config: BrokerConfig,
}

pub(crate) async fn meet_cluster(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
) -> Result<ClusterFacts, Error> {
    let client = coordinator.client;
    coordinator.until_answered(async || client.connected().await).await?;
    adoption::refuse_unfinished(config, coordinator).await?;
    refuse_restoring(coordinator).await?;
    refuse_taken_id(config, coordinator).await?;
    let cluster_id = coordinator.until_answered(async || agree_on_cluster(client).await).await?;
    coordinator.until_answered(async || ensure_secret(client).await).await?;
    let stored_config =
        coordinator.until_answered(async || live::stored(config, client).await).await?;
    Ok(ClusterFacts { cluster_id, stored_config })
}

/// A broker would take the half of a tree that a restore has written for the whole.
async fn refuse_restoring(coordinator: &CoordinatorWait<'_>) -> Result<(), Error> {
    let read = async || coordinator.client.get(BucketOwner::PATH).await;
    let found = coordinator.until_answered(read).await?;
    match found.and_then(|(data, _)| BucketOwner::decode(&data).ok()) {
        Some(owner) if owner.is_restoring => Err(Error::Config(
            "\"ottla bucket restore\" has not finished; wait for it, or run it again".to_owned(),
        )),
        _ => Ok(()),
    }
}

/// A client with the addresses, login and ACLs of a broker, for commands that write its znodes.
pub fn tool_client(config: &BrokerConfig) -> Result<Client, Error> {
    client(config)
}

/// Deletes the registration of an earlier process instead of waiting for its session to expire.
/// The caller holds the locks of the log directories, so a process that used them is dead.
pub(crate) async fn end_previous_registration(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
) -> Result<(), Error> {
    let previous = previous_registration(config, coordinator.client);
    let other = coordinator.until_answered(async || previous.end().await).await?;
    other.map_or(Ok(()), |holder| Err(id_in_use(&holder)))
}

pub(super) fn login(config: &BrokerConfig) -> Result<CoordinatorLogin, Error> {
    let get = |key: &str| Some(config.access.coordinator_login.get(key)?.expose().to_owned());
    CoordinatorLogin::from_properties(&get).map_err(Error::Config)
}

pub(crate) fn client(config: &BrokerConfig) -> Result<Client, Error> {
    let login = login(config)?;
    let sets_acls = login.has_identity() && config.access.coordinator_set_acl;
    let addresses = config.coordinator.addresses.clone();
    let name = format!("broker {}", config.broker_id);
    let client = Client::start(ClientConfig {
        login,
        node_acl: sets_acls.then_some(access::node_acl),
        session_timeout_ms: config.coordinator.session_timeout_ms,
        ..ClientConfig::new(addresses, &name)
    });
    client.set_members(ensemble_members::remembered(config));
    Ok(client)
}

pub(crate) fn previous_registration(
    config: &BrokerConfig,
    client: &Client,
) -> PreviousRegistration {
    PreviousRegistration {
        client: client.clone(),
        broker_id: config.broker_id,
        lock_files: lock_files::names(&config.log_dirs),
    }
}

/// Fails if another process is registered under this broker's ID and its session does not expire.
/// Runs before the logs are opened, because recovering a copy of a live broker's folder may take
/// long.
pub(crate) async fn refuse_taken_id(
    config: &BrokerConfig,
    coordinator: &CoordinatorWait<'_>,
) -> Result<(), Error> {
    // The session of a dead process expires after its timeout. Another half covers a coordinator
    // that is slow to notice.
    let timeout = Duration::from_millis(u64::from(config.coordinator.session_timeout_ms) * 3 / 2);
    let previous = previous_registration(config, coordinator.client);
    let wait = async || previous.wait_for_others(timeout).await;
    let other = coordinator.until_answered(wait).await?;
    other.map_or(Ok(()), |holder| Err(id_in_use(&holder)))
}

fn id_in_use(holder: &IdHolder) -> Error {
    Error::IdInUse(format!(
        "{holder}, which is alive. Stop that process, or give this broker another node.id and \
         empty log directories. If this is a copy of that broker's directory, do not start it"
    ))
}

/// Sets the ACLs of the cluster's znodes, and creates the parent nodes and the cluster ID unless
/// another broker has.
async fn agree_on_cluster(client: &Client) -> Result<Uuid, CoordinationClientError> {
    access::protect(client).await?;
    for path in PARENT_PATHS {
        client.ensure(path).await?;
    }
    let proposed = Uuid::random().map_err(|error| CoordinationError::BadArguments {
        reason: format!("cannot generate a cluster ID: {error}"),
    })?;
    loop {
        if let Some((data, _)) = client.get(ClusterId::PATH).await? {
            let held = ClusterId::decode(&data).ok().and_then(|cluster| cluster.id.parse().ok());
            return held.ok_or_else(|| {
                let reason = format!("{} does not hold a valid cluster ID", ClusterId::PATH);
                CoordinationError::BadArguments { reason }.into()
            });
        }
        let value = ClusterId::new(proposed.to_string()).encode();
        match client.create(ClusterId::PATH, value, CreateMode::Persistent).await {
            Ok(_) | Err(CoordinationClientError::Unknown) => {}
            Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Creates the secret that the brokers authenticate each other with, unless it exists. They read it
/// from their images.
async fn ensure_secret(client: &Client) -> Result<(), CoordinationClientError> {
    let unusable =
        |reason: String| CoordinationClientError::from(CoordinationError::BadArguments { reason });
    let proposed = InterBrokerSecret::random()
        .map_err(|error| unusable(format!("cannot generate a secret: {error}")))?;
    let path = InterBrokerSecret::PATH;
    loop {
        if let Some((data, _)) = client.get(path).await? {
            let held = InterBrokerSecret::decode(&data);
            return held.map(drop).map_err(|error| unusable(format!("{path}: {error}")));
        }
        let value = proposed.encode();
        match client.create(path, value, CreateMode::Persistent).await {
            Ok(_) | Err(CoordinationClientError::Unknown) => {}
            Err(CoordinationClientError::Refused(CoordinationError::NodeExists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
}
