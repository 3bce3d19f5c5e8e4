//! How a broker or a tool reaches the coordinators and proves who it is. Both read the same keys:
//!
//! | key | meaning |
//! |---|---|
//! | `coordinator.user`, `coordinator.password` | a login with ZooKeeper's `digest` scheme |
//! | `coordinator.ssl.enable` | whether to use TLS |
//! | `coordinator.ssl.*` | Kafka's `ssl.*` keys; a key store's certificate is an `x509` login |

use std::io;

use super::protocol::DigestCredential;
use crate::net::ResolvedAddress;
use crate::tls::properties::SslProperties;
use crate::tls::{Connector, Stream};

const USER: &str = "coordinator.user";
const PASSWORD: &str = "coordinator.password";
const TLS: &str = "coordinator.ssl.enable";

/// The default is an anonymous client without TLS.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorLogin {
    pub tls: Option<Connector>,
    pub digest: Option<DigestCredential>,
}

impl CoordinatorLogin {
    /// Reads the keys, and the stores that they name. `get` returns the value of a key.
    pub fn from_properties(get: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let filled = |key| get(key).filter(|value| !value.is_empty());
        let digest = match (filled(USER), filled(PASSWORD)) {
            (None, None) => None,
            // The coordinator takes the text before the first colon as the user name.
            (Some(user), Some(_)) if user.contains(':') => {
                return Err(format!("{USER} must not contain a colon"));
            }
            (Some(user), Some(password)) => Some(DigestCredential(format!("{user}:{password}"))),
            _ => return Err(format!("set both {USER} and {PASSWORD}, or neither")),
        };
        let unusable = |error| format!("cannot use the coordinator.ssl.* settings: {error}");
        let prefixed = |key: &str| get(&format!("coordinator.{key}"));
        let options = SslProperties(&prefixed).connector_options().map_err(unusable)?;
        let tls = match filled(TLS).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
            Some("true") => Some(Connector::new(&options).map_err(unusable)?),
            None if options.trust_store.is_some() || options.key_store.is_some() => {
                return Err(format!("a coordinator.ssl.* store is set: set {TLS} too"));
            }
            None | Some("false") => None,
            Some(other) => return Err(format!("{TLS}: expected true or false, not {other:?}")),
        };
        Ok(Self { tls, digest })
    }

    /// Whether the client presents a password or a certificate.
    pub fn has_identity(&self) -> bool {
        self.digest.is_some()
            || self.tls.as_ref().is_some_and(|tls| tls.options().key_store.is_some())
    }

    /// Connects to a member. The caller limits the duration.
    pub async fn dial(&self, address: &ResolvedAddress) -> io::Result<Stream> {
        let socket = address.connect().await?;
        match &self.tls {
            None => Ok(Stream::Plain(socket)),
            Some(tls) => Ok(Box::pin(tls.connect(address.host(), socket)).await?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<CoordinatorLogin, String> {
        let get = |key: &str| pairs.iter().find(|pair| pair.0 == key).map(|pair| pair.1.to_owned());
        CoordinatorLogin::from_properties(&get)
    }

    #[test]
    fn a_password_is_an_identity_and_is_not_printed() {
        assert!(!read(&[]).unwrap().has_identity());
        let login = read(&[(USER, "broker"), (PASSWORD, "hush")]).unwrap();
        assert!(login.has_identity() && !format!("{login:?}").contains("hush"));
    }

    #[test]
    fn half_a_setting_is_refused() {
        assert!(read(&[(USER, "broker")]).unwrap_err().contains(PASSWORD));
        assert!(read(&[(USER, "a:b"), (PASSWORD, "c")]).unwrap_err().contains("colon"));
        assert!(read(&[(TLS, "yes")]).unwrap_err().contains("true or false"));
        let store = ("coordinator.ssl.truststore.location", "ca.pem");
        assert!(read(&[store]).unwrap_err().contains(TLS));
    }
}
