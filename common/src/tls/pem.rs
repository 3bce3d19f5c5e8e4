//! Reads PEM as Kafka accepts it: the lines of a block may be joined by blanks or by a literal
//! `\n`, and a key may be encrypted (PKCS #8 with PBES2 or PBE-SHA1-3DES).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use pkcs5::EncryptionScheme;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{INTEGER, OCTET_STRING, SEQUENCE, element};

/// The OID of pbeWithSHAAnd3-KeyTripleDES-CBC, 1.2.840.113549.1.12.1.3, encoded.
const SHA1_3DES: [u8; 12] = [6, 10, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1, 3];

const CONVERT: &str = "convert it with \"openssl pkcs8 -topk8 -v2 aes-256-cbc\"";

#[derive(Debug, Default)]
pub(crate) struct PemContents {
    /// The first key.
    pub key: Option<PrivateKeyDer<'static>>,
    pub certificates: Vec<CertificateDer<'static>>,
}

/// The label and the body of each block. Skips the text between them.
fn blocks(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let mut blocks = Vec::new();
    for block in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").ok_or("a PEM block has no label")?;
        let (body, _) = rest.split_once("-----END ").ok_or("a PEM block has no end")?;
        blocks.push((label, body));
    }
    Ok(blocks)
}

pub(crate) fn revocation_lists(text: &str) -> Result<Vec<Vec<u8>>, String> {
    let lists = blocks(text)?.into_iter().filter(|(label, _)| *label == "X509 CRL");
    lists.map(|(_, body)| decode(body)).collect()
}

/// Without `key_password`, reads only the certificates.
pub(crate) fn read(text: &str, key_password: Option<&str>) -> Result<PemContents, String> {
    let mut contents = PemContents::default();
    for (label, body) in blocks(text)? {
        if label == "CERTIFICATE" {
            contents.certificates.push(decode(body)?.into());
        }
        let Some(key_password) = key_password else { continue };
        let key = match label {
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(decode(body)?.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(decode(body)?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(decode(body)?.into()),
            "ENCRYPTED PRIVATE KEY" => decrypt(&decode(body)?, key_password)?,
            _ => continue,
        };
        contents.key.get_or_insert(key);
    }
    Ok(contents)
}

fn decode(body: &str) -> Result<Vec<u8>, String> {
    if body.contains("Proc-Type:") {
        return Err(format!("the key is encrypted in OpenSSL's old format; {CONVERT}"));
    }
    let digits: String = body.replace("\\n", "").split_whitespace().collect();
    // The decoder's error would quote a byte of the key.
    STANDARD.decode(digits).map_err(|_| "a PEM block is not valid base64".to_owned())
}

fn decrypt(info: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    const MALFORMED: &str = "the encrypted key is damaged";
    const WRONG: &str = "the key is damaged, or its password is another";
    if password.is_empty() {
        return Err("the key is encrypted, and no password is set".to_owned());
    }
    let (body, _) = element(info, SEQUENCE).ok_or(MALFORMED)?;
    let (algorithm, rest) = element(body, SEQUENCE).ok_or(MALFORMED)?;
    let (encrypted, _) = element(rest, OCTET_STRING).ok_or(MALFORMED)?;
    let scheme = EncryptionScheme::try_from(&body[..body.len() - rest.len()]);
    let key = match (scheme, algorithm.strip_prefix(&SHA1_3DES)) {
        (Ok(scheme @ EncryptionScheme::Pbes2(_)), _) => scheme.decrypt(password, encrypted).ok(),
        (_, Some(parameters)) => decrypt_3des(parameters, encrypted, password),
        _ => {
            return Err(format!("the key's encryption is too weak, or is not known; {CONVERT}"));
        }
    };
    let key = key.ok_or(WRONG)?;
    // One wrong password in 256 yields valid padding.
    element(&key, SEQUENCE).filter(|(_, rest)| rest.is_empty()).ok_or(WRONG)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// The scheme of PKCS #12 (RFC 7292, appendix C). Its parameters are a salt and a number of rounds.
fn decrypt_3des(parameters: &[u8], encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, rest) = element(element(parameters, SEQUENCE)?.0, OCTET_STRING)?;
    let (rounds, _) = element(rest, INTEGER).filter(|(digits, _)| digits.len() <= 3)?;
    let rounds = rounds.iter().fold(0, |sum, byte| sum << 8 | i32::from(*byte));
    let derive =
        |kind, size| derive_key_utf8::<sha1::Sha1>(password, salt, kind, rounds, size).ok();
    let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, 24)?, derive(Pkcs12KeyType::Iv, 8)?);
    let cipher = cbc::Decryptor::<des::TdesEde3>::new_from_slices(&key, &iv).ok()?;
    cipher.decrypt_padded_vec::<Pkcs7>(encrypted).ok()
}
