//! Decides whether a peer's certificate leads to the trust store, by RFC 5280 as Java applies it.
//!
//! webpki, the verifier of rustls, follows the rules of the public web. It refuses much that a
//! company's own authorities issue (version 1, policies, constraints on subjects and URIs) and
//! ignores key usages, so it verifies only the signatures here.
//!
//! A certificate that is in the trust store itself needs only to be valid now. If it does not
//! belong to an authority, what it has signed is not accepted.

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::{CertificateError, DistinguishedName, Error};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{CanonicalName, read};
use super::error::refusal;
use super::extensions::{self, Role};
use super::revocation::Revocations;
use super::{name_constraints, signature};

/// The most certificates between a peer's and the trust store.
const INTERMEDIATES_MAX: usize = 8;

/// The most signatures that are verified for one peer, which chooses the candidates before it has
/// logged in.
const SIGNATURES_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Trust {
    trusted: Vec<Trusted>,
    revocations: Revocations,
}

#[derive(Debug)]
struct Trusted {
    der: CertificateDer<'static>,
    subject: CanonicalName,
    hint: DistinguishedName,
    is_authority: bool,
}

impl Trust {
    /// Skips certificates that cannot be read, and fails if none remains.
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revocations: Revocations,
    ) -> Result<Self, String> {
        let trusted = certificates.iter().filter_map(|der| {
            let certificate = read(der).ok()?;
            Some(Trusted {
                der: der.clone(),
                subject: CanonicalName::of(certificate.subject()),
                hint: certificate.subject().as_raw().to_vec().into(),
                // Version 1 cannot say so.
                is_authority: certificate.version() == X509Version::V1
                    || extensions::check_authority(&certificate).is_ok(),
            })
        });
        let trusted: Vec<Trusted> = trusted.collect();
        if trusted.is_empty() {
            let count = certificates.len();
            return Err(format!("no certificate to trust, and {count} that cannot be read"));
        }
        Ok(Self { trusted, revocations })
    }

    /// The subjects that a server names in its request for a client certificate.
    pub(crate) fn hints(&self) -> Vec<DistinguishedName> {
        self.trusted.iter().map(|trusted| trusted.hint.clone()).collect()
    }

    /// `others` are the further certificates that the peer has sent, in any order.
    pub(crate) fn verify(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let certificate = read(own)?;
        check_validity(&certificate, now_s)?;
        self.revocations.check(&certificate)?;
        if self.trusted.iter().any(|trusted| trusted.der == *own) {
            return Ok(());
        }
        let others: Vec<X509Certificate<'_>> =
            others.iter().filter_map(|other| read(other).ok()).collect();
        let mut search =
            Search { trust: self, role, now_s, signatures_left: SIGNATURES_MAX, refusal: None };
        match search.completes(&others, &mut vec![&certificate]) {
            true => Ok(()),
            false => Err(search.refusal.unwrap_or(CertificateError::UnknownIssuer.into())),
        }
    }
}

/// A search for a valid path. There can be several paths, as when an authority has been renewed or
/// has two issuers.
struct Search<'a> {
    trust: &'a Trust,
    role: Role,
    now_s: i64,
    signatures_left: usize,
    /// Why the first path that was found is not valid.
    refusal: Option<Error>,
}

impl Search<'_> {
    /// Whether `path`, which starts with the peer's certificate, can be continued to the trust
    /// store.
    fn completes<'c>(
        &mut self,
        others: &'c [X509Certificate<'c>],
        path: &mut Vec<&'c X509Certificate<'c>>,
    ) -> bool {
        let Some(&last) = path.last() else { return false };
        let (issuer, trust) = (CanonicalName::of(last.issuer()), self.trust);
        for anchor in trust.trusted.iter().filter(|one| one.is_authority && one.subject == issuer) {
            if let Ok(anchor) = read(&anchor.der)
                && self.has_signed(&anchor, last)
            {
                match self.check(path, &anchor) {
                    Ok(()) => return true,
                    Err(error) => self.refuse(error),
                }
            }
        }
        if path.len() > INTERMEDIATES_MAX {
            return false;
        }
        for next in others {
            if CanonicalName::of(next.subject()) == issuer
                && path.iter().all(|earlier| earlier.as_raw() != next.as_raw())
                && self.has_signed(next, last)
            {
                path.push(next);
                if self.completes(others, path) {
                    return true;
                }
                path.pop();
            }
        }
        false
    }

    fn refuse(&mut self, error: Error) {
        self.refusal.get_or_insert(error);
    }

    fn has_signed(&mut self, issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
        let Some(left) = self.signatures_left.checked_sub(1) else { return false };
        self.signatures_left = left;
        verify_signature(issuer, issued).unwrap_or_else(|error| {
            self.refuse(error);
            false
        })
    }

    /// Checks a path whose signatures are right. As in Java, the anchor need not be valid now.
    fn check(
        &self,
        path: &[&X509Certificate<'_>],
        anchor: &X509Certificate<'_>,
    ) -> Result<(), Error> {
        self.trust.revocations.check(anchor)?;
        name_constraints::check(anchor, path)?;
        for (index, certificate) in path.iter().enumerate() {
            check_validity(certificate, self.now_s)?;
            self.trust.revocations.check(certificate)?;
            extensions::check_understood(certificate)?;
            extensions::check_purpose(certificate, self.role)?;
            let below = &path[..index];
            if below.is_empty() {
                extensions::check_signs_handshakes(certificate, self.role)?;
            } else {
                extensions::check_authority(certificate)?;
                extensions::check_path_length(certificate, below)?;
                name_constraints::check(certificate, below)?;
            }
        }
        extensions::check_policies(path)
    }
}

/// Whether the signature is the issuer's. Fails if that cannot be told.
fn verify_signature(
    issuer: &X509Certificate<'_>,
    issued: &X509Certificate<'_>,
) -> Result<bool, Error> {
    if issued.signature_algorithm != issued.tbs_certificate.signature {
        return Err(CertificateError::BadEncoding.into());
    }
    let algorithms = signature::algorithms_of(issued.as_raw());
    if algorithms.is_empty() {
        let oid = issued.signature_algorithm.algorithm.to_id_string();
        let reason = format!(
            "is signed with an algorithm that is not supported ({oid}); use RSA or ECDSA with \
             SHA-256, SHA-384 or SHA-512, or Ed25519"
        );
        return Err(refusal(issued, &reason));
    }
    let signed = issued.tbs_certificate.as_ref();
    signature::is_by(issuer, &algorithms, signed, &issued.signature_value.data)
}

fn check_validity(certificate: &X509Certificate<'_>, now_s: i64) -> Result<(), Error> {
    let validity = certificate.validity();
    if now_s < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet.into())
    } else if now_s > validity.not_after.timestamp() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}
