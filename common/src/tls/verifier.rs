//! Verifies the certificates of clients and servers. Where Java accepts more than webpki, this
//! follows Java: it accepts certificates that are in the trust store themselves, and certificates
//! of X.509 version 1 that were signed directly by an authority in the trust store. If a
//! certificate in the trust store does not belong to an authority, only the certificate itself is
//! accepted, not what it has signed.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::certificate::{check_name, read};
use super::signature;

/// The methods that rustls' traits for both sides have in common. The argument is the field with
/// the algorithms.
macro_rules! signature_checks {
    ($($field:ident).+) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls12(message, certificate, signed, &self.$($field).+)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            signature::verify_tls13(message, certificate, signed, &self.$($field).+)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$($field).+.supported_schemes()
        }
    };
}

/// Verifies certificates against a trust store.
#[derive(Debug)]
pub struct Verifier {
    /// Verifies what authorities have signed; `None` if the trust store has no authority.
    strict: Option<Arc<dyn ClientCertVerifier>>,
    roots: Arc<RootCertStore>,
    /// The whole trust store.
    trusted: Vec<CertificateDer<'static>>,
    /// Those of `trusted` that may sign others. `roots` holds the same in webpki's form.
    authorities: Vec<CertificateDer<'static>>,
    /// The subjects of the whole trust store, which the server names in its request for a client
    /// certificate.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    is_mandatory: bool,
}

impl Verifier {
    /// `is_mandatory`: whether clients must present a certificate.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        is_mandatory: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, String> {
        let mut known = RootCertStore::empty();
        let (added, refused) = known.add_parsable_certificates(trusted.iter().cloned());
        if added == 0 {
            return Err(format!("no certificate to trust, and {refused} that cannot be read"));
        }
        let authorities = trusted.iter().filter(|trusted| is_authority(trusted));
        let authorities: Vec<_> = authorities.cloned().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let roots = Arc::new(roots);
        let strict = if roots.is_empty() {
            None
        } else {
            let strict =
                WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
            Some(strict.build().map_err(|error| error.to_string())?)
        };
        let (hints, algorithms) = (known.subjects(), provider.signature_verification_algorithms);
        Ok(Self { strict, roots, trusted, authorities, hints, algorithms, is_mandatory })
    }

    /// Applies the same trust to servers.
    pub fn of_servers(self, checks_name: bool) -> ServerVerifier {
        ServerVerifier { trust: self, checks_name }
    }

    /// Judges the certificates that only Java accepts. `Ok(false)` leaves the decision to webpki.
    fn is_trusted_directly(
        &self,
        end_entity: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Result<bool, Error> {
        let certificate = read(end_entity)?;
        let is_listed = self.trusted.iter().any(|trusted| trusted == end_entity);
        if !is_listed && certificate.version() != X509Version::V1 {
            return Ok(false);
        }
        check_validity(&certificate, now)?;
        if is_listed || self.is_signed_by_trusted(&certificate) {
            Ok(true)
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    /// Whether an authority in the trust store has signed the certificate.
    fn is_signed_by_trusted(&self, certificate: &X509Certificate<'_>) -> bool {
        let issuers = self.authorities.iter().filter_map(|authority| {
            let (_, issuer) = X509Certificate::from_der(authority).ok()?;
            (issuer.subject().as_raw() == certificate.issuer().as_raw()).then_some(issuer)
        });
        let oid = certificate.signature_algorithm.algorithm.as_bytes();
        // An algorithm's ID is DER: the OID follows its tag and length.
        let identified = |id: &[u8]| id.get(2..).is_some_and(|id| id.starts_with(oid));
        let algorithms = self.algorithms.all.iter();
        let algorithms: Vec<_> =
            algorithms.filter(|known| identified(known.signature_alg_id().as_ref())).collect();
        let mut issuers = issuers;
        issuers.any(|issuer| {
            let key = SubjectPublicKeyInfoDer::from(issuer.public_key().raw);
            let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
            let signed = certificate.tbs_certificate.as_ref();
            let signature = &certificate.signature_value.data;
            algorithms.iter().any(|known| key.verify_signature(**known, signed, signature).is_ok())
        })
    }
}

/// Whether a certificate may sign others. Version 1 cannot express this; such certificates count as
/// authorities, as in Java.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = read(certificate) else { return false };
    let (Ok(constraints), Ok(usage)) = (certificate.basic_constraints(), certificate.key_usage())
    else {
        return false;
    };
    certificate.version() == X509Version::V1
        || constraints.is_some_and(|constraints| constraints.value.ca)
            && usage.is_none_or(|usage| usage.value.key_cert_sign())
}

fn check_validity(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = certificate.validity();
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet.into())
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.is_trusted_directly(end_entity, now)? {
            let strict = self.strict.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            strict.verify_client_cert(end_entity, intermediates, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!(algorithms);
}

/// Verifies a server's certificate against a trust store, and its host name if `checks_name`.
#[derive(Debug)]
pub struct ServerVerifier {
    trust: Verifier,
    checks_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Verifier { roots, algorithms, .. } = &self.trust;
        if !self.trust.is_trusted_directly(end_entity, now)? {
            let (own, all) = (ParsedCertificate::try_from(end_entity)?, algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&own, roots, intermediates, now, all)?;
        }
        if self.checks_name {
            check_name(end_entity, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!(trust.algorithms);
}
