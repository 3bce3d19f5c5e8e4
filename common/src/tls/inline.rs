//! Makes a client's TLS settings independent of its machine's files, so that brokers can use them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::error::TlsError;
use super::properties::{STORE_KEYS, SslProperties};
use super::stores;

/// librdkafka's names for what [`STORE_KEYS`] says.
const STORE_ALIASES: [&str; 6] = [
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];

/// Replaces the key store and the trust store, in any format, with PEM text that needs no password.
/// A revocation list stays a file.
pub fn inline_stores(properties: &mut BTreeMap<String, String>) -> Result<(), TlsError> {
    let value = |key: &str| properties.get(key).cloned();
    let (keys, trusted) =
        (SslProperties(&value).key_store()?, SslProperties(&value).trust_store()?);
    let mut texts = Vec::new();
    if let Some(store) = &keys {
        let password = store.key_password.as_ref().unwrap_or(&store.password).expose();
        let read = stores::read(store, Some(password)).map_err(|it| TlsError::store(store, it))?;
        let first = read.keys.into_iter().next();
        let (key, chain) = first.ok_or_else(|| TlsError::store(store, "no key is in it"))?;
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        texts.push(("ssl.keystore.key", block(label, key.secret_der())));
        texts.push(("ssl.keystore.certificate.chain", blocks(&chain)));
    }
    if let Some(store) = &trusted {
        texts.push(("ssl.truststore.certificates", blocks(&stores::trusted_certificates(store)?)));
    }
    let is_of_store = |key: &str| STORE_KEYS.contains(&key) || STORE_ALIASES.contains(&key);
    properties.retain(|key, _| !is_of_store(key));
    properties.extend(texts.into_iter().map(|(key, text)| (key.to_owned(), text)));
    Ok(())
}

fn block(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}

fn blocks(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| block("CERTIFICATE", certificate)).collect()
}
