//! The backup of the cluster's znodes. Those with secrets are encrypted with
//! `bucket.backup.password` (PBKDF2-HMAC-SHA256, AES-256-GCM), or left out if there is none.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ottla_common::cluster_tree::{ConfigKind, ConfigOverrides, TreePath, access};
use ottla_metadata::config::describe::may_be_secret;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::error::BucketError;

const SALT_BYTES: usize = 16;
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);

/// Values by path. The cluster's values are all text.
pub type Nodes = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeBackup {
    pub taken_at_ms: i64,
    pub nodes: Nodes,
    /// Salt, nonce and the encrypted nodes, in base64.
    pub sealed: Option<String>,
    /// How many nodes with secrets are encrypted or, without a password, left out.
    pub secret_nodes: usize,
    /// It has no nodes, and says that the backup was switched off: earlier ones are outdated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_off: bool,
}

/// Whether a node belongs into the backup. The others are locks, describe machines that a restore
/// does not have, or follow from the bucket.
pub fn is_backed_up(path: &str) -> bool {
    const OTHERS: [&str; 11] = [
        "/brokers/directories/",
        "/brokers/ids/",
        "/brokers/logs",
        "/cluster/adoption_lock",
        "/cluster/bucket",
        "/cluster/history",
        "/cluster/inter_broker_secret",
        "/cluster/repairing",
        "/deleted_topics/",
        "/remote_logs",
        "/adoption/",
    ];
    // The restored cluster has to delete the objects of purged topics.
    if matches!(TreePath::parse(path), Some(TreePath::PurgedRemoteLogs(_))) {
        return true;
    }
    let top = path.split('/').nth(1).map(|name| format!("/{name}")).unwrap_or_default();
    let is_awaited =
        matches!(path.split('/').collect::<Vec<_>>()[..], [_, "brokers", _, _, _, _, "awaited"]);
    access::is_the_clusters(&top)
        && path != "/controller"
        && !is_awaited
        && !OTHERS.iter().any(|other| path.starts_with(other))
}

impl TreeBackup {
    /// Takes a core for some tens of milliseconds if there is a password.
    pub fn new(all: Nodes, password: Option<&str>, now_ms: i64) -> Result<Self, BucketError> {
        let (mut nodes, mut secrets) = (Nodes::new(), Nodes::new());
        for (path, value) in all {
            let public = match access::is_secret(&path) && !value.is_empty() {
                true => public_part(&path, &value),
                false => Some(value.clone()),
            };
            if public.as_ref() != Some(&value) {
                secrets.insert(path.clone(), value);
            }
            nodes.extend(public.map(|public| (path, public)));
        }
        let sealed = password.filter(|_| !secrets.is_empty()).map(|it| seal(&secrets, it));
        let failed = || BucketError::Unavailable("cannot encrypt the backup".to_owned());
        let sealed = sealed.map(|sealed| sealed.ok_or_else(failed)).transpose()?;
        Ok(Self { taken_at_ms: now_ms, nodes, sealed, secret_nodes: secrets.len(), is_off: false })
    }

    /// Adds the encrypted nodes to the others.
    pub fn unseal(&mut self, password: &str) -> Result<(), BucketError> {
        let Some(sealed) = &self.sealed else { return Ok(()) };
        let wrong = "bucket.backup.password is not the one that the backup was encrypted with";
        self.nodes.extend(open(sealed, password).ok_or(BucketError::Refused(wrong.to_owned()))?);
        (self.sealed, self.secret_nodes) = (None, 0);
        Ok(())
    }

    /// Removes the empty nodes below those with secrets that are left out.
    pub fn drop_orphans(&mut self) {
        let paths: Vec<_> = self.nodes.keys().filter(|it| access::is_secret(it)).cloned().collect();
        for path in paths {
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            if access::is_secret(parent) && !self.nodes.contains_key(parent) {
                self.nodes.remove(&path);
            }
        }
    }
}

/// The configs of brokers hold the default retention, which a restore must not lose.
fn public_part(path: &str, value: &str) -> Option<String> {
    let Some(TreePath::Config { kind: ConfigKind::Brokers, .. }) = TreePath::parse(path) else {
        return None;
    };
    let mut config = ConfigOverrides::decode(value.as_bytes()).ok()?.config;
    let (count, secret) = (config.len(), ["ssl.", "sasl.", "password", "secret"]);
    config.retain(|name, _| !may_be_secret(name) && !secret.iter().any(|part| name.contains(part)));
    match config.len() == count {
        true => Some(value.to_owned()),
        false => String::from_utf8(ConfigOverrides::new(config).encode()).ok(),
    }
}

fn key_of(password: &str, salt: &[u8]) -> Option<LessSafeKey> {
    let mut key = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, password.as_bytes(), &mut key);
    UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new)
}

fn seal(nodes: &Nodes, password: &str) -> Option<String> {
    let mut random = [0; SALT_BYTES + NONCE_LEN];
    SystemRandom::new().fill(&mut random).ok()?;
    let (salt, nonce) = random.split_at(SALT_BYTES);
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut content = serde_json::to_vec(nodes).ok()?;
    key_of(password, salt)?.seal_in_place_append_tag(nonce, Aad::empty(), &mut content).ok()?;
    Some(BASE64_STANDARD.encode([&random[..], &content].concat()))
}

fn open(sealed: &str, password: &str) -> Option<Nodes> {
    let mut bytes = BASE64_STANDARD.decode(sealed).ok()?;
    let (random, content) = bytes.split_at_mut_checked(SALT_BYTES + NONCE_LEN)?;
    let (salt, nonce) = random.split_at(SALT_BYTES);
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let plain = key_of(password, salt)?.open_in_place(nonce, Aad::empty(), content).ok()?;
    serde_json::from_slice(plain).ok()
}

#[cfg(test)]
mod tests {
    use ottla_common::cluster_tree::RemoteLog;
    use ottla_common::types::Uuid;

    use super::*;

    #[test]
    fn secrets_are_encrypted_or_left_out_and_the_default_retention_never_is() {
        let broker = r#"{"version":1,"config":{"log.retention.ms":"-1","ssl.key.password":"s3cr",
                "plugin.api.key":"s3cr"}}"#;
        let all = [("/config/users/alice", "s3cr"), ("/config/brokers/<default>", broker)];
        let all: Nodes = all.into_iter().map(|(path, it)| (path.into(), it.into())).collect();
        for password in [None, Some("right")] {
            let backup = TreeBackup::new(all.clone(), password, 0).unwrap();
            let stored = String::from_utf8(crate::format::wrap(&backup)).unwrap();
            assert!(!stored.contains("s3cr") && stored.contains("log.retention.ms"), "{stored}");
            assert_eq!(backup.secret_nodes, 2);
        }
        let mut backup = TreeBackup::new(all.clone(), Some("right"), 0).unwrap();
        assert!(backup.unseal("wrong").is_err());
        backup.unseal("right").unwrap();
        assert_eq!(backup.nodes, all);
    }

    #[test]
    fn roles_levels_and_purges_are_backed_up_but_no_locks() {
        let purge = RemoteLog::purge_path(Uuid([7; 16]));
        for path in ["/cluster/roles/ops", "/features", "/cluster/schema_ids", purge.as_str()] {
            assert!(is_backed_up(path), "{path}");
        }
        let pointer = RemoteLog::path(Uuid([7; 16]), 0);
        for path in
            ["/controller", "/cluster/repairing", "/cluster/adoption_lock", pointer.as_str()]
        {
            assert!(!is_backed_up(path), "{path}");
        }
    }

    #[test]
    fn nothing_is_left_of_a_user_that_is_left_out() {
        let all = [
            ("/config/users", ""),
            ("/config/users/a", "{}"),
            ("/config/users/a/clients", ""),
            ("/config/users/a/clients/b", "{}"),
        ];
        let all: Nodes = all.into_iter().map(|(path, it)| (path.into(), it.into())).collect();
        let mut backup = TreeBackup::new(all, None, 0).unwrap();
        backup.drop_orphans();
        assert_eq!(Vec::from_iter(backup.nodes.into_keys()), ["/config/users"]);
    }
}
