//! Certificate revocation lists, from a file beside the trust store: any number in PEM, or one in
//! DER. Nothing is fetched from the network.
//!
//! The operator vouches for the file as for the trust store. Where that has the issuer of a list,
//! the signature is verified nevertheless: a damaged serial number would silently undo a
//! revocation. A list stays in force after its `nextUpdate`, and an authority without a list has
//! revoked nothing.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer, ReasonCode, X509Certificate};

use super::certificate::{self, CanonicalName};
use super::der::SEQUENCE;
use super::error::TlsError;
use super::store_source::{Store, read_file};
use super::{pem, signature};
use crate::text;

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
    /// Reads the lists of a trust store, if it has any. `trusted` are its certificates.
    pub(crate) fn of(store: &Store, trusted: &[CertificateDer<'_>]) -> Result<Self, TlsError> {
        let Some(path) = &store.revocation_lists else { return Ok(Self::default()) };
        let place = path.display().to_string();
        Self::read(path, trusted).map_err(|reason| TlsError::Store { place, reason })
    }

    fn read(path: &Path, trusted: &[CertificateDer<'_>]) -> Result<Self, String> {
        let bytes = read_file(path)?;
        let lists = match bytes.first() {
            Some(&SEQUENCE) => vec![bytes],
            _ => pem::revocation_lists(&text::decode(bytes))?,
        };
        if lists.is_empty() {
            return Err("no revocation list (X509 CRL) is in it".to_owned());
        }
        let mut all = Self::default();
        lists.iter().try_for_each(|list| all.add(list, trusted))?;
        Ok(all)
    }

    fn add(&mut self, der: &[u8], trusted: &[CertificateDer<'_>]) -> Result<(), String> {
        let Ok(([], list)) = CertificateRevocationList::from_der(der) else {
            return Err("a revocation list cannot be read; several must be in PEM".to_owned());
        };
        check_signature(&list, der, trusted)?;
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

/// Passes if it cannot be told: the trust store lacks the issuer, or an algorithm is not supported.
fn check_signature(
    list: &CertificateRevocationList<'_>,
    der: &[u8],
    trusted: &[CertificateDer<'_>],
) -> Result<(), String> {
    let (name, algorithms) = (CanonicalName::of(list.issuer()), signature::algorithms_of(der));
    let readable = trusted.iter().filter_map(|one| certificate::read(one).ok());
    let issuers: Vec<_> = readable.filter(|one| CanonicalName::of(one.subject()) == name).collect();
    let (signed, value) = (list.tbs_cert_list.as_ref(), &list.signature_value.data);
    let may_be_by = |issuer: &X509Certificate<'_>| {
        signature::is_by(issuer, &algorithms, signed, value).unwrap_or(true)
    };
    if algorithms.is_empty() || issuers.is_empty() || issuers.iter().any(may_be_by) {
        return Ok(());
    }
    Err(format!(
        "the revocation list of {} is damaged, or not from the authority of that name in the trust \
         store",
        list.issuer()
    ))
}
