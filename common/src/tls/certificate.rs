//! What a certificate says about its owner. Names are compared as text and addresses as numbers;
//! DNS is never asked, since whoever owns an address also controls its reverse lookup.

use std::net::IpAddr;

use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{CertificateError, Error};
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name,
};
use x509_parser::public_key::PublicKey;

use super::curves::ALGORITHMS;
use super::der::{SEQUENCE, element};
use super::error::refusal;

/// The sizes of RSA keys whose signatures can be verified, in bytes.
const RSA_SIZES: std::ops::RangeInclusive<usize> = 256..=1024;

pub(crate) fn read<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    match X509Certificate::from_der(certificate) {
        Ok(([], read)) => Ok(read),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// A subject or an issuer in the form in which Java compares them: without regard to case, runs of
/// blanks and the type of strings. Each part is a set of attributes, by OID and value.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CanonicalName(Vec<Vec<[Vec<u8>; 2]>>);

impl CanonicalName {
    pub(crate) fn of(name: &X509Name<'_>) -> Self {
        let parts = name.iter_rdn().map(|part| {
            let attributes = part.iter().map(|attribute| {
                let value = match text_of(attribute) {
                    Some(text) => {
                        let words: Vec<&str> = text.split_whitespace().collect();
                        words.join(" ").to_lowercase().into_bytes()
                    }
                    None => attribute.as_slice().to_vec(),
                };
                [attribute.attr_type().as_bytes().to_vec(), value]
            });
            let mut attributes: Vec<_> = attributes.collect();
            attributes.sort();
            attributes
        });
        Self(parts.collect())
    }

    /// Whether this name is `base` or below it.
    pub(crate) fn starts_with(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

/// The value of an attribute, in whichever type of string it is. A name constraint could otherwise
/// be evaded by the choice of a type.
fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks::<2>() else { return None };
            let units = units.iter().map(|unit| u16::from_be_bytes(*unit));
            char::decode_utf16(units).map(Result::ok).collect()
        }
        Tag::UniversalString => {
            let (units, []) = bytes.as_chunks::<4>() else { return None };
            units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect()
        }
        _ => Some(match str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(_) => bytes.iter().copied().map(char::from).collect(),
        }),
    }
}

/// Whether an authority has issued the certificate to itself, as when it changes its key.
pub(crate) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    CanonicalName::of(certificate.subject()) == CanonicalName::of(certificate.issuer())
}

/// The most specific common name.
pub(super) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    text_of(certificate.subject().iter_common_name().last()?)
}

/// Checks that signatures of the certificate's key can be verified, so that a refusal says why.
pub(crate) fn check_key(certificate: &X509Certificate<'_>) -> Result<(), Error> {
    let key = certificate.public_key();
    let kind = element(key.raw, SEQUENCE).and_then(|(body, _)| element(body, SEQUENCE));
    let kind = kind.map(|(kind, _)| kind).unwrap_or_default();
    let has_size = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            RSA_SIZES.contains(&rsa.modulus.iter().skip_while(|byte| **byte == 0).count())
        }
        _ => true,
    };
    if has_size && ALGORITHMS.all.iter().any(|one| one.public_key_alg_id().as_ref() == kind) {
        return Ok(());
    }
    let reason = "has a key that is not supported; use RSA of 2048 to 8192 bits, P-256, P-384, \
                  P-521 or Ed25519";
    Err(refusal(certificate, reason))
}

pub(crate) fn alternative_names<'a>(certificate: &X509Certificate<'a>) -> Vec<GeneralName<'a>> {
    let names = certificate.subject_alternative_name().ok().flatten();
    names.map(|names| names.value.general_names.clone()).unwrap_or_default()
}

/// A host name or an address; IPv6 addresses may be in brackets.
pub(crate) fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned()).ok()
}

/// Checks that a certificate is for `name`. As in Java and OpenSSL, the common name counts for a
/// host name if the certificate has no alternative DNS name.
pub(crate) fn check_name(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    let read = read(certificate)?;
    let common = common_name(&read).filter(|common| !common.contains('*'));
    let mut names = alternative_names(&read);
    if read.subject_alternative_name().is_ok()
        && !names.iter().any(|own| matches!(own, GeneralName::DNSName(_)))
    {
        names.extend(common.as_deref().map(GeneralName::DNSName));
    }
    let is_named = |own: &GeneralName<'_>| match (own, name) {
        (GeneralName::DNSName(own), ServerName::DnsName(host)) => covers(own, host.as_ref()),
        (GeneralName::IPAddress(own), ServerName::IpAddress(address)) => {
            address_of(own) == Some(IpAddr::from(*address))
        }
        _ => false,
    };
    if names.iter().any(is_named) {
        return Ok(());
    }
    let presented = names.iter().filter_map(|own| match own {
        GeneralName::DNSName(own) => Some(format!("{own:?}")),
        GeneralName::IPAddress(own) => Some(address_of(own)?.to_string()),
        _ => None,
    });
    let (expected, presented) = (name.to_owned(), presented.collect());
    Err(CertificateError::NotValidForNameContext { expected, presented }.into())
}

/// A wildcard stands for one whole label, in front of at least two others.
fn covers(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(parent), Some((_, own))) => parent.contains('.') && parent.eq_ignore_ascii_case(own),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// The earliest expiry of any certificate in a chain, in seconds since 1970.
pub(crate) fn expiry_s(chain: &[CertificateDer<'_>]) -> i64 {
    let chain = chain.iter().filter_map(|certificate| read(certificate).ok());
    chain.map(|certificate| certificate.validity().not_after.timestamp()).min().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        assert!(covers("*.example.org", "a.Example.org") && covers("a.b", "A.b."));
        for (pattern, host) in [
            ("*.example.org", "a.b.example.org"),
            ("*.example.org", "example.org"),
            ("*.org", "a.org"),
        ] {
            assert!(!covers(pattern, host), "{pattern} for {host}");
        }
    }

    #[test]
    fn a_name_is_the_same_in_every_type_of_string() {
        let organization = |tag: u8, value: &[u8]| {
            let wrap = |tag: u8, body: &[u8]| {
                [[tag, u8::try_from(body.len()).unwrap()].as_slice(), body].concat()
            };
            let attribute = [wrap(6, &[0x55, 4, 10]), wrap(tag, value)].concat();
            let der = wrap(SEQUENCE, &wrap(0x31, &wrap(SEQUENCE, &attribute)));
            CanonicalName::of(&X509Name::from_der(&der).unwrap().1)
        };
        let (text, expected) = ("\u{d6}L  Team", organization(0x0c, "\u{f6}l team".as_bytes()));
        let bmp: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let universal: Vec<u8> = text.chars().flat_map(|c| u32::from(c).to_be_bytes()).collect();
        // TeletexString with UTF-8 and with Latin-1, BMPString, and UniversalString.
        assert_eq!(organization(0x14, text.as_bytes()), expected);
        assert_eq!(organization(0x14, b"\xd6L  Team"), expected);
        assert_eq!(organization(0x1e, &bmp), expected);
        assert_eq!(organization(0x1c, &universal), expected);
        assert_ne!(organization(0x14, b"other"), expected);
    }
}
