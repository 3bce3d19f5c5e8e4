//! Translates ZooKeeper's settings into our options.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use ottla_common::config::{ConfigError, Setting, Settings, Source};
use ottla_common::kerberos::check_java_config_file;

use super::keys::{self, Meaning};
use super::{ZooCfg, ZooKeeperFolders};
use crate::config::Config;
use crate::config::kerberos;
use crate::config::mistakes::Mistakes;
use crate::config::zookeeper::ZooKeeperOptions;

/// Settings that correspond to one of our options, with the same values.
const SAME: [(&str, &str); 7] = [
    ("4lw.commands.whitelist", "zookeeper.four.letter.words"),
    ("DigestAuthenticationProvider.superDigest", "super.digest"),
    ("X509AuthenticationProvider.superUser", "zookeeper.x509.super.user"),
    ("enforceQuota", "zookeeper.enforce.quota"),
    ("readonlymode.enabled", "zookeeper.read.only"),
    ("reconfigEnabled", "zookeeper.reconfig"),
    ("sslQuorum", "peer.tls"),
];

/// A translation in progress.
pub(crate) struct Translation {
    /// The path of the `zoo.cfg`, for errors that do not belong to any line.
    pub file: String,
    /// ZooKeeper's settings, without the prefix `zookeeper.`.
    pub given: Settings,
    /// Our options so far. A later setting replaces an earlier one, but a file never overrides the
    /// command line.
    pub ours: Settings,
    pub warnings: Vec<String>,
    /// Collects the errors, so that all are reported together. `or` and `or_default` record an
    /// error and return a substitute value.
    pub mistakes: Mistakes,
    pub folders: ZooKeeperFolders,
}

impl Translation {
    pub(crate) fn new(file: &Path, given: Settings, mistakes: Mistakes) -> Self {
        Self {
            file: file.display().to_string(),
            given,
            ours: Settings::new(),
            warnings: Vec::new(),
            mistakes,
            folders: ZooKeeperFolders::default(),
        }
    }

    pub(crate) fn finish(mut self) -> Result<ZooCfg, ConfigError> {
        self.look_at_names();
        self.check_what_cannot_be();
        let data_dir = self.data_dirs();
        let own_line = self.ensemble(&data_dir);
        self.client_ports(own_line.as_ref());
        self.limits();
        for (key, ours) in SAME {
            self.take(key, ours, str::to_owned);
        }
        // With a second `=`, Java reads no other JAAS file.
        let path = |text: &str| text.trim_start_matches('=').to_owned();
        self.take("java.security.auth.login.config", "zookeeper.jaas.file", path);
        self.authentication();
        self.quorum_tls();
        self.monitoring();
        for (key, setting) in self.given.iter() {
            // Last, so that our own options override the translated ones.
            if let Some(key) = key.strip_prefix("ottla.") {
                let Setting { value, source, place } = setting.clone();
                self.ours.set(key.to_owned(), value, source, place);
            }
        }
        self.kerberos();
        if !self.mistakes.is_empty() {
            // Report the errors in our options as well.
            if let Err(error) = Config::from_settings(&self.ours) {
                self.mistakes.add(error);
            }
        }
        self.mistakes.check()?;
        Ok(ZooCfg { settings: self.ours, warnings: self.warnings, folders: self.folders })
    }

    /// Refuses unknown names, and warns about settings without effect.
    fn look_at_names(&mut self) {
        self.warnings.extend(self.given.comment_warnings());
        // Many guides set this key, which ZooKeeper ignores. Its author wants logins required.
        let misleading = "requireClientAuthScheme";
        if self.given.get(misleading).is_some() {
            let reason = format!(
                "{misleading} is not a key of ZooKeeper's, and does not require authentication \
                 there either; replace it with sessionRequireClientSASLAuth=true, which does"
            );
            self.malformed(misleading, reason);
        }
        let is_known = |key: &str| key == misleading || keys::meaning(key) != Meaning::Unknown;
        let checked = self.given.check_keys(is_known, keys::USED);
        self.mistakes.or_default(checked);
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (key, setting) in self.given.iter() {
            if let Meaning::WithoutEffect(reason) = keys::meaning(key)
                && !keys::holds_anyway(key, &setting.value)
            {
                by_reason.entry(reason).or_default().push(key);
            }
        }
        if !by_reason.is_empty() {
            let groups = by_reason.iter().map(|(why, keys)| format!("{} ({why})", keys.join(", ")));
            let groups = groups.collect::<Vec<_>>().join("; ");
            self.warnings.push(format!("settings of ZooKeeper's without effect here: {groups}"));
        }
    }

    /// Refuses security settings that cannot be honoured. Starting without them would open what the
    /// operator has closed.
    fn check_what_cannot_be(&mut self) {
        let has_peer_key = self.given.get("ottla.peer.key").is_some();
        let has_lists = self.given.get("ottla.tls.crl").is_some();
        let mut only = |key: &str, allowed: &[&str], reason: &str| {
            let checked = self.given.read(key, (), |text| {
                let is_allowed = allowed.iter().any(|value| value.eq_ignore_ascii_case(text));
                if is_allowed { Ok(()) } else { Err(reason.to_owned()) }
            });
            self.mistakes.or_default(checked);
        };
        if !has_lists {
            let lists = "expected false, or ottla.tls.crl, a file with the revocation lists";
            only("ssl.crl", &["false"], lists);
        }
        only("ssl.ocsp", &["false"], "expected false: OCSP is not asked");
        only("ssl.authProvider", &["x509"], "expected x509");
        let names = "expected false: clients are known by their certificates, not their names";
        only("ssl.clientHostnameVerification", &["false"], names);
        only("DigestAuthenticationProvider.digestAlg", &["SHA1"], "expected SHA1");
        if !has_peer_key {
            let key = "expected false, or ottla.peer.key, the secret by which members authenticate \
                each other";
            only("quorum.auth.enableSasl", &["false"], key);
        }
    }

    /// Translates the settings for authentication and ACLs.
    fn authentication(&mut self) {
        self.take("skipACL", "zookeeper.skip.acl", |text| (text == "yes").to_string());
        self.take("sessionRequireClientSASLAuth", "zookeeper.require.sasl", str::to_owned);
        if self.enforces_auth() {
            self.take("enforce.auth.enabled", "zookeeper.require.sasl", str::to_owned);
        }
        let is_name = |key: &str| key == "superUser" || key.starts_with("superUser.");
        let names = self.given.iter().filter(|(key, _)| is_name(key));
        let names: Vec<&str> = names.map(|(_, setting)| setting.value.as_str()).collect();
        if !names.is_empty() {
            let names = names.join(",");
            self.set("superUser", "zookeeper.super.user", names);
        }
        let providers = self.given.iter().filter(|(key, _)| {
            key.strip_prefix("authProvider.").is_some_and(|number| !number.contains('.'))
        });
        let providers: Vec<String> = providers.map(|(key, _)| key.to_owned()).collect();
        let mut schemes = vec!["ip", "digest"];
        for key in providers {
            let scheme = self.given.read(&key, None, |class| scheme_of(class).map(Some));
            schemes.extend(self.mistakes.or_default(scheme));
        }
        if self.given.get("secureClientPort").is_some() {
            schemes.push("x509");
        }
        if self.given.get("java.security.auth.login.config").is_some() {
            schemes.push("sasl");
        }
        self.set("authProvider.1", "zookeeper.acl.schemes", schemes.join(","));
    }

    /// Translates the settings for Kerberos, if the JAAS file asks for it.
    fn kerberos(&mut self) {
        let options = ZooKeeperOptions::from_settings(&self.ours);
        let is_on = options.is_ok_and(|options| options.kerberos.is_some());
        for (key, ours) in [
            ("security.auth_to_local", kerberos::RULES),
            ("kerberos.removeHostFromPrincipal", kerberos::REMOVE_HOST),
            ("kerberos.removeRealmFromPrincipal", kerberos::REMOVE_REALM),
        ] {
            if self.given.get(key).is_none() || self.ours.get(ours).is_some() {
                continue;
            }
            match (is_on, ours) {
                (true, kerberos::RULES) => self.take(key, ours, str::to_owned),
                // For ZooKeeper, TRUE is false.
                (true, _) => self.take(key, ours, |text| (text == "true").to_string()),
                (false, _) => self.warnings.push(format!(
                    "{key} has no effect: the JAAS section Server has no Krb5LoginModule"
                )),
            }
        }
        if is_on {
            let checked = self.given.read("java.security.krb5.conf", (), check_java_config_file);
            self.mistakes.or_default(checked);
        }
    }

    /// Whether clients must authenticate, according to the newer of ZooKeeper's two settings for
    /// this. Refuses schemes other than SASL, which cannot be required here.
    fn enforces_auth(&mut self) -> bool {
        let is_enforced = self.given.boolean("enforce.auth.enabled", false);
        let is_enforced = self.mistakes.or_default(is_enforced);
        if is_enforced {
            if self.given.get("enforce.auth.schemes").is_none() {
                self.missing("enforce.auth.schemes");
            }
            let schemes = self.given.read("enforce.auth.schemes", (), |text| match text {
                "sasl" => Ok(()),
                _ => Err("expected sasl: no other scheme can be demanded".to_owned()),
            });
            self.mistakes.or_default(schemes);
        }
        is_enforced
    }

    /// Sets our data folder to `ottla` in `dataLogDir`, or else in `dataDir`, and records where
    /// ZooKeeper's own files are, for the import at the first start. Returns `dataDir`.
    fn data_dirs(&mut self) -> PathBuf {
        let data_dir = self.given.get("dataDir").map(|setting| PathBuf::from(&setting.value));
        if data_dir.is_none() {
            self.missing("dataDir");
        }
        let data_dir = data_dir.unwrap_or_default();
        let folder = self.given.get("dataLogDir").map(|setting| PathBuf::from(&setting.value));
        let logs = folder.unwrap_or_else(|| data_dir.clone());
        self.set("dataDir", "data.dir", logs.join("ottla").display().to_string());
        let creates = self.given.boolean("datadir.autocreate", true);
        if !self.mistakes.or(creates, true) {
            for (key, folder) in [("dataDir", &data_dir), ("dataLogDir", &logs)] {
                if !folder.is_dir() && self.given.get(key).is_some() {
                    let reason = format!("{key}: {} is not a directory, and", folder.display());
                    self.malformed(key, format!("{reason} datadir.autocreate=false"));
                }
            }
        }
        let version = |folder: &Path| folder.join("version-2");
        self.folders = ZooKeeperFolders { snapshots: version(&data_dir), logs: version(&logs) };
        data_dir
    }

    /// A number within bounds. If there is an error, records it and returns `default`.
    pub(crate) fn number<T>(&mut self, key: &str, default: T, bounds: RangeInclusive<T>) -> T
    where
        T: FromStr + PartialOrd + Display + Copy,
    {
        let number = self.given.number(key, default, bounds);
        self.mistakes.or(number, default)
    }

    /// Translates the value of a key, if it is set, into an option of ours.
    pub(crate) fn take(&mut self, key: &str, ours: &str, value: impl FnOnce(&str) -> String) {
        if let Some(setting) = self.given.get(key) {
            let (value, source) = (value(&setting.value), setting.source);
            self.ours.set(ours.to_owned(), value, source, self.place(key));
        }
    }

    /// Sets an option of ours. Errors in it are reported at the place of `key`.
    pub(crate) fn set(&mut self, key: &str, ours: &str, value: String) {
        self.ours.set(ours.to_owned(), value, Source::File, self.place(key));
    }

    /// Where a key is set.
    fn place(&self, key: &str) -> String {
        match self.given.get(key) {
            Some(setting) => format!("{} ({key})", setting.place),
            None => self.file.clone(),
        }
    }

    pub(crate) fn missing(&mut self, key: &str) {
        let reason = format!("{key} must be set");
        self.mistakes.add(ConfigError::Malformed { place: self.file.clone(), reason });
    }

    /// Records an error at the place of a key.
    pub(crate) fn malformed(&mut self, key: &str, reason: String) {
        let place = self.given.get(key).map_or(&self.file, |setting| &setting.place);
        self.mistakes.add(ConfigError::Malformed { place: place.clone(), reason });
    }
}

/// The ACL scheme of one of ZooKeeper's own authentication providers.
fn scheme_of(class: &str) -> Result<&'static str, String> {
    match class.strip_prefix("org.apache.zookeeper.server.auth.") {
        Some("DigestAuthenticationProvider") => Ok("digest"),
        Some("IPAuthenticationProvider") => Ok("ip"),
        Some("SASLAuthenticationProvider") => Ok("sasl"),
        Some("X509AuthenticationProvider") => Ok("x509"),
        // This provider guards connections, and ACLs cannot refer to it.
        Some("EnsembleAuthenticationProvider") => Ok("ensemble"),
        _ => Err("expected one of ZooKeeper's own providers: this server runs no Java".to_owned()),
    }
}
