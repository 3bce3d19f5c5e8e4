//! Certificate revocation lists, from a file beside the trust store: any number in PEM, or one in
//! DER. Nothing is fetched from the network.
//!
//! The operator vouches for the file as for the trust store, and a list can only take access away,
//! so its signature is not verified. A list stays in force after its `nextUpdate`, and an authority
//! without a list has revoked nothing.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer, ReasonCode, X509Certificate};

use super::certificate::CanonicalName;
use super::der::SEQUENCE;
use super::error::TlsError;
use super::store_source::Store;
use super::{pem, stores};

/// The extension of an entry that names another issuer than that of the list.
const CERTIFICATE_ISSUER: &str = "2.5.29.29";

#[derive(Debug, Default)]
pub(crate) struct Revocations {
    /// Serial numbers by issuer.
    revoked: HashMap<CanonicalName, HashSet<BigUint>>,
    /// The earliest time at which an issuer has promised a newer list, in seconds since 1970.
    pub next_update_s: Option<i64>,
}

impl Revocations {
    /// Reads the lists of a trust store, if it has any.
    pub(crate) fn of(store: &Store) -> Result<Self, TlsError> {
        let Some(path) = &store.revocation_lists else { return Ok(Self::default()) };
        let place = path.display().to_string();
        Self::read(path).map_err(|reason| TlsError::Store { place, reason })
    }

    fn read(path: &Path) -> Result<Self, String> {
        let bytes = stores::read_file(path)?;
        let lists = match bytes.first() {
            Some(&SEQUENCE) => vec![bytes],
            _ => pem::revocation_lists(&String::from_utf8_lossy(&bytes))?,
        };
        if lists.is_empty() {
            return Err("no revocation list (X509 CRL) is in it".to_owned());
        }
        let mut all = Self::default();
        lists.iter().try_for_each(|list| all.add(list))?;
        Ok(all)
    }

    fn add(&mut self, der: &[u8]) -> Result<(), String> {
        let Ok(([], list)) = CertificateRevocationList::from_der(der) else {
            return Err("a revocation list cannot be read; several must be in PEM".to_owned());
        };
        let next_update_s = list.next_update().map(|time| time.timestamp());
        self.next_update_s = self.next_update_s.into_iter().chain(next_update_s).min();
        let revoked = self.revoked.entry(CanonicalName::of(list.issuer())).or_default();
        for entry in list.iter_revoked_certificates() {
            if entry.extensions().iter().any(|one| one.oid.to_id_string() == CERTIFICATE_ISSUER) {
                return Err("indirect revocation lists are not supported".to_owned());
            }
            if entry.reason_code().is_none_or(|(_, reason)| reason != ReasonCode::RemoveFromCRL) {
                revoked.insert(entry.serial().clone());
            }
        }
        Ok(())
    }

    pub(crate) fn check(&self, certificate: &X509Certificate<'_>) -> Result<(), Error> {
        match self.revoked.get(&CanonicalName::of(certificate.issuer())) {
            Some(revoked) if revoked.contains(&certificate.serial) => {
                Err(CertificateError::Revoked.into())
            }
            _ => Ok(()),
        }
    }
}
