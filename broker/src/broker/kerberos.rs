//! Checks the Kerberos of a broker's listeners, before a start and for `ottla adopt check`.

use std::sync::Arc;

use ottla_common::kerberos::KerberosAcceptor;
use ottla_metadata::config::{BrokerConfig, KerberosConfig};

fn listeners(config: &BrokerConfig) -> impl Iterator<Item = (&String, &KerberosConfig)> {
    config.sasl.listeners.iter().filter_map(|(name, listener)| Some((name, listener.kerberos()?)))
}

/// Why no client could log in: the library is missing, or a keytab is wrong.
pub(super) async fn problems(config: &BrokerConfig) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, KerberosConfig { key, rules, .. }) in listeners(config).collect::<Vec<_>>() {
        let acceptor = KerberosAcceptor::new(key.clone(), rules.clone(), Arc::default());
        if let Err(reason) = acceptor.check().await {
            problems.push(format!("GSSAPI of the listener {name}: {reason}"));
        }
    }
    problems
}

pub(super) fn warnings(config: &BrokerConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, kerberos) in listeners(config) {
        if kerberos.rules.ignore_realm() {
            warnings.push(format!(
                "listener {name}: a rule in sasl.kerberos.principal.to.local.rules does not look \
                 at the realm ($0), so a principal of any trusted realm can become a local user"
            ));
        }
        let is_alone = config.sasl.listeners.get(name).is_some_and(|it| it.mechanisms.len() == 1);
        if is_alone && config.registry.listen.is_some() && config.registry.secured_as == *name {
            warnings.push(format!(
                "no client can authenticate to the schema registry: it accepts no Kerberos \
                 tickets, and the listener {name} has only GSSAPI. Add SCRAM-SHA-512 to \
                 sasl.enabled.mechanisms"
            ));
        }
    }
    warnings
}
