//! The configs of a listener's mechanism GSSAPI.

use ottla_common::kerberos::{KRB5_MODULE, NameRules, ServiceKey};

use super::Problem;
use super::sasl::Lookup;

const JAAS: &str = "sasl.jaas.config";
const RULES: &str = "sasl.kerberos.principal.to.local.rules";
const SERVICE: &str = "sasl.kerberos.service.name";

#[derive(Clone, Debug, PartialEq)]
pub struct KerberosConfig {
    pub key: ServiceKey,
    pub rules: NameRules,
    /// `sasl.kerberos.shared.users`.
    pub shared_users: Vec<String>,
}

impl KerberosConfig {
    pub(super) fn read(lookup: &Lookup<'_>) -> Result<Self, Problem> {
        let Some(module) = lookup.login_module(KRB5_MODULE)? else {
            let reason = format!(
                "GSSAPI (Kerberos), which is the default, has no keytab. Name other mechanisms, \
                 such as SCRAM-SHA-512, or set listener.name.{}.gssapi.{JAAS}={KRB5_MODULE} \
                 required useKeyTab=true keyTab=\"FILE\" principal=\"kafka/HOST@REALM\";",
                lookup.listener_name().to_ascii_lowercase()
            );
            return Err(lookup.problem("sasl.enabled.mechanisms", reason));
        };
        let key = ServiceKey::of(&module).map_err(|reason| lookup.problem(JAAS, reason))?;
        let of_module = module.option("serviceName").map(|name| name.expose());
        for (name, service) in [(SERVICE, lookup.text(SERVICE)), (JAAS, of_module)] {
            if let Some(service) = service.filter(|service| *service != key.service()) {
                let principal = &key.principal;
                let reason = format!("the service {service:?} is not that of {principal}");
                return Err(lookup.problem(name, reason));
            }
        }
        let rules = NameRules::of_kafka(lookup.text(RULES).unwrap_or_default());
        Ok(Self {
            key,
            rules: rules.map_err(|reason| lookup.problem(RULES, reason))?,
            shared_users: lookup.list("sasl.kerberos.shared.users").map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{BrokerConfig, MechanismKind};

    fn config(more: &[(&str, &str)]) -> Result<BrokerConfig, String> {
        let jaas =
            format!(r#"{KRB5_MODULE} required useKeyTab=true keyTab="/k" principal="kafka/h@R";"#);
        let base = [
            ("node.id", "1"),
            ("log.dirs", "/data"),
            ("listeners", "PLAINTEXT://:1,SASL_PLAINTEXT://:2"),
            ("listener.name.sasl_plaintext.gssapi.sasl.jaas.config", jaas.as_str()),
        ];
        BrokerConfig::from_properties(base.iter().chain(more).copied()).map_err(|e| e.to_string())
    }

    #[test]
    fn gssapi_is_the_default_and_opens_no_file_yet() {
        let config = config(&[(SERVICE, "kafka")]).unwrap();
        let kind = &config.sasl.listeners["SASL_PLAINTEXT"].mechanisms[0].kind;
        assert!(matches!(kind, MechanismKind::Gssapi(it) if it.key.keytab == "/k"), "{kind:?}");
        assert_eq!(config.warnings, [""; 0]);
    }

    #[test]
    fn mistakes_count_only_where_gssapi_is_enabled() {
        for mistake in [(SERVICE, "other"), (RULES, "RULE:x")] {
            assert!(config(&[mistake]).unwrap_err().contains(mistake.0));
            assert!(config(&[mistake, ("sasl.enabled.mechanisms", "SCRAM-SHA-512")]).is_ok());
        }
    }
}
