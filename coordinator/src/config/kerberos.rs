//! The options for logins with Kerberos. They apply if the section `Server` of
//! `zookeeper.jaas.file` has a `Krb5LoginModule`.
//!
//! | name | default | meaning |
//! |---|---|---|
//! | `zookeeper.kerberos.rules` | `DEFAULT` | the rules that make a short name of a principal |
//! | `zookeeper.kerberos.remove.host` | false | whether `sasl` identities lack `/HOST` |
//! | `zookeeper.kerberos.remove.realm` | false | whether they lack `@REALM` |

use ottla_common::config::{ConfigError, Settings};
use ottla_common::kerberos::{KerberosName, NameRules, ServiceKey};

pub(crate) const RULES: &str = "zookeeper.kerberos.rules";
pub(crate) const REMOVE_HOST: &str = "zookeeper.kerberos.remove.host";
pub(crate) const REMOVE_REALM: &str = "zookeeper.kerberos.remove.realm";

pub(crate) const KEYS: [&str; 3] = [RULES, REMOVE_HOST, REMOVE_REALM];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosOptions {
    pub key: ServiceKey,
    pub rules: NameRules,
    pub removes_host: bool,
    pub removes_realm: bool,
}

impl KerberosOptions {
    /// `key` is that of the JAAS file.
    pub(super) fn read(
        settings: &Settings,
        key: Option<ServiceKey>,
    ) -> Result<Option<Self>, ConfigError> {
        let malformed = |name: &str, reason: &str| {
            let place = settings.get(name).map_or(name, |setting| &setting.place).to_owned();
            ConfigError::Malformed { place, reason: format!("{name}: {reason}") }
        };
        let Some(key) = key else {
            let unused = KEYS.into_iter().find(|name| settings.get(name).is_some());
            let reason = "needs a Krb5LoginModule in the section Server of zookeeper.jaas.file";
            return unused.map_or(Ok(None), |name| Err(malformed(name, reason)));
        };
        let rules = NameRules::of_zookeeper(&settings.text(RULES, "DEFAULT"));
        Ok(Some(Self {
            key,
            rules: rules.map_err(|reason| malformed(RULES, &reason))?,
            removes_host: settings.boolean(REMOVE_HOST, false)?,
            removes_realm: settings.boolean(REMOVE_REALM, false)?,
        }))
    }

    /// The ID of a principal in `sasl` ACLs.
    pub(crate) fn identity(&self, principal: &str, short_name: &str) -> String {
        let (name, mut id) = (KerberosName::parse(principal), short_name.to_owned());
        if let Some(host) = name.and_then(|name| name.host).filter(|_| !self.removes_host) {
            id = format!("{id}/{host}");
        }
        if let Some(name) = name.filter(|_| !self.removes_realm) {
            id = format!("{id}@{}", name.realm);
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_realm_stay_unless_they_are_removed() {
        let key = ServiceKey { principal: "zookeeper/h@R".into(), keytab: "/k".into() };
        for (removed, id) in [
            (&[][..], "short/h@R"),
            (&[REMOVE_HOST], "short@R"),
            (&[REMOVE_REALM], "short/h"),
            (&[REMOVE_HOST, REMOVE_REALM], "short"),
        ] {
            let mut settings = Settings::new();
            let text: String = removed.iter().map(|key| format!("{key}=true\n")).collect();
            settings.add_properties("c", &text).unwrap();
            let options = KerberosOptions::read(&settings, Some(key.clone())).unwrap().unwrap();
            assert_eq!(options.identity("app/h@R", "short"), id);
            assert_eq!(KerberosOptions::read(&settings, None).is_ok(), removed.is_empty());
        }
    }
}
