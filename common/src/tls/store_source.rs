//! Where keys and certificates are, and the passwords that open them.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::config::Secret;

/// Maximum size of a file, in bytes.
const FILE_SIZE_MAX: u64 = 16 * 1024 * 1024;

/// Keys or certificates, in PEM, PKCS #12 or JKS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub source: StoreSource,
    /// Empty if there is none.
    pub password: Secret,
    /// The password of the key, if it is not that of the store.
    pub key_password: Option<Secret>,
    /// The configured type, which must be `PEM`, `PKCS12` or `JKS`. The actual format is detected
    /// from the content.
    pub kind: Option<String>,
    /// Of a trust store: the file that lists revoked certificates.
    pub revocation_lists: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreSource {
    File(PathBuf),
    /// Two PEM files, as librdkafka has them.
    KeyAndChain {
        key: PathBuf,
        chain: PathBuf,
    },
    /// PEM text from a configuration. `key` is the name of its setting, for messages.
    Inline {
        key: &'static str,
        pem: Secret,
    },
}

impl Store {
    /// A store without a password.
    pub fn new(source: StoreSource) -> Self {
        let password = Secret::default();
        Self { source, password, key_password: None, kind: None, revocation_lists: None }
    }

    /// A file without a password.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::new(StoreSource::File(path.into()))
    }

    /// The files to watch for a new certificate.
    pub(super) fn paths(&self) -> Vec<&Path> {
        let mut paths: Vec<&Path> = match &self.source {
            StoreSource::File(path) => vec![path],
            StoreSource::KeyAndChain { key, chain } => vec![key, chain],
            StoreSource::Inline { .. } => Vec::new(),
        };
        paths.extend(self.revocation_lists.as_deref());
        paths
    }
}

/// A key may have been pasted where the name of its file belongs.
fn shown(path: &Path) -> String {
    let text = path.display().to_string();
    if text.contains("-----BEGIN") { "PEM text in place of a file name".to_owned() } else { text }
}

impl fmt::Display for StoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.write_str(&shown(path)),
            Self::KeyAndChain { key, chain } => {
                write!(f, "{} and {}", shown(key), shown(chain))
            }
            Self::Inline { key, .. } => f.write_str(key),
        }
    }
}

pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let size = std::fs::metadata(path).map_err(|error| error.to_string())?.len();
    if size > FILE_SIZE_MAX {
        return Err(format!("it has {size} bytes, more than {FILE_SIZE_MAX}"));
    }
    std::fs::read(path).map_err(|error| error.to_string())
}
