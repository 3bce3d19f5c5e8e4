//! The secrets of a cluster, and the security settings made from them, as the text of properties
//! files for coordinators, brokers and clients.
//!
//! Addresses are left to the callers: `ottla secure init` and `ottla dev --secure`.

use std::path::Path;

use anyhow::{Context, ensure};
use ottla_common::config::{Secret, Settings};
use ottla_common::jaas::{SCRAM_MODULE, quoted};
use ottla_common::scram::{ITERATIONS_DEFAULT, ScramCredential, ScramMechanism};
use ottla_coordinator::tree::acl::digest_identity;

use super::folder::{CA_CERTIFICATE, SERVER_KEY_STORE};
use crate::secrets::generate;

pub(crate) const ADMIN: &str = "admin";

/// The brokers' user on the coordinators.
const BROKER: &str = "broker";

#[derive(Debug)]
pub(crate) struct ClusterSecrets {
    pub admin_password: Secret,
    /// Differs from `admin_password`: coordinators store only a fast hash of it.
    coordinator_admin_password: Secret,
    coordinator_broker_password: Secret,
    peer_key: Secret,
    delegation_token_key: Secret,
    http_token: Secret,
}

impl ClusterSecrets {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        Self::from_each(|_| Ok(generate()?))
    }

    /// Reads the text of [`to_properties`](Self::to_properties).
    pub(crate) fn from_settings(settings: &Settings) -> anyhow::Result<Self> {
        Self::from_each(|key| Ok(Secret::new(settings.required(key)?)))
    }

    fn from_each(secret: impl Fn(&str) -> anyhow::Result<Secret>) -> anyhow::Result<Self> {
        Ok(Self {
            admin_password: secret("admin.password")?,
            coordinator_admin_password: secret("coordinator.admin.password")?,
            coordinator_broker_password: secret("coordinator.broker.password")?,
            peer_key: secret("peer.key")?,
            delegation_token_key: secret("delegation.token.secret.key")?,
            http_token: secret("http.auth.token")?,
        })
    }

    pub(crate) fn to_properties(&self) -> String {
        let secrets = [
            ("admin.password", &self.admin_password),
            ("coordinator.admin.password", &self.coordinator_admin_password),
            ("coordinator.broker.password", &self.coordinator_broker_password),
            ("peer.key", &self.peer_key),
            ("delegation.token.secret.key", &self.delegation_token_key),
            ("http.auth.token", &self.http_token),
        ];
        secrets.map(|(key, secret)| format!("{key}={}\n", secret.expose())).concat()
    }

    /// For a coordinator whose certificates are in `dir`.
    pub(crate) fn coordinator(&self, dir: &Path) -> anyhow::Result<String> {
        let dir = path_value(dir)?;
        let digest = |user: &str, password: &Secret| {
            let identity = digest_identity(format!("{user}:{}", password.expose()).as_bytes());
            identity.map(|identity| identity.id).context("the password is not text")
        };
        Ok(format!(
            "# No plaintext port: clients connect with TLS and authenticate with a password.\n\
             listen=\n\
             tls.key.store={dir}/{SERVER_KEY_STORE}\n\
             tls.trust.store={dir}/{CA_CERTIFICATE}\n\
             tls.client.auth=none\n\
             auth.required=digest\n\
             auth.digests={}\n\
             super.digest={}\n\n\
             # Kafka's clients may start here. A broker authenticates them.\n\
             kafka.tls.client.auth=broker\n\n\
             # Members prove who they are with their certificates and with this key.\n\
             peer.tls=true\n\
             peer.key={}\n\n\
             # With http.listen, /metrics needs this bearer token.\n\
             http.auth.token={}\n",
            digest(BROKER, &self.coordinator_broker_password)?,
            digest(ADMIN, &self.coordinator_admin_password)?,
            self.peer_key.expose(),
            self.http_token.expose(),
        ))
    }

    /// For a broker with a listener `SASL_SSL` whose certificates are in `dir`.
    pub(crate) fn broker(&self, dir: &Path) -> anyhow::Result<String> {
        let dir = path_value(dir)?;
        // Creates the administrator, without whom nobody could log in to a new cluster. The file
        // gets a salted credential for each mechanism, not the password.
        let mut initial_users = Vec::new();
        for mechanism in ScramMechanism::ALL {
            let password = self.admin_password.expose();
            let credential =
                ScramCredential::from_password(mechanism, password, ITERATIONS_DEFAULT);
            let credential = credential?.encode();
            initial_users.push(format!("{}=[name={ADMIN},{credential}]", mechanism.name()));
        }
        Ok(format!(
            "# TLS, for clients and between brokers.\n\
             inter.broker.listener.name=SASL_SSL\n\
             ssl.keystore.type=PEM\n\
             ssl.keystore.location={dir}/{SERVER_KEY_STORE}\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={dir}/{CA_CERTIFICATE}\n\n\
             # Authentication. The initial users are created only while the cluster has no user.\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256\n\
             sasl.scram.initial.users={}\n\
             delegation.token.secret.key={}\n\n\
             # Everybody but the super users needs ACLs.\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:{ADMIN}\n\n\
             # The credentials for the coordinators.\n\
             {}\n\
             # With http.listen, /metrics needs this bearer token.\n\
             http.auth.token={}\n",
            initial_users.join(","),
            self.delegation_token_key.expose(),
            coordinator_login(&dir, BROKER, &self.coordinator_broker_password),
            self.http_token.expose(),
        ))
    }

    /// For `ottla` and Java clients, as the administrator. `dir` holds the CA certificate.
    pub(crate) fn client(&self, dir: &Path, addresses: &Addresses) -> anyhow::Result<String> {
        let dir = path_value(dir)?;
        Ok(format!(
            "# The administrator's credentials, for ottla, Kafka's tools and Java clients.\n\
             bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={dir}/{CA_CERTIFICATE}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config={SCRAM_MODULE} required username=\"{ADMIN}\" password={};\n\n\
             # Only for \"ottla coordinator\". Leave it out of the files of other users.\n\
             coordinator.connect={}\n\
             {}",
            addresses.brokers,
            quoted(self.admin_password.expose()),
            addresses.coordinators,
            coordinator_login(&dir, ADMIN, &self.coordinator_admin_password),
        ))
    }

    /// Like [`client`](Self::client), for librdkafka.
    pub(crate) fn kcat(&self, dir: &Path, addresses: &Addresses) -> anyhow::Result<String> {
        Ok(format!(
            "# The administrator's credentials, for kcat and other clients built on librdkafka.\n\
             bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.ca.location={}/{CA_CERTIFICATE}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.username={ADMIN}\n\
             sasl.password={}\n",
            addresses.brokers,
            path_value(dir)?,
            self.admin_password.expose(),
        ))
    }
}

/// Lists of `host:port`.
#[derive(Debug)]
pub(crate) struct Addresses {
    pub brokers: String,
    pub coordinators: String,
}

fn coordinator_login(dir: &str, user: &str, password: &Secret) -> String {
    format!(
        "coordinator.ssl.enable=true\n\
         coordinator.ssl.truststore.location={dir}/{CA_CERTIFICATE}\n\
         coordinator.user={user}\n\
         coordinator.password={}\n",
        password.expose()
    )
}

/// A path as the value of a property. Java and librdkafka escape differently, and lists are
/// separated by commas, so paths that need an escape are refused.
pub(crate) fn path_value(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().with_context(|| format!("{} is not UTF-8", path.display()))?;
    ensure!(
        !text.contains(|c: char| c.is_control() || matches!(c, '\\' | ',')),
        "{text:?} contains a comma, a backslash or a control character; choose another directory"
    );
    Ok(text.trim_end_matches('/').to_owned())
}

/// A path as one word of a shell's command line.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:+".contains(c)) {
        true => text,
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}
