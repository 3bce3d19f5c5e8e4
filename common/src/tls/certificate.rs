//! What a certificate says about its owner. Names are compared as text and addresses as numbers;
//! DNS is never asked, since whoever owns an address also controls its reverse lookup.

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

pub fn read<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let read = X509Certificate::from_der(certificate);
    read.map(|(_, read)| read).map_err(|_| CertificateError::BadEncoding.into())
}

pub fn alternative_names<'a>(certificate: &X509Certificate<'a>) -> Vec<GeneralName<'a>> {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map(|names| names.value.general_names.clone()).unwrap_or_default()
}

/// A host name or an address; IPv6 addresses may be in brackets.
pub fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned()).ok()
}

/// Checks that a certificate is for `name`. As in Java and OpenSSL, the common name counts for a
/// host name if the certificate has no alternative DNS name.
pub fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let read = read(certificate)?;
    let is_dns = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
    if let ServerName::DnsName(host) = name
        && read.subject_alternative_name().is_ok()
        && !alternative_names(&read).iter().any(is_dns)
        && let Some(Ok(common)) = read.subject().iter_common_name().last().map(|cn| cn.as_str())
        && common.eq_ignore_ascii_case(host.as_ref())
    {
        return Ok(());
    }
    let parsed = ParsedCertificate::try_from(certificate);
    verify_server_name(&parsed.map_err(|_| CertificateError::NotValidForName)?, name)
}

/// The earliest expiry of any certificate in a chain, in seconds since 1970.
pub fn expiry_s(chain: &[CertificateDer<'_>]) -> i64 {
    let chain = chain.iter().filter_map(|certificate| read(certificate).ok());
    chain.map(|certificate| certificate.validity().not_after.timestamp()).min().unwrap_or(i64::MAX)
}
