//! Tries the steps of a start that depend on the settings: stores, keys, addresses and files. It
//! needs no coordinator, takes no port and writes nothing, so it can run beside the Kafka that the
//! broker is to replace. `ottla adopt` calls it through `serve`.

use std::io;
use std::path::Path;

use ottla_common::net::{self, SocketOptions};
use ottla_common::tls::{Acceptor, AcceptorOptions};
use ottla_metadata::config::{BrokerConfig, MechanismKind};
use rustix::fs::{Access, access};

use super::{coordination, listeners};
use crate::error::Error;
use crate::security::jwks::ProviderKeys;

/// Why a broker with this config would not start, or not become ready.
pub(crate) async fn problems(config: &BrokerConfig) -> Vec<String> {
    // The schema registry's TLS is among these.
    let of_tls = config.tls.iter().filter_map(|(name, tls)| {
        let loaded = match listeners::load_tls(name, tls) {
            Ok(loaded) => loaded,
            Err(error) => return Some(error),
        };
        let dials = *name == config.inter_broker_listener;
        let connector = dials.then(|| loaded.acceptor.connector(tls.checks_names))?;
        connector.err().map(|error| listeners::tls_error(name, &error))
    });
    let errors = of_tls.chain(coordination::login(config).err());
    let mut problems: Vec<String> = errors.map(|error: Error| error.to_string()).collect();
    if let (Some(_), Some(store)) = (&config.http_listen, &config.access.http_key_store)
        && let Err(error) = Acceptor::new(&AcceptorOptions::new(store.clone()))
    {
        problems.push(format!("TLS of http.listen: {error}"));
    }
    problems.extend(audit_problem(config));
    problems.extend(foreign_addresses(config).await);
    problems.extend(super::kerberos::problems(config).await);
    let mechanisms = config.sasl.listeners.values().flat_map(|listener| &listener.mechanisms);
    for mechanism in mechanisms.collect::<Vec<_>>() {
        if let MechanismKind::OauthBearer(oauth) = &mechanism.kind {
            problems.extend(ProviderKeys::new(oauth.clone()).load().await.err());
        }
    }
    problems
}

/// The file is opened only once the coordinators have answered, which may take long.
pub(super) fn audit_problem(config: &BrokerConfig) -> Option<String> {
    let file = config.authorization.audit_log_file.as_ref()?;
    // The broker creates its log directories, with the folders above them.
    let is_created = |folder: &Path| {
        !folder.exists() && config.log_dirs.iter().any(|dir| dir.starts_with(folder))
    };
    let error = check_writable(file).err().filter(|_| !file.parent().is_some_and(is_created))?;
    let file = file.display();
    Some(format!(
        "audit.log.file: cannot write to {file}: {error}; its directory must exist and be writable"
    ))
}

fn check_writable(file: &Path) -> io::Result<()> {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    let existing = if file.exists() { file } else { folder.unwrap_or(Path::new(".")) };
    Ok(access(existing, Access::WRITE_OK)?)
}

/// Binds each host with a free port, since Kafka may still have the real one.
async fn foreign_addresses(config: &BrokerConfig) -> Vec<String> {
    let mut problems = Vec::new();
    for endpoint in &config.listeners {
        let (name, host) = (&endpoint.listener, &endpoint.host);
        if !host.is_empty()
            && let Err(error) = SocketOptions::default().listen(host, 0).await
        {
            problems.push(format!("the listener {name} cannot listen on {host}: {error}"));
        }
    }
    for (key, address) in
        [("http.listen", &config.http_listen), ("schema.registry.listen", &config.registry.listen)]
    {
        let Some(address) = address else { continue };
        let parts = address.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        let Some((host, _)) = parts else {
            problems.push(format!("{key}: {address:?} is not host:port"));
            continue;
        };
        if let Err(error) = net::bind(&format!("{host}:0")).await {
            problems.push(format!("{key}: cannot {error}"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn problems_with(more: &[(&str, &str)]) -> String {
        let base =
            [("node.id", "1"), ("log.dirs", "/data"), ("listeners", "PLAINTEXT://127.0.0.1:1")];
        let config = BrokerConfig::from_properties(base.iter().chain(more).copied()).unwrap();
        problems(&config).await.join("\n")
    }

    #[tokio::test]
    async fn a_port_in_use_is_no_problem() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap().to_string();
        let listeners = format!("PLAINTEXT://{address}");
        let settings = [("listeners", listeners.as_str()), ("http.listen", address.as_str())];
        assert_eq!(problems_with(&settings).await, "");
    }

    #[tokio::test]
    async fn all_that_would_stop_a_start_is_found_together() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("missing/file").display().to_string();
        let keys = format!("file:{missing}");
        let found = problems_with(&[
            ("listeners", "PLAINTEXT://127.0.0.1:1,SASL_SSL://127.0.0.1:2"),
            ("ssl.keystore.location", &missing),
            ("ssl.keystore.type", "PEM"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", &keys),
            ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "0"),
            ("sasl.oauthbearer.expected.audience", "a"),
            ("sasl.oauthbearer.expected.issuer", "i"),
            ("audit.log.file", &missing),
            ("http.listen", "127.0.0.1"),
        ])
        .await;
        for expected in
            ["TLS of the listener SASL_SSL", "OAuth provider", "audit.log.file", "http.listen"]
        {
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
