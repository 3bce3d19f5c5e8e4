//! The certificate authority that `ottla secure init` creates, and the certificates that it issues.
//! All keys are ECDSA P-384, which every Kafka client supports.

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SerialNumber,
};
use x509_parser::pem::Pem;

use crate::secrets::random_bytes;

const AUTHORITY_NAME: &str = "Ottla cluster CA";
const AUTHORITY_DAYS: u16 = 3_653;
const KEY_LABEL: &str = "PRIVATE KEY";
const CERTIFICATE_LABEL: &str = "CERTIFICATE";

/// The holder of a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Holder<'a> {
    /// A server with these names and IP addresses; the first is its common name. Servers connect to
    /// each other, so the certificate is good for clients too.
    Server(&'a [String]),
    /// A client with this common name.
    Client(&'a str),
}

pub(crate) struct Issued {
    /// The private key, followed by the certificate: Kafka's PEM key store.
    pub key_store: String,
    pub expires: Date,
}

pub(crate) struct Authority {
    key: KeyPair,
}

impl Authority {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        Ok(Self { key: KeyPair::generate()? })
    }

    /// Reads the text of [`key_pem`](Self::key_pem).
    pub(crate) fn from_key_pem(text: &str) -> anyhow::Result<Self> {
        let body = text.lines().map(str::trim).filter(|line| !line.starts_with("-----"));
        let der = STANDARD.decode(body.collect::<String>()).ok();
        let key = der.and_then(|der| KeyPair::try_from(der).ok());
        Ok(Self { key: key.context("not an unencrypted PKCS8 key in PEM format")? })
    }

    pub(crate) fn key_pem(&self) -> String {
        pem(KEY_LABEL, self.key.serialized_der())
    }

    /// Checks that those who trust the certificates in `pem` accept what this authority issues. The
    /// error stands between the names of the key's file and of theirs.
    pub(crate) fn check_certificate(&self, pem: &str) -> Result<(), &'static str> {
        let blocks: Vec<Pem> =
            Pem::iter_from_buffer(pem.as_bytes()).map_while(Result::ok).collect();
        let mut own: Vec<_> = blocks.iter().filter_map(|block| block.parse_x509().ok()).collect();
        own.retain(|one| *one.public_key().subject_public_key.data == *self.key.public_key_raw());
        if own.is_empty() {
            return Err("is not the key of");
        }
        let name = format!("CN={AUTHORITY_NAME}");
        own.retain(|one| one.subject().to_string() == name);
        match own.iter().map(|one| one.validity().not_after.timestamp()).max() {
            None => Err("can issue certificates only if \"ottla secure init\" has created"),
            Some(expiry_s) if expiry_s < Timestamp::now().as_second() => {
                Err("belongs to an authority that has expired:")
            }
            Some(_) => Ok(()),
        }
    }

    /// A new self-signed certificate of the authority.
    pub(crate) fn certificate_pem(&self) -> anyhow::Result<String> {
        let mut params = authority_params();
        set_validity(&mut params, AUTHORITY_DAYS)?;
        Ok(pem(CERTIFICATE_LABEL, params.self_signed(&self.key)?.der()))
    }

    /// Issues a certificate for a new key.
    pub(crate) fn issue(&self, holder: Holder<'_>, days: u16) -> anyhow::Result<Issued> {
        let (common_name, names) = match holder {
            Holder::Server(names) => (names.first().map_or("", String::as_str), names),
            Holder::Client(name) => (name, [].as_slice()),
        };
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = named(common_name);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(holder, Holder::Server(_)) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let expires = set_validity(&mut params, days)?;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &Issuer::new(authority_params(), &self.key))?;
        let key_store =
            pem(KEY_LABEL, key.serialized_der()) + &pem(CERTIFICATE_LABEL, certificate.der());
        Ok(Issued { key_store, expires })
    }
}

/// Must stay as it is: certificates that are issued later name their issuer by these values, and
/// have to match the authority's certificate of an earlier release.
fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = named(AUTHORITY_NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Sets the serial number and the dates, and returns the day of expiry. The certificate is valid
/// from yesterday, for machines whose clocks are behind.
fn set_validity(params: &mut CertificateParams, days: u16) -> anyhow::Result<Date> {
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let expires = today.checked_add(Span::new().days(days))?;
    let midnight = |date: Date| {
        let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
        rcgen::date_time_ymd(date.year().into(), month, day)
    };
    params.not_before = midnight(today.yesterday()?);
    params.not_after = midnight(expires);
    params.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()?));
    Ok(expires)
}

fn pem(label: &str, der: &[u8]) -> String {
    // 48 bytes are a line of 64 characters.
    let lines: Vec<String> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_read_as_it_was_written() {
        let written = Authority::generate().unwrap().key_pem();
        assert_eq!(Authority::from_key_pem(&written).unwrap().key_pem(), written);
        let certificate = Authority::generate().unwrap().certificate_pem().unwrap();
        assert!(Authority::from_key_pem(&certificate).is_err());
    }
}
