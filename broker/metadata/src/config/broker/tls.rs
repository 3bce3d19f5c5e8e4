//! The `ssl.*` configs of the listeners that use TLS. No file is read here.

use std::collections::BTreeMap;

use ottla_common::cluster_tree::Endpoint;
use ottla_common::tls::properties::SslProperties;
use ottla_common::tls::{AcceptorOptions, ClientAuth, ReloadChecks, TlsError};

use super::{Problem, Read};
use crate::config::listeners::{ListenerKeys, protocol_of};
use crate::config::principal_mapping::PrincipalMapping;

const CLIENT_AUTH: &str = "ssl.client.auth";
const RULES: &str = "ssl.principal.mapping.rules";

/// The Java classes that decide which certificates count and whom they name, each with Kafka's own,
/// whose work the broker does itself. Ignoring any other class is not safe.
const CLASSES: [(&str, &str); 2] = [
    ("principal.builder.class", "authenticator.DefaultKafkaPrincipalBuilder"),
    ("ssl.engine.factory.class", "ssl.DefaultSslEngineFactory"),
];

#[derive(Clone, Debug, PartialEq)]
pub struct TlsConfig {
    pub acceptor: AcceptorOptions,
    pub principal_mapping: PrincipalMapping,
    /// Whether this broker checks the names of the brokers that it dials on this listener.
    pub checks_names: bool,
}

/// The configs by listener name.
pub(super) fn read(
    read: &Read<'_>,
    listeners: &[Endpoint],
    inter_broker_listener: &str,
) -> BTreeMap<String, TlsConfig> {
    let with_tls = listeners.iter().filter(|end| protocol_of(end).has_tls());
    let configs = with_tls.filter_map(|end| {
        let keys = ListenerKeys { layers: read.layers, listener: &end.listener };
        let config = of_listener(&keys, end, end.listener == inter_broker_listener);
        let config = config.map(Some).map_err(|error| {
            let (key, reason) = match error {
                TlsError::Setting { key, reason } => (key, reason),
                other => ("listeners", other.to_string()),
            };
            Problem::new(key, format!("{reason} (listener {})", end.listener))
        });
        Some((end.listener.clone(), read.checked(config)?))
    });
    configs.collect()
}

fn of_listener(
    keys: &ListenerKeys<'_>,
    endpoint: &Endpoint,
    is_inter_broker: bool,
) -> Result<TlsConfig, TlsError> {
    let text = |key: &str| keys.text(key).map(str::to_owned);
    let is_true = |key| keys.text(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let options = SslProperties(&text).connector_options()?;
    let key_store = options.key_store.ok_or_else(|| {
        let reason = "TLS needs a key and a certificate; name their file, or create them with \
                      \"ottla secure init\"";
        TlsError::setting("ssl.keystore.location", reason)
    })?;
    // Older Kafkas ignored the plain key on SASL listeners, so only the prefixed one counts there
    // (KIP-684).
    let has_sasl = protocol_of(endpoint).has_sasl();
    let client_auth = if has_sasl { keys.prefixed(CLIENT_AUTH) } else { keys.text(CLIENT_AUTH) };
    let client_auth = match client_auth.map(str::trim) {
        None | Some("none") => ClientAuth::None,
        Some("requested") => ClientAuth::Want,
        Some(_) => ClientAuth::Need,
    };
    if client_auth != ClientAuth::None && options.trust_store.is_none() {
        let reason = "needs ssl.truststore.location or ssl.truststore.certificates; with the \
                      system's roots, anyone with a web certificate could authenticate";
        return Err(TlsError::setting(CLIENT_AUTH, reason));
    }
    options.protocols.check()?;
    check_classes(keys)?;
    let reload_checks = ReloadChecks {
        keeps_subject: !is_true("ssl.allow.dn.changes"),
        keeps_names: !is_true("ssl.allow.san.changes"),
        trusts_itself: is_inter_broker && options.trust_store.is_some(),
        keeps_trust: false,
    };
    let principal_mapping = PrincipalMapping::parse(keys.text(RULES).unwrap_or_default());
    Ok(TlsConfig {
        acceptor: AcceptorOptions {
            key_store,
            trust_store: options.trust_store,
            client_auth,
            protocols: options.protocols,
            reload_checks,
        },
        principal_mapping: principal_mapping.map_err(|why| TlsError::setting(RULES, why))?,
        checks_names: options.checks_name,
    })
}

fn check_classes(keys: &ListenerKeys<'_>) -> Result<(), TlsError> {
    for (key, known) in CLASSES {
        let class = keys.text(key).unwrap_or_default().trim();
        let short = class.strip_prefix("org.apache.kafka.common.security.");
        if !class.is_empty() && short != Some(known) {
            let reason = format!("Ottla loads no Java classes, so {class} cannot check clients");
            return Err(TlsError::setting(key, reason));
        }
    }
    Ok(())
}

/// Why an `ssl.*` key has no effect on these listeners; `None` if it has one. `listener` is the
/// name in its prefix.
pub(super) fn unused(key: &str, listener: Option<&str>, all: &[Endpoint]) -> Option<String> {
    let is_meant = |end: &&Endpoint| listener.is_none_or(|l| end.listener.eq_ignore_ascii_case(l));
    let protocols = all.iter().filter(is_meant).map(protocol_of);
    let protocols: Vec<_> = protocols.filter(|protocol| protocol.has_tls()).collect();
    match listener {
        Some(name) if protocols.is_empty() => {
            Some(format!("the listener {} does not use TLS", name.to_ascii_uppercase()))
        }
        None if protocols.is_empty() => Some("no listener uses TLS".to_owned()),
        None if key == CLIENT_AUTH && protocols.iter().all(|protocol| protocol.has_sasl()) => {
            Some("on a SASL_SSL listener it counts only with the listener's prefix".to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::broker::BrokerConfig;

    fn config(more: &str) -> Result<BrokerConfig, String> {
        let text = format!(
            "node.id=1 log.dirs=/a listeners=IN://:1,OUT://:2 inter.broker.listener.name=IN \
             listener.security.protocol.map=IN:SSL,OUT:SSL {more}"
        );
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        BrokerConfig::from_properties(pairs).map_err(|error| error.to_string())
    }

    #[test]
    fn a_prefixed_key_overrides_the_plain_one() {
        let config = config(
            "ssl.keystore.location=all ssl.truststore.location=ca ssl.client.auth=required \
             listener.name.out.ssl.keystore.location=own listener.name.out.ssl.client.auth=none",
        );
        let config = config.unwrap();
        assert_eq!(config.warnings, [""; 0]);
        let [inside, outside] = ["IN", "OUT"].map(|name| &config.tls[name].acceptor);
        assert_eq!(inside.key_store.source.to_string(), "all");
        assert_eq!(outside.key_store.source.to_string(), "own");
        assert_eq!([inside.client_auth, outside.client_auth], [ClientAuth::Need, ClientAuth::None]);
        assert!(inside.reload_checks.trusts_itself && !outside.reload_checks.trusts_itself);
    }

    #[test]
    fn a_listener_has_its_own_revocation_lists_and_a_password_from_a_provider() {
        let config = config(
            "ssl.keystore.location=k ssl.truststore.location=ca listener.name.out.ssl.crl=list \
             config.providers=env ssl.keystore.password=${env:CARGO_PKG_NAME} \
             config.providers.env.param.allowlist.pattern=CARGO_.*",
        );
        let config = config.unwrap();
        assert_eq!(config.warnings, [""; 0]);
        let [inside, outside] = ["IN", "OUT"].map(|name| &config.tls[name].acceptor);
        let lists = [inside, outside].map(|one| one.trust_store.clone().unwrap().revocation_lists);
        assert_eq!(lists, [None, Some("list".into())]);
        assert_eq!(inside.key_store.password.expose(), env!("CARGO_PKG_NAME"));
    }

    #[test]
    fn incomplete_or_unsafe_settings_stop_the_start() {
        assert!(config("").unwrap_err().contains("TLS needs a key"));
        for (setting, message) in [
            ("ssl.client.auth=requested", "needs ssl.truststore.location"),
            ("ssl.enabled.protocols=TLSv1.1", "neither TLSv1.2 nor TLSv1.3"),
            ("ssl.cipher.suites=TLS_RSA_WITH_NULL_SHA", "choose among"),
            ("ssl.principal.mapping.rules=RULE:a", "expected DEFAULT or RULE"),
            ("ssl.keystore.key=k", "ssl.keystore.certificate.chain"),
            ("principal.builder.class=a.B", "a.B cannot check clients"),
            ("listener.name.out.ssl.engine.factory.class=a.B", "a.B cannot check clients"),
        ] {
            let error = config(&format!("ssl.keystore.location=k {setting}")).unwrap_err();
            assert!(error.contains(message), "{setting}: {error}");
        }
    }

    #[test]
    fn cve_2026_24308_passwords_are_in_no_warning_and_no_debug_text() {
        let config = config(
            "ssl.keystore.location=k ssl.keystore.password=hush ssl.key.password=hush \
             ssl.truststore.location=t listener.name.nowhere.ssl.truststore.password=hush",
        );
        let config = config.unwrap();
        assert_eq!(config.warnings.len(), 1);
        assert!(!format!("{:?} {:?}", config.warnings, config.tls).contains("hush"));
    }
}
