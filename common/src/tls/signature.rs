//! Verifies the signature with which a peer proves that it has the key of its certificate. rustls
//! cannot read all certificates that `chain` accepts, so the key is taken out here.

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error};
use webpki::RawPublicKeyEntity;

use super::certificate::{check_key, read};
use super::curves::ALGORITHMS;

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
