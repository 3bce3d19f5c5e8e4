//! Reads keys and certificates from PEM, PKCS #12 and JKS files. The first bytes decide on the
//! format, since what Java calls JKS may be either of the last two.

use std::path::PathBuf;
use std::sync::Arc;

use p12_keystore::error::Error as Pkcs12Error;
use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey};

use super::chain::Trust;
use super::curves::{P521Key, with_public_key};
use super::error::TlsError;
use super::revocation::Revocations;
use super::store_source::{Store, StoreSource, read_file};
use super::{certificate, jks, pem};
use crate::text;

/// Where operating systems keep their roots.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// Each key with its certificate chain, its own certificate first.
    pub keys: Vec<(PrivateKeyDer<'static>, Vec<CertificateDer<'static>>)>,
    /// Certificates without a key.
    pub certificates: Vec<CertificateDer<'static>>,
}

/// The first key in a store. Compares it with its certificate here, since rustls' own check refuses
/// certificates of version 1.
pub(crate) fn certified_key(store: &Store) -> Result<Arc<CertifiedKey>, TlsError> {
    let refused = |reason: &str| TlsError::store(store, reason);
    let key_password = store.key_password.as_ref().unwrap_or(&store.password).expose();
    let read = read(store, Some(key_password)).map_err(|reason| refused(&reason))?;
    let (key, chain) = read.keys.into_iter().next().ok_or_else(|| refused("no key is in it"))?;
    let p521 = || P521Key::new(&key).map(|key| Arc::new(key) as Arc<dyn SigningKey>);
    let completed = || any_supported_type(&with_public_key(&key)?).ok();
    let key = any_supported_type(&key).ok().or_else(completed).or_else(p521).ok_or_else(|| {
        refused(
            "the key is not supported; use RSA of 2048 to 4096 bits, \
             P-256, P-384, P-521 or Ed25519",
        )
    })?;
    let own = chain.first().ok_or_else(|| refused("the key has no certificate"))?;
    certificate::read(own).map_err(|_| refused("the certificate cannot be read"))?;
    let has_key = |one: &CertificateDer<'_>| {
        let one = certificate::read(one);
        one.is_ok_and(|one| key.public_key().is_none_or(|key| key.as_ref() == one.public_key().raw))
    };
    match chain.iter().position(has_key) {
        Some(0) => Ok(Arc::new(CertifiedKey::new(chain, key))),
        Some(index) => Err(refused(&format!(
            "the key's own certificate is number {} in the chain, but must come first, followed by \
             its issuers",
            index + 1
        ))),
        None => Err(refused("the key is not that of its certificate")),
    }
}

/// Reads a trust store and its revocation lists. The same file may be the key store: as in Kafka,
/// no key is opened, all certificates of a PEM file count, and in the other formats each key's own
/// certificate counts, but not the rest of its chain.
pub(crate) fn trust(store: &Store) -> Result<Trust, TlsError> {
    let certificates = trusted_certificates(store)?;
    let revocations = Revocations::of(store, &certificates)?;
    Trust::new(certificates, revocations).map_err(|why| TlsError::store(store, why))
}

pub(crate) fn trusted_certificates(
    store: &Store,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = read(store, None).map_err(|reason| TlsError::store(store, reason))?;
    let mut certificates = read.certificates;
    certificates.extend(read.keys.into_iter().filter_map(|(_, chain)| chain.into_iter().next()));
    if certificates.is_empty() {
        let reason = "no certificate to trust is in it (in PKCS #12, only those count that keytool \
                      has marked as trusted; a PEM file needs no mark)";
        return Err(TlsError::store(store, reason));
    }
    Ok(certificates)
}

/// The file that `SSL_CERT_FILE` names, or else the operating system's.
pub(crate) fn system_roots() -> Result<Store, TlsError> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let path = named.or_else(|| SYSTEM_ROOTS.iter().map(PathBuf::from).find(|path| path.exists()));
    let reason = "must be set, since this system has no root certificates";
    path.map(Store::file).ok_or_else(|| TlsError::setting("ssl.truststore.location", reason))
}

/// Reads a store; without `key_password`, for its certificates. The error says what is wrong,
/// without the password.
pub(crate) fn read(store: &Store, key_password: Option<&str>) -> Result<Contents, String> {
    if let Some(kind) = &store.kind
        && !["PEM", "PKCS12", "P12", "PFX", "JKS"].contains(&kind.as_str())
    {
        return Err(format!("stores of type {kind} are not read, only PEM, PKCS12 and JKS"));
    }
    let bytes = match &store.source {
        StoreSource::File(path) => read_file(path)?,
        StoreSource::KeyAndChain { key, chain } if key == chain => read_file(key)?,
        StoreSource::KeyAndChain { key, chain } => {
            [text::decode(read_file(key)?), text::decode(read_file(chain)?)].join("\n").into_bytes()
        }
        StoreSource::Inline { pem, .. } => pem.expose().as_bytes().to_vec(),
    };
    let password = store.password.expose();
    match bytes.as_slice() {
        [0xfe, 0xed, 0xfe, 0xed, ..] => of_jks(jks::read(&bytes, password, key_password)?),
        // JCEKS
        [0xce, 0xce, 0xce, 0xce, ..] => {
            Err("stores of type JCEKS are not read, only PEM, PKCS12 and JKS".to_owned())
        }
        // A DER SEQUENCE
        [0x30, ..] => of_pkcs12(&bytes, password),
        _ => of_pem(&bytes, key_password),
    }
}

fn of_jks(contents: jks::JksContents) -> Result<Contents, String> {
    let certificates = |all: Vec<Vec<u8>>| all.into_iter().map(CertificateDer::from).collect();
    let keys = contents
        .keys
        .into_iter()
        .map(|(key, chain)| Ok((PrivateKeyDer::Pkcs8(key.into()), certificates(chain))));
    let keys = keys.collect::<Result<_, String>>()?;
    Ok(Contents { keys, certificates: certificates(contents.trusted) })
}

fn of_pkcs12(bytes: &[u8], password: &str) -> Result<Contents, String> {
    // `Relaxed` keeps a key that has no certificate, so that `certified_key` can report that.
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed);
    let store = store.map_err(|error| match error {
        Pkcs12Error::MacError(_) => "the store is damaged, or its password is another".to_owned(),
        error => format!("not opened: {error}"),
    })?;
    let certificate = |certificate: &p12_keystore::Certificate| {
        CertificateDer::from(certificate.as_der().to_vec())
    };
    let mut contents = Contents::default();
    for (_, entry) in store.entries() {
        match entry {
            KeyStoreEntry::PrivateKeyChain(chain) => {
                let key = PrivateKeyDer::Pkcs8(chain.key().as_der().to_vec().into());
                contents.keys.push((key, chain.certs().iter().map(certificate).collect()));
            }
            KeyStoreEntry::Certificate(trusted) => contents.certificates.push(certificate(trusted)),
            KeyStoreEntry::Secret(_) => {}
        }
    }
    Ok(contents)
}

fn of_pem(bytes: &[u8], key_password: Option<&str>) -> Result<Contents, String> {
    let pem::PemContents { key, certificates } =
        pem::read(&text::decode(bytes.to_vec()), key_password)?;
    match key {
        Some(key) => Ok(Contents { keys: vec![(key, certificates)], certificates: Vec::new() }),
        None if certificates.is_empty() => {
            Err("neither PEM, nor PKCS12, nor JKS, or nothing is in it".to_owned())
        }
        None => Ok(Contents { keys: Vec::new(), certificates }),
    }
}
