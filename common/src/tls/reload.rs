//! Detects replaced files, and tests new certificates before they are used. Open connections keep
//! the certificates with which they started.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection,
};

use super::certificate;
use super::error::explain;
use super::options::ReloadChecks;
use super::store_source::Store;
use super::subject::{self, Spelling};

/// How often the files are checked.
pub(crate) const CHECKED_EVERY: Duration = Duration::from_secs(5);

/// Detects that a file was replaced, also behind a symlink: time of modification, size and inode.
type Stamp = Option<(SystemTime, u64, u64)>;

/// Identifies versions of files. Take it before reading them, so that a concurrent change is
/// detected later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stamps(Vec<Stamp>);

impl Stamps {
    pub(crate) fn of(key_store: Option<&Store>, trust_store: Option<&Store>) -> Self {
        Self(key_store.into_iter().chain(trust_store).flat_map(Store::paths).map(stamp).collect())
    }
}

fn stamp(path: &Path) -> Stamp {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len(), metadata.ino()))
}

/// Checks that the `new` certificate may replace the `old` one.
pub(crate) fn check_successor(
    checks: ReloadChecks,
    old: &CertificateDer<'_>,
    new: &CertificateDer<'_>,
) -> Result<(), String> {
    let [was, is] = [old, new].map(|one| subject::of(one, Spelling::Java).unwrap_or_default());
    if checks.keeps_subject && was != is {
        return Err(format!(
            "the subject changes from {was:?} to {is:?}; set ssl.allow.dn.changes=true to allow it"
        ));
    }
    let [was, is] = [old, new].map(|one| {
        certificate::read(one).map(|one| certificate::alternative_names(&one)).unwrap_or_default()
    });
    match was.iter().find(|name| checks.keeps_names && !is.contains(name)) {
        Some(lost) => Err(format!(
            "the certificate lacks {lost}, which the old one has; restart to allow it, or on a \
             broker's listener set ssl.allow.san.changes=true"
        )),
        None => Ok(()),
    }
}

/// Performs a handshake in memory, to reject unusable stores before a client depends on them.
/// `client` must not check the server's name: the name used here is a placeholder.
pub(crate) fn try_handshake(client: ClientConfig, server: Arc<ServerConfig>) -> Result<(), String> {
    /// More flights than any handshake has.
    const FLIGHTS_MAX: usize = 10;
    let failed = |error| format!("a test handshake failed: {}", explain(&error));
    let name = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
    let mut from = Connection::from(ClientConnection::new(Arc::new(client), name).map_err(failed)?);
    let mut to = Connection::from(ServerConnection::new(server).map_err(failed)?);
    let broke = |error: io::Error| format!("a test handshake failed: {error}");
    for _ in 0..FLIGHTS_MAX {
        let mut flight = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut flight).map_err(broke)?;
        }
        let mut rest = flight.as_slice();
        while !rest.is_empty() && to.read_tls(&mut rest).map_err(broke)? > 0 {
            to.process_new_packets().map_err(failed)?;
        }
        if !from.is_handshaking() && !to.is_handshaking() {
            return Ok(());
        }
        std::mem::swap(&mut from, &mut to);
    }
    Err("a test handshake did not end".to_owned())
}
