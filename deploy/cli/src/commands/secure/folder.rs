//! The folder that `ottla secure init` fills: where each file is, and how it is written.
//!
//! ```text
//! ca.pem, ca.key                       the authority
//! client.properties, kcat.properties   the first administrator
//! servers/HOST/                        all that one server needs
//! clients/NAME.pem                     certificates of clients
//! ```

use std::fs::{DirBuilder, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};

use super::authority::Authority;
use crate::files;

pub(crate) const CA_CERTIFICATE: &str = "ca.pem";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const SERVER_KEY_STORE: &str = "server.pem";
pub(crate) const BROKER_FILE: &str = "broker.properties";
pub(crate) const SECRETS_EXTENSION: &str = "secrets";
pub(crate) const CLIENT_PROPERTIES: &str = "client.properties";
pub(crate) const KCAT_PROPERTIES: &str = "kcat.properties";

const GROUP_READ: u32 = 0o040;

#[derive(Debug)]
pub(crate) struct SecureFolder {
    /// Absolute, because the config files name other files by it.
    root: PathBuf,
}

impl SecureFolder {
    pub(crate) fn new(root: &Path) -> anyhow::Result<Self> {
        Ok(Self { root: std::path::absolute(root)? })
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(crate) fn servers(&self) -> PathBuf {
        self.root.join("servers")
    }

    pub(crate) fn server(&self, host: &str) -> PathBuf {
        self.servers().join(host)
    }

    pub(crate) fn client(&self, name: &str) -> PathBuf {
        self.root.join("clients").join(format!("{name}.pem"))
    }

    pub(crate) fn create_authority(&self) -> anyhow::Result<Authority> {
        let authority = Authority::generate()?;
        create(&self.file(CA_KEY), &authority.key_pem())?;
        create_public(&self.file(CA_CERTIFICATE), &authority.certificate_pem()?)?;
        Ok(authority)
    }

    pub(crate) fn authority(&self) -> anyhow::Result<Authority> {
        let path = self.file(CA_KEY);
        let text = files::text(&path)
            .context("--dir must be a directory created by \"ottla secure init\"")?;
        let authority =
            Authority::from_key_pem(&text).with_context(|| path.display().to_string())?;
        let trusted = self.file(CA_CERTIFICATE);
        authority
            .check_certificate(&files::text(&trusted)?)
            .map_err(|reason| anyhow!("{} {reason} {}", path.display(), trusted.display()))?;
        Ok(authority)
    }
}

/// Creates a file that only its owner can read. Fails if it exists.
pub(crate) fn create(path: &Path, text: &str) -> anyhow::Result<()> {
    write_new(path, text, 0o600)
}

pub(crate) fn create_public(path: &Path, text: &str) -> anyhow::Result<()> {
    write_new(path, text, 0o644)
}

/// Like [`create`], with the permissions of another file.
pub(crate) fn create_like(path: &Path, text: &str, model: &Path) -> anyhow::Result<()> {
    write_new(path, text, model.metadata().map_or(0o600, |model| model.mode() & 0o644))
}

/// Like [`create`], but replaces an existing file in one step, because a server may be reading it.
/// The file keeps its owner, and a group that may read it: either may be the server's.
pub(crate) fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let temporary = path.with_extension(format!("{:08x}.tmp", fastrand::u32(..)));
    create(&temporary, text)?;
    let renamed = || {
        if let Ok(old) = path.metadata() {
            let is_shared = old.mode() & GROUP_READ != 0;
            if is_shared || old.uid() != temporary.metadata()?.uid() {
                std::os::unix::fs::chown(&temporary, Some(old.uid()), Some(old.gid()))?;
            }
            if is_shared {
                std::fs::set_permissions(&temporary, Permissions::from_mode(0o600 | GROUP_READ))?;
            }
        }
        std::fs::rename(&temporary, path)
    };
    renamed()
        .inspect_err(|_| drop(std::fs::remove_file(&temporary)))
        .with_context(|| format!("cannot replace {}", path.display()))
}

fn write_new(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    let written = || {
        if let Some(parent) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    written().with_context(|| format!("cannot create {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_stays_readable_for_its_group_but_never_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SERVER_KEY_STORE);
        create(&path, "old").unwrap();
        for (before, after) in [(0o600, 0o600), (0o640, 0o640), (0o666, 0o640)] {
            std::fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            replace(&path, "new").unwrap();
            assert_eq!(path.metadata().unwrap().mode() & 0o777, after, "{before:o}");
        }
    }
}
