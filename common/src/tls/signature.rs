//! Verifies signatures with the key of a certificate: those of handshakes, of certificates and of
//! revocation lists. rustls cannot read all certificates that `chain` accepts, so the key is taken
//! out here.

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::X509Certificate;

use super::certificate::{check_key, read};
use super::curves::ALGORITHMS;
use super::der::{SEQUENCE, element};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// The supported algorithms that match the identifier after the signed part of a certificate or a
/// revocation list. There is one for each kind of key.
pub(super) fn algorithms_of(der: &[u8]) -> Vec<Algorithm> {
    let signed = element(der, SEQUENCE).and_then(|(body, _)| element(body, SEQUENCE));
    let named = signed.and_then(|(_, rest)| element(rest, SEQUENCE)).map(|(named, _)| named);
    let all = ALGORITHMS.all.iter().copied();
    all.filter(|one| Some(one.signature_alg_id().as_ref()) == named).collect()
}

/// Whether the signature is the issuer's. Fails if its key is not supported.
pub(super) fn is_by(
    issuer: &X509Certificate<'_>,
    algorithms: &[Algorithm],
    signed: &[u8],
    signature: &[u8],
) -> Result<bool, Error> {
    check_key(issuer)?;
    let key = SubjectPublicKeyInfoDer::from(issuer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    Ok(algorithms.iter().any(|one| key.verify_signature(*one, signed, signature).is_ok()))
}

pub(crate) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = key_of(certificate)?;
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let known = ALGORITHMS.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let is_valid = known.is_some_and(|(_, known)| {
        known.iter().any(|one| key.verify_signature(*one, message, signed.signature()).is_ok())
    });
    if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

pub(crate) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature_with_raw_key(message, &key_of(certificate)?, signed, &ALGORITHMS)
}

fn key_of<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let certificate = read(certificate)?;
    check_key(&certificate)?;
    Ok(certificate.tbs_certificate.subject_pki.raw.into())
}
