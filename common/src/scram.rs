//! SCRAM (RFC 5802) as Kafka uses it: SHA-256 or SHA-512, no channel binding, and no SASLprep, so
//! names and passwords count byte for byte.
//!
//! This file has the keys and the stored credential, and [`client`] the client's side of the
//! exchange. The server's side is in the broker.

pub mod client;

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::{digest, hmac, pbkdf2};

use crate::mac::secrets_equal;

/// The iteration counts that Kafka accepts.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// The iterations of a new credential unless its creator chooses.
pub const ITERATIONS_DEFAULT: u32 = 8192;

/// The length of the salts that [`random_salt`] makes.
pub const SALT_SIZE: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    Sha256,
    Sha512,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The name in SaslHandshake, which is also the key in a user's configs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The number in the requests about credentials.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.code() == code)
    }

    /// The length of salted passwords, keys and proofs.
    pub fn key_size(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    /// `Hi(password, salt, iterations)`. It is enough to log in, so it is as secret as the
    /// password. Takes milliseconds. 0 iterations count as 1.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.key_size()];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), message).as_ref().to_vec()
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

impl fmt::Display for ScramMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// What a server stores to verify a password. `Debug` shows only the iterations.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish()
    }
}

impl ScramCredential {
    /// A credential with a random salt.
    pub fn from_password(
        mechanism: ScramMechanism,
        password: &str,
        iterations: u32,
    ) -> Result<Self, getrandom::Error> {
        let salt = random_salt()?;
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Ok(Self::from_salted_password(mechanism, &salted, salt, iterations))
    }

    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        Self {
            salt,
            stored_key: mechanism.hash(&client_key(mechanism, salted_password)),
            server_key: mechanism.hmac(salted_password, b"Server Key"),
            iterations,
        }
    }

    /// Encodes the credential as Kafka stores it in ZooKeeper: the value under the mechanism's name
    /// in `/config/users/<name>`.
    pub fn encode(&self) -> String {
        format!(
            "salt={},stored_key={},server_key={},iterations={}",
            STANDARD.encode(&self.salt),
            STANDARD.encode(&self.stored_key),
            STANDARD.encode(&self.server_key),
            self.iterations
        )
    }

    /// Like [`encode`](Self::encode), with a [`credential_id`] unless that is empty.
    pub fn encode_with_id(&self, id: &str) -> String {
        if id.is_empty() { self.encode() } else { format!("{},id={id}", self.encode()) }
    }

    pub fn decode(text: &str) -> Option<Self> {
        let bytes = |name| STANDARD.decode(field(text, name)?).ok();
        Some(Self {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: field(text, "iterations")?.parse().ok()?,
        })
    }

    /// Whether `proof` shows knowledge of the password, for the exchange in `auth_message`.
    pub fn verifies(&self, mechanism: ScramMechanism, auth_message: &[u8], proof: &[u8]) -> bool {
        let signature = mechanism.hmac(&self.stored_key, auth_message);
        let stored_key = mechanism.hash(&xor(proof, &signature));
        // `xor` stops at the shorter input, so it would ignore extra bytes after a valid proof.
        proof.len() == signature.len() && secrets_equal(&stored_key, &self.stored_key)
    }
}

/// The ID in the text of a stored credential. A new password keeps it, but a credential that was
/// deleted and created again has another. Empty for credentials of Kafka and of earlier builds.
pub fn credential_id(text: &str) -> &str {
    field(text, "id").unwrap_or_default()
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.split(',').filter_map(|field| field.split_once('='));
    fields.find(|(key, _)| *key == name).map(|(_, value)| value)
}

pub fn random_salt() -> Result<Vec<u8>, getrandom::Error> {
    let mut salt = vec![0; SALT_SIZE];
    getrandom::fill(&mut salt)?;
    Ok(salt)
}

/// One side's part of the nonce: printable, without commas.
pub fn random_nonce() -> Result<String, getrandom::Error> {
    random_salt().map(|bytes| URL_SAFE_NO_PAD.encode(bytes))
}

/// Escapes a user name for a message (`saslname` in the RFC).
pub(crate) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// The reverse of [`escape_name`]. `None` if an `=` starts neither of the two escapes.
pub fn unescape_name(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('=');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let (escape, rest) = part.split_at_checked(2)?;
        name.push(match escape {
            "3D" => '=',
            "2C" => ',',
            _ => return None,
        });
        name.push_str(rest);
    }
    Some(name)
}

fn client_key(mechanism: ScramMechanism, salted_password: &[u8]) -> Vec<u8> {
    mechanism.hmac(salted_password, b"Client Key")
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_survives_its_text_and_stays_out_of_debug_output() {
        let credential = ScramCredential::from_password(ScramMechanism::Sha512, "p", 4096).unwrap();
        let text = credential.encode();
        assert!(text.starts_with("salt=") && text.ends_with(",iterations=4096"), "{text}");
        assert_eq!(ScramCredential::decode(&text).as_ref(), Some(&credential));
        assert_eq!(ScramCredential::decode("salt=AA==,iterations=4096"), None);
        assert_eq!(format!("{credential:?}"), "ScramCredential { iterations: 4096 }");
    }

    #[test]
    fn names_are_escaped() {
        assert_eq!(escape_name("a=2C,b"), "a=3D2C=2Cb");
        assert_eq!(unescape_name("a=3D2C=2Cb").as_deref(), Some("a=2C,b"));
        for broken in ["a=", "a=2", "a=2c", "=é"] {
            assert_eq!(unescape_name(broken), None, "{broken}");
        }
    }

    #[test]
    fn the_id_is_an_extra_field_of_the_text() {
        let credential = ScramCredential::from_password(ScramMechanism::Sha256, "p", 4096).unwrap();
        assert_eq!(credential_id(&credential.encode_with_id("")), "");
        let text = credential.encode_with_id("a-1");
        assert_eq!(credential_id(&text), "a-1");
        assert_eq!(ScramCredential::decode(&text), Some(credential));
    }
}
