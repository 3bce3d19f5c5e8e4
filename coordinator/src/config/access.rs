//! The options that decide which clients a coordinator member accepts.
//!
//! | name | default | meaning |
//! |---|---|---|
//! | `audit.log.file` | | the file to which logins are appended as JSON lines |
//! | `audit.log.events` | `login_failure` | which of `login_failure` and `login` it records |
//! | `auth.required` | | the schemes that count as a login: `digest`, `x509`, `sasl` |
//! | `auth.digests` | | `user:hash` of all who may log in by `digest`, besides the superuser |
//! | `http.auth.token` | | the token for metrics and for the details of health checks |
//! | `insecure.listeners` | | which of `CLIENT`, `TLS`, `PEER`, `HTTP` are open to anyone |
//!
//! With `auth.required`, a client must prove an identity of one of its schemes before anything
//! else, in every protocol. Without it, protected mode applies: see [`protected_mode`].

use std::collections::BTreeSet;
use std::fmt;

use ottla_common::audit::{AuditConfig, AuditKind};
use ottla_common::config::{ConfigError, Secret, Settings};
use ottla_common::protected_mode;

use super::mistakes::Mistakes;

pub(crate) const KEYS: [&str; 6] = [
    "audit.log.events",
    "audit.log.file",
    "auth.required",
    "auth.digests",
    "http.auth.token",
    protected_mode::KEY,
];

/// The names of `listen`, `tls.listen` and `peer.listen` in `insecure.listeners`.
pub(crate) const CLIENT: &str = "CLIENT";
pub(crate) const TLS: &str = "TLS";
pub(crate) const PEER: &str = "PEER";

/// The length of a SHA-1 hash in base64.
const HASH_SIZE: usize = 28;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessOptions {
    pub logins: Logins,
    pub audit: Option<AuditConfig>,
    pub http_token: Option<Secret>,
    /// `None` if the key is not set.
    pub insecure_listeners: Option<Vec<String>>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Logins {
    /// `auth.required`; empty if no login is required.
    pub schemes: BTreeSet<String>,
    /// `auth.digests`, without the superuser's `super.digest`.
    pub digests: BTreeSet<String>,
}

/// Leaves out `digests`, which are password hashes.
impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").field("schemes", &self.schemes).finish_non_exhaustive()
    }
}

impl AccessOptions {
    pub fn from_settings(settings: &Settings) -> Result<Self, ConfigError> {
        let mut mistakes = Mistakes::default();
        // The message leaves out the value, which may be a password by mistake.
        let mut refuse = |key: &str, reason: &str| {
            let place = settings.get(key).map_or(key, |setting| &setting.place).to_owned();
            mistakes.add(ConfigError::Malformed { place, reason: format!("{key}: {reason}") });
        };
        let is_set = |key: &str| !settings.text(key, "").is_empty();
        let schemes = settings.list("auth.required", "");
        for scheme in &schemes {
            let asks_for_certificates = is_set("tls.listen")
                && !settings.text("tls.client.auth", "").eq_ignore_ascii_case("none");
            let reason = match scheme.as_str() {
                "digest" if !is_set("auth.digests") && !is_set("super.digest") => {
                    "digest needs auth.digests or super.digest"
                }
                "x509" if !asks_for_certificates => {
                    "x509 needs a TLS port that asks for client certificates"
                }
                "sasl" if !is_set("zookeeper.jaas.file") => "sasl needs zookeeper.jaas.file",
                "digest" | "x509" | "sasl" => continue,
                _ => "expected a list of digest, x509 and sasl",
            };
            refuse("auth.required", reason);
        }
        let digests = settings.list("auth.digests", "");
        let is_digest = |digest: &String| {
            let hash = digest.split_once(':').map(|(_, hash)| hash);
            hash.is_some_and(|hash| hash.len() == HASH_SIZE && hash.ends_with('='))
        };
        if !digests.iter().all(is_digest) {
            refuse("auth.digests", "expected user:hash, with the SHA-1 of user:password in base64");
        }
        let insecure = insecure_listeners(settings);
        let names = [CLIENT, TLS, PEER, protected_mode::HTTP];
        if !insecure.iter().flatten().all(|name| names.contains(&name.as_str())) {
            refuse(protected_mode::KEY, "expected a list of CLIENT, TLS, PEER and HTTP");
        }
        let names = settings.list("audit.log.events", AuditKind::LoginFailure.name());
        let is_offered =
            |kind: &AuditKind| [AuditKind::Login, AuditKind::LoginFailure].contains(kind);
        let events = names.iter().filter_map(|name| AuditKind::from_name(name)).filter(is_offered);
        let events: Vec<AuditKind> = events.collect();
        if events.len() != names.len() {
            refuse("audit.log.events", "expected a list of login_failure and login");
        } else if is_set("audit.log.events") && !is_set("audit.log.file") {
            refuse("audit.log.events", "needs audit.log.file");
        }
        mistakes.check()?;
        let file = settings.text("audit.log.file", "");
        let token = settings.text("http.auth.token", "");
        Ok(Self {
            logins: Logins {
                schemes: schemes.into_iter().collect(),
                digests: digests.into_iter().collect(),
            },
            audit: (!file.is_empty()).then(|| AuditConfig { file: file.into(), events }),
            http_token: (!token.is_empty()).then(|| Secret::new(token)),
            insecure_listeners: insecure,
        })
    }
}

/// The names in `insecure.listeners`, in upper case; `None` if it is not set.
fn insecure_listeners(settings: &Settings) -> Option<Vec<String>> {
    settings.get(protected_mode::KEY)?;
    let names = settings.list(protected_mode::KEY, "");
    Some(names.iter().map(|name| name.to_ascii_uppercase()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_no_client_could_pass_is_a_mistake() {
        for (text, part) in [
            ("auth.required=digest", "auth.digests"),
            ("auth.required=x509\ntls.listen=:1\ntls.client.auth=none", "client certificates"),
            ("auth.required=sasl", "zookeeper.jaas.file"),
            ("auth.required=true", "a list of"),
            ("auth.digests=broker:hush", "user:hash"),
            ("audit.log.file=a\naudit.log.events=access", "login_failure"),
            ("audit.log.events=login", "audit.log.file"),
            ("insecure.listeners=true", "CLIENT"),
        ] {
            let mut settings = Settings::new();
            settings.add_properties("c", text).unwrap();
            let error = AccessOptions::from_settings(&settings).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("hush"), "{text}: {error}");
        }
    }
}
