//! Selects TLS versions and cipher suites by their standard names, which Java uses too.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::error::TlsError;

/// The allowed TLS versions and cipher suites. An empty list allows all that rustls offers. Other
/// names, such as `TLSv1.1` or suites with CBC, are skipped; it is an error if none remains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsProtocols {
    /// `TLSv1.2`, `TLSv1.3`.
    pub versions: Vec<String>,
    /// Such as `TLS_AES_128_GCM_SHA256`, the preferred one first.
    pub cipher_suites: Vec<String>,
}

impl TlsProtocols {
    /// Fails if no version or no cipher suite remains.
    pub fn check(&self) -> Result<(), TlsError> {
        self.provider().map(drop)
    }

    pub(super) fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
        let is_allowed = |name| self.versions.is_empty() || self.versions.iter().any(|v| v == name);
        let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
        let allowed: Vec<_> =
            known.filter_map(|(name, version)| is_allowed(name).then_some(version)).collect();
        if allowed.is_empty() {
            let reason = format!("{:?} has neither TLSv1.2 nor TLSv1.3", self.versions.join(","));
            return Err(TlsError::setting("ssl.enabled.protocols", reason));
        }
        Ok(allowed)
    }

    pub(super) fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let mut provider = ring_provider();
        let versions = self.versions()?;
        provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
        if self.cipher_suites.is_empty() {
            return Ok(Arc::new(provider));
        }
        let offered = std::mem::take(&mut provider.cipher_suites);
        let named = |name: &String| offered.iter().copied().find(|suite| name_of(suite) == *name);
        provider.cipher_suites = self.cipher_suites.iter().filter_map(named).collect();
        if provider.cipher_suites.is_empty() {
            let offered = offered.iter().map(name_of).collect::<Vec<_>>().join(", ");
            let reason = format!("none of them is offered; choose among {offered}");
            return Err(TlsError::setting("ssl.cipher.suites", reason));
        }
        Ok(Arc::new(provider))
    }
}

#[expect(deprecated, reason = "it lacks post-quantum key exchange, but is quick to build")]
pub(super) fn ring_provider() -> CryptoProvider {
    ring::default_provider()
}

/// The standard name of a suite. rustls spells those of TLS 1.3 with the prefix `TLS13_`.
fn name_of(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
