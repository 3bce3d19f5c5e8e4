//! Reads PEM as Kafka accepts it: the lines of a block may be joined by blanks or by a literal
//! `\n`, and a key may be encrypted (PKCS #8 with PBES2).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pkcs5::EncryptionScheme;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::jks::element;

const CONVERT: &str = "convert it with \"openssl pkcs8 -topk8 -v2 aes-256-cbc\"";

#[derive(Debug, Default)]
pub struct PemContents {
    /// The first key.
    pub key: Option<PrivateKeyDer<'static>>,
    pub certificates: Vec<CertificateDer<'static>>,
}

/// Parses all blocks, and skips the text between them.
pub fn read(text: &str, key_password: &str) -> Result<PemContents, String> {
    let mut contents = PemContents::default();
    for block in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").ok_or("a PEM block has no label")?;
        let (body, _) = rest.split_once("-----END ").ok_or("a PEM block has no end")?;
        let key = match label {
            "CERTIFICATE" => {
                contents.certificates.push(decode(body)?.into());
                continue;
            }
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
    // DER: a SEQUENCE (0x30) of the scheme, itself a SEQUENCE, and an OCTET STRING (0x04).
    let (body, _) = element(info, 0x30).ok_or(MALFORMED)?;
    let (_, rest) = element(body, 0x30).ok_or(MALFORMED)?;
    let (encrypted, _) = element(rest, 0x04).ok_or(MALFORMED)?;
    let scheme = EncryptionScheme::try_from(&body[..body.len() - rest.len()]);
    let Ok(scheme @ EncryptionScheme::Pbes2(_)) = scheme else {
        return Err(format!("the key's encryption is not supported; {CONVERT}"));
    };
    let key = scheme.decrypt(password, encrypted).map_err(|_| WRONG)?;
    // One wrong password in 256 yields valid padding.
    element(&key, 0x30).filter(|(_, rest)| rest.is_empty()).ok_or(WRONG)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}
