//! Prepares the logins of SASL listeners at startup, and runs their background work.

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::wall_time_ms;
use ottla_common::net::is_loopback_host;
use ottla_common::scram::{ScramCredential, ScramMechanism};
use ottla_common::security_protocol::SecurityProtocol;
use ottla_common::shutdown::Shutdown;
use ottla_metadata::config::listeners::protocol_of;
use ottla_metadata::config::{BrokerConfig, InitialCredential, InitialUser, MechanismKind};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::error::Error;
use crate::handlers::shared::context::Parts;
use crate::security::jwt::fallback_warning;
use crate::security::membership_warnings::{self, MembershipWatch};

/// How long a connection can stay open after its credential is gone.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Fails if the settings for an OAuth provider are wrong, or an initial user cannot be created.
pub(crate) async fn start(parts: &Arc<Parts>, background: &Shutdown) -> Result<(), Error> {
    for provider in parts.logins.authenticator.providers() {
        provider.start(&parts.problems).await.map_err(Error::Config)?;
        background.spawn(provider.clone().keep_fresh(parts.problems.clone(), background.clone()));
    }
    parts.logins.authenticator.publish_lack_of_keys();
    warn_of_open_tree(parts);
    super::kerberos::warnings(&parts.config).iter().for_each(|warning| warn!("{warning}"));
    exposed_secrets(&parts.config).iter().for_each(|warning| warn!("{warning}"));
    let providers = parts.config.sasl.listeners.values().filter_map(|listener| listener.oauth());
    providers.filter_map(fallback_warning).for_each(|warning| warn!("{warning}"));
    create_initial_users(parts).await?;
    background.spawn(review_sessions(parts.clone(), background.clone()));
    if parts.authorizer.is_some() {
        background.spawn(watch_memberships(parts.clone(), background.clone()));
    }
    if parts.config.sasl.tokens.secret_key.is_some() {
        background.spawn(delete_expired_tokens(parts.clone(), background.clone()));
    }
    Ok(())
}

/// Logins and ACLs are only as safe as the coordinator's znodes, which hold them and the
/// inter-broker secret.
fn warn_of_open_tree(parts: &Parts) {
    let restricts = parts.authorizer.is_some() || !parts.config.sasl.listeners.is_empty();
    let has_identity = parts.admin.coordinator_login().has_identity();
    if restricts && !(has_identity && parts.config.access.coordinator_set_acl) {
        warn!(
            "this broker uses authentication or ACLs, but sets no ACLs on its znodes: any client \
             of the coordinators may be able to change users and ACLs, and to act as a broker. Set \
             coordinator.user and coordinator.password, and leave coordinator.set.acl on"
        );
    }
}

/// A warning for each mechanism that lets other machines send passwords or tokens unencrypted.
fn exposed_secrets(config: &BrokerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for endpoint in &config.listeners {
        let name = &endpoint.listener;
        let Some(listener) = config.sasl.listeners.get(name) else { continue };
        if protocol_of(endpoint) == SecurityProtocol::SaslSsl || is_loopback_host(&endpoint.host) {
            continue;
        }
        let kinds = listener.mechanisms.iter().map(|mechanism| &mechanism.kind);
        let kinds = kinds.filter(|kind| !matches!(kind, MechanismKind::Gssapi(_)));
        warnings.extend(kinds.filter(|kind| !matches!(kind, MechanismKind::Scram(_))).map(
            |kind| {
                format!(
                    "the listener {name} offers {} to other machines without TLS, so anyone on the \
                 network can read the clients' credentials. Use SASL_SSL",
                    kind.name()
                )
            },
        ));
    }
    warnings
}

/// Creates the users in `sasl.scram.initial.users`. While the cluster has any SCRAM user, the list
/// is ignored: a restart resets no password, and brings a deleted user back only if no other is
/// left.
async fn create_initial_users(parts: &Parts) -> Result<(), Error> {
    let image = parts.image.load();
    let is_credential = |key: &String| ScramMechanism::from_name(key).is_some();
    if image.users().any(|(_, configs)| configs.keys().any(is_credential)) {
        return Ok(());
    }
    for InitialUser { name, mechanism, credential } in &parts.config.sasl.initial_users {
        let credential = match credential {
            InitialCredential::Stored(credential) => credential.clone(),
            InitialCredential::Password { password, iterations } => {
                ScramCredential::from_password(*mechanism, password.expose(), *iterations)
                    .map_err(|error| Error::Random(error.to_string()))?
            }
        };
        let created = parts.admin.alter_scram_credential(name, *mechanism, Some(&credential)).await;
        created.map_err(|error| Error::Coordinator(format!("cannot create {name:?}: {error}")))?;
    }
    Ok(())
}

/// Closes connections whose credential is gone, or that take too long to log in. Notices when the
/// keys of an OAuth provider arrive.
async fn review_sessions(parts: Arc<Parts>, shutdown: Shutdown) {
    loop {
        if shutdown.run_until_stopped(sleep(REVIEW_INTERVAL)).await.is_none() {
            return;
        }
        parts.logins.review(&parts.image);
        parts.logins.authenticator.publish_lack_of_keys();
    }
}

/// Reports the ACLs for groups that a configured claim puts into effect, and from then on those for
/// groups and roles that are not enforced.
async fn watch_memberships(parts: Arc<Parts>, shutdown: Shutdown) {
    if parts.config.sasl.reads_groups() {
        let acls = membership_warnings::group_acls(&parts.image.load());
        info!(acls, "ACLs for groups apply to clients that authenticate with OAuth tokens");
        let warnings = membership_warnings::listeners_without_groups(&parts.config.sasl);
        warnings.iter().for_each(|warning| warn!("{warning}"));
    }
    let mut watch = MembershipWatch::default();
    loop {
        if shutdown.run_until_stopped(sleep(REVIEW_INTERVAL)).await.is_none() {
            return;
        }
        watch.update(&parts.image.load(), &parts.problems);
    }
}

/// Runs on every broker, but only the current controller deletes.
async fn delete_expired_tokens(parts: Arc<Parts>, shutdown: Shutdown) {
    let interval = Duration::from_millis(parts.config.sasl.tokens.expiry_check_interval_ms);
    let deleting = async {
        loop {
            sleep(interval).await;
            if parts.image.load().controller == Some(parts.broker_id)
                && parts.replicas.logs().clock().is_trusted()
                && let Err(error) = parts.admin.delete_expired_tokens(wall_time_ms()).await
            {
                warn!(%error, "cannot delete expired delegation tokens");
            }
        }
    };
    shutdown.run_until_stopped(deleting).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_without_tls_beyond_loopback_draws_a_warning() {
        let jaas = format!("{} required user_a=a;", ottla_common::jaas::PLAIN_MODULE);
        let warnings = |host: &str| {
            let listeners = format!("PLAINTEXT://:1,SASL_PLAINTEXT://{host}:2");
            let config = BrokerConfig::from_properties([
                ("node.id", "1"),
                ("log.dirs", "/data"),
                ("listeners", &listeners),
                ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
                ("listener.name.sasl_plaintext.plain.sasl.jaas.config", &jaas),
            ]);
            exposed_secrets(&config.unwrap()).len()
        };
        assert_eq!([warnings(""), warnings("192.0.2.1"), warnings("127.0.0.1")], [1, 1, 0]);
    }
}
