//! The options that affect only ZooKeeper's protocol, and those of the TLS port.
//!
//! | name | default | meaning |
//! |---|---|---|
//! | `zookeeper.four.letter.words` | `srvr` | the allowed four-letter words; `*` for all |
//! | `zookeeper.message.size.max` | 1048575 | maximum size of a request in bytes; see below |
//! | `zookeeper.read.only` | false | whether a member without a leader serves reads |
//! | `zookeeper.reconfig` | false | whether clients may change the ensemble's members |
//! | `zookeeper.skip.acl` | false | whether to ignore ACLs |
//! | `zookeeper.enforce.quota` | false | whether to refuse changes that exceed a hard quota |
//! | `zookeeper.jaas.file` | | JAAS file with the users of DIGEST-MD5, or a Kerberos keytab |
//! | `zookeeper.require.sasl` | false | whether clients must authenticate with SASL; see below |
//! | `zookeeper.super.user` | | SASL users that are superusers |
//! | `zookeeper.acl.schemes` | see below | allowed schemes in ACLs, besides `world` |
//! | `zookeeper.x509.super.user` | | subject of the superuser's certificate |
//! | `tls.listen` | | client address with TLS |
//! | `tls.key.store`, `.password`, `.type` | | key and certificates of this member |
//! | `tls.trust.store`, `.password`, `.type` | | authorities for client certificates |
//! | `tls.client.auth` | `need` | client certificates: `need`, `want` or `none` |
//! | `tls.crl` | | file with revocation lists of the trust store's authorities |
//!
//! `zookeeper.require.sasl` also affects Ottla's native protocol, which shares the port and would
//! otherwise bypass SASL. Its clients must authenticate with `super.digest` or one of
//! `auth.digests`, or connect from localhost if neither is set.
//!
//! A node can hold 1 MiB of data, or `zookeeper.message.size.max` if that is more.
//!
//! By default, ACLs may have the schemes `ip` and `digest`, `sasl` if there is a JAAS file, and
//! `x509` if there is a TLS port.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use ottla_common::config::{ConfigError, Secret, Settings};
use ottla_common::coordination::protocol::NODE_DATA_SIZE_MAX;
use ottla_common::text::read_text;
use ottla_common::tls::{AcceptorOptions, ClientAuth, ReloadChecks, Store};

use super::jaas;
use super::kerberos::KerberosOptions;
use super::mistakes::Mistakes;
use crate::limits::{NODE_DATA_SIZE_CEILING, ZOOKEEPER_MESSAGE_SIZE_MAX, ZOOKEEPER_MESSAGE_SIZES};

pub const KEYS: [&str; 20] = [
    "zookeeper.four.letter.words",
    "zookeeper.message.size.max",
    "zookeeper.read.only",
    "zookeeper.reconfig",
    "zookeeper.skip.acl",
    "zookeeper.enforce.quota",
    "zookeeper.jaas.file",
    "zookeeper.require.sasl",
    "zookeeper.super.user",
    "zookeeper.x509.super.user",
    "zookeeper.acl.schemes",
    "tls.listen",
    "tls.key.store",
    "tls.key.store.password",
    "tls.key.store.type",
    "tls.trust.store",
    "tls.trust.store.password",
    "tls.trust.store.type",
    "tls.client.auth",
    "tls.crl",
];

/// The options that affect only ZooKeeper's protocol. See the module's table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZooKeeperOptions {
    pub four_letter_words: BTreeSet<String>,
    pub message_size_max: usize,
    pub read_only_mode: bool,
    pub reconfig: bool,
    pub skip_acl: bool,
    pub enforce_quota: bool,
    /// The users in `zookeeper.jaas.file`; `None` without such a file.
    pub sasl_users: Option<BTreeMap<String, Secret>>,
    pub kerberos: Option<KerberosOptions>,
    pub requires_sasl: bool,
    pub super_users: BTreeSet<String>,
    pub x509_super_user: Option<String>,
    pub acl_schemes: BTreeSet<String>,
}

impl Default for ZooKeeperOptions {
    fn default() -> Self {
        Self {
            four_letter_words: BTreeSet::from(["srvr".to_owned()]),
            message_size_max: ZOOKEEPER_MESSAGE_SIZE_MAX,
            read_only_mode: false,
            reconfig: false,
            skip_acl: false,
            enforce_quota: false,
            sasl_users: None,
            kerberos: None,
            requires_sasl: false,
            super_users: BTreeSet::new(),
            x509_super_user: None,
            acl_schemes: ["digest", "ip"].map(str::to_owned).into(),
        }
    }
}

impl ZooKeeperOptions {
    /// Parses settings, and reads the JAAS file.
    pub fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let mut mistakes = Mistakes::default();
        let words = settings.list("zookeeper.four.letter.words", "srvr");
        let message_size_max = settings.number(
            "zookeeper.message.size.max",
            ZOOKEEPER_MESSAGE_SIZE_MAX,
            ZOOKEEPER_MESSAGE_SIZES,
        );
        let section = settings.read("zookeeper.jaas.file", (None, None), |path| {
            let text = read_text(path);
            let text = text.map_err(|error| format!("expected a readable file ({error})"))?;
            Ok((jaas::server_users(&text)?, jaas::server_key(&text)?))
        });
        let is_read = section.is_ok();
        let (sasl_users, key) = mistakes.or_default(section);
        let kerberos = is_read.then(|| mistakes.or_default(KerberosOptions::read(settings, key)));
        let mut schemes = vec!["digest", "ip"];
        schemes.extend(sasl_users.as_ref().map(|_| "sasl"));
        schemes.extend(settings.get("tls.listen").map(|_| "x509"));
        let mut is_set = |key: &str| mistakes.or_default(settings.boolean(key, false));
        let options = Self {
            four_letter_words: words.into_iter().collect(),
            read_only_mode: is_set("zookeeper.read.only"),
            reconfig: is_set("zookeeper.reconfig"),
            skip_acl: is_set("zookeeper.skip.acl"),
            enforce_quota: is_set("zookeeper.enforce.quota"),
            requires_sasl: is_set("zookeeper.require.sasl"),
            message_size_max: mistakes.or(message_size_max, ZOOKEEPER_MESSAGE_SIZE_MAX),
            sasl_users,
            kerberos: kerberos.flatten(),
            super_users: settings.list("zookeeper.super.user", "").into_iter().collect(),
            x509_super_user: settings
                .get("zookeeper.x509.super.user")
                .map(|setting| setting.value.clone()),
            acl_schemes: settings
                .list("zookeeper.acl.schemes", &schemes.join(","))
                .into_iter()
                .collect(),
        };
        mistakes.check()?;
        Ok(options)
    }

    /// Maximum data size of a node, in bytes.
    pub(crate) fn node_data_size_max(&self) -> usize {
        self.message_size_max.clamp(NODE_DATA_SIZE_MAX, NODE_DATA_SIZE_CEILING)
    }

    pub(crate) fn allows_word(&self, word: &str) -> bool {
        self.four_letter_words.contains("*") || self.four_letter_words.contains(word)
    }
}

/// The options of the TLS port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub listen: String,
    pub key_store: Store,
    /// `tls.trust.store`; required unless `tls.client.auth` is `none`.
    pub trust_store: Option<Store>,
    pub client_auth: ClientAuth,
}

impl TlsOptions {
    pub(crate) fn acceptor_options(&self) -> AcceptorOptions {
        AcceptorOptions {
            trust_store: self.trust_store.clone(),
            client_auth: self.client_auth,
            // A certificate that brokers refuse would cut them off. The trust store may be only for
            // clients, so it judges a new certificate only if it has accepted the old one.
            reload_checks: ReloadChecks {
                keeps_names: true,
                keeps_trust: true,
                ..ReloadChecks::default()
            },
            ..AcceptorOptions::new(self.key_store.clone())
        }
    }

    /// A warning about `tls.*` keys that neither a TLS port nor `peer.tls` uses.
    pub(crate) fn unused(settings: &Settings) -> Option<String> {
        let has_peer_tls = settings.boolean("peer.tls", false).unwrap_or(true);
        let is_unused = |key: &&str| key.starts_with("tls.");
        let keys: Vec<&str> = settings.iter().map(|(key, _)| key).filter(is_unused).collect();
        if keys.is_empty() || has_peer_tls || settings.get("tls.listen").is_some() {
            return None;
        }
        let (names, verb) = (keys.join(", "), if keys.len() == 1 { "has" } else { "have" });
        Some(format!("{names} {verb} no effect without tls.listen: clients connect in plaintext"))
    }

    /// Parses settings; `None` if no TLS port is configured.
    pub fn from_settings(settings: &Settings) -> Result<Option<Self>, ConfigError> {
        let Some(listen) = settings.get("tls.listen") else { return Ok(None) };
        let mut mistakes = Mistakes::default();
        let missing = |key: &str| ConfigError::Missing { key: key.to_owned() };
        let key_store = store(settings, "tls.key.store");
        if key_store.is_none() {
            mistakes.add(missing("tls.key.store"));
        }
        let revocation_lists = path(settings, "tls.crl");
        let needs_trust = revocation_lists.is_some();
        let trust_store = store(settings, "tls.trust.store");
        let trust_store = trust_store.map(|store| Store { revocation_lists, ..store });
        let client_auth = settings.read("tls.client.auth", ClientAuth::Need, |text| {
            match text.to_ascii_lowercase().as_str() {
                "need" => Ok(ClientAuth::Need),
                "want" => Ok(ClientAuth::Want),
                "none" => Ok(ClientAuth::None),
                _ => Err("expected need, want or none".to_owned()),
            }
        });
        // `None` for an invalid value, so that it does not also cause a trust store error.
        let client_auth = mistakes.or(client_auth, ClientAuth::None);
        if (needs_trust || client_auth != ClientAuth::None) && trust_store.is_none() {
            mistakes.add(missing("tls.trust.store"));
        }
        mistakes.check()?;
        let listen = listen.value.clone();
        Ok(key_store.map(|key_store| Self { listen, key_store, trust_store, client_auth }))
    }
}

/// An empty value counts as none.
pub(super) fn path(settings: &Settings, key: &str) -> Option<PathBuf> {
    settings.get(key).filter(|setting| !setting.value.is_empty()).map(|s| PathBuf::from(&s.value))
}

/// The store that `key`, `key.password` and `key.type` describe.
pub(super) fn store(settings: &Settings, key: &str) -> Option<Store> {
    let text = |name: &str| settings.get(&format!("{key}{name}")).map(|s| s.value.clone());
    text("").map(|path| Store {
        password: Secret::new(text(".password").unwrap_or_default()),
        kind: text(".type").map(|kind| kind.to_ascii_uppercase()),
        ..Store::file(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Settings {
        let mut settings = Settings::new();
        settings.add_properties("c", text).unwrap();
        settings
    }

    #[test]
    fn words_are_listed_and_a_star_is_all() {
        let read = |text| ZooKeeperOptions::from_settings(&settings(text)).unwrap();
        assert_eq!(read(""), ZooKeeperOptions::default());
        let some = read("zookeeper.four.letter.words=ruok, stat");
        assert!(some.allows_word("stat") && !some.allows_word("srvr"));
        assert!(read("zookeeper.four.letter.words=*").allows_word("mntr"));
    }

    #[test]
    fn a_port_through_tls_needs_its_stores() {
        let read = |text| TlsOptions::from_settings(&settings(text));
        assert_eq!(read("").unwrap(), None);
        assert!(read("tls.listen=:1").is_err());
        assert!(read("tls.listen=:1\ntls.key.store=k").is_err(), "whom to trust is not said");
        let text = "tls.listen=:1\ntls.key.store=k\ntls.key.store.password=hush\n\
            tls.client.auth=none";
        let options = read(text).unwrap().unwrap();
        assert!(!format!("{options:?}").contains("hush"));
    }
}
