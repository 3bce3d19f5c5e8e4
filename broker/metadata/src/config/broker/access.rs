//! The configs with which a broker logs in to the coordinators, and those of protected mode.
//!
//! In protected mode, a listener without a login serves only its own machine, unless
//! `insecure.listeners` names it.

use std::collections::BTreeMap;

use ottla_common::config::Secret;
use ottla_common::tls::Store;

use super::{Problem, Read};
use crate::config::typed_values::TypedValues as _;

/// The keys that `CoordinatorLogin` reads, besides those with [`TLS_PREFIX`].
const LOGIN_KEYS: [&str; 2] = ["coordinator.user", "coordinator.password"];
const TLS_PREFIX: &str = "coordinator.ssl.";

const HTTP_KEY_STORE: &str = "http.ssl.keystore.location";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// As text, since reading a config opens no files: the stores are read when the broker starts.
    pub coordinator_login: BTreeMap<String, Secret>,
    pub coordinator_set_acl: bool,
    /// The keytabs with which mirrors may log in to their sources.
    pub mirror_keytabs: Vec<String>,
    pub http_token: Option<Secret>,
    /// `None` if the HTTP port has no TLS.
    pub http_key_store: Option<Store>,
    /// `None` if the key is not set. Unlike an empty list, that leaves a broker open whose data is
    /// from a build without protected mode.
    pub insecure_listeners: Option<Vec<String>>,
}

impl AccessConfig {
    pub(super) fn read(read: &Read<'_>) -> Self {
        let file = read.layers.file;
        let is_for_login = |key: &str| LOGIN_KEYS.contains(&key) || key.starts_with(TLS_PREFIX);
        let login = file.iter().filter(|(key, _)| is_for_login(key));
        let login = login.map(|(key, value)| (key.clone(), Secret::new(value.clone())));
        let token = file.get("http.auth.token").filter(|token| !token.is_empty());
        let insecure = "insecure.listeners";
        Self {
            coordinator_login: login.collect(),
            coordinator_set_acl: read.boolean("coordinator.set.acl"),
            mirror_keytabs: read.list("mirror.kerberos.keytabs"),
            http_token: token.cloned().map(Secret::new),
            http_key_store: read.checked(http_key_store(read)),
            insecure_listeners: file.contains_key(insecure).then(|| read.list(insecure)),
        }
    }
}

fn http_key_store(read: &Read<'_>) -> Result<Option<Store>, Problem> {
    let get = |key: &str| read.layers.file.get(key).filter(|text| !text.is_empty()).cloned();
    let password = get("http.ssl.keystore.password").map(Secret::new);
    let key_password = get("http.ssl.key.password").map(Secret::new);
    match get(HTTP_KEY_STORE) {
        Some(path) => Ok(Some(Store {
            password: password.unwrap_or_default(),
            key_password,
            ..Store::file(path)
        })),
        None if password.is_none() && key_password.is_none() => Ok(None),
        None => Err(Problem::new(HTTP_KEY_STORE, "must be set, since a password for it is")),
    }
}
