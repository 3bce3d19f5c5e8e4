//! The file in which `ottla login` keeps a person's tokens. Only its owner can read it.
//!
//! All commands of a profile share it. They change it under a lock, since a provider that rotates
//! refresh tokens takes the second use of one for theft, and ends the login.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::config::OidcConfig;
use super::error::OidcError;
use super::tokens::PersonTokens;
use crate::config::Secret;

const VERSION: u32 = 1;

/// Longer than the requests of a refresh may take.
const LOCK_WAIT: Duration = Duration::from_secs(70);
const LOCK_PAUSE: Duration = Duration::from_millis(25);

#[derive(Clone, Debug)]
pub struct TokenFile(PathBuf);

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    issuer: String,
    client_id: String,
    subject: String,
    name: String,
    access_token: String,
    refresh_token: Option<String>,
    issued_at_ms: i64,
    expires_at_ms: i64,
}

impl TokenFile {
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// Held until the result is dropped. It is on a file of its own, which is never replaced.
    pub(super) async fn lock(&self) -> Result<File, OidcError> {
        self.lock_within(LOCK_WAIT).await
    }

    pub(super) async fn lock_within(&self, wait: Duration) -> Result<File, OidcError> {
        let opened = || {
            let folder = self.0.parent().unwrap_or(Path::new(""));
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            OpenOptions::new().append(true).create(true).mode(0o600).open(self.beside(".lock"))
        };
        let file = opened().map_err(|error| self.failure("lock", &error))?;
        let deadline = Instant::now() + wait;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {}
                Err(error) => return Err(self.failure("lock", &error)),
            }
            sleep(LOCK_PAUSE).await;
        }
    }

    /// Tokens of another issuer or client do not count, so that they are never sent to this one.
    pub(super) fn read(&self, config: &OidcConfig) -> Result<PersonTokens, OidcError> {
        let logged_out = |reason: &str| OidcError::LoggedOut(reason.to_owned());
        let bytes = fs::read(&self.0).map_err(|error| match error.kind() {
            ErrorKind::NotFound => logged_out("you are not signed in"),
            _ => self.failure("read", &error),
        })?;
        // Not the parser's message, which may quote a token.
        let stored = serde_json::from_slice::<Stored>(&bytes).ok();
        let stored = stored.filter(|stored| stored.version == VERSION).ok_or_else(|| {
            logged_out(&format!("{} is damaged, or of a later version", self.0.display()))
        })?;
        if stored.issuer != config.issuer || stored.client_id != config.client_id {
            return Err(logged_out("you signed in with another oidc.issuer or oidc.client.id"));
        }
        Ok(PersonTokens {
            subject: stored.subject,
            name: stored.name,
            nonce: None,
            access: Secret::new(stored.access_token),
            refresh: stored.refresh_token.map(Secret::new),
            issued_at_ms: stored.issued_at_ms,
            expires_at_ms: stored.expires_at_ms,
        })
    }

    /// Replaces the file in one step, so that readers need no lock. The caller holds it.
    pub(super) fn write(
        &self,
        config: &OidcConfig,
        tokens: &PersonTokens,
    ) -> Result<(), OidcError> {
        let stored = Stored {
            version: VERSION,
            issuer: config.issuer.clone(),
            client_id: config.client_id.clone(),
            subject: tokens.subject.clone(),
            name: tokens.name.clone(),
            access_token: tokens.access.expose().to_owned(),
            refresh_token: tokens.refresh.as_ref().map(|token| token.expose().to_owned()),
            issued_at_ms: tokens.issued_at_ms,
            expires_at_ms: tokens.expires_at_ms,
        };
        let written = || -> io::Result<()> {
            let new = self.beside(".new");
            remove_if_present(&new)?;
            let mut file =
                OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
            file.write_all(&serde_json::to_vec(&stored)?)?;
            file.sync_all()?;
            fs::rename(&new, &self.0)
        };
        written().map_err(|error| self.failure("write", &error))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.exists()
    }

    pub fn remove(&self) -> Result<(), OidcError> {
        let removed = remove_if_present(&self.beside(".new")).and(remove_if_present(&self.0));
        removed.map_err(|error| self.failure("delete", &error))
    }

    fn beside(&self, suffix: &str) -> PathBuf {
        let mut path = self.0.clone().into_os_string();
        path.push(suffix);
        path.into()
    }

    fn failure(&self, verb: &str, error: &dyn std::error::Error) -> OidcError {
        OidcError::Unavailable(format!("cannot {verb} {}: {error}", self.0.display()))
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
